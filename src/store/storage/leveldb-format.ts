// Reads as much of LevelDB's files as a check of their checksums needs (its doc/table_format.md and doc/log_format.md).

const FOOTER_BYTES = 48;
const TABLE_MAGIC = 0xdb4775248b80fb57n;
/** A block is followed by its compression type and a checksum of both. */
const TRAILER_BYTES = 5;
const LOG_BLOCK_BYTES = 32_768;
/** A fragment of a log record starts with its checksum, its length and its type. */
const HEADER_BYTES = 7;
const FRAGMENT = { zeroed: 0, whole: 1, first: 2, middle: 3, last: 4 } as const;
/** The fields of a manifest's record that are more than one number (db/version_edit.cc). */
const TAG = { comparator: 1, compactPointer: 5, deletedTable: 6, newTable: 7 } as const;

const CRC32C_TABLE = Int32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte;
  for (let bit = 0; bit < 8; bit += 1) crc = (crc >>> 1) ^ (crc & 1 ? 0x82f63b78 : 0);
  return crc;
});

/** The position of a block in a table file, without its trailer. */
export interface BlockHandle {
  readonly offset: number;
  readonly sizeBytes: number;
}

/** Returns the blocks of a table that fail their checksum, or `undefined` if its footer or an index is unusable. */
export function damagedBlocksIn(table: Buffer): BlockHandle[] | undefined {
  if (table.length < FOOTER_BYTES || table.readBigUInt64LE(table.length - 8) !== TABLE_MAGIC) return undefined;
  const isIntact = ({ offset, sizeBytes }: BlockHandle): boolean =>
    offset + sizeBytes + TRAILER_BYTES <= table.length &&
    checksumOf(table.subarray(offset, offset + sizeBytes + 1)) === table.readUInt32LE(offset + sizeBytes + 1);
  const footer = new VarintReader(table.subarray(-FOOTER_BYTES));
  const indexes = [footer.handle(), footer.handle()];
  if (!indexes.every(isIntact)) return undefined;
  return (
    indexes
      // A store never compresses, but another tool may have.
      .filter(({ offset, sizeBytes }) => table[offset + sizeBytes] === 0)
      .flatMap(({ offset, sizeBytes }) => handlesIn(table.subarray(offset, offset + sizeBytes)))
      .filter((handle) => !isIntact(handle))
  );
}

/** Returns the numbers of the tables that a manifest's records have added and not deleted. */
export function liveTablesIn(manifest: Buffer): number[] {
  const live = new Set<number>();
  for (const record of recordsIn(manifest)) {
    // Deletions come first in a record, so a table that moves to another level stays.
    for (const edit = new VarintReader(record); !edit.isDone;) {
      const [tag, value] = [edit.varint(), edit.varint()];
      if (tag === TAG.comparator) edit.skip(value);
      if (tag === TAG.compactPointer) edit.skip(edit.varint());
      if (tag === TAG.deletedTable) live.delete(edit.varint());
      if (tag !== TAG.newTable) continue;
      live.add(edit.varint());
      // The table's size, first key and last key follow.
      edit.varint();
      edit.skip(edit.varint());
      edit.skip(edit.varint());
    }
  }
  return [...live];
}

/** Whether a write-ahead log consists of whole fragments that match their checksums. */
export function isLogIntact(log: Buffer): boolean {
  let at = 0;
  while (at + HEADER_BYTES <= log.length) {
    const end = at + HEADER_BYTES + log.readUInt16LE(at + 4);
    if (checksumOf(log.subarray(at + 6, end)) !== log.readUInt32LE(at)) return false;
    at = fragmentAfter(end);
  }
  return at >= log.length;
}

/** A block is padded if no header fits into its rest. */
function fragmentAfter(end: number): number {
  const leftBytes = LOG_BLOCK_BYTES - (end % LOG_BLOCK_BYTES);
  return leftBytes < HEADER_BYTES ? end + leftBytes : end;
}

/** Returns the values of an index block, which ends with its restart points and their count. */
function handlesIn(block: Buffer): BlockHandle[] {
  const entries = new VarintReader(block.subarray(0, -4 * (block.readUInt32LE(block.length - 4) + 1)));
  const handles: BlockHandle[] = [];
  while (!entries.isDone) {
    const [, keyBytes] = [entries.varint(), entries.varint(), entries.varint()];
    entries.skip(keyBytes);
    handles.push(entries.handle());
  }
  return handles;
}

/** Like LevelDB, this skips from a zeroed header to the next block, and stops at a torn or damaged fragment. */
function* recordsIn(log: Buffer): Generator<Buffer> {
  let fragments: Buffer[] = [];
  for (let at = 0; at + HEADER_BYTES <= log.length;) {
    const blockEnd = at - (at % LOG_BLOCK_BYTES) + LOG_BLOCK_BYTES;
    const [end, type] = [at + HEADER_BYTES + log.readUInt16LE(at + 4), log[at + 6]];
    if (type === FRAGMENT.zeroed) {
      [at, fragments] = [blockEnd, []];
      continue;
    }
    if (checksumOf(log.subarray(at + 6, end)) !== log.readUInt32LE(at)) return;
    if (type === FRAGMENT.whole || type === FRAGMENT.first) fragments = [];
    else if (fragments.length === 0) return;
    fragments.push(log.subarray(at + HEADER_BYTES, end));
    if (type === FRAGMENT.whole || type === FRAGMENT.last) yield Buffer.concat(fragments.splice(0));
    at = fragmentAfter(end);
  }
}

/** CRC-32C, masked as LevelDB stores it (util/crc32c.h). */
function checksumOf(bytes: Buffer): number {
  let crc = -1;
  for (let at = 0; at < bytes.length; at += 1) crc = (crc >>> 8) ^ (CRC32C_TABLE[(crc ^ (bytes[at] ?? 0)) & 0xff] ?? 0);
  return (((~crc >>> 15) | (~crc << 17)) + 0xa282ead8) >>> 0;
}

/** Reads zeros beyond the end. */
class VarintReader {
  readonly #bytes: Buffer;
  #at = 0;

  constructor(bytes: Buffer) {
    this.#bytes = bytes;
  }

  get isDone(): boolean {
    return this.#at >= this.#bytes.length;
  }

  varint(): number {
    for (let value = 0, factor = 1; ; factor *= 128) {
      const byte = this.#bytes[this.#at++] ?? 0;
      value += (byte & 0x7f) * factor;
      if (byte < 0x80) return value;
    }
  }

  handle(): BlockHandle {
    return { offset: this.varint(), sizeBytes: this.varint() };
  }

  skip(byteCount: number): void {
    this.#at += byteCount;
  }
}
