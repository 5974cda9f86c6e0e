import { type CounterId, showCounter } from './counter-id.ts';

/** A number that a writer holds. Times are in simulated time, not on the writer's clock. */
export interface HeldNumber {
  readonly counter: CounterId;
  readonly seq: bigint;
  readonly writer: string;
  /** The record may become visible until this moment. */
  dueMs: number;
}

/** The saved position of one reader in one counter. It survives the reader's process. */
export interface Cursor {
  readonly counter: CounterId;
  readonly reader: string;
  after: bigint;
  /** The numbers above `after`, and when each was handed out. */
  unread: { readonly seq: bigint; readonly atMs: number }[];
}

interface Feed {
  readonly cursors: Cursor[];
  /** Numbers that no reader has passed, each with whether its record is visible. */
  readonly held: Map<HeldNumber, boolean>;
}

interface ReadingCheckOptions {
  readonly nowMs: () => number;
  readonly report: (why: string) => void;
  readonly reached: (situation: string) => void;
  /** False if clock rates leave the drift bound. A missed record is then only counted. */
  readonly holdsReading: boolean;
}

/**
 * Checks guarantee R: a reader misses no record that becomes visible in time. The check assumes the worst application.
 * A reader reads the moment it gets a range, and a record that is not yet visible appears at the last permitted moment.
 * Passing a number that is still held is therefore a violation, even if this run's writer never stores it.
 */
export class ReadingCheck {
  readonly #options: ReadingCheckOptions;
  readonly #feeds = new Map<CounterId, Feed>();
  /** Records that became visible behind a cursor. */
  readonly #missed = new WeakMap<HeldNumber, Cursor>();
  #longestLagMs = 0;
  /** Only the numbers from this moment on count towards `longestLagMs` once they are passed. */
  lagSinceMs = 0;

  constructor(options: ReadingCheckOptions) {
    this.#options = options;
  }

  /** Adds a reader that begins at 0. Counters without a reader are not checked. */
  addCursor(reader: string, counter: CounterId): Cursor {
    const cursor = { reader, counter, after: 0n, unread: [] };
    const feed: Feed = this.#feeds.get(counter) ?? { cursors: [], held: new Map() };
    this.#feeds.set(counter, feed);
    feed.cursors.push(cursor);
    return cursor;
  }

  /** A writer has received its number. */
  hold(held: HeldNumber): HeldNumber {
    const feed = this.#feeds.get(held.counter);
    if (feed === undefined) return held;
    for (const { after, unread } of feed.cursors)
      if (after < held.seq) unread.push({ seq: held.seq, atMs: this.#options.nowMs() });
    const ahead = this.#cursorPast(held);
    if (ahead === undefined) feed.held.set(held, false);
    else this.#checkExpired(held, ahead);
    return held;
  }

  /** A repeated request has promised the writer time until `dueMs`. */
  prolong(held: HeldNumber, dueMs: number): void {
    held.dueMs = Math.max(held.dueMs, dueMs);
    const ahead = this.#cursorPast(held);
    if (ahead !== undefined) this.#checkExpired(held, ahead);
  }

  /** The record has become visible. */
  commit(held: HeldNumber): void {
    const ahead = this.#cursorPast(held);
    if (ahead === undefined) return void this.#feeds.get(held.counter)?.held.set(held, true);
    this.#missed.set(held, ahead);
    this.#options.reached('writer.committedBehindReader');
  }

  /** The writer was told that its record was in time, so it will not store it again. */
  acknowledge(held: HeldNumber): void {
    const cursor = this.#missed.get(held);
    if (cursor !== undefined)
      this.#miss(held, `${held.writer} was told that ${held.seq} was in time, but ${cursor.reader} had passed it`);
  }

  /** A reader reads (after, upTo] and saves `upTo`. */
  read(cursor: Cursor, { after, upTo }: { readonly after: bigint; readonly upTo: bigint }): void {
    const { report, reached } = this.#options;
    if (after !== cursor.after || upTo < after)
      return report(
        `${showCounter(cursor.counter)}: ${cursor.reader} stands at ${cursor.after} and got (${after}, ${upTo}]`,
      );
    const nowMs = this.#options.nowMs();
    cursor.after = upTo;
    for (const { seq, atMs } of cursor.unread)
      if (seq <= upTo && atMs >= this.lagSinceMs) this.#longestLagMs = Math.max(this.#longestLagMs, nowMs - atMs);
    cursor.unread = cursor.unread.filter(({ seq }) => seq > upTo);
    const feed = this.#feeds.get(cursor.counter);
    for (const [held, isVisible] of feed?.held ?? []) {
      if (held.seq > upTo) continue;
      feed?.held.delete(held);
      if (!isVisible) this.#checkExpired(held, cursor);
      else if (nowMs < held.dueMs) reached('reader.passedSettled');
    }
  }

  /** Returns a cursor that is still below a number that was handed out by `atMs`, if there is one. */
  cursorBehind(atMs: number): Cursor | undefined {
    for (const { cursors } of this.#feeds.values()) {
      for (const cursor of cursors) if ((cursor.unread[0]?.atMs ?? Number.POSITIVE_INFINITY) <= atMs) return cursor;
    }
    return undefined;
  }

  /** The longest time from a number's arrival at its writer until a reader passed it, or until now if one has not. */
  get longestLagMs(): number {
    const nowMs = this.#options.nowMs();
    const cursors = [...this.#feeds.values()].flatMap((feed) => feed.cursors);
    return Math.max(this.#longestLagMs, ...cursors.map(({ unread }) => nowMs - (unread[0]?.atMs ?? nowMs)));
  }

  get countersBehind(): CounterId[] {
    return [...this.#feeds]
      .filter(([, { cursors }]) => cursors.some(({ unread }) => unread.length > 0))
      .map(([counter]) => counter);
  }

  #cursorPast({ counter, seq }: HeldNumber): Cursor | undefined {
    return this.#feeds.get(counter)?.cursors.find(({ after }) => after >= seq);
  }

  #checkExpired(held: HeldNumber, { reader, after }: Cursor): void {
    const leftMs = held.dueMs - this.#options.nowMs();
    if (leftMs <= 0) this.#options.reached('reader.passedExpired');
    else
      this.#miss(
        held,
        `${reader} has read up to ${after}, ` +
          `but ${held.writer} may store ${held.seq} for another ${leftMs.toFixed(3)} ms`,
      );
  }

  #miss({ counter }: HeldNumber, why: string): void {
    if (this.#options.holdsReading) this.#options.report(`${showCounter(counter)}: ${why}`);
    else this.#options.reached('reader.missedBeyondDrift');
  }
}
