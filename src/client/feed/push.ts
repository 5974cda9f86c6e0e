import { sleep } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { backoffMs } from '../../base/random.ts';
import { FOLLOW_IDLE_AFTER_MS, SAMPLE_EVERY_MS } from './counter-check.ts';
import type { Page } from './paging.ts';
import { onStop } from './parts.ts';
import { WaitingRead } from './waiting-read.ts';

/** The backoff after a failed callback. */
const RETRY_BACKOFF = { baseMs: 200, maxMs: 5_000 };
const FINAL_CODES: ReadonlySet<string> = new Set(['INVALID_ARGUMENT', 'OUT_OF_RANGE', 'PROTOCOL']);

/**
 * - `new`: no page has been requested yet.
 * - `following`: the push reads when there is news.
 * - `mustRead`: it reads once without news, after a failure or in case its rows are above the counter.
 * - `failed`: it has ended with an error that next() has yet to throw.
 * - `ended`: it has no further pages.
 */
type PushState = 'new' | 'following' | 'mustRead' | 'failed' | 'ended';

/** Serves one call of follow(), or a group of them. */
export class DevicePush<Row, Id> extends WaitingRead<Row, Id> {
  #state: PushState = 'new';
  #detach: (() => void) | undefined;
  #cancelSample: (() => void) | undefined;

  /** Returns the next page, or `undefined` once the push has ended. Calls must not overlap. */
  async next(): Promise<Page<Row> | undefined> {
    const { reader } = this;
    const { clock, random, report } = this.feed;
    if (this.#state === 'new') this.#begin();
    this.listen({ isChecked: false });
    for (let attempt = 0; !this.#hasEnded();) {
      try {
        if (attempt === 0 && !reader.hasRest) await this.untilDue();
        await this.raise();
        if (this.#state === 'mustRead' || reader.expectsRows) {
          this.#become('following');
          const after = reader.cursor;
          const page = await reader.read({ isWaiting: true });
          if (page.rows.length > 0 || reader.cursor > after) return page;
        }
        attempt = 0;
      } catch (error) {
        if (SeqError.is(error) && FINAL_CODES.has(error.code)) this.fail(error);
        if (this.#hasEnded()) break;
        this.#become('mustRead');
        report(error, this.device.id);
        await sleep(clock, backoffMs(random, { attempt: attempt++, ...RETRY_BACKOFF }), reader.ended);
      }
    }
    if (this.#state !== 'failed') return undefined;
    this.#state = 'ended';
    throw reader.ended.reason;
  }

  override end(reason?: unknown): void {
    this.#become('ended');
    this.#detach?.();
    this.#cancelSample?.();
    super.end(reason);
  }

  protected override fail(error: unknown): void {
    this.#become('failed');
    this.end(error);
  }

  protected override wakeForNews(): void {
    this.#cancelSample?.();
    this.wake();
  }

  #begin(): void {
    const { feedClosing } = this.feed;
    this.#become('following');
    this.#offerSample(FOLLOW_IDLE_AFTER_MS);
    // A closed feed is an error, so that an endpoint can send its device to another process.
    const stop = (): void => (feedClosing.aborted ? this.fail(feedClosing.reason) : this.end());
    this.#detach = onStop(this.feed, this.device.signal, stop);
  }

  /** Competes for the feed's samples until this push gets one, or has news and so reads anyway. */
  #offerSample(afterMs: number): void {
    this.#cancelSample = this.feed.clock.after(afterMs, () => {
      if (!this.feed.check.takeSample()) return this.#offerSample(SAMPLE_EVERY_MS);
      this.#become('mustRead');
      this.wake();
    });
  }

  /** The first end is final. */
  #become(state: PushState): void {
    if (!this.#hasEnded()) this.#state = state;
  }

  #hasEnded(): boolean {
    return this.#state === 'failed' || this.#state === 'ended';
  }
}
