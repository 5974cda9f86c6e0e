import { sleep } from '../../base/clock.ts';
import type { StabilityResult } from '../../model/operation.ts';
import type { Page } from './paging.ts';
import { onStop, stopErrorOf } from './parts.ts';
import { idlePageOf } from './question.ts';
import { WaitingRead } from './waiting-read.ts';

/** A waiting sync holds an unmoved cursor back for this long, because the device would ask again immediately. */
const HOLD_BACK_MS = 1_000;

/**
 * - `holdingBack`: only a page with which the device makes progress ends the poll.
 * - `waiting`: early rows end it too.
 * - `over`: the poll returns whatever there is.
 */
type PollState = 'holdingBack' | 'waiting' | 'over';

/** Serves one call of sync(), which may wait for news. */
export class DevicePoll<Row, Id> extends WaitingRead<Row, Id> {
  /** `first` is the owner's answer to the question with which the call began at `startedAtMs`. */
  async run(
    first: StabilityResult,
    { startedAtMs, waitMs }: { startedAtMs: number; waitMs: number },
  ): Promise<Page<Row>> {
    const { feed, reader } = this;
    const { signal } = this.device;
    const detach = onStop(feed, signal, () => this.end(stopErrorOf(feed, signal)));
    try {
      await reader.ask(first);
      const page = await this.#awaitPage(startedAtMs, waitMs);
      const pauseMs = startedAtMs + HOLD_BACK_MS - feed.clock.nowMs();
      if (page.more && !this.#isProgress(page) && pauseMs > 0)
        await sleep(feed.clock, Math.ceil(pauseMs), reader.ended);
      if (reader.ended.aborted) throw reader.ended.reason;
      return page;
    } finally {
      detach();
      this.end();
    }
  }

  async #awaitPage(startedAtMs: number, waitMs: number): Promise<Page<Row>> {
    const { reader } = this;
    for (;;) {
      await this.raise();
      const state = stateAfter(this.feed.clock.nowMs() - startedAtMs, waitMs);
      if (state === 'over') return this.#readUnlessIdle();
      if (reader.canMove || (state === 'waiting' && reader.expectsEarlyRows)) {
        const page = await reader.read({ isWaiting: true });
        if (this.#isProgress(page) || (state === 'waiting' && page.rows.length > 0)) return page;
        if (page.rows.length > 0) reader.discardPages();
      }
      this.listen({ isChecked: true });
      await this.untilDue(startedAtMs + (reader.expectsEarlyRows ? Math.min(HOLD_BACK_MS, waitMs) : waitMs));
    }
  }

  /** A new device reads anyway, in case its rows are above the counter. */
  #readUnlessIdle(): Page<Row> | Promise<Page<Row>> {
    const { reader } = this;
    const mustRead = this.device.position.cursor === 0n || !reader.isIdle || this.feed.check.takeSample();
    return mustRead ? reader.read() : idlePageOf(this.device);
  }

  /**
   * Whether the device would ask for something else after this page. One that passes plain cursors ignores `resume`.
   */
  #isProgress(page: Page<Row>): boolean {
    const { resume } = this.device.position;
    return this.reader.hasMoved || (resume !== undefined && page.rows.length > 0 && page.resume !== resume);
  }
}

function stateAfter(waitedMs: number, waitMs: number): PollState {
  if (waitedMs >= waitMs) return 'over';
  return waitedMs < HOLD_BACK_MS ? 'holdingBack' : 'waiting';
}
