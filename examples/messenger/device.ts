// This code runs on the device. It compares numbers with BigInt, because as text 9 would be above 100.
import type { Entry } from './db.ts';
import type { Update } from './sync.ts';
import type { Position } from './unread.ts';

/** A device's copy of a user's inbox and channels. Save its rows, cursors and resumes together. */
export class Device {
  readonly user: string;
  readonly rows = new Map<string, Entry & { counter: string }>();
  /** For each counter, the device has every row up to this number. */
  readonly cursors: Record<string, string>;
  /** The device sends these to `serve`. When the user joins or leaves a channel, change them and connect again. */
  readonly resumes: Record<string, string>;
  /** The counters whose last page said that more rows follow. */
  readonly #behind = new Set<string>();

  constructor(user: string, channels: string[]) {
    this.user = user;
    this.cursors = Object.fromEntries([`inbox/${user}`, ...channels].map((counter) => [counter, '0']));
    this.resumes = { ...this.cursors };
  }

  /** Applies an update from `serve`. It replaces rows by id, because a row comes again after an edit or a resend. */
  apply({ id: counter, rows, cursor, resume, more }: Update): void {
    for (const row of rows) this.rows.set(`${counter} ${row.id}`, { ...row, counter });
    this.cursors[counter] = cursor;
    this.resumes[counter] = resume;
    if (more) this.#behind.add(counter);
    else this.#behind.delete(counter);
  }

  /**
   * Adds the result of `olderMessages`. It never replaces a row, because the feed may have delivered an edit or a
   * deletion while that query was under way.
   */
  addOlder(counter: string, rows: readonly Entry[]): void {
    for (const row of rows) {
      const key = `${counter} ${row.id}`;
      if (!this.rows.has(key)) this.rows.set(key, { ...row, counter });
    }
  }

  /** Counts the messages of other senders that the user's read position does not cover. */
  badge(conversation: string): number {
    const position = this.rows.get(`inbox/${this.user} read/${conversation}`);
    const isRead = (first: string) =>
      BigInt(first) <= BigInt(position?.read_up_to ?? 0) || position?.read_early?.includes(first);
    return this.#messages(conversation).filter((row) => row.sender !== this.user && !isRead(row.first_seq)).length;
  }

  /**
   * Returns what to send to `markRead` when the user has seen a conversation. While the device is catching up, there is
   * no position: an edit may have moved an old message to a later page, and the cursor would mark it as read unseen.
   */
  position(conversation: string): Position | undefined {
    const messages = this.#messages(conversation);
    const counter = messages[0]?.counter;
    if (counter === undefined || this.#behind.has(counter)) return undefined;
    const upTo = this.cursors[counter]!;
    return { upTo, early: messages.map((row) => row.first_seq).filter((first) => BigInt(first) > BigInt(upTo)) };
  }

  #messages(conversation: string) {
    return [...this.rows.values()].filter((row) => row.conversation === conversation && row.body !== null);
  }
}
