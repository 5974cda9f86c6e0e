import { assert, unreachable } from '../../base/assert.ts';
import { optional, SeqError } from '../../base/errors.ts';
import { ceilingCountMaxOf, ceilingOf, CEILINGS_LEVEL, maxSeqAfterRelease, withRaise } from '../../model/ceilings.ts';
import { AGE_LEVEL, FOUNDING_LEVEL, KEYS_LEVEL } from '../../model/cluster-level.ts';
import { type Seq, SEQ_MAX, toEpoch, toSectionId, toSeq } from '../../model/ids.ts';
import { keySectionCountOf, keySlotCountOf, servedKeySlotsOf, showKeySlots } from '../../model/keys.ts';
import { waitMsOf } from '../../model/lease.ts';
import { DEFAULT_POLICY } from '../../model/policy.ts';
import {
  checkSetChange,
  keySetOf,
  LINK_LEVEL,
  NO_SETS,
  parseSetMap,
  type SetEntry,
  type SetMap,
} from '../../model/sets.ts';
import { isSame } from '../../model/version.ts';
import { RAISE_DELTA_MAX } from '../../model/window.ts';
import type { AuditInfo, Caller, Command, RaiseItem, ReleasedRange } from './command.ts';
import { firstAge, type RaisedSection, withAdvances } from './data-age.ts';
import { IMPORTS_LEVEL, withSpans } from './imports.ts';
import { applyJump, applyRecordTime } from './jump.ts';
import {
  bumpVersion,
  type Fold,
  recordAudit,
  type RaiseOutcome,
  type Refusal,
  refuse,
  refuseSuperseded,
  type ApplyResult,
} from './result.ts';
import { type RangeBounds, type Section, UNTOUCHED } from './section-table.ts';
import { clusterOf, type StoreState } from './state.ts';
import { applyLowerWriteTimeout, applyRaiseWriteTimeout, finishLowering } from './write-timeout.ts';

export type { RaiseOutcome, Refusal, ApplyResult } from './result.ts';

/** The number of former incarnations, and of dead ones, remembered per AllocSvr. */
const INCARNATIONS_MAX = 8;
/** Maximum AllocSvrs in one set. */
const ALLOCS_MAX = 10_000;

type CommandOf<Type extends Command['type']> = Extract<Command, { type: Type }>;

/**
 * Applies one committed command. Every replica calls this in log order, so it must not use a clock, randomness or I/O.
 * A refusal is returned rather than thrown, because the entry stays in the log and all replicas must agree that it
 * changed nothing. `entryTerm` is the term of the command's log entry.
 */
export function apply(state: StoreState, command: Command, entryTerm: number): ApplyResult {
  if (command.type === 'init') return applyInit(state, command);
  if (state.cluster === undefined) return refuse('UNAVAILABLE', 'the cluster is not initialised');
  switch (command.type) {
    case 'member':
      return applyMember(state, command);
    case 'register':
      return applyRegister(state, command);
    case 'assign':
      return applyAssign(state, command, entryTerm);
    case 'planMove':
      return applyPlanMove(state, command, entryTerm);
    case 'pin':
      return applyPin(state, command, entryTerm);
    case 'raise':
      return applyRaise(state, command);
    case 'release':
      return applyRelease(state, command);
    case 'drain':
      return applyDrain(state, command, entryTerm);
    case 'resume':
      return applyResume(state, command, entryTerm);
    case 'reportDeath':
      return applyReportDeath(state, command, entryTerm);
    case 'removeAlloc':
      return applyRemoveAlloc(state, command, entryTerm);
    case 'setPolicy':
      return applySetPolicy(state, command, entryTerm);
    case 'setLease':
      return applySetLease(state, command, entryTerm);
    case 'settleWait':
    case 'settleWriteTimeout':
      return applySettleWait(state, command, entryTerm);
    case 'raiseLevel':
      return applyRaiseLevel(state, command, entryTerm);
    case 'recordTime':
      return applyRecordTime(state, command, entryTerm);
    case 'jump':
      return applyJump(state, command, entryTerm);
    case 'enableKeys':
      return applyEnableKeys(state, command, entryTerm);
    case 'retireKeys':
      return applyRetireKeys(state, command, entryTerm);
    case 'raiseWriteTimeout':
      return applyRaiseWriteTimeout(state, command, entryTerm);
    case 'lowerWriteTimeout':
      return applyLowerWriteTimeout(state, command, entryTerm);
    case 'recordImport':
      return applyRecordImport(state, command);
    case 'setSets':
      return applySetSets(state, command, entryTerm);
    default:
      return unreachable(command);
  }
}

/** Succeeds only once, because a cluster's id and geometry never change. */
function applyInit(state: StoreState, command: CommandOf<'init'>): ApplyResult {
  if (state.cluster !== undefined)
    return refuse('INVALID_ARGUMENT', `already initialised as cluster ${state.cluster.clusterId}`);
  const { clusterId, geometry, lease, raiseBy, generation, members, level } = command;
  state.setCluster({
    clusterId,
    geometry,
    lease,
    leaseNumber: 0,
    waitMs: waitMsOf(lease),
    policy: DEFAULT_POLICY,
    sets: NO_SETS,
    auditCount: 0,
    raiseBy,
    version: { generation, value: 1 },
    // The uuid of a data directory is random, and an emptied directory draws a new one.
    ...optional('foundingId', level < FOUNDING_LEVEL ? undefined : members[0]?.nodeUuid),
    ...optional('keySlots', command.keySlots),
    ...optional('writeTimeoutMs', command.writeTimeoutMs),
  });
  for (const member of members)
    state.setMember({ ...member, wantsVote: false, replacesId: undefined, isLeaving: false });
  if (level > 0) state.setLevel(level);
  const foundedAtMs = generation * 1000;
  if (level >= AGE_LEVEL) state.setAge(firstAge({ foundedAtMs, servedAtMs: foundedAtMs, liftedBy: 0n }));
  return { type: 'done' };
}

/** Updates a member's name and addresses. Members are added and removed in membership-change.ts. */
function applyMember(
  state: StoreState,
  { id, name, nodeUuid, peerAddress, address }: CommandOf<'member'>,
): ApplyResult {
  const known = state.member(id);
  if (known === undefined) return refuse('INVALID_ARGUMENT', `there is no member ${id}`);
  if (known.nodeUuid !== nodeUuid) {
    return refuse('PERMISSION_DENIED', `node ${id} is known with data directory ${known.nodeUuid}, not ${nodeUuid}`);
  }
  if (known.name === name && known.peerAddress === peerAddress && known.address === address) return { type: 'done' };
  state.setMember({ ...known, name, peerAddress, address });
  bumpVersion(state);
  return { type: 'done' };
}

/**
 * A new incarnation supersedes the previous one, whose renewals and raises are refused from now on (allocation rule 9).
 * The previous incarnation may still release the sections that it sealed.
 */
function applyRegister(state: StoreState, { allocId, incarnation, address, zone }: CommandOf<'register'>): ApplyResult {
  const known = state.alloc(allocId);
  if (known === undefined && state.allocs.length >= ALLOCS_MAX)
    return refuse('RESOURCE_EXHAUSTED', `a set must have at most ${ALLOCS_MAX} AllocSvrs`);
  const isSameIncarnation = known?.incarnation === incarnation;
  // A delayed registration must not revive a superseded or dead incarnation.
  if (
    known?.former.includes(incarnation) ||
    known?.dead.includes(incarnation) ||
    (isSameIncarnation && known.state === 'gone')
  )
    return refuseSuperseded(`incarnation ${incarnation} of ${allocId} is a former one`);
  if (isSameIncarnation && known.address === address && known.zone === zone) return { type: 'done' };
  const former =
    known === undefined || isSameIncarnation
      ? (known?.former ?? [])
      : [known.incarnation, ...known.former].slice(0, INCARNATIONS_MAX);
  // Registering again changes only the address and zone. Only a new incarnation clears a drain.
  state.setAlloc({
    id: allocId,
    incarnation,
    address,
    zone,
    former,
    state: isSameIncarnation ? known.state : 'joined',
    dead: known?.dead ?? [],
  });
  bumpVersion(state);
  return { type: 'done' };
}

/** Grants sections to new owners, with their first window in the same entry (allocation rule 3). */
function applyAssign(state: StoreState, command: CommandOf<'assign'>, entryTerm: number): ApplyResult {
  const refusal = refuseDecision(state, command, entryTerm);
  if (refusal !== undefined) return refusal;
  let sectionCount = 0;
  for (const range of command.runs)
    sectionCount += changeSections(state, range, (before) => grant(state, before, range, before.maxSeq));
  bumpVersion(state);
  recordAudit(state, { ...command, kind: command.type, term: entryTerm, sectionCount });
  return { type: 'decided', version: state.version, sectionCount };
}

/** Names the successor of sections, whose owner keeps them until it releases them. Naming the owner cancels a move. */
function applyPlanMove(state: StoreState, command: CommandOf<'planMove'>, entryTerm: number): ApplyResult {
  const refusal = refuseDecision(state, command, entryTerm);
  if (refusal !== undefined) return refusal;
  let sectionCount = 0;
  for (const { allocId, incarnation, ...range } of command.runs) {
    const next = { allocId, incarnation };
    sectionCount += changeSections(state, range, (before) => {
      if (before.owner === undefined) return undefined;
      return { ...before, next: before.owner.incarnation === incarnation ? undefined : next };
    });
  }
  bumpVersion(state);
  recordAudit(state, { ...command, kind: command.type, term: entryTerm, sectionCount });
  return { type: 'decided', version: state.version, sectionCount };
}

/** A pin guides only the planner and does not restrict ownership. A move in progress still completes. */
function applyPin(state: StoreState, command: CommandOf<'pin'>, entryTerm: number): ApplyResult {
  const { firstSection, isPinned } = command;
  if (!state.hasSections(command))
    return refuse('INVALID_ARGUMENT', `no sections ${firstSection}+${command.sectionCount}`);
  // A block that never had an owner has no record in which to store the pin.
  if (state.uniformRanges(command).some(({ value }) => value.epoch === 0))
    return refuse('UNAVAILABLE', 'some of these sections have never had an owner');
  const sectionCount = changeSections(state, command, (before) =>
    before.isPinned === isPinned ? undefined : { ...before, isPinned },
  );
  if (sectionCount > 0) {
    // Invalidate plans that were made before this change.
    bumpVersion(state);
    recordAudit(state, { ...command, kind: isPinned ? 'pin' : 'unpin', term: entryTerm, sectionCount });
  }
  return { type: 'decided', version: state.version, sectionCount };
}

/**
 * Raises the ceilings of the sections that the caller owns in the given epoch, and refuses other items individually.
 */
function applyRaise(state: StoreState, { allocId, incarnation, raises }: CommandOf<'raise'>): ApplyResult {
  const folds: Fold[] = [];
  const raised: RaisedSection[] = [];
  const outcomes = raises.map((item): RaiseOutcome => {
    const section = state.sections[item.section];
    const refusal = refuseRaise(state, section, { allocId, incarnation }, item);
    if (refusal !== undefined || section === undefined)
      return refusal ?? refuse('INVALID_ARGUMENT', `no section ${item.section}`);
    const countMax = ceilingCountMaxOf(keySlotCountOf(clusterOf(state), item.section));
    const { maxSeq, ceilings, foldedCount } = withRaise(
      section,
      { maxSeq: item.to, ceilings: item.ceilings },
      countMax,
    );
    if (maxSeq !== section.maxSeq || ceilings !== section.ceilings)
      state.setSection(item.section, { ...section, maxSeq, ...optional('ceilings', ceilings) });
    const slots = item.ceilings?.map(({ slot }) => slot) ?? [];
    raised.push({ section: item.section, before: section, after: { maxSeq, ceilings }, slots });
    if (foldedCount > 0)
      folds.push({ section: item.section, ceilingCount: foldedCount, formerMaxSeq: section.maxSeq, maxSeq });
    return { type: 'raised', maxSeq };
  });
  const age = state.age && withAdvances(state.age, raised, clusterOf(state).raiseBy);
  if (age !== undefined && age !== state.age) state.setAge(age);
  return { type: 'raises', outcomes, ...optional('folds', folds.length > 0 ? folds : undefined) };
}

/** Releases sections at their true maximum. A planned successor receives them in the same entry (allocation rule 6). */
function applyRelease(
  state: StoreState,
  { allocId, incarnation, generation, releases }: CommandOf<'release'>,
): ApplyResult {
  if (generation !== state.version.generation) {
    return refuseSuperseded(`generation ${generation} is over, this is ${state.version.generation}`);
  }
  let releasedCount = 0;
  let refusedCount = 0;
  for (const range of releases) {
    const changed = changeSections(state, range, (before, section) =>
      mayRelease(before, { allocId, incarnation }, range)
        ? released(state, before, { ...range, firstSection: toSectionId(section) })
        : undefined,
    );
    releasedCount += changed;
    refusedCount += range.sectionCount - changed;
  }
  if (releasedCount > 0) bumpVersion(state);
  return { type: 'released', releasedCount, refusedCount };
}

/** A draining incarnation keeps its sections until it releases them. The command is idempotent. */
function applyDrain(state: StoreState, command: CommandOf<'drain'>, entryTerm: number): ApplyResult {
  const { allocId, incarnation } = command;
  const alloc = state.alloc(allocId);
  if (alloc === undefined || !state.isCurrent({ allocId, incarnation }))
    return refuseSuperseded(`incarnation ${incarnation} is not the newest of ${allocId}`);
  if (alloc.state === 'draining') return { type: 'done' };
  state.setAlloc({ ...alloc, state: 'draining' });
  bumpVersion(state);
  recordAudit(state, { ...command, kind: 'drain', term: entryTerm });
  return { type: 'done' };
}

function applyResume(state: StoreState, command: CommandOf<'resume'>, entryTerm: number): ApplyResult {
  const alloc = state.alloc(command.allocId);
  if (alloc === undefined) return refuse('INVALID_ARGUMENT', `there is no AllocSvr ${command.allocId}`);
  if (alloc.state === 'gone')
    return refuse('INVALID_ARGUMENT', `AllocSvr ${command.allocId} is gone: it comes back by registering`);
  if (alloc.state === 'joined') return { type: 'done' };
  state.setAlloc({ ...alloc, state: 'joined' });
  bumpVersion(state);
  recordAudit(state, { ...command, kind: 'resume', term: entryTerm });
  return { type: 'done' };
}

/**
 * Records that the parent process saw this incarnation exit, so the arbiter need not wait for its lease. An unknown
 * incarnation is recorded too, because its registration may still be in flight.
 */
function applyReportDeath(state: StoreState, command: CommandOf<'reportDeath'>, entryTerm: number): ApplyResult {
  const { allocId, incarnation } = command;
  const alloc = state.alloc(allocId);
  if (alloc === undefined) return refuse('INVALID_ARGUMENT', `there is no AllocSvr ${allocId}`);
  if (alloc.dead.includes(incarnation)) return { type: 'done' };
  const dead = [incarnation, ...alloc.dead].slice(0, INCARNATIONS_MAX);
  state.setAlloc({ ...alloc, dead, state: alloc.incarnation === incarnation ? 'gone' : alloc.state });
  bumpVersion(state);
  recordAudit(state, { ...command, kind: 'reportDeath', term: entryTerm });
  return { type: 'done' };
}

/** Marks an AllocSvr as gone, so its sections move once its lease expires. Deletes a gone AllocSvr without sections. */
function applyRemoveAlloc(state: StoreState, command: CommandOf<'removeAlloc'>, entryTerm: number): ApplyResult {
  const { allocId } = command;
  const alloc = state.alloc(allocId);
  if (alloc === undefined) return refuse('INVALID_ARGUMENT', `there is no AllocSvr ${allocId}`);
  const hasSections = state
    .uniformRanges()
    .some(({ value: { owner, next } }) => owner?.allocId === allocId || next?.allocId === allocId);
  if (alloc.state === 'gone' && !hasSections) state.removeAlloc(allocId);
  else if (alloc.state === 'gone') return { type: 'done' };
  else state.setAlloc({ ...alloc, state: 'gone' });
  bumpVersion(state);
  recordAudit(state, { ...command, kind: 'removeAlloc', term: entryTerm });
  return { type: 'done' };
}

function applySetPolicy(state: StoreState, command: CommandOf<'setPolicy'>, entryTerm: number): ApplyResult {
  state.setCluster({ ...clusterOf(state), policy: command.policy });
  recordAudit(state, { ...command, kind: 'setPolicy', term: entryTerm });
  return { type: 'done' };
}

/** A longer lease extends the wait immediately. A shorter lease keeps the wait, because old leases are still valid. */
function applySetLease(state: StoreState, command: CommandOf<'setLease'>, entryTerm: number): ApplyResult {
  const cluster = clusterOf(state);
  const { lease } = command;
  state.setCluster({
    ...cluster,
    lease,
    leaseNumber: cluster.leaseNumber + 1,
    waitMs: Math.max(cluster.waitMs, waitMsOf(lease)),
  });
  // Readers take the drift and the margin from the routing table.
  if (
    state.level >= KEYS_LEVEL &&
    (lease.driftPpm !== cluster.lease.driftPpm || lease.marginMs !== cluster.lease.marginMs)
  )
    bumpVersion(state);
  recordAudit(state, { ...command, kind: 'setLease', term: entryTerm });
  return { type: 'done' };
}

/** Shortens a wait after one leader has waited out all longer leases (allocation rule 23) or write timeouts. */
function applySettleWait(
  state: StoreState,
  { type, arbiterTerm, leaseNumber }: CommandOf<'settleWait' | 'settleWriteTimeout'>,
  entryTerm: number,
): ApplyResult {
  const cluster = clusterOf(state);
  if (arbiterTerm !== entryTerm)
    return refuse('UNAVAILABLE', `waited in term ${arbiterTerm}, but the entry is of term ${entryTerm}`);
  if (leaseNumber !== cluster.leaseNumber)
    return refuse('UNAVAILABLE', `waited for lease ${leaseNumber}, but it is ${cluster.leaseNumber}`);
  if (type === 'settleWriteTimeout') return finishLowering(state);
  state.setCluster({ ...cluster, waitMs: waitMsOf(cluster.lease) });
  return { type: 'done' };
}

/** The cluster level never decreases, because the log and the state may already use its formats. */
function applyRaiseLevel(state: StoreState, command: CommandOf<'raiseLevel'>, entryTerm: number): ApplyResult {
  const { level, age } = command;
  if (level <= state.level) return refuse('INVALID_ARGUMENT', `the cluster is at level ${state.level} already`);
  if (level >= AGE_LEVEL && state.age === undefined) {
    if (age === undefined) return refuse('INVALID_ARGUMENT', `level ${level} needs the age of the data`);
    state.setAge(firstAge(age));
  }
  state.setLevel(level);
  // AllocSvrs learn the cluster level with a new table.
  if (level >= CEILINGS_LEVEL) bumpVersion(state);
  recordAudit(state, { ...command, kind: 'raiseLevel', term: entryTerm });
  return { type: 'done' };
}

/** Succeeds only once, because other slots or another secret would give every key a new counter. */
function applyEnableKeys(state: StoreState, command: CommandOf<'enableKeys'>, entryTerm: number): ApplyResult {
  const cluster = clusterOf(state);
  const { keySlots, bump } = command;
  const refusal = refuseKeySlots(state);
  if (refusal !== undefined) return refusal;
  const range = { firstSection: state.sections.length, sectionCount: keySectionCountOf(keySlots) };
  state.setCluster({ ...cluster, keySlots });
  // The bump counts as an epoch, because sections in epoch 0 are not stored.
  if (bump > 0n) state.setSections(range, { ...UNTOUCHED, epoch: toEpoch(1), base: toSeq(bump), maxSeq: toSeq(bump) });
  bumpVersion(state);
  recordAudit(state, { ...command, kind: 'enableKeys', term: entryTerm, sectionCount: range.sectionCount });
  return { type: 'done' };
}

/** Returns why the set cannot get key slots now, or `undefined` if it can. */
export function refuseKeySlots(state: StoreState): Refusal | undefined {
  const cluster = clusterOf(state);
  if (state.level < KEYS_LEVEL)
    return refuse('INVALID_ARGUMENT', `key slots need cluster level ${KEYS_LEVEL}, and it is ${state.level}`);
  const keySet = keySetOf(cluster.sets);
  if (keySet !== undefined && keySet.clusterId !== cluster.clusterId)
    return refuse(
      'INVALID_ARGUMENT',
      `only the home set serves keys: enable them in ${keySet.name}, at ${keySet.seeds.join(',')}`,
    );
  if (cluster.keySlots?.isRetired)
    return refuse('INVALID_ARGUMENT', "this set has left its keys to another set: complete 'seqctl set add'");
  if (cluster.keySlots !== undefined)
    return refuse(
      'INVALID_ARGUMENT',
      `the cluster already has ${showKeySlots(cluster.keySlots)}, and they never change`,
    );
  return undefined;
}

/** The key sections remain, because a set never loses sections. The command is idempotent. */
function applyRetireKeys(state: StoreState, command: AuditInfo, entryTerm: number): ApplyResult {
  const cluster = clusterOf(state);
  if (keySetOf(cluster.sets)?.clusterId === cluster.clusterId)
    return refuse('INVALID_ARGUMENT', 'the home set keeps the keys of all sets');
  const served = servedKeySlotsOf(cluster);
  if (served === undefined) return { type: 'done' };
  state.setCluster({ ...cluster, keySlots: { ...served, isRetired: true } });
  bumpVersion(state);
  recordAudit(state, { ...command, kind: 'retireKeys', term: entryTerm });
  return { type: 'done' };
}

function applyRecordImport(state: StoreState, { spans }: CommandOf<'recordImport'>): ApplyResult {
  if (state.level < IMPORTS_LEVEL)
    return refuse(
      'INVALID_ARGUMENT',
      `recording an import needs cluster level ${IMPORTS_LEVEL}, and it is ${state.level}`,
    );
  state.setImports(withSpans(state.imports, spans, state.sections));
  return { type: 'done' };
}

/**
 * Adds sets, changes their seeds or links their successors. Uid ranges never move, and only the home set decides
 * (allocation rule 1).
 */
function applySetSets(state: StoreState, command: CommandOf<'setSets'>, entryTerm: number): ApplyResult {
  const cluster = clusterOf(state);
  const { basedOn, isCopy } = command;
  const { sets: before, clusterId, geometry } = cluster;
  const sets = mapToStore(state, command);
  if (state.isRehearsal)
    return refuse('INVALID_ARGUMENT', `cluster ${clusterId} is a rehearsal, which cannot be part of a set map`);
  if (isCopy && sets.version <= before.version) return { type: 'done' };
  // A restored home set skips the versions that only the other sets still have.
  const isNextVersion = state.level >= LINK_LEVEL ? sets.version > basedOn : sets.version === basedOn + 1;
  if (!isCopy && (basedOn !== before.version || !isNextVersion))
    return refuse(
      'ABORTED',
      `the set map is at version ${before.version}, the change is based on ${basedOn}; read it again`,
    );
  const own = sets.sets.find((set) => set.clusterId === clusterId);
  if (own === undefined || own.firstUid !== geometry.firstUid || own.lastUid !== geometry.lastUid)
    return refuse(
      'INVALID_ARGUMENT',
      `the map must have cluster ${clusterId} with uids ${geometry.firstUid}..${geometry.lastUid}`,
    );
  if (!isCopy && own.name !== sets.home)
    return refuse('INVALID_ARGUMENT', `only the home set ${sets.home} decides on the set map, and this is ${own.name}`);
  try {
    checkSetChange(before, parseSetMap(sets));
  } catch (error) {
    if (!(error instanceof SeqError)) throw error;
    const advice =
      state.level < LINK_LEVEL
        ? `; linking a restored set needs cluster level ${LINK_LEVEL}, and it is ${state.level}`
        : '';
    return refuse(
      error.code,
      command.sets.sets.some(({ formerClusterIds }) => formerClusterIds) ? error.message + advice : error.message,
    );
  }
  state.setCluster({ ...cluster, sets });
  bumpVersion(state);
  recordAudit(state, { ...command, kind: 'setSets', term: entryTerm });
  // Only the home set serves keys, even if the log has no earlier entry that retires them.
  return own.name === sets.home ? { type: 'done' } : applyRetireKeys(state, command, entryTerm);
}

/**
 * Below LINK_LEVEL this drops the fields of that level. From that level on it keeps the stored fields that the command
 * omits, and confirms a set that the home set adds.
 */
function mapToStore(state: StoreState, { sets: map, basedOn, isCopy }: CommandOf<'setSets'>): SetMap {
  const before = new Map(clusterOf(state).sets.sets.map((set) => [set.name, set]));
  const sets = map.sets.map((set): SetEntry => {
    const { name, firstUid, lastUid, seeds, clusterId } = set;
    if (state.level < LINK_LEVEL) return { name, firstUid, lastUid, seeds, clusterId };
    const known = before.get(name);
    // After skipped versions, an entry that is new here may be an old one from another set's copy.
    if (known === undefined) return !isCopy && map.version === basedOn + 1 ? { ...set, isConfirmed: true } : set;
    return known.clusterId === clusterId ? { ...known, ...set } : set;
  });
  return { ...map, sets };
}

/** A decision is valid only in its leader's term and on the version that it was based on (allocation rule 5). */
function refuseDecision(
  state: StoreState,
  { arbiterTerm, basedOn, runs }: CommandOf<'assign'> | CommandOf<'planMove'>,
  entryTerm: number,
): Refusal | undefined {
  if (arbiterTerm !== entryTerm)
    return refuse('UNAVAILABLE', `decided in term ${arbiterTerm}, but the entry is of term ${entryTerm}`);
  if (!isSame(basedOn, state.version)) {
    return refuse(
      'UNAVAILABLE',
      `decided on version ${basedOn.generation}.${basedOn.value}, ` +
        `but it is ${state.version.generation}.${state.version.value}`,
    );
  }
  for (const range of runs) {
    if (!state.hasSections(range))
      return refuse('INVALID_ARGUMENT', `no sections ${range.firstSection}+${range.sectionCount}`);
    if (!state.mayOwn(range))
      return refuse(
        'INVALID_ARGUMENT',
        `incarnation ${range.incarnation} of ${range.allocId} is superseded or draining`,
      );
  }
  return undefined;
}

/** The fence. Only the owner of the section's current epoch can extend its window (allocation rule 2). */
function refuseRaise(
  state: StoreState,
  section: Section | undefined,
  caller: Caller,
  item: RaiseItem,
): Refusal | undefined {
  const { section: id, epoch, ceilings = [] } = item;
  if (section === undefined) return refuse('INVALID_ARGUMENT', `no section ${id}`);
  const isOwner = section.owner?.allocId === caller.allocId && section.owner.incarnation === caller.incarnation;
  if (!isOwner || section.epoch !== epoch)
    return refuse(
      'NOT_OWNER',
      `section ${id} is in epoch ${section.epoch} of ${section.owner?.allocId ?? 'nobody'}, ` +
        `not in epoch ${epoch} of ${caller.allocId}`,
    );
  if (!state.isCurrent(section.owner))
    return refuseSuperseded(`incarnation ${caller.incarnation} of ${caller.allocId} is a former one`);
  for (const { slot, ceiling: to } of [{ slot: undefined, ceiling: item.to }, ...ceilings]) {
    if (slot !== undefined && (state.level < CEILINGS_LEVEL || slot >= keySlotCountOf(clusterOf(state), id)))
      return refuse(
        'INVALID_ARGUMENT',
        `an own ceiling needs a key slot and cluster level ${CEILINGS_LEVEL}, got slot ${slot} of section ${id}`,
      );
    if (to > SEQ_MAX) return refuse('OUT_OF_RANGE', `maxSeq must be at most ${SEQ_MAX}, got ${to}`);
    const delta = to - ceilingOf(section, slot);
    if (delta > RAISE_DELTA_MAX)
      return refuse('INVALID_ARGUMENT', `a raise must add at most ${RAISE_DELTA_MAX}, got ${delta}`);
  }
  return undefined;
}

function mayRelease({ owner, epoch, base, maxSeq }: Section, caller: Caller, range: ReleasedRange): boolean {
  const isOwner = owner?.allocId === caller.allocId && owner.incarnation === caller.incarnation;
  // A digest covers the counters of exactly one section.
  const isDigestValid = range.digest === undefined || range.sectionCount === 1;
  return isOwner && isDigestValid && epoch === range.epoch && base <= range.trueMax && range.trueMax <= maxSeq;
}

/**
 * Retires the epoch. Only here may maxSeq decrease, because the owner has sealed the section and reported the highest
 * number it issued. The same entry commits the counters' digest for the next epoch (allocation rule 15).
 */
function released(
  state: StoreState,
  before: Section,
  { firstSection, trueMax, digest, isQuiet }: ReleasedRange,
): Section {
  const { owner, epoch, ceilings, next, isPinned } = before;
  const base = maxSeqAfterRelease(before, trueMax, ceilingCountMaxOf(keySlotCountOf(clusterOf(state), firstSection)));
  assert(owner !== undefined, 'only an owner releases');
  const handoff = digest === undefined ? undefined : { epoch, digest, from: owner.allocId };
  const unassigned: Section = {
    owner: undefined,
    epoch,
    base,
    maxSeq: base,
    ...optional('ceilings', ceilings),
    next: undefined,
    handoff,
    isPinned,
    ...optional('isQuiet', isQuiet),
  };
  return next !== undefined && state.mayOwn(next) ? grant(state, unassigned, next, base) : unassigned;
}

/** Starts a new epoch with a first window above `base`. No other function gives a section an owner. */
function grant(state: StoreState, before: Section, to: Caller, base: Seq): Section {
  const { cluster } = state;
  assert(cluster !== undefined, 'sections exist once the cluster is initialised');
  const alloc = state.alloc(to.allocId);
  assert(alloc?.incarnation === to.incarnation, 'only a current incarnation gets sections');
  const headroom = SEQ_MAX - base;
  const maxSeq = toSeq(base + (cluster.raiseBy < headroom ? cluster.raiseBy : headroom));
  // The handoff of epoch e is valid only for epoch e + 1. An owner that crashed left none.
  const handoff = before.handoff?.epoch === before.epoch ? before.handoff : undefined;
  return {
    // Every decoded range has its own copies of these strings. Shared ones save memory, and compare faster.
    owner: { allocId: alloc.id, incarnation: alloc.incarnation },
    epoch: toEpoch(before.epoch + 1),
    base,
    maxSeq,
    ...optional('ceilings', before.ceilings),
    next: undefined,
    handoff,
    isPinned: before.isPinned,
    // An owner that did not release may have writers.
    ...optional('isQuiet', before.owner === undefined ? before.isQuiet : undefined),
  };
}

/**
 * Replaces each section of a range with the result of `change`, unless that is `undefined`, and returns how many were
 * replaced. `change` is called only once for neighbours that are equal, with the first of them.
 */
function changeSections(
  state: StoreState,
  range: RangeBounds,
  change: (before: Section, firstSection: number) => Section | undefined,
): number {
  let changedCount = 0;
  for (const uniform of state.uniformRanges(range)) {
    const after = change(uniform.value, uniform.firstSection);
    if (after === undefined) continue;
    state.setSections(uniform, after);
    changedCount += uniform.sectionCount;
  }
  return changedCount;
}
