import { expect } from 'chai';
import type { AllocId, Incarnation } from '../../../src/model/ids.ts';
import { SharedProposals } from '../../../src/store/shared-proposals.ts';
import type { Command } from '../../../src/store/state/command.ts';

const CALLER = { allocId: 'a' as AllocId, incarnation: 'ab'.repeat(16) as Incarnation };
const DRAIN = { type: 'drain', ...CALLER, reason: 'stop', atMs: 1 } satisfies Command;

describe('SharedProposals', () => {
  let entryCount: number;
  let error: Error | undefined;
  const proposals = new SharedProposals(() => (error ? Promise.reject(error) : Promise.resolve(++entryCount)));
  const proposeAll = (...commands: Command[]) => Promise.all(commands.map((command) => proposals.propose(command)));

  beforeEach(() => {
    entryCount = 0;
    error = undefined;
  });

  it('answers a retry with the entry that is still pending', async () => {
    expect(await proposeAll(DRAIN, { ...DRAIN, atMs: 251 })).to.deep.equal([1, 1]);
  });

  it('gives the command of another incarnation its own entry', async () => {
    expect(await proposeAll(DRAIN, { ...DRAIN, incarnation: 'cd'.repeat(16) as Incarnation })).to.deep.equal([1, 2]);
  });

  it('proposes a command again once it has failed or succeeded', async () => {
    error = new Error('leadership was lost');
    expect(await proposeAll(DRAIN, DRAIN).catch((thrown: unknown) => thrown)).to.equal(error);
    error = undefined;
    expect([await proposals.propose(DRAIN), await proposals.propose(DRAIN)]).to.deep.equal([1, 2]);
  });

  it("never merges operators' commands, of which only one may succeed", async () => {
    const command: Command = { type: 'raiseLevel', level: 1, reason: 'operator', atMs: 1 };
    expect(await proposeAll(command, command)).to.deep.equal([1, 2]);
  });
});
