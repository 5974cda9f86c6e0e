import { optional } from '../../base/errors.js';
import { type Alarm, type ActiveAlarms, parseAlarmKind } from '../../model/alarms.js';
import { checkGeometry, type Geometry, sectionCountOf, SECTIONS_MAX } from '../../model/geometry.js';
import { type Epoch, parseAllocId, parseIncarnation, type SectionId, type Seq, SEQ_MAX, toEpoch, toSectionId } from '../../model/ids.js';
import { checkLeaseTerms, type LeaseTerms, waitMsOf } from '../../model/lease.js';
import { parsePolicy, type Policy } from '../../model/policy.js';
import type { ChangedRange, RoutingDelta } from '../../model/routing-delta.js';
import type { RoutingTable } from '../../model/routing.js';
import { parseSetMap, type SetMap } from '../../model/sets.js';
import { NO_VERSION, type Version } from '../../model/version.js';
import type { IncomingRange, WindowRange } from '../../model/window.js';
import type { Alarm as WireAlarm, DisarmAlarmsRequest, DisarmAlarmsResponse } from '../gen/seqsvr/v1/admin.js';
import type * as common from '../gen/seqsvr/v1/common.js';
import type * as log from '../gen/seqsvr/v1/log.js';
import type * as store from '../gen/seqsvr/v1/store.js';
import { protocolError } from './protobuf.js';

/**
 * Converts between protobuf messages and model values. This is the only place where a wire uint64 becomes a checked
 * number or a branded value. Input is untrusted: an invalid value throws PROTOCOL or INVALID_ARGUMENT.
 */

/** Limits the memory that one routing table can make the receiver allocate. */
const TABLE_NODES_MAX = 100_000;
/** SHA-256. */
const DIGEST_BYTES = 32;
/** The largest term and index of the Raft log. */
export const LOG_POSITION_MAX = 2 ** 47;
const WIRE_LOG_POSITION_MAX = BigInt(LOG_POSITION_MAX);

export function numberFromWire(value: bigint, what: string): number {
  const number = Number(value);
  if (!Number.isSafeInteger(number) || number < 0) throw protocolError(`${what} must be at most 2^53-1, got ${value}`);
  return number;
}

/** Parses a Raft term or index. The disk format has 48 bits, so the limit of 2^47 leaves room to grow. */
export function logPositionFromWire(value: bigint, what: string): number {
  if (value > WIRE_LOG_POSITION_MAX) throw protocolError(`${what} must be at most 2^47, got ${value}`);
  return numberFromWire(value, what);
}

export function epochFromWire(value: bigint): Epoch {
  return toEpoch(numberFromWire(value, 'epoch'));
}

export function seqFromWire(value: bigint): Seq {
  if (value < 0n || value > SEQ_MAX) throw protocolError(`a seq must be at most 2^63-1, got ${value}`);
  return value as Seq;
}

export function versionToWire({ generation, value }: Version): common.Version {
  return { generation: BigInt(generation), value: BigInt(value) };
}

export function versionFromWire(version: common.Version): Version {
  return { generation: numberFromWire(version.generation, 'generation'), value: numberFromWire(version.value, 'routing version') };
}

/** Parses the caller's routing version. Returns NO_VERSION if it has no table. */
export function callerVersionFromWire(version: common.Version | undefined): Version {
  return version === undefined ? NO_VERSION : versionFromWire(version);
}

export function geometryFromWire(geometry: common.Geometry | undefined): Geometry {
  if (geometry === undefined) throw protocolError('a geometry is missing');
  checkGeometry(geometry);
  return { firstUid: geometry.firstUid, lastUid: geometry.lastUid, uidsPerSection: geometry.uidsPerSection };
}

export function leaseTermsFromWire(terms: store.LeaseTerms | undefined): LeaseTerms {
  if (terms === undefined) throw protocolError('the lease terms are missing');
  const { leaseMs, driftPpm, marginMs } = terms;
  checkLeaseTerms({ leaseMs, driftPpm, marginMs });
  return { leaseMs, driftPpm, marginMs };
}

/** `waitMs` is the committed wait. By default it is derived from the terms. */
export function leaseTermsToWire(terms: LeaseTerms, waitMs = waitMsOf(terms)): store.LeaseTerms {
  const { leaseMs, driftPpm, marginMs } = terms;
  return { leaseMs, driftPpm, marginMs, waitMs };
}

/** Converts 64 hex digits to 32 bytes, and `undefined` to an empty buffer. */
export function digestToWire(digest: string | undefined): Buffer {
  return Buffer.from(digest ?? '', 'hex');
}

/** Throws PROTOCOL unless the digest has 32 bytes or is empty. */
export function digestFromWire(bytes: Uint8Array): string | undefined {
  if (bytes.length === 0) return undefined;
  if (bytes.length !== DIGEST_BYTES) throw protocolError(`a digest has ${DIGEST_BYTES} bytes, got ${bytes.length}`);
  return Buffer.from(bytes).toString('hex');
}

export function policyToWire({ placement, standbys, isPaused, movesInFlightMax, silentShareMaxPercent }: Policy): log.Policy {
  return { placement, standbys: [...standbys], isPaused, movesInFlightMax, silentShareMaxPercent };
}

/** Throws INVALID_ARGUMENT for an invalid policy. */
export function policyFromWire(wire: log.Policy | undefined): Policy {
  if (wire === undefined) throw protocolError('a policy is missing');
  return parsePolicy(wire);
}

export function setMapToWire({ version, home, sets }: SetMap): common.SetMap {
  return { version: BigInt(version), home, sets: sets.map((set) => ({ ...set, seeds: [...set.seeds] })) };
}

/** Throws INVALID_ARGUMENT unless the map is valid and its version is at least 1. */
export function setMapFromWire(wire: common.SetMap | undefined): SetMap {
  if (wire === undefined) throw protocolError('a set map is missing');
  const sets = wire.sets.map(({ name, firstUid, lastUid, seeds, clusterId }) => ({ name, firstUid, lastUid, seeds, clusterId }));
  return parseSetMap({ version: numberFromWire(wire.version, 'set map version'), home: wire.home, sets });
}

/** A table is immutable and sent to many callers, so it is converted only once. */
const tableCache = new WeakMap<RoutingTable, common.RoutingTable>();

export function tableToWire(table: RoutingTable): common.RoutingTable {
  let wire = tableCache.get(table);
  if (wire === undefined) {
    wire = convertTable(table);
    tableCache.set(table, wire);
  }
  return wire;
}

function convertTable(table: RoutingTable): common.RoutingTable {
  return {
    version: versionToWire(table.version),
    geometry: { ...table.geometry },
    allocs: table.allocs.map(({ id, address, zone }) => ({ id, address, zone })),
    runs: table.runs.map((range) => ({
      sectionCount: range.sectionCount,
      alloc: range.alloc === undefined ? 0 : range.alloc + 1,
      epoch: BigInt(range.epoch),
    })),
    stores: table.stores.map(({ id, name, address }) => ({ id, name, address })),
    clusterId: table.clusterId ?? '',
    formerClusterIds: [...(table.formerClusterIds ?? [])],
  };
}

/** Throws PROTOCOL unless the table has a version, covers each section exactly once, and lists all its owners. */
export function tableFromWire(wire: common.RoutingTable): RoutingTable {
  if (wire.version === undefined) throw protocolError('a routing table without a version');
  if (wire.allocs.length + wire.stores.length > TABLE_NODES_MAX) throw protocolError(`a routing table with more than ${TABLE_NODES_MAX} nodes`);
  const geometry = geometryFromWire(wire.geometry);
  const runs = wire.runs.map((range) => {
    if (range.sectionCount === 0) throw protocolError('a routing table with an empty range');
    if (range.alloc > wire.allocs.length) throw protocolError(`a routing table with owner ${range.alloc} of ${wire.allocs.length}`);
    return { sectionCount: range.sectionCount, alloc: range.alloc === 0 ? undefined : range.alloc - 1, epoch: epochFromWire(range.epoch) };
  });
  const covered = runs.reduce((sum, range) => sum + range.sectionCount, 0);
  if (covered !== sectionCountOf(geometry)) throw protocolError(`a routing table that covers ${covered} of ${sectionCountOf(geometry)} sections`);
  return {
    version: versionFromWire(wire.version),
    geometry,
    allocs: wire.allocs.map(({ id, address, zone }) => ({ id: parseAllocId(id), address, zone })),
    stores: wire.stores.map(({ id, name, address }) => ({ id, name, address })),
    runs,
    ...optional('clusterId', wire.clusterId === '' ? undefined : wire.clusterId),
    ...optional('formerClusterIds', wire.formerClusterIds.length === 0 ? undefined : wire.formerClusterIds),
  };
}

/** A delta is immutable and sent to many callers, so it is converted only once. */
const deltaCache = new WeakMap<RoutingDelta, common.RoutingDelta>();

export function deltaToWire(delta: RoutingDelta): common.RoutingDelta {
  let wire = deltaCache.get(delta);
  if (wire === undefined) {
    wire = convertDelta(delta);
    deltaCache.set(delta, wire);
  }
  return wire;
}

function convertDelta({ basedOn, version, allocs, goneAllocs, runs, stores }: RoutingDelta): common.RoutingDelta {
  let end = 0;
  const changed = runs.map(({ firstSection, sectionCount, alloc, epoch }) => {
    const skipped = firstSection - end;
    end = firstSection + sectionCount;
    return { skipped, sectionCount, alloc: alloc === undefined ? 0 : alloc + 1, epoch: BigInt(epoch) };
  });
  return {
    basedOn: versionToWire(basedOn),
    version: versionToWire(version),
    allocs: allocs.map(({ id, address, zone }) => ({ id, address, zone })),
    goneAllocIds: [...goneAllocs],
    runs: changed,
    hasStores: stores !== undefined,
    stores: (stores ?? []).map(({ id, name, address }) => ({ id, name, address })),
  };
}

/** Throws PROTOCOL for a malformed delta. The receiver must still check that it applies to its table. */
export function deltaFromWire(wire: common.RoutingDelta): RoutingDelta {
  if (wire.basedOn === undefined || wire.version === undefined) throw protocolError('a routing delta without its versions');
  if (wire.allocs.length + wire.stores.length + wire.goneAllocIds.length > TABLE_NODES_MAX)
    throw protocolError(`a routing delta with more than ${TABLE_NODES_MAX} nodes`);
  let end = 0;
  const runs = wire.runs.map(({ skipped, sectionCount, alloc, epoch }): ChangedRange => {
    if (sectionCount === 0) throw protocolError('a routing delta with an empty range');
    const firstSection = toSectionId(end + skipped);
    end = firstSection + sectionCount;
    if (end > SECTIONS_MAX) throw protocolError(`a routing delta that reaches section ${end}`);
    return { firstSection, sectionCount, alloc: alloc === 0 ? undefined : alloc - 1, epoch: epochFromWire(epoch) };
  });
  return {
    basedOn: versionFromWire(wire.basedOn),
    version: versionFromWire(wire.version),
    allocs: wire.allocs.map(({ id, address, zone }) => ({ id: parseAllocId(id), address, zone })),
    goneAllocs: wire.goneAllocIds.map(parseAllocId),
    runs,
    stores: wire.hasStores ? wire.stores.map(({ id, name, address }) => ({ id, name, address })) : undefined,
  };
}

export function windowToWire(range: WindowRange): store.WindowRun {
  return {
    firstSection: range.firstSection,
    sectionCount: range.sectionCount,
    epoch: BigInt(range.epoch),
    base: range.base,
    maxSeq: range.maxSeq,
    leaving: range.leaving,
    nextAllocId: range.next ?? '',
    handoff: range.handoff && {
      epoch: BigInt(range.handoff.epoch),
      digest: digestToWire(range.handoff.digest),
      fromAllocId: range.handoff.from,
      fromAddress: range.handoff.fromAddress ?? '',
    },
  };
}

/** Throws PROTOCOL unless the range lies within the set and base <= maxSeq. */
export function windowFromWire(wire: store.WindowRun, geometry: Geometry): WindowRange {
  const { firstSection, sectionCount } = sectionRangeFromWire(wire, geometry);
  const base = seqFromWire(wire.base);
  const maxSeq = seqFromWire(wire.maxSeq);
  if (base > maxSeq) throw protocolError(`a window with base ${base} above max_seq ${maxSeq}`);
  return {
    firstSection,
    sectionCount,
    epoch: epochFromWire(wire.epoch),
    base,
    maxSeq,
    leaving: wire.leaving,
    ...optional('next', wire.nextAllocId === '' ? undefined : parseAllocId(wire.nextAllocId)),
    ...optional('handoff', wire.handoff && handoffFromWire(wire.handoff)),
  };
}

function handoffFromWire(wire: store.Handoff): NonNullable<WindowRange['handoff']> {
  const digest = digestFromWire(wire.digest);
  if (digest === undefined) throw protocolError('a handoff without a digest');
  return {
    epoch: epochFromWire(wire.epoch),
    digest,
    from: parseAllocId(wire.fromAllocId),
    ...optional('fromAddress', wire.fromAddress === '' ? undefined : wire.fromAddress),
  };
}

export function incomingToWire(range: IncomingRange): store.IncomingRun {
  return {
    firstSection: range.firstSection,
    sectionCount: range.sectionCount,
    epoch: BigInt(range.epoch),
    fromAllocId: range.from,
    fromAddress: range.fromAddress,
  };
}

/** Throws PROTOCOL unless the range lies within the set. */
export function incomingFromWire(wire: store.IncomingRun, geometry: Geometry): IncomingRange {
  const { firstSection, sectionCount } = sectionRangeFromWire(wire, geometry);
  return { firstSection, sectionCount, epoch: epochFromWire(wire.epoch), from: parseAllocId(wire.fromAllocId), fromAddress: wire.fromAddress };
}

/** Throws PROTOCOL unless [firstSection, firstSection + sectionCount) is non-empty and lies within the set. */
export function sectionRangeFromWire(
  wire: { readonly firstSection: number; readonly sectionCount: number },
  geometry: Geometry,
): { readonly firstSection: SectionId; readonly sectionCount: number } {
  const count = sectionCountOf(geometry);
  if (wire.sectionCount < 1 || wire.firstSection + wire.sectionCount > count) {
    throw protocolError(`sections ${wire.firstSection}+${wire.sectionCount} lie outside a set of ${count}`);
  }
  return { firstSection: toSectionId(wire.firstSection), sectionCount: wire.sectionCount };
}

/** Parses the id and incarnation of the calling AllocSvr. Throws INVALID_ARGUMENT if either is malformed. */
export function callerFromWire(wire: { readonly allocId: string; readonly incarnation: string }) {
  return { allocId: parseAllocId(wire.allocId), incarnation: parseIncarnation(wire.incarnation) };
}

export function alarmsToWire(alarms: readonly Alarm[]): WireAlarm[] {
  return alarms.map(({ kind, what, sinceMs, lastMs }) => ({
    kind,
    what,
    sinceUnixMs: BigInt(Math.floor(sinceMs)),
    lastUnixMs: BigInt(Math.floor(lastMs)),
  }));
}

/** Serves DisarmAlarms on any node. Throws INVALID_ARGUMENT for an unknown kind. */
export function disarm(board: ActiveAlarms, { kind }: DisarmAlarmsRequest): DisarmAlarmsResponse {
  return { alarms: alarmsToWire(board.disarm(parseAlarmKind(kind))) };
}
