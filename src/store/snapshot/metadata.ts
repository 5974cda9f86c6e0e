import { SeqError } from '../../base/errors.js';
import type { Version } from '../../model/version.js';
import { numberFromWire, placeFromWire, versionFromWire, versionToWire } from '../../rpc/codec/model.js';
import type * as wire from '../../rpc/gen/seqsvr/v1/admin.js';
import { SNAPSHOT_BYTES_MAX } from '../peer/snapshot-receiver.js';
import type { Growth } from './growth.js';

const SHA256_BYTES = 32;

/** Everything about a copy of the state but its bytes. */
export interface SnapshotTitle {
  readonly clusterId: string;
  readonly version: Version;
  /** Of the cluster (model/cluster-level.ts). */
  readonly level: number;
  /** The last entry in it. */
  readonly index: number;
  /** Never below that of the entry. */
  readonly term: number;
  /** By the wall clock of the leader. */
  readonly takenAtMs: number;
  readonly stateHash: string;
  readonly totalBytes: number;
  readonly sha256: Buffer;
  /** Undefined: the leader had not run for long enough to know. */
  readonly growth: Growth | undefined;
}

export function titleToWire({
  clusterId,
  version,
  level,
  index,
  term,
  takenAtMs,
  stateHash,
  totalBytes,
  sha256,
  growth,
}: SnapshotTitle): wire.SnapshotTitle {
  return {
    clusterId,
    routingVersion: versionToWire(version),
    level,
    index: BigInt(index),
    term: BigInt(term),
    takenAtUnixMs: BigInt(Math.round(takenAtMs)),
    stateHash,
    totalBytes: BigInt(totalBytes),
    sha256,
    growth: growth && { maxSeqPerSecond: BigInt(growth.maxSeqPerSecond), observedMs: BigInt(growth.observedMs) },
  };
}

/** Throws PROTOCOL with the value and the rule when the title cannot be meant. */
export function titleFromWire(title: wire.SnapshotTitle): SnapshotTitle {
  const { clusterId, routingVersion, takenAtUnixMs, stateHash, sha256, growth } = title;
  if (!/^[0-9a-f]{32}$/.test(clusterId)) throw protocol('a cluster id must be 32 hex digits');
  if (routingVersion === undefined) throw protocol('a snapshot without a version');
  const [index, term] = [placeFromWire(title.index, 'index'), placeFromWire(title.term, 'term')];
  if (index === 0 || term === 0) throw protocol(`a snapshot at index ${index} of term ${term}`);
  const totalBytes = numberFromWire(title.totalBytes, 'total bytes');
  if (totalBytes < 1 || totalBytes > SNAPSHOT_BYTES_MAX) throw protocol(`a snapshot must have 1 to ${SNAPSHOT_BYTES_MAX} bytes, got ${totalBytes}`);
  if (!/^[0-9a-f]{0,64}$/.test(stateHash)) throw protocol('a state hash must be hex digits');
  if (sha256.length !== SHA256_BYTES) throw protocol(`a sha256 of ${sha256.length} bytes`);
  return {
    clusterId,
    version: versionFromWire(routingVersion),
    level: title.level ?? 0,
    index,
    term,
    takenAtMs: numberFromWire(takenAtUnixMs, 'time'),
    stateHash,
    totalBytes,
    sha256,
    growth: growth && {
      maxSeqPerSecond: numberFromWire(growth.maxSeqPerSecond, 'growth'),
      observedMs: numberFromWire(growth.observedMs, 'observed time'),
    },
  };
}

function protocol(message: string): SeqError {
  return new SeqError('PROTOCOL', message);
}

/** What a snapshot file says of its content. JSON, so that `head -c 600 FILE` shows it when no program of ours is at hand. */
export interface SnapshotHeader {
  readonly clusterId: string;
  readonly version: Version;
  /** Of the cluster (model/cluster-level.ts). Not in a file of format 1, which is of level 0. */
  readonly level?: number | undefined;
  readonly index: number;
  readonly term: number;
  /** By the wall clock of the leader that made it, ms since 1970. */
  readonly takenAtMs: number;
  readonly stateHash: string;
  readonly dataBytes: number;
  /** Of the state alone, as the leader worked it out, 64 hex digits. */
  readonly dataSha256: string;
  /** Undefined: the leader had not run for long enough to know. */
  readonly growth: Growth | undefined;
  /** Version of the program. */
  readonly writtenBy: string;
}

export function encodeHeader(title: SnapshotTitle, writtenBy: string): Buffer {
  const { totalBytes, sha256, clusterId, version, level, index, term, takenAtMs, stateHash, growth } = title;
  const rest = { dataBytes: totalBytes, dataSha256: sha256.toString('hex'), growth, writtenBy };
  const levelled = level === 0 ? {} : { level };
  const header: SnapshotHeader = { clusterId, version, ...levelled, index, term, takenAtMs, stateHash, ...rest };
  return Buffer.from(JSON.stringify(header));
}

/** Undefined: it is not a header that this program writes. */
export function decodeHeader(bytes: Uint8Array): SnapshotHeader | undefined {
  let value: unknown;
  try {
    value = JSON.parse(Buffer.from(bytes).toString('utf8'));
  } catch (error) {
    if (error instanceof SyntaxError) return undefined;
    throw error;
  }
  return isHeader(value) ? value : undefined;
}

function isHeader(value: unknown): value is SnapshotHeader {
  if (!isRecord(value)) return false;
  const { clusterId, version, level, index, term, takenAtMs, stateHash, dataBytes, dataSha256, growth, writtenBy } = value;
  return (
    [index, term, takenAtMs, dataBytes].every(isCount) &&
    (level === undefined || isCount(level)) &&
    isText(clusterId, /^[0-9a-f]{32}$/) &&
    isText(stateHash, /^[0-9a-f]*$/) &&
    isText(dataSha256, /^[0-9a-f]{64}$/) &&
    isText(writtenBy, /^/) &&
    isRecord(version) &&
    isCount(version['generation']) &&
    isCount(version['value']) &&
    (growth === undefined || (isRecord(growth) && isCount(growth['maxSeqPerSecond']) && isCount(growth['observedMs'])))
  );
}

function isRecord(value: unknown): value is Partial<Record<string, unknown>> {
  return typeof value === 'object' && value !== null;
}

function isCount(value: unknown): boolean {
  return Number.isSafeInteger(value) && Number(value) >= 0;
}

function isText(value: unknown, rule: RegExp): boolean {
  return typeof value === 'string' && rule.test(value);
}
