import { expect } from 'chai';
import { type LiveNode, parseIgnoredNodes, requireStopped } from '../../../../src/cli/connect/live-nodes.ts';
import { RefusedError } from '../../../../src/daemon/exit.ts';

const STORE: LiveNode = { name: 'store-1', address: 'a.example:7071', isCertain: false };
const ALLOC: LiveNode = { name: 'alloc-1', address: 'a.example:7091', isCertain: false };

function check(nodes: readonly LiveNode[], flag?: string): string[] {
  const said: string[] = [];
  const output = { out: () => undefined, talk: (line: string) => void said.push(line) };
  requireStopped(nodes, { ignored: parseIgnoredNodes(flag), refusal: (list) => `running: ${list}`, output });
  return said;
}

describe('requireStopped', () => {
  it('names the flag with every address until it covers all unidentified nodes', () => {
    for (const flag of [undefined, STORE.address, 'b.example'])
      expect(() => check([STORE, ALLOC], flag)).to.throw(RefusedError, /--ignore-nodes a.example:7071,a.example:7091$/);
  });

  it('passes with a warning if the flag names the addresses or their host', () => {
    for (const flag of ['a.example:7071, a.example:7091', 'A.example'])
      expect(check([STORE, ALLOC], flag).join()).to.include('warning: ignoring store-1 at a.example:7071, alloc-1');
  });

  it('never passes over a node that has named the cluster', () => {
    expect(() => check([{ ...STORE, isCertain: true }], STORE.address)).to.throw(/running: store-1 at a.example:7071$/);
  });

  it('says nothing if no node runs', () => {
    expect(check([], STORE.address)).to.deep.equal([]);
  });
});
