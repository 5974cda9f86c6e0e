import { createHash } from 'node:crypto';
import { type FileHandle, open, rm } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { renameDurably, syncFile } from '../../base/durable-file.ts';
import { hasCode, SeqError } from '../../base/errors.ts';
import type { Random } from '../../base/random.ts';
import { requireKnownLevel } from '../../model/cluster-level.ts';
import { highestOf } from '../../model/ceilings.ts';
import { NO_SEQ } from '../../model/ids.ts';
import { totalSectionCountOf } from '../../model/keys.ts';
import { SNAPSHOT_BYTES_MAX } from '../peer/snapshot-receiver.ts';
import { Replica } from '../state/replica.ts';
import type { StoreState } from '../state/state.ts';
import { SnapshotCorruptionError } from '../storage/errors.ts';
import { decodeHeader, encodeHeader, SHA256_BYTES, type SnapshotHeader, type SnapshotMetadata } from './metadata.ts';
import { OWNER_ONLY } from '../../base/private-files.ts';

/**
 * A backup of a cluster in one file:
 *
 *   8 B 'SEQSNAP' and a zero | u32 format | u32 bytes of the header | header, JSON | the state, a StateSnapshot
 *   | 32 B SHA-256 of everything above
 *
 * Numbers are big-endian. Cluster level 0 uses format 1. Higher cluster levels use
 * format 2, whose header includes the level. All future formats keep the magic, the format field and the final SHA-256,
 * so that a file from another version can be distinguished from a corrupt one.
 */
const MAGIC = Buffer.of(0x53, 0x45, 0x51, 0x53, 0x4e, 0x41, 0x50, 0);
const FORMAT_OF_LEVEL_0 = 1;
const SNAPSHOT_FORMAT = 2;
const START_BYTES = 16;
/** A generous bound, far above the size of any real header. */
export const HEADER_BYTES_MAX = 65_536;
const FILE_BYTES_MAX = START_BYTES + HEADER_BYTES_MAX + SNAPSHOT_BYTES_MAX + SHA256_BYTES;

export interface SnapshotFile {
  readonly header: SnapshotHeader;
  readonly data: Uint8Array;
}

/** A summary of a snapshot's contents. */
export interface SnapshotCounts {
  readonly sections: number;
  /** The number of sections that ever had an owner. */
  readonly sectionsUsed: number;
  readonly allocs: number;
  readonly members: readonly string[];
  /** The highest ceiling of any section, shared or own. */
  readonly maxSeq: bigint;
  readonly raiseBy: bigint;
}

/**
 * Throws INVALID_ARGUMENT if the file is missing, is not a snapshot or has an unsupported format, and
 * SnapshotCorruptionError if it is corrupt.
 */
export async function readSnapshotFile(path: string): Promise<SnapshotFile> {
  const bytes = await readWhole(path);
  const corrupt = (what: string, cause?: unknown): SnapshotCorruptionError =>
    new SnapshotCorruptionError(`snapshot ${path} is damaged: ${what}`, { cause });
  if (bytes.length < START_BYTES + SHA256_BYTES) throw corrupt(`only ${bytes.length} bytes are there`);
  const bodyEnd = bytes.length - SHA256_BYTES;
  const sha256 = createHash('sha256').update(bytes.subarray(0, bodyEnd)).digest();
  if (!sha256.equals(bytes.subarray(bodyEnd)))
    throw corrupt('its checksum does not match: the file was truncated or modified');
  // Check the format AFTER the checksum, so that a flipped bit is not mistaken for another version.
  const format = bytes.readUInt32BE(MAGIC.length);
  if (format < FORMAT_OF_LEVEL_0 || format > SNAPSHOT_FORMAT)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `snapshot ${path} has format ${format}, this program reads ${FORMAT_OF_LEVEL_0} and ${SNAPSHOT_FORMAT}: ` +
        'use the version that wrote it',
    );
  const dataAt = START_BYTES + bytes.readUInt32BE(MAGIC.length + 4);
  const header = dataAt > bodyEnd ? undefined : decodeHeader(bytes.subarray(START_BYTES, dataAt));
  if (header === undefined) throw corrupt('its header cannot be read');
  requireKnownLevel(header.level ?? 0, `snapshot ${path}`);
  if (header.dataBytes !== bodyEnd - dataAt)
    throw corrupt(`it holds ${bodyEnd - dataAt} bytes of state, its header says ${header.dataBytes}`);
  return { header, data: bytes.subarray(dataAt, bodyEnd) };
}

/**
 * Loads a snapshot's state, and verifies that it is valid and matches the header, which the file's checksum cannot
 * show. Throws SnapshotCorruptionError for the first problem.
 */
export function stateOf({ header, data }: SnapshotFile, path: string): Replica {
  const invalid = (what: string): SnapshotCorruptionError =>
    new SnapshotCorruptionError(`snapshot ${path} is unusable: ${what}`);
  const replica = new Replica(new Map(), () => undefined);
  const records = replica.parseSnapshot(data);
  if (records === undefined) throw invalid('its state cannot be read');
  replica.restore(records);
  const { cluster, sections } = replica.state;
  if (cluster === undefined) throw invalid('it holds no cluster');
  if (cluster.clusterId !== header.clusterId)
    throw invalid(`it is of cluster ${cluster.clusterId}, its header says ${header.clusterId}`);
  const { generation, value } = cluster.version;
  if (generation !== header.version.generation || value !== header.version.value)
    throw invalid(
      `it has routing version ${generation}.${value}, ` +
        `its header says ${header.version.generation}.${header.version.value}`,
    );
  if (replica.hash !== header.stateHash)
    throw invalid(`its state hash is ${replica.hash}, its header says ${header.stateHash}`);
  if (sections.length !== totalSectionCountOf(cluster))
    throw invalid(`it has ${sections.length} sections, its geometry ${totalSectionCountOf(cluster)}`);
  checkOwners(replica.state, invalid);
  // A restore would silently lose any field that this version does not know.
  if (!Buffer.from(replica.snapshot()).equals(data))
    throw invalid('it changes when encoded again, so another version of the program wrote it');
  return replica;
}

export function countsOf(state: StoreState): SnapshotCounts {
  const used = state.sections.filter(({ epoch }) => epoch > 0);
  return {
    sections: state.sections.length,
    sectionsUsed: used.length,
    allocs: state.allocs.length,
    members: state.members.map(({ name }) => name),
    maxSeq: used.reduce((most, { maxSeq, ceilings }) => highestOf(maxSeq > most ? maxSeq : most, ceilings), NO_SEQ),
    raiseBy: state.cluster?.raiseBy ?? 0n,
  };
}

/** Writes a snapshot to a temporary file and renames it once it is synced. An existing file survives until then. */
export class SnapshotWriter {
  readonly #path: string;
  readonly #partialPath: string;
  readonly #file: FileHandle;
  readonly #metadata: SnapshotMetadata;
  readonly #hash = createHash('sha256');
  readonly #dataHash = createHash('sha256');
  #dataBytes = 0;

  private constructor(
    path: string,
    parts: { readonly partialPath: string; readonly file: FileHandle; readonly metadata: SnapshotMetadata },
  ) {
    this.#path = path;
    this.#partialPath = parts.partialPath;
    this.#file = parts.file;
    this.#metadata = parts.metadata;
  }

  /**
   * Starts a file. The caller must call `finish` or `discard`. Concurrent writers to one path use separate temporary
   * files, and the last to finish wins. `writtenBy` is the program's version.
   */
  static async begin(
    path: string,
    metadata: SnapshotMetadata,
    { writtenBy, random }: { writtenBy: string; random: Random },
  ): Promise<SnapshotWriter> {
    const partialPath = join(dirname(path), `.${basename(path)}.${random.id128()}.partial`);
    const file = await open(partialPath, 'wx', OWNER_ONLY.file);
    const writer = new SnapshotWriter(path, { partialPath, file, metadata });
    const header = encodeHeader(metadata, writtenBy);
    const start = Buffer.alloc(START_BYTES);
    MAGIC.copy(start);
    start.writeUInt32BE(metadata.level === 0 ? FORMAT_OF_LEVEL_0 : SNAPSHOT_FORMAT, MAGIC.length);
    start.writeUInt32BE(header.length, MAGIC.length + 4);
    try {
      await writer.#append(Buffer.concat([start, header]));
      return writer;
    } catch (error) {
      await writer.discard();
      throw error;
    }
  }

  /** Appends state bytes. Throws PROTOCOL if they exceed the size in the metadata. */
  async add(chunk: Uint8Array): Promise<void> {
    this.#dataBytes += chunk.length;
    if (this.#dataBytes > this.#metadata.totalBytes)
      throw new SeqError('PROTOCOL', `more than the ${this.#metadata.totalBytes} bytes that were announced`);
    this.#dataHash.update(chunk);
    await this.#append(chunk);
  }

  /**
   * Makes the file durable under its final name and returns its size in bytes. Throws PROTOCOL if the data does not
   * match the metadata. Any error discards the temporary file.
   */
  async finish(): Promise<number> {
    try {
      if (this.#dataBytes !== this.#metadata.totalBytes)
        throw new SeqError('PROTOCOL', `only ${this.#dataBytes} of ${this.#metadata.totalBytes} bytes were received`);
      if (!this.#dataHash.digest().equals(this.#metadata.sha256))
        throw new SeqError('PROTOCOL', 'the state does not have the sha256 it was announced with');
      await this.#file.appendFile(this.#hash.digest());
      // Sync BEFORE the rename, so that the final name always refers to a complete file.
      await syncFile(this.#file);
      const { size } = await this.#file.stat();
      await this.#file.close();
      await renameDurably(this.#partialPath, this.#path);
      return size;
    } catch (error) {
      await this.discard();
      throw error;
    }
  }

  async discard(): Promise<void> {
    await this.#file.close();
    await rm(this.#partialPath, { force: true });
  }

  async #append(bytes: Uint8Array): Promise<void> {
    this.#hash.update(bytes);
    await this.#file.appendFile(bytes);
  }
}

/** Refuses any other kind of file BEFORE it is loaded. */
async function readWhole(path: string): Promise<Buffer> {
  const file = await openForReading(path);
  try {
    const stats = await file.stat();
    if (!stats.isFile()) throw new SeqError('INVALID_ARGUMENT', `${path} is not a file`);
    if (stats.size > FILE_BYTES_MAX)
      throw new SeqError(
        'INVALID_ARGUMENT',
        `${path} has ${stats.size} bytes, a snapshot must have at most ${FILE_BYTES_MAX}`,
      );
    const { buffer, bytesRead } = await file.read(Buffer.alloc(MAGIC.length), { position: 0 });
    if (!buffer.subarray(0, bytesRead).equals(MAGIC))
      throw new SeqError('INVALID_ARGUMENT', `${path} is not a seqsvr snapshot`);
    return await file.readFile();
  } finally {
    await file.close();
  }
}

/** Throws INVALID_ARGUMENT if the file is missing. Another backup schedule can prune it at any moment. */
async function openForReading(path: string): Promise<FileHandle> {
  try {
    return await open(path, 'r');
  } catch (error) {
    if (hasCode(error, 'ENOENT')) throw new SeqError('INVALID_ARGUMENT', `there is no file ${path}`, { cause: error });
    throw error;
  }
}

/** Checks that every owner is a known AllocSvr. StoreState has already asserted base <= maxSeq. */
function checkOwners(state: StoreState, invalid: (what: string) => SnapshotCorruptionError): void {
  for (const [section, { owner }] of state.sections.entries())
    if (owner !== undefined && state.alloc(owner.allocId) === undefined)
      throw invalid(`section ${section} is owned by ${owner.allocId}, which is not in it`);
}
