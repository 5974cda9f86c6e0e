import { optional } from '../../base/errors.ts';
import { type Alarm, type ActiveAlarms, parseAlarmKind } from '../../model/alarms.ts';
import type { OwnCeiling } from '../../model/ceilings.ts';
import { checkGeometry, type Geometry, sectionCountOf, SECTIONS_MAX } from '../../model/geometry.ts';
import {
  type Epoch,
  parseAllocId,
  parseIncarnation,
  type SectionId,
  type Seq,
  SEQ_MAX,
  type Slot,
  toEpoch,
  toSectionId,
} from '../../model/ids.ts';
import {
  checkKeySlots,
  KEY_SECTIONS_MAX,
  keySectionCountOf,
  keySlotCountOf,
  type KeySlots,
  type SectionLayout,
  totalSectionCountOf,
} from '../../model/keys.ts';
import { checkLeaseTerms, DEFAULT_LEASE_TERMS, type LeaseTerms, waitMsOf } from '../../model/lease.ts';
import { parsePolicy, type Policy } from '../../model/policy.ts';
import type { ChangedRange, RoutingDelta } from '../../model/routing-delta.ts';
import { type RoutingTable, type SectionRange, splitRanges } from '../../model/routing.ts';
import { parseSetMap, type SetMap } from '../../model/sets.ts';
import { checkWriteTimeout, type WriteTerms } from '../../model/stable.ts';
import { NO_VERSION, type Version } from '../../model/version.ts';
import type { IncomingRange, WindowRange } from '../../model/window.ts';
import type { Alarm as WireAlarm, DisarmAlarmsRequest, DisarmAlarmsResponse } from '../gen/seqsvr/v1/admin.ts';
import type * as common from '../gen/seqsvr/v1/common.ts';
import type * as log from '../gen/seqsvr/v1/log.ts';
import type * as store from '../gen/seqsvr/v1/store.ts';
import { protocolError } from './protobuf.ts';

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
  return {
    generation: numberFromWire(version.generation, 'generation'),
    value: numberFromWire(version.value, 'routing version'),
  };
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

export function keySlotsToWire({ slotCount, slotsPerSection, secret, isRetired }: KeySlots): common.KeySlots {
  return { slotCount, slotsPerSection, secret: Buffer.from(secret), isRetired: isRetired === true };
}

export function keySlotsFromWire(wire: common.KeySlots | undefined): KeySlots {
  if (wire === undefined) throw protocolError('the key slots are missing');
  const slots = {
    slotCount: wire.slotCount,
    slotsPerSection: wire.slotsPerSection,
    secret: new Uint8Array(wire.secret),
  };
  checkKeySlots(slots);
  return wire.isRetired ? { ...slots, isRetired: true } : slots;
}

export function writeTimeoutFromWire(writeTimeoutMs: number): number {
  checkWriteTimeout(writeTimeoutMs);
  return writeTimeoutMs;
}

export function grantFromWire({ grantMs }: { readonly grantMs: number }): { readonly grantMs?: number } {
  return grantMs === 0 ? {} : { grantMs: writeTimeoutFromWire(grantMs) };
}

/** Parses the settings that cluster level 2 added to the first command and to the cluster's record. */
export function level2FromWire({ keySlots, writeTimeoutMs }: Pick<log.ClusterRecord, 'keySlots' | 'writeTimeoutMs'>) {
  return {
    ...optional('keySlots', keySlots && keySlotsFromWire(keySlots)),
    ...optional('writeTimeoutMs', writeTimeoutMs === undefined ? undefined : writeTimeoutFromWire(writeTimeoutMs)),
  };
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
  if (bytes.length !== DIGEST_BYTES)
    throw protocolError(`a digest must have ${DIGEST_BYTES} bytes, got ${bytes.length}`);
  return Buffer.from(bytes).toString('hex');
}

export function policyToWire({
  placement,
  standbys,
  isPaused,
  movesInFlightMax,
  silentShareMaxPercent,
}: Policy): log.Policy {
  return { placement, standbys: [...standbys], isPaused, movesInFlightMax, silentShareMaxPercent };
}

/** Throws INVALID_ARGUMENT for an invalid policy. */
export function policyFromWire(wire: log.Policy | undefined): Policy {
  if (wire === undefined) throw protocolError('a policy is missing');
  return parsePolicy(wire);
}

export function setMapToWire({ version, home, sets }: SetMap): common.SetMap {
  const entries = sets.map(({ seeds, isConfirmed = false, formerClusterIds = [], foundingId = '', ...set }) => ({
    ...set,
    foundingId,
    seeds: [...seeds],
    isConfirmed,
    formerClusterIds: [...formerClusterIds],
  }));
  return { version: BigInt(version), home, sets: entries };
}

/** Throws INVALID_ARGUMENT unless the map is valid and its version is at least 1. */
export function setMapFromWire(wire: common.SetMap | undefined): SetMap {
  if (wire === undefined) throw protocolError('a set map is missing');
  const sets = wire.sets.map(({ isConfirmed, formerClusterIds, foundingId, ...set }) => ({
    ...set,
    ...optional('foundingId', foundingId === '' ? undefined : foundingId),
    ...optional('isConfirmed', isConfirmed || undefined),
    ...optional('formerClusterIds', formerClusterIds.length === 0 ? undefined : formerClusterIds),
  }));
  return parseSetMap({ version: numberFromWire(wire.version, 'set map version'), home: wire.home, sets });
}

/** A table is immutable and sent to many callers, so it is converted only once. */
const tableCache = new WeakMap<RoutingTable, common.RoutingTable>();

export function tableToWire(table: RoutingTable): common.RoutingTable {
  return tableCache.getOrInsertComputed(table, () => convertTable(table));
}

/** Key sections have a field of their own, because `runs` describe only the uids of the geometry. */
function convertTable(table: RoutingTable): common.RoutingTable {
  const { uids, keys } = splitRanges(table);
  return {
    version: versionToWire(table.version),
    geometry: { ...table.geometry },
    allocs: table.allocs.map(({ id, address, zone }) => ({ id, address, zone })),
    runs: uids.map(rangeToWire),
    stores: table.stores.map(({ id, name, address }) => ({ id, name, address })),
    clusterId: table.clusterId ?? '',
    formerClusterIds: [...(table.formerClusterIds ?? [])],
    foundingId: table.foundingId ?? '',
    keys: table.keySlots && { slots: keySlotsToWire(table.keySlots), runs: keys.map(rangeToWire) },
    writeTimeoutMs: table.writeTimeoutMs,
    grantMs: table.grantMs ?? 0,
    driftPpm: table.driftPpm,
    marginMs: table.marginMs,
  };
}

function rangeToWire({ sectionCount, alloc, epoch }: SectionRange): common.SectionRun {
  return { sectionCount, alloc: alloc === undefined ? 0 : alloc + 1, epoch: BigInt(epoch) };
}

/** Throws PROTOCOL unless the table has a version, covers each section exactly once, and lists all its owners. */
export function tableFromWire(wire: common.RoutingTable): RoutingTable {
  if (wire.version === undefined) throw protocolError('a routing table without a version');
  if (wire.allocs.length + wire.stores.length > TABLE_NODES_MAX)
    throw protocolError(`a routing table with more than ${TABLE_NODES_MAX} nodes`);
  const geometry = geometryFromWire(wire.geometry);
  const keySlots = wire.keys && keySlotsFromWire(wire.keys.slots);
  const allocCount = wire.allocs.length;
  const runs = joinRanges(
    rangesFromWire(wire.runs, { allocCount, sectionCount: sectionCountOf(geometry) }),
    rangesFromWire(wire.keys?.runs ?? [], { allocCount, sectionCount: keySectionCountOf(keySlots) }),
  );
  return {
    version: versionFromWire(wire.version),
    geometry,
    allocs: wire.allocs.map(({ id, address, zone }) => ({ id: parseAllocId(id), address, zone })),
    stores: wire.stores.map(({ id, name, address }) => ({ id, name, address })),
    runs,
    ...optional('clusterId', wire.clusterId === '' ? undefined : wire.clusterId),
    ...optional('formerClusterIds', wire.formerClusterIds.length === 0 ? undefined : wire.formerClusterIds),
    ...optional('foundingId', wire.foundingId === '' ? undefined : wire.foundingId),
    ...optional('keySlots', keySlots),
    ...writeTermsFromWire(wire),
  };
}

function rangesFromWire(
  wire: readonly common.SectionRun[],
  { allocCount, sectionCount }: { readonly allocCount: number; readonly sectionCount: number },
): SectionRange[] {
  const ranges = wire.map((range) => {
    if (range.sectionCount === 0) throw protocolError('a routing table with an empty range');
    if (range.alloc > allocCount) throw protocolError(`a routing table with owner ${range.alloc} of ${allocCount}`);
    return {
      sectionCount: range.sectionCount,
      alloc: range.alloc === 0 ? undefined : range.alloc - 1,
      epoch: epochFromWire(range.epoch),
    };
  });
  const covered = ranges.reduce((sum, range) => sum + range.sectionCount, 0);
  if (covered !== sectionCount)
    throw protocolError(`a routing table that covers ${covered} of ${sectionCount} sections`);
  return ranges;
}

/** Reverses splitRanges(). */
function joinRanges(uids: readonly SectionRange[], keys: readonly SectionRange[]): readonly SectionRange[] {
  const last = uids.at(-1);
  const [first, ...rest] = keys;
  if (last === undefined || first === undefined) return uids;
  if (last.alloc !== first.alloc || last.epoch !== first.epoch) return [...uids, ...keys];
  return [...uids.slice(0, -1), { ...last, sectionCount: last.sectionCount + first.sectionCount }, ...rest];
}

function writeTermsFromWire(table: common.RoutingTable): WriteTerms {
  const { writeTimeoutMs, driftPpm, marginMs } = table;
  if (writeTimeoutMs !== undefined) checkWriteTimeout(writeTimeoutMs);
  checkLeaseTerms({ ...DEFAULT_LEASE_TERMS, driftPpm: driftPpm ?? 0, marginMs: marginMs ?? 0 });
  return {
    ...optional('writeTimeoutMs', writeTimeoutMs),
    ...optional('driftPpm', driftPpm),
    ...optional('marginMs', marginMs),
    ...grantFromWire(table),
  };
}

/** A delta is immutable and sent to many callers, so it is converted only once. */
const deltaCache = new WeakMap<RoutingDelta, common.RoutingDelta>();

export function deltaToWire(delta: RoutingDelta): common.RoutingDelta {
  return deltaCache.getOrInsertComputed(delta, () => convertDelta(delta));
}

function convertDelta({
  basedOn,
  version,
  allocs,
  goneAllocs,
  runs,
  stores,
  firstKeySection,
}: RoutingDelta): common.RoutingDelta {
  const keys =
    firstKeySection === undefined
      ? undefined
      : {
          firstSection: firstKeySection,
          runs: changesToWire(runs, { from: firstKeySection, to: Number.POSITIVE_INFINITY }),
        };
  return {
    basedOn: versionToWire(basedOn),
    version: versionToWire(version),
    allocs: allocs.map(({ id, address, zone }) => ({ id, address, zone })),
    goneAllocIds: [...goneAllocs],
    runs: changesToWire(runs, { from: 0, to: firstKeySection ?? Number.POSITIVE_INFINITY }),
    keys,
    hasStores: stores !== undefined,
    stores: (stores ?? []).map(({ id, name, address }) => ({ id, name, address })),
  };
}

/** The sections in [from, to). */
interface SectionSpan {
  readonly from: number;
  readonly to: number;
}

function changesToWire(ranges: readonly ChangedRange[], { from, to }: SectionSpan): common.ChangedRun[] {
  const changes: common.ChangedRun[] = [];
  let end = from;
  for (const range of ranges) {
    const first = Math.max(range.firstSection, from);
    const sectionCount = Math.min(range.firstSection + range.sectionCount, to) - first;
    if (sectionCount <= 0) continue;
    changes.push({ ...rangeToWire(range), skipped: first - end, sectionCount });
    end = first + sectionCount;
  }
  return changes;
}

/** Throws PROTOCOL for a malformed delta. The receiver must still check that it applies to its table. */
export function deltaFromWire(wire: common.RoutingDelta): RoutingDelta {
  if (wire.basedOn === undefined || wire.version === undefined)
    throw protocolError('a routing delta without its versions');
  if (wire.allocs.length + wire.stores.length + wire.goneAllocIds.length > TABLE_NODES_MAX)
    throw protocolError(`a routing delta with more than ${TABLE_NODES_MAX} nodes`);
  const boundary = wire.keys?.firstSection ?? SECTIONS_MAX;
  if (boundary > SECTIONS_MAX) throw protocolError(`a routing delta whose key sections begin at ${boundary}`);
  const runs = [
    ...changesFromWire(wire.runs, { from: 0, to: boundary }),
    ...changesFromWire(wire.keys?.runs ?? [], { from: boundary, to: boundary + KEY_SECTIONS_MAX }),
  ];
  return {
    basedOn: versionFromWire(wire.basedOn),
    version: versionFromWire(wire.version),
    allocs: wire.allocs.map(({ id, address, zone }) => ({ id: parseAllocId(id), address, zone })),
    goneAllocs: wire.goneAllocIds.map(parseAllocId),
    runs,
    stores: wire.hasStores ? wire.stores.map(({ id, name, address }) => ({ id, name, address })) : undefined,
    ...optional('firstKeySection', wire.keys?.firstSection),
  };
}

function changesFromWire(wire: readonly common.ChangedRun[], { from, to }: SectionSpan): ChangedRange[] {
  let end = from;
  return wire.map(({ skipped, sectionCount, alloc, epoch }): ChangedRange => {
    if (sectionCount === 0) throw protocolError('a routing delta with an empty range');
    const firstSection = toSectionId(end + skipped);
    end = firstSection + sectionCount;
    if (end > to) throw protocolError(`a routing delta that reaches section ${end}`);
    return { firstSection, sectionCount, alloc: alloc === 0 ? undefined : alloc - 1, epoch: epochFromWire(epoch) };
  });
}

export function windowToWire(range: WindowRange): store.WindowRun {
  return {
    firstSection: range.firstSection,
    sectionCount: range.sectionCount,
    epoch: BigInt(range.epoch),
    base: range.base,
    maxSeq: range.maxSeq,
    ceilings: ceilingsToWire(range.ceilings),
    leaving: range.leaving,
    nextAllocId: range.next ?? '',
    isQuiet: range.isQuiet,
    handoff: range.handoff && {
      epoch: BigInt(range.handoff.epoch),
      digest: digestToWire(range.handoff.digest),
      fromAllocId: range.handoff.from,
      fromAddress: range.handoff.fromAddress ?? '',
    },
  };
}

/** Throws PROTOCOL unless the range lies within the set and base <= maxSeq. */
export function windowFromWire(wire: store.WindowRun, layout: SectionLayout): WindowRange {
  const { firstSection, sectionCount } = sectionRangeFromWire(wire, layout);
  const base = seqFromWire(wire.base);
  const maxSeq = seqFromWire(wire.maxSeq);
  if (base > maxSeq) throw protocolError(`a window with base ${base} above max_seq ${maxSeq}`);
  const ceilings = ceilingsFromWire(wire.ceilings);
  if (
    ceilings !== undefined &&
    (sectionCount > 1 || ceilings.some(({ slot }) => slot >= keySlotCountOf(layout, firstSection)))
  )
    throw protocolError(
      `own ceilings that are not within one key section, in the window of sections ${firstSection}+${sectionCount}`,
    );
  return {
    firstSection,
    sectionCount,
    epoch: epochFromWire(wire.epoch),
    base,
    maxSeq,
    ...optional('ceilings', ceilings),
    leaving: wire.leaving,
    ...optional('next', wire.nextAllocId === '' ? undefined : parseAllocId(wire.nextAllocId)),
    ...optional('isQuiet', wire.isQuiet),
    ...optional('handoff', wire.handoff && handoffFromWire(wire.handoff)),
  };
}

export function ceilingsToWire(ceilings: readonly OwnCeiling[] = []): common.OwnCeiling[] {
  return [...ceilings];
}

/** Returns `undefined` for an empty list. The caller checks that the slots lie within their section. */
export function ceilingsFromWire(wire: readonly common.OwnCeiling[]): readonly OwnCeiling[] | undefined {
  return wire.length === 0
    ? undefined
    : wire.map(({ slot, ceiling }) => ({ slot: slot as Slot, ceiling: seqFromWire(ceiling) }));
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
export function incomingFromWire(wire: store.IncomingRun, layout: SectionLayout): IncomingRange {
  const { firstSection, sectionCount } = sectionRangeFromWire(wire, layout);
  return {
    firstSection,
    sectionCount,
    epoch: epochFromWire(wire.epoch),
    from: parseAllocId(wire.fromAllocId),
    fromAddress: wire.fromAddress,
  };
}

/** Throws PROTOCOL unless [firstSection, firstSection + sectionCount) is non-empty and lies within the set. */
export function sectionRangeFromWire(
  wire: { readonly firstSection: number; readonly sectionCount: number },
  layout: SectionLayout,
): { readonly firstSection: SectionId; readonly sectionCount: number } {
  const count = totalSectionCountOf(layout);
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
