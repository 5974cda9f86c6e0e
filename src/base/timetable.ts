import { Bag, type BagItem } from './bag.ts';
import type { Clock, Instant } from './clock.ts';

/** Up to this many timers are exact. Further times are rounded up to COARSE_MS, and so share timers. */
export const EXACT_TIMERS_MAX = 16;
export const COARSE_MS = 100;
export const FIRED_PER_TURN = 256;

export interface Timed extends BagItem {
  /** Must not throw. Like a timer, it may be up to a millisecond early. */
  onTime(now: Instant): void;
}

/** Wakes many items with few timers, and in short turns even if all are due together. It has no timer while empty. */
export class Timetable {
  readonly #clock: Clock;
  readonly #byTime = new Map<number, TimedGroup>();
  readonly #due: TimedGroup[] = [];

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Replaces the item's earlier time. `nowMs` is the monotonic clock. */
  set(item: Timed, { nowMs, delayMs }: { readonly nowMs: number; readonly delayMs: number }): void {
    const isExact = this.#byTime.size < EXACT_TIMERS_MAX;
    const atMs = isExact ? nowMs + Math.ceil(delayMs) : Math.ceil((nowMs + delayMs) / COARSE_MS) * COARSE_MS;
    (this.#byTime.get(atMs) ?? this.#open(atMs, Math.round(atMs - nowMs))).add(item);
  }

  cancel(item: Timed): void {
    item.bag?.delete(item);
  }

  #open(atMs: number, delayMs: number): TimedGroup {
    const group = new TimedGroup();
    const cancel = this.#clock.after(Math.max(1, delayMs), () => {
      this.#byTime.delete(atMs);
      group.onEmpty = undefined;
      if (this.#due.push(group) === 1) this.#fireSome();
    });
    group.onEmpty = () => {
      this.#byTime.delete(atMs);
      cancel();
    };
    this.#byTime.set(atMs, group);
    return group;
  }

  #fireSome(): void {
    const now = this.#clock.now();
    for (let count = 0; count < FIRED_PER_TURN && this.#due.length > 0; count++) {
      const item = this.#due[0]?.take();
      if (item === undefined) this.#due.shift();
      else item.onTime(now);
    }
    if (this.#due.length > 0) this.#clock.defer(() => this.#fireSome());
  }
}

class TimedGroup extends Bag<Timed> {
  onEmpty: (() => void) | undefined;

  override delete(item: Timed): void {
    super.delete(item);
    if (this.size === 0) this.onEmpty?.();
  }
}
