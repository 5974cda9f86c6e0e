import type { CancelSignal } from '../../base/cancellation.ts';
import { type Clock, sleep } from '../../base/clock.ts';
import { invalid, show } from '../../base/errors.ts';
import { fraction, type Random } from '../../base/random.ts';
import type { DelayWarnings } from '../delay-warnings.ts';
import { higherOf } from '../reading/stable-tracker.ts';
import { BATCH_MAX, CallbackQueue } from './callback-queue.ts';

/** How often the busy counters are tried again. */
const RETRY_EVERY_MS = 100;
/** A busy counter gets a waiting raise once its mark has not moved for this long. */
const WAIT_AFTER_MS = 200;
/** The bounds of a waiting raise. New writers queue behind it, and must still commit within the write timeout. */
const WAIT_MIN_MS = 500;
export const WAIT_MAX_MS = 4_000;
/** The pause after a waiting raise is this many times its length, or the previous pause if the mark has not moved. */
const PAUSE_FACTOR = 3;
/** Without such long pauses, the feeds of several processes would take turns blocking the counter's writers. */
export const PAUSE_MAX_MS = 120_000;
/** Jitter shortens a pause to no less than this share. */
const PAUSE_SHARE_MIN = 0.75;
/** A busy counter is dropped once no device has wanted it for this long. */
export const UNWANTED_MAX_MS = 30_000;
/** How many raises that do not wait run at once. */
const CONCURRENCY = 2;

interface MarksOptions<Id> {
  readonly clock: Clock;
  readonly random: Random;
  readonly closing: CancelSignal;
  readonly timeoutMs: number;
  readonly raiseMarks: (batch: string) => string | PromiseLike<string>;
  readonly report: (error: unknown, id: Id) => void;
  readonly delays: DelayWarnings;
}

interface Raise<Id> {
  readonly id: Id;
  /** The id as JSON. */
  readonly key: string;
  readonly upTo: bigint;
}

/** What the database says about a counter. */
export interface Marked {
  /** How far a cursor may go. */
  readonly mark: bigint;
  /** The highest number of a row that was purged, or 0. */
  readonly purged: bigint;
}

/** A counter whose raise has met an open writer. */
interface Busy<Id> extends Raise<Id> {
  upTo: bigint;
  mark: bigint;
  /** The earliest start of its next waiting raise. */
  dueAtMs: number;
  /** The end of the pause for the last wait's own length, which applies even if the mark moves. */
  restsUntilMs: number;
  /** The last pause, or 0 if the mark has moved since. */
  pauseMs: number;
  waitMs: number;
  wantedAtMs: number;
  /** Since when devices have waited for this mark. */
  heldSinceMs: number;
  readonly listeners: Set<() => void>;
}

/** Raises the marks of one feed. Callers never wait for a writer: busy counters are raised in the background. */
export class Marks<Id> {
  readonly #options: MarksOptions<Id>;
  readonly #raises: CallbackQueue<Raise<Id>, Marked>;
  readonly #waitingRaises: CallbackQueue<Busy<Id>, bigint>;
  readonly #busy = new Map<string, Busy<Id>>();
  #isRetrying = false;
  #isWaiting = false;

  constructor(options: MarksOptions<Id>) {
    const { clock, timeoutMs } = options;
    this.#options = options;
    this.#raises = new CallbackQueue({
      name: 'raiseMarks',
      clock,
      timeoutMs,
      concurrency: CONCURRENCY,
      batchMax: BATCH_MAX,
      sharingKeyOf: () => '',
      merge: (waiting, added) => (added.upTo > waiting.upTo ? added : waiting),
      call: (raises) => this.#raiseAll(raises),
    });
    this.#waitingRaises = new CallbackQueue({
      name: 'raiseMarks',
      clock,
      timeoutMs: timeoutMs + WAIT_MAX_MS,
      concurrency: 1,
      batchMax: 1,
      call: (raises) => this.#call(raises.map(({ key, upTo, waitMs }) => `[${key},"${upTo}",${waitMs}]`)),
    });
  }

  /**
   * Returns a mark of at most `upTo`. That must be a stable number, NEVER a device's cursor.
   * If the mark is lower, `onChange` is called once when it is worth asking again.
   */
  async raise(raise: Raise<Id>, signal: CancelSignal, onChange: () => void): Promise<Marked> {
    const { mark, purged } = await this.#raises.run(raise, signal);
    const busy = this.#busy.get(raise.key) ?? (mark < raise.upTo ? this.#addBusy(raise) : undefined);
    if (busy !== undefined) this.#observe(busy, mark);
    if (busy === undefined || busy.mark >= raise.upTo) return { mark: raise.upTo, purged };
    if (busy.mark >= busy.upTo) busy.heldSinceMs = this.#options.clock.nowMs();
    busy.upTo = higherOf(busy.upTo, raise.upTo);
    this.#noteWanted(busy);
    if (!signal.aborted) busy.listeners.add(onChange);
    return { mark: busy.mark, purged };
  }

  /** Returns the highest purged number, from a call that begins after this one. */
  async purgedOf({ id, key }: Omit<Raise<Id>, 'upTo'>, signal: CancelSignal): Promise<bigint> {
    return (await this.#raises.run({ id, key, upTo: 0n }, signal)).purged;
  }

  removeListener(key: string, onChange: () => void): void {
    this.#busy.get(key)?.listeners.delete(onChange);
  }

  /** An entry with 0 asks for the purged number. That is negated, so the lower of two databases' answers is safe. */
  async #raiseAll(raises: readonly Raise<Id>[]): Promise<Marked[]> {
    const answers = await this.#call(raises.flatMap(({ key, upTo }) => [`[${key},"${upTo}"]`, `[${key},"0"]`]));
    return raises.map((_raise, at) => ({ mark: answers[2 * at] ?? 0n, purged: -(answers[2 * at + 1] ?? 0n) }));
  }

  async #call(entries: readonly string[]): Promise<bigint[]> {
    const answer: unknown = await this.#options.raiseMarks(`[${entries.join()}]`);
    const marks = typeof answer === 'string' && /^-?\d+(,-?\d+)*$/.test(answer) ? answer.split(',') : [];
    if (marks.length !== entries.length)
      throw invalid(`raiseMarks must return the text in the procedure's column marks, got ${show(answer)}`);
    return marks.map(BigInt);
  }

  #addBusy(raise: Raise<Id>): Busy<Id> {
    const nowMs = this.#options.clock.nowMs();
    const times = { dueAtMs: nowMs + WAIT_AFTER_MS, restsUntilMs: nowMs, waitMs: WAIT_MIN_MS, wantedAtMs: nowMs };
    const busy: Busy<Id> = { ...raise, ...times, heldSinceMs: nowMs, pauseMs: 0, mark: 0n, listeners: new Set() };
    this.#busy.set(raise.key, busy);
    if (!this.#isRetrying) void this.#retryWhileBusy();
    return busy;
  }

  #noteWanted(busy: Busy<Id>): void {
    busy.wantedAtMs = this.#options.clock.nowMs();
    this.#options.delays.noteHeldMark(busy.id, busy.mark, busy.wantedAtMs - busy.heldSinceMs);
  }

  #observe(busy: Busy<Id>, mark: bigint): void {
    if (mark <= busy.mark) return;
    busy.mark = mark;
    busy.heldSinceMs = this.#options.clock.nowMs();
    busy.pauseMs = 0;
    busy.dueAtMs = Math.max(busy.restsUntilMs, this.#options.clock.nowMs() + WAIT_AFTER_MS);
    notify(busy);
  }

  async #retryWhileBusy(): Promise<void> {
    const { clock, closing } = this.#options;
    this.#isRetrying = true;
    while (this.#busy.size > 0 && !closing.aborted) {
      await sleep(clock, RETRY_EVERY_MS, closing);
      await Promise.all(Array.from(this.#busy.values(), (busy) => this.#retry(busy)));
      let first: Busy<Id> | undefined;
      for (const busy of this.#busy.values())
        if (busy.mark < busy.upTo && busy.dueAtMs <= (first?.dueAtMs ?? clock.nowMs())) first = busy;
      if (first !== undefined && !this.#isWaiting) void this.#waitFor(first);
    }
    this.#isRetrying = false;
  }

  async #retry(busy: Busy<Id>): Promise<void> {
    const { clock, closing } = this.#options;
    if (busy.listeners.size > 0) this.#noteWanted(busy);
    if (clock.nowMs() - busy.wantedAtMs > UNWANTED_MAX_MS) busy.upTo = busy.mark;
    if (busy.mark >= busy.upTo) {
      // Keep the entry until its pause ends, so that a new raise still waits.
      if (clock.nowMs() >= busy.dueAtMs) this.#busy.delete(busy.key);
      return;
    }
    try {
      this.#observe(busy, (await this.#raises.run(busy, closing)).mark);
    } catch (error) {
      // The retries end until a device, which has its own backoff, gets an answer again.
      busy.upTo = busy.mark;
      notify(busy);
      this.#options.report(error, busy.id);
    }
  }

  async #waitFor(busy: Busy<Id>): Promise<void> {
    const { clock, random, closing } = this.#options;
    const [startedAtMs, markBefore] = [clock.nowMs(), busy.mark];
    this.#isWaiting = true;
    busy.dueAtMs = Number.POSITIVE_INFINITY;
    busy.restsUntilMs = Number.POSITIVE_INFINITY;
    try {
      this.#observe(busy, await this.#waitingRaises.run(busy, closing));
    } catch (error) {
      this.#options.report(error, busy.id);
    }
    // A timeout thus doubles the next wait, and short transactions shrink it again.
    const lengthMs = Math.min(Math.round(clock.nowMs() - startedAtMs), WAIT_MAX_MS);
    busy.waitMs = Math.min(Math.max(2 * lengthMs, WAIT_MIN_MS), WAIT_MAX_MS);
    if (busy.mark === markBefore)
      busy.pauseMs = Math.min(PAUSE_FACTOR * Math.max(lengthMs, busy.pauseMs), PAUSE_MAX_MS);
    const jitteredMs = (PAUSE_SHARE_MIN + (1 - PAUSE_SHARE_MIN) * fraction(random)) * busy.pauseMs;
    busy.restsUntilMs = clock.nowMs() + Math.max(PAUSE_FACTOR * lengthMs, WAIT_AFTER_MS);
    busy.dueAtMs = Math.max(busy.restsUntilMs, clock.nowMs() + jitteredMs);
    this.#isWaiting = false;
  }
}

function notify({ listeners }: Busy<unknown>): void {
  for (const listener of listeners) listener();
  listeners.clear();
}
