import { expect } from 'chai';
import type { AllocHost } from '../alloc-host.ts';
import { Oracles, type ViolationKind } from '../oracles.ts';
import type { StoreHost } from '../store-host.ts';

/** The fields of a StoreSvr that the checks read. `terms[i]` is the term of log entry i + 1. */
interface StoreView {
  readonly name: string;
  readonly terms: readonly number[];
  readonly commitIndex: number;
  readonly role?: 'leader' | 'follower';
  readonly term?: number;
  readonly stateHash?: string;
  readonly version?: number;
  readonly sections?: readonly {
    readonly epoch: number;
    readonly base: bigint;
    readonly maxSeq: bigint;
    readonly owner?: object;
  }[];
}

const PROCESS = { isAlive: true };
const SECTION = { epoch: 1, base: 0n, maxSeq: 10n, owner: {} };

function storeHost(view: StoreView): StoreHost {
  const {
    name,
    terms,
    commitIndex,
    role = 'follower',
    term = terms.at(-1) ?? 0,
    stateHash = `state ${commitIndex}`,
    version = commitIndex,
  } = view;
  const log = {
    firstIndex: 1,
    lastIndex: terms.length,
    commitIndex,
    appliedIndex: commitIndex,
    termAt: (index: number) => terms[index - 1],
  };
  const raft = { id: Number(name.slice(1)), term, role, leaderId: undefined, votedFor: undefined, log };
  const state = { version: { generation: 1, value: version }, sections: view.sections ?? [SECTION] };
  return { name, process: PROCESS, node: { raft, state, stateHash } } as unknown as StoreHost;
}

interface AllocView {
  readonly name: string;
  readonly leftMs: number;
  readonly epoch?: number;
  readonly maxSeq?: bigint;
  readonly trueMax?: bigint;
  readonly isOpen?: boolean;
}

function allocHost({ name, leftMs, epoch = 1, maxSeq = 10n, trueMax = 5n, isOpen = true }: AllocView): AllocHost {
  const node = {
    leaseLeftMsAt: () => leftMs,
    opened: [{ section: 0, epoch, maxSeq, highestCeiling: maxSeq, trueMax, sharedMax: trueMax, isOpen }],
  };
  return { name, machine: { now: () => ({}) }, node } as unknown as AllocHost;
}

/** Runs the checks on each cluster state in turn, and returns the kinds of violation that they report. */
function reportsOf(
  moments: readonly { readonly stores?: readonly StoreView[]; readonly allocs?: readonly AllocView[] }[],
  holdsLeases = true,
): ViolationKind[] {
  const reports: ViolationKind[] = [];
  let now: (typeof moments)[number] = {};
  const oracles = new Oracles({
    stores: () => (now.stores ?? []).map(storeHost),
    allocs: () => (now.allocs ?? []).map(allocHost),
    report: (kind) => reports.push(kind),
    holdsLeases,
  });
  for (const moment of moments) {
    now = moment;
    oracles.check(undefined);
    oracles.checkAllocs();
  }
  return [...new Set(reports)];
}

const SOUND: StoreView = { name: 's1', terms: [1, 1, 2], commitIndex: 3 };

describe('the Oracles of the simulator', () => {
  it('report nothing for matching replicas and a single owner with a valid lease', () => {
    const stores = [SOUND, { ...SOUND, name: 's2', commitIndex: 2 }];
    expect(
      reportsOf([
        {
          stores,
          allocs: [
            { name: 'a1', leftMs: 10 },
            { name: 'a2', leftMs: 0 },
          ],
        },
      ]),
    ).to.deep.equal([]);
  });

  it('report two leaders in the same term, but not in different terms', () => {
    const leader = (name: string, term: number): StoreView => ({ ...SOUND, name, role: 'leader', term });
    expect(reportsOf([{ stores: [leader('s1', 2), leader('s2', 2)] }])).to.deep.equal(['raft']);
    expect(reportsOf([{ stores: [leader('s1', 2), leader('s2', 3)] }])).to.deep.equal([]);
  });

  it('report a committed entry that was replaced', () => {
    expect(
      reportsOf([{ stores: [SOUND] }, { stores: [SOUND, { name: 's2', terms: [1, 2, 2], commitIndex: 3 }] }]),
    ).to.deep.equal(['lost']);
  });

  it('report a commit index that decreases without a restart', () => {
    expect(reportsOf([{ stores: [SOUND] }, { stores: [{ ...SOUND, commitIndex: 2 }] }])).to.deep.equal(['raft']);
  });

  it('report replicas with different state hashes at the same applied index', () => {
    expect(reportsOf([{ stores: [SOUND, { ...SOUND, name: 's2', stateHash: 'another' }] }])).to.deep.equal([
      'stateHash',
    ]);
  });

  it('report a decreasing routing version, epoch or maxSeq', () => {
    const later = (change: Partial<StoreView>): ViolationKind[] => {
      const after: StoreView = { name: 's1', terms: [1, 1, 2, 2], commitIndex: 4, ...change };
      return reportsOf([{ stores: [{ ...SOUND, sections: [{ ...SECTION, epoch: 2 }] }] }, { stores: [after] }]);
    };
    expect(later({ version: 2, sections: [{ ...SECTION, epoch: 2 }] })).to.deep.equal(['wentBack']);
    expect(later({ sections: [{ ...SECTION, epoch: 1 }] })).to.deep.equal(['wentBack']);
    expect(later({ sections: [{ ...SECTION, epoch: 2, maxSeq: 9n }] })).to.deep.equal(['wentBack']);
    expect(later({ sections: [{ ...SECTION, epoch: 3, maxSeq: 9n }] })).to.deep.equal([]);
  });

  it('report numbers above the ceiling in memory, and a ceiling above what is committed', () => {
    const at = (alloc: Partial<AllocView>): ViolationKind[] =>
      reportsOf([{ stores: [SOUND], allocs: [{ name: 'a1', leftMs: 10, ...alloc }] }]);
    expect(at({ trueMax: 11n })).to.deep.equal(['ceiling']);
    expect(at({ maxSeq: 11n })).to.deep.equal(['ceiling']);
    expect(at({ epoch: 2 })).to.deep.equal(['ceiling']);
    expect(at({ maxSeq: 10n, trueMax: 10n })).to.deep.equal([]);
  });

  it('report an owner whose counters begin below the committed base', () => {
    const stores = [{ ...SOUND, sections: [{ ...SECTION, base: 6n }] }];
    expect(reportsOf([{ stores, allocs: [{ name: 'a1', leftMs: 10, trueMax: 5n }] }])).to.deep.equal(['wentBack']);
    expect(reportsOf([{ stores, allocs: [{ name: 'a1', leftMs: 10, trueMax: 6n }] }])).to.deep.equal([]);
  });

  it('report two owners with valid leases, unless holdsLeases is false', () => {
    const allocs: AllocView[] = [
      { name: 'a1', leftMs: 1 },
      { name: 'a2', leftMs: 1 },
    ];
    expect(reportsOf([{ stores: [SOUND], allocs }])).to.deep.equal(['twoOwners']);
    expect(reportsOf([{ stores: [SOUND], allocs }], false)).to.deep.equal([]);
    expect(reportsOf([{ stores: [SOUND], allocs: [allocs[0]!, { ...allocs[1]!, isOpen: false }] }])).to.deep.equal([]);
  });
});
