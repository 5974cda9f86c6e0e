import { budgetOf, isoTime, systemClock } from '../../base/clock.ts';
import { formatAge, formatDuration } from '../../base/duration.ts';
import { refusalOf, SeqError } from '../../base/errors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { programVersion } from '../../daemon/version.ts';
import { reasonFor } from '../../model/audit-reason.ts';
import { NEWEST_LEVEL } from '../../model/cluster-level.ts';
import { type Geometry, sectionCountOf, showGeometry } from '../../model/geometry.ts';
import type { LeaseTerms } from '../../model/lease.ts';
import { showVersion } from '../../model/version.ts';
import { leaseTermsFromWire, versionToWire } from '../../rpc/codec/model.ts';
import { AdminServiceService as Admin, type GetStatusResponse } from '../../rpc/gen/seqsvr/v1/admin.ts';
import type { Version } from '../../rpc/gen/seqsvr/v1/common.ts';
import { PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.ts';
import {
  type ClusterReport,
  type Inspection,
  type NodeView,
  START_COMMAND,
  viewOf,
} from '../../admin/cluster-health.ts';
import { fetchRemovedAllocs } from '../alloc/removal.ts';
import { expiryWarnings } from '../cert/expiry-warnings.ts';
import { defineCommand, defineNoun } from '../command.ts';
import {
  CONNECTION_OPTIONS,
  type ConnectionArgs,
  DRY_RUN,
  parseConnection,
  REASON,
  WAIT_DEFAULT,
  YES,
} from '../connect/connection.ts';
import { exitOfHealth } from '../print/health.ts';
import { inspectHistories } from '../../admin/inspection.ts';
import { withSession, inspect } from '../connect/session.ts';
import { type Format, numberText, type Output, print, printIfMachineReadable } from '../print/output.ts';
import { type TableColumn, renderTable } from '../print/table.ts';
import { ACTIVE_COLUMN } from '../print/placement-rows.ts';
import { findSetProblems, type SetProblem } from '../set/plan.ts';
import { fetchSetReport, setLimitMsOf, surveySets } from '../set/survey.ts';
import type { StoreFinder } from '../../admin/store-finder.ts';
import { confirm, printDryRun, type Streams } from '../print/terminal.ts';
import { WATCH_OPTIONS, watching } from '../connect/watch.ts';
import { clusterCanStop } from './can-stop.ts';
import { clusterCreate, CREATE_WAIT_DEFAULT } from './create.ts';

const LEVEL_ACTIONS = ['raise', 'hold', 'release'] as const;
type LevelAction = (typeof LEVEL_ACTIONS)[number];

/** `seqctl cluster ...` */
export const clusterCommand = defineNoun({
  options: CONNECTION_OPTIONS,
  examples: { '$0 cluster status -o json': 'Print cluster status as JSON' },
  lookAt: 'cluster status',
  seeAlso: ['endpoint status', 'member list', 'alloc list', 'arbiter status'],
  commands: [
    defineCommand({
      usage: 'create',
      summary: `Create a cluster on empty stores, which wait for this (default --timeout ${CREATE_WAIT_DEFAULT})`,
      options: { yes: YES, 'dry-run': DRY_RUN },
      isChange: () => true,
      examples: { '$0 cluster create': 'Run this once, by hand, after the first start; every counter starts at 1' },
      run: (args, streams) =>
        clusterCreate(
          { ...parseConnection(args, CREATE_WAIT_DEFAULT), isConfirmed: args.yes, isDryRun: args['dry-run'] },
          streams,
        ),
    }),
    defineCommand({
      usage: 'status',
      summary: 'Show cluster health and the state of each node',
      options: {
        ...WATCH_OPTIONS,
        'fail-on-expiry': {
          type: 'boolean',
          default: false,
          describe: 'Also exit with 4 if a certificate expires soon',
        },
      },
      examples: { '$0 cluster status': 'Check health (exit code 0 healthy, 4 degraded, 3 unavailable or unknown)' },
      hasIds: true,
      run: (args, streams) =>
        watching(args, streams, async (connection, buffered) =>
          clusterStatus({ ...connection, failsOnExpiry: args['fail-on-expiry'] }, buffered.output),
        ),
    }),
    defineCommand({
      usage: 'can-stop <names..>',
      summary: 'Check whether a node may stop now without harm, and show why not',
      positionals: {
        names: {
          type: 'string',
          array: true,
          demandOption: true,
          describe: 'Stores or AllocSvrs that would stop together',
        },
      },
      options: {
        wait: {
          type: 'boolean',
          default: false,
          describe: `Wait until they may stop (default --timeout ${WAIT_DEFAULT})`,
        },
      },
      repeatable: ['names'],
      examples: {
        '$0 cluster can-stop store-2': 'Check now (exit code 0 yes, 5 no, 3 if no node answers)',
        '$0 cluster can-stop alloc-2 --wait': 'Wait until the previously restarted node is back',
      },
      run(args, streams) {
        const connection = parseConnection(args, args.wait ? WAIT_DEFAULT : undefined);
        return clusterCanStop({ ...connection, names: args.names, waits: args.wait }, streams);
      },
    }),
    defineCommand({
      usage: 'info',
      summary: 'Show the cluster ID, geometry, lease settings and node versions',
      examples: { '$0 cluster info -o yaml': 'Print cluster information as YAML' },
      run: (args, streams) => clusterInfo(parseConnection(args), streams.output),
    }),
    defineCommand({
      usage: 'version',
      summary: 'Show the version of each node',
      examples: { '$0 cluster version': 'Check an upgrade (exit code 4 if versions differ)' },
      hasIds: true,
      run: (args, streams) => clusterVersion(parseConnection(args), streams.output),
    }),
    defineCommand({
      usage: 'level [action]',
      summary:
        'Show, raise or hold the cluster level; a higher level enables data formats that older versions cannot read',
      positionals: {
        action: {
          type: 'string',
          choices: LEVEL_ACTIONS,
          describe: 'Raise the cluster level now, hold it, or release a hold',
        },
      },
      options: { yes: YES, reason: REASON, 'dry-run': DRY_RUN },
      isChange: (args) => args['action'] !== undefined,
      examples: {
        '$0 cluster level': 'Show what each node supports and when the cluster level rises automatically',
        '$0 cluster level raise --yes': 'Finalize an upgrade; downgrading is no longer possible',
      },
      run(args, streams) {
        const flags = {
          action: args.action,
          reason: args.reason,
          isDryRun: args['dry-run'],
          isConfirmed: args.yes,
        };
        return clusterLevel({ ...parseConnection(args), ...flags }, streams);
      },
    }),
  ],
});

const COLUMNS: readonly TableColumn<NodeView>[] = [
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'ROLE', cell: ({ role }) => role },
  { title: 'ADDRESS', cell: ({ address }) => address },
  { title: 'STATE', cell: ({ state, condition }) => (state === 'serving' ? (condition ?? state) : state) },
  { title: 'TERM', cell: ({ term }) => numberText(term) },
  {
    title: 'COMMIT/APPLIED',
    cell: ({ commitIndex, appliedIndex }) => (commitIndex === undefined ? '' : `${commitIndex}/${appliedIndex}`),
  },
  { title: 'LAG', cell: ({ lag }) => numberText(lag) },
  { title: 'SECTIONS', cell: ({ sections }) => numberText(sections) },
  ACTIVE_COLUMN,
  { title: 'PID', cell: ({ pid }) => numberText(pid) },
  { title: 'UPTIME', cell: ({ uptimeMs }) => (uptimeMs === undefined ? '' : formatAge(uptimeMs)) },
  { title: 'VERSION', isWide: true, cell: ({ version }) => version ?? '' },
  { title: 'ERROR', isWide: true, cell: ({ error }) => error ?? '' },
];

/** `seqctl cluster info` prints the cluster's identity and settings. */
async function clusterInfo(args: ConnectionArgs, output: Output): Promise<number> {
  const info = infoOf(await inspect(args));
  print(output, args.output, { kind: 'ClusterInfo', body: info, table: infoText(info) });
  return EXIT.ok;
}

/** `seqctl cluster version` and `seqctl version --server`. Exits with 4 if nodes run different versions. */
export async function clusterVersion(args: ConnectionArgs, output: Output): Promise<number> {
  const versions = versionsOf(await inspect(args), programVersion());
  print(output, args.output, {
    kind: 'ClusterVersion',
    body: versions,
    table: renderTable(VERSION_COLUMNS, versions.nodes, args.output),
  });
  for (const word of versionWarnings(versions)) output.talk(word);
  return versions.isSkewed ? EXIT.unhealthy : EXIT.ok;
}

/**
 * `seqctl cluster status`. Exits with 0 if healthy, 4 if degraded, and 3 if unavailable or unknown. Sets share nothing,
 * so a problem of the set map makes this set degraded only if numbers can repeat.
 */
async function clusterStatus(
  args: ConnectionArgs & { readonly failsOnExpiry: boolean },
  output: Output,
): Promise<number> {
  const leftMs = budgetOf(args.timeoutMs, systemClock);
  const operator = { tls: args.tls, wallMs: systemClock.wallMs() };
  let expiries: string[] = [];
  const report = await withSession(args, async (session) => {
    const options = { pool: session.pool, clock: systemClock };
    const inspection = await inspectHistories(args.endpoints, { ...options, timeoutMs: leftMs() }).catch(
      (error: unknown) => {
        // Nodes close the connection of an expired certificate without giving a reason.
        for (const warning of expiryWarnings([], operator)) output.talk(`warning: ${warning}`);
        throw error;
      },
    );
    expiries = expiryWarnings(inspection.answers, operator);
    const own = viewOf(inspection);
    const leader = own.nodes.find(({ state }) => state === 'leader')?.address;
    if (leader === undefined) return withSetProblems(own, []);
    const finder = session.newFinder({
      endpoints: [leader],
      timeoutMs: Math.min(leftMs(), 2 * setLimitMsOf(leftMs())),
    });
    const [missing, setProblems] = await Promise.all([missingAllocs(finder, leader, own), checkSets(finder, leader)]);
    return withSetProblems({ ...own, warnings: [...own.warnings, ...missing] }, setProblems);
  }).catch((error: unknown) => {
    const body = { ...UNKNOWN_STATUS, problems: [refusalOf(error).message] };
    printIfMachineReadable(output, args.output, { kind: 'ClusterStatus', body });
    throw error;
  });
  const view = { ...report, warnings: [...report.warnings, ...expiries] };
  print(output, args.output, { kind: 'ClusterStatus', body: view, table: tableOf(view, args.output) });
  if (args.failsOnExpiry && expiries.length > 0 && view.health === 'healthy') return EXIT.unhealthy;
  return exitOfHealth(view.health);
}

interface StatusView extends ClusterReport {
  /** The differences between this set's copy of the set map and the sets that it names. */
  readonly setProblems: readonly SetProblem[];
}

/** The status if no node gives one. */
const UNKNOWN_STATUS = {
  clusterId: '',
  health: 'unknown',
  warnings: [],
  setProblems: [],
  alarmCount: 0,
  routingVersion: { generation: 0n, value: 0n },
  nodes: [],
} satisfies Partial<StatusView>;

/** Until it registers, only the policy knows of an AllocSvr with a process of its own. */
async function missingAllocs(finder: StoreFinder, leader: string, { nodes }: ClusterReport): Promise<string[]> {
  const reply = await finder
    .callAt(leader, (channel, options) => channel.call(Placement.getArbiter, {}, options))
    .catch(refusalOf);
  const standbys = reply instanceof SeqError ? [] : (reply.policy?.standbys ?? []);
  const missing = standbys.filter((id) => nodes.every(({ name }) => name !== id));
  const removed = missing.length === 0 ? [] : await fetchRemovedAllocs(finder).catch(refusalOf);
  return missing
    .filter((id) => removed instanceof SeqError || !removed.includes(id))
    .map(
      (id) =>
        `${id} is a standby, but has never registered: check its machine, or list only the other standbys ` +
        "in 'seqctl policy set --standby'",
    );
}

async function checkSets(finder: StoreFinder, leader: string): Promise<SetProblem[]> {
  try {
    // One call settles it for a cluster without a map, even if some of its stores hang.
    const { sets } = await finder.callAt(leader, (channel, options) => channel.call(Placement.getSets, {}, options));
    if (!sets?.version) return [];
    const own = await fetchSetReport(finder);
    return findSetProblems(own, await surveySets(finder, own.map.sets));
  } catch (error) {
    if (!SeqError.is(error)) throw error;
    return [{ set: '', problem: `the set map cannot be checked: ${error.message}`, isUnsafe: false }];
  }
}

function withSetProblems(view: ClusterReport, setProblems: readonly SetProblem[]): StatusView {
  const unsafe = setProblems.filter(({ isUnsafe }) => isUnsafe);
  const set = (unsafe[0] ?? setProblems[0])?.set;
  const step = set
    ? {
        command: `seqctl set add ${set} --seeds HOST:PORT`,
        why: `if set ${set} runs and is the right cluster, to link it again`,
      }
    : undefined;
  if (unsafe.length === 0) return { ...view, next: view.next ?? step, setProblems };
  const problems = [...view.problems, ...unsafe.map(({ problem }) => problem)];
  return { ...view, health: view.health === 'healthy' ? 'degraded' : view.health, problems, next: step, setProblems };
}

function tableOf(view: StatusView, format: Format): string {
  const head = `cluster ${view.clusterId} is ${view.health}, routing version ${showVersion(view.routingVersion)}\n`;
  const alarms = view.alarmCount === 0 ? [] : [`alarms: ${view.alarmCount}; 'seqctl alarm list' shows them`];
  const notices = view.setProblems.filter(({ isUnsafe }) => !isUnsafe).map(({ problem }) => problem);
  const problems = [...view.problems, ...view.warnings.map((warning) => `warning: ${warning}`), ...notices, ...alarms]
    .map((problem) => `  ${problem}\n`)
    .join('');
  const note = view.next?.command === START_COMMAND ? '   # or start its service, which may run two nodes' : '';
  const next = view.next === undefined ? '' : `\nnext, ${view.next.why}:\n  ${view.next.command}${note}\n`;
  return `${head}${problems}\n${renderTable(COLUMNS, view.nodes, format)}${next}`;
}

/** The result of `seqctl cluster info`. Unknown values are `undefined` and omitted from JSON. */
export interface ClusterInfo {
  readonly clusterId: string;
  readonly routingVersion: Version;
  readonly geometry: Geometry;
  readonly sectionCount: number;
  readonly lease: LeaseTerms | undefined;
  readonly storeCount: number;
  readonly allocCount: number;
  /** The nodes, grouped by version. There is more than one group during an upgrade. */
  readonly versions: readonly { readonly version: string; readonly nodes: readonly string[] }[];
}

export function infoOf({ table, answers }: Inspection): ClusterInfo {
  const statuses = answers.flatMap(({ status }) => (status === undefined ? [] : [status]));
  const stores = statuses.flatMap(({ role }) => (role?.$case === 'store' ? [role.value] : []));
  const known = stores
    .filter(({ lease }) => lease !== undefined)
    .sort((one, other) => Number(other.appliedIndex - one.appliedIndex))[0];
  const versions = [...new Set(statuses.map(({ version }) => version))].sort();
  return {
    clusterId: statuses.map(({ clusterId }) => clusterId).find((id) => id !== '') ?? '',
    routingVersion: versionToWire(table.version),
    geometry: table.geometry,
    sectionCount: sectionCountOf(table.geometry),
    lease: known === undefined ? undefined : leaseTermsFromWire(known.lease),
    storeCount: table.stores.length,
    allocCount: table.allocs.length,
    versions: versions.map((version) => ({
      version,
      nodes: statuses.filter((one) => one.version === version).map(({ name }) => name),
    })),
  };
}

export function infoText({
  clusterId,
  routingVersion,
  geometry,
  sectionCount,
  lease,
  storeCount,
  allocCount,
  versions,
}: ClusterInfo): string {
  const facts: readonly (readonly [string, string])[] = [
    ['cluster', clusterId === '' ? '-' : clusterId],
    ['geometry', `${showGeometry(geometry)}, ${sectionCount} sections`],
    ['routing version', showVersion(routingVersion)],
    ['lease', lease === undefined ? 'no store answered' : leaseSummary(lease)],
    ['stores', String(storeCount)],
    ['AllocSvrs', String(allocCount)],
    ...versions.map(({ version, nodes }) => [`version ${version}`, nodes.join(', ')] as const),
  ];
  const width = Math.max(...facts.map(([title]) => title.length));
  return facts.map(([title, value]) => `${title.padEnd(width)}   ${value}\n`).join('');
}

function leaseSummary({ leaseMs, driftPpm, marginMs }: LeaseTerms): string {
  return `${formatDuration(leaseMs)}, clocks off by at most ${driftPpm / 10_000}%, margin ${formatDuration(marginMs)}`;
}

/** The result of `seqctl cluster version` and `version --server`. */
interface ClusterVersions {
  /** The version of this program. */
  readonly version: string;
  /** True if nodes run different versions, as they do during an unfinished upgrade. */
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

const VERSION_COLUMNS: readonly TableColumn<NodeVersion>[] = [
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'ROLE', cell: ({ role }) => role },
  { title: 'VERSION', cell: ({ version }) => version },
];

/** `version` is the version of this program. */
function versionsOf({ answers }: Pick<Inspection, 'answers'>, version: string): ClusterVersions {
  const nodes = answers.flatMap(({ status }) =>
    status === undefined ? [] : [{ name: status.name, role: status.role?.$case ?? '', version: status.version }],
  );
  return {
    version,
    isSkewed: new Set(nodes.map((node) => node.version)).size > 1,
    nodes: nodes.sort(
      (one, other) =>
        other.role.localeCompare(one.role, 'en') || one.name.localeCompare(other.name, 'en', { numeric: true }),
    ),
    silent: answers.flatMap(({ status, address }) => (status === undefined ? [address] : [])),
  };
}

/** Returns warnings about version skew and unresponsive nodes. */
function versionWarnings({ version, isSkewed, nodes, silent }: ClusterVersions): string[] {
  const others = [...new Set(nodes.map((node) => node.version))].filter((one) => one !== version);
  return [
    ...(isSkewed ? ['nodes run different versions: finish the upgrade, stores before AllocSvrs'] : []),
    ...(!isSkewed && others.length > 0
      ? [`this program is ${version}, the nodes run ${others.join()}: they reject commands that they do not support`]
      : []),
    ...(silent.length > 0 ? [`no response from ${silent.join(', ')}`] : []),
  ];
}

/** The result of `seqctl cluster level`. */
interface ClusterLevelView {
  /** The current cluster level. */
  readonly level: number;
  /** The highest cluster level that all responding nodes support. */
  readonly reachable: number;
  /** `undefined` if the cluster level is not held. */
  readonly hold: { readonly reason: string; readonly since: string } | undefined;
  /** `undefined` if no automatic raise is scheduled. */
  readonly risesInMs: number | undefined;
  readonly nodes: readonly LevelNode[];
  /** Addresses of nodes that did not answer. */
  readonly silent: readonly string[];
}

interface LevelNode {
  readonly name: string;
  readonly role: string;
  readonly version: string;
  /** The highest cluster level that the node supports. */
  readonly knownLevel: number;
}

const LEVEL_COLUMNS: readonly TableColumn<LevelNode>[] = [
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'ROLE', cell: ({ role }) => role },
  { title: 'VERSION', cell: ({ version }) => version },
  { title: 'KNOWS LEVEL', cell: ({ knownLevel }) => String(knownLevel) },
];

/** `seqctl cluster level [raise|hold|release]`. Throws INVALID_ARGUMENT if outdated nodes prevent a raise. */
async function clusterLevel(
  args: ConnectionArgs & {
    readonly action: LevelAction | undefined;
    readonly reason: string;
    readonly isDryRun: boolean;
    readonly isConfirmed: boolean;
  },
  streams: Streams,
): Promise<number> {
  const before = levelOf(await inspect(args));
  if (args.action !== undefined && args.isDryRun) {
    return printDryRun(streams, args, {
      command: `cluster level ${args.action}`,
      change: changeOf(before, args.action),
    });
  }
  if (args.action === 'raise') await raiseLevel(args, before, streams);
  if (args.action === 'hold' || args.action === 'release') await holdLevel(args, args.action);
  const view = args.action === undefined ? before : levelOf(await inspect(args));
  print(streams.output, args.output, {
    kind: 'ClusterLevel',
    body: view,
    table: `${levelText(view)}\n${renderTable(LEVEL_COLUMNS, view.nodes, args.output)}`,
  });
  return EXIT.ok;
}

/** Takes the cluster level from the leader, or else from the store with the highest applied index. */
function levelOf({ answers }: Pick<Inspection, 'answers'>): ClusterLevelView {
  const statuses = answers.flatMap(({ status }) => (status === undefined ? [] : [status]));
  const stores = statuses.flatMap(({ role }) => (role?.$case === 'store' ? [role.value] : []));
  const leader = stores.find(({ raftRole }) => raftRole === 'leader');
  const best = leader ?? [...stores].sort((one, other) => Number(other.appliedIndex - one.appliedIndex))[0];
  const held = stores.find(({ levelHold }) => levelHold !== undefined)?.levelHold;
  return {
    level: best?.level ?? 0,
    reachable: Math.min(NEWEST_LEVEL, ...statuses.map(({ knownLevel = 0 }) => knownLevel)),
    hold: held && { reason: held.reason, since: isoTime(Number(held.sinceUnixMs)) },
    risesInMs: leader?.levelRisesInMs === undefined ? undefined : Number(leader.levelRisesInMs),
    nodes: statuses
      .map(nodeOf)
      .sort((one, other) => other.role.localeCompare(one.role, 'en') || one.name.localeCompare(other.name, 'en')),
    silent: answers.flatMap(({ status, address }) => (status === undefined ? [address] : [])),
  };
}

function nodeOf({ name, role, version, knownLevel = 0 }: GetStatusResponse): LevelNode {
  return { name, role: role?.$case ?? '', version, knownLevel };
}

/** Describes the cluster level and what prevents it from rising. */
function levelText(view: ClusterLevelView): string {
  const { level, hold, risesInMs, silent } = view;
  const behind = outdatedNodes(view);
  const lines = [
    `the cluster is at level ${level}${level >= NEWEST_LEVEL ? ', the newest that this program knows' : ''}`,
  ];
  if (hold !== undefined)
    lines.push(`it is held since ${hold.since}: ${hold.reason}; 'seqctl cluster level release' ends that`);
  if (level < NEWEST_LEVEL) {
    if (behind.length > 0)
      lines.push(
        `it stays there while an older program runs on ${behind.join(', ')}; ` +
          'to roll back, restart the nodes with that program',
      );
    else if (hold === undefined)
      lines.push(
        `it rises automatically${risesInMs === undefined ? '' : ` in ${formatAge(risesInMs)}`}, ` +
          `or with 'seqctl cluster level raise'`,
      );
  }
  if (silent.length > 0) lines.push(`no response from ${silent.join(', ')}`);
  return lines.map((line) => `${line}\n`).join('');
}

function outdatedNodes({ nodes }: ClusterLevelView): string[] {
  return nodes.filter(({ knownLevel }) => knownLevel < NEWEST_LEVEL).map(({ name, version }) => `${name} (${version})`);
}

function changeOf(view: ClusterLevelView, action: LevelAction): string {
  if (action === 'hold') return 'the level stays where it is until it is released';
  if (action === 'release')
    return view.hold === undefined ? 'nothing changes: it is not held' : 'the level may rise again';
  const behind = outdatedNodes(view);
  if (view.level >= NEWEST_LEVEL) return `nothing changes: the cluster is at level ${view.level} already`;
  if (behind.length > 0)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `the level stays at ${view.level}: an older program runs on ${behind.join(', ')}`,
    );
  return `the level rises from ${view.level} to ${NEWEST_LEVEL}, and you can no longer roll back to an older program`;
}

async function raiseLevel(
  args: ConnectionArgs & { readonly reason: string; readonly isConfirmed: boolean },
  before: ClusterLevelView,
  streams: Streams,
): Promise<void> {
  if (before.level >= NEWEST_LEVEL) return;
  // Reject an impossible raise before asking for confirmation.
  changeOf(before, 'raise');
  const consequence = 'once the level has risen no older program can join the cluster or open its data';
  await confirm({ consequence, word: 'raise', isConfirmed: args.isConfirmed, flag: '--yes' }, streams);
  await withSession(args, ({ finder }) => {
    const request = { reason: reasonFor('raise the level', args.reason) };
    return finder.callLeader((channel, options) => channel.call(Admin.raiseLevel, request, options));
  });
}

/** Sends the request to every store, so that the hold outlasts a change of the leader. */
async function holdLevel(
  args: ConnectionArgs & { readonly reason: string },
  action: 'hold' | 'release',
): Promise<void> {
  const request = { isOver: action === 'release', reason: reasonFor(`${action} the level`, args.reason) };
  await withSession(args, async ({ finder }) => {
    // A quarantined store reports no level.
    const stores = (await finder.search()).filter(({ store }) => store.quarantine === undefined);
    if (stores.length === 0) throw new SeqError('UNAVAILABLE', 'no healthy store responds', { definite: true });
    for (const { address } of stores)
      await finder.callAt(address, (channel, options) => channel.call(Admin.holdLevel, request, options));
  });
}
