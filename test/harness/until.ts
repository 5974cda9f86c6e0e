import { messageOf } from '../../src/base/errors.ts';

const POLL_EVERY_MS = 25;
/** This limit is generous, so that on a slow machine the test's own timeout expires first. */
const DEFAULT_LIMIT_MS = 60_000;
/**
 * untilTrue() checks its condition in each of the first this many turns. It then sleeps between checks, to save CPU.
 */
const EAGER_TURNS = 200;

/**
 * Polls `probe` until it returns a value other than undefined. After `limitMs`, it throws an error that includes the
 * probe's last error.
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

/** Waits for a cheap condition on the state of this process. Rejects at once if `condition` throws. */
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
