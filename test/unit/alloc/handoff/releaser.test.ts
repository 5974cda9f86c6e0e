import { expect } from 'chai';
import type { IdleRange } from '../../../../src/alloc/counters/owned-sections.ts';
import { SectionAllocator } from '../../../../src/alloc/counters/section-allocator.ts';
import { BATCH_IDLE_SECTIONS, BATCH_SECTIONS_MAX } from '../../../../src/alloc/handoff/limits.ts';
import {
  OVERLAP_AFTER_MS,
  Releaser,
  RELEASES_IN_FLIGHT_MAX,
  toRanges,
} from '../../../../src/alloc/handoff/releaser.ts';
import { sleep } from '../../../../src/base/clock.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import type { Epoch, SectionId, Seq, Slot } from '../../../../src/model/ids.ts';
import type { Assignment, ReleasedRun, ReleaseOutcome } from '../../../../src/store/client/client.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

describe('Releaser', () => {
  let clock: VirtualClock;
  let asked: (readonly ReleasedRun[])[];
  let answers: (ReleaseOutcome | Promise<ReleaseOutcome> | SeqError)[];
  let timeoutsMs: number[];
  let attemptsMinMs: (number | undefined)[];
  let log: string[];
  let releaser: Releaser;

  const sealed = (section: number, handedOut = 0, epoch = 1): SectionAllocator => {
    const allocator = new SectionAllocator({
      section: section as SectionId,
      epoch: epoch as Epoch,
      uidCount: 10,
      base: 40n as Seq,
      maxSeq: 100n as Seq,
      raiseBy: 100n,
      clock,
      raiser: { due: () => {}, active: () => {} },
    });
    if (handedOut > 0) allocator.take(0 as Slot, handedOut);
    allocator.seal();
    return allocator;
  };

  beforeEach(() => {
    clock = new VirtualClock();
    asked = [];
    answers = [];
    timeoutsMs = [];
    attemptsMinMs = [];
    log = [];
    releaser = new Releaser({
      clock,
      random: new SeededRandom(1),
      observe: ({ type }) => log.push(type),
      release: (releases, { timeoutMs, attemptMinMs }) => {
        attemptsMinMs.push(attemptMinMs);
        timeoutsMs.push(timeoutMs);
        asked.push(releases);
        const answer = answers.shift() ?? { releasedCount: releases.length, refusedCount: 0 };
        return answer instanceof SeqError ? Promise.reject(answer) : Promise.resolve(answer);
      },
      load: () => Promise.resolve({} as Assignment),
      onReleased: () => log.push('released'),
      onRefused: (_assignment, { sealed: refused }) =>
        log.push(`refused ${refused.map(({ section }) => section).join()}`),
      isGivenUp: () => true,
      onError: () => log.push('error'),
    });
  });

  /** Ranges of unused sections with one other section between neighbours. */
  const idleRanges = (count: number, sectionCount: number): IdleRange[] =>
    Array.from({ length: count }, (_, at) => ({
      firstSection: (at * (sectionCount + 1)) as SectionId,
      sectionCount,
      epoch: 1 as Epoch,
      base: 0n as Seq,
    }));

  it('does not call onReleased if the new table arrived before the answer', async () => {
    const allocator = sealed(0);
    answers = [sleep(clock, 10).then(() => ({ releasedCount: 1, refusedCount: 0 }))];
    releaser.release([allocator]);
    await clock.elapse(5);
    allocator.lose();
    await clock.elapse(5);
    expect(log).to.deep.equal(['sectionsReleased']);
  });

  it('gives a request more time after a slow answer, until the queue is empty', async () => {
    answers = [sleep(clock, 800).then(() => ({ releasedCount: 1, refusedCount: 0 }))];
    releaser.releaseIdle(idleRanges(2, BATCH_IDLE_SECTIONS));
    await clock.elapse(800);
    releaser.release([sealed(0)]);
    await releaser.idle();
    expect(attemptsMinMs).to.deep.equal([0, 2_400, 0]);
    expect(timeoutsMs).to.deep.equal([1_000, 3_400, 1_000]);
  });

  it('doubles the timeout of a request that expired, up to 8 s', async () => {
    answers = Array.from({ length: 4 }, () => new SeqError('TIMEOUT', 'no answer'));
    releaser.release([sealed(0)]);
    await clock.elapse(5_000);
    expect(timeoutsMs).to.deep.equal([1_000, 2_000, 4_000, 8_000, 8_000]);
  });

  it('overlaps up to RELEASES_IN_FLIGHT_MAX full requests while replies are slow', async () => {
    const answerAt = (atMs: number) => sleep(clock, atMs).then(() => ({ releasedCount: 1, refusedCount: 0 }));
    answers = [answerAt(1_000), ...Array(19).fill(answerAt(6_000))];
    releaser.releaseIdle(idleRanges(20, BATCH_IDLE_SECTIONS));
    await clock.elapse(1_000 + OVERLAP_AFTER_MS - 1);
    expect(asked).to.have.length(2);
    await clock.elapse(4_000);
    expect([asked.length, releaser.isRunning]).to.deep.equal([1 + RELEASES_IN_FLIGHT_MAX, true]);
    await clock.elapse(1_000);
    expect([asked.length, releaser.isRunning, clock.timerCount]).to.deep.equal([20, false, 0]);
  });

  it('spreads many unused sections over several requests, and splits no range', async () => {
    releaser.releaseIdle(idleRanges(5, BATCH_IDLE_SECTIONS / 2));
    await releaser.idle();
    releaser.releaseIdle(idleRanges(1, 10 * BATCH_IDLE_SECTIONS));
    await releaser.idle();
    expect(asked.map(({ length }) => length)).to.deep.equal([2, 2, 1, 1]);
  });

  it('makes room() wait for a backlog of idle ranges, but not for one sealed section', async () => {
    releaser.releaseIdle(idleRanges(5, BATCH_IDLE_SECTIONS));
    await releaser.room();
    expect([asked.length, releaser.isRunning]).to.deep.equal([5, false]);
    releaser.release([sealed(0)]);
    await releaser.room();
    expect(releaser.isRunning).to.equal(true);
    await releaser.idle();
  });

  it('does not merge quiet and non-quiet sections in toRanges()', () => {
    const ranges = toRanges([sealed(0), sealed(1), sealed(2)], ({ firstSection }) => firstSection < 2);
    expect(ranges.map(({ sectionCount, isQuiet }) => [sectionCount, isQuiet])).to.deep.equal([
      [2, true],
      [1, undefined],
    ]);
  });

  it('releases more sections than an argument list can hold, in bounded requests', async () => {
    const idle = Array.from({ length: 150_000 }, (_, at) => ({
      firstSection: (2 * at) as SectionId,
      sectionCount: 1,
      epoch: 1 as Epoch,
      base: 0n as Seq,
    }));
    const one = sealed(300_000);
    releaser.releaseIdle(idle);
    releaser.release(idle.map(() => one));
    await releaser.idle();
    expect(asked.flat()).to.have.length(300_000);
    expect(Math.max(...asked.map(({ length }) => length))).to.equal(BATCH_SECTIONS_MAX);
  });

  it('merges adjacent sections with the same epoch and trueMax in toRanges()', () => {
    const runs = toRanges([sealed(9), sealed(3), sealed(4), sealed(5, 7), sealed(6, 7), sealed(7, 7, 2)]);
    expect(
      runs.map(({ firstSection, sectionCount, epoch, trueMax }) => [firstSection, sectionCount, epoch, trueMax]),
    ).to.deep.equal([
      [3, 2, 1, 40n],
      [5, 2, 1, 47n],
      [7, 1, 2, 47n],
      [9, 1, 1, 40n],
    ]);
  });

  it('releases idle sections as one range at their base, along with sealed sections', async () => {
    const idle = { firstSection: 100 as SectionId, sectionCount: 40_000, epoch: 3 as Epoch, base: 7n as Seq };
    releaser.releaseIdle([idle]);
    releaser.release([sealed(1, 5)]);
    await releaser.idle();
    expect(asked.flat()).to.deep.include({ firstSection: 100, sectionCount: 40_000, epoch: 3, trueMax: 7n });
    expect(asked.flat()).to.have.length(2);
  });

  it('sends the trueMax of a sealed section and calls onReleased', async () => {
    releaser.release([sealed(1, 5)]);
    await releaser.idle();
    expect(asked[0]![0]!.trueMax).to.equal(45n);
    expect(log).to.deep.equal(['sectionsReleased', 'released']);
  });

  // Checks rule 13.
  it('retries with identical values until it gets an answer', async () => {
    answers = [new SeqError('TIMEOUT', 'no answer'), new SeqError('UNAVAILABLE', 'no leader')];
    releaser.release([sealed(1, 5), sealed(2)]);
    await clock.elapse(2000);
    await releaser.idle();
    expect(asked).to.have.length(3);
    expect(asked[1]).to.deep.equal(asked[0]);
    expect(asked[2]).to.deep.equal(asked[0]);
  });

  it('emits releaseFailed at most once in 5 s, and resets that limit after a success', async () => {
    answers = Array.from({ length: 100 }, () => new SeqError('UNAVAILABLE', 'no leader'));
    const failures = (): string[] => log.filter((line) => line === 'releaseFailed');
    releaser.release([sealed(1)]);
    await clock.elapse(4900);
    expect(100 - answers.length, 'asked').to.be.greaterThan(10);
    expect(failures()).to.have.length(1);
    await clock.elapse(700);
    expect(failures()).to.have.length(2);
    answers = [];
    await clock.elapse(600);
    await releaser.idle();
    answers = [new SeqError('UNAVAILABLE', 'no leader')];
    releaser.release([sealed(2)]);
    await clock.elapse(600);
    await releaser.idle();
    expect(failures()).to.have.length(3);
  });

  it('stops retrying the release of a section that was lost', async () => {
    answers = Array.from({ length: 100 }, () => new SeqError('TIMEOUT', 'no answer'));
    const taken = sealed(1);
    releaser.release([taken]);
    await clock.elapse(300);
    const before = asked.length;
    taken.lose();
    await clock.elapse(2000);
    await releaser.idle();
    expect(before).to.be.greaterThan(0);
    expect(asked.length).to.equal(before);
    answers = [];
    releaser.release([sealed(2)]);
    await releaser.idle();
    expect(asked.at(-1)?.[0]?.firstSection).to.equal(2);
  });

  it('loads the table and calls onRefused when the store refuses releases', async () => {
    answers = [{ releasedCount: 0, refusedCount: 2 }];
    releaser.release([sealed(1), sealed(2)]);
    await releaser.idle();
    expect(log).to.deep.equal(['sectionsReleased', 'refused 1,2']);
  });

  it('sends sections that are added during a request in the next request', async () => {
    releaser.release([sealed(1)]);
    // What is given back in one turn goes together; this comes while the first request is under way.
    for (let turn = 0; asked.length === 0 && turn < 10; turn += 1) await Promise.resolve();
    releaser.release([sealed(2)]);
    await releaser.idle();
    releaser.release([]);
    releaser.release([sealed(3)]);
    await releaser.idle();
    expect(asked.map((runs) => runs.map(({ firstSection }) => firstSection))).to.deep.equal([[1], [2], [3]]);
  });

  it('stops retrying and leaves no timer after stop()', async () => {
    answers = Array.from({ length: 100 }, () => new SeqError('UNAVAILABLE', 'no leader'));
    releaser.release([sealed(1)]);
    await clock.elapse(100);
    releaser.stop();
    const { length } = asked;
    await releaser.idle();
    await clock.elapse(5000);
    expect(asked).to.have.length(length);
    expect(clock.timerCount).to.equal(0);
  });
});
