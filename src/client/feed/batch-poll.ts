import { type ErrorCode, type FeedArgument, SeqError } from '../../base/errors.ts';
import { fraction } from '../../base/random.ts';
import { BATCH_ITEMS_MAX, type StabilityResult } from '../../model/operation.ts';
import { withArgument } from '../errors.ts';
import type { DeviceReader } from './device-reader.ts';
import type { IdCursor } from './options.ts';
import type { Page } from './paging.ts';
import { type FeedParts, onStop, type Question, stopErrorOf } from './parts.ts';
import { firstTermsOf, isIdle } from './question.ts';

/**
 * How many ids one call reads, apart from those that it finds behind a gap. It also raises this many marks at a time,
 * and gives up after as many failed raises.
 */
export const READ_IDS_MAX = 100;
/** No read starts once the reads have taken this many of the feed's timeouts, as when the database hangs. */
export const READ_TIMEOUTS_MAX = 3;

/** What syncMany() returns. It is ready for JSON.stringify(), unless ids or rows hold a bigint. */
export interface SyncManyResult<Row, Id = string> {
  /** A page for each id that has rows or a new cursor, in no particular order. All other ids keep their cursors. */
  readonly pages: IdPage<Row, Id>[];
  readonly errors: IdFailure<Id>[];
  /** True if the device should save the pages, and ask again immediately with all its ids. */
  readonly more: boolean;
  /** True if rows or ids were left out, also when asking again immediately would bring nothing new. */
  readonly partial: boolean;
}

/** The page of one id. Its `more` is true only if its cursor has moved. */
export interface IdPage<Row, Id = string> extends Page<Row> {
  readonly id: Id;
}

/** Says why one id got no page. */
export interface IdFailure<Id = string> {
  readonly id: Id;
  /** The code of `error`, or UNAVAILABLE for a callback's own error. */
  readonly code: ErrorCode;
  /** Set if the device's id or cursor is wrong. */
  readonly argument?: FeedArgument;
  /** What sync() would have thrown. It is not enumerable, so JSON does not show a database's message to a device. */
  readonly error: unknown;
}

interface BatchPollOptions<Row, Id> {
  readonly signal: AbortSignal | undefined;
  /** Throws if the id or the cursor is invalid. */
  readonly questionOf: (id: Id, cursor: unknown) => Question<Id>;
  readonly readerOf: (question: Question<Id>) => DeviceReader<Row, Id>;
}

/** What a phase of the call returns. */
interface PhaseResult {
  /** Whether the phase skipped an id that may have news. */
  readonly hasRest: boolean;
}

/** Serves one call of syncMany(). It takes each id through the steps of sync(), and decides which ids are read. */
export class BatchPoll<Row, Id> {
  readonly #feed: FeedParts<Row, Id>;
  readonly #options: BatchPollOptions<Row, Id>;
  readonly #readers: DeviceReader<Row, Id>[] = [];
  /** The readers whose cursors can move, now that their marks are raised. */
  readonly #movable: DeviceReader<Row, Id>[] = [];
  /** The readers whose cursors move only if a read finds the row of a recent number. */
  readonly #uncertain: DeviceReader<Row, Id>[] = [];
  readonly #unmoved: DeviceReader<Row, Id>[] = [];
  readonly #errors: IdFailure<Id>[] = [];
  #failedRaiseCount = 0;

  constructor(feed: FeedParts<Row, Id>, options: BatchPollOptions<Row, Id>) {
    this.#feed = feed;
    this.#options = options;
  }

  async run(cursors: readonly IdCursor<Id>[]): Promise<SyncManyResult<Row, Id>> {
    const { random } = this.#feed;
    const endReaders = (): void => this.#readers.forEach((reader) => reader.end());
    const detach = onStop(this.#feed, this.#options.signal, endReaders);
    try {
      this.#checkRunning();
      // With a fixed start, busy ids at the front would fill every call.
      const start = Math.floor(fraction(random) * cursors.length);
      const asked = await this.#askAndRaise([...cursors.slice(start), ...cursors.slice(0, start)]);
      const selected = this.#select();
      const read = await this.#read(selected);
      const partial = asked.hasRest || read.hasRest;
      const more = partial && selected.some((reader) => reader.hasMoved);
      return { pages: read.pages, errors: this.#errors, more, partial };
    } finally {
      detach();
      endReaders();
    }
  }

  /** Asks for stable numbers and raises marks, until the call has enough ids to read. */
  async #askAndRaise(cursors: readonly IdCursor<Id>[]): Promise<PhaseResult> {
    for (let at = 0; at < cursors.length; at += BATCH_ITEMS_MAX) {
      if (this.#hasEnough()) return { hasRest: true };
      const answered = await this.#ask(cursors.slice(at, at + BATCH_ITEMS_MAX));
      if (answered === undefined) return { hasRest: true };
      const raised = await this.#raise(answered.filter((reader) => reader.hasStableNews));
      this.#unmoved.push(...answered.filter((reader) => !reader.hasStableNews));
      if (raised.hasRest) return raised;
    }
    return { hasRest: false };
  }

  #hasEnough(): boolean {
    return this.#movable.length + this.#failedRaiseCount >= READ_IDS_MAX;
  }

  /**
   * Returns a reader for each id that may have news. If seqsvr answers none, further questions would wait as long,
   * so it returns `undefined`, or throws if the call has no news to deliver.
   */
  async #ask(group: readonly IdCursor<Id>[]): Promise<DeviceReader<Row, Id>[] | undefined> {
    const { reader: owners, check } = this.#feed;
    const { signal, questionOf, readerOf } = this.#options;
    const questions: Question<Id>[] = [];
    for (const [id, cursor] of group) {
      try {
        questions.push(questionOf(id, cursor));
      } catch (error) {
        this.#errors.push(failureOf(id, error));
      }
    }
    const errorCount = this.#errors.length;
    const terms = firstTermsOf(this.#feed, signal);
    // Questions that begin together share a frame for each owner.
    const outcomes = await Promise.allSettled(questions.map(({ target }) => owners.askOnce(target, terms)));
    const answers = new Map<DeviceReader<Row, Id>, StabilityResult>();
    const maySample = check.isDue;
    let hasIdle = false;
    questions.forEach((question, at) => {
      const outcome = outcomes[at];
      if (outcome?.status !== 'fulfilled') this.#errors.push(failureOf(question.id, withArgument(outcome?.reason)));
      else if (maySample || !isIdle(question, outcome.value)) answers.set(readerOf(question), outcome.value);
      else hasIdle = true;
    });
    this.#readers.push(...answers.keys());
    const answered = await this.#each([...answers.keys()], (reader) => reader.ask(answers.get(reader)));
    const failures = this.#errors.slice(errorCount);
    const [outage] = failures;
    const isAnswered = hasIdle || answered.length > 0;
    if (outage === undefined || isAnswered || failures.some(({ argument }) => argument)) return answered;
    if (this.#movable.length + this.#uncertain.length === 0) throw outage.error;
    return undefined;
  }

  async #raise(readers: readonly DeviceReader<Row, Id>[]): Promise<PhaseResult> {
    for (let at = 0; at < readers.length; at += READ_IDS_MAX) {
      if (this.#hasEnough()) return { hasRest: true };
      const batch = readers.slice(at, at + READ_IDS_MAX);
      const raised = await this.#each(batch, (reader) => reader.raise());
      this.#failedRaiseCount += batch.length - raised.length;
      for (const reader of raised) this.#listOf(reader).push(reader);
    }
    return { hasRest: false };
  }

  #listOf(reader: DeviceReader<Row, Id>): DeviceReader<Row, Id>[] {
    if (!reader.canMove) return this.#unmoved;
    return { old: this.#movable, recent: this.#uncertain, missing: this.#unmoved }[reader.nextNumber];
  }

  /** Returns the readers that are worth a query, beginning with those whose cursors can move. */
  #select(): DeviceReader<Row, Id>[] {
    const { early, check } = this.#feed;
    const others = this.#unmoved.filter((reader) => reader.canMove || (early && !reader.isIdle));
    const selected = [...this.#movable, ...this.#uncertain, ...others];
    const sample = selected.length === 0 ? this.#unmoved.find((reader) => reader.isIdle) : undefined;
    return sample !== undefined && check.takeSample() ? [sample] : selected;
  }

  /** Reads one id at a time, so that a call takes one slot, and the caller's context serves one query at a time. */
  async #read(
    selected: readonly DeviceReader<Row, Id>[],
  ): Promise<PhaseResult & { readonly pages: IdPage<Row, Id>[] }> {
    const { clock, pageSize, timeoutMs } = this.#feed;
    const endMs = clock.nowMs() + READ_TIMEOUTS_MAX * timeoutMs;
    const pages: IdPage<Row, Id>[] = [];
    const hopefulCount = this.#movable.length + this.#uncertain.length;
    /** Ids that turn out to be behind a gap have an allowance of their own, so that they take nothing from others. */
    const used = { usual: { reads: 0, rows: 0 }, stopped: { reads: 0, rows: 0 } };
    const isUsedUp = ({ reads, rows }: typeof used.usual): boolean => reads >= READ_IDS_MAX || rows >= pageSize;
    let hasRest = false;
    for (const [at, reader] of selected.entries()) {
      if (isUsedUp(used.usual) || clock.nowMs() >= endMs) return { pages, hasRest: true };
      let page: Page<Row> | undefined;
      await this.#each([reader], async () => void (page = await reader.read()));
      const allowance = page !== undefined && at < hopefulCount && !reader.hasMoved ? used.stopped : used.usual;
      const { rows = [], more = false } = page ?? {};
      const isLeftOut = rows.length > 0 && isUsedUp(allowance);
      hasRest ||= more || isLeftOut;
      if (page !== undefined && !isLeftOut && (rows.length > 0 || reader.hasMoved))
        pages.push({ id: reader.id, ...page, more: more && reader.hasMoved });
      allowance.reads += 1;
      allowance.rows += rows.length;
    }
    return { pages, hasRest };
  }

  /** Runs a step of all readers at once. Returns those that have passed it, and records the errors of the others. */
  async #each(
    readers: readonly DeviceReader<Row, Id>[],
    step: (reader: DeviceReader<Row, Id>) => Promise<void>,
  ): Promise<DeviceReader<Row, Id>[]> {
    this.#checkRunning();
    const outcomes = await Promise.allSettled(readers.map(step));
    this.#checkRunning();
    return readers.filter((reader, at) => {
      const outcome = outcomes[at];
      if (outcome?.status === 'rejected') this.#errors.push(failureOf(reader.id, outcome.reason));
      return outcome?.status === 'fulfilled';
    });
  }

  #checkRunning(): void {
    const error = stopErrorOf(this.#feed, this.#options.signal);
    if (error !== undefined) throw error;
  }
}

function failureOf<Id>(id: Id, error: unknown): IdFailure<Id> {
  const { code, argument } = SeqError.is(error) ? error : { code: 'UNAVAILABLE' as const, argument: undefined };
  return Object.defineProperty({ id, code, ...(argument && { argument }), error }, 'error', { enumerable: false });
}
