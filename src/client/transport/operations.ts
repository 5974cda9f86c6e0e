import { SeqError } from '../../base/errors.js';
import type { Span } from '../../base/tracing.js';
import { toBigInt, type Uint64Parts, highOf, lowOf } from '../../base/uint64.js';
import type { Seq, Uid } from '../../model/ids.js';
import type { CallScope } from '../retry.js';
import type { Ops } from './frame.js';
import type { OperationStream } from './stream.js';

/** What an attempt needs from its call. It is read at send time, because the attempt may be queued first. */
export type AttemptScope = Pick<CallScope, 'stopError' | 'signal' | 'attempt'> & {
  /** The number of attempts so far; counted only for traced calls. */
  attemptCount?: number;
};

/** The result of one operation, as 32-bit halves. */
interface OpResult {
  readonly low: number;
  readonly high: number;
  readonly isExact: boolean;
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
  abstract answered(index: number, low: number, high: number, isExact: boolean): void;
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

/** A single `next`, `nextRange` or `current` operation. */
export class SingleOp extends ScopedOps<OpResult> {
  readonly size = 1;
  readonly floor: Uint64Parts | undefined;
  readonly #low: number;
  readonly #high: number;
  readonly #count: number;

  /** A `count` of 0 reads the last allocated number. A `floor` of 0 means no floor. */
  constructor(options: OpsOptions & { readonly uid: Uid; readonly count: number; readonly floor: bigint }) {
    super(options);
    this.floor = options.floor === 0n ? undefined : { low: lowOf(options.floor), high: highOf(options.floor) };
    this.#low = lowOf(options.uid);
    this.#high = highOf(options.uid);
    this.#count = options.count;
  }

  uidLow(): number {
    return this.#low;
  }

  uidHigh(): number {
    return this.#high;
  }

  count(): number {
    return this.#count;
  }

  answered(_index: number, low: number, high: number, isExact: boolean): void {
    this.resolve({ low, high, isExact });
  }

  failed(_index: number, error: SeqError): void {
    this.reject(error);
  }
}

/** Allocates one number for each uid. Each result is a number or an error. */
export class BatchOps extends ScopedOps<(Seq | SeqError)[]> {
  readonly #uids: readonly Uid[];
  readonly #items: (Seq | SeqError)[] = [];
  #pendingCount: number;

  constructor(options: OpsOptions & { readonly uids: readonly Uid[] }) {
    super(options);
    this.#uids = options.uids;
    this.#pendingCount = options.uids.length;
  }

  get size(): number {
    return this.#uids.length;
  }

  uidLow(index: number): number {
    return lowOf(this.#uids[index] ?? 0n);
  }

  uidHigh(index: number): number {
    return highOf(this.#uids[index] ?? 0n);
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
