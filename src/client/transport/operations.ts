import { SeqError } from '../../base/errors.js';
import type { Span } from '../../base/tracing.js';
import { toBigInt, type Uint64Parts, highOf, lowOf } from '../../base/uint64.js';
import type { Seq } from '../../model/ids.js';
import type { CallScope } from '../retry.js';
import type { AnswerDetail, Intent, Ops } from './frame.js';
import type { OperationStream } from './stream.js';

/** What an attempt needs from its call. It is read at send time, because the attempt may be queued first. */
export type AttemptScope = Pick<CallScope, 'stopError' | 'signal' | 'attempt'> & {
  /** The number of attempts so far; counted only for traced calls. */
  attemptCount?: number;
};

/** One operation on a counter, and how to interpret its answer. */
export interface Operation<Value> {
  /** How many consecutive numbers to allocate; 0 allocates none. */
  readonly count: number;
  readonly intent: Intent | undefined;
  /** Builds the result from a validated answer. Never throws. */
  readonly read: (seq: bigint, isExact: boolean, detail: AnswerDetail | undefined) => Value;
}

/** How frames identify a counter: by the halves of a uid, or by a key with its slot (see Ops.key). */
export interface Located extends Uint64Parts {
  readonly key: string | undefined;
}

interface OpsOptions {
  readonly address: string;
  readonly scope: AttemptScope;
  /** The attempt's span, which ends with the operations; `undefined` if the call is not traced. */
  readonly span: Span | undefined;
}

/** Operations of the slow path. They fail as soon as their call's scope ends, whether or not they were sent. */
abstract class ScopedOps<Value> implements Ops {
  abstract readonly size: number;
  readonly deadlineMs = Number.POSITIVE_INFINITY;
  readonly #address: string;
  readonly #scope: AttemptScope;
  readonly span: Span | undefined;
  readonly #onStop = (): void => this.#stop();
  #isSent = false;
  #isDone = false;
  #resolve: (value: Value) => void = () => undefined;
  #reject: (error: SeqError) => void = () => undefined;

  constructor({ address, scope, span }: OpsOptions) {
    this.#address = address;
    this.span = span;
    this.#scope = scope;
  }

  /** Sends the operations and returns their result. */
  sendOn(stream: Pick<OperationStream, 'send'>): Promise<Value> {
    return new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
      if (this.isDone) return;
      this.#scope.signal.addEventListener('abort', this.#onStop, { once: true });
      stream.send(this);
    });
  }

  /** Polls the scope, because its timer may fire late in a busy process. */
  get isDone(): boolean {
    if (!this.#isDone && this.#scope.stopError !== undefined) this.#stop();
    return this.#isDone;
  }

  abstract uidLow(index: number): number;
  abstract uidHigh(index: number): number;
  abstract count(index: number): number;
  abstract answered(index: number, low: number, high: number, isExact: boolean, detail?: AnswerDetail): void;
  abstract failed(index: number, error: SeqError): void;

  sent(): void {
    this.#isSent = true;
  }

  protected resolve(value: Value): void {
    if (!this.#end()) return;
    this.span?.end();
    this.#resolve(value);
  }

  protected reject(error: SeqError): void {
    if (!this.#end()) return;
    this.span?.fail(error.code);
    this.#reject(error);
  }

  /** Returns false if the operations had already ended. */
  #end(): boolean {
    if (this.#isDone) return false;
    this.#isDone = true;
    this.#scope.signal.removeEventListener('abort', this.#onStop);
    return true;
  }

  #stop(): void {
    const { stopError } = this.#scope;
    if (!this.#isSent && stopError !== undefined) return this.reject(stopError.with({ definite: true }));
    this.reject(
      new SeqError('ABORTED', 'the call was aborted by its signal', {
        definite: !this.#isSent,
        endpoint: this.#address,
        attempts: this.#isSent ? 1 : 0,
      }),
    );
  }
}

/** A single operation of any kind. */
export class SingleOp<Value> extends ScopedOps<Value> {
  readonly size = 1;
  readonly floor: Uint64Parts | undefined;
  readonly intent: Intent | undefined;
  readonly #counter: Located;
  readonly #operation: Operation<Value>;

  /** A `floor` of 0 means no floor. */
  constructor(options: OpsOptions & { readonly counter: Located; readonly operation: Operation<Value>; readonly floor: bigint }) {
    super(options);
    this.floor = options.floor === 0n ? undefined : { low: lowOf(options.floor), high: highOf(options.floor) };
    this.intent = options.operation.intent;
    this.#counter = options.counter;
    this.#operation = options.operation;
  }

  key(): string | undefined {
    return this.#counter.key;
  }

  uidLow(): number {
    return this.#counter.low;
  }

  uidHigh(): number {
    return this.#counter.high;
  }

  count(): number {
    return this.#operation.count;
  }

  answered(_index: number, low: number, high: number, isExact: boolean, detail?: AnswerDetail): void {
    this.resolve(this.#operation.read(toBigInt(low, high), isExact, detail));
  }

  failed(_index: number, error: SeqError): void {
    this.reject(error);
  }
}

/** Allocates one number for each counter. Each result is a number or an error. */
export class BatchOps extends ScopedOps<(Seq | SeqError)[]> {
  readonly #counters: readonly Located[];
  readonly #items: (Seq | SeqError)[] = [];
  #pendingCount: number;

  constructor(options: OpsOptions & { readonly counters: readonly Located[] }) {
    super(options);
    this.#counters = options.counters;
    this.#pendingCount = options.counters.length;
  }

  get size(): number {
    return this.#counters.length;
  }

  key(index: number): string | undefined {
    return this.#counters[index]?.key;
  }

  uidLow(index: number): number {
    return this.#counters[index]?.low ?? 0;
  }

  uidHigh(index: number): number {
    return this.#counters[index]?.high ?? 0;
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

  #settle(index: number, item: Seq | SeqError): void {
    this.#items[index] = item;
    this.#pendingCount -= 1;
    if (this.#pendingCount === 0) this.resolve(this.#items);
  }
}

/** Returns the operation to send after an attempt that may have reached an owner. */
export function repeatOf<Value>(operation: Operation<Value>): Operation<Value> {
  const { intent } = operation;
  return intent === undefined || intent.id === '' ? operation : { ...operation, intent: { ...intent, mayBeKnown: true } };
}
