import { resolve } from 'node:path';
import type { Clock } from '../../base/clock.ts';
import { optional, SeqError, show } from '../../base/errors.ts';
import type { Observer } from '../../base/observer.ts';
import { isWildcard, splitAddress } from '../../model/address.ts';
import type { ActiveAlarms } from '../../model/alarms.ts';
import { isReasonFor } from '../../model/audit-reason.ts';
import { NEWEST_LEVEL, outdatedNodeError } from '../../model/cluster-level.ts';
import { type Incarnation, parseName } from '../../model/ids.ts';
import { keySectionCountOf } from '../../model/keys.ts';
import { alarmsToWire, disarm, leaseTermsToWire, versionToWire } from '../../rpc/codec/model.ts';
import {
  type AddMemberRequest,
  type AddMemberResponse,
  AdminServiceService,
  type AllocMember,
  type CreateClusterRequest,
  type CreateClusterResponse,
  type DisarmAlarmsRequest,
  type DisarmAlarmsResponse,
  type GetStatusRequest,
  type GetStatusResponse,
  type HoldLevelRequest,
  type HoldLevelResponse,
  type ListMembersRequest,
  type ListMembersResponse,
  type Pause,
  type PromoteMemberRequest,
  type PromoteMemberResponse,
  type RaiseLevelRequest,
  type RaiseLevelResponse,
  type RejoinRequest,
  type RejoinResponse,
  type RemoveMemberRequest,
  type RemoveMemberResponse,
  type SaveSnapshotRequest,
  type SaveSnapshotResponse,
  type StoreMember,
  type StoreStatus,
  type TransferLeaderRequest,
  type TransferLeaderResponse,
  type UpdateMemberRequest,
  type UpdateMemberResponse,
  type CheckBackupRequest,
  type CheckBackupResponse,
  type RequestBackupRequest,
  type RequestBackupResponse,
} from '../../rpc/gen/seqsvr/v1/admin.ts';
import type { CallContext, Handlers, Service } from '../../rpc/server/service.ts';
import type { LeaseAuthority, PlacementPort } from '../arbiter-port.ts';
import { HOLD_REASON_MAX, type LevelKeeper } from '../cluster-level.ts';
import type { StoreEvent } from '../events.ts';
import type { MembershipAdmin, MemberView } from '../membership.ts';
import { isRecovered } from '../snapshot/restart-state.ts';
import { wasRemoved } from '../state/lift.ts';
import { type CopiedNode, SnapshotSource } from '../snapshot/source.ts';
import type { StoreState } from '../state/state.ts';
import type { Identity } from '../storage/data-dir.ts';
import type { RouteHistory } from './route-history.ts';
import { inSlices } from '../../base/slices.ts';

/** The longest wait for a change, whatever the caller's deadline. The call then fails with an indefinite TIMEOUT. */
const WAIT_MAX_MS = 30_000;
/** The part of the caller's deadline that is reserved for delivering the reply. */
const REPLY_MARGIN_MS = 50;

/** What the service needs from a StoreNode. */
export interface AdministeredNode extends StatusNode, CopiedNode {
  readonly members: MembershipAdmin;
  readonly level: Pick<LevelKeeper, 'notes' | 'risesInMs' | 'raise' | 'hold'>;
  createCluster(): Promise<CreateClusterResponse>;
  /** Transfers leadership to `name` or the most caught-up active voter. Resolves once another node leads. */
  transferLeader(name: string | undefined): Promise<{ readonly name: string }>;
}

export interface AdminParts {
  readonly name: string;
  readonly clock: Clock;
  readonly node: AdministeredNode;
  readonly status: () => GetStatusResponse;
  readonly alarms: ActiveAlarms;
  readonly observe: Observer<StoreEvent>;
  readonly handlers: Handlers;
  /** Called for a bug that surfaces after the reply was sent. */
  readonly onFatal: (error: unknown) => void;
}

/** The StoreSvr's API for operators. Every wait is bounded. */
export function storeAdminService(parts: AdminParts): Service {
  const { node, handlers } = parts;
  const source = new SnapshotSource(parts);
  const bounded = <Result>(what: string, context: CallContext, work: Promise<Result>) =>
    boundedWait(parts, { what, context, work });
  return {
    definition: AdminServiceService,
    implementation: {
      getStatus: handlers.unary<GetStatusRequest, GetStatusResponse>(() => parts.status()),
      createCluster: handlers.unary<CreateClusterRequest, CreateClusterResponse>((_request, context) =>
        bounded('the creation of the cluster', context, node.createCluster()),
      ),
      listMembers: handlers.unary<ListMembersRequest, ListMembersResponse>(async ({ confirm }, context) => {
        if (confirm) await bounded('the confirmation of the leader', context, node.confirmLeadership());
        return membersOf(node);
      }),
      addMember: handlers.unary<AddMemberRequest, AddMemberResponse>(async (request, context) => {
        requireCluster(request.clusterId, node.identity.clusterId);
        await bounded(`the adding of ${request.name}`, context, node.members.add(parseMember(request)));
        return {};
      }),
      promoteMember: handlers.unary<PromoteMemberRequest, PromoteMemberResponse>(async (request, context) => {
        const name = parseName(request.name, 'name');
        await bounded(`the promotion of ${name}`, context, node.members.promote(name));
        return {};
      }),
      removeMember: handlers.unary<RemoveMemberRequest, RemoveMemberResponse>(async (request, context) => {
        const name = parseName(request.name, 'name');
        await bounded(`the removal of ${name}`, context, node.members.remove(name));
        return {};
      }),
      updateMember: handlers.unary<UpdateMemberRequest, UpdateMemberResponse>(async (request, context) => {
        const name = parseName(request.name, 'name');
        await bounded(`the update of ${name}`, context, node.members.update(name, parseAddresses(request)));
        return {};
      }),
      transferLeader: handlers.unary<TransferLeaderRequest, TransferLeaderResponse>((request, context) => {
        const name = request.name === '' ? undefined : parseName(request.name, 'name');
        return bounded('the transfer of leadership', context, node.transferLeader(name));
      }),
      raiseLevel: handlers.unary<RaiseLevelRequest, RaiseLevelResponse>(async ({ reason }, context) => {
        await bounded('the raise of the level', context, node.level.raise({ reason: parseReason(reason) }));
        return { level: node.state.level };
      }),
      holdLevel: handlers.unary<HoldLevelRequest, HoldLevelResponse>(async ({ reason, isOver }) => {
        await node.level.hold({ reason: parseReason(reason), isOver });
        return {};
      }),
      rejoin: handlers.unary<RejoinRequest, RejoinResponse>(() => {
        throw new SeqError('INVALID_ARGUMENT', `${parts.name} is not quarantined: it has no data to move aside`);
      }),
      disarmAlarms: handlers.unary<DisarmAlarmsRequest, DisarmAlarmsResponse>((request) =>
        disarm(parts.alarms, request),
      ),
      checkBackup: handlers.unary<CheckBackupRequest, CheckBackupResponse>(async ({ stateHash }, context) => {
        await bounded('the confirmation of the leader', context, node.confirmLeadership());
        const now = { index: node.raft.log.appliedIndex, blocks: node.state.freezeSections() };
        return new Promise((resolve) =>
          inSlices(source.watch.check(stateHash, now), parts.clock, (isDue) => resolve({ isDue })),
        );
      }),
      requestBackup: handlers.unary<RequestBackupRequest, RequestBackupResponse>(async (request, context) => {
        await bounded('the confirmation of the leader', context, node.confirmLeadership());
        const { appliedIndex } = node.raft.log;
        if (request.index > appliedIndex)
          throw new SeqError('INVALID_ARGUMENT', `index must be at most ${appliedIndex}, got ${request.index}`);
        const index = Number(request.index) || appliedIndex;
        return { index: BigInt(index), ...source.watch.request(index) };
      }),
      saveSnapshot: handlers.serverStream<SaveSnapshotRequest, SaveSnapshotResponse>(
        ({ clusterId, knownLevel }, stream) => {
          requireCluster(clusterId, node.identity.clusterId);
          const outdated = outdatedNodeError('this seqctl', { knownLevel, level: node.state.level });
          if (outdated !== undefined) throw outdated;
          source.send(stream, (error) => handlers.refuse(stream, error));
        },
      ),
    },
  };
}

/** Throws PERMISSION_DENIED if the caller names a different cluster. */
export function requireCluster(expected: string, clusterId: string): void {
  if (expected === '' || expected === clusterId) return;
  throw new SeqError('PERMISSION_DENIED', `this is cluster ${clusterId}, the caller expects ${expected}`);
}

function membersOf(node: AdministeredNode): ListMembersResponse {
  const { raft } = node;
  return {
    members: node.members.list().map(memberToWire),
    leaderId: raft.leaderId ?? 0,
    term: BigInt(raft.term),
    appliedIndex: BigInt(raft.log.appliedIndex),
    removedIds: node.state.removed.map(({ id }) => id),
  };
}

function parseReason(reason: string): string {
  if (reason.length <= HOLD_REASON_MAX) return reason;
  throw new SeqError(
    'INVALID_ARGUMENT',
    `a reason must have at most ${HOLD_REASON_MAX} characters, got ${reason.length}`,
  );
}

function parseMember(request: AddMemberRequest) {
  const { id, nodeUuid, isLearner, replacesId } = request;
  if (!Number.isSafeInteger(id) || id < 1) throw new SeqError('INVALID_ARGUMENT', `id must be at least 1, got ${id}`);
  if (!/^[0-9a-f]{32}$/.test(nodeUuid))
    throw new SeqError('INVALID_ARGUMENT', `node_uuid must be 32 hex digits, got ${show(nodeUuid)}`);
  if (replacesId === id)
    throw new SeqError('INVALID_ARGUMENT', `replaces_id must be another member's, got ${id} itself`);
  return {
    id,
    nodeUuid,
    isLearner,
    name: parseName(request.name, 'name'),
    peerAddress: parseDialable(request.peerAddress, 'peer_address'),
    address: parseDialable(request.address, 'address'),
    replacesId: replacesId === 0 ? undefined : replacesId,
  };
}

function parseAddresses({ peerAddress, address }: UpdateMemberRequest): { peerAddress?: string; address?: string } {
  if (peerAddress === '' && address === '')
    throw new SeqError('INVALID_ARGUMENT', 'an update needs peer_address or address, got neither');
  return {
    ...optional('peerAddress', peerAddress === '' ? undefined : parseDialable(peerAddress, 'peer_address')),
    ...optional('address', address === '' ? undefined : parseDialable(address, 'address')),
  };
}

/** Throws INVALID_ARGUMENT for an address that others cannot dial, such as a wildcard or port 0. */
function parseDialable(text: string, what: string): string {
  if (splitAddress(text).port === 0 || isWildcard(text)) {
    throw new SeqError('INVALID_ARGUMENT', `${what}: others must be able to dial it, got ${show(text)}`);
  }
  return text;
}

/**
 * Waits for `work` until the caller's deadline or WAIT_MAX_MS, then rejects with an indefinite TIMEOUT, because the
 * change may still happen. A bug that surfaces later still ends the process.
 */
function boundedWait<Result>(
  { clock, onFatal }: { readonly clock: Clock; readonly onFatal: (error: unknown) => void },
  { what, context, work }: { readonly what: string; readonly context: CallContext; readonly work: Promise<Result> },
): Promise<Result> {
  const leftMs = Math.max(1, Math.min(WAIT_MAX_MS, context.deadlineMs - clock.nowMs() - REPLY_MARGIN_MS));
  return new Promise((resolve, reject) => {
    let isOver = false;
    const cancel = clock.after(leftMs, () => {
      isOver = true;
      reject(
        new SeqError('TIMEOUT', `${what} takes longer than ${Math.round(leftMs)}ms; it may still complete`, {
          definite: false,
        }),
      );
    });
    work.then(
      (result) => {
        cancel();
        resolve(result);
      },
      (error: unknown) => {
        cancel();
        reject(error);
        if (isOver && !(error instanceof SeqError)) onFatal(error);
      },
    );
  });
}

/** What the status needs from a StoreNode. */
export interface StatusNode {
  readonly identity: Identity;
  readonly state: StoreState;
  readonly stateHash: string;
  readonly raft: {
    readonly role: string;
    readonly term: number;
    readonly leaderId: number | undefined;
    readonly log: {
      readonly firstIndex: number;
      readonly lastIndex: number;
      readonly commitIndex: number;
      readonly appliedIndex: number;
    };
  };
  /** `stalledMs` is the age of the disk write in progress, or 0. */
  readonly work: { readonly stalledMs: number };
  readonly members: Pick<MembershipAdmin, 'list'>;
  readonly level: Pick<LevelKeeper, 'notes' | 'risesInMs'>;
  /** Whether a peer has reported that this node was removed. */
  readonly isRemoved: boolean;
  /** Whether this node is the leader and its arbiter is running. */
  readonly isLeading?: boolean;
  readonly awaitsCreation?: boolean;
}

export interface StatusParts {
  readonly node: StatusNode;
  readonly authority: Pick<LeaseAuthority, 'heardMsAgo' | 'isUnreachable'>;
  readonly clock: Clock;
  readonly name: string;
  /** `host:port` that others dial to reach the store API. */
  readonly advertise: string;
  /** `host:port` that other StoreSvrs dial. */
  readonly peerAdvertise: string;
  readonly build: Build;
  readonly alarms: ActiveAlarms;
  readonly dataDir?: string | undefined;
  /** Returns `undefined` while the usage is unknown. */
  readonly diskUse?: (() => DiskUse | undefined) | undefined;
  /** The daemon's part of the status, such as the admin port. */
  readonly adminStatus?: (() => Partial<GetStatusResponse> | undefined) | undefined;
  readonly placement?: Pick<PlacementPort, 'blockedBy' | 'waitLeftMs'>;
  readonly routes?: Pick<RouteHistory, 'unownedSinceMs'>;
}

/** The size of a StoreSvr's data and the free space on its disk. */
export interface DiskUse {
  readonly dataBytes: number;
  readonly freeBytes: number;
  /** The duration of the latest periodic sync. */
  readonly syncMs?: number | undefined;
}

/** The program's version and process id. */
export interface Build {
  readonly version: string;
  readonly pid: number;
}

/** Returns a function that reports this node's local view without waiting for a quorum. Uptime starts at this call. */
export function storeStatus(parts: StatusParts): () => GetStatusResponse {
  const startedMs = parts.clock.nowMs();
  return () => ({
    name: parts.name,
    clusterId: parts.node.identity.clusterId,
    version: parts.build.version,
    pid: parts.build.pid,
    uptimeMs: BigInt(Math.round(parts.clock.nowMs() - startedMs)),
    role: { $case: 'store', value: { ...statusOf(parts), ...conditionsOf(parts) } },
    alarms: alarmsToWire(parts.alarms.alarms),
    knownLevel: NEWEST_LEVEL,
    ...parts.adminStatus?.(),
  });
}

function memberToWire(member: MemberView): StoreMember {
  const { id, name, nodeUuid, peerAddress, address, role, isActive, wantsVote } = member;
  return {
    id,
    name,
    nodeUuid,
    peerAddress,
    address,
    role,
    isActive,
    wantsVote,
    matchIndex: BigInt(member.matchIndex),
    lag: BigInt(member.lag ?? -1),
    replacesId: member.replacesId ?? 0,
    isBehind: member.isBehind,
  };
}

function statusOf({ node, authority, advertise, peerAdvertise, diskUse, dataDir }: StatusParts): StoreStatus {
  const use = diskUse?.();
  const { raft, state, identity, stateHash, level } = node;
  const members = node.members.list();
  const own = members.find(({ id }) => id === identity.nodeId);
  const owned = ownedCounts(node);
  return {
    nodeId: identity.nodeId,
    nodeUuid: identity.nodeUuid,
    raftRole: raft.role,
    term: BigInt(raft.term),
    leaderId: raft.leaderId ?? 0,
    firstIndex: BigInt(raft.log.firstIndex),
    lastIndex: BigInt(raft.log.lastIndex),
    commitIndex: BigInt(raft.log.commitIndex),
    appliedIndex: BigInt(raft.log.appliedIndex),
    stateHash,
    level: state.level,
    levelHold: level.notes.hold && { reason: level.notes.hold.reason, sinceUnixMs: BigInt(level.notes.hold.sinceMs) },
    levelRisesInMs: level.risesInMs === undefined ? undefined : BigInt(Math.round(level.risesInMs)),
    routingVersion: state.cluster === undefined ? undefined : versionToWire(state.version),
    geometry: state.cluster?.geometry,
    lease: state.cluster && leaseTermsToWire(state.cluster.lease, state.cluster.waitMs),
    sectionCount: state.sections.length,
    ...optional('keySectionCount', state.cluster?.keySlots && keySectionCountOf(state.cluster.keySlots)),
    unassignedCount: state.unownedCount,
    allocs: state.allocs.map((alloc): AllocMember => {
      const { id, address, zone, incarnation, state: standing } = alloc;
      const heardMsAgo = authority.heardMsAgo(incarnation);
      const sectionCount = owned.get(incarnation) ?? 0;
      return {
        id,
        address,
        zone,
        state: standing === 'draining' && sectionCount === 0 ? 'gone' : standing,
        sectionCount,
        heardMsAgo: BigInt(Math.round(heardMsAgo ?? -1)),
        isRemoved: wasRemoved(alloc),
        isUnreachable: authority.isUnreachable?.(incarnation) || undefined,
      };
    }),
    members: members.map(memberToWire),
    quarantine: undefined,
    // Empty stores elect a leader too, but it leads no cluster.
    ...(node.awaitsCreation === true && {
      raftRole: 'empty',
      leaderId: 0,
      awaitsCreation: true,
      emptyDir: dataDir && resolve(dataDir),
    }),
    ...optional('liftedBy', state.age?.liftedBy || undefined),
    standing: node.isRemoved ? 'removed' : (own?.role ?? 'joining'),
    // Prefer the committed addresses, because others dial those.
    peerAddress: own?.peerAddress ?? peerAdvertise,
    address: own?.address ?? advertise,
    dataBytes: BigInt(use?.dataBytes ?? 0),
    diskFreeBytes: BigInt(use?.freeBytes ?? 0),
    diskWaitMs: BigInt(Math.round(Math.max(node.work.stalledMs, use?.syncMs ?? 0))),
  };
}

/** The conditions that need an operator's attention. Each is absent unless it applies. */
function conditionsOf({ node: { state, isLeading = false }, placement, routes }: StatusParts) {
  // A follower records only some of the tables.
  const sinceMs = isLeading ? routes?.unownedSinceMs : undefined;
  return {
    ...optional('unassignedSinceUnixMs', sinceMs === undefined ? undefined : BigInt(Math.floor(sinceMs))),
    ...optional('expiredCount', isLeading && placement !== undefined ? expiredCountOf(state, placement) : undefined),
    ...optional('pause', pauseOf(state)),
    ...optional('heldBackBy', placement?.blockedBy),
    ...(isRecovered(state) ? { isRecovered: true } : {}),
  };
}

/** Counts the sections whose owner is in the routing table but has an expired lease. `undefined` if there are none. */
export function expiredCountOf(state: StoreState, placement: Pick<PlacementPort, 'waitLeftMs'>): number | undefined {
  const expired = state.allocs.filter(
    (alloc) => alloc.state !== 'gone' && placement.waitLeftMs(alloc.incarnation) === 0,
  );
  if (expired.length === 0) return undefined;
  const owned = ownedCounts({ state });
  const count = expired.reduce((sum, { incarnation }) => sum + (owned.get(incarnation) ?? 0), 0);
  return count === 0 ? undefined : count;
}

/**
 * Finds the current pause in the audit trail, which keeps only the reason of a policy change. seqctl names a pause or a
 * resume in that reason. For any other tool, the last policy change is the best guess.
 */
export function pauseOf(state: StoreState): Pause | undefined {
  if (state.cluster?.policy.isPaused !== true) return undefined;
  const changes = state.audit.filter(({ kind }) => kind === 'setPolicy');
  const sinceResume = changes.slice(changes.findLastIndex(({ reason }) => isReasonFor('resume', reason)) + 1);
  const entry = sinceResume.find(({ reason }) => isReasonFor('pause', reason)) ?? sinceResume.at(-1);
  return { reason: entry?.reason ?? '', sinceUnixMs: BigInt(Math.floor(entry?.atMs ?? 0)) };
}

/** The number of sections that each incarnation owns. */
export function ownedCounts({ state }: Pick<StatusNode, 'state'>): ReadonlyMap<Incarnation, number> {
  const counts = new Map<Incarnation, number>();
  for (const { ownerIncarnation, sectionCount } of state.ownedRanges())
    if (ownerIncarnation !== undefined)
      counts.set(ownerIncarnation, (counts.get(ownerIncarnation) ?? 0) + sectionCount);
  return counts;
}
