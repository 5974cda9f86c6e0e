import { type Clock, isoTime } from '../base/clock.ts';
import { type ConnectionFault, type ErrorCode, optional, SeqError } from '../base/errors.ts';
import { bareHostOf } from '../model/address.ts';
import { NO_CLUSTER } from '../model/no-cluster.ts';
import type { RoutingTable } from '../model/routing.ts';
import { type StoreFault, storeFaultOf } from '../model/store-health.ts';
import type { ChannelPool } from '../rpc/client/channel-pool.ts';
import { versionToWire } from '../rpc/codec/model.ts';
import type { Alarm, AllocMember, GetStatusResponse, StoreMember, StoreStatus } from '../rpc/gen/seqsvr/v1/admin.ts';
import type { Version } from '../rpc/gen/seqsvr/v1/common.ts';
import { discoverStatus } from './discovery.ts';
import { dataFaultsOf, type Voter } from './store-data.ts';
import { tokensIn, tokenWarnings } from './token-warnings.ts';
import { IS_STARTING } from '../rpc/misdirected.ts';

/** A node's status, or the error from requesting it. */
export interface NodeAnswer {
  readonly address: string;
  readonly status: GetStatusResponse | undefined;
  /** Empty if the node responded. */
  readonly error: string;
  readonly code?: ErrorCode;
  readonly connectionFault?: ConnectionFault;
  /** The node refused the call because it belongs to another cluster. */
  readonly isForeign?: true;
  /** The node in a certificate that was rejected because it is for another host, and the addresses that fit it. */
  readonly certified?: { readonly name: string; readonly isFor: (address: string) => boolean } | undefined;
}

/** The routing table from one node and the status of every node. */
export interface Inspection {
  readonly table: RoutingTable;
  readonly answers: readonly NodeAnswer[];
  /** Set by judgeHistories. */
  readonly split?: Split | undefined;
}

/** Describes nodes that belong to several histories. */
export interface Split {
  readonly problem: string;
  /** The nodes that may stop because another history prevails. Empty if none prevails. */
  readonly strays: readonly { readonly name: string | undefined; readonly address: string }[];
}

export interface QueryOptions {
  readonly pool: ChannelPool;
  readonly clock: Clock;
  /** The timeout for all calls together. */
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
}

/**
 * The health of a node or a cluster. A boolean would not distinguish impaired service, no service and no information.
 */
export type Health = 'healthy' | 'degraded' | 'unavailable' | 'unknown';

/**
 * - healthy: all nodes respond, all voters persist and replicate, and every section is served.
 * - degraded: numbers are issued, but a node is down or unhealthy, a section has no owner, the arbiter is paused, or a
 *   recovery has left a single store. Nodes of several histories always count as degraded.
 * - unavailable: no AllocSvr is serving.
 * - unknown: AllocSvrs are serving, but no store responded, so raises may be failing.
 */
type ClusterHealth = Health;

/** One row of `seqctl cluster status`. Unknown or inapplicable values are `undefined` and omitted from JSON. */
export interface NodeView {
  readonly name: string;
  readonly role: 'store' | 'alloc';
  readonly address: string;
  /**
   * - A member: its Raft role, 'learner', 'leaving', 'empty' or 'quarantined'.
   * - A store that is not a member: 'joining' or 'removed'.
   * - An AllocSvr: 'serving', 'noLease' or 'gone'.
   * - Any node: 'unreachable', 'replaced' (another node or data directory has its address), or 'stray' (a node of
   *   another history has it).
   */
  readonly state: string;
  /** Why a member of the Raft group is unhealthy. The stop hook, deploy/hand-over.mjs, reads this. */
  readonly fault?: StoreFault | undefined;
  /** The node did not answer, but the stores have just heard from it. */
  readonly isHeard?: true;
  /** The name of the other node that answers at this node's address. */
  readonly foundName?: string | undefined;
  /** Why an AllocSvr accepts no sections. An 'absent' one has stopped and is expected back. */
  readonly condition?: 'absent' | 'draining' | 'drained' | 'removed' | undefined;
  readonly term?: bigint | undefined;
  readonly commitIndex?: bigint | undefined;
  readonly appliedIndex?: bigint | undefined;
  /** How many entries the store is behind, according to the leader. */
  readonly lag?: bigint | undefined;
  /** How many sections an AllocSvr owns. */
  readonly sections?: number | undefined;
  /** Whether callers should prefer an AllocSvr. */
  readonly isActive?: boolean | undefined;
  readonly version: string | undefined;
  readonly pid: number | undefined;
  readonly uptimeMs: number | undefined;
  /** Why the node did not respond, or why it is quarantined. */
  readonly error: string | undefined;
}

export interface ClusterReport {
  readonly clusterId: string;
  readonly health: ClusterHealth;
  /** One sentence per problem. */
  readonly problems: readonly string[];
  /** AllocSvrs that are out of service, lost redundancy, and differing tokens. They do not affect `health`. */
  readonly warnings: readonly string[];
  /** How many more stores, and how many more AllocSvrs, may fail without an outage. `undefined` if no store leads. */
  readonly redundancy: { readonly stores: number; readonly allocs: number } | undefined;
  /** Of the alarms, only DELETED, and CERTIFICATE for one that has expired, make a cluster unhealthy. */
  readonly alarmCount: number;
  readonly routingVersion: Version;
  readonly nodes: readonly NodeView[];
  /** The number of sections without an owner in the routing table. `undefined` if no store responded. */
  readonly unassignedCount: number | undefined;
  /** The number of sections that are not served because their owner's lease has expired. Only a leader knows it. */
  readonly expiredCount: number | undefined;
  /** `undefined` unless the arbiter is paused. `since` is an ISO time, if the store knows it. */
  readonly pause: { readonly reason: string; readonly since: string | undefined } | undefined;
  /** The command for the most urgent problem. `undefined` if nothing needs attention. */
  readonly next: NextStep | undefined;
}

interface NextStep {
  /** The operator fills in words in capitals. */
  readonly command: string;
  readonly why: string;
}

/** The command of the next step when a node is down. */
export const START_COMMAND = 'seqsvr start --config FILE';

/** Asks the nodes concurrently. A node that fails has its error in its answer. */
export function fetchStatuses(addresses: readonly string[], options: QueryOptions): Promise<NodeAnswer[]> {
  return Promise.all(
    addresses.map(async (address) => {
      try {
        return { address, status: await discoverStatus(address, options), error: '' };
      } catch (error) {
        if (!SeqError.is(error)) throw error;
        const { code, connectionFault } = error;
        const message = code === 'TIMEOUT' ? `${address}: timed out (frozen, overloaded or cut off)` : error.message;
        const cause = { code, ...optional('connectionFault', connectionFault) };
        const answer = { address, status: undefined, error: message, ...cause };
        return error.misdirected === 'cluster' ? { ...answer, isForeign: true } : answer;
      }
    }),
  );
}

/** Derives the node rows and the overall health from an inspection. */
export function viewOf({ table, answers, split }: Inspection): ClusterReport {
  const byAddress = new Map(answers.map((answer) => [answer.address, answer]));
  const stores = answers.flatMap(({ status }) => (status?.role?.$case === 'store' ? [status.role.value] : []));
  const leader = leaderAmong(answers);
  // A quarantined or joining store has no cluster state.
  const informed = stores.filter(({ quarantine, standing }) => quarantine === undefined && standing !== 'joining');
  const known = leader ?? informed.sort((one, other) => Number(other.appliedIndex - one.appliedIndex))[0];

  const members = storesOf(known, table.stores);
  const storeRows = members.map((member) => storeRow(member, byAddress.get(member.address), leader));
  storeRows.push(
    ...answers.filter(({ address }) => members.every((member) => member.address !== address)).flatMap(nonMemberRow),
  );
  const allocs = allocsOf(known, table.allocs);
  const allocRows = allocs.map((member) => allocRow(member, byAddress.get(member.address)));
  const shared = sharedAddressProblems(allocs.filter(({ state }) => state === 'joined'));
  const nodes = [...storeRows, ...allocRows].map((node, _at, rows) =>
    split?.strays.some(({ address }) => address === node.address)
      ? { ...node, state: 'stray' }
      : withFoundName(withHeard(node, informed, leader), byAddress.get(node.address), rows),
  );
  const redundancy = leader && redundancyOf(leader, nodes);
  const pause = known?.pause && {
    reason: known.pause.reason,
    since: known.pause.sinceUnixMs === 0n ? undefined : isoTime(Number(known.pause.sinceUnixMs)),
  };
  const alarmCount = answers.reduce(
    (sum, { status }) => sum + (status?.alarms.length ?? 0),
    gatewayAlarmsOf(answers).length,
  );
  const deleted = answers.flatMap(({ status }) =>
    status?.alarms.some(({ kind }) => kind === 'DELETED') ? [status.name] : [],
  );
  const portFaults = answers.flatMap(portFaultOf);
  const voters = members.filter(({ role }) => role !== 'learner').map((member) => voterOf(member, nodes, byAddress));
  const dataFaults = dataFaultsOf(voters, known);
  const problems = [
    ...dataFaults.map(({ problem }) => problem),
    ...(split === undefined ? [] : [split.problem]),
    ...deleted.map((name) => `files in the data directory of ${name} were deleted: its next restart loses its data`),
    ...(leader === undefined ? ['no store leads: maxSeq cannot be raised and leases cannot be renewed'] : []),
    ...(known !== undefined && known.unassignedCount > 0
      ? [`${known.unassignedCount} of ${known.sectionCount} sections have no owner`]
      : []),
    ...(leader?.expiredCount
      ? [`${leader.expiredCount} of ${leader.sectionCount} sections are not served: their owner's lease has expired`]
      : []),
    ...shared,
    ...(leader?.allocs ?? [])
      .filter(({ isUnreachable }) => isUnreachable)
      .map(({ id, address }) => `${id} runs, but other AllocSvrs cannot connect to ${address}: check its firewall`),
    ...portFaults.map(({ problem }) => problem),
    ...answers.flatMap(certificateProblem),
    ...nodes.flatMap((node) => problemOf(node, leader)),
    ...(pause === undefined ? [] : [pauseText(pause)]),
    ...(isLoneSurvivor(known)
      ? ['only one store is left after a recovery: if its disk fails, the cluster is lost']
      : []),
  ];
  return {
    clusterId: answers.map(({ status }) => status?.clusterId ?? '').find((id) => id !== '') ?? '',
    health: healthOf({
      isSplit: split !== undefined,
      isServed: allocRows.some(({ state }) => state === 'serving'),
      isStoreKnown: known !== undefined,
      problems,
    }),
    problems,
    warnings: [
      ...nodes.flatMap(warningOf),
      ...redundancyWarnings(redundancy, nodes),
      ...tokenWarnings(tokensIn(answers)),
    ],
    redundancy,
    alarmCount,
    routingVersion: versionToWire(table.version),
    nodes,
    unassignedCount: known?.unassignedCount,
    expiredCount: leader?.expiredCount,
    pause,
    next:
      (deleted.length > 0
        ? { command: 'seqctl snapshot save FILE', why: 'now, before any store restarts' }
        : undefined) ??
      (split && stepToOneHistory(split, nodes)) ??
      stepToRightNode(nodes) ??
      dataFaults[0]?.step ??
      stepToServe(
        leader,
        nodes,
        answers.some(({ status }) => status?.startingAlloc),
      ) ??
      stepToRepair(leader, nodes) ??
      portFaults[0]?.step ??
      (alarmCount > 0 ? { command: 'seqctl alarm list', why: 'to see the alarms' } : undefined),
  };
}

/** The status of another node or history at the member's address says nothing about the member's data. */
function voterOf(
  { name, address }: StoreName,
  nodes: readonly NodeView[],
  byAddress: ReadonlyMap<string, NodeAnswer>,
): Voter {
  const row = nodes.find((node) => node.role === 'store' && node.address === address);
  const role = row?.foundName === undefined ? byAddress.get(address)?.status?.role : undefined;
  const store = role?.$case === 'store' ? role.value : undefined;
  return {
    name,
    store,
    isLost: store !== undefined && ['empty', 'quarantined', 'replaced'].includes(row?.state ?? ''),
  };
}

function withHeard(node: NodeView, stores: readonly StoreStatus[], leader: StoreStatus | undefined): NodeView {
  if (node.error === undefined || node.state === 'quarantined') return node;
  const { heardMsAgo = -1n } = leader?.allocs.find(({ id }) => id === node.name) ?? {};
  const hears = ({ members, leaderId }: StoreStatus): boolean =>
    members.some(({ id, name, isActive }) => name === node.name && (leader ? isActive : id === leaderId));
  const isRenewing = heardMsAgo >= 0n && heardMsAgo < (leader?.lease?.leaseMs ?? 0) / 2;
  const isHeard = node.role === 'alloc' ? isRenewing : (leader ? [leader] : stores).some(hears);
  return isHeard ? { ...node, isHeard } : node;
}

/** Describes a process that answers, although its ports for callers cannot serve. */
function portFaultOf({ address, status }: NodeAnswer): { readonly problem: string; readonly step: NextStep }[] {
  const { name, startingAlloc, unreachedOwner } = status ?? {};
  if (!startingAlloc && !unreachedOwner) return [];
  const host = bareHostOf(address);
  const problem = startingAlloc
    ? `${startingAlloc} on ${host} has not registered since its process started, so its ports do not serve`
    : `${name} cannot connect to ${unreachedOwner}, so its Redis and HTTP ports fail: check the firewalls`;
  return [{ problem, step: { command: 'seqctl check network', why: `on ${host}, and read its log if that passes` } }];
}

/** An AllocSvr that has stopped may lose its address, and two members with one address are reported separately. */
function withFoundName(node: NodeView, answer: NodeAnswer | undefined, rows: readonly NodeView[]): NodeView {
  const foundName = answer && nameOf(answer);
  if (!foundName || node.condition === 'absent' || node.condition === 'removed') return node;
  const isExpected = rows.some(({ name, address }) => name === foundName && address === node.address);
  return isExpected ? node : { ...node, state: 'replaced', foundName };
}

/** Describes the nodes that answer at another address than their own. It needs no member list. */
export function misplacedNodesOf(answers: readonly NodeAnswer[]): string[] {
  const ownAddressOf = ({ status }: NodeAnswer) => (status?.role?.$case === 'store' ? status.role.value.address : '');
  return answers.flatMap((answer) => {
    const { address, certified } = answer;
    if (certified === undefined && ['', address].includes(ownAddressOf(answer))) return [];
    const expected = answers.find((other) => ownAddressOf(other) === address || other.certified?.isFor(address));
    const [name, foundName] = [expected && nameOf(expected), nameOf(answer)];
    if (name !== undefined) return [mismatchText({ name, address, foundName })];
    return [`at ${address}, found ${foundName}, which is set up for ${ownAddressOf(answer) || 'another host'}`];
  });
}

function nameOf({ status, certified }: NodeAnswer): string | undefined {
  return status?.name ?? certified?.name;
}

function mismatchText({ name, address, foundName }: Pick<NodeView, 'name' | 'address' | 'foundName'>): string {
  return `expected ${name} at ${address}, found ${foundName}: does that machine have the wrong bundle or config?`;
}

/** Returns the status of the store that claims to lead. If two do for a moment, the higher term wins. */
export function leaderAmong(answers: readonly NodeAnswer[]): StoreStatus | undefined {
  const stores = answers.flatMap(({ status }) => (status?.role?.$case === 'store' ? [status.role.value] : []));
  return stores.filter(({ raftRole }) => raftRole === 'leader').sort((one, other) => Number(other.term - one.term))[0];
}

/** Applies the health rule to a member, given the answer from its address. */
export function memberFaultOf(
  member: StoreName,
  answer: NodeAnswer | undefined,
  leader: StoreStatus | undefined,
): StoreFault | undefined {
  const own = answer?.status?.role?.$case === 'store' ? answer.status.role.value : undefined;
  const error = own === undefined ? (answer?.error ?? 'it was not asked') : undefined;
  return storeFaultOf({ error, own, member, leader, progress: leader?.members.find(({ id }) => id === member.id) });
}

/** The alarms that gateways have reported to the stores, each once. `name` is NAME@HOST. */
export function gatewayAlarmsOf(answers: readonly NodeAnswer[]): (Alarm & { readonly name: string })[] {
  const reports = answers.flatMap(({ status }) =>
    status?.role?.$case === 'store' ? (status.vitals?.gateways ?? []) : [],
  );
  const byName = new Map(
    reports.filter(({ alarms }) => alarms.length > 0).map(({ name, host, alarms }) => [`${name}@${host}`, alarms]),
  );
  return [...byName].flatMap(([name, alarms]) => alarms.map((alarm) => ({ name, ...alarm })));
}

function redundancyOf({ members, pause }: StoreStatus, nodes: readonly NodeView[]): ClusterReport['redundancy'] {
  const voters = members.filter(({ role }) => role === 'voter');
  const voting = nodes.filter(({ state, fault }) => ['leader', 'follower'].includes(state) && fault === undefined);
  const serving = nodes.filter(({ state, condition }) => state === 'serving' && condition === undefined);
  return {
    stores: Math.max(0, voting.length - Math.floor(voters.length / 2) - 1),
    // A paused arbiter reassigns nothing.
    allocs: pause === undefined ? Math.max(0, serving.length - 1) : 0,
  };
}

/** A cluster that has only one node of a role never had redundancy, and gets no warning. */
function redundancyWarnings(redundancy: ClusterReport['redundancy'], nodes: readonly NodeView[]): string[] {
  const stores = nodes.filter(
    ({ role, state }) => role === 'store' && !['learner', 'joining', 'removed'].includes(state),
  );
  const allocs = nodes.filter(({ role, condition }) => role === 'alloc' && condition !== 'removed');
  const isServed = allocs.some(({ state }) => state === 'serving');
  return [
    ...(redundancy?.stores === 0 && stores.length > 1
      ? ['no redundancy: if one more store fails, the quorum is lost']
      : []),
    ...(redundancy?.allocs === 0 && allocs.length > 1 && isServed
      ? ['no redundancy: if one more AllocSvr fails, no other can take over']
      : []),
  ];
}

function warningOf({ name, state, condition, isHeard }: NodeView): string[] {
  if (condition === 'absent' && isHeard) return [`${name} is absent: unless it has just stopped, check its firewall`];
  if (condition === 'absent' && state !== 'stray')
    return [`${name} is absent: start it, or run 'seqctl alloc remove ${name}' if it is permanently gone`];
  if (condition === 'removed')
    return [`${name} was removed, but is still listed: 'seqctl alloc remove ${name}' deletes its entry`];
  if (condition === 'drained' || condition === 'draining')
    return [`${name} is ${condition}: a restart or 'seqctl alloc resume ${name}' ends that`];
  return [];
}

/**
 * Describes each address that several AllocSvrs advertise. It leads to only one of them, which rejects the others'
 * calls.
 */
export function sharedAddressProblems(allocs: readonly { readonly id: string; readonly address: string }[]): string[] {
  const idsByAddress = new Map<string, string[]>();
  for (const { id, address } of allocs) idsByAddress.getOrInsert(address, []).push(id);
  return [...idsByAddress]
    .filter(([, ids]) => ids.length > 1)
    .map(
      ([address, ids]) =>
        `${ids.join(' and ')} advertise the same address, ${address}: ` +
        'give each its own, and put a gateway behind a shared address ' +
        "(if one of them is permanently gone: 'seqctl alloc remove NAME')",
    );
}

/** Without the alarm, only an intermediate has expired that the chain does not need. */
function certificateProblem({ status }: NodeAnswer): string[] {
  if (!status?.alarms.some(({ kind }) => kind === 'CERTIFICATE')) return [];
  const { listen = Infinity, peerListen = Infinity } = status.vitals?.certificateSecondsLeft ?? {};
  return Math.min(listen, peerListen) <= 0 ? [`the certificate of ${status.name} has expired`] : [];
}

function pauseText({ reason, since }: NonNullable<ClusterReport['pause']>): string {
  const details = [since === undefined ? '' : ` since ${since}`, reason === '' ? '' : ` (${reason})`].join('');
  return `the arbiter is paused${details}: the sections of a failed AllocSvr get no new owner`;
}

/** A cluster that was bootstrapped with one store is as its operator wants it, and does not count. */
export function isLoneSurvivor(store: StoreStatus | undefined): boolean {
  return store?.isRecovered === true && store.members.filter(({ role }) => role !== 'learner').length === 1;
}

function stepToOneHistory({ strays }: Split, nodes: readonly NodeView[]): NextStep {
  const names = nodes.filter(({ state }) => state === 'stray').map(({ name }) => name);
  const manual = 'see "Two histories" in docs/operations/monitoring.md';
  // A stray node at no member's address may share its name with a member, so only its host identifies it.
  const hosts = [...new Set(strays.map(({ address }) => bareHostOf(address)))].join(' and ');
  const wrong = hosts === '' ? 'the wrong one' : `the stray one on ${hosts}`;
  return names.length > 0
    ? {
        command: `seqctl cluster can-stop ${names.join(' ')}`,
        why: `before you stop ${names.join(' and ')}; then bring back the former data, or rejoin (${manual})`,
      }
    : {
        command: 'seqctl cluster status --endpoints HOST:PORT',
        why: `for each history, and then remove ${wrong} from all endpoints or stop it (${manual})`,
      };
}

function stepToRightNode(nodes: readonly NodeView[]): NextStep | undefined {
  const node = nodes.find(({ foundName }) => foundName !== undefined);
  return (
    node && { command: START_COMMAND, why: `to run ${node.name} at ${node.address}, instead of ${node.foundName}` }
  );
}

/** The next step if some uids get no numbers, or would get none after a failure. Causes come before their effects. */
function stepToServe(
  leader: StoreStatus | undefined,
  nodes: readonly NodeView[],
  isAllocStarting: boolean,
): NextStep | undefined {
  const down = (role: NodeView['role']): NodeView | undefined =>
    nodes.find((node) => node.role === role && node.state === 'unreachable');
  if (leader === undefined) {
    const hidden = nodes.find(({ isHeard }) => isHeard);
    if (hidden !== undefined) return stepToReach(hidden);
    const store = down('store');
    return store === undefined
      ? { command: 'seqctl member list -o wide', why: 'to see which stores can vote' }
      : {
          command: START_COMMAND,
          why: `to start ${store.name} on its machine (if most stores lost their data: 'seqctl snapshot restore')`,
        };
  }
  if (leader.pause !== undefined)
    return { command: 'seqctl arbiter resume', why: 'once the reason for the pause is over' };
  if (
    !isAllocStarting &&
    !nodes.some(({ role, state, isHeard }) => ['serving', 'noLease'].includes(state) || (role === 'alloc' && isHeard))
  )
    return startStep(down('alloc') ?? { name: 'an AllocSvr' });
  return leader.unassignedCount + (leader.expiredCount ?? 0) > 0
    ? { command: 'seqctl arbiter status', why: 'to see why sections get no owner' }
    : undefined;
}

/** The next step that restores redundancy. Stores come first in `nodes`, so they are repaired first. */
function stepToRepair(leader: StoreStatus | undefined, nodes: readonly NodeView[]): NextStep | undefined {
  const closed = leader?.allocs.find(({ isUnreachable }) => isUnreachable);
  if (closed !== undefined)
    return {
      command: 'seqctl check network',
      why: `after you have opened the ports of ${bareHostOf(closed.address)} in its firewall`,
    };
  for (const node of nodes) {
    const { name, state, address, fault } = node;
    if (state === 'unreachable') return node.isHeard ? stepToReach(node) : startStep(node);
    if (state === 'empty')
      return {
        command: `seqctl member config ${name} --out FILE`,
        why: `unless you can bring back the data of ${name} (see "A dead disk" in docs/operations/recovery.md)`,
      };
    if (state === 'quarantined' || state === 'replaced')
      return { command: `seqctl member replace ${name}`, why: `to let ${name} rejoin with new data` };
    if (fault?.kind === 'diskStalled' || fault?.kind === 'behind')
      return { command: 'seqctl doctor --config FILE', why: `on the machine of ${name}, to test its disk and network` };
    if (state === 'noLease' || fault?.kind === 'disconnected')
      return {
        command: 'seqctl check network',
        why: `on the machine of ${name} (${address}), to see whether it reaches the stores`,
      };
  }
  return isLoneSurvivor(leader)
    ? { command: 'seqctl member config NAME HOST:PORT --out FILE', why: 'to prepare each of two more stores' }
    : undefined;
}

function stepToReach({ name, address, error = '' }: NodeView): NextStep {
  const runs = `because the stores still hear from ${name}`;
  return error.includes('certificate')
    ? { command: 'seqctl doctor --config FILE', why: `on ${bareHostOf(address)} to check its certificate, ${runs}` }
    : { command: 'seqctl check network', why: `after you have opened ${address} in its firewall, ${runs}` };
}

function startStep({ name, role }: { readonly name: string; readonly role?: NodeView['role'] }): NextStep {
  const ifLost = {
    store: ` (if its data is lost: 'seqctl member config ${name} --out FILE')`,
    alloc: ` (if it is permanently gone: 'seqctl alloc remove ${name}')`,
  };
  return {
    command: START_COMMAND,
    why: `to start ${name} on its machine${role === undefined ? '' : ifLost[role]}`,
  };
}

function healthOf(facts: {
  readonly isSplit: boolean;
  readonly isServed: boolean;
  readonly isStoreKnown: boolean;
  readonly problems: readonly string[];
}): ClusterHealth {
  if (facts.isSplit) return 'degraded';
  if (!facts.isServed) return 'unavailable';
  if (!facts.isStoreKnown) return 'unknown';
  return facts.problems.length > 0 ? 'degraded' : 'healthy';
}

function problemOf(node: NodeView, leader: StoreStatus | undefined): string[] {
  const { name, state, error, fault } = node;
  if (state === 'stray') return [];
  if (node.foundName !== undefined) return [mismatchText(node)];
  // A missing leader is reported once, and a new learner is expected to lag.
  if (fault?.kind === 'disconnected' && leader === undefined) return [];
  if (fault?.kind === 'catchingUp' && state === 'learner') return [];
  if (fault !== undefined) return [`${name} ${fault.text}`];
  // The empty store beside this AllocSvr is reported, and its advice to create a cluster would repeat numbers.
  if (error?.includes(NO_CLUSTER)) return [];
  if (state === 'unreachable') return [`${name} does not answer: ${error}`];
  return state === 'noLease' ? [`${name} holds no lease`] : [];
}

type StoreName = Pick<StoreMember, 'id' | 'name' | 'address'> & { readonly role?: string; readonly nodeUuid?: string };
type AllocName = Pick<AllocMember, 'id' | 'address' | 'state' | 'isRemoved'>;

/** Returns the members that the stores report, or those of the routing table if no store responded. */
function storesOf(known: StoreStatus | undefined, listed: readonly StoreName[]): StoreName[] {
  const stores = known === undefined || known.members.length === 0 ? [...listed] : known.members;
  return [...stores].sort((one, other) => one.id - other.id);
}

function allocsOf(known: StoreStatus | undefined, listed: readonly Pick<AllocMember, 'id' | 'address'>[]): AllocName[] {
  const allocs =
    known === undefined ? listed.map(({ id, address }) => ({ id, address, state: 'joined' })) : known.allocs;
  return [...allocs].sort((one, other) => one.id.localeCompare(other.id, 'en', { numeric: true }));
}

function storeRow(member: StoreName, answer: NodeAnswer | undefined, leader: StoreStatus | undefined): NodeView {
  const status = answer?.status;
  const store = status?.role?.$case === 'store' ? status.role.value : undefined;
  const match = leader?.members.find(({ id }) => id === member.id)?.matchIndex ?? 0n;
  const isLeader = leader !== undefined && leader.nodeId === member.id;
  const fault = memberFaultOf(member, answer, leader);
  return {
    ...baseRow({ name: member.name, role: 'store', address: member.address }, status, answer),
    ...(store?.quarantine === undefined ? {} : { error: store.quarantine.reason }),
    state: store === undefined ? 'unreachable' : storeState(member, store, fault),
    ...optional('fault', fault),
    term: store?.term,
    commitIndex: store?.commitIndex,
    appliedIndex: store?.appliedIndex,
    lag: isLeader ? 0n : leader === undefined || match === 0n ? undefined : leader.lastIndex - match,
  };
}

function storeState({ role }: StoreName, store: StoreStatus, fault: StoreFault | undefined): string {
  if (fault?.kind === 'quarantined' || fault?.kind === 'empty' || fault?.kind === 'replaced') return fault.kind;
  return role === 'learner' || role === 'leaving' ? role : store.raftRole;
}

/** Describes a store that is waiting to join or was removed. Such a store does not affect cluster health. */
function nonMemberRow(answer: NodeAnswer): NodeView[] {
  const { address, status } = answer;
  if (status?.role?.$case !== 'store') return [];
  const { standing, term } = status.role.value;
  return [
    {
      ...baseRow({ name: status.name, role: 'store', address }, status, answer),
      state: standing === 'joining' ? 'joining' : 'removed',
      term,
    },
  ];
}

function allocRow(member: AllocName, answer: NodeAnswer | undefined): NodeView {
  const status = answer?.status;
  const alloc = status?.role?.$case === 'alloc' ? status.role.value : undefined;
  const absent = member.state === 'gone' ? 'gone' : 'unreachable';
  const row = baseRow({ name: member.id, role: 'alloc', address: member.address }, status, answer);
  // The stores list it as gone until it registers, which needs a leader.
  if (!member.isRemoved && answer?.error.endsWith(`${member.id} ${IS_STARTING}`))
    return { ...row, error: undefined, state: 'noLease' };
  return {
    ...row,
    state: alloc === undefined ? absent : alloc.isServing ? 'serving' : 'noLease',
    condition: conditionOf(member, alloc?.allocId === member.id && alloc.isServing),
    sections: alloc?.sectionCount,
    ...optional('isActive', alloc?.isActive),
  };
}

/** The stores report an AllocSvr as gone once it has handed off its sections, whether or not it still runs. */
function conditionOf({ state, isRemoved }: AllocName, isServing: boolean): NodeView['condition'] {
  if (isRemoved) return 'removed';
  if (state === 'gone') return isServing ? 'drained' : 'absent';
  return state === 'draining' ? 'draining' : undefined;
}

function baseRow(
  node: Pick<NodeView, 'name' | 'role' | 'address'>,
  status: GetStatusResponse | undefined,
  answer: NodeAnswer | undefined,
) {
  return {
    ...node,
    version: status?.version,
    pid: status?.pid,
    uptimeMs: status === undefined ? undefined : Number(status.uptimeMs),
    error: status === undefined ? (answer?.error ?? 'it was not asked') : undefined,
  };
}
