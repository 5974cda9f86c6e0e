import type { Argv } from 'yargs';

/** Commands are only chosen while the line is parsed, and run after: so a usage error is never mistaken for a failure. */
export type Choose = (run: () => Promise<number>) => void;

/** Every command, with the commands below it. */
export const COMMANDS: Readonly<Record<string, readonly string[]>> = {
  dev: [],
  start: [],
  init: [],
  seq: ['next', 'current', 'tail'],
  cluster: ['status', 'info', 'version', 'level'],
  endpoint: ['health', 'status', 'hash'],
  route: ['show', 'history', 'diff', 'explain'],
  member: ['list', 'add', 'promote', 'remove', 'replace', 'update'],
  leader: ['show', 'transfer', 'step-down'],
  section: ['list', 'show', 'move', 'rebalance', 'pin', 'unpin'],
  alloc: ['list', 'drain', 'resume', 'remove'],
  arbiter: ['status', 'history', 'pause', 'resume'],
  policy: ['show', 'set'],
  lease: ['show', 'set'],
  set: ['list', 'add'],
  snapshot: ['save', 'status', 'verify', 'restore', 'schedule', 'list'],
  import: [],
  store: ['check', 'recover'],
  alarm: ['list', 'disarm'],
  cert: ['create-ca', 'create-node', 'create-client', 'inspect'],
  config: ['check', 'show', 'schema', 'get-contexts', 'use-context', 'set-context', 'delete-context', 'view'],
  completion: ['bash', 'zsh'],
  bench: [],
  check: ['perf', 'tls', 'fsync', 'clock', 'network'],
  doctor: [],
  debug: ['loglevel', 'show', 'profile', 'heap', 'bundle'],
  verify: [],
  version: [],
};

/** What people look for who know other databases, and why it is not here. */
export const NOT_HERE: Readonly<Record<string, string>> = {
  'alloc lease': "'seqctl alloc list' has what is left of each lease, 'seqctl lease show' what all of them are",
  'store compact': 'the log drops by itself what every member has, and the state does not grow with its use',
  'store quota':
    "the state has one size for ever; 'seqctl alarm list' says when a disk is nearly full, 'seqctl doctor --config FILE' how much room it has",
};

/** A command, from its group on: `['member', 'add']`. Empty: the program itself. */
export type CommandPath = readonly string[];

/** Where to read on after the help of a group or of one of its commands, besides the others of that group. */
const SEE_ALSO: Readonly<Record<string, readonly string[]>> = {
  dev: ['cluster status', 'seq next'],
  start: ['dev', 'cluster status'],
  init: ['config check', 'start'],
  seq: ['route show', 'bench'],
  cluster: ['endpoint status', 'member list', 'alloc list', 'arbiter status'],
  endpoint: ['cluster status', 'member list'],
  route: ['section list', 'set list'],
  member: ['cluster status', 'leader show', 'store recover'],
  leader: ['member list'],
  section: ['alloc list', 'route show', 'arbiter history'],
  alloc: ['section list', 'arbiter status'],
  arbiter: ['policy show', 'lease show', 'section list'],
  policy: ['arbiter status', 'section rebalance'],
  lease: ['arbiter status', 'policy show'],
  set: ['route show'],
  snapshot: ['store recover', 'cluster status'],
  import: ['seq current', 'section list'],
  store: ['member replace', 'member list'],
  alarm: ['cluster status', 'endpoint hash', 'doctor'],
  cert: ['config check'],
  config: ['cluster info', 'start'],
  completion: ['config get-contexts'],
  bench: ['check perf', 'verify'],
  check: ['bench', 'doctor'],
  debug: ['doctor', 'cluster status'],
  doctor: ['check fsync', 'config check', 'cluster status'],
  verify: ['bench'],
  version: ['cluster version'],
};

/** What a help page names at its end. Never empty, and never the page itself. */
export function seeAlso([group, command]: CommandPath): string[] {
  if (group === undefined) return ['dev --help', 'seq --help', 'cluster --help'];
  const siblings = command === undefined ? [] : (COMMANDS[group] ?? []).filter((other) => other !== command).map((other) => `${group} ${other}`);
  const further = [...siblings, ...(SEE_ALSO[group] ?? [])];
  return further.length > 0 ? further : ['--help'];
}

/** A word too many for a command that has none below it is an argument, not a command. */
export function asLeaf<Options>(command: Argv<Options>): Argv<Options> {
  return command.strictCommands(false);
}

export function needOf(group: string): string {
  return `${group} needs a command: ${(COMMANDS[group] ?? []).join(' or ')}`;
}

/** The longest line of a help page, in characters. */
export const LINE_WIDTH_MAX = 120;

/** From what a reader wants first to what is the same on every page. Titles that are not listed go where '' is. */
const ORDER = ['Examples:', 'Commands:', 'Positionals:', 'Options:', '', 'Connection:', 'Output:', 'General:'];

/** A help page of yargs with its parts in the order of ORDER, and where to read on at its end. Pure. */
export function helpPage(text: string, { name, path }: { readonly name: string; readonly path: CommandPath }): string {
  const parts = text.trimEnd().split('\n\n');
  const isTitled = (part: string): boolean => /^[A-Z][A-Za-z ]*:\n/.test(part);
  const first = parts.findIndex(isTitled);
  const last = parts.findLastIndex(isTitled);
  const titled = parts.slice(first, last + 1).sort((one, other) => rankOf(one) - rankOf(other));
  const further = seeAlso(path).map((command) => `${name} ${command}`);
  return `${[...parts.slice(0, first), ...titled, ...parts.slice(last + 1), wrapped('See also: ', further)].join('\n\n')}\n`;
}

/** A list after its title, in lines that are no longer than the rest of the page. */
function wrapped(title: string, words: readonly string[]): string {
  const lines = [title];
  for (const [at, word] of words.entries()) {
    const text = at === words.length - 1 ? word : `${word}, `;
    const line = lines.at(-1) ?? '';
    if (line.length + text.trimEnd().length <= LINE_WIDTH_MAX) lines[lines.length - 1] = line + text;
    else lines.push(`${' '.repeat(title.length)}${text}`);
  }
  return lines.map((line) => line.trimEnd()).join('\n');
}

/** Every flag that a help page names, without its dashes. Pure. */
export function flagsIn(help: string): string[] {
  return [...help.matchAll(/^ +(?:-\w, )?--([a-z][\w-]*)/gm)].map(([, flag = '']) => flag);
}

/** Which command a line means, as far as it says so: the words before it may be flags and their values. */
export function pathOf(args: readonly string[]): CommandPath {
  const at = args.findIndex((arg) => Object.hasOwn(COMMANDS, arg));
  const group = args[at];
  if (group === undefined) return [];
  const command = args.slice(at + 1).find((arg) => COMMANDS[group]?.includes(arg));
  return command === undefined ? [group] : [group, command];
}

function rankOf(part: string): number {
  const rank = ORDER.indexOf(part.slice(0, part.indexOf('\n')));
  return rank === -1 ? ORDER.indexOf('') : rank;
}
