import { unreachable } from '../base/assert.ts';
import { type ErrorCode, ERRORS, SeqError } from '../base/errors.ts';
import { highOf, lowOf } from '../base/uint64.ts';
import type { Outcome, Result, StabilityResult } from '../model/operation.ts';
import { RECENT_RANGES_MAX } from '../model/recent.ts';
import type { Version } from '../model/version.ts';
import {
  encodeOpsReply,
  MESSAGE_SCRATCH,
  type OperationError,
  RECENT_VALUES,
  RESULT_KIND,
  type ResultDetails,
} from '../rpc/codec/exchange.ts';
import { ColumnBuffer } from '../rpc/codec/protobuf.ts';
import { OPS_PER_FRAME_MAX } from '../rpc/limits.ts';
import { errorToDetail } from '../rpc/status.ts';
import { NO_ROUTING_UPDATE, type RoutingUpdate } from './codec.ts';

const TWO_32 = 2 ** 32;
const NO_FAILURES = Object.fromEntries(Object.keys(ERRORS).map((code) => [code, 0])) as Record<ErrorCode, number>;

// All builders share these columns, which is safe because a reply is built and encoded synchronously.
// The answers: the index of each one's operation, its number, and its epoch, which is 0 for an error.
const INDEXES = new ColumnBuffer({ width: 4, lengthMax: OPS_PER_FRAME_MAX });
const INDEX_WORDS = INDEXES.words;
const SEQS = new ColumnBuffer({ width: 8, lengthMax: OPS_PER_FRAME_MAX });
const SEQ_WORDS = SEQS.words;
const RECENTS = new ColumnBuffer({ width: 8, lengthMax: OPS_PER_FRAME_MAX * RECENT_RANGES_MAX * RECENT_VALUES });
const EPOCHS = new Float64Array(OPS_PER_FRAME_MAX);

/** Builds a reply from answers added in index order and omits redundant columns. All frames reuse one instance. */
export class ReplyBuilder {
  readonly #epochs = new ColumnBuffer({ width: 8, lengthMax: OPS_PER_FRAME_MAX });
  readonly #details = {
    kinds: new ColumnBuffer({ width: 4, lengthMax: OPS_PER_FRAME_MAX }),
    durationsMs: new ColumnBuffer({ width: 4, lengthMax: OPS_PER_FRAME_MAX }),
    stables: new ColumnBuffer({ width: 8, lengthMax: OPS_PER_FRAME_MAX }),
    tokens: new ColumnBuffer({ width: 8, lengthMax: OPS_PER_FRAME_MAX }),
    recentEnds: new ColumnBuffer({ width: 4, lengthMax: OPS_PER_FRAME_MAX }),
  };
  /** While this is false, #details holds only zeros. Plain answers therefore need not write to it. */
  #hasDetails = false;
  #hasTokens = false;
  #recentCount = 0;
  #hasStabilities = false;
  /** Failed operations since the process started, by code. */
  readonly failedCounts: Record<ErrorCode, number> = { ...NO_FAILURES };
  #answerCount = 0;
  #inexact: number[] = [];
  #errors: OperationError[] = [];
  /** Error details by message. Operations often fail for the same reason, which is then encoded only once. */
  readonly #reasons = new Map<string, OperationError['error']>();
  #lastError: SeqError | undefined;
  #lastDetail: OperationError['error'] | undefined;

  get answerCount(): number {
    return this.#answerCount;
  }

  begin(): void {
    if (this.#hasDetails)
      for (const column of Object.values(this.#details)) column.words.fill(0, 0, 2 * this.#answerCount);
    this.#hasDetails = false;
    this.#hasTokens = false;
    this.#recentCount = 0;
    this.#hasStabilities = false;
    this.#answerCount = 0;
    if (this.#inexact.length > 0) this.#inexact = [];
    if (this.#errors.length === 0) return;
    this.#errors = [];
    this.#reasons.clear();
    this.#lastError = undefined;
  }

  /** Adds a number, or the first of a range, as two 32-bit parts. */
  addNumber(index: number, low: number, high: number, epoch: number): void {
    const at = this.#answerCount++;
    INDEX_WORDS[at] = index;
    SEQ_WORDS[2 * at] = low;
    SEQ_WORDS[2 * at + 1] = high;
    EPOCHS[at] = epoch;
  }

  /** Adds an outcome of the slow path. An error carries `version`, the version of our routing table. */
  add(index: number, outcome: Outcome, version: Version | undefined): void {
    if (outcome instanceof SeqError) return this.addError(index, outcome, version);
    switch (outcome.type) {
      case 'allocation':
        return this.#addSeq(index, outcome.first, outcome);
      case 'current':
        if (!outcome.exact) this.markInexact(index);
        return this.#addSeq(index, outcome.seq, outcome);
      case 'reserved':
        this.#putDetails(RESULT_KIND.reserved, outcome.lastsMs);
        return this.#addSeq(index, outcome.seq, outcome);
      case 'settled':
        this.#putDetails(RESULT_KIND[outcome.outcome], 0);
        return this.#addSeq(index, outcome.seq, outcome);
      case 'stability':
        this.#putDetails(
          outcome.stable === undefined ? RESULT_KIND.stableUnknown : RESULT_KIND.stable,
          outcome.latestStableInMs,
          outcome,
        );
        return this.#addSeq(index, outcome.latest, outcome);
      default:
        return unreachable(outcome);
    }
  }

  /** Marks the number of an operation as only an upper bound. */
  markInexact(index: number): void {
    this.#inexact.push(index);
  }

  addError(index: number, error: SeqError, version: Version | undefined): void {
    this.addNumber(index, 0, 0, 0);
    this.failedCounts[error.code] += 1;
    if (error !== this.#lastError) {
      this.#lastError = error;
      this.#lastDetail = this.#detailOf(error, version);
    }
    if (this.#lastDetail !== undefined) this.#errors.push({ place: index, error: this.#lastDetail });
  }

  /** `opCount` is the number of operations in the request frame. The next message overwrites the result. */
  encode({
    id,
    opCount,
    route = NO_ROUTING_UPDATE,
  }: {
    readonly id: number;
    readonly opCount: number;
    readonly route?: RoutingUpdate | undefined;
  }): Buffer {
    const epoch = this.#sharedEpoch();
    return encodeOpsReply(
      {
        id,
        opCount: this.#answerCount,
        places: this.#answerCount < opCount ? INDEXES : undefined,
        epoch: epoch ?? 0,
        epochs: epoch === undefined ? this.#epochColumn() : undefined,
        seqs: SEQS,
        details: this.#hasDetails ? this.#usedDetails() : undefined,
        recentCount: this.#recentCount,
        inexact: this.#inexact,
        errors: this.#errors,
        routing: route.routing,
        routingDelta: route.routingDelta,
      },
      MESSAGE_SCRATCH,
    );
  }

  #addSeq(index: number, seq: bigint, { epoch }: Result): void {
    this.addNumber(index, lowOf(seq), highOf(seq), epoch);
  }

  #usedDetails(): ResultDetails<ColumnBuffer> {
    const { kinds, durationsMs, stables, tokens, recentEnds } = this.#details;
    const details = { kinds, durationsMs, stables, tokens: this.#hasTokens ? tokens : undefined };
    if (!this.#hasStabilities) return details;
    // Only the answers with ranges have written their ends.
    const { words } = recentEnds;
    for (let at = 1; at < this.#answerCount; at++) words[at] = Math.max(words[at] ?? 0, words[at - 1] ?? 0);
    return { ...details, recentEnds, recents: RECENTS };
  }

  /** Sets the details of the answer that is added next. */
  #putDetails(kind: number, durationMs: number, stability?: StabilityResult): void {
    const { kinds, durationsMs, stables, tokens, recentEnds } = this.#details;
    const at = this.#answerCount;
    this.#hasDetails = true;
    kinds.put(at, kind);
    durationsMs.put(at, durationMs);
    if (stability === undefined) return;
    const { stable = 0n, token = 0n, recent } = stability;
    stables.put(at, lowOf(stable), highOf(stable));
    tokens.put(at, lowOf(token), highOf(token));
    this.#hasTokens ||= token > 0n;
    this.#hasStabilities = true;
    for (const { first, last, leftMs } of recent) {
      RECENTS.put(this.#recentCount++, lowOf(first), highOf(first));
      RECENTS.put(this.#recentCount++, lowOf(last), highOf(last));
      RECENTS.put(this.#recentCount++, leftMs);
    }
    recentEnds.put(at, this.#recentCount);
  }

  /** Errors with the same message are interchangeable, because a message names the value, the rule and the section. */
  #detailOf(error: SeqError, version: Version | undefined): OperationError['error'] {
    const known = this.#reasons.get(error.message);
    if (known?.code === error.code && known.definite === error.definite) return known;
    const detail = errorToDetail(error, version);
    this.#reasons.set(error.message, detail);
    return detail;
  }

  /** Returns the epoch of all numbers, 0 if there are only errors, or `undefined` if the epochs differ. */
  #sharedEpoch(): number | undefined {
    let shared = 0;
    for (let at = 0, end = this.#answerCount; at < end; at++) {
      const epoch = EPOCHS[at] ?? 0;
      if (epoch === shared || epoch === 0) continue;
      if (shared !== 0) return undefined;
      shared = epoch;
    }
    return shared;
  }

  #epochColumn(): ColumnBuffer {
    for (let at = 0; at < this.#answerCount; at++) {
      const epoch = EPOCHS[at] ?? 0;
      this.#epochs.put(at, epoch >>> 0, Math.floor(epoch / TWO_32));
    }
    return this.#epochs;
  }
}
