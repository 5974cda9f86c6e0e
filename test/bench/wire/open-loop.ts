import { nextTurn } from '../../harness/until.ts';

export interface OpenLoad {
  readonly ratePerSecond: number;
  /** The measured time. It follows `warmUpSeconds` at the same rate. */
  readonly seconds: number;
  readonly warmUpSeconds: number;
}

export interface OpenFigures {
  /** The measured time is [fromUnixMs, toUnixMs). It ends with the last answer. */
  readonly fromUnixMs: number;
  readonly toUnixMs: number;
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
const SYSTEM_PACER: Pacer = {
  nowMs: () => performance.now(),
  sleep: (ms) => void Atomics.wait(NEVER_NOTIFIED, 0, 0, ms),
};

/** Makes calls at a fixed rate, whether or not earlier ones are answered. Rejects with the first failure. */
export async function openLoop(
  call: () => Promise<unknown>,
  load: OpenLoad,
  pacer = SYSTEM_PACER,
): Promise<OpenFigures> {
  const { ratePerSecond, seconds, warmUpSeconds } = load;
  const count = Math.round(ratePerSecond * (warmUpSeconds + seconds));
  const [startMs, warmUpMs] = [pacer.nowMs(), warmUpSeconds * 1_000];
  const fromUnixMs = Date.now() + warmUpMs;
  let [sent, settled] = [0, 0];
  const failures: Error[] = [];
  const onFailure = (error: Error): void => void failures.push(error);
  const nextDueMs = (): number =>
    sent < count && sent - settled < UNDER_WAY_MAX
      ? startMs + (sent * 1_000) / ratePerSecond
      : Number.POSITIVE_INFINITY;
  const onAnswer = (): void => {
    settled += 1;
  };
  for (;;) {
    const nowMs = pacer.nowMs();
    for (; nextDueMs() <= nowMs; sent += 1) call().then(onAnswer, onFailure);
    // HTTP/2 writes in the next turn, which must come BEFORE the sleep.
    await nextTurn();
    if (failures[0] !== undefined) throw failures[0];
    if (settled === count) return { fromUnixMs, toUnixMs: Date.now() + 1 };
    const waitMs = Math.min(SLEEP_MAX_MS, nextDueMs() - pacer.nowMs());
    if (waitMs > 0) pacer.sleep(waitMs);
  }
}
