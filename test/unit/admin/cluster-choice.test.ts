import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { chooseCluster } from '../../../src/admin/cluster-choice.ts';
import type { NodeIdentity } from '../../../src/model/identity.ts';
import type { SetEntry } from '../../../src/model/sets.ts';

const idOf = (digit: string): string => digit.repeat(32);
const production: NodeIdentity = { clusterId: idOf('a'), foundingId: idOf('1'), linked: [] };
/** Each endpoint is a letter. A dash is a silent one. */
const IDENTITIES: Readonly<Record<string, NodeIdentity>> = {
  p: production,
  s: { clusterId: idOf('b'), foundingId: idOf('2'), linked: [] },
  f: { ...production, foundingId: idOf('3') },
  r: { ...production, clusterId: idOf('c'), formerClusterIds: [production.clusterId] },
  l: { clusterId: idOf('d'), foundingId: idOf('4'), linked: [{ clusterId: production.clusterId } as SetEntry] },
};

function choose(letters: string, { listedCount = letters.length, reportsOthers = false } = {}) {
  const addresses = letters.split('').map((letter, at) => `${letter}:${at + 1}`);
  const ballots = addresses.flatMap((address) => {
    const identity = IDENTITIES[address[0]!];
    return identity === undefined ? [] : { address, identity };
  });
  const warnings: string[] = [];
  const calls = { request: '', log: undefined, onWarning: (warning: string) => void warnings.push(warning) };
  const own = chooseCluster(ballots, { endpoints: addresses.slice(0, listedCount), calls, reportsOthers });
  return { chosen: own.map(({ address }) => address[0]).join(''), warnings };
}

describe('chooseCluster', () => {
  for (const [what, orders, chosen, ignored] of [
    ['the majority over another cluster', ['spp', 'psp', 'pps'], 'pp', 's'],
    ['the majority over another founding of its id', ['fpp', 'ppf'], 'pp', 'f'],
    ['a restored cluster over its predecessor', ['ppr', 'rpp'], 'r', 'p'],
    ['linked sets together over another cluster', ['spl', 'pls'], 'p', 's'],
  ] as const)
    it(`chooses ${what} in any order, and names the other addresses`, () => {
      for (const order of orders) {
        const result = choose(order);
        expect(result.chosen, order).to.equal(chosen);
        expect(result.warnings.join().split('ignoring')[1]).to.include(`${ignored}:${order.indexOf(ignored) + 1}`);
      }
    });

  it('needs no majority and gives no warning while the endpoints show one history', () => {
    for (const [letters, chosen] of [
      ['--p', 'p'],
      ['pl', 'p'],
      ['lp', 'l'],
      ['--', ''],
    ] as const)
      expect(choose(letters)).to.deep.equal({ chosen, warnings: [] });
  });

  it('throws and names both sides if neither has a majority of all endpoints', () => {
    for (const letters of ['ps', 'sp', 'ps-', 'pps-', 'ppss'])
      expect(() => choose(letters), letters)
        .to.throw(SeqError, /cluster a{32} at p:\d.*; cluster b{32} at s:\d/)
        .with.property('code', 'UNAVAILABLE');
  });

  it('gives no vote to a node that is not an endpoint', () => {
    expect(choose('pff', { listedCount: 1 }).chosen).to.equal('p');
  });

  it('lets a caller that reports the other histories continue in a tie, with the same one in any order', () => {
    for (const letters of ['ps', 'sp'])
      expect(choose(letters, { reportsOthers: true })).to.deep.equal({ chosen: 'p', warnings: [] });
  });
});
