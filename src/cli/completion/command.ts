import { sleep, systemClock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { ALARM_KINDS } from '../../model/alarms.ts';
import { defineCommand, defineNoun, type Located, type NameKind, subcommandsOf } from '../command.ts';
import { type ConnectionFlags, parseConnection } from '../connect/connection.ts';
import { contextFile, readContexts } from '../connect/contexts.ts';
import { flagsIn } from '../print/help-page.ts';
import { FORMATS } from '../print/output.ts';

const SHELLS = {
  bash: '$0 completion bash > ~/.local/share/bash-completion/completions/seqctl',
  zsh: '$0 completion zsh > ~/.zfunc/_seqctl',
} as const;

/** The candidates for the value of each flag. */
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
  '--placement': ['balanced', 'primary-standby'],
};

/** How long completion waits for a cluster before it offers nothing. */
const LIVE_LIMIT_MS = 800;

/** `seqctl completion ...` */
export const completionCommand = defineNoun({
  examples: { '$0 completion bash': 'Print the script; load it with source <(seqctl completion bash)' },
  seeAlso: ['config get-contexts'],
  commands: (['bash', 'zsh'] as const).map((shell) =>
    defineCommand({
      usage: shell,
      summary: `Print the ${shell} script, which completes commands, flags, and node and context names`,
      examples: { [SHELLS[shell]]: 'Install completion for new shells' },
      run(_args, { output }) {
        output.out(completionScript(shell));
        return EXIT.ok;
      },
    }),
  ),
});

/** The sources of completion candidates. Each lookup enforces its own timeout. */
export interface CompletionSources {
  readonly nouns: readonly string[];
  locate(words: readonly string[]): Promise<Located>;
  /** The help page of a command. */
  help(path: readonly string[]): Promise<string>;
  names(kind: NameKind, flags: ConnectionFlags): Promise<readonly string[]>;
}

/** Returns the sorted, distinct completions for the last of `words`. */
export async function completionsFor(words: readonly string[], sources: CompletionSources): Promise<string[]> {
  const typed = words.at(-1) ?? '';
  const before = words.slice(0, -1);
  const found = await candidates(before, typed, sources);
  return [...new Set(found)].filter((word) => word.startsWith(typed)).sort();
}

async function candidates(
  before: readonly string[],
  typed: string,
  sources: CompletionSources,
): Promise<readonly string[]> {
  const names = (kind: NameKind): Promise<readonly string[]> => sources.names(kind, connectionIn(before));
  if (before.at(-1) === '--load') return Object.keys((await import('../bench/command.ts')).LOADS);
  const value = VALUE_OF[before.at(-1) ?? ''];
  if (value !== undefined) return typeof value === 'string' ? names(value) : value;
  const { path, noun, command } = await sources.locate(before);
  if (typed.startsWith('-')) return flagsIn(await sources.help(path)).map((flag) => `--${flag}`);
  if (noun === undefined) return sources.nouns;
  if (command === undefined) return subcommandsOf(noun);
  // Offer names only directly after the command. A later word is another argument or a flag value.
  return command.completes !== undefined && before.at(-1) === path[1] ? names(command.completes) : [];
}

/** Extracts the connection flags typed so far. */
function connectionIn(words: readonly string[]): ConnectionFlags {
  const after = (flag: string): string | undefined => {
    const at = words.lastIndexOf(flag);
    return at === -1 ? words.find((word) => word.startsWith(`${flag}=`))?.slice(flag.length + 1) : words[at + 1];
  };
  return { endpoints: after('--endpoints'), context: after('--context') };
}

/** Returns no names if the contexts file is invalid. The command reports the error when it runs. */
function contextNames(): string[] {
  try {
    return Object.keys(readContexts(contextFile()).contexts);
  } catch (error) {
    if (SeqError.is(error)) return [];
    throw error;
  }
}

/** Returns the shell script, which calls this program with `__complete`. */
export function completionScript(shell: 'bash' | 'zsh'): string {
  return shell === 'bash' ? BASH : ZSH;
}

const BASH = `# seqctl completion bash: source it, or put it into ~/.local/share/bash-completion/completions/seqctl
_seqctl_complete() {
  local IFS=$'\\n'
  COMPREPLY=($(compgen -W "$("\${COMP_WORDS[0]}" __complete "\${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)" \
-- "\${COMP_WORDS[COMP_CWORD]}"))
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

/** Looks up current names. Returns none if the cluster does not respond. */
export async function liveNames(kind: NameKind, flags: ConnectionFlags): Promise<readonly string[]> {
  if (kind === 'contexts') return contextNames();
  // Loaded on demand: completing a command name needs no gRPC.
  const [{ fetchSetMap, withSession }, { bestOf }] = await Promise.all([
    import('../connect/session.ts'),
    import('../../admin/store-finder.ts'),
  ]);
  const query = async (): Promise<readonly string[]> => {
    try {
      const connection = { ...parseConnection(flags), timeoutMs: LIVE_LIMIT_MS, isTimeoutGiven: true };
      return await withSession(connection, async ({ finder }) => {
        if (kind === 'sets') return (await fetchSetMap(finder)).sets.map(({ name }) => name);
        const store = bestOf(await finder.search())?.store;
        const members = store?.members.map(({ name }) => name) ?? [];
        const allocs = store?.allocs.map(({ id }) => id) ?? [];
        return kind === 'nodes' ? [...members, ...allocs] : kind === 'members' ? members : allocs;
      });
    } catch (error) {
      if (SeqError.is(error)) return [];
      throw error;
    }
  };
  // The call timeout does not cover the time before and between calls.
  return Promise.race([query(), sleep(systemClock, LIVE_LIMIT_MS).then(() => [])]);
}
