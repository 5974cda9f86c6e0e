import { invalid, show } from '../../base/errors.ts';
import type { Counter } from '../counter.ts';
import { withArgument } from '../errors.ts';
import { checkFunction, checkObject, parseBoolean, parseInteger, type SeqLike, TIMEOUT_MAX_MS } from '../options.ts';
import { ROWS_PER_NUMBER_MAX } from './paging.ts';

/** A value of the table's counter column: text, a safe integer or bigint, or bytes. */
export type FeedId = string | number | bigint | Uint8Array;

/** Asks for the first `limit` rows of `id` whose numbers are above `after`, ordered by number. */
export interface RowsRequest<Id = string> {
  readonly id: Id;
  readonly after: bigint;
  readonly limit: number;
}

/** How many ids one call of syncMany() takes. */
export const SYNC_IDS_MAX = 10_000;

/** An id and its cursor or `resume`. A device that has no cursor yet passes 0, `null` or `undefined`. */
export type IdCursor<Id> = readonly [id: Id, cursor: SeqLike | null | undefined];

/** The cursor of each id: a Map, a list of pairs, or an object if the ids are strings. */
export type FeedCursors<Id = string> =
  Iterable<IdCursor<Id>> | (Id extends string ? { readonly [Key in Id]?: SeqLike | null | undefined } : never);

/** A value, or a promise of it. */
export type Awaitable<Value> = Value | PromiseLike<Value>;

/** The options of SeqClient.feed(). It needs either `read` or `readMany`. */
export interface FeedOptions<Row, Id = string> {
  /**
   * Returns the first `limit` rows of `id` whose numbers are above `after`, ordered by number.
   * It may return fewer, but must not split the rows of one number. An empty result MUST mean that no rows
   * remain. It runs in the caller's context, unless the feed is `shared`.
   */
  readonly read?: ((id: Id, after: bigint, limit: number) => Awaitable<readonly Row[]>) | undefined;
  /**
   * Replaces `read`, and answers 1 to 100 requests with an array for each. Ids may repeat, and each request has its
   * own limit. It runs in no caller's context, so the result must not depend on who asks.
   */
  readonly readMany?: ((requests: RowsRequest<Id>[]) => Awaitable<readonly Awaitable<readonly Row[]>[]>) | undefined;
  /**
   * Declares that a read does not depend on who asks, so NEVER set it under row-level security. Devices that wait for
   * the same rows then share one read and its row objects, and `read` runs in no caller's context. Default false.
   */
  readonly shared?: boolean | undefined;
  /** For a table with the mark: calls its `try_raise` procedure outside any transaction, and returns `marks`. */
  readonly raiseMarks?: ((batch: string) => Awaitable<string>) | undefined;
  /** Returns the counter that numbers the rows of `id`. Default: `client.key(id)`, which needs a string. */
  readonly counter?: ((id: Id) => Counter) | undefined;
  /** Returns the number of a row. Default: `row.seq`, which may also be a driver's Long or NumberValue. */
  readonly seq?: ((row: Row) => SeqLike) | undefined;
  /** The rows in a page, in [1, 10000]. A page has more only if they all share one number. Default 500. */
  readonly pageSize?: number | undefined;
  /** If false, rows arrive once and in order, but wait for slower writers. Default true. */
  readonly early?: boolean | undefined;
  /**
   * If true, a cursor passes a settled number although its row is missing. That spares a feed that filters most rows,
   * or that has edits and no early rows, a wait of about 12 s at each gap. Rows are then LOST unless every write is
   * visible to `read` when it is settled, which rules out replicas and transactions that seqsvr does not know. Default
   * false.
   */
  readonly trustSettles?: boolean | undefined;
  /** How many reads run at once, in [1, 1000]. One id gets half of them. Raises add up to 3 calls. Default 8. */
  readonly concurrency?: number | undefined;
  /** How long a callback may wait for a slot, and then run until it is abandoned; in [1, 600000]. Default 10000. */
  readonly timeoutMs?: number | undefined;
  /** Receives each failure that the feed retries. Default: the client's `onWarning`, at most once a second. */
  readonly onError?: ((error: unknown, id: Id) => unknown) | undefined;
}

export interface FeedSettings {
  readonly pageSize: number;
  readonly early: boolean;
  readonly shared: boolean;
  readonly trustSettles: boolean;
  readonly concurrency: number;
  readonly timeoutMs: number;
}

const CALLBACKS = ['read', 'readMany', 'raiseMarks', 'counter', 'seq', 'onError'] as const;
const SETTINGS = ['pageSize', 'early', 'shared', 'trustSettles', 'concurrency', 'timeoutMs'];
const FEED_KEYS: ReadonlySet<string> = new Set([...CALLBACKS, ...SETTINGS]);

/** Validates the options and fills in defaults. Throws INVALID_ARGUMENT. */
export function parseFeedOptions<Row, Id>(options: FeedOptions<Row, Id>): FeedSettings {
  checkObject(options, 'options of feed', FEED_KEYS);
  for (const name of CALLBACKS) if (options[name] !== undefined) checkFunction(options[name], name);
  if ((options.read === undefined) === (options.readMany === undefined))
    throw invalid(`a feed needs either read or readMany, got ${options.read === undefined ? 'neither' : 'both'}`);
  return {
    pageSize: parseInteger(options.pageSize ?? 500, { what: 'pageSize', min: 1, max: ROWS_PER_NUMBER_MAX }),
    early: parseBoolean(options.early ?? true, 'early'),
    shared: parseBoolean(options.shared ?? false, 'shared'),
    trustSettles: parseBoolean(options.trustSettles ?? false, 'trustSettles'),
    concurrency: parseInteger(options.concurrency ?? 8, { what: 'concurrency', min: 1, max: 1_000 }),
    timeoutMs: parseInteger(options.timeoutMs ?? 10_000, { what: 'timeoutMs', min: 1, max: TIMEOUT_MAX_MS }),
  };
}

/** Checks only the shape and the size, because a wrong id or cursor must not fail the others. */
export function parseCursors<Id>(cursors: FeedCursors<Id>): IdCursor<Id>[] {
  const refuse = (rule: string, got: string): unknown => withArgument(invalid(`${rule}, got ${got}`), 'cursor');
  const isIterable = typeof cursors === 'object' && cursors !== null && Symbol.iterator in cursors;
  if (!isIterable && Object.prototype.toString.call(cursors) !== '[object Object]')
    throw refuse('the cursors must be an object, a Map or a list of pairs', show(cursors));
  const pairs: IdCursor<Id>[] = [];
  for (const pair of isIterable ? (cursors as Iterable<unknown>) : Object.entries(cursors)) {
    if (!Array.isArray(pair) || pair.length !== 2) throw refuse('a list of cursors must hold [id, cursor]', show(pair));
    if (pairs.length === SYNC_IDS_MAX) throw refuse(`syncMany takes at most ${SYNC_IDS_MAX} cursors`, 'more');
    pairs.push([pair[0] as Id, pair[1] as SeqLike]);
  }
  return pairs;
}

/** Throws INVALID_ARGUMENT unless the value is a FeedId. */
export function checkId(id: unknown): void {
  if (typeof id !== 'string' && typeof id !== 'bigint' && !Number.isSafeInteger(id) && !ArrayBuffer.isView(id))
    throw invalid(`an id must be a string, a safe integer, a bigint or bytes, got ${show(id)}`);
}

/** Returns a FeedId as the JSON that the mark's procedure reads. */
export function encodeId(id: unknown): string {
  if (!ArrayBuffer.isView(id)) return JSON.stringify(String(id));
  return `{"hex":"${Buffer.from(id.buffer, id.byteOffset, id.byteLength).toString('hex')}"}`;
}
