import { expect } from 'chai';
import { highestTraffic, restoreState } from '../../../../src/store/snapshot/restart-state.ts';
import { GENERATION, INIT, raiseOf, run, TestReplica } from '../../../harness/fixtures/store.ts';

const A = run('a1');
const IMPORTED = 5_000_000_000n;
const SPAN = { section: 0, from: 700n, to: IMPORTED };

describe('recordImport', () => {
  /** Section 0 had 700 numbers of traffic, then an import, then 200 more. */
  function imported(): TestReplica {
    const store = TestReplica.with(A);
    store.assign(A, 0, 2);
    store.raise(A, raiseOf(0, 1, IMPORTED + 200n));
    store.run({ type: 'recordImport', spans: [SPAN] });
    return store;
  }

  it('excludes only the imported span from highestTraffic, also after a restart', () => {
    const store = imported();
    store.restart();
    expect(highestTraffic(store.state)).to.equal(900n);
  });

  it('does not reduce the traffic of other sections', () => {
    const store = imported();
    store.raise(A, raiseOf(1, 1, 4_000_000_000n));
    expect(highestTraffic(store.state)).to.equal(4_000_000_000n);
  });

  it('counts a repeated span once', () => {
    const store = imported();
    store.run({ type: 'recordImport', spans: [SPAN, SPAN] });
    expect(highestTraffic(store.state)).to.equal(900n);
  });

  it('ignores a span that lies above the maxSeq of its section, or in an unknown section', () => {
    const store = imported();
    const spans = [1, 5, 1_000_000].map((section) => ({ section, from: 100n, to: IMPORTED }));
    store.run({ type: 'recordImport', spans });
    expect([...store.state.imports.keys()]).to.deep.equal([0]);
  });

  it('is refused below cluster level 3', () => {
    const store = new TestReplica();
    store.run({ ...INIT, level: 2 });
    expect(store.run({ type: 'recordImport', spans: [SPAN] })).to.include({ type: 'refused' });
  });

  it('makes a restore bump only that section by importedPercent, which does not count as traffic', () => {
    const { state } = imported();
    const restoration = { generation: GENERATION + 1, clusterId: 'd'.repeat(32), members: [], isRehearsal: false };
    restoreState(state, { wallMs: 0, ...restoration, bump: 1_000n, importedPercent: 50 });
    expect(state.sections.slice(0, 2).map(({ base }) => base)).to.deep.equal([
      IMPORTED + 1_200n + (IMPORTED - 700n) / 2n,
      1_100n,
    ]);
    expect(highestTraffic(state)).to.equal(1_900n);
  });
});
