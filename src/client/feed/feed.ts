import { AsyncResource } from 'node:async_hooks';
import { isUint8Array } from 'node:util/types';
import { Canceller, eitherOf } from '../../base/cancellation.ts';
import { invalid, messageOf, SeqError, show } from '../../base/errors.ts';
import { quote } from '../../base/quote.ts';
import { parseKey } from '../../model/keys.ts';
import type { StabilityResult } from '../../model/operation.ts';
import type { ClientCore } from '../core.ts';
import { targetOf } from '../counter.ts';
import { showId } from '../delay-warnings.ts';
import { endpointOf, type NodeRequest, type SyncEndpoint } from '../endpoint/endpoint.ts';
import type { Access, EndpointOptions } from '../endpoint/options.ts';
import { withArgument } from '../errors.ts';
import { checkObject, checkSignal, parseInteger, type SeqLike, TIMEOUT_MAX_MS } from '../options.ts';
import type { Target } from '../routing/table.ts';
import { BatchPoll, type SyncManyResult } from './batch-poll.ts';
import { BATCH_MAX, CallbackQueue } from './callback-queue.ts';
import { CounterCheck } from './counter-check.ts';
import { DeviceReader } from './device-reader.ts';
import { Gaps } from './gaps.ts';
import { GroupedFollow, type OpenGroups } from './grouped-follow.ts';
import { Marks } from './marks.ts';
import {
  checkId,
  encodeId,
  type FeedCursors,
  type FeedOptions,
  parseCursors,
  parseFeedOptions,
  type RowsRequest,
} from './options.ts';
import type { Page } from './paging.ts';
import type { Device, FeedParts, Question } from './parts.ts';
import { DevicePoll } from './poll.ts';
import { checksumOf, parseDevicePosition } from './position.ts';
import { findPresent } from './present.ts';
import { DevicePush } from './push.ts';
import { firstErrorOf, firstTermsOf, idlePageOf, isIdle } from './question.ts';

/**
 * Answers "what is new since my cursor?" from the application's table; see SeqClient.feed(). A cursor is the `resume`
 * of the device's last page, and 0, `undefined` or `null` for a new device. A feed without early rows also takes any
 * other number. For the others, see resumeAt().
 *
 * sync() and follow() fail with OUT_OF_RANGE if the device must discard its rows and start again: its cursor is above
 * the counter, belongs to another id, or is behind a purge. They fail with INVALID_ARGUMENT for an
 * invalid id or cursor, inside transaction() or scope(), if a callback's result breaks its rules, and if more than
 * 10,000 rows share a number. Only the errors of an id or a cursor have `argument`. A row above its counter fails
 * the read with UNAVAILABLE, which follow() retries.
 */
export interface Feed<Row, Id = string> {
  /**
   * Returns the next page for a device that polls, without a query if the counter has not moved. A page that says
   * `more` but brings the device no further takes a second. Rejects like Counter.stable(), with a callback's own error,
   * with RESOURCE_EXHAUSTED if a callback could not start within the feed's `timeoutMs` or too many have never
   * returned, and with TIMEOUT if it ran longer.
   */
  sync(id: Id, cursor?: SeqLike | null, options?: SyncOptions): Promise<Page<Row>>;
  /**
   * Yields a page whenever a connected device has new rows or a new cursor. It reads only when the next page is asked
   * for. It outlasts outages of seqsvr and of the database, and ends with its signal, `break` or the client.
   */
  follow(id: Id, cursor?: SeqLike | null, options?: Pick<SyncOptions, 'signal'>): AsyncIterableIterator<Page<Row>>;
  /**
   * Returns the `resume` of a device that skips the history. Load the rows that it should show AFTER this call. Its
   * first page can repeat the rows of the last seconds. After a crash of seqsvr, this takes the readers' wait. Rejects
   * like sync(), and with TIMEOUT if a writer holds the mark for a minute.
   */
  present(id: Id, options?: Pick<SyncOptions, 'signal'>): Promise<string>;
  /**
   * Returns the HTTP endpoint from which devices sync, by long polls or as server-sent events. Its failures go to the
   * feed's `onError`, and never to a device. Throws INVALID_ARGUMENT for invalid options.
   *
   *   const endpoint = inboxes.endpoint({ authorize, toJson: ({ id, body }) => ({ id, body }) });
   */
  endpoint<Given extends Request | NodeRequest = Request, Granted extends Access<Id> = Access<Id>>(
    options: EndpointOptions<Row, Given, Granted>,
  ): SyncEndpoint<Given>;
  /** Fails all running and later syncs and follows with CLOSED. The client's writes go on. Idempotent. */
  close(): void;
  /**
   * Does sync() without a wait for up to 10,000 ids, and makes no query for a counter that has not moved. It starts no
   * further read once it has `pageSize` rows or has read 100 ids, so call it again while `more` is true.
   *
   * Ids fail individually. The whole call rejects with INVALID_ARGUMENT for too many ids or inside a transaction, with
   * ABORTED or CLOSED, and like Counter.stable() if that call would fail for every id.
   */
  syncMany(cursors: FeedCursors<Id>, options?: Pick<SyncOptions, 'signal'>): Promise<SyncManyResult<Row, Id>>;
}

/** The options of Feed.sync(). follow() and syncMany() take only the signal. */
export interface SyncOptions {
  /**
   * How long to wait for news, in [0, 600000]. Rows behind a slow writer end the wait only after a second. Default 0.
   */
  readonly waitMs?: number | undefined;
  /** Ends a sync with ABORTED, and a follow without an error. */
  readonly signal?: AbortSignal | undefined;
}

/** One outage can fail thousands of readers, so a feed warns at most this often. */
const WARN_EVERY_MS = 1_000;
const SIGNAL_KEYS: ReadonlySet<string> = new Set(['signal']);
const SYNC_KEYS: ReadonlySet<string> = new Set(['waitMs', ...SIGNAL_KEYS]);
const NO_OPTIONS: SyncOptions = {};
const WAIT_RANGE = { what: 'waitMs', min: 0, max: TIMEOUT_MAX_MS };
const DONE = { done: true, value: undefined } as const;

interface QueuedRead<Id> extends RowsRequest<Id> {
  readonly key: string;
  /** The caller's context, unless the read may serve others too. */
  readonly context: AsyncResource | undefined;
}

export class TableFeed<Row, Id> implements Feed<Row, Id> {
  readonly #core: ClientCore;
  readonly #options: FeedOptions<Row, Id>;
  readonly #parts: FeedParts<Row, Id>;
  readonly #reads: CallbackQueue<QueuedRead<Id>, readonly Row[]>;
  readonly #openGroups: OpenGroups<Row, Id> = new Map();
  readonly #closing = new Canceller();
  #warnedAtMs = Number.NEGATIVE_INFINITY;

  constructor(core: ClientCore, options: FeedOptions<Row, Id>) {
    const { pageSize, early, shared, trustSettles, concurrency, timeoutMs } = parseFeedOptions(options);
    const { read, raiseMarks } = options;
    const seqOf = options.seq ?? ((row: Row): unknown => (row as { seq?: unknown } | null)?.seq);
    const { clock, random } = core.config;
    const { reader, delays } = core;
    const closing = eitherOf(core.closing, this.#closing);
    const report = (error: unknown, id: Id): void => void this.#report(error, id);
    this.#core = core;
    this.#options = { ...options };
    this.#parts = {
      clock,
      random,
      reader,
      terms: { ...reader.termsOf({}), signal: this.#closing },
      watches: reader.newSharedWatches(early),
      check: new CounterCheck(clock),
      delays,
      gaps: trustSettles ? undefined : new Gaps(),
      clientClosing: core.closing,
      feedClosing: this.#closing,
      marks: raiseMarks && new Marks({ clock, random, closing, timeoutMs, raiseMarks, report, delays }),
      report,
      timeoutMs,
      pageSize,
      early,
      seqOf,
    };
    this.#reads = new CallbackQueue({
      ...(read === undefined ? { name: 'readMany', batchMax: BATCH_MAX } : { name: 'read', batchMax: 1 }),
      clock,
      concurrency,
      timeoutMs,
      sharingKeyOf: shared ? ({ after, limit }) => `${after} ${limit}` : undefined,
      onStart: ({ id }, waitedMs) => delays.noteSlotWait(id, waitedMs),
      call: (reads) => this.#read(reads),
    });
  }

  async sync(id: Id, cursor?: SeqLike | null, options: SyncOptions = NO_OPTIONS): Promise<Page<Row>> {
    if (options !== NO_OPTIONS) checkObject(options, 'options of sync', SYNC_KEYS);
    const waitMs = parseInteger(options.waitMs ?? 0, WAIT_RANGE);
    this.#checkCaller(options);
    const parts = this.#parts;
    const { signal } = options;
    const question = this.#questionOf(id, cursor);
    const startedAtMs = parts.clock.nowMs();
    let answer: StabilityResult;
    try {
      answer = await parts.reader.askOnce(question.target, firstTermsOf(parts, signal));
    } catch (error) {
      throw firstErrorOf(parts, signal, error);
    }
    // A new device and a sample read anyway, in case their rows are above the counter.
    if (waitMs === 0 && answer.latest > 0n && isIdle(question, answer) && !parts.check.isDue)
      return idlePageOf(question);
    return new DevicePoll(parts, this.#deviceOf(question, signal)).run(answer, { startedAtMs, waitMs });
  }

  async syncMany(cursors: FeedCursors<Id>, options: SyncOptions = {}): Promise<SyncManyResult<Row, Id>> {
    checkObject(options, 'options of syncMany', SIGNAL_KEYS);
    this.#checkCaller(options);
    const { signal } = options;
    return new BatchPoll<Row, Id>(this.#parts, {
      signal,
      questionOf: (id, cursor) => this.#questionOf(id, cursor),
      readerOf: (question) => new DeviceReader(this.#parts, this.#deviceOf(question, signal)),
    }).run(parseCursors(cursors));
  }

  async present(id: Id, options: SyncOptions = {}): Promise<string> {
    checkObject(options, 'options of present', SIGNAL_KEYS);
    this.#checkCaller(options);
    return findPresent(this.#parts, this.#deviceOf(this.#questionOf(id, 0n), options.signal));
  }

  /** A generator could not return while it waits, and would keep its last page in memory. */
  follow(id: Id, cursor?: SeqLike | null, options: SyncOptions = {}): AsyncIterableIterator<Page<Row>> {
    checkObject(options, 'options of follow', SIGNAL_KEYS);
    this.#checkCaller(options);
    const pages = this.#pagesOf(id, cursor, options);
    let pending: Promise<Page<Row> | undefined> | undefined;
    const iterator: AsyncIterableIterator<Page<Row>> = {
      [Symbol.asyncIterator]: () => iterator,
      next: async () => {
        if (pending !== undefined) return pending.then(() => iterator.next());
        try {
          pending = pages.next();
          const value = await pending;
          return value === undefined ? DONE : { done: false, value };
        } finally {
          pending = undefined;
        }
      },
      return: () => {
        pages.end();
        return Promise.resolve(DONE);
      },
    };
    return iterator;
  }

  endpoint<Given extends Request | NodeRequest, Granted extends Access<Id>>(
    options: EndpointOptions<Row, Given, Granted>,
  ): SyncEndpoint<Given> {
    const report = (error: unknown, id: Id | undefined): void => {
      if (id === undefined) this.#warn(`authorize failed: ${quote(messageOf(error))}`);
      else void this.#report(error, id);
    };
    const [sync, present] = [this.sync.bind(this), this.present.bind(this)];
    return endpointOf({ parts: this.#parts, sync, present, report }, options);
  }

  close(): void {
    this.#closing.abort(new SeqError('CLOSED', 'the feed was closed'));
  }

  #pagesOf(id: Id, cursor: unknown, options: SyncOptions): Pick<DevicePush<Row, Id>, 'next' | 'end'> {
    try {
      const device = this.#deviceOf(this.#questionOf(id, cursor), options.signal);
      return this.#options.shared
        ? new GroupedFollow(this.#parts, device, this.#openGroups)
        : new DevicePush(this.#parts, device);
    } catch (error) {
      if (!SeqError.is(error, 'OUT_OF_RANGE')) throw error;
      // The loop gets every reason to start again in the same way.
      return { next: () => Promise.reject(error), end: () => undefined };
    }
  }

  #checkCaller({ signal }: SyncOptions): void {
    checkSignal(signal);
    if (this.#core.writer.scopes.innermost?.isInTransaction)
      throw invalid('a feed must not be read inside a transaction or scope, because an old snapshot can hide rows');
  }

  #questionOf(id: Id, cursor: unknown): Question<Id> {
    const { counter, shared } = this.#options;
    checkingId(checkId, id);
    if (counter === undefined && typeof id !== 'string')
      throw invalid(`an id must be a string unless the feed has the option counter, got ${show(id)}`);
    const target = counter === undefined ? checkingId(parseKey, id) : targetOf(checkingId(counter, id));
    checkingId(this.#checkSpelling, target);
    const checksum = checksumOf(id);
    const position = parseDevicePosition(cursor, { checksum, early: this.#parts.early });
    return { id: shared ? copyOf(id) : id, checksum, target, position };
  }

  readonly #checkSpelling = (target: Target): void => this.#core.writer.checkSpelling(target);

  /** It must be called in the caller's context. */
  #deviceOf({ id, checksum, target, position }: Question<Id>, signal: AbortSignal | undefined): Device<Row, Id> {
    const { read, shared } = this.#options;
    const key = encodeId(id);
    const context = read === undefined || shared ? undefined : new AsyncResource('seqsvr.read');
    return {
      id,
      key,
      checksum,
      signal,
      target,
      position,
      read: (after, limit, ended) => this.#reads.run({ id, key, after, limit, context }, ended),
    };
  }

  async #read(reads: readonly QueuedRead<Id>[]): Promise<readonly (readonly Row[])[]> {
    const { read, readMany } = this.#options;
    const [only] = reads;
    if (read && only) {
      // A query builder starts its work only when it is awaited, so that must happen in the caller's context too.
      const query = async () => [await read(only.id, only.after, only.limit)];
      return only.context?.runInAsyncScope(query) ?? query();
    }
    const answers = await readMany?.(reads.map(({ id, after, limit }) => ({ id, after, limit })));
    if (Array.isArray(answers) && answers.length === reads.length) return Promise.all(answers);
    const got = Array.isArray(answers) ? answers.length : show(answers);
    throw invalid(`readMany must return an array for each of its ${reads.length} requests, got ${got}`);
  }

  async #report(error: unknown, id: Id): Promise<void> {
    const { onError } = this.#options;
    if (this.#core.isClosed || this.#closing.aborted) return;
    if (onError === undefined)
      return this.#warn(`the feed of ${showId(id)} is retrying after: ${quote(messageOf(error))}`);
    try {
      await onError(error, id);
    } catch (thrown) {
      this.#warn(`the onError of a feed threw: ${quote(messageOf(thrown))}`);
    }
  }

  #warn(message: string): void {
    const { clock, onWarning } = this.#core.config;
    if (clock.nowMs() - this.#warnedAtMs < WARN_EVERY_MS) return;
    this.#warnedAtMs = clock.nowMs();
    onWarning?.(message);
  }
}

/** A shared read can outlast the caller that began it, which may then reuse its buffer. */
function copyOf<Id>(id: Id): Id {
  // A Buffer's own slice() would not copy.
  return isUint8Array(id) ? (Uint8Array.prototype.slice.call(id) as Id) : id;
}

function checkingId<Given, Value>(parseIt: (given: Given) => Value, given: Given): Value {
  try {
    return parseIt(given);
  } catch (error) {
    throw withArgument(error);
  }
}
