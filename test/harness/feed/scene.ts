import { randomUUID } from 'node:crypto';
import { expect } from 'chai';
import { type Clock, sleep } from '../../../src/base/clock.ts';
import { type IdPage, type Page, positionOf, resumeAt } from '../../../src/client/client.ts';
import { checksumOf } from '../../../src/client/feed/position.ts';
import type { scaled } from '../slowdown.ts';
import { violation } from '../violation.ts';
import { MemoryTable, type RowText } from './memory-table.ts';

const POLL_EVERY_MS = 10;
const UNTIL_LIMIT_MS = 8_000;
const DEFAULTS = {
  pageSize: 4,
  concurrency: 4,
  timeoutMs: 10_000,
  early: true,
  hasMark: true,
  shared: false,
  mapsIds: false,
  trustSettles: false,
};
/** How long a scenario watches for something that must not happen. */
export const QUIET_MS = 400;

/** The next uid that unusedUids() returns. It only increases, so no two scenarios get the same uid. */
let nextUid = 100;

/** With `mapsIds`, the feed has a counter function that follows counterNameOf(). */
export type Settings = typeof DEFAULTS;
export type Scenarios = Readonly<Record<string, (scene: Scene) => Promise<void>>>;

export type Cursors = Record<string, string>;

/** The result of syncMany after a round trip through JSON. */
export interface ManyPages {
  readonly pages: IdPage<RowText>[];
  readonly errors: { readonly id: string; readonly code: string; readonly argument?: string }[];
  readonly more: boolean;
  readonly partial: boolean;
}

export interface SyncTerms {
  readonly waitMs?: number;
  /** The caller's name. It is stored in the caller's context, where the `read` callback must find it. */
  readonly caller?: string;
  readonly isInTransaction?: boolean;
}

/**
 * A feed in any language. The message of an error is its code, followed by the argument that it names if any, or
 * `database` if it came from a callback.
 */
export interface TestedFeed {
  /** The ids for which the feed has reported a failure. */
  readonly reported: readonly string[];
  /** The warnings that the client library has logged since the feed was opened. */
  readonly warnings: readonly string[];
  sync(id: string, cursor: string, terms?: SyncTerms): Promise<Page<RowText>>;
  syncMany(cursors: Cursors, terms?: Omit<SyncTerms, 'waitMs'>): Promise<ManyPages>;
  follow(id: string, cursor: string, caller?: string): TestedFollow;
  present(id: string): Promise<string>;
  /** Closes the feed, and then writes with its client. */
  close(): Promise<void>;
}

export interface TestedFollow {
  /** Requests the next page. Until then, the device counts as busy. Resolves with `undefined` after hangUp(). */
  next(): Promise<Page<RowText> | undefined>;
  hangUp(): void;
}

export interface Backend {
  readonly clock: Clock;
  /** Scales a limit on real time. In virtual time it is absent, and the limits hold as they are stated. */
  readonly scaled?: typeof scaled;
  /** Whether an unshared sync uses the result of a read that has outlasted the feed's timeout. */
  readonly awaitsSlowReads: boolean;
  /** Counts the commands or frames with which feeds have asked for stable numbers, if the backend can see them. */
  readonly commandCount?: (() => Promise<number>) | undefined;
  /** How many commands or frames a request for the stable numbers of 500 counters may take. Default 1. */
  readonly commandsPerQuestion?: number;
  open(table: MemoryTable, settings: Settings): Promise<TestedFeed>;
  reserve(
    id: string,
  ): Promise<{ readonly seq: bigint } & Readonly<Record<'settle' | 'cancel', () => Promise<unknown>>>>;
}

/** The fixture of a scenario: a table, helpers that write to it, and two unused ids. */
export class Scene {
  readonly a = randomUUID();
  readonly b = randomUUID();
  readonly table: MemoryTable;
  readonly awaitsSlowReads: boolean;
  readonly commandsPerQuestion: number;
  readonly #backend: Backend;

  constructor(backend: Backend) {
    this.#backend = backend;
    this.awaitsSlowReads = backend.awaitsSlowReads;
    this.commandsPerQuestion = backend.commandsPerQuestion ?? 1;
    this.table = new MemoryTable(backend.clock);
  }

  readonly nowMs = () => this.#backend.clock.nowMs();
  readonly scaled: typeof scaled = (limitMs, options) => this.#backend.scaled?.(limitMs, options) ?? limitMs;
  readonly pause = (ms: number) => sleep(this.#backend.clock, ms);
  readonly reserve = (id: string) => this.#backend.reserve(id);
  readonly commandCount = async () => this.#backend.commandCount?.();
  /** Returns new ids that, unlike keys, never share a counter. The feed must be opened with `mapsIds`. */
  readonly unusedUids = (count: number) => times(count, () => `uid:${nextUid++}`);
  /** Opens a feed that gets each cursor as it is. */
  readonly openBare = (settings: Partial<Settings> = {}) =>
    this.#backend.open(this.table, { ...DEFAULTS, ...settings });
  /** Opens a feed whose pages are checked, and whose application vouches for every number. */
  readonly open = (settings: Partial<Settings> = {}) => this.openBare(settings).then(withCheckedPages);

  /**
   * Begins a correct transaction that stores rows under one number. The returned function commits and returns the
   * number. Without rows, it cancels the number instead, which leaves a gap that a cursor may pass at once.
   */
  readonly begin = async (id: string, ...names: string[]): Promise<() => Promise<string>> => {
    const { seq, settle, cancel } = await this.reserve(id);
    const commit = (await this.table.begin(id, seq, names)) ?? expect.fail('the mark has rejected a timely writer');
    return async () => {
      commit();
      await (names.length > 0 ? settle() : cancel());
      return String(seq);
    };
  };

  readonly write = async (id: string, ...names: string[]): Promise<string> => (await this.begin(id, ...names))();

  readonly until = async (condition: () => boolean, limitMs = UNTIL_LIMIT_MS): Promise<void> => {
    for (const endMs = this.nowMs() + limitMs; !condition(); await this.pause(POLL_EVERY_MS))
      if (this.nowMs() > endMs) expect.fail(`not within ${limitMs} ms: ${condition.toString()}`);
  };

  /** Repeats a call until it succeeds. On a busy machine, even a good read can miss a short timeout. */
  readonly eventually = async (call: () => Promise<unknown>): Promise<void> => {
    const endMs = this.nowMs() + UNTIL_LIMIT_MS;
    for (let outcome; (outcome = await outcomeOf(call())) !== 'ok'; await this.pause(POLL_EVERY_MS))
      if (this.nowMs() > endMs) expect.fail(`still ${outcome} after ${UNTIL_LIMIT_MS} ms: ${call.toString()}`);
  };
}

/**
 * Wraps a feed to check that no page contains a row twice. A device may save a page with one batched upsert, which
 * would fail on a duplicate.
 */
function withCheckedPages(feed: TestedFeed): TestedFeed {
  const vouch = (cursor: string): string => (/^[1-9]\d{0,17}$/.test(cursor) ? resumeAt(cursor) : cursor);
  const check = <Result extends Page<RowText> | undefined>(page: Result): Result => {
    const names = page === undefined ? [] : namesOf(page);
    expect(new Set(names).size, violation(`a page has a row twice: ${page?.rows.join(' ')}`)).to.equal(names.length);
    return page;
  };
  return {
    get reported() {
      return feed.reported;
    },
    get warnings() {
      return feed.warnings;
    },
    sync: (id, cursor, terms) => feed.sync(id, vouch(cursor), terms).then(check),
    present: (id) => feed.present(id),
    async syncMany(cursors, terms) {
      const vouched = Object.entries(cursors).map(([id, cursor]) => [id, vouch(cursor)] as const);
      const result = await feed.syncMany(Object.fromEntries(vouched), terms);
      result.pages.forEach(check);
      return result;
    },
    follow(id, cursor, caller) {
      const follow = feed.follow(id, vouch(cursor), caller);
      return { next: () => follow.next().then(check), hangUp: () => follow.hangUp() };
    },
    close: () => feed.close(),
  };
}

/** Blocks the callbacks that await `opened` until a scenario calls open(). */
export class Gate {
  open!: () => void;
  readonly opened = new Promise<void>((resolve) => (this.open = resolve));
}

/** A device's copy of one inbox. */
export class Copy {
  /** The name of every row that has arrived, with repeats. */
  readonly arrivals: string[] = [];
  readonly rows = new Map<string, RowText>();
  cursor = '0';
  resume = '0';

  static following(follow: TestedFollow): Copy {
    const copy = new Copy();
    void copy.follow(follow);
    return copy;
  }

  /** Discards the rows, and starts again from this position. */
  restart(resume = '0'): void {
    this.rows.clear();
    [this.cursor, this.resume] = [positionOf(resume), resume];
  }

  receive(page: Page<RowText>): void {
    expect(BigInt(page.cursor) >= BigInt(this.cursor), 'a cursor never goes back').to.equal(true);
    expect(positionOf(page.resume)).to.equal(page.cursor);
    const names = namesOf(page);
    for (const [at, name] of names.entries()) this.rows.set(name, page.rows[at]!);
    this.arrivals.push(...names);
    this.cursor = page.cursor;
    this.resume = page.resume;
  }

  async follow(follow: TestedFollow, afterPage?: () => Promise<unknown>): Promise<void> {
    for (let page = await follow.next(); page !== undefined; page = await follow.next()) {
      this.receive(page);
      await afterPage?.();
    }
  }
}

/** Returns the key or uid of an id, which is `KEY` or `uid:NUMBER`, optionally followed by `#` and any text. */
export function counterNameOf(id: string): string | number {
  const [name = ''] = id.split('#');
  return name.startsWith('uid:') ? Number(name.slice('uid:'.length)) : name;
}

/** The page of a device that has no early rows. */
export function pageAt(
  id: string,
  cursor: string | undefined,
  { rows = [] as RowText[], more = false } = {},
): Page<RowText> {
  return { rows, cursor: cursor!, resume: `r${cursor}~${checksumOf(id)}`, more };
}

export function namesOf(page: Page<RowText> | undefined): string[] {
  return page!.rows.map((row) => row.split(':')[1]!);
}

/** Returns `ok`, or the message of the call's error. */
export function outcomeOf(call: Promise<unknown>): Promise<string> {
  return call.then(
    () => 'ok',
    (error: Error) => error.message,
  );
}

export function times<Item>(length: number, make: (at: number) => Item): Item[] {
  return Array.from({ length }, (_, at) => make(at));
}

export function failDatabase(): never {
  throw new Error('database');
}
