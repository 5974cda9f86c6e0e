import { expect } from 'chai';
import { atOnce } from '../../../../src/base/slices.ts';
import { ceilingCountMaxOf } from '../../../../src/model/ceilings.ts';
import { type Slot, toSeq } from '../../../../src/model/ids.ts';
import { DEFAULT_KEY_SLOT_COUNT, encodeKey, locateKey, makeKeySlots } from '../../../../src/model/keys.ts';
import { RAISE_DELTA_MAX } from '../../../../src/model/window.ts';
import { countsOf } from '../../../../src/store/snapshot/file.ts';
import { GrowthMeter, SAMPLE_EVERY_MS } from '../../../../src/store/snapshot/growth.ts';
import { highestTraffic, recoverState } from '../../../../src/store/snapshot/restart-state.ts';
import {
  dump,
  GENERATION,
  GEOMETRY,
  INIT,
  MOTIVE,
  raiseOf,
  releaseOf,
  run,
  TestReplica,
} from '../../../harness/fixtures/store.ts';

const [A, B] = [run('a1'), run('b1')];
/** The first key section. It has 16 slots, and so room for two own ceilings. */
const KEYS = 70;
const MEMBER = { id: 1, name: 's1', nodeUuid: 'a'.repeat(32), peerAddress: 's1:1', address: 's1:2' };

describe('per-slot ceilings in the store', () => {
  let store: TestReplica;
  const found = (level: number): void => {
    store = new TestReplica();
    store.run({ ...INIT, level, keySlots: makeKeySlots(48, Buffer.alloc(16, 7)) });
    for (const caller of [A, B]) store.register(caller);
    store.assign(A, 0, 73);
  };
  const raise = (slot: number, ceiling: bigint, { section = KEYS, caller = A, epoch = 1 } = {}) =>
    store.raise(caller, {
      ...raiseOf(section, epoch, 0n),
      ceilings: [{ slot: slot as Slot, ceiling: toSeq(ceiling) }],
    });
  const shown = (section = store.section(KEYS)): string =>
    [
      `(${section.base}, ${section.maxSeq}]`,
      ...(section.ceilings ?? []).map(({ slot, ceiling }) => `${slot}:${ceiling}`),
    ].join(' ');

  beforeEach(() => found(3));

  // Checks rule 39.
  it('keep the highest value, and survive a restart and a change of owner', () => {
    for (const ceiling of [5_000n, 9_000n, 5_000n]) raise(3, ceiling);
    const before = dump(store.state);
    store.restart();
    expect(dump(store.state)).to.deep.equal(before);
    store.assign(B, KEYS);
    expect(shown()).to.equal('(100, 200] 3:9000');
    expect(store.state.ownCeilingCount).to.equal(1);
  });

  for (const [what, attempt, code] of [
    ['a former epoch', () => raise(3, 500n, { epoch: 0 }), 'NOT_OWNER'],
    ['another AllocSvr', () => raise(3, 500n, { caller: B }), 'NOT_OWNER'],
    ['a uid', () => raise(3, 500n, { section: 0 }), 'INVALID_ARGUMENT'],
    ['a slot beyond its section', () => raise(16, 500n), 'INVALID_ARGUMENT'],
    ['too large a step', () => raise(3, RAISE_DELTA_MAX + 101n), 'INVALID_ARGUMENT'],
    ['cluster level 2', () => (found(2), raise(3, 500n)), 'INVALID_ARGUMENT'],
  ] as const) {
    it(`are refused for ${what}`, () => {
      expect(attempt()).to.have.nested.property('outcomes[0].code', code);
      expect(store.state.sections.some(({ ceilings }) => ceilings !== undefined)).to.equal(false);
    });
  }

  it('cause a new routing version when the cluster rises to level 3', () => {
    found(2);
    const before = store.state.version.value;
    store.run({ type: 'raiseLevel', level: 3, ...MOTIVE });
    expect(store.state.version.value).to.equal(before + 1);
  });

  // Checks rule 39.
  it('fold the lowest into maxSeq when the section is full', () => {
    raise(1, 9_000n);
    raise(2, 5_000n);
    expect(raise(3, 7_000n)).to.deep.equal({
      type: 'raises',
      outcomes: [{ type: 'raised', maxSeq: 5_000n }],
      folds: [{ section: KEYS, ceilingCount: 1, formerMaxSeq: 100n, maxSeq: 5_000n }],
    });
    expect(shown()).to.equal('(0, 5000] 1:9000 3:7000');
  });

  // Checks rule 40.
  it('keep a release from lowering maxSeq below a folded ceiling', () => {
    for (const [slot, ceiling] of [5_000n, 7_000n, 9_000n].entries()) raise(slot, ceiling);
    store.release(A, releaseOf(KEYS, 1, 40n));
    expect(shown()).to.equal('(5000, 5000] 1:7000 2:9000');
  });

  // Checks rule 40.
  it('let the release lower maxSeq in a section that never folded', () => {
    raise(1, 9_000n);
    store.release(A, releaseOf(KEYS, 1, 40n));
    expect(shown()).to.equal('(40, 40] 1:9000');
  });

  // Checks rule 39.
  it('never merge their section into a range', () => {
    raise(1, 9_000n);
    raise(1, 9_000n, { section: KEYS + 1 });
    store.assign(B, KEYS - 1, 4);
    expect(
      store.state.windowsOf(B).map(({ sectionCount, ceilings = [] }) => `${sectionCount}/${ceilings.length}`),
    ).to.deep.equal(['1/0', '1/1', '1/1', '1/0']);
  });

  // Checks rule 42.
  it('are all bumped by a restore', () => {
    raise(1, 9_000n);
    recoverState(store.state, { member: MEMBER, generation: GENERATION + 1, bump: 50n });
    expect(shown()).to.equal('(150, 150] 1:9050');
  });

  it('count towards highestTraffic unless they were imported', () => {
    raise(1, 9_000n);
    expect([countsOf(store.state).maxSeq, highestTraffic(store.state)]).to.deep.equal([9_000n, 9_000n]);
    store.run({ type: 'recordImport', spans: [{ section: KEYS, slot: 1, from: 100n, to: 8_100n }] });
    store.restart();
    expect(highestTraffic(store.state)).to.equal(1_000n);
    recoverState(store.state, { member: MEMBER, generation: GENERATION + 1, bump: 50n, importedPercent: 10 });
    expect([shown(), highestTraffic(store.state)]).to.deep.equal(['(150, 150] 1:9850', 1_050n]);
  });

  // Checks rule 42.
  it('let GrowthMeter measure a busy key despite a larger, imported key in its section', () => {
    const meter = new GrowthMeter();
    const sample = (minute: number): void => atOnce(meter.sample(store.state, minute * SAMPLE_EVERY_MS));
    sample(0);
    raise(1, 10n ** 12n);
    store.run({ type: 'recordImport', spans: [{ section: KEYS, slot: 1, from: 100n, to: 10n ** 12n }] });
    raise(2, 60_100n);
    sample(1);
    expect(atOnce(meter.peak())?.maxSeqPerSecond).to.equal(1_000);
  });

  it('have room for 10,000 keys in a default cluster', () => {
    const keySlots = makeKeySlots(DEFAULT_KEY_SLOT_COUNT, Buffer.alloc(16, 7));
    const counts = new Map<number, number>();
    for (let at = 0; at < 10_000; at++) {
      const { section } = locateKey({ geometry: GEOMETRY, keySlots }, encodeKey(`events-${at}`));
      counts.set(section, (counts.get(section) ?? 0) + 1);
    }
    expect(Math.max(...counts.values())).to.be.below(ceilingCountMaxOf(keySlots.slotsPerSection) * 0.6);
  });
});
