import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { locate, NOUNS } from '../../../src/cli/command-tree.ts';
import { completionScript, completionsFor, type CompletionSources } from '../../../src/cli/completion/command.ts';
import type { ConnectionFlags } from '../../../src/cli/connect/connection.ts';
import { need } from '../../harness/processes/tools.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

const asked: string[] = [];
const SOURCES: CompletionSources = {
  nouns: Object.keys(NOUNS),
  locate,
  help: (path) =>
    Promise.resolve(
      path.length === 2 ? '  -n, --count  how many\n      --yes    mean it\n' : '      --help  Show help\n',
    ),
  names: (kind, flags: ConnectionFlags) => {
    asked.push(`${kind} ${flags.endpoints ?? ''} ${flags.context ?? ''}`.trim());
    return Promise.resolve(
      {
        members: ['store-2', 'store-1'],
        allocs: ['alloc-1'],
        nodes: ['store-1', 'alloc-1'],
        sets: ['main'],
        contexts: ['prod'],
      }[kind],
    );
  },
};

describe('completion', () => {
  const rows: readonly [string, readonly string[]][] = [
    ['mem', ['member']],
    ['leader ', ['show', 'step-down', 'transfer']],
    ['leader s', ['show', 'step-down']],
    ['member remove ', ['store-1', 'store-2']],
    ['member remove store-2 ', []],
    ['member remove --y', ['--yes']],
    ['alloc drain ', ['alloc-1']],
    ['section move 5 --to ', ['alloc-1']],
    ['set add west --home ', ['main']],
    ['cluster status -o ', ['id', 'json', 'table', 'wide', 'yaml']],
    ['alarm disarm ', ['alloc-1', 'store-1']],
    ['alarm disarm --alarm C', ['CERTIFICATE', 'CLOCK_JUMP', 'CORRUPT']],
    ['cluster status --context ', ['prod']],
    ['config use-context p', ['prod']],
    ['check perf --load ', ['l', 'm', 's', 'xl']],
    ['seq next ', []],
    ['--h', ['--help']],
  ];
  for (const [line, words] of rows) {
    it(`offers ${words.length === 0 ? 'nothing' : words.join(', ')} after '${line}'`, async () => {
      expect(await completionsFor(line.split(' '), SOURCES)).to.deep.equal(words);
    });
  }

  it('looks up names with the --endpoints and --context already on the command line', async () => {
    asked.length = 0;
    await completionsFor('member remove --endpoints h:1 --context prod --to '.split(' '), SOURCES);
    await completionsFor(['--endpoints=h:2', 'alloc', 'drain', ''], SOURCES);
    expect(asked).to.deep.equal(['allocs h:1 prod', 'allocs h:2']);
  });

  it('generates a zsh script that completes a typed command in a real zsh', function () {
    need(this, 'zsh');
    // A terminal inside zsh: a line is typed, the tab key pressed, and the command that comes of it says what it was
    // given (in two parts, for the terminal shows what is typed into it, too).
    const session = `
zmodload zsh/zpty
zpty shell 'TERM=dumb zsh -f -i'
zpty -w shell 'autoload -Uz compinit; compinit -u -D'
zpty -w shell 'seqctl() { if [[ $1 == __complete ]]; then print -l -- "store-$#"; else print -r -- "R""AN" "$@"; fi }'
zpty -w shell "source $SCRIPT"
zpty -w -n shell $'seqctl member remove sto\\t\\n'
zpty -r shell said $'*RAN*\\n' && print -r -- "$said"
zpty -d shell`;
    const folder = temporaryFolder();
    const script = join(folder, '_seqctl');
    writeFileSync(script, completionScript('zsh'));
    const said = execFileSync('zsh', ['-f', '-c', session], {
      encoding: 'utf8',
      timeout: 15_000,
      env: { ...process.env, SCRIPT: script },
    });
    // It asked with the three words that stand there.
    expect(said).to.include('RAN member remove store-4');
  });

  it('generates a bash script that fills COMPREPLY from the output of __complete', function () {
    need(this, 'bash');
    const script = `${completionScript('bash')}
seqctl() { if [ "$1" = __complete ]; then shift; printf '%s\\n' "got-$#" "\${!#}other" "\${!#}two words"; fi; }
COMP_WORDS=(seqctl member remove "")
COMP_CWORD=3
_seqctl_complete
printf '%s|' "\${COMPREPLY[@]}"`;
    expect(execFileSync('bash', ['-euc', script], { encoding: 'utf8' })).to.equal('got-3|other|two words|');
  });
});
