import type { Clock } from '../../base/clock.ts';
import { invalid, optional, SeqError, show } from '../../base/errors.ts';
import { activeAllocsOf } from '../../model/active.ts';
import { highestOf } from '../../model/ceilings.ts';
import { sectionCountOf } from '../../model/geometry.ts';
import { parseAllocId, toSectionId } from '../../model/ids.ts';
import { DEFAULT_KEY_SLOT_COUNT, drawKeySlots, KEY_BUMP_MAX, servedKeySlotsOf } from '../../model/keys.ts';
import { checkElection, checkLeaseTerms } from '../../model/lease.ts';
import { checkWriteTimeout, grantMsOf } from '../../model/stable.ts';
import {
  leaseTermsToWire,
  numberFromWire,
  policyFromWire,
  policyToWire,
  setMapFromWire,
  setMapToWire,
  versionToWire,
} from '../../rpc/codec/model.ts';
import type { AuditRecord } from '../../rpc/gen/seqsvr/v1/log.ts';
import * as wire from '../../rpc/gen/seqsvr/v1/placement.ts';
import type { Handlers, Service } from '../../rpc/server/service.ts';
import type { LeaseAuthority, PlacementPort, PlannedMove } from '../arbiter-port.ts';
import type { StoreNode } from '../node.ts';
import { mayHaveLostEntries } from '../snapshot/restart-state.ts';
import type { AuditInfo, Command } from '../state/command.ts';
import { SPANS_MAX } from '../state/imports.ts';
import { refusalError, type ApplyResult } from '../state/result.ts';
import { refuseKeySlots } from '../state/state-machine.ts';
import type { Cluster, Section } from '../state/state.ts';
import { expiredCountOf, ownedCounts } from './admin-service.ts';
import { changesOf, type RouteHistory, stepsOf } from './route-history.ts';
import { keepsTogether } from './store-service.ts';

const HISTORY_DEFAULT = 50;
const HISTORY_MAX = 500;
const REASON_MAX = 200;
const BUMP_NEEDED =
  'this cluster was restored or recovered, or its records no longer rule that out, ' +
  'so keys may have had numbers that it does not know of: ' +
  "run 'seqctl keys enable --bump N' with N above every number that any key may have had (1 if keys were never " +
  'enabled)';

export interface PlacementParts {
  readonly node: StoreNode;
  readonly authority: Pick<LeaseAuthority, 'heardMsAgo'>;
  readonly placement: PlacementPort;
  readonly routes: Pick<RouteHistory, 'steps' | 'diff'>;
  readonly handlers: Handlers;
  readonly clock: Clock;
  /** This node's longest election timeout. A lease must outlast two of them. */
  readonly electionMaxMs: number;
}

/** The ranges in one page of ListSections. Encoding them takes about 20 ms. */
export const RANGES_PER_PAGE = 4_096;

/**
 * The operator API for sections, AllocSvrs and sets, served only by the leader. Reads wait for a quorum to confirm
 * leadership, because a paused or partitioned leader may be deposed, and changes to the set map build on what was read.
 */
export function placementService(parts: PlacementParts): Service {
  const { handlers } = parts;
  const service = new PlacementHandlers(parts);
  return {
    definition: wire.PlacementServiceService,
    implementation: {
      getArbiter: handlers.unary<wire.GetArbiterRequest, wire.GetArbiterResponse>(() => service.arbiter()),
      getHistory: handlers.unary<wire.GetHistoryRequest, wire.GetHistoryResponse>((request) =>
        service.history(request),
      ),
      getRouteHistory: handlers.unary<wire.GetRouteHistoryRequest, wire.GetRouteHistoryResponse>((request) =>
        service.routeHistory(request),
      ),
      diffRoutes: handlers.unary<wire.DiffRoutesRequest, wire.DiffRoutesResponse>((request) =>
        service.diffRoutes(request),
      ),
      listSections: handlers.unary<wire.ListSectionsRequest, wire.ListSectionsResponse>((request) =>
        service.sections(request),
      ),
      moveSections: handlers.unary<wire.MoveSectionsRequest, wire.MoveSectionsResponse>((request) =>
        service.move(request),
      ),
      rebalance: handlers.unary<wire.RebalanceRequest, wire.RebalanceResponse>((request) => service.rebalance(request)),
      pinSections: handlers.unary<wire.PinSectionsRequest, wire.PinSectionsResponse>((request) => service.pin(request)),
      setPolicy: handlers.unary<wire.SetPolicyRequest, wire.SetPolicyResponse>((request) => service.setPolicy(request)),
      setLease: handlers.unary<wire.SetLeaseRequest, wire.SetLeaseResponse>((request) => service.setLease(request)),
      drainAlloc: handlers.unary<wire.DrainAllocRequest, wire.DrainAllocResponse>((request) => service.drain(request)),
      removeAlloc: handlers.unary<wire.RemoveAllocRequest, wire.RemoveAllocResponse>((request) =>
        service.remove(request),
      ),
      getSets: handlers.unary<wire.GetSetsRequest, wire.GetSetsResponse>(() => service.sets()),
      setSets: handlers.unary<wire.SetSetsRequest, wire.SetSetsResponse>((request) => service.setSets(request)),
      enableKeys: handlers.unary<wire.EnableKeysRequest, wire.EnableKeysResponse>((request) =>
        service.enableKeys(request),
      ),
      retireKeys: handlers.unary<wire.RetireKeysRequest, wire.RetireKeysResponse>((request) =>
        service.retireKeys(request),
      ),
      raiseWriteTimeout: handlers.unary<wire.RaiseWriteTimeoutRequest, wire.RaiseWriteTimeoutResponse>((request) =>
        service.raiseWriteTimeout(request),
      ),
      recordImport: handlers.unary<wire.RecordImportRequest, wire.RecordImportResponse>((request) =>
        service.recordImport(request),
      ),
    },
  };
}

class PlacementHandlers {
  readonly #parts: PlacementParts;

  constructor(parts: PlacementParts) {
    this.#parts = parts;
  }

  async arbiter(): Promise<wire.GetArbiterResponse> {
    const { node, placement, authority } = this.#parts;
    await node.confirmLeadership();
    const { lease, waitMs, policy, writeTimeoutMs, grantMs = 0 } = this.#cluster;
    const { allocs } = node.state;
    const owned = ownedCounts(node);
    const table = node.state.table();
    const active = table === undefined ? [] : activeAllocsOf(table, keepsTogether(node.state));
    return {
      term: BigInt(node.raft.term),
      policy: policyToWire(policy),
      lease: leaseTermsToWire(lease, waitMs),
      heldBackBy: placement.blockedBy ?? '',
      writeTimeoutMs,
      grantMs,
      loweringLeftMs: Math.ceil(placement.loweringLeftMs()),
      unassignedCount: node.state.unownedCount,
      expiredCount: expiredCountOf(node.state, placement),
      movingCount: node.state.ownedRanges().reduce((sum, { next, sectionCount }) => sum + (next ? sectionCount : 0), 0),
      plan: placement.plan().map((move) => this.#moveToWire(move)),
      allocs: allocs.map(({ id, address, zone, state, incarnation }) => ({
        id,
        address,
        zone,
        state,
        incarnation,
        sectionCount: owned.get(incarnation) ?? 0,
        isActive: active.includes(id) && owned.has(incarnation) && placement.waitLeftMs(incarnation) > 0,
        heardMsAgo: BigInt(Math.round(authority.heardMsAgo(incarnation) ?? -1)),
        waitLeftMs: Math.round(placement.waitLeftMs(incarnation)),
        callsPerSecond: Math.round(placement.callsPerSecond(incarnation)),
      })),
    };
  }

  async history({ limit }: wire.GetHistoryRequest): Promise<wire.GetHistoryResponse> {
    const count = limit === 0 ? HISTORY_DEFAULT : limit;
    if (count > HISTORY_MAX) throw invalid(`limit must be at most ${HISTORY_MAX}, got ${limit}`);
    await this.#parts.node.confirmLeadership();
    const records = this.#parts.node.state.audit.slice(-count).map(
      ({ number, atMs, term, kind, reason, sectionCount, version }): AuditRecord => ({
        number: BigInt(number),
        atUnixMs: BigInt(Math.floor(atMs)),
        term: BigInt(term),
        kind,
        reason,
        sectionCount,
        version: versionToWire(version),
      }),
    );
    return { records };
  }

  async routeHistory({ limit }: wire.GetRouteHistoryRequest): Promise<wire.GetRouteHistoryResponse> {
    const { node, routes } = this.#parts;
    await node.confirmLeadership();
    return { steps: stepsOf(routes, node.state, limit === 0 ? HISTORY_DEFAULT : limit) };
  }

  async diffRoutes(request: wire.DiffRoutesRequest): Promise<wire.DiffRoutesResponse> {
    await this.#parts.node.confirmLeadership();
    return { changes: changesOf(this.#parts.routes, request, this.#cluster.version.generation) };
  }

  async sections({ allocId, firstSection }: wire.ListSectionsRequest): Promise<wire.ListSectionsResponse> {
    await this.#parts.node.confirmLeadership();
    const { state } = this.#parts.node;
    const { version, geometry, keySlots, raiseBy } = this.#cluster;
    if (allocId !== '' && state.alloc(parseAllocId(allocId)) === undefined)
      throw invalid(`there is no AllocSvr ${show(allocId)}`);
    // Key sections are listed apart, because they have no uids.
    const firstKeySection = sectionCountOf(geometry);
    const limit = firstSection === undefined ? Number.POSITIVE_INFINITY : RANGES_PER_PAGE;
    const { views: sections, end } = viewsOf(state.sections, {
      from: firstSection ?? 0,
      to: firstKeySection,
      allocId,
      limit,
    });
    if (end < firstKeySection) return { version: versionToWire(version), geometry, sections, nextSection: end };
    const keys = keySlots && {
      sections: viewsOf(state.sections, { from: firstKeySection, to: state.sections.length, allocId }).views,
      slotCount: keySlots.slotCount,
      slotsPerSection: keySlots.slotsPerSection,
      isRetired: keySlots.isRetired === true,
    };
    return { version: versionToWire(version), geometry, sections, raiseBy, ...optional('keys', keys) };
  }

  async move({
    firstSection,
    sectionCount,
    toAllocId,
    isDryRun,
    reason,
  }: wire.MoveSectionsRequest): Promise<wire.MoveSectionsResponse> {
    const { node, placement } = this.#parts;
    node.requireLeading();
    const range = { firstSection, sectionCount };
    this.#requireOneKind(range);
    const moves = await placement.move(range, parseAllocId(toAllocId), {
      isDryRun,
      reason: this.#auditInfo(reason).reason,
    });
    return { moves: moves.map((move) => this.#moveToWire(move)) };
  }

  async rebalance({ isDryRun, reason }: wire.RebalanceRequest): Promise<wire.RebalanceResponse> {
    const { node, placement } = this.#parts;
    node.requireLeading();
    const moves = await placement.rebalance({ isDryRun, reason: this.#auditInfo(reason).reason });
    return { moves: moves.map((move) => this.#moveToWire(move)) };
  }

  async pin({
    firstSection,
    sectionCount,
    isOver,
    reason,
  }: wire.PinSectionsRequest): Promise<wire.PinSectionsResponse> {
    const range = { firstSection: toSectionId(firstSection), sectionCount };
    this.#parts.node.requireLeading();
    this.#requireOneKind(range);
    const result = await this.#propose({ type: 'pin', ...range, isPinned: !isOver, ...this.#auditInfo(reason) });
    return { changedCount: result.type === 'decided' ? result.sectionCount : 0 };
  }

  /** A range that overshoots the last uid section is a mistake, and must not take key sections along. */
  #requireOneKind({
    firstSection,
    sectionCount,
  }: {
    readonly firstSection: number;
    readonly sectionCount: number;
  }): void {
    const firstKeySection = sectionCountOf(this.#cluster.geometry);
    if (
      this.#cluster.keySlots !== undefined &&
      firstSection < firstKeySection &&
      firstSection + sectionCount > firstKeySection
    )
      throw invalid(
        `there are no sections ${firstSection}+${sectionCount} of one kind: ` +
          `uid sections end at ${firstKeySection - 1}, and key sections follow`,
      );
  }

  async setPolicy({ policy, reason }: wire.SetPolicyRequest): Promise<wire.SetPolicyResponse> {
    this.#parts.node.requireLeading();
    const parsed = policyFromWire(policy);
    // A current standby that never started, or was deleted, must not block other changes such as a pause.
    for (const id of parsed.standbys.filter((standby) => !this.#cluster.policy.standbys.includes(standby)))
      if (this.#parts.node.state.alloc(id) === undefined) throw invalid(`standby ${id} is not registered in this set`);
    await this.#propose({ type: 'setPolicy', policy: parsed, ...this.#auditInfo(reason) });
    return { policy: policyToWire(this.#cluster.policy) };
  }

  async setLease({ lease, reason }: wire.SetLeaseRequest): Promise<wire.SetLeaseResponse> {
    this.#parts.node.requireLeading();
    if (lease === undefined) throw invalid('a lease is missing');
    const { leaseMs, driftPpm, marginMs } = lease;
    const terms = { leaseMs, driftPpm, marginMs };
    checkLeaseTerms(terms);
    checkElection({ leaseMs, electionMaxMs: this.#parts.electionMaxMs });
    await this.#propose({ type: 'setLease', lease: terms, ...this.#auditInfo(reason) });
    const { lease: committed, waitMs } = this.#cluster;
    return { lease: leaseTermsToWire(committed, waitMs) };
  }

  async drain({ allocId, isOver, reason }: wire.DrainAllocRequest): Promise<wire.DrainAllocResponse> {
    const { node } = this.#parts;
    node.requireLeading();
    const { state } = node;
    const id = parseAllocId(allocId);
    const alloc = state.alloc(id);
    if (alloc === undefined) throw invalid(`there is no AllocSvr ${show(allocId)}`);
    const auditInfo = this.#auditInfo(reason);
    await this.#propose(
      isOver
        ? { type: 'resume', allocId: id, ...auditInfo }
        : { type: 'drain', allocId: id, incarnation: alloc.incarnation, ...auditInfo },
    );
    return {};
  }

  async remove({ allocId, reason }: wire.RemoveAllocRequest): Promise<wire.RemoveAllocResponse> {
    this.#parts.node.requireLeading();
    await this.#propose({ type: 'removeAlloc', allocId: parseAllocId(allocId), ...this.#auditInfo(reason) });
    return {};
  }

  async sets(): Promise<wire.GetSetsResponse> {
    await this.#parts.node.confirmLeadership();
    return { sets: setMapToWire(this.#cluster.sets), isRehearsal: this.#parts.node.state.isRehearsal };
  }

  async setSets({ basedOn, sets, isCopy, reason }: wire.SetSetsRequest): Promise<wire.SetSetsResponse> {
    this.#parts.node.requireLeading();
    await this.#propose({
      type: 'setSets',
      basedOn: numberFromWire(basedOn, 'based_on'),
      sets: setMapFromWire(sets),
      isCopy,
      ...this.#auditInfo(reason),
    });
    return { sets: setMapToWire(this.#cluster.sets) };
  }

  async enableKeys({
    slotCount,
    bump,
    reason,
    isDryRun = false,
  }: wire.EnableKeysRequest): Promise<wire.EnableKeysResponse> {
    const { node } = this.#parts;
    const keySlots = drawKeySlots(slotCount === 0 ? DEFAULT_KEY_SLOT_COUNT : slotCount, node.random);
    if (bump > KEY_BUMP_MAX) throw invalid(`bump must be at most ${KEY_BUMP_MAX}, got ${bump}`);
    await node.confirmLeadership();
    const cluster = this.#cluster;
    const served = servedKeySlotsOf(cluster);
    if (served !== undefined && bump === 0n && (slotCount === 0 || slotCount === served.slotCount))
      return { isNew: false };
    const refusal = refuseKeySlots(node.state);
    if (refusal !== undefined) throw refusalError(refusal);
    if (bump === 0n && mayHaveLostEntries(node.state)) throw invalid(BUMP_NEEDED);
    if (!isDryRun) await this.#propose({ type: 'enableKeys', keySlots, bump, ...this.#auditInfo(reason) });
    return { isNew: true };
  }

  async retireKeys({ reason }: wire.RetireKeysRequest): Promise<wire.RetireKeysResponse> {
    await this.#parts.node.confirmLeadership();
    if (this.#cluster.keySlots !== undefined) await this.#propose({ type: 'retireKeys', ...this.#auditInfo(reason) });
    return {};
  }

  async raiseWriteTimeout({
    writeTimeoutMs,
    reason,
    allowLower,
  }: wire.RaiseWriteTimeoutRequest): Promise<wire.RaiseWriteTimeoutResponse> {
    const { node } = this.#parts;
    node.requireLeading();
    checkWriteTimeout(writeTimeoutMs);
    const isLowering = allowLower && writeTimeoutMs < grantMsOf(this.#cluster);
    await this.#propose({
      type: isLowering ? 'lowerWriteTimeout' : 'raiseWriteTimeout',
      writeTimeoutMs,
      ...this.#auditInfo(reason),
    });
    return {};
  }

  async recordImport({ spans }: wire.RecordImportRequest): Promise<wire.RecordImportResponse> {
    const { node } = this.#parts;
    node.requireLeading();
    if (spans.length > SPANS_MAX) throw invalid(`a request must have at most ${SPANS_MAX} spans, got ${spans.length}`);
    await this.#propose({ type: 'recordImport', spans });
    return {};
  }

  /** This must not check the leadership, because NOT_LEADER after a commit would claim that nothing has changed. */
  get #cluster(): Cluster {
    const { cluster } = this.#parts.node.state;
    if (cluster === undefined)
      throw new SeqError('UNAVAILABLE', 'the cluster is not initialised yet', { definite: true });
    return cluster;
  }

  #moveToWire({ firstSection, sectionCount, toAllocId, reason }: PlannedMove): wire.PlannedMove {
    const from = this.#parts.node.state.sections[firstSection]?.owner?.allocId ?? '';
    return { firstSection, sectionCount, fromAllocId: from, toAllocId, reason };
  }

  #auditInfo(reason: string): AuditInfo {
    if (reason.length > REASON_MAX)
      throw invalid(`a reason must have at most ${REASON_MAX} characters, got ${reason.length}`);
    return { reason, atMs: this.#parts.clock.wallMs() };
  }

  async #propose(command: Command): Promise<ApplyResult> {
    const { node } = this.#parts;
    node.requireLeading();
    const { result } = await node.propose(command);
    if (result.type === 'refused') throw refusalError(result);
    return result;
  }
}

/**
 * Merges the sections in [from, to) into at most `limit` ranges, and returns where it stopped. Unless `allocId` is '',
 * it selects one owner's.
 */
function viewsOf(
  sections: readonly Section[],
  {
    from,
    to,
    allocId,
    limit = Number.POSITIVE_INFINITY,
  }: { readonly from: number; readonly to: number; readonly allocId: string; readonly limit?: number },
): { readonly views: wire.SectionView[]; readonly end: number } {
  const views: wire.SectionView[] = [];
  let end = from;
  while (end < to && views.length < limit) {
    const [first, section] = [end, sections[end]];
    while (end < to && isAlike(section, sections[end])) end += 1;
    if (section !== undefined && (allocId === '' || section.owner?.allocId === allocId))
      views.push(viewOf(section, first, end - first));
  }
  return { views, end };
}

function isAlike(one: Section | undefined, other: Section | undefined): boolean {
  return (
    one === other ||
    (one?.owner?.incarnation === other?.owner?.incarnation &&
      one?.epoch === other?.epoch &&
      one?.base === other?.base &&
      one?.maxSeq === other?.maxSeq &&
      (one?.ceilings ?? other?.ceilings) === undefined &&
      one?.next?.incarnation === other?.next?.incarnation &&
      one?.isPinned === other?.isPinned)
  );
}

/** Callers take `base` and `maxSeq` as bounds of all counters, so both include the own ceilings. */
function viewOf(
  { owner, epoch, base, maxSeq, ceilings, next, isPinned }: Section,
  firstSection: number,
  sectionCount: number,
): wire.SectionView {
  return {
    firstSection,
    sectionCount,
    allocId: owner?.allocId ?? '',
    epoch: BigInt(epoch),
    base: highestOf(base, ceilings),
    maxSeq: highestOf(maxSeq, ceilings),
    ceilings: ceilings && { sharedBase: base, sharedMaxSeq: maxSeq, own: [...ceilings] },
    nextAllocId: next?.allocId ?? '',
    isPinned,
  };
}
