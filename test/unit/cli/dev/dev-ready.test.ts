import { expect } from 'chai';
import { whyNotServing } from '../../../../src/cli/dev/dev.ts';
import { DEFAULT_GEOMETRY } from '../../../../src/model/geometry.ts';
import { parseAllocId, toEpoch } from '../../../../src/model/ids.ts';
import type { RoutingTable, SectionRange } from '../../../../src/model/routing.ts';
import type { NodeAnswer } from '../../../../src/admin/cluster-health.ts';

const TOLD = [
  { name: 'alloc-1', address: 'a:1' },
  { name: 'alloc-2', address: 'a:2' },
];

function table(...owners: (number | undefined)[]): RoutingTable {
  const runs: SectionRange[] = owners.map((alloc) => ({
    sectionCount: 42_950 / owners.length,
    alloc,
    epoch: toEpoch(1),
  }));
  const allocs = ['alloc-1', 'alloc-2', 'alloc-9'].map((id, index) => ({
    id: parseAllocId(id),
    address: `a:${index + 1}`,
    zone: '',
  }));
  return { version: { generation: 1, value: 1 }, geometry: DEFAULT_GEOMETRY, allocs, stores: [], runs };
}

function answer(address: string, isServing: boolean): NodeAnswer {
  const value = {
    allocId: '',
    incarnation: '',
    isServing,
    leaseLeftMs: 0n,
    sectionCount: 1,
    plainCount: 0n,
    handedOutCount: 0n,
    residentUidCount: 0n,
    sections: [],
  };
  return {
    address,
    error: '',
    status: { name: '', clusterId: '', version: '', pid: 1, uptimeMs: 1n, role: { $case: 'alloc', value }, alarms: [] },
  };
}

describe('whyNotServing', () => {
  const both = [answer('a:1', true), answer('a:2', true)];

  it('returns undefined when serving AllocSvrs own every section', () => {
    expect(whyNotServing({ table: table(0, 1), answers: both }, TOLD)).to.equal(undefined);
  });

  it('returns undefined when the only non-serving AllocSvr owns no section', () => {
    expect(whyNotServing({ table: table(0), answers: [answer('a:1', true), answer('a:2', false)] }, TOLD)).to.equal(
      undefined,
    );
  });

  it('reports a section without an owner', () => {
    expect(whyNotServing({ table: table(0, undefined), answers: both }, TOLD)).to.include('no owner');
  });

  it('reports a section whose owner is not running', () => {
    expect(whyNotServing({ table: table(0, 2), answers: both }, TOLD)).to.include('alloc-9');
  });

  it('reports an owner that has no lease or does not respond', () => {
    expect(
      whyNotServing({ table: table(0, 1), answers: [answer('a:1', true), answer('a:2', false)] }, TOLD),
    ).to.include('alloc-2');
    expect(whyNotServing({ table: table(0, 1), answers: [answer('a:2', true)] }, TOLD)).to.include('alloc-1');
  });
});
