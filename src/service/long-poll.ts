import { type CancelSignal, onAbort } from '../base/cancellation.ts';
import type { Clock } from '../base/clock.ts';
import { SeqError } from '../base/errors.ts';
import type { Operation, OperationOf, Outcome } from '../model/operation.ts';

/** One counter of a long poll. */
export type Poll<Counter> = OperationOf<'stable', Counter>;

/**
 * Calls `onState` with the counter's state if that is known, and whenever it may have changed, until the returned
 * function is called. Throws RESOURCE_EXHAUSTED if no further counter can be watched.
 */
export type Follow<Counter> = (poll: Poll<Counter>, onState: (state: Outcome<'stable'>) => void) => () => void;

interface LongPollOptions<Counter> {
  readonly clock: Clock;
  readonly follow: Follow<Counter>;
  readonly waitMs: number;
  /** Ends the wait early. */
  readonly signals: readonly (CancelSignal | undefined)[];
}

/**
 * Returns the operations of a call if it is a long poll. A call with an invalid item is none, because its caller must
 * learn of that at once.
 */
export function pollsOf<Counter>(
  operations: readonly (Operation<Counter> | SeqError)[],
): readonly [Poll<Counter>, ...Poll<Counter>[]] | undefined {
  const isPoll = (item: Operation<Counter> | SeqError): item is Poll<Counter> =>
    !(item instanceof SeqError) && item.type === 'stable' && item.waitMs > 0;
  const [first] = operations;
  return first !== undefined && isPoll(first) && operations.every(isPoll) ? [first, ...operations.slice(1)] : undefined;
}

/**
 * Waits until one counter has news or fails, the time is up, or a signal is aborted. Rejects like `follow`. Every
 * counter is followed, even if the first has news already.
 */
export async function longPoll<Counter>(
  polls: readonly Poll<Counter>[],
  { clock, follow, waitMs, signals }: LongPollOptions<Counter>,
): Promise<void> {
  const cleanUps: (() => void)[] = [];
  try {
    await new Promise<void>((finish) => {
      if (signals.some((signal) => signal?.aborted)) return finish();
      cleanUps.push(onAbort(signals, finish), clock.after(waitMs, finish));
      for (const poll of polls) cleanUps.push(follow(poll, (state) => (endsPoll(poll, state) ? finish() : undefined)));
    });
  } finally {
    for (const cleanUp of cleanUps) cleanUp();
  }
}

/** Waking whenever `latest` is above the cursor would make an early reader spin for as long as a number is open. */
export function endsPoll({ after, token }: Poll<unknown>, state: Outcome<'stable'>): boolean {
  if (state instanceof SeqError || (state.stable ?? 0n) > after) return true;
  return token !== undefined && state.token !== undefined && state.token !== token && state.latest > after;
}
