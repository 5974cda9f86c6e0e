import { SeqError } from '../../base/errors.ts';
import type { Version } from '../../model/version.ts';
import { numberFromWire, logPositionFromWire, versionFromWire, versionToWire } from '../../rpc/codec/model.ts';
import type * as wire from '../../rpc/gen/seqsvr/v1/admin.ts';
import { SNAPSHOT_BYTES_MAX } from '../peer/snapshot-receiver.ts';
import type { Growth } from './growth.ts';

export const SHA256_BYTES = 32;

/** Describes a snapshot. The wire format calls this message SnapshotTitle. */
export interface SnapshotMetadata {
  readonly clusterId: string;
  readonly version: Version;
  /** The cluster level (model/cluster-level.ts). */
  readonly level: number;
  /** The index of the last entry in the snapshot. */
  readonly index: number;
  /** At least the term of the entry at `index`. */
  readonly term: number;
  /** Unix time on the leader's wall clock. */
  readonly takenAtMs: number;
  readonly stateHash: string;
  readonly totalBytes: number;
  readonly sha256: Buffer;
  /** `undefined` if the leader had not been up long enough to measure it. */
  readonly growth: Growth | undefined;
}

/** The header of a snapshot file. It is JSON, so that an operator can read it with `head -c 600 FILE`. */
export interface SnapshotHeader {
  readonly clusterId: string;
  readonly version: Version;
  /** The cluster level (model/cluster-level.ts). Absent in format 1, which implies cluster level 0. */
  readonly level?: number | undefined;
  readonly index: number;
  readonly term: number;
  /** Unix time on the leader's wall clock. */
  readonly takenAtMs: number;
  readonly stateHash: string;
  readonly dataBytes: number;
  /** The leader's hash of the state bytes, as 64 hex digits. */
  readonly dataSha256: string;
  /** `undefined` if the leader had not been up long enough to measure it. */
  readonly growth: Growth | undefined;
  /** The version of the program that wrote the file. */
  readonly writtenBy: string;
}

export function metadataToWire(metadata: SnapshotMetadata): wire.SnapshotTitle {
  const { clusterId, version, level, index, term, takenAtMs, stateHash, totalBytes, sha256, growth } = metadata;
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

/** Throws PROTOCOL if the metadata is invalid. */
export function metadataFromWire(metadata: wire.SnapshotTitle): SnapshotMetadata {
  const { clusterId, routingVersion, takenAtUnixMs, stateHash, sha256, growth } = metadata;
  if (!/^[0-9a-f]{32}$/.test(clusterId)) throw protocolError('a cluster id must be 32 hex digits');
  if (routingVersion === undefined) throw protocolError('a snapshot without a version');
  const [index, term] = [logPositionFromWire(metadata.index, 'index'), logPositionFromWire(metadata.term, 'term')];
  if (index === 0 || term === 0) throw protocolError(`a snapshot at index ${index} of term ${term}`);
  const totalBytes = numberFromWire(metadata.totalBytes, 'total bytes');
  if (totalBytes < 1 || totalBytes > SNAPSHOT_BYTES_MAX)
    throw protocolError(`a snapshot must have 1 to ${SNAPSHOT_BYTES_MAX} bytes, got ${totalBytes}`);
  if (!/^[0-9a-f]{0,64}$/.test(stateHash)) throw protocolError('a state hash must be hex digits');
  if (sha256.length !== SHA256_BYTES) throw protocolError(`a sha256 of ${sha256.length} bytes`);
  return {
    clusterId,
    version: versionFromWire(routingVersion),
    level: metadata.level ?? 0,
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

export function encodeHeader(metadata: SnapshotMetadata, writtenBy: string): Buffer {
  const { totalBytes, sha256, clusterId, version, level, index, term, takenAtMs, stateHash, growth } = metadata;
  const rest = { dataBytes: totalBytes, dataSha256: sha256.toString('hex'), growth, writtenBy };
  const levelField = level === 0 ? {} : { level };
  const header: SnapshotHeader = { clusterId, version, ...levelField, index, term, takenAtMs, stateHash, ...rest };
  return Buffer.from(JSON.stringify(header));
}

/** Returns `undefined` if the header is malformed. */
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

function protocolError(message: string): SeqError {
  return new SeqError('PROTOCOL', message);
}

function isHeader(value: unknown): value is SnapshotHeader {
  if (!isRecord(value)) return false;
  const { clusterId, version, level, index, term, takenAtMs, stateHash, dataBytes, dataSha256, growth, writtenBy } =
    value;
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
