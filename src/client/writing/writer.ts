import type { CancelSignal } from '../../base/cancellation.ts';
import type { Clock, Instant } from '../../base/clock.ts';
import { invalid, messageOf, optional, SeqError, show } from '../../base/errors.ts';
import type { Random } from '../../base/random.ts';
import type { UnderWay } from '../../base/under-way.ts';
import { longestMs, shortestMs } from '../../model/lease.ts';
import type { Calls } from '../calls.ts';
import type { DelayWarnings } from '../delay-warnings.ts';
import { abortedError, busyError, causeOf, closedError, Expired, RolledBack } from '../errors.ts';
import {
  type CallOptions,
  checkFunction,
  parseReserveOptions,
  type ReserveOptions,
  SET_CALLS_IN_FLIGHT_MAX,
  splitWriteOptions,
  type UidCallOptions,
  type WriteOptions,
} from '../options.ts';
import { showTarget, type Target } from '../routing/table.ts';
import { outcomeOf, Scopes, type WorkOutcome, type WriteScope } from './scope.ts';
import { SaveDeadline } from './save-deadline.ts';
import { pendingWorkOf } from './save-result.ts';
import { type FrameOp, type Grant, reserveOp, settleOp, type SettleOutcome } from '../transport/operations.ts';
import { checkVisible, type SavedRecord } from './visibility.ts';
import { type SaveTime, WatchedWrite } from './work-attempt.ts';
import { type Permit, WriteLimiter } from './write-limiter.ts';

/**
 * Saves a record under `seq`, and returns or resolves only once it is COMMITTED. `signal` is aborted when the time is
 * up, the write is aborted or the client is closed. Writes share signals, so it may also fire after the return.
 */
export type StoreRecord = (seq: bigint, signal: AbortSignal) => unknown;

/**
 * Does for one transaction with many records what StoreRecord does for one. `seqs` has a number for each counter, in
 * order.
 */
export type StoreRecords = (seqs: bigint[], signal: AbortSignal) => unknown;

/** A number that holds its readers back until its writer settles or cancels `id`. */
export interface Reservation {
  readonly seq: bigint;
  readonly id: string;
  /** The time left to commit the record. If it is 0, save nothing and reserve again with a new id. */
  readonly lastsMs: number;
}

/** The reservations of one transaction. They share an id. */
export interface Reservations {
  /** A number for each counter, in order. */
  readonly seqs: bigint[];
  readonly id: string;
  /** The time left to commit all records. If it is 0, save nothing, cancel them and reserve again. */
  readonly lastsMs: number;
}

/** A repeatable write rejects with TIMEOUT after this many rounds were all late. */
export const WRITE_ROUNDS_MAX = 5;
/** The longest that close() waits for running writes. */
export const CLOSE_GRACE_MS = 5_000;
/** The timeout of a cancel. It covers a planned move and one lost attempt. After a crash, readers wait in any case. */
const CANCEL_TIMEOUT_MS = 2_000;
/** How many reservation ids share their random part. V8 caches the text of so few numbers. */
const IDS_PER_PREFIX = 1_000;
/** For how long they share it. Copies of a process that resume from one snapshot must not share any. */
const PREFIX_LIFE_MS = 1;
const CAPITAL = /[A-F]/;
const UUIDS = /[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}/gi;
/** How often a client warns of writes that it will not settle. */
const UNSETTLED_WARNING_EVERY_MS = 60_000;

interface WriterOptions<Handle> {
  /** Returns the object by which the application knows a counter. */
  readonly handleOf: (target: Target) => Handle;
  /** Returns the error of a write whose records were committed late. */
  readonly lateCommitOf: (facts: { late: { counter: Handle; seq: bigint }[]; result: unknown }) => Error;
  readonly calls: Pick<Calls, 'one' | 'termsOf'>;
  /** The number of calls that wait for an unavailable owner. They leave their room to other writes. */
  readonly waitingCount: () => number;
  /** Carries settles and cancels from the start of close() to its end. */
  readonly closingCalls: Calls;
  readonly clock: Clock;
  readonly random: Random;
  readonly allowCapitalUuids?: boolean;
  /** Aborted when the client is closed. */
  readonly closing: CancelSignal;
  readonly onWarning?: ((message: string) => void) | undefined;
  readonly delays?: DelayWarnings;
  readonly isVisible?: ((record: SavedRecord) => unknown) | undefined;
}

/** The number of one counter in one round. */
interface WriteClaim {
  readonly target: Target;
  /** `undefined` until the owner has answered. */
  seq: bigint | undefined;
  /** The writer's time, counted from the start of the round. */
  lastsMs: number;
  /** Whether an owner may hold a reservation for which no cancel was sent. */
  mayBeHeld: boolean;
}

/** The counters of one write. */
interface Claims<Seqs> {
  readonly claims: WriteClaim[];
  /** Returns their numbers in the form that the caller expects. */
  readonly seqsOf: (claims: readonly WriteClaim[]) => Seqs;
}

/**
 * One attempt to save the records of a write. Its counters share an id. No other writer knows it, so it may be
 * cancelled.
 */
interface WriteRound {
  readonly id: string;
  /** Read BEFORE the first send, because a number may be from any of the attempts. */
  readonly askedAt: Instant;
  readonly claims: readonly WriteClaim[];
  isCancelled: boolean;
  permit?: Permit;
}

interface ScopedRequest {
  readonly claims: readonly WriteClaim[];
  readonly options: UidCallOptions | undefined;
  readonly watched: WatchedWrite;
}

/** A write that its scope settles. */
export interface ScopedWrite<Handle> {
  readonly writer: Pick<Writer<Handle>, 'finish'>;
  readonly round: WriteRound;
  readonly options: CallOptions | undefined;
}

/** Carries out the writes of one client: reserve, save and settle, and again for late records if that is allowed. */
export class Writer<Handle> {
  readonly scopes = new Scopes<ScopedWrite<Handle>>();
  readonly #options: WriterOptions<Handle>;
  readonly #limiter: WriteLimiter;
  /** The keys are a few constant reasons. */
  readonly #quietUntilMs = new Map<string, number>();
  #idPrefix = '';
  #idCount = 0;
  #prefixDrawnAt: Instant | undefined;
  #newestDeadline: SaveDeadline | undefined;
  /** The counters of all running writes, reserves and cancels, and of the writes that scopes hold. */
  #busyCount = 0;
  #onIdle: (() => void) | undefined;

  constructor(options: WriterOptions<Handle>) {
    this.#options = options;
    this.#limiter = new WriteLimiter(options);
  }

  get underWay(): UnderWay {
    return { recordsBeingSaved: this.#limiter.savingCount, countersBeingWritten: this.#busyCount };
  }

  write(target: Target, save: StoreRecord, options: WriteOptions | undefined): Promise<bigint> {
    return this.#run({ claims: [claimOf(target)], seqsOf: firstSeqOf }, save, options);
  }

  async writeMany(targets: readonly Target[], save: StoreRecords, options: WriteOptions): Promise<bigint[]> {
    return this.#run(this.#admit(targets), save, options);
  }

  /** Throws INVALID_ARGUMENT for a key that contains a UUID with capitals, unless the client allows that. */
  checkSpelling(target: Target): void {
    if (typeof target !== 'string' || !CAPITAL.test(target) || this.#options.allowCapitalUuids === true) return;
    if (target.match(UUIDS)?.some((uuid) => CAPITAL.test(uuid)))
      throw invalid(
        `a UUID in a key must be in lower case, because each spelling has its own counter, got ${show(target)}: ` +
          "convert it, or set the client's allowCapitalUuids if this key is always spelled the same",
      );
  }

  async reserveMany(targets: readonly Target[], options: CallOptions): Promise<Reservations> {
    const { claims, seqsOf } = this.#admit(targets);
    this.#busyCount += claims.length;
    try {
      const { id, askedAt } = await this.#beginRound(claims, options);
      return {
        id,
        seqs: seqsOf(claims),
        lastsMs: Math.max(0, Math.floor(leastMsOf(claims) - longestMs(askedAt, this.#options.clock.now()))),
      };
    } finally {
      this.#leave(claims.length);
    }
  }

  async reserve(target: Target, options: ReserveOptions): Promise<Reservation> {
    const { id: given, others } = parseReserveOptions(options);
    this.checkSpelling(target);
    const { clock, calls } = this.#options;
    const sentAt = clock.now();
    const id = given ?? this.#newId(sentAt);
    this.#busyCount += 1;
    try {
      const { seq, reservedMs } = await calls.one(target, reserveOp(id, given !== undefined), others);
      const leftMs = reservedMs - longestMs(sentAt, clock.now());
      return { seq, id, lastsMs: Math.max(0, Math.floor(leftMs)) };
    } catch (error) {
      // Another attempt may be saving a record under an id that the caller supplied.
      if (given === undefined && !isDefinite(error)) void this.#cancelOne(id, claimOf(target));
      throw error;
    } finally {
      this.#leave(1);
    }
  }

  /** Calls `onDrained` as soon as no write is running, possibly at once, and at the latest after CLOSE_GRACE_MS. */
  drain(onDrained: () => void): void {
    if (this.#busyCount === 0) return onDrained();
    this.#onIdle = () => {
      this.#onIdle = undefined;
      cancelTimer();
      onDrained();
    };
    const cancelTimer = this.#options.clock.after(CLOSE_GRACE_MS, this.#onIdle);
  }

  /** Returns a claim for each distinct counter. Their numbers are listed in the order of `targets`. */
  #admit(targets: readonly Target[]): Claims<bigint[]> {
    // Counters are merged by uid or key, never by slot: only the owner's hash decides which keys share one.
    const claims = new Map(targets.map((target) => [target, claimOf(target)]));
    // The client's limit of calls must neither admit half of the reserves nor refuse the settles.
    if (this.#busyCount + claims.size > SET_CALLS_IN_FLIGHT_MAX + this.#options.waitingCount())
      throw busyError(
        `a client must write at most ${SET_CALLS_IN_FLIGHT_MAX} counters concurrently, ` +
          `and this one is writing ${this.#busyCount}`,
      );
    return { claims: [...claims.values()], seqsOf: () => targets.map((target) => claims.get(target)?.seq ?? 0n) };
  }

  /** Resolves once a record is in time under the number of each claim, or a scope has taken the write over. */
  async #run<Seqs>(
    { claims, seqsOf }: Claims<Seqs>,
    save: (seqs: Seqs, signal: AbortSignal) => unknown,
    given: WriteOptions | undefined,
  ): Promise<Seqs> {
    checkFunction(save, 'save');
    for (const { target } of claims) this.checkSpelling(target);
    const { choice, isRepeatable, others: options } = splitWriteOptions(given);
    const scope = this.scopes.select(choice);
    if (scope !== undefined) {
      const watched = new WatchedWrite(scope.attempts);
      try {
        await this.#runScoped(scope, { claims, options, watched }, (signal) => save(seqsOf(claims), signal));
      } catch (error) {
        watched.end({ error });
        throw error;
      }
      watched.end();
      return seqsOf(claims);
    }
    const limiter = this.#limiter;
    const isNested = limiter.isInsideSave || this.scopes.inherited?.isInTransaction;
    let late = claims;
    this.#busyCount += claims.length;
    try {
      for (let count = 0; count < WRITE_ROUNDS_MAX; count++) {
        const isCommitted = count > 0;
        if (isCommitted) this.#options.delays?.noteLateRecord(showClaims(late));
        const beginning =
          limiter.isLimiting && !isNested
            ? this.#beginLimitedRound(late, options, isCommitted)
            : this.#beginRound(late, options);
        const round = await (isCommitted
          ? beginning.catch((error: unknown) => Promise.reject(lateRecordError(late, error)))
          : beginning);
        const deadline = this.#beginSaving(round.askedAt.monoMs + leastMsOf(late), options?.signal);
        const run = limiter.begin(round.permit, leastMsOf(late));
        try {
          const result = await limiter.within(run, () => save(seqsOf(claims), deadline.signal));
          const pending = pendingWorkOf(result);
          if (pending !== undefined) await pending;
          limiter.end(run, true);
        } catch (error) {
          limiter.end(run, false);
          // Any other error leaves the reservations open, because the records may still be committed. Once their time
          // is certainly over, a cancel only shows the owner that this writer was slow, and not dead.
          const isOver = shortestMs(round.askedAt, this.#options.clock.now()) >= mostMsOf(late);
          if (RolledBack.is(error) || isOver) await this.#cancel(round);
          if (!RolledBack.is(error)) throw error;
          throw isCommitted ? lateRecordError(late, error.cause) : error.cause;
        } finally {
          deadline.leave();
        }
        const tookMs = longestMs(round.askedAt, this.#options.clock.now());
        if (this.#options.isVisible !== undefined) await this.#checkVisible(round.claims);
        const verdicts = this.#settleAll(round, options);
        late = [];
        // An iterator would be allocated anew for each await.
        for (let at = 0; at < verdicts.length; at++) {
          const claim = round.claims[at] as WriteClaim;
          if (!isInTime(claim, await verdicts[at], tookMs)) late.push(claim);
        }
        if (late.length === 0) return seqsOf(claims);
        if (isRepeatable !== true)
          throw this.#options.lateCommitOf({ late: this.#lateRecordsOf(late), result: seqsOf(claims) });
      }
    } finally {
      this.#leave(claims.length);
    }
    const advice = "save it faster, or use 'seqctl lease set --write-timeout'";
    throw new SeqError(
      'TIMEOUT',
      `a record of ${showClaims(late)} was late ${WRITE_ROUNDS_MAX} times, so readers may miss it: ${advice}`,
    );
  }

  /** Saves once and takes no permit, because the open transaction may hold locks that other writes need. */
  async #runScoped(
    scope: WriteScope<ScopedWrite<Handle>>,
    { claims, options, watched }: ScopedRequest,
    save: (signal: AbortSignal) => unknown,
  ): Promise<void> {
    watched.checkAllowed();
    scope.count(claims.length);
    this.#busyCount += claims.length;
    let round: WriteRound | undefined;
    try {
      round = await this.#beginRound(claims, options);
      watched.checkAllowed();
    } catch (error) {
      if (round !== undefined) void this.#cancel(round);
      scope.count(-claims.length);
      this.#leave(claims.length);
      throw error;
    }
    const { askedAt } = round;
    const lastsMs = leastMsOf(claims);
    const leftMs = (): number => lastsMs - longestMs(askedAt, this.#options.clock.now());
    const time = { name: showClaims(claims), lastsMs, leftMs };
    watched.beginSave(time);
    const saving = this.#beginSaving(askedAt.monoMs + lastsMs, options?.signal);
    let saved: WorkOutcome = 'succeeded';
    try {
      await this.scopes.within(scope, async () => pendingWorkOf(await save(saving.signal)));
      if (leftMs() <= 0) throw scope.isOpen && watched.attempts.length > 0 ? new Expired(time) : lateSaveError(time);
    } catch (error) {
      saved = outcomeOf(error);
      throw causeOf(error);
    } finally {
      saving.leave();
      if (!scope.tryHold({ writer: this, round, options }, saved)) {
        this.warnOfUnsettled('a write started or was still running after its scope had ended');
        this.#leave(claims.length);
      }
    }
  }

  /** Ends the writes of scopes that are over, and returns the late records. Failed writes are left to expire. */
  async finish(writes: Record<WorkOutcome, ScopedWrite<Handle>[]>): Promise<{ counter: Handle; seq: bigint }[]> {
    const { succeeded, failed, rolledBack } = writes;
    const committedAt = this.#options.clock.now();
    const cancels = rolledBack.map(({ round }) => this.#cancel(round));
    const settle = async ({ round, options }: ScopedWrite<Handle>): Promise<WriteClaim[]> => {
      const outcomes = await Promise.all(this.#settleAll(round, options));
      return round.claims.filter((claim, at) => !isInTime(claim, outcomes[at], longestMs(round.askedAt, committedAt)));
    };
    try {
      await this.#checkVisible(succeeded.flatMap(({ round }) => round.claims));
      // The streams divide the settles into frames, and a dead owner delays none for the others.
      return this.#lateRecordsOf((await Promise.all(succeeded.map(settle))).flat());
    } finally {
      await Promise.all(cancels);
      for (const { round } of [...succeeded, ...failed, ...rolledBack]) this.#leave(round.claims.length);
    }
  }

  #lateRecordsOf(late: readonly WriteClaim[]): { counter: Handle; seq: bigint }[] {
    return late.map(recordOf).map(({ target, seq }) => ({ counter: this.#options.handleOf(target), seq }));
  }

  async #checkVisible(claims: readonly WriteClaim[]): Promise<void> {
    const { clock, isVisible } = this.#options;
    if (isVisible !== undefined) await checkVisible(claims.map(recordOf), { clock, isVisible });
  }

  warnOfUnsettled(reason: string): void {
    const nowMs = this.#options.clock.nowMs();
    if (nowMs < (this.#quietUntilMs.get(reason) ?? nowMs)) return;
    this.#quietUntilMs.set(reason, nowMs + UNSETTLED_WARNING_EVERY_MS);
    this.#options.onWarning?.(
      `${reason}, so its numbers are not settled and readers may be delayed. A scope must wrap one transaction ` +
        'and await its writes. For background work, pass { independent: true } to the write or to its own scope',
    );
  }

  /** Waits for a permit BEFORE it reserves, so that the wait neither holds readers nor uses up the writer's time. */
  async #beginLimitedRound(
    claims: readonly WriteClaim[],
    options: UidCallOptions | undefined,
    isRepeat: boolean,
  ): Promise<WriteRound> {
    const { timeoutMs, signal } = this.#options.calls.termsOf('next', options ?? {});
    const permit = await this.#limiter.acquire({ isRepeat, timeoutMs, signal });
    try {
      return Object.assign(await this.#beginRound(claims, options), { permit });
    } catch (error) {
      this.#limiter.release(permit);
      throw error;
    }
  }

  /** Resolves once every claim has a number with time left. It cancels all other numbers that it asks for. */
  async #beginRound(claims: readonly WriteClaim[], options: UidCallOptions | undefined): Promise<WriteRound> {
    const { clock, closing } = this.#options;
    for (let count = 0; count < WRITE_ROUNDS_MAX; count++) {
      const askedAt = clock.now();
      const round = { id: this.#newId(askedAt), askedAt, claims, isCancelled: false };
      try {
        await this.#reserveAll(round, options);
        if (closing.aborted || options?.signal?.aborted)
          throw closing.aborted ? closedError() : abortedError(options?.signal);
      } catch (error) {
        void this.#cancel(round);
        throw error;
      }
      if (!round.isCancelled && round.askedAt.monoMs + leastMsOf(claims) > clock.nowMs()) return round;
      void this.#cancel(round);
    }
    throw new SeqError(
      'TIMEOUT',
      `the numbers of ${showClaims(claims)} arrived too late to save a record, ${WRITE_ROUNDS_MAX} times`,
    );
  }

  /**
   * Resolves once every claim has a number, and rejects with the first error. If half of the time passes first, it
   * cancels the round and goes on waiting, so that one dead owner does not stall the readers of the other counters.
   */
  #reserveAll(round: WriteRound, options: UidCallOptions | undefined): Promise<void> {
    const { calls, clock } = this.#options;
    const op = reserveOp(round.id, false);
    let waitingCount = round.claims.length;
    let cancelTimer: (() => void) | undefined;
    return new Promise((resolve, reject) => {
      for (const claim of round.claims) {
        const onGrant = ({ seq, reservedMs }: Grant): void => {
          claim.seq = seq;
          claim.lastsMs = reservedMs;
          claim.mayBeHeld = true;
          // The first cancel may have reached another owner.
          if (round.isCancelled) void this.#cancelOne(round.id, claim);
          else if (waitingCount > 1)
            cancelTimer ??= clock.after(
              Math.max(0, round.askedAt.monoMs + claim.lastsMs / 2 - clock.nowMs()),
              () => void this.#cancel(round),
            );
          if (--waitingCount > 0) return;
          cancelTimer?.();
          resolve();
        };
        const onError = (error: unknown): void => {
          if (isDefinite(error)) claim.mayBeHeld = false;
          round.isCancelled = true;
          cancelTimer?.();
          reject(error);
        };
        claim.seq = undefined;
        claim.mayBeHeld = true;
        calls.one(claim.target, op, options).then(onGrant, onError);
      }
    });
  }

  #beginSaving(atMs: number, signal: AbortSignal | undefined): SaveDeadline {
    if (this.#newestDeadline?.tryJoin(atMs, signal) !== true)
      this.#newestDeadline = new SaveDeadline(atMs, signal, this.#options);
    return this.#newestDeadline;
  }

  /** Returns the verdict on each claim. The caller's signal is ignored, because the records are committed. */
  #settleAll({ id, claims }: WriteRound, options: CallOptions | undefined): Promise<SettleOutcome>[] {
    const others =
      options?.signal === undefined
        ? options
        : { ...optional('timeoutMs', options.timeoutMs), ...optional('strict', options.strict) };
    return claims.map(({ target, seq, mayBeHeld }) =>
      mayBeHeld ? this.#end(target, settleOp({ id, seq }), others) : Promise.resolve('unknown'),
    );
  }

  /**
   * Frees the numbers of a round, also those whose reserve is unanswered. Nothing may be saved under them afterwards.
   */
  #cancel(round: WriteRound): Promise<unknown> {
    round.isCancelled = true;
    return Promise.all(round.claims.map((claim) => this.#cancelOne(round.id, claim)));
  }

  async #cancelOne(id: string, claim: WriteClaim): Promise<void> {
    if (!claim.mayBeHeld) return;
    claim.mayBeHeld = false;
    this.#busyCount += 1;
    await this.#end(claim.target, settleOp({ id, seq: claim.seq, cancel: true }), { timeoutMs: CANCEL_TIMEOUT_MS });
    this.#leave(1);
  }

  /** Sends a settle or a cancel, also while the client is closing. If that fails, the reservation expires by itself. */
  #end(target: Target, op: FrameOp<SettleOutcome>, options: CallOptions | undefined): Promise<SettleOutcome> {
    const { calls, closingCalls, closing } = this.#options;
    const wasClosing = closing.aborted;
    return (wasClosing ? closingCalls : calls).one(target, op, options).catch((error: unknown) => {
      if (!(error instanceof SeqError)) throw error;
      return closing.aborted && !wasClosing ? this.#end(target, op, options) : 'unknown';
    });
  }

  #leave(counterCount: number): void {
    this.#busyCount -= counterCount;
    if (this.#busyCount === 0) this.#onIdle?.();
  }

  /** Returns 96 random bits and a small count. New random bits for each id would dominate the cost of a write. */
  #newId(now: Instant): string {
    const drawnAt = this.#prefixDrawnAt;
    if (drawnAt === undefined || this.#idCount === IDS_PER_PREFIX || longestMs(drawnAt, now) > PREFIX_LIFE_MS) {
      this.#idPrefix = Buffer.from(this.#options.random.id128(), 'hex').toString('base64url', 4);
      this.#idCount = 0;
      this.#prefixDrawnAt = now;
    }
    return `${this.#idPrefix}${this.#idCount++}`;
  }
}

function mostMsOf(claims: readonly WriteClaim[]): number {
  return Math.max(...claims.map(({ lastsMs }) => lastsMs));
}

function claimOf(target: Target): WriteClaim {
  return { target, seq: undefined, lastsMs: 0, mayBeHeld: true };
}

function recordOf({ target, seq = 0n }: WriteClaim): SavedRecord {
  return { target, seq };
}

function firstSeqOf(claims: readonly WriteClaim[]): bigint {
  return claims[0]?.seq ?? 0n;
}

/** The owner's verdict decides. The writer's own clock counts only if no owner knows the reservation. */
function isInTime(claim: WriteClaim, outcome: SettleOutcome | undefined, tookMs: number): boolean {
  return outcome === 'unknown' ? tookMs < claim.lastsMs : outcome === 'inTime';
}

function leastMsOf(claims: readonly WriteClaim[]): number {
  return claims.reduce((leastMs, { lastsMs }) => Math.min(leastMs, lastsMs), Number.POSITIVE_INFINITY);
}

function isDefinite(error: unknown): boolean {
  return error instanceof SeqError && error.definite;
}

function lateSaveError({ name, lastsMs }: SaveTime): SeqError {
  return new SeqError('TIMEOUT', `a record of ${name} was not saved within ${lastsMs} ms: roll the transaction back`);
}

/** The error for a failed round after one that committed. Its `cause` alone would say that nothing is saved. */
function lateRecordError(late: readonly WriteClaim[], cause: unknown): SeqError {
  const message =
    `a record of ${showClaims(late)} IS committed, but so late that readers may miss it, ` +
    `and saving it again failed: ${messageOf(cause)}`;
  return cause instanceof SeqError
    ? cause.with({ message, definite: false })
    : new SeqError('TIMEOUT', message, { cause });
}

function showClaims([first, ...others]: readonly WriteClaim[]): string {
  return `${first && showTarget(first.target)}${others.length === 0 ? '' : ` and of ${others.length} more counters`}`;
}
