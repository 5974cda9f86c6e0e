import { expect } from 'chai';
import {
  explainFromTable,
  explainText,
  type RouteDetails,
  type LeaderDetails,
  leaderDetails,
} from '../../../../src/cli/route/command.ts';
import { parseAllocId, parseUid, toEpoch } from '../../../../src/model/ids.ts';
import type { RoutingTable } from '../../../../src/model/routing.ts';
import { GetArbiterResponse, ListSectionsResponse } from '../../../../src/rpc/gen/seqsvr/v1/placement.ts';

const TABLE: RoutingTable = {
  version: { generation: 7, value: 3 },
  geometry: { firstUid: 0n, lastUid: 24n, uidsPerSection: 10 },
  allocs: [{ id: parseAllocId('alloc-1'), address: 'a:1', zone: '' }],
  stores: [],
  runs: [
    { sectionCount: 1, alloc: undefined, epoch: toEpoch(0) },
    { sectionCount: 2, alloc: 0, epoch: toEpoch(5) },
  ],
};

const SECTION = {
  firstSection: 2,
  lastSection: 2,
  firstUid: 20n,
  lastUid: 24n,
  alloc: 'alloc-1',
  epoch: 5n,
  base: 90n,
  maxSeq: 190n,
  headroom: 7n,
  next: '',
  isPinned: false,
};
const OWNER = {
  name: 'alloc-1',
  state: 'joined',
  sections: 2,
  callsPerSecond: 0,
  heardMsAgo: 40,
  waitLeftMs: 3_000,
  zone: '',
  address: 'a:1',
  incarnation: '',
};

function explain(uid: string, details: Omit<LeaderDetails, 'hasOwnCeiling'> | undefined, leaderError = ''): string {
  const leader = details && { hasOwnCeiling: false, ...details };
  const explanation: RouteDetails = { ...explainFromTable(TABLE, parseUid(uid)), leader, leaderError };
  return explainText(explanation);
}

describe('route explain', () => {
  it('reports the slot, section, uid range and owner of a uid in a short last section', () => {
    expect(explainFromTable(TABLE, parseUid('22'))).to.deep.include({
      section: 2,
      slot: 2,
      firstUid: 20n,
      lastUid: 24n,
      alloc: 'alloc-1',
      address: 'a:1',
      epoch: 5n,
    });
    expect(explain('22', { section: SECTION, jump: 40n, owner: OWNER, heldBackBy: '' })).to.equal(
      [
        'uid 22 is slot 2 of section 2 (uids 20..24)',
        'alloc-1 at a:1 serves it in epoch 5, by routing version 7.3',
        'its numbers of this epoch lie above 90; ' +
          'up to 190 may be allocated before the next raise, 7 are left after that',
        'a crash now would make it continue above 190, the ceiling of its section: a jump of 40',
        'alloc-1 (joined) last renewed its lease 40ms ago; no other node may serve the section for 3000ms',
        'no move is planned\n',
      ].join('\n'),
    );
  });

  it("computes a key's jump from its own ceiling if it has one, otherwise from the shared one", () => {
    const ceilings = { sharedBase: 5n, sharedMaxSeq: 100n, own: [{ slot: 1, ceiling: 9_000n }] };
    const view = {
      firstSection: 3,
      sectionCount: 1,
      allocId: '',
      epoch: 1n,
      base: 9_000n,
      maxSeq: 9_000n,
      nextAllocId: '',
      isPinned: false,
      ceilings,
    };
    const sections = { ...ListSectionsResponse.decode(new Uint8Array()), sections: [view] };
    const known = { sections, arbiter: GetArbiterResponse.decode(new Uint8Array()), geometry: TABLE.geometry };
    expect(leaderDetails({ section: 3, slot: 1, current: 8_000n }, known)).to.include({
      hasOwnCeiling: true,
      jump: 1_000n,
    });
    expect(leaderDetails({ section: 3, slot: 2, current: 30n }, known)).to.include({ hasOwnCeiling: false, jump: 70n });
  });

  it('reports why a section has no owner, and its planned move', () => {
    const text = explain('3', {
      section: { ...SECTION, alloc: '', next: 'alloc-1' },
      owner: undefined,
      heldBackBy: 'it is paused',
    });
    expect(text)
      .to.include('nobody serves it, by routing version 7.3')
      .and.to.include('the arbiter does not give it away: it is paused');
    expect(text).to.include('a planned move takes it to alloc-1');
  });

  it('reports the new owner when the leader has a newer routing table', () => {
    const text = explain('22', { section: { ...SECTION, alloc: 'alloc-2', epoch: 6n }, owner: OWNER, heldBackBy: '' });
    expect(text).to.include('the leader has a newer table: alloc-2 owns the section, in epoch 6');
  });

  it('falls back to the routing table when no leader responds', () => {
    expect(explain('22', undefined, 'nobody leads'))
      .to.include('alloc-1 at a:1 serves it')
      .and.to.include('no leader could be asked for more: nobody leads');
  });
});
