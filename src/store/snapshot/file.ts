import { createHash, type Hash } from 'node:crypto';
import { type FileHandle, open, rename, rm } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { hasCode, SeqError } from '../../base/errors.js';
import type { Random } from '../../base/random.js';
import { requireKnownLevel } from '../../model/cluster-level.js';
import { sectionCountOf } from '../../model/geometry.js';
import { SNAPSHOT_BYTES_MAX } from '../peer/snapshot-receiver.js';
import { Replica } from '../state/replica.js';
import type { StoreState } from '../state/state.js';
import { syncDirectory } from '../storage/data-dir.js';
import { SnapshotDamageError } from '../storage/errors.js';
import { decodeHeader, encodeHeader, type SnapshotHeader, type SnapshotTitle } from './metadata.js';

/**
 * A backup of a cluster in one file:
 *
 *   8 B 'SEQSNAP' and a zero | u32 format | u32 bytes of the header | header, JSON | the state, a StateSnapshot
 *   | 32 B SHA-256 of everything above
 *
 * Numbers are big-endian. A file of level 0 has format 1, as 0.1.0 writes and reads it; from level 1 on it is 2, and the header has the level. The beginning, up to the format, and the SHA-256 at the end are the same in every format to come, so that
 * a file of another version is told from a damaged one.
 */
const MAGIC = Buffer.of(0x53, 0x45, 0x51, 0x53, 0x4e, 0x41, 0x50, 0);
const FORMAT_OF_LEVEL_0 = 1;
export const SNAPSHOT_FORMAT = 2;
const START_BYTES = 16;
const SHA256_BYTES = 32;
/** Far more than a header has. */
const HEADER_BYTES_MAX = 65_536;
const FILE_BYTES_MAX = START_BYTES + HEADER_BYTES_MAX + SNAPSHOT_BYTES_MAX + SHA256_BYTES;

export interface SnapshotFile {
  readonly header: SnapshotHeader;
  readonly data: Uint8Array;
}

/**
 * Throws INVALID_ARGUMENT when there is no such file, it is no snapshot, or one of a format that this program does not read;
 * SnapshotDamageError when a single bit of it is not what was written.
 */
export async function readSnapshotFile(path: string): Promise<SnapshotFile> {
  const bytes = await readWhole(path);
  const damaged = (what: string, cause?: unknown): SnapshotDamageError => new SnapshotDamageError(`snapshot ${path} is damaged: ${what}`, { cause });
  if (!bytes.subarray(0, MAGIC.length).equals(MAGIC)) throw new SeqError('INVALID_ARGUMENT', `${path} is no snapshot of seqsvr`);
  if (bytes.length < START_BYTES + SHA256_BYTES) throw damaged(`only ${bytes.length} bytes are there`);
  const bodyEnd = bytes.length - SHA256_BYTES;
  const sha256 = createHash('sha256').update(bytes.subarray(0, bodyEnd)).digest();
  if (!sha256.equals(bytes.subarray(bodyEnd))) throw damaged('its checksum does not match: it was cut short, or changed');
  // Only now: a checksum that holds says that another version wrote it.
  const format = bytes.readUInt32BE(MAGIC.length);
  if (format < FORMAT_OF_LEVEL_0 || format > SNAPSHOT_FORMAT)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `snapshot ${path} has format ${format}, this program reads ${FORMAT_OF_LEVEL_0} and ${SNAPSHOT_FORMAT}: use the version that wrote it`,
    );
  const dataAt = START_BYTES + bytes.readUInt32BE(MAGIC.length + 4);
  const header = dataAt > bodyEnd ? undefined : decodeHeader(bytes.subarray(START_BYTES, dataAt));
  if (header === undefined) throw damaged('its header cannot be read');
  requireKnownLevel(header.level ?? 0, `snapshot ${path}`);
  if (header.dataBytes !== bodyEnd - dataAt) throw damaged(`it holds ${bodyEnd - dataAt} bytes of state, its header says ${header.dataBytes}`);
  return { header, data: bytes.subarray(dataAt, bodyEnd) };
}

/** Writes a snapshot beside its place and puts it there once it is whole and on disk. A file of that name stays until then. */
export class SnapshotWriter {
  readonly #path: string;
  readonly #partialPath: string;
  readonly #file: FileHandle;
  readonly #title: SnapshotTitle;
  readonly #hash = createHash('sha256');
  readonly #dataHash = createHash('sha256');
  #dataBytes = 0;

  private constructor(path: string, parts: { readonly partialPath: string; readonly file: FileHandle; readonly title: SnapshotTitle }) {
    this.#path = path;
    this.#partialPath = parts.partialPath;
    this.#file = parts.file;
    this.#title = parts.title;
  }

  /**
   * `writtenBy`: the program's version. Whoever made it calls `finish` or `discard`. Two may write to one place at once: each has a file
   * of its own until it is whole, and the last to finish stays.
   */
  static async begin(path: string, title: SnapshotTitle, { writtenBy, random }: { writtenBy: string; random: Random }): Promise<SnapshotWriter> {
    const partialPath = join(dirname(path), `.${basename(path)}.${random.id128()}.partial`);
    const file = await open(partialPath, 'wx');
    const writer = new SnapshotWriter(path, { partialPath, file, title });
    const header = encodeHeader(title, writtenBy);
    const start = Buffer.alloc(START_BYTES);
    MAGIC.copy(start);
    start.writeUInt32BE(title.level === 0 ? FORMAT_OF_LEVEL_0 : SNAPSHOT_FORMAT, MAGIC.length);
    start.writeUInt32BE(header.length, MAGIC.length + 4);
    try {
      await writer.#append(Buffer.concat([start, header]), writer.#hash);
      return writer;
    } catch (error) {
      await writer.discard();
      throw error;
    }
  }

  /** The next bytes of the state. Throws PROTOCOL when there are more than the title said. */
  async add(chunk: Uint8Array): Promise<void> {
    this.#dataBytes += chunk.length;
    if (this.#dataBytes > this.#title.totalBytes) throw new SeqError('PROTOCOL', `more than the ${this.#title.totalBytes} bytes that were announced`);
    this.#dataHash.update(chunk);
    await this.#append(chunk, this.#hash);
  }

  /** Resolves when it is in its place, for good, with its size. Throws PROTOCOL when it is not what the title said; discards it whenever it throws. */
  async finish(): Promise<number> {
    try {
      if (this.#dataBytes !== this.#title.totalBytes)
        throw new SeqError('PROTOCOL', `only ${this.#dataBytes} of ${this.#title.totalBytes} bytes came`);
      if (!this.#dataHash.digest().equals(this.#title.sha256))
        throw new SeqError('PROTOCOL', 'the state does not have the sha256 it was announced with');
      await this.#file.appendFile(this.#hash.digest());
      // On disk BEFORE it has its name: a name stands for a whole file.
      await this.#file.sync();
      const { size } = await this.#file.stat();
      await this.#file.close();
      await rename(this.#partialPath, this.#path);
      await syncDirectory(dirname(this.#path));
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

  async #append(bytes: Uint8Array, hash: Hash): Promise<void> {
    hash.update(bytes);
    await this.#file.appendFile(bytes);
  }
}

async function readWhole(path: string): Promise<Buffer> {
  const file = await openForReading(path);
  try {
    const about = await file.stat();
    if (!about.isFile()) throw new SeqError('INVALID_ARGUMENT', `${path} is no file`);
    if (about.size > FILE_BYTES_MAX)
      throw new SeqError('INVALID_ARGUMENT', `${path} has ${about.size} bytes, a snapshot has at most ${FILE_BYTES_MAX}`);
    return await file.readFile();
  } finally {
    await file.close();
  }
}

/** Throws INVALID_ARGUMENT when it is not there: also when it went a moment ago, for another schedule may prune the folder. */
async function openForReading(path: string): Promise<FileHandle> {
  try {
    return await open(path, 'r');
  } catch (error) {
    if (hasCode(error, 'ENOENT')) throw new SeqError('INVALID_ARGUMENT', `there is no file ${path}`, { cause: error });
    throw error;
  }
}

/** What is in a snapshot, counted. */
export interface SnapshotCounts {
  readonly sections: number;
  /** Those that ever had an owner. */
  readonly sectionsUsed: number;
  readonly allocs: number;
  readonly members: readonly string[];
  /** The highest of any section. */
  readonly maxSeq: bigint;
  readonly raiseBy: bigint;
}

/**
 * The state that a snapshot holds, once everything about it was checked: the checksum says that it is what was written, and this that
 * what was written is a state, the one that the header speaks of. Throws SnapshotDamageError with the first thing that is not so.
 */
export function stateOf({ header, data }: SnapshotFile, path: string): Replica {
  const wrong = (what: string): SnapshotDamageError => new SnapshotDamageError(`snapshot ${path} is not to be used: ${what}`);
  const replica = new Replica(new Map(), () => undefined);
  const records = replica.parseSnapshot(data);
  if (records === undefined) throw wrong('its state cannot be read');
  replica.restore(records);
  const { cluster, sections } = replica.state;
  if (cluster === undefined) throw wrong('it holds no cluster');
  if (cluster.clusterId !== header.clusterId) throw wrong(`it is of cluster ${cluster.clusterId}, its header says ${header.clusterId}`);
  const { generation, value } = cluster.version;
  if (generation !== header.version.generation || value !== header.version.value)
    throw wrong(`it has routing version ${generation}.${value}, its header says ${header.version.generation}.${header.version.value}`);
  if (replica.hash !== header.stateHash) throw wrong(`its state hash is ${replica.hash}, its header says ${header.stateHash}`);
  if (sections.length !== sectionCountOf(cluster.geometry))
    throw wrong(`it has ${sections.length} sections, its geometry ${sectionCountOf(cluster.geometry)}`);
  checkOwners(replica.state, wrong);
  // Whatever this program does not know would be lost in a restore.
  if (!Buffer.from(replica.snapshot()).equals(data)) throw wrong('written again it is not the same: another version of the program made it');
  return replica;
}

export function countsOf(state: StoreState): SnapshotCounts {
  const used = state.sections.filter(({ epoch }) => epoch > 0);
  return {
    sections: state.sections.length,
    sectionsUsed: used.length,
    allocs: state.allocs.length,
    members: state.members.map(({ name }) => name),
    maxSeq: used.reduce((most: bigint, { maxSeq }) => (maxSeq > most ? maxSeq : most), 0n),
    raiseBy: state.cluster?.raiseBy ?? 0n,
  };
}

/** base <= maxSeq is asserted where a section is set; who owns one must be known. */
function checkOwners(state: StoreState, wrong: (what: string) => SnapshotDamageError): void {
  for (const [section, { owner }] of state.sections.entries())
    if (owner !== undefined && state.alloc(owner.allocId) === undefined)
      throw wrong(`section ${section} is owned by ${owner.allocId}, which is not in it`);
}
