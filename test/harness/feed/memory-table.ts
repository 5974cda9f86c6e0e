import { Canceller } from '../../../src/base/cancellation.ts';
import { type Clock, sleep } from '../../../src/base/clock.ts';

/** A row as `SEQ:NAME:BODY`, which every language can pass on unchanged. */
export type RowText = string;

export interface Read {
  readonly id: string;
  readonly after: bigint;
  readonly limit: number;
  /** The name of the caller in whose context the read callback ran. */
  readonly caller: string;
}

export interface Raise {
  readonly ids: readonly string[];
  readonly waitMs: number | undefined;
  readonly startMs: number;
  endMs: number;
}

type Rows = ReadonlyMap<string, { readonly seq: bigint; readonly body: string }>;

interface Inbox {
  rows: Rows;
  /** The earlier states of `rows` that a replica may still show, oldest first, each with the time of its end. */
  readonly past: { readonly rows: Rows; readonly untilMs: number }[];
  mark: bigint;
  purged: bigint;
  writerCount: number;
  /** New writers queue behind a waiting raise. */
  waiting?: { readonly ended: Promise<void>; readonly writersGone: Canceller } | undefined;
}

/** An in-memory table that models the mark and its locks, and records a feed's reads and raises. */
export class MemoryTable {
  readonly reads: Read[] = [];
  readonly raises: Raise[] = [];
  /** The highest number of reads that ran at once. */
  readsAtOnce = 0;
  /** Reads go to a replica that is this far behind. */
  lagMs = 0;
  reportsPurges = true;
  /** A test sets this to delay, fail or alter a read. `rows` holds the rows as they were when the read began. */
  onRead: (rows: RowText[], read: Read) => RowText[] | Promise<RowText[]> = (rows) => rows;
  /** Runs before each raise. If it returns a string, the raise is skipped and the string is its answer. */
  onRaise: (raise: Raise) => unknown = () => undefined;
  readonly #clock: Clock;
  readonly #inboxes = new Map<string, Inbox>();
  #runningCount = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get waitingRaises(): Raise[] {
    return this.raises.filter(({ waitMs }) => waitMs !== undefined);
  }

  markOf(id: string): bigint {
    return this.#inbox(id).mark;
  }

  rowsOf(id: string, after = 0n, rows = this.#inbox(id).rows): RowText[] {
    return [...rows]
      .filter(([, { seq }]) => seq > after)
      .sort(([, one], [, other]) => Number(one.seq - other.seq))
      .map(([name, { seq, body }]) => `${seq}:${name}:${body}`);
  }

  /**
   * Begins a transaction that upserts rows. An existing row keeps its number if that is higher. Returns a function that
   * commits, or undefined if the mark rejects the number.
   */
  async begin(id: string, seq: bigint, names: readonly string[], body = ''): Promise<(() => void) | undefined> {
    const inbox = this.#inbox(id);
    await inbox.waiting?.ended;
    if (seq <= inbox.mark) return undefined;
    inbox.writerCount += 1;
    return () => {
      const rows = new Map(inbox.rows);
      for (const name of names) {
        const old = rows.get(name)?.seq ?? 0n;
        rows.set(name, { seq: old > seq ? old : seq, body });
      }
      this.#commit(inbox, rows);
      if (--inbox.writerCount === 0) inbox.waiting?.writersGone.abort(undefined);
    };
  }

  /** Deletes rows for good, and records their highest number like the mark. */
  purge(id: string, isPurged: (row: { readonly name: string; readonly body: string }) => boolean): void {
    const inbox = this.#inbox(id);
    const rows = new Map(inbox.rows);
    for (const [name, { seq, body }] of inbox.rows) {
      if (!isPurged({ name, body })) continue;
      rows.delete(name);
      if (seq > inbox.purged) inbox.purged = seq;
    }
    this.#commit(inbox, rows);
  }

  async read(read: Read): Promise<RowText[]> {
    this.reads.push(read);
    this.readsAtOnce = Math.max(this.readsAtOnce, ++this.#runningCount);
    try {
      const shown = this.#inbox(read.id).past.find(({ untilMs }) => untilMs > this.#clock.nowMs());
      return await this.onRead(this.rowsOf(read.id, read.after, shown?.rows).slice(0, read.limit), read);
    } finally {
      this.#runningCount -= 1;
    }
  }

  async raise(batch: string): Promise<string> {
    const entries = JSON.parse(batch) as [id: string, upTo: string, waitMs?: number][];
    const [ids, waitMs] = [[...new Set(entries.map(([id]) => id))], entries.find((entry) => entry.length > 2)?.[2]];
    const raise = { ids, waitMs, startMs: this.#clock.nowMs(), endMs: Number.POSITIVE_INFINITY };
    this.raises.push(raise);
    const replacement = await this.onRaise(raise);
    if (typeof replacement === 'string') return replacement;
    const first = this.#inbox(ids[0]!);
    if (waitMs !== undefined && first.writerCount > 0) {
      const writersGone = new Canceller();
      first.waiting = { writersGone, ended: sleep(this.#clock, waitMs, writersGone) };
      await first.waiting.ended;
      first.waiting = undefined;
    }
    raise.endMs = this.#clock.nowMs();
    return entries.map(([id, upTo]) => this.#tryRaise(id, BigInt(upTo))).join();
  }

  #commit(inbox: Inbox, rows: Rows): void {
    if (this.lagMs > 0) inbox.past.push({ rows: inbox.rows, untilMs: this.#clock.nowMs() + this.lagMs });
    inbox.rows = rows;
  }

  #tryRaise(id: string, upTo: bigint): bigint {
    const inbox = this.#inbox(id);
    if (upTo === 0n) return this.reportsPurges ? -inbox.purged : 0n;
    if (inbox.mark >= upTo) return upTo;
    if (inbox.writerCount === 0) inbox.mark = upTo;
    return inbox.mark;
  }

  #inbox(id: string): Inbox {
    if (!this.#inboxes.has(id))
      this.#inboxes.set(id, { rows: new Map(), past: [], mark: 0n, purged: 0n, writerCount: 0 });
    return this.#inboxes.get(id)!;
  }
}
