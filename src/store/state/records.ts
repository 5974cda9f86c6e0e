import { assert } from '../../base/assert.ts';
import { optional } from '../../base/errors.ts';
import type { Steps } from '../../base/slices.ts';
import { requireKnownLevel, UnknownLevelError } from '../../model/cluster-level.ts';
import { parseAllocId, parseIncarnation } from '../../model/ids.ts';
import { NO_SETS } from '../../model/sets.ts';
import { collectRanges, type Handoff } from '../../model/window.ts';
import type { StateWrite } from '../../raft/driver/ports.ts';
import {
  callerFromWire,
  ceilingsFromWire,
  ceilingsToWire,
  digestFromWire,
  digestToWire,
  epochFromWire,
  geometryFromWire,
  keySlotsToWire,
  leaseTermsFromWire,
  leaseTermsToWire,
  grantFromWire,
  level2FromWire,
  numberFromWire,
  policyFromWire,
  policyToWire,
  seqFromWire,
  setMapFromWire,
  setMapToWire,
  versionFromWire,
  versionToWire,
} from '../../rpc/codec/model.ts';
import { nested, WireCursor } from '../../rpc/codec/protobuf.ts';
import {
  AgeRecord,
  AllocRecord,
  AuditRecord,
  ClusterRecord,
  ImportsRecord,
  LevelRecord,
  LineageRecord,
  MemberRecord,
  RemovedRecord,
  SectionBlock,
  SectionRecord,
} from '../../rpc/gen/seqsvr/v1/log.ts';
import { CorruptionError } from '../storage/errors.ts';
import { ageFromWire, ageToWire } from './age-codec.ts';
import type { Caller } from './command.ts';
import { SECTIONS_PER_BLOCK } from './frozen-block.ts';
import { ceilingIdOf, type Imported, type ImportedSpan, type Imports, spansOf } from './imports.ts';
import { isSameSection, type Section, UNTOUCHED } from './section-table.ts';
import { type Alloc, type AuditEntry, BLOCK_PREFIX, blockKey, LEVEL_KEY, StoreState } from './state.ts';

/** The protobuf tag of field 1 of SectionBlock, which is a message. */
const RANGE_TAG = nested(1);

/** The last encoding of a block. */
export interface BlockCache {
  bytes?: Uint8Array;
  /** The ranges by the index of their first section, each with its place [from, to) in `bytes`. */
  ranges?: { readonly section: Section; readonly count: number; readonly from: number; readonly to: number }[];
}

const blockCaches = new WeakMap<StoreState, BlockCache[]>();
/** An empty writer for all blocks, because growing a new one costs more than encoding. finish() empties it again. */
const writer = SectionBlock.encode({ runs: [] });
/** The records of immutable values. That of a section is a block full of it, of which a long range has thousands. */
const encodings = new WeakMap<object, Uint8Array>();

/**
 * Encodes the protobuf record for one key. The encoding is deterministic, so equal states yield equal bytes.
 *
 * Keys: cluster | level | lineage | imports | age | alloc/<id> | member/<id> | removed | audit/<index> | block/<number>
 */
export function recordOf(state: StoreState, key: string): StateWrite {
  // Blocks come by the thousand, and splitting a key would cost more than encoding a uniform one.
  if (key.startsWith(BLOCK_PREFIX)) {
    const number = Number(key.slice(BLOCK_PREFIX.length));
    return { key, value: encodeBlock(state.block(number), blockCacheOf(state, number)) };
  }
  const [kind = '', name = ''] = key.split('/');
  switch (kind) {
    case 'cluster':
      return { key, value: encodeCluster(state) };
    case LEVEL_KEY:
      return { key, value: LevelRecord.encode({ level: state.level }).finish() };
    case 'lineage':
      return {
        key,
        value: LineageRecord.encode({ clusterIds: [...state.lineage], isRehearsal: state.isRehearsal }).finish(),
      };
    case 'imports':
      return { key, value: encodeOnce(state.imports, encodeImports) };
    case 'age':
      return { key, value: state.age && AgeRecord.encode(ageToWire(state.age)).finish() };
    case 'alloc': {
      const alloc = state.alloc(parseAllocId(name));
      return {
        key,
        value: alloc && AllocRecord.encode({ ...alloc, former: [...alloc.former], dead: [...alloc.dead] }).finish(),
      };
    }
    case 'member': {
      const member = state.member(Number(name));
      return { key, value: member && MemberRecord.encode({ ...member, replacesId: member.replacesId ?? 0 }).finish() };
    }
    case 'removed':
      return { key, value: RemovedRecord.encode({ members: state.removed.map((member) => ({ ...member })) }).finish() };
    case 'audit': {
      const entry = state.auditAt(Number(name));
      return { key, value: entry && encodeOnce(entry, encodeAudit) };
    }
    default:
      throw new CorruptionError(`a state key of unknown kind: ${key}`);
  }
}

/** Encodes all records, in a fixed order, as they are at the FIRST step. The state may change between steps. */
export function* allRecordsOf(state: StoreState): Steps<StateWrite[]> {
  const records = state.keysBeforeBlocks().map((key) => recordOf(state, key));
  for (const [number, block] of state.freezeSections().entries()) {
    yield;
    // Blocks that never had an owner equal the initial state and need no record.
    if (!encodings.has(block) && block.sections.every(({ epoch }) => epoch === 0)) continue;
    const value = encodeOnce(block, () => encodeBlock(block.sections, blockCacheOf(state, number)));
    records.push({ key: blockKey(number), value });
  }
  return records;
}

/** Rebuilds the state. Throws CorruptionError for an invalid record, and UnknownLevelError for a newer release's. */
export function stateFrom(records: ReadonlyMap<string, Uint8Array>): StoreState {
  const state = new StoreState();
  try {
    const cluster = records.get('cluster');
    if (cluster !== undefined) loadCluster(state, cluster);
    else if (records.size > 0) throw new CorruptionError('the state has records but no cluster');
    for (const [key, value] of records) loadRecord(state, key, value);
  } catch (cause) {
    throw cause instanceof CorruptionError || cause instanceof UnknownLevelError
      ? cause
      : new CorruptionError('a record of the state cannot be read', { cause });
  }
  state.takeTouched();
  return state;
}

/** Decodes the cluster level stored under LEVEL_KEY. */
export function levelFrom(value: Uint8Array): number {
  return LevelRecord.decode(value).level;
}

/**
 * Produces the same bytes as SectionBlock.encode, and copies unchanged ranges from `cache`. A batch of raises touches a
 * few sections in nearly every block, so encoding whole blocks again would dominate the cost of applying it.
 */
export function encodeBlock(sections: readonly Section[], cache: BlockCache = {}): Uint8Array {
  const [first] = sections;
  const isUniform =
    first !== undefined && sections.length === SECTIONS_PER_BLOCK && sections.every((section) => section === first);
  return isUniform ? encodeOnce(first, () => encodeRanges(sections, cache)) : encodeRanges(sections, cache);
}

function blockCacheOf(state: StoreState, block: number): BlockCache {
  const caches = blockCaches.getOrInsert(state, []);
  return (caches[block] ??= {});
}

function encodeOnce<Value extends object>(value: Value, encode: (value: Value) => Uint8Array): Uint8Array {
  return encodings.getOrInsertComputed(value, () => encode(value));
}

function encodeImports(imports: Imports): Uint8Array {
  return ImportsRecord.encode({ spans: spansOf(imports) }).finish();
}

function encodeCluster({ cluster }: StoreState): Uint8Array {
  assert(cluster !== undefined, 'a cluster that was touched exists');
  const { clusterId, geometry, lease, waitMs, raiseBy, version, policy, sets, auditCount, leaseNumber } = cluster;
  return ClusterRecord.encode({
    clusterId,
    geometry,
    lease: leaseTermsToWire(lease, waitMs),
    raiseBy,
    routingVersion: versionToWire(version),
    policy: policyToWire(policy),
    sets: sets.version === 0 ? undefined : setMapToWire(sets),
    auditCount: BigInt(auditCount),
    leaseNumber: BigInt(leaseNumber),
    keySlots: cluster.keySlots && keySlotsToWire(cluster.keySlots),
    writeTimeoutMs: cluster.writeTimeoutMs,
    grantMs: cluster.grantMs ?? 0,
    foundingId: cluster.foundingId ?? '',
  }).finish();
}

function encodeAudit(entry: AuditEntry): Uint8Array {
  const { number, atMs, term, kind, reason, sectionCount, version } = entry;
  return AuditRecord.encode({
    number: BigInt(number),
    atUnixMs: BigInt(atMs),
    term: BigInt(term),
    kind,
    reason,
    sectionCount,
    version: versionToWire(version),
  }).finish();
}

function encodeRanges(sections: readonly Section[], cache: BlockCache): Uint8Array {
  const ranges = collectRanges({
    count: sections.length,
    isAlike: (one, other) => isSameSection(sections[one], sections[other]),
    make: (first, count) => ({ first, count, section: sections[first] ?? UNTOUCHED, from: 0, to: 0 }),
  });
  for (const { first, count, section } of ranges) {
    const known = cache.ranges?.[first];
    // Sections are immutable, so the same object has the same bytes.
    if (cache.bytes !== undefined && known?.section === section && known.count === count)
      writer.raw(cache.bytes.subarray(known.from, known.to));
    else SectionRecord.encode(sectionToWire(section, count), writer.uint32(RANGE_TAG).fork()).join();
  }
  cache.bytes = writer.finish();
  cache.ranges = [];
  const cursor = new WireCursor(Buffer.from(cache.bytes), cache.bytes.length);
  for (const range of ranges) {
    range.from = cursor.at;
    range.to = cursor.enter(RANGE_TAG);
    cursor.leave(range.to);
    cache.ranges[range.first] = range;
  }
  return cache.bytes;
}

function sectionToWire(section: Section, sectionCount: number): SectionRecord {
  const { owner, epoch, base, maxSeq, ceilings, next, handoff, isPinned } = section;
  return {
    sectionCount,
    allocId: owner?.allocId ?? '',
    incarnation: owner?.incarnation ?? '',
    epoch: BigInt(epoch),
    base,
    maxSeq,
    ceilings: ceilingsToWire(ceilings),
    nextAllocId: next?.allocId ?? '',
    nextIncarnation: next?.incarnation ?? '',
    handoffEpoch: BigInt(handoff?.epoch ?? 0),
    handoffDigest: digestToWire(handoff?.digest),
    handoffAllocId: handoff?.from ?? '',
    isPinned,
    isQuiet: section.isQuiet,
  };
}

/** Adds a record to a state that has its cluster. Throws if it is invalid. */
export function loadRecord(state: StoreState, key: string, value: Uint8Array): void {
  const [kind = '', name = ''] = key.split('/');
  switch (kind) {
    case 'cluster':
      return; // Loaded first.
    case LEVEL_KEY: {
      const level = levelFrom(value);
      requireKnownLevel(level, 'this state');
      return state.setLevel(level);
    }
    case 'lineage': {
      const { clusterIds, isRehearsal } = LineageRecord.decode(value);
      return state.setLineage(clusterIds, { isRehearsal });
    }
    case 'imports':
      return state.setImports(new Map(ImportsRecord.decode(value).spans.map(importedFrom)));
    case 'age':
      return state.setAge(ageFromWire(AgeRecord.decode(value)));
    case 'alloc':
      return state.setAlloc(allocFrom(AllocRecord.decode(value)));
    case 'member': {
      const member = MemberRecord.decode(value);
      return state.setMember({ ...member, replacesId: member.replacesId === 0 ? undefined : member.replacesId });
    }
    case 'removed':
      return state.setRemoved(RemovedRecord.decode(value).members);
    case 'audit':
      return state.setAudit(auditFrom(AuditRecord.decode(value)));
    case 'block':
      return loadBlock(state, Number(name), value);
    default:
      throw new CorruptionError(`a state key of unknown kind: ${key}`);
  }
}

function loadCluster(state: StoreState, value: Uint8Array): void {
  const { clusterId, geometry, lease, raiseBy, routingVersion, policy, sets, auditCount, leaseNumber, ...added } =
    ClusterRecord.decode(value);
  if (routingVersion === undefined) throw new CorruptionError('the cluster record has no version');
  state.setCluster({
    clusterId,
    geometry: geometryFromWire(geometry),
    lease: leaseTermsFromWire(lease),
    leaseNumber: numberFromWire(leaseNumber, 'lease number'),
    waitMs: lease?.waitMs ?? 0,
    policy: policyFromWire(policy),
    sets: sets === undefined ? NO_SETS : setMapFromWire(sets),
    auditCount: numberFromWire(auditCount, 'audit count'),
    raiseBy,
    version: versionFromWire(routingVersion),
    ...level2FromWire(added),
    ...grantFromWire(added),
    ...optional('foundingId', added.foundingId === '' ? undefined : added.foundingId),
  });
}

function loadBlock(state: StoreState, block: number, value: Uint8Array): void {
  let firstSection = block * SECTIONS_PER_BLOCK;
  for (const record of SectionBlock.decode(value).runs) {
    const { sectionCount } = record;
    const section = sectionFrom(record);
    if (sectionCount > 0) state.setSections({ firstSection, sectionCount }, section);
    firstSection += sectionCount;
  }
}

function sectionFrom(record: SectionRecord): Section {
  const section: Section = {
    owner: callerFrom(record.allocId, record.incarnation),
    epoch: epochFromWire(record.epoch),
    base: seqFromWire(record.base),
    maxSeq: seqFromWire(record.maxSeq),
    ...optional('ceilings', ceilingsFromWire(record.ceilings)),
    next: callerFrom(record.nextAllocId, record.nextIncarnation),
    handoff: handoffFrom(record),
    isPinned: record.isPinned,
    ...optional('isQuiet', record.isQuiet),
  };
  if (section.ceilings !== undefined && (record.sectionCount > 1 || section.epoch === 0))
    throw new CorruptionError('own ceilings in a range of sections, or in epoch 0');
  // Snapshots omit blocks that never had an owner, so a section in epoch 0 must hold no data.
  const isUntouched =
    section.owner === undefined &&
    section.next === undefined &&
    section.handoff === undefined &&
    section.maxSeq === 0n &&
    !section.isPinned;
  if (section.epoch === 0 && !isUntouched)
    throw new CorruptionError('a section in epoch 0 has an owner, numbers, a successor, a handoff or a pin');
  return section;
}

function importedFrom({ section, slot, from, to }: ImportedSpan): [number, Imported] {
  if (to <= from) throw new CorruptionError(`the imports of section ${section} end at ${to} and begin at ${from}`);
  return [ceilingIdOf(section, slot), { amount: to - from, upTo: to }];
}

function handoffFrom({ handoffEpoch, handoffDigest, handoffAllocId }: SectionRecord): Handoff | undefined {
  const digest = digestFromWire(handoffDigest);
  return digest === undefined
    ? undefined
    : { epoch: epochFromWire(handoffEpoch), digest, from: parseAllocId(handoffAllocId) };
}

function allocFrom({ id, incarnation, address, zone, former, state, dead }: AllocRecord): Alloc {
  return {
    id: parseAllocId(id),
    incarnation: parseIncarnation(incarnation),
    address,
    zone,
    former: former.map(parseIncarnation),
    state: allocStateFrom(state),
    dead: dead.map(parseIncarnation),
  };
}

function allocStateFrom(text: string): Alloc['state'] {
  if (text === 'joined' || text === 'draining' || text === 'gone') return text;
  throw new CorruptionError(`an AllocSvr in unknown state '${text}'`);
}

function auditFrom({ number, atUnixMs, term, kind, reason, sectionCount, version }: AuditRecord): AuditEntry {
  if (version === undefined) throw new CorruptionError('an audit record has no version');
  return {
    number: numberFromWire(number, 'audit number'),
    atMs: numberFromWire(atUnixMs, 'time'),
    term: numberFromWire(term, 'term'),
    kind,
    reason,
    sectionCount,
    version: versionFromWire(version),
  };
}

function callerFrom(allocId: string, incarnation: string): Caller | undefined {
  return allocId === '' ? undefined : callerFromWire({ allocId, incarnation });
}
