import { unreachable } from '../../base/assert.ts';
import type { Clock } from '../../base/clock.ts';
import { optional, SeqError } from '../../base/errors.ts';
import { wantsOneActive } from '../../model/active.ts';
import { splitAddress } from '../../model/address.ts';
import { OLDEST_LEVEL, tooOldError } from '../../model/cluster-level.ts';
import { isSameCluster } from '../../model/identity.ts';
import { type Incarnation, parseName, toSectionId } from '../../model/ids.ts';
import { NO_CLUSTER } from '../../model/no-cluster.ts';
import { PROBED_MAX, type ProbeReport } from '../../model/probes.ts';
import { TableHistory } from '../../model/routing-delta.ts';
import { isNewer } from '../../model/version.ts';
import type { WindowRange } from '../../model/window.ts';
import {
  callerFromWire,
  callerVersionFromWire,
  deltaToWire,
  digestFromWire,
  epochFromWire,
  incomingToWire,
  leaseTermsToWire,
  numberFromWire,
  sectionRangeFromWire,
  seqFromWire,
  setMapToWire,
  tableToWire,
  windowToWire,
} from '../../rpc/codec/model.ts';
import { type GetRouteRequest, type GetRouteResponse, RouteServiceService } from '../../rpc/gen/seqsvr/v1/seq.ts';
import {
  type Assignment,
  type ConfirmRequest,
  type ConfirmResponse,
  type DrainRequest,
  type DrainResponse,
  type FindNamesakeRequest,
  type FindNamesakeResponse,
  type LoadRequest,
  type LoadResponse,
  type RaiseOutcome as WireOutcome,
  type RaiseRequest,
  type RaiseResponse,
  type RegisterRequest,
  type RegisterResponse,
  type ReleaseRequest,
  type ReleaseResponse,
  type RenewRequest,
  type RenewResponse,
  type ReportDeathRequest,
  type ReportDeathResponse,
  StoreServiceService,
  type WatchRequest,
  type WatchResponse,
  type WindowPage,
  type WindowQuery,
} from '../../rpc/gen/seqsvr/v1/store.ts';
import { misdirected } from '../../rpc/misdirected.ts';
import {
  LOADS_MAX,
  RAISES_PER_REQUEST_MAX,
  RELEASES_PER_REQUEST_MAX,
  SECTIONS_PER_WINDOW_BLOCK,
} from '../../rpc/limits.ts';
import { probeAlloc } from '../../rpc/client/alloc-probe.ts';
import type { Handlers, Service } from '../../rpc/server/service.ts';
import { errorToDetail } from '../../rpc/status.ts';
import { grpcTransport, type Transport } from '../../rpc/transport.ts';
import type { LeaseAuthority } from '../arbiter-port.ts';
import type { RenewalLoad } from '../client/types.ts';
import type { StoreNode } from '../node.ts';
import { raiseFromWire } from '../state/command-codec.ts';
import type { Caller } from '../state/command.ts';
import { NO_INCARNATION } from '../state/lift.ts';
import { refusalError, refuse, refuseSuperseded } from '../state/result.ts';
import type { RaiseOutcome, ApplyResult } from '../state/state-machine.ts';
import type { Cluster, StoreState } from '../state/state.ts';
import type { TableWatchers } from './watchers.ts';

/** The retry hint before the cluster is bootstrapped, about one election. */
const STARTING_RETRY_AFTER_MS = 200;
/** The retry hint while the caller's sections are being reassigned, about one commit. */
const DECIDING_RETRY_AFTER_MS = 50;
/** The retry hint while another machine has the caller's name. */
const REPLACED_RETRY_AFTER_MS = 500;
/** Leaves time for the reply within the second that a starting AllocSvr waits. */
const NAMESAKE_CALL = { timeoutMs: 700 };
/** A page ends with the block that reaches this many windows. Encoding or decoding it takes about 10 ms. */
export const WINDOWS_PER_PAGE = 2_048;

/** The API for AllocSvrs, served only by the leader, except for FindNamesake. */
export function storeService(parts: {
  readonly node: StoreNode;
  readonly authority: LeaseAuthority;
  readonly watchers: TableWatchers;
  readonly handlers: Handlers;
  readonly clock: Clock;
  readonly wire?: Transport;
}): Service {
  const { node, authority, watchers, handlers, clock, wire = grpcTransport } = parts;
  return {
    definition: StoreServiceService,
    implementation: {
      register: handlers.unary<RegisterRequest, RegisterResponse>((request) => register(node, authority, request)),
      findNamesake: handlers.unary<FindNamesakeRequest, FindNamesakeResponse>(async ({ allocId: id, address }) => {
        const table = node.state.table();
        const known = table?.allocs.find((alloc) => alloc.id === id && alloc.address === address);
        const isServing = table && known && (await probeAlloc({ id, address, table, clock, wire }, NAMESAKE_CALL));
        return { isServing, isLeader: node.isLeading };
      }),
      renew: handlers.unary<RenewRequest, RenewResponse>((request) => renew(node, authority, request)),
      raise: handlers.unary<RaiseRequest, RaiseResponse>((request) => raise(node, request)),
      release: handlers.unary<ReleaseRequest, ReleaseResponse>((request) => release(node, request)),
      drain: handlers.unary<DrainRequest, DrainResponse>((request) => drain(node, authority, clock, request)),
      confirm: handlers.unary<ConfirmRequest, ConfirmResponse>((request) => confirm(node, request)),
      reportDeath: handlers.unary<ReportDeathRequest, ReportDeathResponse>((request) =>
        reportDeath(node, clock, request),
      ),
      load: handlers.unary<LoadRequest, LoadResponse>((request) => load(node, request)),
      watch: handlers.serverStream<WatchRequest, WatchResponse>((request, stream) => {
        const caller = callerFromWire(request);
        const seen = callerVersionFromWire(request.routingVersion);
        const query = windowQueryOf(request);
        // Reject an invalid version here, because a later push has no caller to report it to.
        callerVersionFromWire(query.since);
        confirmCurrent(node, caller).then(
          () => watchers.add(stream, caller, seen, query),
          (error: unknown) => handlers.refuse(stream, error),
        );
      }),
    },
  };
}

/** Serves the routing table to clients that have none yet. Any StoreSvr replies from its applied state. */
export function storeRouteService(node: StoreNode, handlers: Handlers): Service {
  const history = new TableHistory();
  const getRoute = handlers.unary<GetRouteRequest, GetRouteResponse>(async (request) => {
    const { routingVersion, setsVersion, strict } = request;
    const isUnconfirmed = strict === true && !(await isConfirmedLeader(node));
    const table = node.state.table();
    if (table === undefined)
      throw new SeqError('UNAVAILABLE', node.awaitsCreation ? NO_CLUSTER : 'the cluster is not initialised yet', {
        definite: true,
        retryAfterMs: STARTING_RETRY_AFTER_MS,
      });
    const { sets } = clusterOf(node);
    const known = callerVersionFromWire(routingVersion);
    history.add(table);
    const delta = history.deltaFrom(known);
    return {
      routing: delta === undefined && isNewer(table.version, known) ? tableToWire(table) : undefined,
      routingDelta: delta && deltaToWire(delta),
      sets: BigInt(sets.version) > setsVersion ? setMapToWire(sets) : undefined,
      unconfirmed: isUnconfirmed ? true : undefined,
    };
  });
  return { definition: RouteServiceService, implementation: { getRoute } };
}

/** Only a confirmed leader knows that it has applied every committed change. */
async function isConfirmedLeader(node: StoreNode): Promise<boolean> {
  try {
    await node.confirmLeadership();
    return true;
  } catch (error) {
    if (!SeqError.is(error)) throw error;
    return false;
  }
}

/** One page of what an incarnation may serve according to the applied state. */
export function assignmentOf(
  { state }: Pick<StoreNode, 'state'>,
  caller: Caller,
  query: WindowQuery,
): Assignment | undefined {
  const [table, sets] = [state.table(), state.cluster?.sets];
  if (table === undefined || sets === undefined) return undefined;
  const { windows, page } = changedWindowsOf(state, caller, query);
  return {
    routing: tableToWire(table),
    windows: windows.map(windowToWire),
    page,
    incoming: state.incomingOf(caller).map(incomingToWire),
    sets: sets.version === 0 ? undefined : setMapToWire(sets),
    clusterLevel: state.level,
  };
}

/** An AllocSvr below OLDEST_LEVEL would ignore own ceilings, and start those keys at `base` (allocation rule 41). */
function windowQueryOf({ allocId, windowQuery }: LoadRequest): WindowQuery {
  if (windowQuery === undefined || (windowQuery.knownLevel ?? 0) < OLDEST_LEVEL) throw tooOldError(allocId);
  return windowQuery;
}

/**
 * Each section in use has a window of its own, so a handoff that resent them all with every batch would be quadratic.
 */
function changedWindowsOf(
  state: StoreState,
  caller: Caller,
  query: WindowQuery,
): { readonly windows: WindowRange[]; readonly page: WindowPage } {
  const { generation, value } = callerVersionFromWire(query.since);
  const since = generation === state.version.generation ? query.since : undefined;
  const windows: WindowRange[] = [];
  const blocks: number[] = [];
  const leaving: WindowPage['leaving'] = [];
  for (const block of state.blocksChangedSince(since === undefined ? 0 : value)) {
    if (block < query.firstBlock) continue;
    if (windows.length >= WINDOWS_PER_PAGE) return { windows, page: { since, blocks, leaving, nextBlock: block } };
    // A drain changes every window, and the owner gets no new lease until it has read all changes.
    const nextAllocId = since && state.plannedSuccessorOf(caller, block, value);
    if (nextAllocId !== undefined) {
      leaving.push({ block, nextAllocId });
      continue;
    }
    const firstSection = block * SECTIONS_PER_WINDOW_BLOCK;
    const sectionCount = Math.min(SECTIONS_PER_WINDOW_BLOCK, state.sections.length - firstSection);
    windows.push(...state.windowsOf(caller, { firstSection, sectionCount }));
    blocks.push(block);
  }
  return { windows, page: { since, blocks, leaving, nextBlock: 0 } };
}

async function register(
  node: StoreNode,
  authority: LeaseAuthority,
  request: RegisterRequest,
): Promise<RegisterResponse> {
  const caller = callerFromWire(request);
  splitAddress(request.address);
  if (request.zone !== '') parseName(request.zone, 'zone');
  node.requireLeading();
  const cluster = clusterOf(node);
  const { clusterId } = request;
  if (
    clusterId !== '' &&
    !isSameCluster(clusterId, { clusterId: cluster.clusterId, formerClusterIds: node.state.lineage })
  )
    throw misdirected('cluster', `this is cluster ${cluster.clusterId}, the caller is of ${clusterId}`);
  if (node.state.lineage.includes(clusterId)) requireUnreplaced(node, authority, { ...request, ...caller });
  node.level.admitAlloc(caller, request.knownLevel ?? 0);
  const { result } = await node.propose({ type: 'register', ...caller, address: request.address, zone: request.zone });
  throwRefusal(result);
  return {
    clusterId: cluster.clusterId,
    geometry: cluster.geometry,
    raiseBy: cluster.raiseBy,
    lease: leaseTermsToWire(cluster.lease, cluster.waitMs),
  };
}

/**
 * Keeps a machine from before a restore from superseding its replacement. The retry hint distinguishes this refusal
 * from that of an incarnation that is over for good.
 */
function requireUnreplaced(node: StoreNode, authority: LeaseAuthority, request: RegisterRequest & Caller): void {
  const known = node.state.alloc(request.allocId);
  if (known === undefined || known.state === 'gone' || known.address === request.address) return;
  if (!mayBeAlive(node, authority, known.incarnation)) return;
  const why = `${known.id} runs at ${known.address}, and the caller has the former cluster id ${request.clusterId}`;
  // One that drains is about to make room, so the caller may wait as long as that takes.
  const refusal = known.state === 'draining' ? refuse('UNAVAILABLE', why) : refuseSuperseded(why);
  throw refusalError(refusal).with({ retryAfterMs: REPLACED_RETRY_AFTER_MS });
}

/** A new leader has heard nobody yet, so an incarnation counts until its lease has certainly expired. */
function mayBeAlive(node: StoreNode, authority: LeaseAuthority, incarnation: Incarnation): boolean {
  const heardMsAgo = authority.heardMsAgo(incarnation);
  return heardMsAgo === undefined
    ? (authority.waitLeftMs(incarnation) ?? 0) > 0
    : heardMsAgo < clusterOf(node).lease.leaseMs;
}

/**
 * A renewal is a read of the routing table, confirmed by a quorum round that started after the request arrived
 * (allocation rule 17). All checks are repeated after the wait, and the renewal is recorded in the turn that replies.
 */
async function renew(node: StoreNode, authority: LeaseAuthority, request: RenewRequest): Promise<RenewResponse> {
  const caller = callerFromWire(request);
  const query = windowQueryOf(request);
  const { replyCount } = request;
  if (replyCount === undefined) throw tooOldError(caller.allocId);
  node.requireLeading();
  requireRenewable(authority, caller);
  await node.confirmLeadership();
  node.requireLeading();
  requireCurrent(node, caller);
  requireRenewable(authority, caller);
  node.level.admitAlloc(caller, request.knownLevel ?? 0);
  authority.recordRenewal(caller.incarnation, loadsOf(request), request.unusedCount);
  authority.recordReplyCount?.(caller.incarnation, replyCount);
  const orders = authority.exchangeProbes?.(caller.incarnation, probeReportOf(request));
  const isStale = isNewer(node.state.version, callerVersionFromWire(request.routingVersion));
  const { lease, waitMs } = clusterOf(node);
  return {
    lease: leaseTermsToWire(lease, waitMs),
    keepsTogether: keepsTogether(node.state) || undefined,
    probeAddresses: [...(orders?.probeAddresses ?? [])],
    mustRelease: orders?.mustRelease || undefined,
    assignment: isStale ? assignmentOf(node, caller, query) : undefined,
  };
}

/** Whether the arbiter keeps all sections on one AllocSvr. A worker that has exited counts, because it will return. */
export function keepsTogether({ cluster, allocs }: StoreState): boolean {
  const members = allocs.filter(({ state, dead, incarnation }) => state !== 'gone' || dead.includes(incarnation));
  const ids = members.map(({ id }) => id);
  return cluster !== undefined && wantsOneActive(cluster.policy, ids);
}

async function raise(node: StoreNode, request: RaiseRequest): Promise<RaiseResponse> {
  const caller = callerFromWire(request);
  atMost(RAISES_PER_REQUEST_MAX, request.raises.length, 'raises');
  const ceilingCount = request.raises.reduce((sum, { ceilings }) => sum + ceilings.length, 0);
  atMost(RAISES_PER_REQUEST_MAX, ceilingCount, 'own ceilings');
  const raises = request.raises.map(raiseFromWire);
  await confirmCurrent(node, caller);
  const { result } = await node.propose({ type: 'raise', ...caller, raises });
  throwRefusal(result);
  return { outcomes: result.type === 'raises' ? result.outcomes.map(outcomeToWire) : [] };
}

async function release(node: StoreNode, request: ReleaseRequest): Promise<ReleaseResponse> {
  const caller = callerFromWire(request);
  atMost(RELEASES_PER_REQUEST_MAX, request.releases.length, 'releases');
  node.requireLeading();
  const cluster = clusterOf(node);
  const releases = request.releases.map((range) => ({
    epoch: epochFromWire(range.epoch),
    // With this spread first, V8 would create a hidden class for each range.
    ...sectionRangeFromWire(range, cluster),
    trueMax: seqFromWire(range.trueMax),
    ...optional('digest', digestFromWire(range.digest)),
    ...optional('isQuiet', range.isQuiet || undefined),
  }));
  const { result } = await node.propose({
    type: 'release',
    ...caller,
    generation: numberFromWire(request.generation, 'generation'),
    releases,
  });
  throwRefusal(result);
  return result.type === 'released'
    ? { releasedCount: result.releasedCount, refusedCount: result.refusedCount }
    : { releasedCount: 0, refusedCount: 0 };
}

async function drain(
  node: StoreNode,
  authority: LeaseAuthority,
  clock: Clock,
  request: DrainRequest,
): Promise<DrainResponse> {
  const caller = callerFromWire(request);
  const query = windowQueryOf(request);
  node.requireLeading();
  const isDraining = (): boolean =>
    node.state.isCurrent(caller) && node.state.alloc(caller.allocId)?.state === 'draining';
  // The caller polls repeatedly, and a read spares each poll a write to all disks.
  if (isDraining()) await node.confirmLeadership();
  if (!isDraining()) {
    const { result } = await node.propose({
      type: 'drain',
      ...caller,
      reason: `${caller.allocId} is about to stop`,
      atMs: clock.wallMs(),
    });
    throwRefusal(result);
  }
  const successors = node.state.allocs.filter(
    ({ state, incarnation }) => state === 'joined' && mayBeAlive(node, authority, incarnation),
  );
  // The drain is applied, so this state contains every earlier grant, and no more will follow.
  return { assignment: assignmentOf(node, caller, query), successorCount: successors.length };
}

/**
 * Replies only after a quorum round that started after the request arrived, so the result holds for every call that the
 * AllocSvr had received by then (allocation rule 29).
 */
async function confirm(node: StoreNode, request: ConfirmRequest): Promise<ConfirmResponse> {
  const caller = callerFromWire(request);
  atMost(RAISES_PER_REQUEST_MAX, request.sections.length, 'sections');
  node.requireLeading();
  await node.confirmLeadership();
  node.requireLeading();
  requireCurrent(node, caller);
  const owned = request.sections.map(({ section, epoch }) => {
    const known = node.state.sections[section];
    return (
      known?.owner?.incarnation === caller.incarnation &&
      known.owner.allocId === caller.allocId &&
      BigInt(known.epoch) === epoch
    );
  });
  return { owned };
}

async function reportDeath(node: StoreNode, clock: Clock, request: ReportDeathRequest): Promise<ReportDeathResponse> {
  const caller = callerFromWire(request);
  node.requireLeading();
  const { result } = await node.propose({
    type: 'reportDeath',
    ...caller,
    reason: request.reason,
    atMs: clock.wallMs(),
  });
  throwRefusal(result);
  return {};
}

/** Parses the section loads that a renewal reports. */
function loadsOf({ loads }: RenewRequest): RenewalLoad[] {
  atMost(LOADS_MAX, loads.length, 'loads');
  return loads.map(({ section, callsPerSecond }) => ({ section: toSectionId(section), callsPerSecond }));
}

function probeReportOf({ callCount = 0n, probeResults: results }: RenewRequest): ProbeReport {
  atMost(PROBED_MAX, results.length, 'probe results');
  return { callCount, results };
}

async function load(node: StoreNode, request: LoadRequest): Promise<LoadResponse> {
  const caller = callerFromWire(request);
  const query = windowQueryOf(request);
  node.requireLeading();
  await node.confirmLeadership();
  requireCurrent(node, caller);
  return { assignment: assignmentOf(node, caller, query) };
}

function requireRenewable(authority: LeaseAuthority, caller: Caller): void {
  if (!authority.mayRenew(caller.incarnation)) {
    throw new SeqError('UNAVAILABLE', `the sections of ${caller.allocId} are being reassigned; try again`, {
      definite: true,
      retryAfterMs: DECIDING_RETRY_AFTER_MS,
    });
  }
}

/**
 * Throws unless this node is the leader and the caller is its AllocSvr's newest incarnation. The caller is rejected
 * only after a quorum round, because a deposed leader must not end an incarnation that the new leader knows.
 */
async function confirmCurrent(node: StoreNode, caller: Caller): Promise<void> {
  node.requireLeading();
  if (node.state.isCurrent(caller)) return;
  await node.confirmLeadership();
  node.requireLeading();
  requireCurrent(node, caller);
}

/** Throws NOT_OWNER if the incarnation is superseded or was never registered. */
function requireCurrent(node: StoreNode, caller: Caller): void {
  if (node.state.isCurrent(caller)) return;
  const newest = node.state.alloc(caller.allocId)?.incarnation;
  const ended =
    newest === NO_INCARNATION ? 'was retired by a jump, a recovery or a restore' : 'is superseded by a newer one';
  const known = newest === undefined ? 'is not registered' : ended;
  throw refusalError(refuseSuperseded(`incarnation ${caller.incarnation} of ${caller.allocId} ${known}`));
}

function clusterOf(node: StoreNode): Cluster {
  const { cluster } = node.state;
  if (cluster === undefined)
    throw new SeqError('UNAVAILABLE', node.awaitsCreation ? NO_CLUSTER : 'the cluster is not initialised yet', {
      definite: true,
      retryAfterMs: STARTING_RETRY_AFTER_MS,
    });
  return cluster;
}

/** Throws a refusal of the state machine. The error is definite, because the entry changed nothing. */
function throwRefusal(result: ApplyResult): void {
  if (result.type === 'refused') throw refusalError(result);
}

function outcomeToWire(outcome: RaiseOutcome): WireOutcome {
  switch (outcome.type) {
    case 'raised':
      return { maxSeq: outcome.maxSeq, error: undefined };
    case 'refused':
      return { maxSeq: 0n, error: errorToDetail(refusalError(outcome)) };
    default:
      return unreachable(outcome);
  }
}

function atMost(limit: number, count: number, what: string): void {
  if (count > limit)
    throw new SeqError('INVALID_ARGUMENT', `a request must carry at most ${limit} ${what}, got ${count}`);
}
