import { expect } from 'chai';
import { parseAllocId, toEpoch } from '../../../src/model/ids.ts';
import { routeRowsOf, type RoutingTable } from '../../../src/model/routing.ts';

describe('routeRowsOf', () => {
  const table: RoutingTable = {
    version: { generation: 1, value: 1 },
    geometry: { firstUid: 1000n, lastUid: 1024n, uidsPerSection: 10 },
    allocs: [{ id: parseAllocId('a'), address: 'h:1', zone: '' }],
    stores: [],
    runs: [
      { sectionCount: 2, alloc: 0, epoch: toEpoch(4) },
      { sectionCount: 1, alloc: undefined, epoch: toEpoch(0) },
    ],
  };

  it('returns the uid range of each row, including a short, unowned last section', () => {
    expect(routeRowsOf(table)).to.deep.equal([
      { firstSection: 0, lastSection: 1, firstUid: 1000n, lastUid: 1019n, alloc: 'a', address: 'h:1', epoch: 4n },
      { firstSection: 2, lastSection: 2, firstUid: 1020n, lastUid: 1024n, alloc: '', address: '', epoch: 0n },
    ]);
  });

  it('paginates with fromSection and limit', () => {
    const firsts = (page: { readonly fromSection?: number; readonly limit?: number }): number[] =>
      routeRowsOf(table, page).map(({ firstSection }) => firstSection);
    expect(firsts({ fromSection: 1 })).to.deep.equal([0, 2]);
    expect(firsts({ fromSection: 2 })).to.deep.equal([2]);
    expect(firsts({ limit: 1 })).to.deep.equal([0]);
    expect(firsts({ fromSection: 3 })).to.deep.equal([]);
  });
});
