import { expect } from 'chai';
import { locate } from '../../../src/cli/command-tree.ts';
import { chooseCommand } from '../../../src/cli/program.ts';
import { processTerminal } from '../../../src/cli/print/terminal.ts';

describe('locate', () => {
  for (const [line, path] of [
    ['--context dev member list -o id', 'member list'],
    ['--context=dev member list', 'member list'],
    ['member --context add list', 'member list'],
    ['member --yes remove 3', 'member remove'],
    ['seq --key tail next', 'seq next'],
    ['--quiet dev', 'dev'],
    ['--no-debug start', 'start'],
    ['--help lease set', 'lease set'],
    ['--context dev', ''],
  ] as const) {
    it(`returns the command '${path}' for the arguments '${line}'`, async () =>
      expect((await locate(line.split(' '))).path.join(' ')).to.equal(path));
  }

  it("accepts 'member list -o id' when the value of --context is also a command name", async () => {
    const streams = { output: { out: () => undefined, talk: () => undefined }, terminal: processTerminal };
    expect(await chooseCommand(['--context', 'dev', 'member', 'list', '-o', 'id'], 'seqctl', streams)).to.be.a(
      'function',
    );
  });
});
