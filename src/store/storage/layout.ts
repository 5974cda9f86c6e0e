import { hash as hashOnce } from 'node:crypto';
import { crc32 } from 'node:zlib';
import { requireKnownLevel } from '../../model/cluster-level.ts';
import {
  type ConfState,
  EMPTY_CONF_STATE,
  type HardState,
  type Index,
  type NodeId,
  type Term,
} from '../../raft/types.ts';
import type { Identity } from './data-dir.ts';
import { CorruptionError } from './errors.ts';

/**
 * The keys of the database:
 * - `identity`: the node, as in identity.json. From cluster level 1 on, a guard against programs without levels.
 * - `owner`: the node and the cluster level, from cluster level 1 on.
 * - `start`: where the log begins.
 * - `hard`: the term, vote and commit index.
 * - `applied`: the applied index, with the StateDigest and the configuration at that index.
 * - `log/<firstIndex>`: the chunks of the log (log-chunk.ts).
 * - `state/...`: the state machine's records.
 *
 * The first five records end with a crc32 of their contents, except for the guard.
 */
export const LOG = 'log/';
export const STATE = 'state/';

/** The format versions of the whole database, without and with an `owner` record. */
const FORMAT = 2;
const OWNED_FORMAT = 3;
const HASH_BYTES = 16;

const DIGEST_BYTES = 16;

/** The digest of no records at all. */
export const EMPTY_DIGEST: Uint8Array = new Uint8Array(DIGEST_BYTES);

/** Where the log begins. All earlier entries have been applied. */
export interface LogStart {
  readonly firstIndex: Index;
  /** The term of the preceding entry, or 0 if there is none. */
  readonly termBefore: Term;
  /** The hash of the preceding chunk, to which the log's first chunk is chained. */
  readonly hashBefore: Uint8Array;
}

export interface AppliedRecord {
  readonly index: Index;
  readonly digest: Uint8Array;
  readonly confState: ConfState;
}

export function logKey(firstIndex: Index): string {
  return `${LOG}${String(firstIndex).padStart(16, '0')}`;
}

export function encodeIdentity({ clusterId, nodeId, nodeUuid }: Identity): Uint8Array {
  return withChecksum(Buffer.from(`${FORMAT} ${clusterId} ${nodeId} ${nodeUuid}`));
}

/**
 * The guard is the bare uuid, which a program without levels rejects as unsupported. It must not look corrupt, because
 * the quarantine would lock out newer programs too.
 */
export function encodeGuard({ nodeUuid }: Identity): Uint8Array {
  return Buffer.from(nodeUuid);
}

export function isGuard(bytes: Uint8Array, identity: Identity): boolean {
  return Buffer.from(bytes).equals(encodeGuard(identity));
}

export function encodeOwner({ clusterId, nodeId, nodeUuid }: Identity, level: number): Uint8Array {
  return withChecksum(Buffer.from(`${OWNED_FORMAT} ${clusterId} ${nodeId} ${nodeUuid} ${level}`));
}

/** Throws CorruptionError, or UnknownLevelError for a newer program's record. `where` names the database in errors. */
export function decodeOwner(bytes: Uint8Array, where: string): { readonly identity: Identity; readonly level: number } {
  const [format, clusterId = '', nodeId, nodeUuid = '', level] = verifiedBody(bytes, 'owner of the database')
    .toString()
    .split(' ');
  // The cluster level is the fifth field in all future formats.
  requireKnownLevel(Number(level), where);
  if (Number(format) !== OWNED_FORMAT)
    throw new CorruptionError(`the owner of ${where} is written in format ${format}`);
  return { identity: { clusterId, nodeId: Number(nodeId), nodeUuid }, level: Number(level) };
}

/** u48 firstIndex | u48 termBefore | 16 B hashBefore */
export function encodeStart({ firstIndex, termBefore, hashBefore }: LogStart): Uint8Array {
  const body = Buffer.alloc(12 + HASH_BYTES);
  body.writeUIntBE(firstIndex, 0, 6);
  body.writeUIntBE(termBefore, 6, 6);
  body.set(hashBefore, 12);
  return withChecksum(body);
}

export function decodeStart(bytes: Uint8Array | undefined): LogStart {
  const body = verifiedBody(bytes, 'start of the log', 12 + HASH_BYTES);
  return {
    firstIndex: body.readUIntBE(0, 6),
    termBefore: body.readUIntBE(6, 6),
    hashBefore: Uint8Array.from(body.subarray(12)),
  };
}

/** u48 term | u48 votedFor (0 none) | u48 commitIndex */
export function encodeHardState({ term, votedFor, commitIndex }: HardState): Uint8Array {
  const body = Buffer.alloc(18);
  body.writeUIntBE(term, 0, 6);
  body.writeUIntBE(votedFor ?? 0, 6, 6);
  body.writeUIntBE(commitIndex, 12, 6);
  return withChecksum(body);
}

export function decodeHardState(bytes: Uint8Array | undefined): HardState {
  const body = verifiedBody(bytes, 'hard state', 18);
  const votedFor = body.readUIntBE(6, 6);
  return {
    term: body.readUIntBE(0, 6),
    votedFor: votedFor === 0 ? undefined : votedFor,
    commitIndex: body.readUIntBE(12, 6),
  };
}

/** u48 index | 16 B digest of the state | u8 autoLeave | 4 x (u16 count | count x u48 id) */
export function encodeApplied({ index, digest, confState }: AppliedRecord): Uint8Array {
  const lists = listsOf(confState);
  const body = Buffer.alloc(6 + HASH_BYTES + 1 + lists.reduce((sum, ids) => sum + 2 + 6 * ids.length, 0));
  body.writeUIntBE(index, 0, 6);
  body.set(digest, 6);
  let at = body.writeUInt8(confState.autoLeave ? 1 : 0, 6 + HASH_BYTES);
  for (const ids of lists) {
    at = body.writeUInt16BE(ids.length, at);
    for (const id of ids) at = body.writeUIntBE(id, at, 6);
  }
  return withChecksum(body);
}

export function decodeApplied(bytes: Uint8Array | undefined): AppliedRecord {
  const body = verifiedBody(bytes, 'applied index');
  const confState = confStateIn(body.subarray(6 + HASH_BYTES));
  if (confState === undefined)
    throw new CorruptionError('the applied index is not as it was written: its member lists are malformed');
  return { index: body.readUIntBE(0, 6), digest: Uint8Array.from(body.subarray(6, 6 + HASH_BYTES)), confState };
}

/**
 * An incremental digest of all state records. It is the XOR of one hash per record, so a write costs only as much as it
 * changes.
 *
 * LevelDB does not verify what it reads from its tables, and it can lose a batch from the middle of its log while
 * keeping later ones. The hash chain detects this for the Raft log, and this digest detects it for the state. A
 * changed, lost or outdated record does not match the digest saved with the applied index.
 */
export class StateDigest {
  /** One character per byte. Strings cost the garbage collector far less than thousands of small buffers. */
  readonly #hashes = new Map<string, string>();
  readonly #digest = Buffer.alloc(DIGEST_BYTES);

  /** An `undefined` value deletes the record. */
  set(key: string, value: Uint8Array | undefined): void {
    this.#xor(this.#hashes.get(key));
    this.#hashes.delete(key);
    if (value === undefined) return;
    // The length prefix makes the boundary between key and value unambiguous.
    const hash = hashOnce('sha256', Buffer.concat([Buffer.from(`${key.length} ${key}`), value]), 'binary');
    this.#hashes.set(key, hash);
    this.#xor(hash);
  }

  /** A copy of the 16-byte digest. */
  get value(): Uint8Array {
    return Uint8Array.from(this.#digest);
  }

  keys(): Iterable<string> {
    return this.#hashes.keys();
  }

  #xor(hash: string | undefined): void {
    if (hash === undefined) return;
    for (let at = 0; at < DIGEST_BYTES; at += 1) this.#digest[at] = (this.#digest[at] ?? 0) ^ hash.charCodeAt(at);
  }
}

function listsOf({ voters, votersOutgoing, learners, learnersNext }: ConfState): readonly (readonly NodeId[])[] {
  return [voters, votersOutgoing, learners, learnersNext];
}

function confStateIn(body: Buffer): ConfState | undefined {
  const lists: NodeId[][] = [];
  let at = 1;
  for (let list = 0; list < listsOf(EMPTY_CONF_STATE).length; list += 1) {
    if (at + 2 > body.length) return undefined;
    const end = at + 2 + 6 * body.readUInt16BE(at);
    if (end > body.length) return undefined;
    const ids: NodeId[] = [];
    for (let idAt = at + 2; idAt < end; idAt += 6) ids.push(body.readUIntBE(idAt, 6));
    lists.push(ids);
    at = end;
  }
  const [voters = [], votersOutgoing = [], learners = [], learnersNext = []] = lists;
  const autoLeave = body.readUInt8(0);
  return at === body.length && autoLeave <= 1
    ? { voters, votersOutgoing, learners, learnersNext, autoLeave: autoLeave === 1 }
    : undefined;
}

function withChecksum(body: Buffer): Uint8Array {
  const bytes = Buffer.alloc(body.length + 4);
  bytes.set(body, 0);
  bytes.writeUInt32BE(crc32(body), body.length);
  return bytes;
}

/** Verifies and strips the crc32. Without `sizeBytes`, the body must cover the fixed fields of `decodeApplied`. */
function verifiedBody(bytes: Uint8Array | undefined, what: string, sizeBytes?: number): Buffer {
  if (bytes === undefined) throw new CorruptionError(`the ${what} is gone from the database`);
  const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const bodyBytes = buffer.length - 4;
  const isSizeRight = sizeBytes === undefined ? bodyBytes > 6 + HASH_BYTES : bodyBytes === sizeBytes;
  if (!isSizeRight)
    throw new CorruptionError(`the ${what} is not as it was written: it is ${buffer.length} bytes long`);
  const body = buffer.subarray(0, bodyBytes);
  const [crc, wantedCrc] = [crc32(body), buffer.readUInt32BE(bodyBytes)];
  if (crc !== wantedCrc)
    throw new CorruptionError(`the ${what} is not as it was written: its crc is ${crc}, should be ${wantedCrc}`);
  return body;
}
