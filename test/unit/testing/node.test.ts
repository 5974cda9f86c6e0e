import { expect } from 'chai';
import { DEFAULT_GEOMETRY } from '../../../src/model/geometry.ts';
import { SEQ_MAX, toSeq } from '../../../src/model/ids.ts';
import { MemoryNode } from '../../../src/testing/node.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

const TABLE = {
  version: { generation: 1, value: 1 },
  geometry: DEFAULT_GEOMETRY,
  allocs: [],
  stores: [],
  runs: [],
  writeTimeoutMs: 1_000,
};

describe('MemoryNode', () => {
  let clock: VirtualClock;
  let node: MemoryNode;
  const next = (uid = 1n) => node.tryServe({ type: 'next', counter: node.locate(uid), count: 1, floor: 0n }).first;
  const stable = () => node.tryServe({ type: 'stable', counter: node.locate(1n), after: 0n, waitMs: 0 }).stable;

  beforeEach(() => {
    clock = new VirtualClock();
    node = new MemoryNode(TABLE, clock);
  });

  it('makes a plain number stable right after the write timeout, and leaves no timer', async () => {
    next();
    await clock.elapse(999);
    expect(stable()).to.equal(undefined);
    await clock.elapse(10);
    expect([stable(), clock.timerCount]).to.deep.equal([1n, 0]);
  });

  it('makes a number allocated after skipWriteTimeout stable only after the next timeout', async () => {
    next();
    await clock.elapse(5);
    node.skipWriteTimeout();
    expect(stable()).to.equal(1n);
    next();
    expect(stable()).to.equal(1n);
    await clock.elapse(1_020);
    expect(stable()).to.equal(2n);
  });

  it('sets a counter to any value, and leaves other counters alone', () => {
    next(2n);
    for (const seq of [toSeq(SEQ_MAX - 1n), toSeq(7n), toSeq(0n)]) {
      node.setLastSeq(node.locate(1n), seq);
      expect(node.tryServe({ type: 'current', counter: node.locate(1n), floor: 0n })).to.include({ seq, exact: true });
      expect(next()).to.equal(seq + 1n);
    }
    expect(next(2n)).to.equal(2n);
  });

  it('keeps its counters when the table gets another geometry', () => {
    next(150_000n);
    node.adopt({ ...TABLE, geometry: { ...DEFAULT_GEOMETRY, uidsPerSection: 1_000_000 } });
    expect(next(150_000n)).to.equal(2n);
  });
});
