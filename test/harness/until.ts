import { messageOf } from '../../src/base/errors.js';

const POLL_EVERY_MS = 25;
/** Generous, because a test's own time limit should be the one that reports a slow machine. */
const DEFAULT_LIMIT_MS = 60_000;
/** A condition is checked in each of this many turns. After that the pauses keep a long wait from occupying a core. */
const EAGER_TURNS = 200;

/**
 * Asks again and again until `probe` answers something. Throws with the last thing known when that takes longer than
 * `limitMs`.
 */
export async function until<Value>(
  what: string,
  limitMs: number,
  probe: () => Promise<Value | undefined> | Value | undefined,
): Promise<Value> {
  const endMs = performance.now() + limitMs;
  let last = 'nothing';
  for (;;) {
    try {
      const value = await probe();
      if (value !== undefined) return value;
    } catch (error) {
      last = messageOf(error);
    }
    if (performance.now() > endMs) throw new Error(`not within ${limitMs} ms: ${what} (last error: ${last})`);
    await pause(POLL_EVERY_MS);
  }
}

/** Resolves with the result of the first `attempt` that does not throw. */
export async function eventually<Value>(what: string, attempt: () => Value | Promise<Value>): Promise<Value> {
  const { value } = await until(what, DEFAULT_LIMIT_MS, async () => ({ value: await attempt() }));
  return value;
}

/** Waits for a cheap condition on the state of this process. An error of `condition` ends the wait. */
export async function untilTrue(condition: () => boolean): Promise<void> {
  const endMs = performance.now() + DEFAULT_LIMIT_MS;
  for (let turn = 0; !condition(); turn++) {
    if (performance.now() > endMs) throw new Error(`not within ${DEFAULT_LIMIT_MS} ms: ${condition.toString()}`);
    await (turn < EAGER_TURNS ? nextTurn() : pause(1));
  }
}

/** Resolves in the next turn of the real event loop. */
export function nextTurn(): Promise<void> {
  return new Promise((resolve) => void setImmediate(resolve));
}

export function pause(ms: number): Promise<void> {
  return new Promise((resolve) => void setTimeout(resolve, ms));
}
