import { assert } from '../base/assert.ts';
import { messageOf } from '../base/errors.ts';
import { type Located, nameOf, type Noun, subcommandsOf } from './command.ts';

/** What the main help page needs to know about a top-level command, without loading its module. */
interface NounEntry {
  readonly summary: string;
  readonly load: () => Promise<Noun>;
  /** Whether a team with one node or three machines needs it. The main help page lists these first. */
  readonly isEveryday?: boolean;
}

/** All top-level commands, in the order of the help. Modules load on demand, so `--help` does not wait for gRPC. */
export const NOUNS: Readonly<Record<string, NounEntry>> = {
  dev: {
    summary: 'Start a local development cluster, one process per node',
    load: async () => (await import('./dev/command.ts')).devCommand,
    isEveryday: true,
  },
  serve: {
    summary: 'Run a durable single node, without a config file',
    load: async () => (await import('./serve/command.ts')).serveCommand,
    isEveryday: true,
  },
  start: {
    summary: 'Run a StoreSvr, an AllocSvr, both, or a gateway',
    load: async () => (await import('./start/command.ts')).startCommand,
  },
  'start-over': {
    summary: 'Let an AllocSvr join a cluster that was created again on empty directories',
    load: async () => (await import('./start-over/command.ts')).startOverCommand,
  },
  init: {
    summary: 'Generate the config files for a new cluster',
    load: async () => (await import('./init/command.ts')).initCommand,
    isEveryday: true,
  },
  seq: {
    summary: 'Allocate and read sequence numbers',
    load: async () => (await import('./seq/command.ts')).seqCommand,
    isEveryday: true,
  },
  cluster: {
    summary: 'Show cluster status, check whether a node may stop, and manage the cluster level',
    load: async () => (await import('./cluster/command.ts')).clusterCommand,
    isEveryday: true,
  },
  top: {
    summary: 'Show a live overview of the cluster',
    load: async () => (await import('./top/command.ts')).topCommand,
  },
  endpoint: {
    summary: 'Check individual nodes',
    load: async () => (await import('./endpoint/command.ts')).endpointCommand,
  },
  route: {
    summary: 'Inspect the routing table',
    load: async () => (await import('./route/command.ts')).routeCommand,
  },
  host: {
    summary: 'Add or replace a machine that runs a store and an AllocSvr',
    load: async () => (await import('./host/command.ts')).hostCommand,
    isEveryday: true,
  },
  member: {
    summary: 'Manage StoreSvr membership',
    load: async () => (await import('./member/command.ts')).memberCommand,
  },
  leader: {
    summary: 'Show or transfer StoreSvr leadership',
    load: async () => (await import('./leader/command.ts')).leaderCommand,
  },
  section: {
    summary: 'Manage sections (ranges of uids served by one AllocSvr)',
    load: async () => (await import('./section/command.ts')).sectionCommand,
  },
  alloc: {
    summary: 'List, drain and remove AllocSvrs',
    load: async () => (await import('./alloc/command.ts')).allocCommand,
  },
  arbiter: {
    summary: 'Inspect or pause the arbiter, which assigns sections to AllocSvrs',
    load: async () => (await import('./arbiter/command.ts')).arbiterCommand,
  },
  policy: {
    summary: 'Show or change the section placement policy',
    load: async () => (await import('./policy/command.ts')).policyCommand,
  },
  lease: {
    summary: 'Show or change the AllocSvr lease settings',
    load: async () => (await import('./lease/command.ts')).leaseCommand,
  },
  keys: {
    summary: 'Show or create the counters for text keys',
    load: async () => (await import('./keys/command.ts')).keysCommand,
  },
  set: {
    summary: 'Manage sets (clusters that each serve a range of uids)',
    load: async () => (await import('./set/command.ts')).setCommand,
  },
  snapshot: {
    summary: 'Back up and restore a cluster',
    load: async () => (await import('./snapshot/command.ts')).snapshotCommand,
    isEveryday: true,
  },
  import: {
    summary: 'Advance counters past the numbers issued by another system, and verify the result',
    load: async () => (await import('./import/command.ts')).importCommand,
  },
  mark: {
    summary: "Print a migration that installs the mark in your application's database",
    load: async () => (await import('./mark/command.ts')).markCommand,
  },
  store: {
    summary: 'Check or recover StoreSvr data',
    load: async () => (await import('./store/command.ts')).storeCommand,
  },
  alarm: {
    summary: 'List and disarm alarms',
    load: async () => (await import('./alarm/command.ts')).alarmCommand,
  },
  cert: {
    summary: 'Create and inspect TLS certificates',
    load: async () => (await import('./cert/command.ts')).certCommand,
    isEveryday: true,
  },
  config: {
    summary: 'Validate node config files and manage contexts',
    load: async () => (await import('./config/command.ts')).configCommand,
    isEveryday: true,
  },
  completion: {
    summary: 'Print a shell completion script',
    load: async () => (await import('./completion/command.ts')).completionCommand,
  },
  bench: {
    summary: 'Measure throughput, and latency from the time at which each call was scheduled',
    load: async () => (await import('./bench/command.ts')).benchCommand,
  },
  check: {
    summary: 'Check a running cluster or this machine',
    load: async () => (await import('./bench/command.ts')).checkCommand,
  },
  doctor: {
    summary: 'Diagnose problems with this machine or a config file',
    load: async () => (await import('./doctor/command.ts')).doctorCommand,
  },
  debug: {
    summary: 'Collect troubleshooting information from nodes',
    load: async () => (await import('./debug/command.ts')).debugCommand,
  },
  verify: {
    summary: 'Check a recording of calls for duplicate or out-of-order numbers',
    load: async () => (await import('./verify/command.ts')).verifyCommand,
  },
  version: {
    summary: 'Print the version of this program or of the cluster nodes',
    load: async () => (await import('./version/command.ts')).versionCommand,
  },
};

/** The module of a command failed to load: a broken installation, not a usage error. */
export class LoadError extends Error {}

/** Finds the first noun and its subcommand in a command line, which may begin with flags. Throws a LoadError. */
export async function locate(args: readonly string[]): Promise<Located> {
  const at = indexOfNoun(args);
  const word = args[at];
  if (word === undefined) return { path: [] };
  const noun = await loadNoun(word);
  const rest = args.slice(at + 1);
  const named = rest.map((arg) => noun.commands?.find((command) => nameOf(command) === arg));
  // A noun may have boolean flags of its own, so a word after a flag is the subcommand if no other word is.
  const command = named.find((each, index) => each && !mayTakeValue(rest[index - 1])) ?? named.find(Boolean);
  return command === undefined ? { path: [word], noun } : { path: [word, nameOf(command)], noun, command };
}

/** Returns -1 if the command line has no noun. */
export function indexOfNoun(args: readonly string[]): number {
  return args.findIndex((arg, index) => Object.hasOwn(NOUNS, arg) && !mayTakeValue(args[index - 1]));
}

/** Loads the definition of a word in NOUNS. Throws a LoadError. */
export async function loadNoun(word: string): Promise<Noun> {
  const entry = NOUNS[word];
  assert(entry !== undefined, 'only a known noun is loaded');
  return entry.load().catch((cause: unknown) => {
    throw new LoadError(`cannot load the ${word} command: ${messageOf(cause)}`, { cause });
  });
}

/** Lists the related commands for the end of a help page. */
export function seeAlso({ path: [word, name], noun }: Located): string[] {
  if (noun === undefined) return ['dev --help', 'seq --help', 'cluster --help'];
  const siblings = name === undefined ? [] : subcommandsOf(noun).filter((other) => other !== name);
  return [...siblings.map((other) => `${word} ${other}`), ...noun.seeAlso];
}

/** Whether the next word may be this flag's value. Before the noun, only the global flags are known to be boolean. */
function mayTakeValue(arg = ''): boolean {
  return /^--?[a-z][^=]*$/i.test(arg) && !/^--(?:help|version|quiet|verbose|debug|yes|no-.+)$/.test(arg);
}
