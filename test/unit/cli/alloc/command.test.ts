import { expect } from 'chai';
import { drainProgress } from '../../../../src/cli/alloc/command.ts';
import { allocRow } from '../../../../src/cli/print/placement-rows.ts';
import { parseAllocId } from '../../../../src/model/ids.ts';
import type { AllocView } from '../../../../src/rpc/gen/seqsvr/v1/placement.ts';

const NAME = parseAllocId('a1');

function view(id: string, change: Partial<AllocView> = {}): AllocView {
  const incarnation = 'a'.repeat(32);
  return {
    id,
    address: `${id}:1`,
    zone: '',
    state: 'joined',
    incarnation,
    sectionCount: 5,
    heardMsAgo: 7n,
    waitLeftMs: 3000,
    callsPerSecond: 2,
    ...change,
  };
}

const draining = view('a1', { state: 'draining' });

describe('drainProgress', () => {
  const rows: readonly [string, readonly AllocView[], string, string | undefined][] = [
    ['returns undefined at 0 sections', [view('a1', { state: 'draining', sectionCount: 0 })], '', undefined],
    ['reports the number of remaining sections', [draining, view('b2')], '', 'a1 still has 5 sections'],
    [
      'reports that there is no target when all other AllocSvrs are draining',
      [draining, view('b2', { state: 'draining' })],
      '',
      'a1 still has 5 sections, and no other AllocSvr is there to take them',
    ],
    [
      'reports that there is no target when the leases of all other AllocSvrs have expired',
      [draining, view('b2', { waitLeftMs: 0 })],
      '',
      'a1 still has 5 sections, and no other AllocSvr is there to take them',
    ],
    [
      'reports the reason when the arbiter is blocked',
      [draining, view('b2')],
      'paused',
      'a1 still has 5 sections, and the arbiter is held back: paused',
    ],
    [
      'reports that the AllocSvr was resumed or restarted when it is joined again',
      [view('a1'), view('b2')],
      '',
      'a1 still has 5 sections, and is joined: it was resumed or restarted in the meantime',
    ],
  ];
  for (const [what, allocs, heldBackBy, word] of rows) {
    it(what, () => {
      expect(drainProgress({ allocs: [...allocs], heldBackBy }, NAME)).to.equal(word);
    });
  }

  it('throws for an unknown AllocSvr, and lists the known ones', () => {
    expect(() => drainProgress({ allocs: [view('b2')], heldBackBy: '' }, NAME)).to.throw(
      'unknown AllocSvr a1 (AllocSvrs: b2)',
    );
  });
});

describe('allocRow', () => {
  for (const [change, expected] of [
    [{}, ['draining', 'draining']],
    [{ sectionCount: 0 }, ['draining', 'drained']],
    [{ sectionCount: 0, waitLeftMs: 0 }, ['gone', undefined]],
  ] as const)
    it(`calls an AllocSvr ${expected[1] ?? expected[0]} at that stage of its drain`, () => {
      const { state, condition } = allocRow({ ...draining, ...change });
      expect([state, condition]).to.deep.equal(expected);
    });

  it('maps the fields of an AllocSvr, and omits an unknown heardMsAgo', () => {
    expect(allocRow(view('a1', { heardMsAgo: -1n })).heardMsAgo).to.equal(undefined);
    expect(allocRow(view('a1'))).to.deep.include({ name: 'a1', heardMsAgo: 7, waitLeftMs: 3000, sections: 5 });
  });
});
