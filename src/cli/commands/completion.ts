import type { Argv } from 'yargs';
import { sleep, systemClock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import { EXIT } from '../../daemon/exit.js';
import { ALARM_KINDS } from '../../model/alarms.js';
import { asLeaf, type Choose, COMMANDS, flagsIn, needOf, pathOf } from '../command-tree.js';
import { type ConnectionFlags, parseConnection } from '../connection.js';
import { contextFile, readContexts } from '../contexts.js';
import { FORMATS } from '../output.js';
import { withMembers } from '../session.js';
import { bestOf } from '../store-finder.js';
import type { Voices } from '../terminal.js';
import { LOADS } from './bench.js';
import { mapOf } from './set.js';

const SHELLS = {
  bash: '$0 completion bash > ~/.local/share/bash-completion/completions/seqctl',
  zsh: '$0 completion zsh > ~/.zfunc/_seqctl',
} as const;

/** `seqctl completion ...` */
export function addCompletion(program: Argv, { output }: Voices, choose: Choose): void {
  program.command('completion', 'complete commands, flags and live names in a shell', (command) => {
    const group = command.demandCommand(1, needOf('completion'));
    for (const shell of ['bash', 'zsh'] as const) {
      group.command(
        shell,
        `a script for ${shell}: names of members, AllocSvrs and contexts are asked for as they are then`,
        (leaf) => asLeaf(leaf).example(SHELLS[shell], 'from the next shell on'),
        () =>
          choose(async () => {
            output.out(completionScript(shell));
            return EXIT.ok;
          }),
      );
    }
    return group.example('$0 completion bash', 'prints it; source <(seqctl completion bash) tries it');
  });
}

/** Kinds of names that only a running cluster, or this user's contexts, can tell. */
export type NameKind = 'members' | 'allocs' | 'nodes' | 'sets' | 'contexts';

/** What a completion can ask for; each may take its time, within a limit of its own. */
export interface CompletionSources {
  /** The help page of a command. */
  help(path: readonly string[]): Promise<string>;
  names(kind: NameKind, flags: ConnectionFlags): Promise<readonly string[]>;
}

/** What the first argument of a command is. */
const ARGUMENT_OF: Readonly<Record<string, NameKind>> = {
  'member promote': 'members',
  'member remove': 'members',
  'member replace': 'members',
  'member update': 'members',
  'leader transfer': 'members',
  'alloc drain': 'allocs',
  'alloc resume': 'allocs',
  'alloc remove': 'allocs',
  'alarm disarm': 'nodes',
  'config use-context': 'contexts',
  'config delete-context': 'contexts',
  'config set-context': 'contexts',
};

/** What follows a flag. */
const VALUE_OF: Readonly<Record<string, NameKind | readonly string[]>> = {
  '--output': [...FORMATS, 'id'],
  '-o': [...FORMATS, 'id'],
  '--default-output': FORMATS,
  '--context': 'contexts',
  '--to': 'allocs',
  '--alloc': 'allocs',
  '--alarm': ALARM_KINDS,
  '--standby': 'allocs',
  '--home': 'sets',
  '--load': Object.keys(LOADS),
  '--placement': ['balanced', 'primary-standby'],
};

/** What may stand in the place of the last of `words`, the one that is being typed. Sorted, each once. */
export async function completionsFor(words: readonly string[], sources: CompletionSources): Promise<string[]> {
  const typed = words.at(-1) ?? '';
  const before = words.slice(0, -1);
  const found = await candidates(before, typed, sources);
  return [...new Set(found)].filter((word) => word.startsWith(typed)).sort();
}

async function candidates(before: readonly string[], typed: string, sources: CompletionSources): Promise<readonly string[]> {
  const names = (kind: NameKind): Promise<readonly string[]> => sources.names(kind, connectionIn(before));
  const value = VALUE_OF[before.at(-1) ?? ''];
  if (value !== undefined) return typeof value === 'string' ? names(value) : value;
  const path = pathOf(before);
  if (typed.startsWith('-')) return flagsIn(await sources.help(path)).map((flag) => `--${flag}`);
  const [group, command] = path;
  if (group === undefined) return Object.keys(COMMANDS);
  if (command === undefined) return COMMANDS[group] ?? [];
  const kind = ARGUMENT_OF[path.join(' ')];
  // Only directly behind the command: what follows further on is another argument, or the value of a flag.
  return kind !== undefined && before.at(-1) === command ? names(kind) : [];
}

/** Where to ask, as far as the line says so already. */
function connectionIn(words: readonly string[]): ConnectionFlags {
  const after = (flag: string): string | undefined => {
    const at = words.lastIndexOf(flag);
    return at === -1 ? words.find((word) => word.startsWith(`${flag}=`))?.slice(flag.length + 1) : words[at + 1];
  };
  return { endpoints: after('--endpoints'), context: after('--context') };
}

/** Names of contexts. A file that is not as it must be has none to offer: the command itself says what is wrong with it. */
export function contextNames(): string[] {
  try {
    return Object.keys(readContexts(contextFile()).contexts);
  } catch (error) {
    if (SeqError.is(error)) return [];
    throw error;
  }
}

/** The script that a shell loads. `__complete` is answered by this program. */
export function completionScript(shell: 'bash' | 'zsh'): string {
  return shell === 'bash' ? BASH : ZSH;
}

const BASH = `# seqctl completion bash: source it, or put it into ~/.local/share/bash-completion/completions/seqctl
_seqctl_complete() {
  local IFS=$'\\n'
  COMPREPLY=($(compgen -W "$("\${COMP_WORDS[0]}" __complete "\${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)" -- "\${COMP_WORDS[COMP_CWORD]}"))
}
complete -o default -F _seqctl_complete seqctl seqsvr
`;

const ZSH = `#compdef seqctl seqsvr
# seqctl completion zsh: source it after compinit, or put it as _seqctl into a folder of $fpath
_seqctl_complete() {
  local -a found
  found=("\${(@f)$("\${words[1]}" __complete "\${(@)words[2,CURRENT]}" 2>/dev/null)}")
  if [[ -n "\${found[1]}" ]]; then compadd -a found; else _files; fi
}
compdef _seqctl_complete seqctl seqsvr
`;

/** Who presses the tab key waits no longer than this for a cluster, in ms; then nothing is offered. */
export const LIVE_LIMIT_MS = 800;

/** Names as a cluster has them now. Never throws for one that does not answer: then there are none. */
export async function liveNames(kind: NameKind, flags: ConnectionFlags, voices: Voices): Promise<readonly string[]> {
  if (kind === 'contexts') return contextNames();
  // The limit of the calls leaves out what comes before and between them.
  return Promise.race([ask(kind, flags, voices), sleep(systemClock, LIVE_LIMIT_MS).then(() => [])]);
}

async function ask(kind: Exclude<NameKind, 'contexts'>, flags: ConnectionFlags, voices: Voices): Promise<readonly string[]> {
  try {
    const connection = { ...parseConnection(flags), timeoutMs: LIVE_LIMIT_MS, isTimeoutGiven: true };
    return await withMembers(connection, voices, async ({ finder }) => {
      if (kind === 'sets') return (await mapOf(finder)).sets.map(({ name }) => name);
      const store = bestOf(await finder.search())?.store;
      const members = store?.members.map(({ name }) => name) ?? [];
      const allocs = store?.allocs.map(({ id }) => id) ?? [];
      return kind === 'nodes' ? [...members, ...allocs] : kind === 'members' ? members : allocs;
    });
  } catch (error) {
    if (SeqError.is(error)) return [];
    throw error;
  }
}
