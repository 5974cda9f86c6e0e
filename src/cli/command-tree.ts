import { OPERATIONS } from '../model/operation.js';
import type { Choose, CliCommand } from './command.js';
import type { Streams } from './terminal.js';

/** Everything that the program knows about a top-level command without loading its module. */
export interface Noun {
  readonly summary: string;
  readonly load: () => Promise<(streams: Streams, choose: Choose) => CliCommand>;
  readonly subcommands?: readonly string[];
  /** The subcommands that support `-o id`. The others reject it before they do anything. */
  readonly withIds?: readonly string[];
  /** The command that shows whether a change took effect when its reply was lost. */
  readonly lookAt?: string;
  /** Related commands of other nouns, listed at the end of the help. */
  readonly seeAlso: readonly string[];
}

/** All top-level commands, in the order of the help. Modules load on demand, so `--help` does not wait for gRPC. */
export const NOUNS: Readonly<Record<string, Noun>> = {
  dev: {
    summary: 'Start a local development cluster, one process per node',
    load: async () => (await import('./commands/dev.js')).devCommand,
    seeAlso: ['cluster status', 'seq next'],
  },
  serve: {
    summary: 'Run a durable single node, without a config file',
    load: async () => (await import('./commands/serve.js')).serveCommand,
    seeAlso: ['seq next', 'start'],
  },
  start: {
    summary: 'Run a StoreSvr, an AllocSvr, both, or a gateway',
    load: async () => (await import('./commands/start.js')).startCommand,
    seeAlso: ['dev', 'cluster status'],
  },
  'start-over': {
    summary: 'Let an AllocSvr join a cluster that was bootstrapped again on empty directories',
    load: async () => (await import('./commands/start-over.js')).startOverCommand,
    seeAlso: ['snapshot restore', 'start'],
  },
  init: {
    summary: 'Generate the config files for a new cluster',
    load: async () => (await import('./commands/init.js')).initCommand,
    seeAlso: ['config check', 'start'],
  },
  seq: {
    summary: 'Allocate and read sequence numbers',
    load: async () => (await import('./commands/seq.js')).seqCommand,
    subcommands: [...Object.keys(OPERATIONS), 'next-many', 'tail'],
    seeAlso: ['route show', 'bench'],
  },
  cluster: {
    summary: 'Show cluster status, check whether a node may stop, and manage the cluster level',
    load: async () => (await import('./commands/cluster.js')).clusterCommand,
    subcommands: ['status', 'can-stop', 'info', 'version', 'level'],
    withIds: ['status', 'version'],
    seeAlso: ['endpoint status', 'member list', 'alloc list', 'arbiter status'],
  },
  top: {
    summary: 'Show a live overview of the cluster',
    load: async () => (await import('./commands/top.js')).topCommand,
    seeAlso: ['cluster status', 'arbiter history', 'alarm list'],
  },
  endpoint: {
    summary: 'Check individual nodes',
    load: async () => (await import('./commands/endpoint.js')).endpointCommand,
    subcommands: ['health', 'status', 'hash'],
    withIds: ['health', 'status'],
    seeAlso: ['cluster status', 'member list'],
  },
  route: {
    summary: 'Inspect the routing table',
    load: async () => (await import('./commands/route.js')).routeCommand,
    subcommands: ['show', 'history', 'diff', 'explain'],
    withIds: ['history'],
    seeAlso: ['section list', 'set list'],
  },
  host: {
    summary: 'Add or replace a machine that runs a store and an AllocSvr',
    load: async () => (await import('./commands/host.js')).hostCommand,
    subcommands: ['bundle', 'add'],
    lookAt: 'cluster status',
    seeAlso: ['init', 'member list', 'alloc list'],
  },
  member: {
    summary: 'Manage StoreSvr membership',
    load: async () => (await import('./commands/member.js')).memberCommand,
    subcommands: ['list', 'add', 'promote', 'remove', 'replace', 'update', 'config'],
    withIds: ['list'],
    lookAt: 'member list',
    seeAlso: ['cluster status', 'leader show', 'store recover'],
  },
  leader: {
    summary: 'Show or transfer StoreSvr leadership',
    load: async () => (await import('./commands/leader.js')).leaderCommand,
    subcommands: ['show', 'transfer', 'step-down'],
    withIds: ['show'],
    lookAt: 'member list',
    seeAlso: ['member list'],
  },
  section: {
    summary: 'Manage sections (ranges of uids served by one AllocSvr)',
    load: async () => (await import('./commands/section.js')).sectionCommand,
    subcommands: ['list', 'show', 'move', 'rebalance', 'pin', 'unpin'],
    withIds: ['list'],
    lookAt: 'section list',
    seeAlso: ['alloc list', 'route show', 'arbiter history'],
  },
  alloc: {
    summary: 'List, drain and remove AllocSvrs',
    load: async () => (await import('./commands/alloc.js')).allocCommand,
    subcommands: ['list', 'drain', 'resume', 'remove'],
    withIds: ['list'],
    lookAt: 'alloc list',
    seeAlso: ['section list', 'arbiter status'],
  },
  arbiter: {
    summary: 'Inspect or pause the arbiter, which assigns sections to AllocSvrs',
    load: async () => (await import('./commands/arbiter.js')).arbiterCommand,
    subcommands: ['status', 'history', 'pause', 'resume'],
    lookAt: 'arbiter status',
    seeAlso: ['policy show', 'lease show', 'section list'],
  },
  policy: {
    summary: 'Show or change the section placement policy',
    load: async () => (await import('./commands/policy.js')).policyCommand,
    subcommands: ['show', 'set'],
    lookAt: 'policy show',
    seeAlso: ['arbiter status', 'section rebalance'],
  },
  lease: {
    summary: 'Show or change the AllocSvr lease settings',
    load: async () => (await import('./commands/policy.js')).leaseCommand,
    subcommands: ['show', 'set'],
    lookAt: 'lease show',
    seeAlso: ['arbiter status', 'policy show'],
  },
  keys: {
    summary: 'Show or create the counters for text keys',
    load: async () => (await import('./commands/keys.js')).keysCommand,
    subcommands: ['show', 'enable'],
    lookAt: 'keys show',
    seeAlso: ['seq next', 'route explain', 'cluster level'],
  },
  set: {
    summary: 'Manage sets (clusters that each serve a range of uids)',
    load: async () => (await import('./commands/set.js')).setCommand,
    subcommands: ['list', 'add'],
    withIds: ['list'],
    lookAt: 'set list',
    seeAlso: ['route show'],
  },
  snapshot: {
    summary: 'Back up and restore a cluster',
    load: async () => (await import('./commands/snapshot.js')).snapshotCommand,
    subcommands: ['save', 'status', 'verify', 'restore', 'schedule', 'list'],
    withIds: ['list'],
    seeAlso: ['store recover', 'cluster status'],
  },
  import: {
    summary: 'Advance counters past the numbers issued by another system, and verify the result',
    load: async () => (await import('./commands/import.js')).importCommand,
    lookAt: 'seq current',
    seeAlso: ['seq current', 'section list'],
  },
  store: {
    summary: 'Check or recover StoreSvr data',
    load: async () => (await import('./commands/store.js')).storeCommand,
    subcommands: ['check', 'recover'],
    seeAlso: ['member replace', 'member list'],
  },
  alarm: {
    summary: 'List and disarm alarms',
    load: async () => (await import('./commands/alarm.js')).alarmCommand,
    subcommands: ['list', 'disarm'],
    seeAlso: ['cluster status', 'endpoint hash', 'doctor'],
  },
  cert: {
    summary: 'Create and inspect TLS certificates',
    load: async () => (await import('./commands/cert.js')).certCommand,
    subcommands: ['create-ca', 'create-node', 'create-client', 'renew', 'inspect'],
    seeAlso: ['config check'],
  },
  config: {
    summary: 'Validate node config files and manage contexts',
    load: async () => (await import('./commands/config.js')).configCommand,
    subcommands: [
      'check',
      'join',
      'show',
      'schema',
      'get-contexts',
      'use-context',
      'set-context',
      'delete-context',
      'view',
    ],
    withIds: ['get-contexts'],
    seeAlso: ['cluster info', 'start'],
  },
  completion: {
    summary: 'Print a shell completion script',
    load: async () => (await import('./commands/completion.js')).completionCommand,
    subcommands: ['bash', 'zsh'],
    seeAlso: ['config get-contexts'],
  },
  bench: {
    summary: 'Measure throughput and latency (timed from when each call was due)',
    load: async () => (await import('./commands/bench.js')).benchCommand,
    seeAlso: ['check perf', 'verify'],
  },
  check: {
    summary: 'Check a running cluster or this machine',
    load: async () => (await import('./commands/bench.js')).checkCommand,
    subcommands: ['perf', 'tls', 'fsync', 'clock', 'network'],
    seeAlso: ['bench', 'doctor'],
  },
  doctor: {
    summary: 'Diagnose problems with this machine or a config file',
    load: async () => (await import('./commands/doctor.js')).doctorCommand,
    seeAlso: ['check fsync', 'config check', 'cluster status'],
  },
  debug: {
    summary: 'Collect troubleshooting information from nodes',
    load: async () => (await import('./commands/debug.js')).debugCommand,
    subcommands: ['loglevel', 'show', 'profile', 'heap', 'bundle'],
    lookAt: 'debug loglevel',
    seeAlso: ['doctor', 'cluster status'],
  },
  verify: {
    summary: 'Check a recorded history for duplicate or out-of-order numbers',
    load: async () => (await import('./commands/verify.js')).verifyCommand,
    seeAlso: ['bench'],
  },
  version: {
    summary: 'Print the version of this program or of the cluster nodes',
    load: async () => (await import('./commands/version.js')).versionCommand,
    seeAlso: ['cluster version'],
  },
};

/** The subcommands of each noun. */
export const COMMANDS: Readonly<Record<string, readonly string[]>> = Object.fromEntries(
  Object.entries(NOUNS).map(([name, { subcommands = [] }]) => [name, subcommands]),
);

/** Commands that users of other databases expect, with the reason why each does not exist. */
export const NOT_HERE: Readonly<Record<string, string>> = {
  'alloc lease': "use 'seqctl alloc list' for the time left on each lease, or 'seqctl lease show' for the settings",
  'section split':
    "the section size is fixed when the cluster is created; use 'seqctl section move' to spread the load",
  'store compact': 'the log is compacted automatically, and the state does not grow with use',
  'store quota':
    "the state has a fixed size; 'seqctl alarm list' reports nearly full disks, " +
    "and 'seqctl doctor --config FILE' shows free space",
};

/** Commands that can repeat numbers. Only `--confirm CLUSTER_ID` confirms them, never a script's general --yes. */
export const CONFIRMED_BY_ID: readonly string[] = ['snapshot restore', 'store recover'];

/** The commands that change the cluster at their endpoints, or prepare a node for it. '' is the noun itself. */
export const CHANGING: Readonly<Record<string, readonly string[]>> = {
  seq: ['next', 'next-many', 'advance', 'reserve', 'settle'],
  cluster: ['level raise', 'level hold', 'level release'],
  host: ['bundle', 'add'],
  member: ['add', 'promote', 'remove', 'replace', 'update', 'config'],
  leader: ['transfer', 'step-down'],
  section: ['move', 'rebalance', 'pin', 'unpin'],
  alloc: ['drain', 'resume', 'remove'],
  arbiter: ['pause', 'resume'],
  policy: ['set'],
  lease: ['set'],
  keys: ['enable'],
  set: ['add'],
  alarm: ['disarm'],
  check: ['perf'],
  import: [''],
  bench: [''],
};

/** A noun and its subcommand, such as `['member', 'add']`. Empty for the program itself. */
type CommandPath = readonly string[];

/** Finds the first noun and its subcommand in a command line, which may begin with flags. */
export function pathOf(args: readonly string[]): CommandPath {
  const at = args.findIndex((arg, index) => Object.hasOwn(COMMANDS, arg) && !mayTakeValue(args[index - 1]));
  const group = args[at];
  if (group === undefined) return [];
  const rest = args.slice(at + 1);
  const isCommand = (arg: string): boolean => COMMANDS[group]?.includes(arg) === true;
  // A noun may have boolean flags of its own, so a word after a flag is the subcommand if no other word is.
  const command = rest.find((arg, index) => isCommand(arg) && !mayTakeValue(rest[index - 1])) ?? rest.find(isCommand);
  return command === undefined ? [group] : [group, command];
}

/** Whether the next word may be this flag's value. Before the noun, only the global flags are known to be boolean. */
function mayTakeValue(arg = ''): boolean {
  return /^--?[a-z][^=]*$/i.test(arg) && !/^--(?:help|version|quiet|verbose|debug|yes|no-.+)$/.test(arg);
}

/** Whether the command supports `-o id`. */
export function hasIds([group = '', command = '']: CommandPath): boolean {
  return NOUNS[group]?.withIds?.includes(command) === true;
}

/** Lists the related commands for the end of a help page. */
export function seeAlso([group, command]: CommandPath): string[] {
  if (group === undefined) return ['dev --help', 'seq --help', 'cluster --help'];
  const siblings =
    command === undefined
      ? []
      : (COMMANDS[group] ?? []).filter((other) => other !== command).map((other) => `${group} ${other}`);
  return [...siblings, ...(NOUNS[group]?.seeAlso ?? [])];
}

/** What a team with one node or three machines needs. The main help page lists these first. */
export const EVERYDAY_NOUNS = ['dev', 'serve', 'init', 'seq', 'cluster', 'host', 'snapshot', 'cert', 'config'];
