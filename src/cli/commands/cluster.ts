import type { Argv } from 'yargs';
import { systemClock } from '../../base/clock.js';
import { formatAge, formatDuration } from '../../base/duration.js';
import { EXIT } from '../../daemon/exit.js';
import { programVersion } from '../../daemon/version.js';
import { type Geometry, showGeometry } from '../../model/geometry.js';
import type { LeaseTerms } from '../../model/lease.js';
import { showVersion } from '../../model/version.js';
import { ChannelPool } from '../../rpc/client/channel-pool.js';
import { leaseTermsFromWire, versionToWire } from '../../rpc/codec/model.js';
import type { AllocMember, GetStatusResponse, StoreMember, StoreStatus } from '../../rpc/gen/seqsvr/v1/admin.js';
import type { Version } from '../../rpc/gen/seqsvr/v1/common.js';
import { quietGrpc } from '../../rpc/server/server.js';
import { asLeaf, type Choose, needOf } from '../command-tree.js';
import { CONNECTION_OPTIONS, type ConnectionArgs, DRY_RUN, parseConnection, REASON, YES } from '../connection.js';
import { wireOf } from '../dial.js';
import { inspectCluster, type Inspection, knock, type NodeAnswer, requireTold } from '../inspect.js';
import { type Column, type Format, type Output, print, renderTable } from '../output.js';
import type { Voices } from '../terminal.js';
import { WATCH_OPTIONS, watching } from '../watch.js';
import { exitOfHealth, type Health } from './endpoint.js';

/** What `seqctl cluster level` can do. */
const LEVEL_ACTIONS = ['raise', 'hold', 'release'] as const;
export type LevelAction = (typeof LEVEL_ACTIONS)[number];

/** `seqctl cluster ...` */
export function addCluster(program: Argv, voices: Voices, choose: Choose): void {
  program.command('cluster', 'look at the whole cluster', (group) =>
    group
      .options(CONNECTION_OPTIONS)
      .demandCommand(1, needOf('cluster'))
      .command(
        'status',
        'every node, and one word for all: healthy, degraded, unavailable or unknown',
        (leaf) => asLeaf(leaf).options(WATCH_OPTIONS).example('$0 cluster status', 'exit code 0 healthy, 4 degraded, 3 unavailable or unknown'),
        (args) => choose(watching(args, voices, async (connection, shown) => clusterStatus(connection, shown.output))),
      )
      .command(
        'info',
        'what it is: its id, its uids and sections, its lease, the versions of its nodes',
        (leaf) => asLeaf(leaf).example('$0 cluster info -o yaml', 'for a program, or a report'),
        (args) => choose(async () => clusterInfo(parseConnection(args), voices.output)),
      )
      .command(
        'version',
        'which version each node runs, and whether they differ',
        (leaf) => asLeaf(leaf).example('$0 cluster version', 'exit code 4 while an upgrade is not finished'),
        (args) => choose(async () => clusterVersion(parseConnection(args), voices.output)),
      )
      .command(
        'level [action]',
        'what the cluster may write that older programs cannot read; raise it after an upgrade, or hold it',
        (leaf) =>
          asLeaf(leaf)
            .positional('action', { type: 'string', choices: LEVEL_ACTIONS, describe: 'raise it now, hold it where it is, or release it' })
            .options({ yes: YES, reason: REASON, 'dry-run': DRY_RUN })
            .example('$0 cluster level', 'who knows which level, and when it rises by itself')
            .example('$0 cluster level raise --yes', 'the upgrade is done: from here on there is no way back to the older program'),
        (args) =>
          choose(async () => {
            const flags = { action: args.action, reason: args.reason, isDryRun: args['dry-run'], isConfirmed: args.yes };
            return (await import('./cluster-level.js')).clusterLevel({ ...parseConnection(args), ...flags }, voices);
          }),
      )
      .example('$0 cluster status -o json', 'the same for a program'),
  );
}

const COLUMNS: readonly Column<NodeView>[] = [
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'ROLE', cell: ({ role }) => role },
  { title: 'ADDRESS', cell: ({ address }) => address },
  { title: 'STATE', cell: ({ state }) => state },
  { title: 'TERM', cell: ({ term }) => textOf(term) },
  { title: 'COMMIT/APPLIED', cell: ({ commitIndex, appliedIndex }) => (commitIndex === undefined ? '' : `${commitIndex}/${appliedIndex}`) },
  { title: 'LAG', cell: ({ lag }) => textOf(lag) },
  { title: 'SECTIONS', cell: ({ sections }) => textOf(sections) },
  { title: 'PID', cell: ({ pid }) => textOf(pid) },
  { title: 'UPTIME', cell: ({ uptimeMs }) => (uptimeMs === undefined ? '' : formatAge(uptimeMs)) },
  { title: 'VERSION', isWide: true, cell: ({ version }) => version ?? '' },
  { title: 'ERROR', isWide: true, cell: ({ error }) => error ?? '' },
];

/** `seqctl cluster info`: what it is, rather than how it is. */
export async function clusterInfo(args: ConnectionArgs, output: Output): Promise<number> {
  const info = infoOf(await inspect(args));
  print(output, args.output, { kind: 'ClusterInfo', body: info, table: infoText(info) });
  return EXIT.ok;
}

/** `seqctl cluster version` and `seqctl version --server`: exit code 4 when nodes run different versions. */
export async function clusterVersion(args: ConnectionArgs, output: Output): Promise<number> {
  const versions = versionsOf(await inspect(args), programVersion());
  print(output, args.output, { kind: 'ClusterVersion', body: versions, table: renderTable(VERSION_COLUMNS, versions.nodes, args.output) });
  for (const word of versionWords(versions)) output.talk(word);
  return versions.isSkewed ? EXIT.unhealthy : EXIT.ok;
}

/** `seqctl cluster status`: exit 0 only when the cluster is healthy, 4 when it is degraded, 3 when it does not serve or nobody knows. */
export async function clusterStatus(args: ConnectionArgs, output: Output): Promise<number> {
  const view = viewOf(await inspect(args));
  print(output, args.output, { kind: 'ClusterStatus', body: view, table: tableOf(view, args.output) });
  return exitOfHealth(view.health);
}

/** Every node's own answer. Throws UNAVAILABLE, or what a node said when its caller may not ask. */
export async function inspect(args: ConnectionArgs): Promise<Inspection> {
  const { endpoints, timeoutMs } = args;
  quietGrpc();
  await knock(args, systemClock);
  const pool = new ChannelPool({ clock: systemClock, wire: wireOf(args) });
  try {
    return requireTold(await inspectCluster(endpoints, { pool, clock: systemClock, timeoutMs }));
  } finally {
    pool.close();
  }
}

function tableOf(view: ClusterView, format: Format): string {
  const head = `cluster ${view.clusterId} is ${view.health}, routing version ${showVersion(view.routingVersion)}\n`;
  const alarms = view.alarmCount === 0 ? [] : [`alarms: ${view.alarmCount}; 'seqctl alarm list' shows them`];
  const problems = [...view.problems, ...alarms].map((problem) => `  ${problem}\n`).join('');
  return `${head}${problems}\n${renderTable(COLUMNS, view.nodes, format)}`;
}

function textOf(value: bigint | number | undefined): string {
  return value === undefined ? '' : String(value);
}

/** What a cluster is: `seqctl cluster info`. What nobody could say is undefined, and absent in JSON. */
export interface ClusterInfo {
  readonly clusterId: string;
  readonly routingVersion: Version;
  readonly geometry: Geometry;
  readonly sectionCount: number;
  readonly lease: LeaseTerms | undefined;
  readonly storeCount: number;
  readonly allocCount: number;
  /** Versions of the program that nodes run, each with the nodes. More than one: an upgrade is under way. */
  readonly versions: readonly { readonly version: string; readonly nodes: readonly string[] }[];
}

/** Pure. */
export function infoOf({ table, answers }: Inspection): ClusterInfo {
  const statuses = answers.flatMap(({ status }) => (status === undefined ? [] : [status]));
  const stores = statuses.flatMap(({ role }) => (role?.$case === 'store' ? [role.value] : []));
  const known = stores.filter(({ lease }) => lease !== undefined).sort((one, other) => Number(other.appliedIndex - one.appliedIndex))[0];
  const versions = [...new Set(statuses.map(({ version }) => version))].sort();
  return {
    clusterId: statuses.map(({ clusterId }) => clusterId).find((id) => id !== '') ?? '',
    routingVersion: versionToWire(table.version),
    geometry: table.geometry,
    sectionCount: table.runs.reduce((sum, { sectionCount }) => sum + sectionCount, 0),
    lease: known === undefined ? undefined : leaseTermsFromWire(known.lease),
    storeCount: table.stores.length,
    allocCount: table.allocs.length,
    versions: versions.map((version) => ({ version, nodes: statuses.filter((one) => one.version === version).map(({ name }) => name) })),
  };
}

/** One fact a line. Pure. */
export function infoText({ clusterId, routingVersion, geometry, sectionCount, lease, storeCount, allocCount, versions }: ClusterInfo): string {
  const facts: readonly (readonly [string, string])[] = [
    ['cluster', clusterId === '' ? '-' : clusterId],
    ['geometry', `${showGeometry(geometry)}, ${sectionCount} sections`],
    ['routing version', showVersion(routingVersion)],
    ['lease', lease === undefined ? 'no store answered' : leaseWords(lease)],
    ['stores', String(storeCount)],
    ['AllocSvrs', String(allocCount)],
    ...versions.map(({ version, nodes }) => [`version ${version}`, nodes.join(', ')] as const),
  ];
  const width = Math.max(...facts.map(([title]) => title.length));
  return facts.map(([title, value]) => `${title.padEnd(width)}   ${value}\n`).join('');
}

function leaseWords({ leaseMs, driftPpm, marginMs }: LeaseTerms): string {
  return `${formatDuration(leaseMs)}, clocks off by at most ${driftPpm / 10_000}%, margin ${formatDuration(marginMs)}`;
}

/** Which version of the program each node runs: `seqctl cluster version`, and `version --server`. */
export interface ClusterVersions {
  /** Of the program that asks. */
  readonly version: string;
  /** Nodes run different versions: an upgrade is under way, or was not finished. */
  readonly isSkewed: boolean;
  readonly nodes: readonly NodeVersion[];
  /** Addresses of nodes that did not answer. */
  readonly silent: readonly string[];
}

interface NodeVersion {
  readonly name: string;
  readonly role: string;
  readonly version: string;
}

export const VERSION_COLUMNS: readonly Column<NodeVersion>[] = [
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'ROLE', cell: ({ role }) => role },
  { title: 'VERSION', cell: ({ version }) => version },
];

/** Pure. `version`: that of the program that asks. */
export function versionsOf({ answers }: Pick<Inspection, 'answers'>, version: string): ClusterVersions {
  const nodes = answers.flatMap(({ status }) =>
    status === undefined ? [] : [{ name: status.name, role: status.role?.$case ?? '', version: status.version }],
  );
  return {
    version,
    isSkewed: new Set(nodes.map((node) => node.version)).size > 1,
    nodes: nodes.sort((one, other) => other.role.localeCompare(one.role, 'en') || one.name.localeCompare(other.name, 'en', { numeric: true })),
    silent: answers.flatMap(({ status, address }) => (status === undefined ? [address] : [])),
  };
}

/** What there is to say of them, a sentence each. Pure. */
export function versionWords({ version, isSkewed, nodes, silent }: ClusterVersions): string[] {
  const others = [...new Set(nodes.map((node) => node.version))].filter((one) => one !== version);
  return [
    ...(isSkewed ? ['nodes run different versions: finish the upgrade, stores before AllocSvrs'] : []),
    ...(!isSkewed && others.length > 0
      ? [`this program is ${version}, the nodes run ${others.join()}: commands that are new to them are refused`]
      : []),
    ...(silent.length > 0 ? [`no word from ${silent.join(', ')}`] : []),
  ];
}

/**
 * healthy: everything answers and every section has an owner that serves.
 * degraded: numbers are handed out, but something is down, behind, or without an owner.
 * unavailable: no AllocSvr serves.
 * unknown: AllocSvrs serve, but no store answered, so nobody can say if maxSeq can still be raised.
 */
export type ClusterHealth = Health;

/** One line of `seqctl cluster status`. What does not apply or is not known is undefined, and absent in JSON. */
export interface NodeView {
  readonly name: string;
  readonly role: 'store' | 'alloc';
  readonly address: string;
  /**
   * A store's Raft role, or 'learner', 'leaving', 'quarantined', 'replaced' (another data directory answers for it), and of
   * stores that are no members 'joining' and 'removed'; an AllocSvr's 'serving', 'noLease' or 'gone'; 'unreachable'.
   */
  readonly state: string;
  readonly term?: bigint | undefined;
  readonly commitIndex?: bigint | undefined;
  readonly appliedIndex?: bigint | undefined;
  /** How many entries a store is behind the leader, as the leader knows it. */
  readonly lag?: bigint | undefined;
  /** How many sections an AllocSvr owns. */
  readonly sections?: number | undefined;
  readonly version: string | undefined;
  readonly pid: number | undefined;
  readonly uptimeMs: number | undefined;
  /** Why it did not answer, or is quarantined. */
  readonly error: string | undefined;
}

export interface ClusterView {
  readonly clusterId: string;
  readonly health: ClusterHealth;
  /** One sentence for each thing that is not as it should be. */
  readonly problems: readonly string[];
  /** What nodes want somebody to look at; none of it makes a cluster unhealthy by itself. */
  readonly alarmCount: number;
  readonly routingVersion: Version;
  readonly nodes: readonly NodeView[];
}

/** What an inspection shows, as lines and one word. Pure. */
export function viewOf({ table, answers }: Inspection): ClusterView {
  const byAddress = new Map(answers.map((answer) => [answer.address, answer]));
  const stores = answers.flatMap(({ status }) => (status?.role?.$case === 'store' ? [status.role.value] : []));
  // Two may claim to lead for a moment: the higher term is the true one.
  const leader = stores.filter(({ raftRole }) => raftRole === 'leader').sort((one, other) => Number(other.term - one.term))[0];
  // A quarantined one or a joiner knows nothing of the cluster.
  const informed = stores.filter(({ quarantine, standing }) => quarantine === undefined && standing !== 'joining');
  const known = leader ?? informed.sort((one, other) => Number(other.appliedIndex - one.appliedIndex))[0];

  const members = storesOf(known, table.stores);
  const storeLines = members.map((member) => storeLine(member, byAddress.get(member.address), leader));
  storeLines.push(...answers.filter(({ address }) => members.every((member) => member.address !== address)).flatMap(strangerLine));
  const allocLines = allocsOf(known, table.allocs).map((member) => allocLine(member, byAddress.get(member.address)));
  const nodes = [...storeLines, ...allocLines];
  const problems = [
    ...(leader === undefined ? ['no store leads: maxSeq cannot be raised and leases cannot be renewed'] : []),
    ...(known !== undefined && known.unassignedCount > 0 ? [`${known.unassignedCount} of ${known.sectionCount} sections have no owner`] : []),
    ...nodes.flatMap(problemOf),
  ];
  return {
    clusterId: answers.map(({ status }) => status?.clusterId ?? '').find((id) => id !== '') ?? '',
    health: healthOf({ isServed: allocLines.some(({ state }) => state === 'serving'), isStoreKnown: known !== undefined, problems }),
    problems,
    alarmCount: answers.reduce((sum, { status }) => sum + (status?.alarms.length ?? 0), 0),
    routingVersion: versionToWire(table.version),
    nodes,
  };
}

function healthOf(facts: { readonly isServed: boolean; readonly isStoreKnown: boolean; readonly problems: readonly string[] }): ClusterHealth {
  if (!facts.isServed) return 'unavailable';
  if (!facts.isStoreKnown) return 'unknown';
  return facts.problems.length > 0 ? 'degraded' : 'healthy';
}

function problemOf(node: NodeView): string[] {
  if (node.state === 'unreachable') return [`${node.name} does not answer: ${node.error}`];
  if (node.state === 'quarantined') return [`${node.name} is quarantined: ${node.error}`];
  if (node.state === 'replaced') return [`another data directory answers in the place of ${node.name}: see 'seqctl member replace'`];
  if (node.state === 'noLease') return [`${node.name} holds no lease`];
  return [];
}

type StoreName = Pick<StoreMember, 'id' | 'name' | 'address'> & { readonly role?: string; readonly nodeUuid?: string };
type AllocName = Pick<AllocMember, 'id' | 'address' | 'state'>;

/** The stores' own list, or the table's when no store answered. */
function storesOf(known: StoreStatus | undefined, listed: readonly StoreName[]): StoreName[] {
  const stores = known === undefined || known.members.length === 0 ? [...listed] : known.members;
  return [...stores].sort((one, other) => one.id - other.id);
}

function allocsOf(known: StoreStatus | undefined, listed: readonly Pick<AllocMember, 'id' | 'address'>[]): AllocName[] {
  const allocs = known === undefined ? listed.map(({ id, address }) => ({ id, address, state: 'joined' })) : known.allocs;
  return [...allocs].sort((one, other) => one.id.localeCompare(other.id, 'en', { numeric: true }));
}

function storeLine(member: StoreName, answer: NodeAnswer | undefined, leader: StoreStatus | undefined): NodeView {
  const status = answer?.status;
  const store = status?.role?.$case === 'store' ? status.role.value : undefined;
  const match = leader?.members.find(({ id }) => id === member.id)?.matchIndex ?? 0n;
  const isLeader = leader !== undefined && leader.nodeId === member.id;
  return {
    ...lineOf({ name: member.name, role: 'store', address: member.address }, status, answer),
    ...(store?.quarantine === undefined ? {} : { error: store.quarantine.reason }),
    state: store === undefined ? 'unreachable' : storeState(member, store),
    term: store?.term,
    commitIndex: store?.commitIndex,
    appliedIndex: store?.appliedIndex,
    lag: isLeader ? 0n : leader === undefined || match === 0n ? undefined : leader.lastIndex - match,
  };
}

function storeState({ role, nodeUuid }: StoreName, store: StoreStatus): string {
  if (store.quarantine !== undefined) return 'quarantined';
  if (nodeUuid !== undefined && nodeUuid !== '' && store.nodeUuid !== nodeUuid) return 'replaced';
  return role === 'learner' || role === 'leaving' ? role : store.raftRole;
}

/** A store that answers and is no member: it waits to be added, or was taken out. No problem of the cluster's. */
function strangerLine(answer: NodeAnswer): NodeView[] {
  const { address, status } = answer;
  if (status?.role?.$case !== 'store') return [];
  const { standing, term } = status.role.value;
  return [{ ...lineOf({ name: status.name, role: 'store', address }, status, answer), state: standing === 'joining' ? 'joining' : 'removed', term }];
}

function allocLine(member: AllocName, answer: NodeAnswer | undefined): NodeView {
  const status = answer?.status;
  const alloc = status?.role?.$case === 'alloc' ? status.role.value : undefined;
  const absent = member.state === 'gone' ? 'gone' : 'unreachable';
  return {
    ...lineOf({ name: member.id, role: 'alloc', address: member.address }, status, answer),
    state: alloc === undefined ? absent : alloc.isServing ? 'serving' : 'noLease',
    sections: alloc?.sectionCount,
  };
}

function lineOf(node: Pick<NodeView, 'name' | 'role' | 'address'>, status: GetStatusResponse | undefined, answer: NodeAnswer | undefined) {
  return {
    ...node,
    version: status?.version,
    pid: status?.pid,
    uptimeMs: status === undefined ? undefined : Number(status.uptimeMs),
    error: status === undefined ? (answer?.error ?? 'it was not asked') : undefined,
  };
}
