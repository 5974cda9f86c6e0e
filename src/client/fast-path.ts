import type { SeqError } from '../base/errors.js';
import { toBigInt, highOf, lowOf } from '../base/uint64.js';
import { type Seq, UID_MAX } from '../model/ids.js';
import type { RoutingTable } from '../model/routing.js';
import { type CallMethod, methodOf } from './metrics.js';
import { NEXT_MANY_UIDS_MAX } from './options.js';
import type { SetConnection } from './routing/set.js';
import type { Target } from './routing/table.js';
import type { AnswerDetail, Intent, Ops } from './transport/frame.js';
import type { Operation } from './transport/operations.js';
import type { OperationStream } from './transport/stream.js';

const TWO_32 = 2 ** 32;
/** A decimal string of at most this many digits converts to a `number` exactly. */
const DIGITS_MAX = 15;

export type FastCalls = Pick<FastPath, 'next' | 'nextMany' | 'run'>;

/** What the fast path needs from the client. */
interface FastPathHost {
  readonly timeoutMs: number;
  readonly home: SetConnection;
  /** Whether the key is known to belong to the home set. */
  isAtHome(key: string): boolean;
  /** Counts a call as in flight. Returns false if the client is closed or has too many calls in flight. */
  begin(): boolean;
  end(): void;
  /** Records a call that succeeded on its first attempt. */
  answered(method: CallMethod, startedMs: number): void;
  /** Continues a call on the slow path after its first attempt failed. */
  retryNext(uid: bigint, startedMs: number, error: SeqError): Promise<bigint>;
  retry<Value>(target: Target, operation: Operation<Value>, startedMs: number, error: SeqError): Promise<Value>;
  retryNextMany(uids: readonly bigint[], startedMs: number, items: readonly (Seq | SeqError)[]): Promise<(bigint | SeqError)[]>;
}

/**
 * Handles the common case: a call without options, for a counter of the home set whose owner is known. Such a call
 * costs one promise and one object, and needs no timer or CallScope. All other calls take the slow path, as do calls
 * whose first attempt fails.
 */
export class FastPath {
  readonly #host: FastPathHost;
  /** The streams to the AllocSvrs of `#table`, in the table's order. */
  #streams: OperationStream[] = [];
  /** The streams for keys, which are created on first use. */
  #keyStreams: OperationStream[] = [];
  #table: RoutingTable | undefined;

  constructor(host: FastPathHost) {
    this.#host = host;
  }

  /** Returns `undefined` if the call must take the slow path. */
  next(uid: unknown): Promise<bigint> | undefined {
    const high = highHalfOf(uid);
    if (high < 0) return undefined;
    const low = lowHalfOf(uid);
    const stream = this.#streamFor(low, high);
    if (stream === undefined || !this.#host.begin()) return undefined;
    return new Promise((resolve, reject) => stream.send(new FastCall(low, high, { host: this.#host, startedMs: stream.turnMs(), resolve, reject })));
  }

  /** Returns `undefined` if any of the uids needs the slow path. */
  nextMany(uids: readonly unknown[]): Promise<(bigint | SeqError)[]> | undefined {
    if (!Array.isArray(uids) || uids.length === 0 || uids.length > NEXT_MANY_UIDS_MAX) return undefined;
    // A plain array is much cheaper to create than a typed one.
    // oxlint-disable-next-line unicorn/no-new-array -- Array.from() would cost more than the operations.
    const words = new Array<number>(uids.length * 2);
    const { cache } = this.#host.home;
    let first = -1;
    let indexesByAlloc: number[][] | undefined;
    for (let index = 0; index < uids.length; index++) {
      const uid: unknown = uids[index];
      const high = highHalfOf(uid);
      if (high < 0) return undefined;
      const low = lowHalfOf(uid);
      const alloc = cache.allocAt(low, high);
      if (alloc < 0) return undefined;
      words[index * 2] = low;
      words[index * 2 + 1] = high;
      if (index === 0) first = alloc;
      if (alloc !== first && indexesByAlloc === undefined) {
        indexesByAlloc = [];
        indexesByAlloc[first] = Array.from({ length: index }, (_, at) => at);
      }
      if (indexesByAlloc !== undefined) (indexesByAlloc[alloc] ??= []).push(index);
    }
    return this.#sendBatch(words, first, indexesByAlloc);
  }

  /** `first` is the owner of the first uid. Without `indexesByAlloc`, which has holes, it owns all. */
  #sendBatch(words: readonly number[], first: number, indexesByAlloc: readonly number[][] | undefined): Promise<(bigint | SeqError)[]> | undefined {
    const stream = this.#streamTo(first);
    if (stream === undefined || !this.#host.begin()) return undefined;
    const streams = this.#streams;
    return new Promise((resolve, reject) => {
      const batch = new FastBatch(words, { host: this.#host, startedMs: stream.turnMs(), resolve, reject });
      if (indexesByAlloc === undefined) stream.send(new BatchPart(batch, undefined));
      else indexesByAlloc.forEach((indexes, alloc) => streams[alloc]?.send(new BatchPart(batch, indexes)));
    });
  }

  /** Sends any single operation, for a uid or a key. Returns `undefined` if the call must take the slow path. */
  run<Value>(target: Target, operation: Operation<Value>): Promise<Value> | undefined {
    const host = this.#host;
    const { cache } = host.home;
    const isKey = typeof target === 'string';
    if (isKey && !host.isAtHome(target)) return undefined;
    const low = isKey ? cache.slotOf(target) : lowOf(target);
    const high = isKey ? cache.keySlotsVersion : highOf(target);
    const stream = isKey ? this.#keyStreamFor(low, high) : this.#streamFor(low, high);
    if (stream === undefined || !host.begin()) return undefined;
    return new Promise((resolve, reject) =>
      stream.send(new FastOp({ host, startedMs: stream.turnMs(), resolve, reject, target, low, high, operation })),
    );
  }

  #keyStreamFor(slot: number, version: number): OperationStream | undefined {
    const { cache, attempts } = this.#host.home;
    const { table } = cache;
    const alloc = cache.allocOf(cache.sectionOfSlot(slot, version));
    const owner = alloc < 0 ? undefined : table?.allocs[alloc];
    if (table === undefined || owner === undefined) return undefined;
    if (table !== this.#table) this.#adopt(table);
    return (this.#keyStreams[alloc] ??= attempts.streamTo(owner.address, false, true));
  }

  /** Returns the stream to the uid's owner, or `undefined` if the home set has no known owner for it. */
  #streamFor(low: number, high: number): OperationStream | undefined {
    return this.#streamTo(this.#host.home.cache.allocAt(low, high));
  }

  /** `alloc` is an index into the AllocSvrs of the newest table, or -1. */
  #streamTo(alloc: number): OperationStream | undefined {
    const { table } = this.#host.home.cache;
    if (alloc < 0 || table === undefined) return undefined;
    if (table !== this.#table) this.#adopt(table);
    return this.#streams[alloc];
  }

  #adopt(table: RoutingTable): void {
    this.#table = table;
    this.#keyStreams = [];
    this.#streams = table.allocs.map(({ address }) => this.#host.home.attempts.streamTo(address, false));
  }
}

interface Call<Value> {
  readonly host: FastPathHost;
  readonly startedMs: number;
  readonly resolve: (value: Value) => void;
  readonly reject: (error: unknown) => void;
}

class FastCall implements Ops {
  readonly size = 1;
  readonly isDone = false;
  readonly deadlineMs: number;
  readonly #low: number;
  readonly #high: number;
  readonly #host: FastPathHost;
  readonly #resolve: (seq: bigint) => void;
  readonly #reject: (error: unknown) => void;

  constructor(low: number, high: number, { host, startedMs, resolve, reject }: Call<bigint>) {
    this.#low = low;
    this.#high = high;
    this.deadlineMs = startedMs + host.timeoutMs;
    this.#host = host;
    this.#resolve = resolve;
    this.#reject = reject;
  }

  uidLow(): number {
    return this.#low;
  }

  uidHigh(): number {
    return this.#high;
  }

  count(): number {
    return 1;
  }

  sent(): void {
    // Nothing to record, because the error of a failed attempt shows whether it was sent.
  }

  answered(_index: number, low: number, high: number): void {
    const host = this.#host;
    host.end();
    host.answered('next', this.deadlineMs - host.timeoutMs);
    this.#resolve(toBigInt(low, high));
  }

  failed(_index: number, error: SeqError): void {
    const host = this.#host;
    host.end();
    host.retryNext(toBigInt(this.#low, this.#high), this.deadlineMs - host.timeoutMs, error).then(this.#resolve, this.#reject);
  }
}

interface OperationCall<Value> extends Call<Value> {
  readonly target: Target;
  readonly low: number;
  readonly high: number;
  readonly operation: Operation<Value>;
}

/** The general form of FastCall, which stays separate so that `next(uid)` pays nothing for keys and reservations. */
class FastOp<Value> implements Ops {
  readonly size = 1;
  readonly isDone = false;
  readonly deadlineMs: number;
  readonly intent: Intent | undefined;
  readonly #call: OperationCall<Value>;

  constructor(call: OperationCall<Value>) {
    this.deadlineMs = call.startedMs + call.host.timeoutMs;
    this.intent = call.operation.intent;
    this.#call = call;
  }

  key(): string | undefined {
    const { target } = this.#call;
    return typeof target === 'string' ? target : undefined;
  }

  uidLow(): number {
    return this.#call.low;
  }

  uidHigh(): number {
    return this.#call.high;
  }

  count(): number {
    return this.#call.operation.count;
  }

  sent(): void {
    // Nothing to record, because the error of a failed attempt shows whether it was sent.
  }

  answered(_index: number, low: number, high: number, isExact: boolean, detail?: AnswerDetail): void {
    const { host, startedMs, operation, resolve } = this.#call;
    host.end();
    host.answered(methodOf(operation), startedMs);
    resolve(operation.read(toBigInt(low, high), isExact, detail));
  }

  failed(_index: number, error: SeqError): void {
    const { host, startedMs, target, operation, resolve, reject } = this.#call;
    host.end();
    host.retry(target, operation, startedMs, error).then(resolve, reject);
  }
}

/** Collects the results of a `nextMany` from all of its parts. */
class FastBatch {
  readonly words: readonly number[];
  readonly deadlineMs: number;
  readonly #call: Call<(bigint | SeqError)[]>;
  readonly #items: (Seq | SeqError)[];
  #pendingCount: number;
  #failedCount = 0;

  constructor(words: readonly number[], call: Call<(bigint | SeqError)[]>) {
    this.words = words;
    this.deadlineMs = call.startedMs + call.host.timeoutMs;
    this.#call = call;
    this.#pendingCount = words.length / 2;
    // oxlint-disable-next-line unicorn/no-new-array -- Array.from() would cost more than the operations.
    this.#items = new Array<Seq | SeqError>(this.#pendingCount);
  }

  answered(index: number, low: number, high: number): void {
    this.#items[index] = toBigInt(low, high) as Seq;
    if (--this.#pendingCount === 0) this.#done();
  }

  failed(index: number, error: SeqError): void {
    this.#items[index] = error;
    this.#failedCount += 1;
    if (--this.#pendingCount === 0) this.#done();
  }

  #done(): void {
    const { host, startedMs, resolve, reject } = this.#call;
    host.end();
    if (this.#failedCount === 0) {
      host.answered('nextMany', startedMs);
      return resolve(this.#items);
    }
    const { words } = this;
    const uids = Array.from({ length: words.length / 2 }, (_, index) => toBigInt(words[index * 2] ?? 0, words[index * 2 + 1] ?? 0));
    host.retryNextMany(uids, startedMs, this.#items).then(resolve, reject);
  }
}

/** The part of a `nextMany` that is sent to one AllocSvr. Without `indexes` it covers the whole call. */
class BatchPart implements Ops {
  readonly size: number;
  readonly isDone = false;
  readonly deadlineMs: number;
  readonly #batch: FastBatch;
  readonly #words: readonly number[];
  readonly #indexes: readonly number[] | undefined;

  constructor(batch: FastBatch, indexes: readonly number[] | undefined) {
    this.#batch = batch;
    this.#words = batch.words;
    this.deadlineMs = batch.deadlineMs;
    this.#indexes = indexes;
    this.size = indexes?.length ?? batch.words.length / 2;
  }

  uidLow(index: number): number {
    return this.#words[this.#at(index) * 2] ?? 0;
  }

  uidHigh(index: number): number {
    return this.#words[this.#at(index) * 2 + 1] ?? 0;
  }

  count(): number {
    return 1;
  }

  sent(): void {
    // Nothing to record, because the error of a failed attempt shows whether it was sent.
  }

  answered(index: number, low: number, high: number): void {
    this.#batch.answered(this.#at(index), low, high);
  }

  failed(index: number, error: SeqError): void {
    this.#batch.failed(this.#at(index), error);
  }

  #at(index: number): number {
    return this.#indexes === undefined ? index : (this.#indexes[index] ?? 0);
  }
}

/** Returns the upper 32 bits of a uid, or -1 if the value needs the full validation of parseUid(). */
function highHalfOf(uid: unknown): number {
  return typeof uid === 'number' && uid >>> 0 === uid ? 0 : highHalfOfAny(uid);
}

function highHalfOfAny(uid: unknown): number {
  if (typeof uid === 'number') return Number.isSafeInteger(uid) && uid >= 0 ? Math.floor(uid / TWO_32) : -1;
  if (typeof uid === 'bigint') return uid >= 0n && uid <= UID_MAX ? highOf(uid) : -1;
  if (typeof uid === 'string') return uid.length <= DIGITS_MAX && /^\d+$/.test(uid) ? Math.floor(Number(uid) / TWO_32) : -1;
  return -1;
}

/** Returns the lower 32 bits of a uid that highHalfOf() has accepted. */
function lowHalfOf(uid: unknown): number {
  return typeof uid === 'bigint' ? lowOf(uid) : Number(uid) >>> 0;
}
