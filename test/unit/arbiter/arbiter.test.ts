import { expect } from 'chai';
import { Arbiter } from '../../../src/arbiter/arbiter.js';
import type { Candidate, ClusterView } from '../../../src/arbiter/cluster-view.js';
import type { ArbiterPort, Decision, Takeover } from '../../../src/arbiter/port.js';
import { optional, SeqError } from '../../../src/base/errors.js';
import { type Incarnation, toSectionId } from '../../../src/model/ids.js';
import { waitMsOf } from '../../../src/model/lease.js';
import { DEFAULT_POLICY } from '../../../src/model/policy.js';
import { VirtualClock } from '../../harness/virtual-clock.js';
import { candidate, ownedRanges, incarnation, viewOf } from './fixture.js';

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

  it('starts the wait at its election for an owner it never heard from', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b])));
    await pass(WAIT_MS - 1, b);
    expect(port.told).to.deep.equal([]);
    await pass(1, b);
    expect(port.told).to.deep.equal(['assign 0+2 a2']);
  });

  it('begins all waits anew when it leads again', async () => {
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

  it('gives away what nobody owns at once', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, undefined])));
    await pass(1, a, b);
    expect(port.told).to.deep.equal(['assign 2+2 a1']);
    expect(port.decisions[0]?.reason).to.equal('sections without an owner');
  });

  it('moves nothing while nobody is there to take it, and looks again when someone comes', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, undefined])));
    await pass(10_000);
    expect(port.told).to.deep.equal([]);
    await pass(1, b);
    expect(port.told).to.deep.equal(['assign 0+4 a2']);
  });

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

  it('decides again after a refusal, on the version of then, and without spinning', async () => {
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

  it('starts a wait again, once, when a clock steps back, and never waits longer than that', async () => {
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

  it('does not wait a moment less when the date is set forward, or after a suspend', async () => {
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

  it('lets a fresh set settle, so that all who start together get a share', async () => {
    begin(viewOf([A, B], ownedRanges([6, undefined])));
    await pass(400, a);
    await pass(499, a, b);
    expect(port.told).to.deep.equal([]);
    await pass(1, a, b);
    expect(port.told).to.deep.equal(['assign 0+3 a1 3+3 a2']);
  });

  it('assigns a fresh set as soon as the expected number of AllocSvrs has come, however slowly', async () => {
    begin(viewOf([A], ownedRanges([6, undefined])), undefined, 2);
    await pass(2_900, a);
    expect(port.told).to.deep.equal([]);
    port.current = viewOf([A, B], ownedRanges([6, undefined]));
    await pass(1, a, b);
    expect(port.told).to.deep.equal(['assign 0+3 a1 3+3 a2']);
  });

  it('deals it out to those that came, when no other one does', async () => {
    begin(viewOf([A], ownedRanges([6, undefined])), undefined, 2);
    await pass(2_999, a);
    expect(port.told).to.deep.equal([]);
    await pass(500, a);
    expect(port.told).to.deep.equal(['assign 0+6 a1']);
  });

  it('gives what is left to those that came, when one that is registered stays silent', async () => {
    begin(viewOf([A, B], ownedRanges([6, undefined])));
    await pass(2_999, a);
    expect(port.told).to.deep.equal([]);
    await pass(500, a);
    expect(port.told).to.deep.equal(['assign 0+6 a1']);
  });

  it('plans a move for a newcomer once all has been quiet for two seconds, and disowns nobody by it', async () => {
    begin(viewOf([A, B], ownedRanges([10, a])));
    port.isSlow = true;
    await pass(1_999, a, b);
    expect(port.told).to.deep.equal([]);
    await pass(501, a, b);
    expect(port.told).to.deep.equal(['planMove 5+5 a2']);
    expect([arbiter.mayRenew(a), arbiter.mayRenew(b)]).to.deep.equal([true, true]);
  });

  it('decides nothing while the store shows it nothing to decide on', async () => {
    begin(viewOf([A, B], ownedRanges([4, undefined])));
    port.current = undefined;
    await pass(10_000, a, b);
    expect(port.told).to.deep.equal([]);
  });

  it('says how long ago a run was heard', async () => {
    begin(viewOf([A], ownedRanges([1, a])));
    expect(arbiter.heardMsAgo(a)).to.equal(undefined);
    arbiter.recordRenewal(a);
    await pass(700);
    expect(arbiter.heardMsAgo(a)).to.equal(700);
  });

  it('ends the process for a bug in a decision, and does not try it again and again', async () => {
    begin(viewOf([A, B], ownedRanges([2, undefined])));
    port.assign = () => Promise.reject(new TypeError('a bug'));
    await pass(2_000, a, b);
    expect(fatal.map(String)).to.deep.equal(['TypeError: a bug']);
  });

  it('ends with its leadership: nobody may renew, nothing is decided, no timer is left', async () => {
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

  it('knows nothing of runs that left the cluster', async () => {
    const gone: Candidate = candidate('a3');
    begin(viewOf([A, gone], ownedRanges([2, a])));
    await pass(100, a, gone.incarnation);
    port.current = viewOf([A], ownedRanges([2, a]));
    await pass(1_000, a);
    expect(arbiter.heardMsAgo(incarnation('a3'))).to.equal(undefined);
  });

  it('reassigns the sections of an incarnation at once when it is reported dead', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b])));
    await pass(1_000, a, b);
    port.current = { ...port.current!, allocs: [B], dead: new Set([a]) };
    arbiter.wake();
    expect(port.told).to.deep.equal(['assign 0+2 a2']);
  });

  it('uses the committed wait after the lease was lowered', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b]), { waitMs: WAIT_MS * 2, leaseNumber: 1 }));
    await pass(WAIT_MS * 2 - 1, b);
    expect(port.told).to.deep.equal([]);
    await pass(1, b);
    expect(port.told).to.deep.equal(['assign 0+2 a2']);
  });

  it('lets the wait follow a lowered lease after one whole former wait under this leader, per lease', async () => {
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

    it("ends after the lease's wait plus the readers' old wait", async () => {
      beginLowering();
      await expectEndAfter(WAIT_MS + OLD_MS);
    });

    it('waits out a longer former lease, although the wait for leases shrinks meanwhile', async () => {
      beginLowering(WAIT_MS * 2);
      await expectEndAfter(WAIT_MS * 2 + OLD_MS);
      expect(port.settled).to.deep.equal([1]);
    });

    const RESTARTS = {
      'a new term': () => arbiter.lead(),
      'another lowering': () => (port.current = { ...port.current!, leaseNumber: 2 }),
    };
    for (const [what, restart] of Object.entries(RESTARTS)) {
      it(`starts over with ${what}`, async () => {
        beginLowering();
        await pass(OLD_MS, a, b);
        restart();
        await expectEndAfter(WAIT_MS + OLD_MS);
      });
    }
  });

  it('says why nothing is decided, once, and when that is over', async () => {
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

  it('decides again after what was refused later and later, whatever wakes it', async () => {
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

  it('forgets former refusals with a decision that got through, so the next pause is short again', async () => {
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

  it('lets nothing of a former term end a decision of this one', async () => {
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

  it('stops answering only those that it takes something from', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b], [2, undefined])));
    port.isSlow = true;
    await pass(1, b);
    expect(port.told).to.deep.equal(['assign 4+2 a2']);
    expect(arbiter.mayRenew(a)).to.equal(true);
  });

  it('brakes at the first expired lease although renewals were spread, until enough are back', async () => {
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

  it('waits ten seconds for AllocSvrs that stopped cleanly, and gives each its own sections again', async () => {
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

  it('empties a draining one by one decision, however few may be on their way otherwise', async () => {
    const policy = { ...viewOf([], []).policy, movesInFlightMax: 4 };
    begin(viewOf([B], ownedRanges([10, a], [2, b]), { draining: [A], policy }));
    port.movesAreQuick = true;
    await pass(100, a, b);
    expect(port.told).to.deep.equal(['planMove 0+10 a2']);
    expect(arbiter.status()!.decisionCount).to.equal(1);
  });

  it('levels for a newcomer in parts, then leaves loads alone for a minute', async () => {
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

  it('carries out what an operator wants also while paused, in parts, and leaves it there', async () => {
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

  it('levels again when an AllocSvr returns, although an operator placed sections on the others', async () => {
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

  it('only says what it would do in a dry run, and of its own accord', async () => {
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

  it('refuses wishes that cannot be, that are too many, and those of which the term ends', async () => {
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

  it('gives wishes up when planned moves do not get on, and calls those off', async () => {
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

  it('calls no planned moves off that get on, however long they take together', async () => {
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

  it('waits for a lowered lease by all clocks: a date that is set forward does not shorten it', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b]), { waitMs: WAIT_MS * 2, leaseNumber: 1 }));
    await pass(100, a, b);
    clock.jumpWall(3_600_000);
    clock.suspend(3_600_000);
    await pass(WAIT_MS * 2 - 101, a, b);
    expect(port.settled).to.deep.equal([]);
    await pass(LOOK_MS, a, b);
    expect(port.settled).to.deep.equal([1]);
  });

  it('proposes the shorter wait again, one former wait after a proposal failed', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b]), { waitMs: WAIT_MS * 2, leaseNumber: 1 }));
    port.settleWaitErrors.push(new SeqError('RESOURCE_EXHAUSTED', 'too many proposals'));
    await pass(WAIT_MS * 4 - 1, a, b);
    expect(port.settled).to.deep.equal([1]);
    await pass(LOOK_MS * 3, a, b);
    expect(port.settled).to.deep.equal([1, 1]);
  });

  it('waits for a lowered lease under one leader: a new one begins anew', async () => {
    begin(viewOf([A, B], ownedRanges([2, a], [2, b]), { waitMs: WAIT_MS * 2, leaseNumber: 1 }));
    for (let term = 0; term < 3; term += 1) {
      await pass(WAIT_MS, a, b);
      arbiter.stop();
      arbiter.lead();
    }
    expect(port.settled).to.deep.equal([]);
  });

  it('says who is heard, what is on its way and what was decided', async () => {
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
