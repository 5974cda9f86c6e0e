import type { Clock, Instant } from '../../base/clock.js';
import { Notices, type Observer } from '../../base/observer.js';
import { type ClockJump, clockJumps } from '../../model/clock-jump.js';
import type { AllocEvent } from '../events.js';

export interface ClockWatchOptions {
  readonly clock: Clock;
  /** Until setMargin() says otherwise. */
  readonly marginMs: number;
  readonly observe: Observer<AllocEvent>;
  readonly onUpset: () => void;
  /** With each turn of the timer: for what is only told, never for what is decided. */
  readonly onTick: (now: Instant) => void;
}

/** Keeps a TimeGuard going, tells what it finds, and says each time that nothing granted before counts any more. */
export class ClockWatch {
  readonly #options: ClockWatchOptions;
  readonly #guard: TimeGuard;
  readonly #lags: Notices;
  #cancel: () => void = () => undefined;
  /** Since the last turn of the timer. */
  #wasCalled = false;
  #isIdle = false;

  constructor(options: ClockWatchOptions) {
    const { clock, marginMs } = options;
    this.#options = options;
    this.#lags = new Notices({ clock });
    this.#guard = new TimeGuard({ now: clock.now(), marginMs });
    this.#turnAfter(TIME_GUARD_EVERY_MS);
  }

  /** Call with every reading that a request is served by, BEFORE the lease is asked. */
  check(now: Instant): void {
    this.look(now);
    this.#wasCalled = true;
    if (!this.#isIdle) return;
    this.#isIdle = false;
    this.#cancel();
    this.#guard.tick(now);
    this.#turnAfter(TIME_GUARD_EVERY_MS);
  }

  /** The same with a reading that serves nobody. */
  look(now: Instant): void {
    const upsets = this.#guard.check(now);
    if (upsets.length > 0) this.#tell(upsets);
  }

  setMargin(marginMs: number): void {
    this.#guard.marginMs = marginMs;
  }

  stop(): void {
    this.#cancel();
  }

  #turnAfter(delayMs: number): void {
    this.#cancel = this.#options.clock.after(delayMs, () => this.#turn());
  }

  #turn(): void {
    const now = this.#options.clock.now();
    this.#isIdle = !this.#wasCalled;
    this.#wasCalled = false;
    const nextMs = this.#isIdle ? TIME_GUARD_IDLE_EVERY_MS : TIME_GUARD_EVERY_MS;
    this.#turnAfter(nextMs);
    this.#tell(this.#guard.tick(now, nextMs));
    this.#options.onTick(now);
  }

  #tell(upsets: readonly TimeUpset[]): void {
    const { observe, onUpset } = this.#options;
    for (const upset of upsets) {
      if (upset.type === 'jump') observe({ type: 'clockJumped', kind: upset.kind, ms: Math.round(upset.ms) });
      else this.#lags.tell((leftOutCount) => observe({ type: 'eventLoopLagged', ms: Math.round(upset.ms), leftOutCount }));
    }
    if (upsets.length > 0) onUpset();
  }
}

/** How often the timer of a guard is due, in ms, while somebody calls. */
export const TIME_GUARD_EVERY_MS = 50;
/** The same while nobody does: there is nothing to be refused then, and each turn wakes the process. Also how fast a lag is found when nobody calls. */
export const TIME_GUARD_IDLE_EVERY_MS = 250;
/** A shorter lag than this is what timers do, in ms, whatever the committed margin. */
const LAG_MIN_MS = 50;

/** Something happened to time: what was granted before it is not to be trusted after it. */
export type TimeUpset = { readonly type: 'lag' /** How late the timer is, in ms. */; readonly ms: number } | (ClockJump & { readonly type: 'jump' });

/**
 * Compares each reading of the clocks with the one that a repeating timer took last: a long time without the timer means
 * that the event loop was blocked, or the process paused; clocks that moved apart mean that one of them jumped.
 *
 * Pure. Asked with each request too, for a paused process runs its socket callbacks before its timers: what happened is
 * found by whoever reads the clock first, and told once.
 */
export class TimeGuard {
  #last: Instant;
  #everyMs = TIME_GUARD_EVERY_MS;
  #lagMaxMs: number;

  constructor(options: { readonly now: Instant; readonly marginMs: number }) {
    this.#last = options.now;
    this.#lagMaxMs = Math.max(LAG_MIN_MS, options.marginMs);
  }

  /** The margin of the committed lease terms, in ms: a longer lag is told. */
  set marginMs(marginMs: number) {
    this.#lagMaxMs = Math.max(LAG_MIN_MS, marginMs);
  }

  /** The timer's own reading; the next one is due after `nextMs`. */
  tick(now: Instant, nextMs = TIME_GUARD_EVERY_MS): TimeUpset[] {
    const upsets = this.check(now);
    this.#last = now;
    this.#everyMs = nextMs;
    return upsets;
  }

  /** A reading by anybody else. What it finds is told now and not again. */
  check(now: Instant): TimeUpset[] {
    const lateMs = now.monoMs - this.#last.monoMs - this.#everyMs;
    const jumps = clockJumps(this.#last, now);
    if (lateMs <= this.#lagMaxMs && jumps.length === 0) return NOTHING;
    this.#last = now;
    const upsets: TimeUpset[] = jumps.map((jump) => ({ type: 'jump', ...jump }));
    return lateMs > this.#lagMaxMs ? [{ type: 'lag', ms: lateMs }, ...upsets] : upsets;
  }
}

/** For every request: nothing is allocated when nothing happened. */
const NOTHING: TimeUpset[] = [];
