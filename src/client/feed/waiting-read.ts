import { withArgument } from '../errors.ts';
import type { HeardAnswer, WatchReader } from '../reading/shared-watches.ts';
import { DeviceReader } from './device-reader.ts';
import type { Device, FeedParts } from './parts.ts';

/** What a poll and a push share: a device's reader, and the wait until it is worth another read. */
export abstract class WaitingRead<Row, Id> implements WatchReader {
  protected readonly feed: FeedParts<Row, Id>;
  protected readonly device: Device<Row, Id>;
  protected readonly reader: DeviceReader<Row, Id>;
  #leaveWatch: (() => void) | undefined;
  /** Something has happened since the last raise began. */
  #isDue = false;
  #endWait: (() => void) | undefined;

  protected readonly wake = (): void => {
    this.#isDue = true;
    this.#endWait?.();
    this.#endWait = undefined;
  };

  constructor(feed: FeedParts<Row, Id>, device: Device<Row, Id>) {
    this.feed = feed;
    this.device = device;
    this.reader = new DeviceReader(feed, device, this.wake);
  }

  /** Stops all work. A running step rejects with `reason`. Idempotent. */
  end(reason?: unknown): void {
    this.reader.end(reason);
    this.#leaveWatch?.();
    this.wake();
  }

  onNews(upTo: bigint, heard: HeardAnswer): void {
    if (this.reader.hearNews(upTo, heard)) this.wakeForNews();
  }

  onError(error: unknown): void {
    this.fail(withArgument(error));
  }

  protected wakeForNews(): void {
    this.wake();
  }

  protected fail(error: unknown): void {
    this.end(error);
  }

  /** Joins the watch of the counter, unless the call has done so already. */
  protected listen({ isChecked }: { readonly isChecked: boolean }): void {
    if (this.#leaveWatch !== undefined || this.reader.ended.aborted) return;
    const { target, position } = this.device;
    try {
      this.#leaveWatch = this.feed.watches.join(target, this, { cursor: position.cursor, isChecked });
    } catch (error) {
      this.onError(error);
    }
  }

  protected raise(): Promise<void> {
    this.#isDue = false;
    return this.reader.raise();
  }

  /** Waits for news, for the next read at a gap, or until `untilMs`. */
  protected async untilDue(untilMs = Number.POSITIVE_INFINITY): Promise<void> {
    if (this.#isDue) return;
    const { clock } = this.feed;
    const delayMs = Math.max(0, Math.ceil(Math.min(untilMs, this.reader.gapDueAtMs) - clock.nowMs()));
    const cancelTimer = Number.isFinite(delayMs) ? clock.after(delayMs, this.wake) : undefined;
    await new Promise<void>((resolve) => (this.#endWait = resolve));
    cancelTimer?.();
  }
}
