import { createHash } from 'node:crypto';
import { type FileHandle, open, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { writeFileDurably } from '../../base/durable-file.ts';
import { hasCode, messageOf } from '../../base/errors.ts';
import { type AllocId, type SectionId, toSectionId } from '../../model/ids.ts';
import { digestFromWire, digestToWire, epochFromWire, seqFromWire } from '../../rpc/codec/model.ts';
import { PullResponse } from '../../rpc/gen/seqsvr/v1/handoff.ts';
import type { SavedCounters } from './handoff.ts';
import { holdsFromWire, holdsToWire, type SealedSection } from './holds.ts';
import { CounterAssembler } from './receiver.ts';
import { makePrivateFolder, OWNER_ONLY } from '../../base/private-files.ts';

const FILE = 'counters';
/** Starts the header line, which continues with the cluster id and the AllocSvr's id. */
const MAGIC = 'seqsvr counters 1';
/**
 * The file is written and read in pieces of about this size, each of which takes a few milliseconds to encode or check.
 */
const PIECE_BYTES = 32 * 1024;
/** Computing a checksum is much faster, so it reads larger pieces. */
const CHECKSUM_PIECE_BYTES = 1024 * 1024;
const LENGTH_BYTES = 4;
const SHA_BYTES = 32;

/**
 * Keeps counters over a clean stop without a successor. The file has a header line, one length-prefixed record per
 * section, and a SHA-256 of all that. Counters are used only if they match the digest in the Raft log, so a stale copy
 * of the file is harmless (allocation rule 16a).
 */
export class CountersFile implements SavedCounters {
  readonly #folder: string;
  /** Whether the file is this incarnation's own, and no longer the one that it loaded. */
  #isSaved = false;
  readonly #owner: AllocId;
  #removing: Promise<string | undefined> | undefined;

  constructor(folder: string, owner: AllocId) {
    this.#folder = folder;
    this.#owner = owner;
  }

  async save(sealed: readonly SealedSection[], clusterId: string): Promise<number> {
    // Neither a pending nor a later removal may delete the new file.
    this.#isSaved = true;
    await this.#removing;
    makePrivateFolder(this.#folder);
    const path = join(this.#folder, FILE);
    await writeFileDurably(path, withChecksum(piecesOf(this.#header(clusterId), sealed)), { mode: OWNER_ONLY.file });
    return (await stat(path)).size;
  }

  async load({ clusterId, uidCountOf }: Parameters<SavedCounters['load']>[0]): ReturnType<SavedCounters['load']> {
    const path = join(this.#folder, FILE);
    let file: FileHandle | undefined;
    try {
      file = await open(path, 'r');
      const end = (await file.stat()).size - SHA_BYTES;
      if (!(await hasValidChecksum(file, end))) return { refused: `${path} is damaged or truncated` };
      const head = Buffer.from(this.#header(clusterId));
      const found = await read(file, { at: 0, length: head.length });
      if (!found.equals(head)) {
        // A restore leaves the file of the old cluster behind, and its counters have jumped anyway.
        const isHarmless = found.includes(MAGIC) && !found.includes(clusterId);
        return { refused: `${path} does not belong to AllocSvr ${this.#owner} in cluster ${clusterId}`, isHarmless };
      }
      return await readRecords(file, { start: head.length, end, uidCountOf });
    } catch (error) {
      return hasCode(error, 'ENOENT') ? [] : { refused: `${path} cannot be read: ${messageOf(error)}` };
    } finally {
      await file?.close();
    }
  }

  remove(): Promise<string | undefined> {
    if (this.#isSaved) return Promise.resolve(undefined);
    this.#removing = rm(join(this.#folder, FILE), { force: true }).then(
      () => undefined,
      (error: unknown) => `could not remove the obsolete counters file: ${messageOf(error)}`,
    );
    return this.#removing;
  }

  #header(clusterId: string): string {
    return `${MAGIC} ${clusterId} ${this.#owner}\n`;
  }
}

function* withChecksum(pieces: Iterable<Buffer>): Generator<Buffer> {
  const hash = createHash('sha256');
  for (const piece of pieces) {
    hash.update(piece);
    yield piece;
  }
  yield hash.digest();
}

function* piecesOf(header: string, sealed: readonly SealedSection[]): Generator<Buffer> {
  let parts: Uint8Array[] = [Buffer.from(header)];
  let sizeBytes = 0;
  for (const each of sealed) {
    const record = recordOf(each);
    const length = Buffer.allocUnsafe(LENGTH_BYTES);
    length.writeUInt32LE(record.length);
    parts.push(length, record);
    sizeBytes += record.length;
    if (sizeBytes < PIECE_BYTES) continue;
    yield Buffer.concat(parts);
    [parts, sizeBytes] = [[], 0];
  }
  yield Buffer.concat(parts);
}

function recordOf(sealed: SealedSection): Uint8Array {
  const { section, epoch, defaultSeq, trueMax, digest, holds } = sealed;
  const pages = [...sealed.touchedPages()].map((page) => {
    const { bytes } = sealed.copyPage(page);
    return {
      section,
      page,
      isSparse: sealed.isSparse || undefined,
      counters: Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length),
    };
  });
  return PullResponse.encode({
    pages,
    sealed: [
      {
        section,
        epoch: BigInt(epoch),
        defaultSeq,
        trueMax,
        digest: digestToWire(digest),
        keySlotCount: sealed.isKeySection === true ? sealed.uidCount : undefined,
        holds: holds && holdsToWire(holds),
      },
    ],
    refused: [],
  }).finish();
}

/** Returns fewer bytes if the file ends first. */
async function read(
  file: FileHandle,
  { at, length }: { readonly at: number; readonly length: number },
): Promise<Buffer> {
  const { buffer, bytesRead } = await file.read(Buffer.allocUnsafe(length), 0, length, at);
  return buffer.subarray(0, bytesRead);
}

/** Whether the bytes from `end` are the SHA-256 of those before it. */
async function hasValidChecksum(file: FileHandle, end: number): Promise<boolean> {
  if (end < 0) return false;
  const hash = createHash('sha256');
  for (let at = 0; at < end; at += CHECKSUM_PIECE_BYTES)
    hash.update(await read(file, { at, length: Math.min(CHECKSUM_PIECE_BYTES, end - at) }));
  return hash.digest().equals(await read(file, { at: end, length: SHA_BYTES }));
}

/** Decodes the records in [start, end) after the checksum has passed. */
async function readRecords(
  file: FileHandle,
  {
    start,
    end,
    uidCountOf,
  }: { readonly start: number; readonly end: number; readonly uidCountOf: (section: SectionId) => number },
): Promise<readonly SealedSection[] | { readonly refused: string }> {
  const found: SealedSection[] = [];
  let at = start;
  // `neededBytes` is the size of the next record, once its length has been read.
  let neededBytes = LENGTH_BYTES;
  while (at < end) {
    const piece = await read(file, { at, length: Math.min(end - at, Math.max(PIECE_BYTES, neededBytes)) });
    if (piece.length < neededBytes)
      return { refused: `the file has an invalid record: it ends within the record at byte ${at}` };
    let offset = 0;
    while (offset + LENGTH_BYTES <= piece.length) {
      neededBytes = LENGTH_BYTES + piece.readUInt32LE(offset);
      if (offset + neededBytes > piece.length) break;
      try {
        for (const sealed of sectionsIn(piece.subarray(offset + LENGTH_BYTES, offset + neededBytes), uidCountOf))
          found.push(sealed);
      } catch (error) {
        return { refused: `the file has an invalid record: ${messageOf(error)}` };
      }
      offset += neededBytes;
      at += neededBytes;
      neededBytes = LENGTH_BYTES;
    }
  }
  return found;
}

/** Validates a record like counters from another AllocSvr. Throws if it is invalid. */
function sectionsIn(record: Buffer, uidCountOf: (section: SectionId) => number): SealedSection[] {
  const { pages, sealed } = PullResponse.decode(record);
  return sealed.map((seal) => {
    const section = toSectionId(seal.section);
    const epoch = epochFromWire(seal.epoch);
    // The file is read before a table names the key slots. The digest covers the size that the record claims.
    const { keySlotCount } = seal;
    const assembler = new CounterAssembler({
      section,
      epoch,
      uidCount: keySlotCount ?? uidCountOf(section),
      isKeySection: keySlotCount !== undefined,
    });
    for (const { page, counters, isSparse } of pages) assembler.add({ page, bytes: counters, isSparse });
    const holds = seal.holds && holdsFromWire(seal.holds);
    assembler.end({
      epoch,
      holds,
      defaultSeq: seqFromWire(seal.defaultSeq),
      trueMax: seqFromWire(seal.trueMax),
      digest: digestFromWire(seal.digest),
    });
    return assembler;
  });
}

/** Whether the last incarnation in a folder left counters there. Rejects on I/O errors. */
export async function hasSavedCounters(folder: string): Promise<boolean> {
  try {
    return (await stat(join(folder, FILE))).isFile();
  } catch {
    // Loading the file reports why it cannot be read.
    return false;
  }
}
