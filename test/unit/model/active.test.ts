import { expect } from 'chai';
import { activeAllocsOf, wantsOneActive } from '../../../src/model/active.ts';
import { parseAllocId, toEpoch } from '../../../src/model/ids.ts';
import { DEFAULT_POLICY, parsePolicy } from '../../../src/model/policy.ts';
import type { RoutingTable } from '../../../src/model/routing.ts';

const idsOf = (letters: string) => letters.split('').map(parseAllocId);

/** Each letter is the owner of one section, and '-' is a section without an owner. */
function tableOf(owners: string): RoutingTable {
  const table: Pick<RoutingTable, 'allocs' | 'runs'> = {
    allocs: idsOf('abc').map((id) => ({ id, address: `${id}:1`, zone: '' })),
    runs: [...owners.matchAll(/(.)\1*/g)].map(([run, owner]) => ({
      sectionCount: run.length,
      alloc: owner === '-' ? undefined : 'abc'.indexOf(owner!),
      epoch: toEpoch(1),
    })),
  };
  return table as RoutingTable;
}

describe('activeAllocsOf', () => {
  for (const [title, owners, keepsTogether, active] of [
    ['returns every owner if the sections are spread', 'aaaac', false, 'ac'],
    ['returns the owner of all sections', 'bbbb', true, 'b'],
    ['omits a standby that has a pinned section', 'abbb', true, 'b'],
    ['adds up the separate ranges of an owner', 'baabcb', true, 'b'],
    ['returns one node in the middle of a handoff', 'ccaa', true, 'a'],
    ['returns the successor once it has most sections', 'ccca', true, 'c'],
    ['returns no node while most sections have no owner', 'a---', true, ''],
  ] as const) {
    it(title, () => expect(activeAllocsOf(tableOf(owners), keepsTogether)).to.deep.equal(idsOf(active)));
  }
});

describe('wantsOneActive', () => {
  it('is true only under primary-standby with at most one primary', () => {
    const policy = parsePolicy({ ...DEFAULT_POLICY, placement: 'primary-standby', standbys: ['c'] });
    expect(['c', 'aac', 'abc'].map((ids) => wantsOneActive(policy, idsOf(ids)))).to.deep.equal([true, true, false]);
    expect(wantsOneActive(DEFAULT_POLICY, idsOf('a'))).to.equal(false);
  });
});
