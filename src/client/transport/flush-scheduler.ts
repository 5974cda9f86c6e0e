import { type Clock, inMicrotask } from '../../base/clock.ts';

/**
 * Decides when the streams of one set send the calls that they have queued.
 *
 * Each reply wakes a few callers, whose next calls go to different AllocSvrs. Sent at once, they would make frames of
 * one or two operations. So while another stream expects a reply, a stream lets the event loop read the sockets first.
 * It never waits FOR that reply, so a stalled AllocSvr delays no call to the others. A lone call is sent at once.
 */
export class FlushScheduler {
  /** The frames without any reply, over all streams. */
  unansweredCount = 0;
  readonly #clock: Pick<Clock, 'defer'>;
  /** At most one for each stream. */
  #deferred: (() => void)[] = [];

  constructor(clock: Pick<Clock, 'defer'>) {
    this.#clock = clock;
  }

  /** Calls `flush` once, in this turn of the event loop. `ownCount` is the stream's part of `unansweredCount`. */
  schedule(flush: () => void, ownCount: number): void {
    if (this.#deferred.length > 0) this.#deferred.push(flush);
    else if (this.unansweredCount === ownCount) inMicrotask(flush);
    else {
      this.#deferred.push(flush);
      this.#clock.defer(this.#flushAll);
    }
  }

  readonly #flushAll = (): void => {
    const flushes = this.#deferred;
    this.#deferred = [];
    for (const flush of flushes) flush();
  };
}
