import { expect } from 'chai';
import { bundleTokenWarnings } from '../../../../src/cli/host/tokens.ts';
import { parseTokens, summarizeTokens } from '../../../../src/daemon/token-file.ts';

const ORDERS = `${'a'.repeat(64)} client orders\n`;
const BILLING = `${'b'.repeat(64)} client billing\n`;

describe('bundleTokenWarnings', () => {
  for (const [what, bundled, running, warning] of [
    ['has the tokens of every node', [ORDERS], [ORDERS, ORDERS], /^$/],
    ['and the cluster have no tokens', [], [''], /^$/],
    ['has a token that one node has revoked', [ORDERS + BILLING], [ORDERS + BILLING, ORDERS], /billing.*of node-1,/],
    ['has tokens that no node confirms', [ORDERS], [], /client 'orders'\) could not be compared/],
    ['lacks the token file', [], [ORDERS], /the bundle has none/],
    ['has an invalid token file', ['orders'], [ORDERS], /invalid \(tokens:1/],
  ] as const)
    it(`judges a bundle that ${what}`, () => {
      const files = bundled.map((content) => ({ source: 'tokens', content }));
      const nodes = running.map((text, at) => ({ name: `node-${at}`, ...summarizeTokens(parseTokens(text, '')) }));
      expect(bundleTokenWarnings(files, nodes).join()).to.match(warning);
    });
});
