import { expect } from 'chai';
import { flagsIn } from '../../src/cli/print/help-page.ts';
import { parseConnection } from '../../src/cli/connect/connection.ts';
import { chooseCommand } from '../../src/cli/program.ts';
import { processTerminal } from '../../src/cli/print/terminal.ts';
import { COMMANDS } from '../harness/interfaces/commands.ts';

const COMMON = {
  endpoints: 'h:1',
  timeout: '9s',
  context: 'prod',
  ca: 'ca.crt',
  cert: 'a.crt',
  key: 'a.key',
  'token-file': 'token',
  output: 'json',
};

/** Parses a command line without running it. */
async function parse(args: readonly string[]): Promise<{ isChosen: boolean; out: string; talk: string }> {
  let [out, talk] = ['', ''];
  const output = { out: (text: string) => void (out += text), talk: (line: string) => void (talk += `${line}\n`) };
  const chosen = await chooseCommand(args, 'seqctl', { output, terminal: processTerminal });
  return { isChosen: chosen !== undefined, out, talk };
}

/** Makes up the arguments that a help page calls required. */
function requiredBy(help: string): string[] {
  const positionals = help.slice(0, help.indexOf('\n')).match(/<[^>]+>/g) ?? [];
  const flags = help.split(/\n(?= +(?:-\w, )?--|\n)/).filter((entry) => /^ +(?:-\w, )?--.*\[required\]/s.test(entry));
  const choiceIn = (entry: string): string => /\[choices: "([^"]+)"/.exec(entry)?.[1] ?? 'x';
  return [
    ...positionals.map(() => choiceIn(/\nPositionals:.*?\n\n/s.exec(help)?.[0] ?? '')),
    ...flags.flatMap((entry) => [`--${flagsIn(entry)[0]}`, ...(entry.includes('[boolean]') ? [] : [choiceIn(entry)])]),
  ];
}

describe('the common flags', () => {
  const flags = Object.entries(COMMON).flatMap(([flag, value]) => [`--${flag}`, value]);
  const paths = Object.entries(COMMANDS).flatMap(([noun, commands]) =>
    commands.length === 0 ? [[noun]] : commands.map((each) => [noun, each]),
  );
  for (const path of paths) {
    it(`are accepted by '${path.join(' ')}', which warns of those that it does not use`, async () => {
      const { out: help } = await parse([...path, '--help']);
      const { isChosen, talk } = await parse([...path, '--yes', ...requiredBy(help), ...flags]);
      const used = flagsIn(help.slice(help.search(/\n(?!Examples)[A-Z]\w+:\n/)));
      const unused = Object.keys(COMMON).filter((flag) => !used.includes(flag));
      expect(isChosen).to.equal(true);
      expect(/does not use (.*)/.exec(talk)?.[1] ?? '').to.equal(unused.map((flag) => `--${flag}`).join(', '));
      expect(talk.includes('--yes does not confirm')).to.equal(used.includes('confirm'));
    });
  }

  it('may come before the command, and in their short form', async () => {
    const { talk } = await parse(['--yes', '--endpoints=h:1', '-o', 'json', 'completion', 'bash']);
    expect(talk).to.equal("warning: 'completion bash' does not use --endpoints, --output\n");
  });

  it('do not suppress the error for an unknown flag', async () => {
    const error = await parse(['completion', 'bash', '--endpoints', 'h:1', '--fast']).catch(
      (cause: Error) => cause.message,
    );
    expect(error).to.include('unknown flag --fast');
  });

  it('trigger onDefaultEndpoints only if no endpoints are given', () => {
    let count = 0;
    const calls = { request: '', log: undefined, onDefaultEndpoints: () => void (count += 1) };
    parseConnection({ endpoints: '127.0.0.1:7070', calls });
    expect(count).to.equal(0);
    parseConnection({ calls });
    expect(count).to.equal(1);
  });
});
