import { crc32 } from 'node:zlib';
import { hasCode } from '../../base/errors.ts';
import type { Index, NodeId, Term } from '../../raft/types.ts';
import { realDisk } from './classic-level.ts';
import type { Disk, DiskFile } from './database.ts';
import { CorruptionError } from './errors.ts';

/** A lower bound on the database's contents. It is written only AFTER the database has them. */
export interface Mark {
  readonly term: Term;
  readonly votedFor: NodeId | undefined;
  /** The log reaches at least this far. */
  readonly lastIndex: Index;
  /** The hash of the chunk that ends at `lastIndex`, or `undefined` if none ends there. */
  readonly lastHash: Uint8Array | undefined;
}

const EMPTY: Mark = { term: 0, votedFor: undefined, lastIndex: 0, lastHash: undefined };

/**
 * Layout of a slot:
 * u8 format | u8 has hash | u48 sequence | u48 term | u48 votedFor (0 none) | u48 lastIndex | 16 B hash | u32 crc32
 *
 * Writes alternate between two slots, so that a torn write leaves the previous mark intact.
 */
const FORMAT = 1;
const SLOT_BYTES = 512;
const CRC_AT = 42;
/** No real file reaches this sequence number, and the next one would overflow. */
const SEQUENCE_MAX = 2 ** 48 - 1;

/**
 * A small file outside the database that records how far the database was written. It reveals a database that lost its
 * last entries, its last vote, or everything. It may lag by one write but is never ahead.
 */
export class Marker {
  readonly #file: DiskFile;
  #sequence: number;
  #isClosed = false;
  mark: Mark;

  private constructor(file: DiskFile, sequence: number, mark: Mark) {
    this.#file = file;
    this.#sequence = sequence;
    this.mark = mark;
  }

  /** Creates the file, overwriting any leftover of an interrupted start. */
  static async create(path: string, mark = EMPTY, disk: Pick<Disk, 'openFile'> = realDisk): Promise<Marker> {
    const marker = new Marker(await disk.openFile(path, 'w+'), 0, mark);
    try {
      await marker.write(mark);
      return marker;
    } catch (error) {
      await marker.close();
      throw error;
    }
  }

  /** Throws CorruptionError if the file is missing or both slots are invalid. */
  static async open(path: string, disk: Pick<Disk, 'openFile'> = realDisk): Promise<Marker> {
    const file = await disk.openFile(path, 'r+').catch((cause: unknown) => {
      // Other errors do not indicate corrupt data.
      throw hasCode(cause, 'ENOENT') ? new CorruptionError(`the marker file ${path} is gone`, { cause }) : cause;
    });
    const buffer = Buffer.alloc(2 * SLOT_BYTES);
    const { bytesRead } = await file.read(buffer, 0, buffer.length, 0).catch(async (error: unknown) => {
      await file.close();
      throw error;
    });
    const slots = [0, 1].map((slot) =>
      decode(buffer.subarray(slot * SLOT_BYTES, Math.min((slot + 1) * SLOT_BYTES, bytesRead))),
    );
    const newest = slots.filter((slot) => slot !== undefined).sort((one, other) => other.sequence - one.sequence)[0];
    if (newest === undefined) {
      await file.close();
      throw new CorruptionError(`the marker file ${path} has no slot that can be read`);
    }
    return new Marker(file, newest.sequence, newest.mark);
  }

  /** Resolves when the mark is on disk. Calls must not overlap or follow a failed call. */
  async write(mark: Mark): Promise<void> {
    this.#sequence += 1;
    const { bytesWritten } = await this.#file.write(
      encode(this.#sequence, mark),
      0,
      SLOT_BYTES,
      (this.#sequence % 2) * SLOT_BYTES,
    );
    // A nearly full disk can report a partial write as a success.
    if (bytesWritten !== SLOT_BYTES)
      throw new Error(`the marker must be written whole, the disk took ${bytesWritten} of ${SLOT_BYTES} bytes`);
    await this.#file.datasync();
    this.mark = mark;
  }

  async close(): Promise<void> {
    if (this.#isClosed) return;
    this.#isClosed = true;
    await this.#file.close();
  }
}

function encode(sequence: number, { term, votedFor, lastIndex, lastHash }: Mark): Buffer {
  const slot = Buffer.alloc(SLOT_BYTES);
  slot.writeUInt8(FORMAT, 0);
  slot.writeUInt8(lastHash === undefined ? 0 : 1, 1);
  slot.writeUIntBE(sequence, 2, 6);
  slot.writeUIntBE(term, 8, 6);
  slot.writeUIntBE(votedFor ?? 0, 14, 6);
  slot.writeUIntBE(lastIndex, 20, 6);
  if (lastHash !== undefined) slot.set(lastHash, 26);
  slot.writeUInt32BE(crc32(slot.subarray(0, CRC_AT)), CRC_AT);
  return slot;
}

function decode(slot: Buffer): { readonly sequence: number; readonly mark: Mark } | undefined {
  if (slot.length < SLOT_BYTES || slot.readUInt8(0) !== FORMAT) return undefined;
  if (slot.readUInt32BE(CRC_AT) !== crc32(slot.subarray(0, CRC_AT))) return undefined;
  const [hasHash, sequence, votedFor] = [slot.readUInt8(1), slot.readUIntBE(2, 6), slot.readUIntBE(14, 6)];
  if (hasHash > 1 || sequence >= SEQUENCE_MAX) return undefined;
  return {
    sequence,
    mark: {
      term: slot.readUIntBE(8, 6),
      votedFor: votedFor === 0 ? undefined : votedFor,
      lastIndex: slot.readUIntBE(20, 6),
      lastHash: hasHash === 1 ? Uint8Array.from(slot.subarray(26, CRC_AT)) : undefined,
    },
  };
}
