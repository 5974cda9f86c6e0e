import { expect } from 'chai';
import { SEQ_MAX } from '../../../../src/model/ids.ts';
import {
  ageOriginOf,
  isRecovered,
  recoverState,
  restoreRateOf,
  restoreState,
} from '../../../../src/store/snapshot/restart-state.ts';
import { ADVANCED_MAX, firstAge, jumpRateOf, withAdvances } from '../../../../src/store/state/data-age.ts';
import { Replica } from '../../../../src/store/state/replica.ts';
import { recordAudit } from '../../../../src/store/state/result.ts';
import { GENERATION, INIT, MEMBER, raiseOf, run, TestReplica } from '../../../harness/fixtures/store.ts';

const A = run('a1');
const DAY_MS = 86_400_000;
const FOUNDED_MS = GENERATION * 1000;

describe('the age of the data', () => {
  let store: TestReplica;

  beforeEach(() => {
    store = TestReplica.with(A);
    store.assign(A, 3);
  });

  const jump = (bump: bigint, atMs = FOUNDED_MS + DAY_MS) =>
    store.run({ type: 'jump', bump, mayPassInt32: false, reason: 'test', atMs });
  const rate = (): number => jumpRateOf(store.state, store.state.age!, 1_000);

  /** Raises section 3 in the largest steps of ordinary traffic. */
  function use(count: bigint): void {
    for (let to = 10_000_000n; to <= count; to += 10_000_000n) store.raise(A, raiseOf(3, 1, to));
  }

  it('is renewed by a jump, which retires owners, handoffs and incarnations, and begins a generation', () => {
    store.assign(A, 4);
    const releases = [{ firstSection: 4, sectionCount: 1, epoch: 1, trueMax: 7n, digest: 'ab'.repeat(32) }];
    store.run({ type: 'release', ...A, generation: GENERATION, releases } as never);
    const { value } = store.state.version;
    jump(5_000n);
    expect([0, 3, 4].map((at) => store.section(at).base)).to.deep.equal([5_000n, 5_100n, 5_007n]);
    expect([store.section(3).owner, store.section(4).handoff]).to.deep.equal([undefined, undefined]);
    expect(store.state.isCurrent(A)).to.equal(false);
    expect(store.state.version).to.deep.equal({ generation: GENERATION + 86_400, value: value + 1 });
    expect(store.state.age).to.include({ servedAtMs: FOUNDED_MS + DAY_MS, liftedBy: 5_000n });
  });

  it('lets a jump stop at 2^63-1', () => {
    jump(SEQ_MAX - 50n);
    expect([store.section(0).maxSeq, store.section(3).maxSeq]).to.deep.equal([SEQ_MAX - 50n, SEQ_MAX]);
  });

  it('gives a rate of ten times the average of the busiest ceiling, over at least a day', () => {
    expect(rate()).to.equal(1_000);
    use(8_640_000_000n);
    expect(rate()).to.equal(1_000_000);
    store.run({ type: 'recordTime', atMs: FOUNDED_MS + 10 * DAY_MS, jumpRate: 1_000 });
    expect(rate()).to.equal(100_000);
  });

  // Checks rule 46.
  it('leaves jumps and large advances out of the rate', () => {
    store.raise(A, raiseOf(3, 1, 10n ** 12n));
    jump(10n ** 11n);
    expect(rate()).to.equal(1_000);
  });

  it('remembers only the largest advances', () => {
    const raised = Array.from({ length: ADVANCED_MAX + 1 }, (_, section) => ({
      section,
      before: { maxSeq: 0n },
      after: { maxSeq: 10n ** 9n + BigInt(section) },
      slots: [],
    }));
    const { advanced } = withAdvances(store.state.age!, raised as never, 10_000n);
    expect([advanced.size, advanced.has(0), advanced.has(1)]).to.deep.equal([ADVANCED_MAX, false, true]);
  });

  it("replays an administrator's agreement to the hash that 0.12.0 has", () => {
    store.run({ type: 'jump', bump: 0n, mayPassInt32: true, reason: '', atMs: 5 });
    store.run({ type: 'jump', bump: 7n, mayPassInt32: false, reason: '', atMs: 5 });
    expect(store.replica.hash).to.equal('2b59c8e2ee38b4284d8d9f049792d303');
  });

  it('is part of a snapshot', () => {
    store.raise(A, raiseOf(3, 1, 10n ** 12n));
    store.run({ type: 'jump', bump: 7n, mayPassInt32: true, reason: '', atMs: FOUNDED_MS + 5 });
    const { replica } = store;
    const read = new Replica(replica.parseSnapshot(replica.snapshot())!, () => undefined);
    expect(read.state.age).to.deep.equal(store.state.age);
    expect(replica.generationOf(replica.snapshot())).to.equal(GENERATION + 1);
  });

  it('gives a restore at least the default rate, and the configured one if that is higher', () => {
    const rates = [0, 5_000].map((jumpRate) => {
      store.run({ type: 'recordTime', atMs: FOUNDED_MS, jumpRate });
      return restoreRateOf(store.state, FOUNDED_MS);
    });
    expect(rates).to.deep.equal([1_000, 5_000]);
  });

  it('begins again with a restore, but not with a forced recovery, which a later jump does not hide', () => {
    const { state } = store;
    const member = { ...MEMBER, id: 70_000, nodeUuid: 'f'.repeat(32) };
    recoverState(state, { generation: GENERATION + 9, bump: 50n, member });
    recordAudit(state, { kind: 'recover', reason: '', atMs: 0, term: 1 });
    expect(state.age).to.include({ servedAtMs: FOUNDED_MS, liftedBy: 50n });
    jump(1n);
    expect(isRecovered(state)).to.equal(true);

    const restoration = { clusterId: 'e'.repeat(32), members: [MEMBER], isRehearsal: false, bump: 100n };
    restoreState(state, { ...restoration, generation: GENERATION + 99_999, wallMs: FOUNDED_MS + 2 * DAY_MS });
    recordAudit(state, { kind: 'restore', reason: '', atMs: 0, term: 1 });
    expect(state.age).to.include({ foundedAtMs: FOUNDED_MS, servedAtMs: FOUNDED_MS + 2 * DAY_MS, liftedBy: 151n });
    jump(1n, FOUNDED_MS + 3 * DAY_MS);
    expect(isRecovered(state)).to.equal(false);
  });

  it('exists only from cluster level 4, and then leaves out the bumps from before', () => {
    store = new TestReplica();
    store.run({ ...INIT, level: 3 });
    store.run({ type: 'setPolicy', policy: store.state.cluster!.policy, reason: '', atMs: 0 });
    recoverState(store.state, { generation: GENERATION + 9, bump: 10n ** 12n, member: MEMBER });
    const raise = { type: 'raiseLevel', level: 4, reason: '', atMs: 0 } as const;
    for (const result of [jump(1n), store.run({ type: 'recordTime', atMs: 1, jumpRate: 1 }), store.run(raise)])
      expect(result.type).to.equal('refused');
    store.run({ ...raise, age: ageOriginOf(store.state, FOUNDED_MS + 7) });
    expect(store.state.age).to.deep.equal(
      firstAge({ foundedAtMs: FOUNDED_MS, servedAtMs: FOUNDED_MS + 7, liftedBy: 10n ** 12n }),
    );
    expect(rate()).to.equal(1_000);
  });
});
