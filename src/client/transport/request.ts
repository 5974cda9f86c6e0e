import { SharedAbort } from '../../base/cancellation.ts';
import { SeqError } from '../../base/errors.ts';
import { highOf, lowOf, toBigInt } from '../../base/uint64.ts';
import type { Seq } from '../../model/ids.ts';
import type { CallTerms, LooseTarget } from '../options.ts';
import type { RoutingCache } from '../routing/table.ts';
import type { AnswerExtras, Intent, Ops } from './frame.ts';
import type { FrameOp } from './operations.ts';
import type { OperationStream } from './stream.ts';

const TWO_32 = 2 ** 32;

type Resolve<Value> = (value: Value | Promise<Value>) => void;

/** Set by keepResolve(), the executor that all requests share because a closure for each would slow every call. */
let lastResolve: unknown;

function keepResolve(resolve: unknown): void {
  lastResolve = resolve;
}

/** The results of a `nextMany`, in input order. */
export type Items = (Seq | SeqError)[];

/** Learns how a request ends. A callback costs much less than another promise for each call. */
export interface RequestListener {
  answered<Value>(request: SingleRequest<Value>): void;
  /** Returns the outcome of the call, which may be that of a retry. */
  failed<Value>(request: SingleRequest<Value>, error: SeqError): Promise<Value>;
}

/** One attempt of an operation on one counter. Its stream enforces the deadline, so it needs no timer. */
export class SingleRequest<Value> implements Ops {
  readonly size = 1;
  readonly target: LooseTarget;
  readonly op: FrameOp<Value>;
  readonly terms: CallTerms;
  deadlineMs = Number.POSITIVE_INFINITY;
  isSent = false;
  isDone = false;
  readonly #idLow: number;
  readonly #idHigh: number;
  #listener: RequestListener | undefined;
  #abort: SharedAbort | undefined;
  #resolve: Resolve<Value> | undefined;

  /** Throws INVALID_ARGUMENT for a key unless the table has key slots. */
  constructor(cache: RoutingCache, target: LooseTarget, op: FrameOp<Value>, terms: CallTerms) {
    this.target = target;
    this.op = op;
    this.terms = terms;
    this.#idLow = idLowOf(cache, target);
    this.#idHigh = idHighOf(cache, target);
  }

  get intent(): Intent | undefined {
    return this.op.intent;
  }

  /** The signal must not be aborted yet. Without a listener, a failed attempt rejects the promise. */
  sendOn(stream: OperationStream, listener?: RequestListener): Promise<Value> {
    const promise = new Promise<Value>(keepResolve);
    this.#resolve = lastResolve as Resolve<Value>;
    this.#listener = listener;
    if (this.terms.signal !== undefined) this.#abort = SharedAbort.join(this.terms.signal, this);
    stream.send(this);
    return promise;
  }

  key(): string | undefined {
    return typeof this.target === 'string' ? this.target : undefined;
  }

  idLow(): number {
    return this.#idLow;
  }

  idHigh(): number {
    return this.#idHigh;
  }

  count(): number {
    return this.op.count;
  }

  answered(_index: number, low: number, high: number, epoch: number, more?: AnswerExtras): void {
    if (this.isDone) return;
    this.isDone = true;
    this.#abort?.leave();
    this.#listener?.answered(this);
    this.#resolve?.(this.op.read(toBigInt(low, high), epoch, more));
  }

  failed(_index: number, error: SeqError): void {
    if (this.isDone) return;
    this.isDone = true;
    this.#abort?.leave();
    this.#resolve?.(this.#listener?.failed(this, error) ?? Promise.reject(error));
  }

  abort(): void {
    this.failed(0, abortedAttempt(this));
  }
}

/** The counters of a `nextMany`, which are all uids or all keys, and their results so far. */
export class ClientBatch {
  readonly targets: readonly LooseTarget[];
  /** Two words for each counter; see Ops.idLow. */
  readonly ids: number[];
  readonly items: Items;
  /** The indexes of the counters, at the index of their owner in the routing table. The array has holes. */
  readonly indexesByAlloc: number[][] = [];
  /** Whether the routing table names an owner for every counter. */
  readonly hasOwners: boolean = true;
  readonly #onDone: (items: Items, hasErrors: boolean) => void;
  #pendingCount: number;
  #hasErrors = false;

  /** Throws like the constructor of SingleRequest. `onDone` is called once every counter has a number or an error. */
  constructor(
    cache: RoutingCache,
    targets: readonly LooseTarget[],
    onDone: (items: Items, hasErrors: boolean) => void,
  ) {
    this.targets = targets;
    // Plain arrays are much cheaper to create than typed ones.
    this.ids = arrayOf(2 * targets.length);
    this.items = arrayOf(targets.length);
    this.#onDone = onDone;
    this.#pendingCount = targets.length;
    for (let index = 0; index < targets.length; index++) {
      const target = targets[index] ?? 0;
      const idLow = (this.ids[2 * index] = idLowOf(cache, target));
      const idHigh = (this.ids[2 * index + 1] = idHighOf(cache, target));
      const alloc = cache.allocOf(sectionOf(cache, target, idLow, idHigh));
      if (alloc < 0) this.hasOwners = false;
      else (this.indexesByAlloc[alloc] ??= []).push(index);
    }
  }

  settle(index: number, item: Seq | SeqError): void {
    this.items[index] = item;
    if (typeof item !== 'bigint') this.#hasErrors = true;
    if (--this.#pendingCount === 0) this.#onDone(this.items, this.#hasErrors);
  }
}

/** One attempt to allocate a number for each counter of a batch that one AllocSvr owns. */
export class BatchRequest implements Ops {
  readonly size: number;
  readonly terms: CallTerms;
  deadlineMs = Number.POSITIVE_INFINITY;
  isSent = false;
  isDone = false;
  readonly #batch: ClientBatch;
  readonly #indexes: readonly number[];
  #pendingCount: number;
  #abort: SharedAbort | undefined;

  constructor(batch: ClientBatch, indexes: readonly number[], terms: CallTerms) {
    this.size = indexes.length;
    this.terms = terms;
    this.#batch = batch;
    this.#indexes = indexes;
    this.#pendingCount = this.size;
  }

  /** The signal must not be aborted yet. */
  sendOn(stream: OperationStream): void {
    if (this.terms.signal !== undefined) this.#abort = SharedAbort.join(this.terms.signal, this);
    stream.send(this);
  }

  key(index: number): string | undefined {
    const target = this.#batch.targets[this.#at(index)];
    return typeof target === 'string' ? target : undefined;
  }

  idLow(index: number): number {
    return this.#batch.ids[2 * this.#at(index)] ?? 0;
  }

  idHigh(index: number): number {
    return this.#batch.ids[2 * this.#at(index) + 1] ?? 0;
  }

  count(): number {
    return 1;
  }

  answered(index: number, low: number, high: number): void {
    this.#settle(index, toBigInt(low, high) as Seq);
  }

  failed(index: number, error: SeqError): void {
    this.#settle(index, error);
  }

  abort(): void {
    const error = abortedAttempt(this);
    for (let index = 0; index < this.size; index++)
      if (this.#batch.items[this.#at(index)] === undefined) this.#settle(index, error);
  }

  #settle(index: number, item: Seq | SeqError): void {
    if (this.isDone) return;
    this.#batch.settle(this.#at(index), item);
    if (--this.#pendingCount > 0) return;
    this.isDone = true;
    this.#abort?.leave();
  }

  #at(index: number): number {
    return this.#indexes[index] ?? 0;
  }
}

export function idLowOf(cache: RoutingCache, target: LooseTarget): number {
  if (typeof target === 'number') return target >>> 0;
  return typeof target === 'string' ? cache.slotOf(target) : lowOf(target);
}

export function idHighOf(cache: RoutingCache, target: LooseTarget): number {
  if (typeof target === 'number') return (target / TWO_32) >>> 0;
  return typeof target === 'string' ? cache.keySlotsVersion : highOf(target);
}

/** Returns -1 if the routing table does not have the counter. */
export function sectionOf(cache: RoutingCache, target: LooseTarget, idLow: number, idHigh: number): number {
  return typeof target === 'string' ? cache.sectionOfSlot(idLow, idHigh) : cache.sectionAt(idLow, idHigh);
}

function abortedAttempt({ isSent }: Ops): SeqError {
  return new SeqError('ABORTED', 'the call was aborted by its signal', { definite: !isSent, attempts: Number(isSent) });
}

function arrayOf<Item>(length: number): Item[] {
  // oxlint-disable-next-line unicorn/no-new-array -- Array.from() would cost more than the operations.
  return new Array<Item>(length);
}
