import { setImmediate as nextTurn } from 'node:timers/promises';

export interface OpenLoad {
  readonly ratePerSecond: number;
  /** How many calls become due at the same moment. */
  readonly burst: number;
  /** The measured time. It follows `warmUpSeconds` at the same rate. */
  readonly seconds: number;
  readonly warmUpSeconds: number;
}

export interface OpenFigures {
  /** The measured time is [fromUnixMs, toUnixMs). It ends with the last answer. */
  readonly fromUnixMs: number;
  readonly toUnixMs: number;
  /** The longest time from when a call was due to its number, with queueing in the client and retries. */
  readonly maxMs: number;
}

export interface Pacer {
  nowMs(): number;
  sleep(ms: number): void;
}

/** Beyond this many unanswered calls, those that are due wait. */
const UNDER_WAY_MAX = 4_096;
/** Answers are read between sleeps, so at least this often. */
const SLEEP_MAX_MS = 0.5;
const NEVER_NOTIFIED = new Int32Array(new SharedArrayBuffer(4));
/** Blocks the thread. A timer is too coarse, and spinning would take a processor from the server. */
const SYSTEM_PACER: Pacer = { nowMs: () => performance.now(), sleep: (ms) => void Atomics.wait(NEVER_NOTIFIED, 0, 0, ms) };

/** Makes calls at a fixed rate, whether or not earlier ones are answered. Rejects with the first failure. */
export async function openLoop(call: () => Promise<unknown>, load: OpenLoad, pacer = SYSTEM_PACER): Promise<OpenFigures> {
  const { ratePerSecond, burst, seconds, warmUpSeconds } = load;
  const count = Math.round(ratePerSecond * (warmUpSeconds + seconds));
  const [startMs, warmUpMs] = [pacer.nowMs(), warmUpSeconds * 1_000];
  const fromUnixMs = Date.now() + warmUpMs;
  let [sent, settled, maxMs] = [0, 0, 0];
  const failures: Error[] = [];
  const onFailure = (error: Error): void => void failures.push(error);
  const nextDueMs = (): number =>
    sent < count && sent - settled < UNDER_WAY_MAX ? startMs + (sent * 1_000) / ratePerSecond : Number.POSITIVE_INFINITY;
  const sendBurst = (dueMs: number): void => {
    const onAnswer = (): void => {
      settled += 1;
      if (dueMs >= startMs + warmUpMs) maxMs = Math.max(maxMs, pacer.nowMs() - dueMs);
    };
    for (const end = Math.min(count, sent + burst); sent < end; sent += 1) call().then(onAnswer, onFailure);
  };
  for (;;) {
    const nowMs = pacer.nowMs();
    while (nextDueMs() <= nowMs) sendBurst(nextDueMs());
    // HTTP/2 writes in the next turn, which must come BEFORE the sleep.
    await nextTurn();
    if (failures[0] !== undefined) throw failures[0];
    if (settled === count) return { fromUnixMs, toUnixMs: Date.now() + 1, maxMs };
    const waitMs = Math.min(SLEEP_MAX_MS, nextDueMs() - pacer.nowMs());
    if (waitMs > 0) pacer.sleep(waitMs);
  }
}
