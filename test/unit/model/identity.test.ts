import { expect } from 'chai';
import { groupByHistory, type NodeIdentity } from '../../../src/model/identity.ts';

const entry = (clusterId: string, more = {}) => ({
  name: '',
  firstUid: 0n,
  lastUid: 0n,
  seeds: [],
  clusterId,
  ...more,
});
const NODES: Record<string, NodeIdentity> = {
  first: { clusterId: 'a', foundingId: '1', linked: [] },
  refounded: { clusterId: 'a', foundingId: '2', linked: [] },
  unfounded: { clusterId: 'a', linked: [] },
  foreign: { clusterId: 'b', foundingId: '3', linked: [] },
  restored: { clusterId: 'c', foundingId: '1', formerClusterIds: ['a'], linked: [] },
  restoredAgain: { clusterId: 'd', foundingId: '1', formerClusterIds: ['a'], linked: [] },
  linked: { clusterId: 'e', foundingId: '4', linked: [entry('a', { foundingId: '1' })] },
  linkedById: { clusterId: 'e', foundingId: '4', linked: [entry('a')] },
};

describe('groupByHistory()', () => {
  for (const [names, sizes] of [
    ['first first', [2]],
    ['refounded first first', [2, 1]],
    ['first unfounded', [1, 1]],
    ['first foreign', [1, 1]],
    ['first restored', [2]],
    ['refounded restored', [1, 1]],
    ['first restored restoredAgain', [2, 1]],
    ['first linked', [2]],
    ['restored linked', [2]],
    ['refounded linked', [1, 1]],
    ['linkedById first refounded', [2, 1]],
  ] as const)
    it(`makes groups of ${sizes.join(' and ')} from the nodes [${names}], in either order`, () => {
      for (const listed of [names.split(' '), names.split(' ').reverse()])
        expect(groupByHistory(listed, (name) => NODES[name]!).map(({ length }) => length)).to.deep.equal(sizes);
    });
});
