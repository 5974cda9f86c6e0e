import { expect } from 'chai';
import type { UnderWay } from '../../src/base/under-way.js';
import { nextTurn } from './until.js';

/** What says by itself what it has under way: a client, an AllocSvr, a StoreSvr, a gateway, and the parts of them. */
interface Worker {
  readonly underWay: UnderWay;
}

/** VirtualClock and SkippingClock. */
interface TestClock {
  readonly timerCount: number;
  elapse(byMs: number): Promise<void>;
}

type Part = Worker | TestClock | StandingTimers | (() => unknown);

/**
 * Turns of the event loop in which everything must end that needs no time: both ends of every socket are in this
 * process.
 */
const TURNS_MAX = 100_000;
/** With a clock that a test moves: turns until it moves on, by how much, and how far. */
const TURNS_PER_STEP = 200;
const STEP_MS = 250;
const STEPS_MAX = 120;

/**
 * The end of a test of errors. Makes the good calls that are among `parts`, in their order, waits until what was begun
 * has ended, and fails with the name of each count that is not back at 0. Time passes by the clocks among `parts`
 * alone, whose timers must be gone, too; without any clock only turns pass.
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
 * A clock for expectIdle() on which something lives that has timers for as long as it does: time passes by it, and its
 * timers are not counted.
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

/** A flag that an error has left set shows here. */
async function goodCall(call: () => unknown, clocks: readonly TestClock[]): Promise<void> {
  let isOver = false;
  const answer = Promise.resolve(call()).finally(() => (isOver = true));
  // Without a clock of its own a test ends at its own time limit: disks and elections take as long as they like.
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
      // What was deferred on a virtual clock has its turn, too.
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
