import { expect } from 'chai';
import { Arbiter } from '../../../src/arbiter/arbiter.ts';
import type { Candidate, ClusterView } from '../../../src/arbiter/cluster-view.ts';
import type { ArbiterPort, Decision, Takeover } from '../../../src/arbiter/port.ts';
import { optional, SeqError } from '../../../src/base/errors.ts';
import { type Incarnation, toSectionId } from '../../../src/model/ids.ts';
import { waitMsOf } from '../../../src/model/lease.ts';
import { DEFAULT_POLICY } from '../../../src/model/policy.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { candidate, ownedRanges, incarnation, viewOf } from './fixture.ts';

const [A, B] = [candidate('a1'), candidate('a2')];
const [a, b] = [A.incarnation, B.incarnation];
const WAIT_MS = waitMsOf(viewOf([], []).lease);
const RENEW_EVERY_MS = 500;
const LOOK_MS = 500;

/** A StoreSvr that carries decisions out when the test says so. */
class FakePort implements ArbiterPort {
  current: ClusterView | undefined;
  readonly decisions: (Decision & { readonly kind: 'assign' | 'planMove' })[] = [];
  readonly settled: number[] = [];
  /** The next calls of `settleWait` fail with these. */
  readonly settleWaitErrors: Error[] = [];
  /** At once, or when `settle` is called. */
  isSlow = false;
  /** Planned moves are through as soon as they are planned; otherwise nothing becomes of them. */
  movesAreQuick = false;
  settle: (error?: Error) => void = () => undefined;

  constructor(current: ClusterView) {
    this.current = current;
  }

  view(): ClusterView | undefined {
    return this.current;
  }

  assign(decision: Decision): Promise<string | undefined> {
    return this.#take('assign', decision);
  }

  planMove(decision: Decision): Promise<string | undefined> {
    return this.#take('planMove', decision);
  }

  /** What was decided so far, with the moment on the clock. */
  get told(): readonly string[] {
    return this.decisions.map(({ kind, moves }) => {
      const texts = moves.map(({ firstSection, sectionCount, to }) => `${firstSection}+${sectionCount} ${to.id}`);
      return `${kind} ${texts.join(' ')}`;
    });
  }

  settleWait(settled: { readonly leaseNumber: number }): Promise<string | undefined> {
    this.settled.push(settled.leaseNumber);
    const error = this.settleWaitErrors.shift();
    if (error !== undefined) return Promise.reject(error);
    if (this.current !== undefined) this.current = { ...this.current, waitMs: waitMsOf(this.current.lease) };
    return Promise.resolve(undefined);
  }

  settleWriteTimeout(): Promise<string | undefined> {
    this.current = { ...this.current!, oldWriteWaitMs: undefined };
    return Promise.resolve(undefined);
  }

  #take(kind: 'assign' | 'planMove', decision: Decision): Promise<string | undefined> {
    this.decisions.push({ ...decision, kind });
    const carryOut = (): void => {
      const view = this.current;
      if (view === undefined || (kind === 'planMove' && !this.movesAreQuick)) return;
      const version = { ...view.version, value: view.version.value + 1 };
      const sections = view.ownedRanges.flatMap((run) =>
        Array.from({ length: run.sectionCount }, (_, at) => ({
          ...run,
          firstSection: toSectionId(run.firstSection + at),
          sectionCount: 1,
        })),
      );
      for (const { firstSection, sectionCount, to } of decision.moves) {
        for (let section: number = firstSection; section < firstSection + sectionCount; section += 1) {
          sections[section] = {
            ...sections[section]!,
            ownerIncarnation: to.incarnation,
            ownerId: to.id,
            next: undefined,
            counterHolder: undefined,
          };
        }
      }
      this.current = { ...view, version, ownedRanges: sections };
    };
    if (!this.isSlow) {
      carryOut();
      return Promise.resolve(undefined);
    }
    return new Promise((resolve, reject) => {
      this.settle = (error) => {
        if (error !== undefined) return reject(error);
        carryOut();
        resolve(undefined);
      };
    });
  }
}

describe('arbiter', () => {
  let clock: VirtualClock;
  let port: FakePort;
  let arbiter: Arbiter;
  let fatal: unknown[];
  let takeovers: Takeover[];

  function begin(view: ClusterView, onBlocked?: (why: string | undefined) => void, allocsAwaited = 0): void {
    clock = new VirtualClock();
    fatal = [];
    takeovers = [];
    port = new FakePort(view);
    arbiter = new Arbiter({
      port,
      clock,
      allocsAwaited,
      onFatal: (error) => fatal.push(error),
      onTakenOver: (takeover) => takeovers.push(takeover),
      ...optional('onBlocked', onBlocked),
    });
    arbiter.lead();
  }

  /** These runs renew on time, all the others are silent. */
  async function pass(ms: number, ...renewing: readonly Incarnation[]): Promise<void> {
    const untilMs = clock.nowMs() + ms;
    while (clock.nowMs() < untilMs) {
      for (const run of renewing) if (arbiter.mayRenew(run)) arbiter.recordRenewal(run);
      await clock.elapse(Math.min(RENEW_EVERY_MS, untilMs - clock.nowMs()));
    }
  }

  // Checks rule 21.
  it('reassigns the sections of a silent owner exactly when the lease wait ends', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b])));
    await pass(1_000, a, b);
    arbiter.recordRenewal(a, [], 700n);
    await pass(WAIT_MS - 1, b);
    expect(port.told).to.deep.equal([]);
    await pass(1, b);
    expect(port.told).to.deep.equal(['assign 0+2 a2']);
    expect(port.decisions[0]).to.deep.include({
      arbiterTerm: 3,
      basedOn: { generation: 1, value: 7 },
      reason: 'lease over: a1',
    });
    expect(takeovers).to.deep.equal([
      { cause: 'leaseOver', reason: 'lease over: a1', tookMs: WAIT_MS, skippedCount: 700n },
    ]);
  });

  // Checks rule 21.
  it('starts the lease wait at its election for an owner that never renews', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b])));
    await pass(WAIT_MS - 1, b);
    expect(port.told).to.deep.equal([]);
    await pass(1, b);
    expect(port.told).to.deep.equal(['assign 0+2 a2']);
  });

  it('restarts all lease waits on each lead()', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b])));
    for (const end of [() => arbiter.stop(), () => undefined]) {
      await pass(WAIT_MS - 1, b);
      end();
      arbiter.lead();
    }
    await pass(WAIT_MS - 1, b);
    expect(port.told).to.deep.equal([]);
    await pass(1, b);
    expect(port.told.length).to.equal(1);
  });

  // Checks rule 9.
  it('waits for the lease of a superseded incarnation, even if its successor is alive', async () => {
    const newer = candidate('a1', 2);
    begin(viewOf([newer, B], ownedRanges([2, a], [2, b])));
    await pass(1_000, b, newer.incarnation);
    // The former run's last renewal, answered just before the newer one registered.
    arbiter.recordRenewal(a);
    await pass(WAIT_MS - 1, b, newer.incarnation);
    expect(port.told).to.deep.equal([]);
    await pass(1, b, newer.incarnation);
    expect(port.told).to.deep.equal(['assign 0+2 a1']);
    expect(port.decisions[0]?.moves[0]?.to.incarnation).to.equal(newer.incarnation);
    expect(port.decisions[0]?.reason).to.equal('former runs are over');
  });

  it('assigns unowned sections immediately', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, undefined])));
    await pass(1, a, b);
    expect(port.told).to.deep.equal(['assign 2+2 a1']);
    expect(port.decisions[0]?.reason).to.equal('sections without an owner');
  });

  it('assigns nothing while no AllocSvr is live, and assigns as soon as one renews', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, undefined])));
    await pass(10_000);
    expect(port.told).to.deep.equal([]);
    await pass(1, b);
    expect(port.told).to.deep.equal(['assign 0+4 a2']);
  });

  // Checks rule 22.
  it('rejects renewals of an owner while its reassignment is pending', async () => {
    for (const outcome of [undefined, new SeqError('UNAVAILABLE', 'refused')]) {
      begin(viewOf([A, B], ownedRanges([2, a], [2, b])));
      port.isSlow = true;
      await pass(WAIT_MS, b);
      expect(port.told).to.deep.equal(['assign 0+2 a2']);
      expect([arbiter.mayRenew(a), arbiter.mayRenew(b)]).to.deep.equal([false, true]);
      await pass(60_000, b);
      expect(port.decisions.length, 'one decision at a time').to.equal(1);
      expect(arbiter.mayRenew(a)).to.equal(false);
      port.settle(outcome);
      await clock.settle();
      expect(arbiter.mayRenew(a)).to.equal(true);
      arbiter.stop();
    }
  });

  // Checks rule 22.
  it('stops renewing a lease in the same step that decides to reassign', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b])));
    let couldRenew: boolean | undefined;
    port.assign = () => {
      couldRenew = arbiter.mayRenew(a);
      return new Promise(() => undefined);
    };
    await pass(WAIT_MS, b);
    expect(arbiter.mayRenew(a)).to.equal(false);
    expect(couldRenew, 'when it proposes').to.equal(false);
  });

  it('retries a rejected decision on the current table version, without a busy loop', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b])));
    port.assign = (decision) => {
      port.decisions.push({ ...decision, kind: 'assign' });
      port.current = { ...port.current!, version: { generation: 1, value: decision.basedOn.value + 1 } };
      return Promise.reject(new SeqError('UNAVAILABLE', 'refused'));
    };
    await pass(WAIT_MS, b);
    await pass(100, b);
    expect(port.decisions.map(({ basedOn }) => basedOn.value).slice(0, 3)).to.deep.equal([7, 8, 9]);
    expect(port.decisions.length).to.be.within(3, 22);
  });

  // Checks rule 22.
  it('ignores a late result of a decision from an earlier term', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b])));
    port.isSlow = true;
    await pass(WAIT_MS, b);
    const settleOld = port.settle;
    arbiter.stop();
    arbiter.lead();
    expect(arbiter.mayRenew(a), 'the old entry carries the old term and is refused').to.equal(true);
    settleOld(new SeqError('UNAVAILABLE', 'the term is over'));
    await pass(WAIT_MS - 1, b);
    expect(port.decisions.length).to.equal(1);
    await pass(1, b);
    expect(port.decisions.length).to.equal(2);
    expect(arbiter.mayRenew(a)).to.equal(false);
    settleOld(new SeqError('UNAVAILABLE', 'once more'));
    await clock.settle();
    expect(arbiter.mayRenew(a)).to.equal(false);
  });

  it('restarts a lease wait only once when the wall clock steps back twice', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b])));
    await pass(3_000, b);
    clock.jumpWall(-3_600_000);
    arbiter.wake();
    await pass(1_000, b);
    clock.jumpWall(-3_600_000);
    await pass(WAIT_MS - 1_001, b);
    expect(port.told).to.deep.equal([]);
    await pass(1, b);
    expect(port.told).to.deep.equal(['assign 0+2 a2']);
  });

  it('does not shorten the lease wait after a forward clock jump or a suspend', async () => {
    for (const change of [() => clock.jumpWall(3_600_000), () => clock.suspend(3_600_000)]) {
      begin(viewOf([A, B], ownedRanges([2, a], [2, b])));
      change();
      await pass(WAIT_MS - 1, b);
      expect(port.told).to.deep.equal([]);
      await pass(1, b);
      expect(port.told.length).to.equal(1);
      arbiter.stop();
    }
  });

  it('delays the first assignment of a new set until 500 ms after the last AllocSvr joined', async () => {
    begin(viewOf([A, B], ownedRanges([6, undefined])));
    await pass(400, a);
    await pass(499, a, b);
    expect(port.told).to.deep.equal([]);
    await pass(1, a, b);
    expect(port.told).to.deep.equal(['assign 0+3 a1 3+3 a2']);
  });

  it('assigns a new set as soon as allocsAwaited AllocSvrs have renewed', async () => {
    begin(viewOf([A], ownedRanges([6, undefined])), undefined, 2);
    await pass(2_900, a);
    expect(port.told).to.deep.equal([]);
    port.current = viewOf([A, B], ownedRanges([6, undefined]));
    await pass(1, a, b);
    expect(port.told).to.deep.equal(['assign 0+3 a1 3+3 a2']);
  });

  it('assigns a new set after 3 s if fewer than allocsAwaited AllocSvrs have joined', async () => {
    begin(viewOf([A], ownedRanges([6, undefined])), undefined, 2);
    await pass(2_999, a);
    expect(port.told).to.deep.equal([]);
    await pass(500, a);
    expect(port.told).to.deep.equal(['assign 0+6 a1']);
  });

  it('assigns a new set to the live AllocSvrs after 3 s if a registered one never renews', async () => {
    begin(viewOf([A, B], ownedRanges([6, undefined])));
    await pass(2_999, a);
    expect(port.told).to.deep.equal([]);
    await pass(500, a);
    expect(port.told).to.deep.equal(['assign 0+6 a1']);
  });

  it('plans a move to a new AllocSvr after 2 s without changes, and keeps renewing all leases', async () => {
    begin(viewOf([A, B], ownedRanges([10, a])));
    port.isSlow = true;
    await pass(1_999, a, b);
    expect(port.told).to.deep.equal([]);
    await pass(501, a, b);
    expect(port.told).to.deep.equal(['planMove 5+5 a2']);
    expect([arbiter.mayRenew(a), arbiter.mayRenew(b)]).to.deep.equal([true, true]);
  });

  it('makes no decision while the store has no cluster view', async () => {
    begin(viewOf([A, B], ownedRanges([4, undefined])));
    port.current = undefined;
    await pass(10_000, a, b);
    expect(port.told).to.deep.equal([]);
  });

  it('returns the time since the last renewal from heardMsAgo()', async () => {
    begin(viewOf([A], ownedRanges([1, a])));
    expect(arbiter.heardMsAgo(a)).to.equal(undefined);
    arbiter.recordRenewal(a);
    await pass(700);
    expect(arbiter.heardMsAgo(a)).to.equal(700);
  });

  it('calls onFatal once if a decision fails with an unexpected error', async () => {
    begin(viewOf([A, B], ownedRanges([2, undefined])));
    port.assign = () => Promise.reject(new TypeError('a bug'));
    await pass(2_000, a, b);
    expect(fatal.map(String)).to.deep.equal(['TypeError: a bug']);
  });

  it('refuses renewals, makes no decisions and leaves no timer after stop()', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, undefined])));
    arbiter.stop();
    expect([arbiter.mayRenew(a), arbiter.heardMsAgo(a), clock.timerCount]).to.deep.equal([false, undefined, 0]);
    arbiter.recordRenewal(a);
    arbiter.wake();
    await clock.elapse(60_000);
    expect([port.told, clock.timerCount]).to.deep.equal([[], 0]);
  });

  it('leaves no timer behind when it is stopped with a decision under way', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, undefined])));
    port.isSlow = true;
    await pass(1, b);
    arbiter.stop();
    port.settle();
    await clock.settle();
    expect(clock.timerCount).to.equal(0);
  });

  it('discards the renewal time of an incarnation that left the cluster', async () => {
    const gone: Candidate = candidate('a3');
    begin(viewOf([A, gone], ownedRanges([2, a])));
    await pass(100, a, gone.incarnation);
    port.current = viewOf([A], ownedRanges([2, a]));
    await pass(1_000, a);
    expect(arbiter.heardMsAgo(incarnation('a3'))).to.equal(undefined);
  });

  // Checks rule 10.
  it('reassigns the sections of an incarnation immediately when it is reported dead', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b])));
    await pass(1_000, a, b);
    port.current = { ...port.current!, allocs: [B], dead: new Set([a]) };
    arbiter.wake();
    expect(port.told).to.deep.equal(['assign 0+2 a2']);
  });

  // Checks rule 23.
  it('uses the committed wait after the lease was lowered', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b]), { waitMs: WAIT_MS * 2, leaseNumber: 1 }));
    await pass(WAIT_MS * 2 - 1, b);
    expect(port.told).to.deep.equal([]);
    await pass(1, b);
    expect(port.told).to.deep.equal(['assign 0+2 a2']);
  });

  it('calls settleWait() one full old wait after the most recent lowering of the lease', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b]), { waitMs: WAIT_MS * 2, leaseNumber: 1 }));
    await pass(WAIT_MS * 2 - LOOK_MS, a, b);
    expect(port.settled).to.deep.equal([]);
    port.current = { ...port.current!, leaseNumber: 2 };
    await pass(WAIT_MS * 2 - LOOK_MS, a, b);
    expect(port.settled).to.deep.equal([]);
    await pass(LOOK_MS * 3, a, b);
    expect(port.settled).to.deep.equal([2]);
  });

  describe('a lowering of the write timeout', () => {
    const OLD_MS = 12_000;
    const beginLowering = (waitMs = WAIT_MS) =>
      begin(viewOf([A, B], ownedRanges([2, a], [2, b]), { waitMs, oldWriteWaitMs: OLD_MS, leaseNumber: 1 }));
    const expectEndAfter = async (ms: number): Promise<void> => {
      expect(arbiter.loweringLeftMs()).to.equal(ms);
      await pass(ms - 1, a, b);
      expect(port.current?.oldWriteWaitMs).to.equal(OLD_MS);
      await pass(1, a, b);
      expect([port.current?.oldWriteWaitMs, arbiter.loweringLeftMs()]).to.deep.equal([undefined, 0]);
    };

    // Checks rule 46.
    it("ends after the lease's wait plus the readers' old wait", async () => {
      beginLowering();
      await expectEndAfter(WAIT_MS + OLD_MS);
    });

    // Checks rule 46.
    it('includes the wait of a longer former lease, even if that wait is shortened meanwhile', async () => {
      beginLowering(WAIT_MS * 2);
      await expectEndAfter(WAIT_MS * 2 + OLD_MS);
      expect(port.settled).to.deep.equal([1]);
    });

    const RESTARTS = {
      'a new term': () => arbiter.lead(),
      'another lowering': () => (port.current = { ...port.current!, leaseNumber: 2 }),
    };
    for (const [what, restart] of Object.entries(RESTARTS)) {
      it(`restarts its waiting period after ${what}`, async () => {
        beginLowering();
        await pass(OLD_MS, a, b);
        restart();
        await expectEndAfter(WAIT_MS + OLD_MS);
      });
    }
  });

  it('calls onBlocked once with the reason when paused, and with undefined when resumed', async () => {
    const showMoves: (string | undefined)[] = [];
    begin(viewOf([A, B], ownedRanges([2, undefined], [2, b])), (why) => showMoves.push(why));
    port.current = { ...port.current!, policy: { ...port.current!.policy, isPaused: true } };
    await pass(2_000, a, b);
    expect(port.told).to.deep.equal([]);
    port.current = { ...port.current, policy: { ...port.current.policy, isPaused: false } };
    await pass(1_000, a, b);
    expect(showMoves).to.deep.equal(['paused by an operator', undefined]);
    expect(port.told).to.have.length(1);
  });

  it('backs off after refused decisions despite wake() calls, and counts them in refusedCount', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, undefined])));
    port.assign = (decision) => {
      port.decisions.push({ ...decision, kind: 'assign' });
      return Promise.resolve('decided on another version');
    };
    for (let ms = 0; ms < 10_000; ms += 50) {
      arbiter.wake();
      await pass(50, a, b);
    }
    expect(port.decisions.length).to.be.within(12, 20);
    expect(arbiter.status()!.refusedCount).to.equal(port.decisions.length);
    expect(arbiter.status()!.decisionCount).to.equal(0);
  });

  it('resets its backoff after a successful decision', async () => {
    const orphaned = ownedRanges([2, a], [2, undefined]);
    begin(viewOf([A, B], orphaned));
    const carryOut = port.assign.bind(port);
    const refuse: typeof carryOut = (decision) => {
      port.decisions.push({ ...decision, kind: 'assign' });
      return Promise.resolve('decided on another version');
    };
    port.assign = refuse;
    await pass(5_000, a, b);
    port.assign = carryOut;
    await pass(1_000, a, b);
    expect(arbiter.status()!.decisionCount).to.equal(1);
    port.assign = refuse;
    port.decisions.splice(0);
    port.current = { ...port.current!, version: { generation: 1, value: 99 }, ownedRanges: orphaned };
    arbiter.wake();
    await pass(100, a, b);
    expect(port.decisions).to.have.length(5);
  });

  it('keeps a decision pending when the result of one from an earlier term arrives', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b])));
    port.isSlow = true;
    await pass(WAIT_MS, b);
    const settleOld = port.settle;
    arbiter.stop();
    arbiter.lead();
    await pass(WAIT_MS, b);
    expect(port.decisions.length).to.equal(2);
    settleOld(new SeqError('UNAVAILABLE', 'the term is over'));
    await pass(5_000, b);
    expect(port.decisions.length, 'one decision at a time').to.equal(2);
    expect(arbiter.mayRenew(a)).to.equal(false);
  });

  it('keeps renewing an owner that loses no section in the pending decision', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b], [2, undefined])));
    port.isSlow = true;
    await pass(1, b);
    expect(port.told).to.deep.equal(['assign 4+2 a2']);
    expect(arbiter.mayRenew(a)).to.equal(true);
  });

  it('blocks takeovers in a mass failure with staggered renewals, until enough AllocSvrs return', async () => {
    const [C, D] = [candidate('a3'), candidate('a4')];
    const showMoves: (string | undefined)[] = [];
    const policy = DEFAULT_POLICY;
    begin(
      viewOf([A, B, C, D], ownedRanges([2, a], [2, b], [2, C.incarnation], [2, D.incarnation]), { policy }),
      (why) => showMoves.push(why),
    );
    for (const run of [a, b, C.incarnation]) {
      arbiter.recordRenewal(run);
      await clock.elapse(150);
      arbiter.recordRenewal(D.incarnation);
    }
    await pass(120_000, D.incarnation);
    expect(port.told).to.deep.equal([]);
    expect(arbiter.status()!.massFailure).to.deep.equal({ silent: ['a1', 'a2', 'a3'], totalCount: 4 });
    expect(arbiter.blockedBy).to.match(/^3 of 4 AllocSvrs are silent/);
    expect(showMoves.length, 'it is said again every minute').to.be.within(2, 3);
    await pass(1_000, D.incarnation, a);
    expect(port.told).to.deep.equal(['assign 2+2 a1 4+2 a4']);
    expect([showMoves.at(-1), arbiter.blockedBy]).to.deep.equal([undefined, undefined]);
  });

  it('reserves the sections of a gracefully stopped AllocSvr for its return for 10 s', async () => {
    const left = ownedRanges([2, undefined], [2, undefined]).map((run, at) => ({
      ...run,
      counterHolder: [A.id, B.id][at],
    }));
    begin(viewOf([B], left));
    await pass(100_000);
    await pass(9_000, b);
    expect(port.told).to.deep.equal(['assign 2+2 a2']);
    port.current = { ...port.current!, allocs: [A, B] };
    await pass(500, a, b);
    expect(port.told).to.deep.equal(['assign 2+2 a2', 'assign 0+2 a1']);

    arbiter.stop();
    begin(viewOf([B], left));
    await pass(9_999, b);
    expect(port.told).to.deep.equal(['assign 2+2 a2']);
    await pass(501, b);
    expect(port.told, 'it does not come').to.deep.equal(['assign 2+2 a2', 'assign 0+2 a2']);
  });

  it('moves all sections of a draining AllocSvr in one decision, despite movesInFlightMax', async () => {
    const policy = { ...viewOf([], []).policy, movesInFlightMax: 4 };
    begin(viewOf([B], ownedRanges([10, a], [2, b]), { draining: [A], policy }));
    port.movesAreQuick = true;
    await pass(100, a, b);
    expect(port.told).to.deep.equal(['planMove 0+10 a2']);
    expect(arbiter.status()!.decisionCount).to.equal(1);
  });

  it('rebalances to a new AllocSvr in batches, then waits a minute before balancing by load', async () => {
    const policy = { ...viewOf([], []).policy, movesInFlightMax: 3 };
    begin(viewOf([A, B], ownedRanges([10, a]), { policy }));
    port.movesAreQuick = true;
    await pass(3_000, a, b);
    expect(port.told).to.deep.equal(['planMove 5+3 a2', 'planMove 8+2 a2']);
    const loads = [2, 3].map((section) => ({ section: toSectionId(section), callsPerSecond: 10_000 }));
    const renewing = async (ms: number): Promise<void> => {
      for (let passedMs = 0; passedMs < ms; passedMs += RENEW_EVERY_MS) {
        arbiter.recordRenewal(a, loads);
        await pass(RENEW_EVERY_MS, b);
      }
    };
    await renewing(55_000);
    expect(port.told.length).to.equal(2);
    expect(Math.round(arbiter.callsPerSecond(a))).to.equal(20_000);
    await renewing(15_000);
    expect(port.told.slice(2)).to.deep.equal(['planMove 3+1 a2']);
  });

  it('runs move() in batches even while paused, and does not undo it until rebalance()', async () => {
    const policy = { ...DEFAULT_POLICY, isPaused: true, movesInFlightMax: 2 };
    begin(viewOf([A, B], ownedRanges([4, a], [4, b]), { policy }));
    port.movesAreQuick = true;
    await pass(500, a, b);
    const moved = arbiter.move({ firstSection: 4, sectionCount: 4 }, A.id, { reason: 'because' });
    await pass(100, a, b);
    expect(await moved).to.deep.equal([{ firstSection: 4, sectionCount: 4, to: A }]);
    expect(port.told).to.deep.equal(['planMove 4+2 a1', 'planMove 6+2 a1']);
    expect(port.decisions[0]!.reason).to.equal('operator: because');
    expect(port.decisions[0]!.cause).to.equal('operator');
    port.current = { ...port.current!, policy: { ...policy, isPaused: false } };
    await pass(60_000, a, b);
    expect(port.told.length, 'the planner would have levelled them').to.equal(2);
    const rebalanced = arbiter.rebalance({ reason: '' });
    await pass(100, a, b);
    expect(await rebalanced).to.deep.equal([{ firstSection: 4, sectionCount: 4, to: B }]);
    expect(port.told.slice(2)).to.deep.equal(['planMove 4+2 a2', 'planMove 6+2 a2']);
    expect(port.decisions[2]!.reason).to.equal('operator: spread evenly');
  });

  it('rebalances automatically when a drained AllocSvr returns after a manual rebalance', async () => {
    begin(viewOf([A, B], ownedRanges([8, a])));
    port.movesAreQuick = true;
    await pass(500, a, b);
    const rebalanced = arbiter.rebalance({ reason: '' });
    await pass(500, a, b);
    expect((await rebalanced).length).to.equal(1);
    port.current = { ...port.current!, allocs: [A], draining: [B] };
    await pass(5_000, a, b);
    expect(port.told).to.deep.equal(['planMove 4+4 a2', 'planMove 4+4 a1']);
    port.current = { ...port.current, allocs: [A, B], draining: [] };
    await pass(5_000, a, b);
    expect(port.told.slice(2)).to.deep.equal(['planMove 4+4 a2']);
  });

  it('returns moves from a dry run and from plan() without applying them', async () => {
    begin(viewOf([A, B], ownedRanges([10, a]), { policy: { ...DEFAULT_POLICY, isPaused: true } }));
    await pass(3_000, a, b);
    const dry = { reason: '', isDryRun: true };
    expect(await arbiter.rebalance(dry)).to.deep.equal([{ firstSection: 5, sectionCount: 5, to: B }]);
    expect(await arbiter.move({ firstSection: 0, sectionCount: 1 }, B.id, dry)).to.deep.equal([
      { firstSection: 0, sectionCount: 1, to: B },
    ]);
    const { step, blockedBy } = arbiter.plan();
    expect(step).to.deep.include({
      kind: 'planMove',
      moves: [{ firstSection: 5, sectionCount: 5, to: B }],
      reason: 'spread evenly',
    });
    expect(blockedBy).to.equal('paused by an operator');
    await pass(5_000, a, b);
    expect(port.told).to.deep.equal([]);
  });

  it('rejects operator requests that are invalid, exceed the queue limit or outlive the term', async () => {
    begin(viewOf([A, B], ownedRanges([10, a])));
    port.isSlow = true;
    await pass(500, a, b);
    const failures: string[] = [];
    const failed = (error: unknown): void => {
      failures.push((error as SeqError).code);
    };
    await arbiter.move({ firstSection: 0, sectionCount: 11 }, B.id, { reason: '' }).catch(failed);
    expect(failures).to.deep.equal(['INVALID_ARGUMENT']);
    for (let request = 0; request < 17; request += 1)
      arbiter.move({ firstSection: 0, sectionCount: 1 }, B.id, { reason: '' }).catch(failed);
    await clock.settle();
    expect(failures.slice(1)).to.deep.equal(['RESOURCE_EXHAUSTED']);
    arbiter.stop();
    await clock.settle();
    expect(failures.slice(2)).to.deep.equal(Array(16).fill('UNAVAILABLE'));
    await arbiter.rebalance({ reason: '' }).catch(failed);
    expect(failures.at(-1)).to.equal('UNAVAILABLE');
    expect([arbiter.status(), arbiter.plannerInput(), arbiter.blockedBy]).to.deep.equal([
      undefined,
      undefined,
      undefined,
    ]);
  });

  it('plans a requested move, and cancels moves that make no progress for 10 s', async () => {
    begin(viewOf([A, B], ownedRanges([4, a, b], [4, b])));
    const kept: (string | undefined)[] = [];
    await pass(500, a, b);
    arbiter.move({ firstSection: 4, sectionCount: 4 }, A.id, { reason: '' }).then(
      () => kept.push('planned'),
      () => kept.push('given up'),
    );
    await pass(10_500, a, b);
    expect(kept).to.deep.equal(['planned']);
    expect(port.told.at(-1)).to.equal('planMove 0+4 a1');
    expect(port.decisions.at(-1)!.reason).to.match(/^called off: planned moves do not get on/);
  });

  it('cancels a move to an expired AllocSvr, also after that AllocSvr has lost its sections', async () => {
    begin(viewOf([A, B], ownedRanges([4, a, b], [4, b])));
    await pass(WAIT_MS + LOOK_MS, a);
    expect(port.told.slice(0, 2)).to.deep.equal(['assign 4+4 a1', 'planMove 0+4 a1']);
    expect(port.decisions[1]!.reason).to.equal('called off: whom the sections were to go to is lost');
  });

  it('cancels a move to an AllocSvr that has no sections, once its lease has expired', async () => {
    begin(viewOf([A, B], ownedRanges([4, a], [4, a, b])));
    await pass(WAIT_MS - 1, a);
    expect(port.told).to.deep.equal([]);
    await pass(LOOK_MS, a);
    expect(port.told[0]).to.equal('planMove 4+4 a1');
  });

  it('does not cancel slow planned moves while they make progress', async () => {
    begin(viewOf([A, B], ownedRanges([4, a, b], [4, b])));
    for (const movedCount of [1, 2, 3]) {
      await pass(6_000, a, b);
      const version = { generation: 1, value: 7 + movedCount };
      port.current = {
        ...port.current!,
        version,
        ownedRanges: ownedRanges([4 - movedCount, a, b], [4 + movedCount, b]),
      };
    }
    expect(port.decisions.filter(({ reason }) => reason.startsWith('called off'))).to.deep.equal([]);
  });

  it('does not call settleWait() early after a forward clock jump or a suspend', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b]), { waitMs: WAIT_MS * 2, leaseNumber: 1 }));
    await pass(100, a, b);
    clock.jumpWall(3_600_000);
    clock.suspend(3_600_000);
    await pass(WAIT_MS * 2 - 101, a, b);
    expect(port.settled).to.deep.equal([]);
    await pass(LOOK_MS, a, b);
    expect(port.settled).to.deep.equal([1]);
  });

  it('retries a failed settleWait() after another full old wait', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b]), { waitMs: WAIT_MS * 2, leaseNumber: 1 }));
    port.settleWaitErrors.push(new SeqError('RESOURCE_EXHAUSTED', 'too many proposals'));
    await pass(WAIT_MS * 4 - 1, a, b);
    expect(port.settled).to.deep.equal([1]);
    await pass(LOOK_MS * 3, a, b);
    expect(port.settled).to.deep.equal([1, 1]);
  });

  it('restarts the delay before settleWait() in each new term', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b]), { waitMs: WAIT_MS * 2, leaseNumber: 1 }));
    for (let term = 0; term < 3; term += 1) {
      await pass(WAIT_MS, a, b);
      arbiter.stop();
      arbiter.lead();
    }
    expect(port.settled).to.deep.equal([]);
  });

  it('reports renewals, loads, moving sections and decision counts in status()', async () => {
    begin(viewOf([A], ownedRanges([3, a], [2, a, b]), { draining: [B] }));
    port.movesAreQuick = true;
    arbiter.recordRenewal(a, [{ section: toSectionId(0), callsPerSecond: 30 }]);
    await pass(200);
    expect(arbiter.status()).to.deep.equal({
      blockedBy: undefined,
      massFailure: undefined,
      isPaused: false,
      movingCount: 0,
      decisionCount: 1,
      refusedCount: 0,
      heard: [
        { id: 'a1', incarnation: a, heardMsAgo: 200, waitLeftMs: WAIT_MS - 200, callsPerSecond: 30 },
        { id: 'a2', incarnation: b, heardMsAgo: undefined, waitLeftMs: WAIT_MS - 200, callsPerSecond: 0 },
      ],
    });
    expect(port.decisions[0]!.reason, 'to one that is draining').to.match(/^called off/);
  });
});
