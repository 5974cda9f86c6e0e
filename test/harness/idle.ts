import { expect } from 'chai';
import type { UnderWay } from '../../src/base/under-way.ts';
import { nextTurn } from './until.ts';

/**
 * A component that counts its own unfinished work: a client, an AllocSvr, a StoreSvr, a gateway or one of their parts.
 */
interface Worker {
  readonly underWay: UnderWay;
}

/** A clock that a test can advance, such as VirtualClock or SkippingClock. */
interface TestClock {
  readonly timerCount: number;
  elapse(byMs: number): Promise<void>;
}

type Part = Worker | TestClock | StandingTimers | (() => unknown);

/**
 * All work that does not wait for a timer must finish within this many turns of the event loop. Counting turns is
 * enough, because both ends of every socket are in this process.
 */
const TURNS_MAX = 100_000;
/**
 * With a test clock, a wait runs TURNS_PER_STEP turns and then advances the clock by STEP_MS. It gives up after
 * STEPS_MAX steps.
 */
const TURNS_PER_STEP = 200;
const STEP_MS = 250;
const STEPS_MAX = 120;

/**
 * Checks at the end of a test that its errors have left no unfinished work behind. It first calls the functions among
 * `parts` in order, and they must succeed. It then waits for all work to finish, and fails with the name of each count
 * that has not returned to 0. Only the clocks among `parts` advance time, and they must have no timers left either.
 * Without a clock, it only lets the event loop run.
 *
 *   await expectIdle(() => client.next(1), client, server, clock);
 */
export async function expectIdle(...parts: readonly Part[]): Promise<void> {
  const clocks = parts.flatMap((part) => (part instanceof StandingTimers ? [part.clock] : isClock(part) ? [part] : []));
  for (const call of parts) if (typeof call === 'function') await goodCall(call, clocks);
  const left = (): string[] => parts.flatMap(leftOf);
  await passUntil(() => left().length === 0, clocks);
  expect(left(), 'under way for ever').to.deep.equal([]);
}

/**
 * Wraps a clock so that expectIdle() advances it but does not count its timers. Use it if a component on that clock
 * keeps timers for as long as it is open.
 */
export function standing(clock: TestClock): StandingTimers {
  return new StandingTimers(clock);
}

class StandingTimers {
  readonly clock: TestClock;

  constructor(clock: TestClock) {
    this.clock = clock;
  }
}

/** Makes a call that must succeed. It fails or hangs if an earlier error has left a flag set. */
async function goodCall(call: () => unknown, clocks: readonly TestClock[]): Promise<void> {
  let isOver = false;
  const answer = Promise.resolve(call()).finally(() => (isOver = true));
  // Without a test clock, only the test's timeout limits the wait, because disks and elections can take any time.
  if (clocks.length > 0) {
    answer.catch(() => undefined);
    await passUntil(() => isOver, clocks);
    expect(isOver, 'a good call after errors has ended').to.equal(true);
  }
  await answer;
}

async function passUntil(isSo: () => boolean, clocks: readonly TestClock[]): Promise<void> {
  const turnsMax = clocks.length === 0 ? TURNS_MAX : TURNS_PER_STEP;
  for (let step = 0; step <= STEPS_MAX; step += 1) {
    for (let turn = 0; turn < turnsMax; turn += 1) {
      if (isSo()) return;
      // This also runs the calls that were deferred on a virtual clock.
      for (const clock of clocks) await clock.elapse(0);
      await nextTurn();
    }
    if (clocks.length === 0) return;
    for (const clock of clocks) await clock.elapse(STEP_MS);
  }
}

function leftOf(part: Part): string[] {
  if (typeof part === 'function' || part instanceof StandingTimers) return [];
  const counts = isClock(part) ? { timers: part.timerCount } : part.underWay;
  return Object.entries(counts).flatMap(([kind, count]) =>
    count === 0 ? [] : [`${part.constructor.name}: ${count} ${kind}`],
  );
}

function isClock(part: Part): part is TestClock {
  return 'elapse' in part;
}
