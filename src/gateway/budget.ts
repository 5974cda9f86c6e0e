import { type CancelSignal, onAbort } from '../base/cancellation.ts';
import type { Clock } from '../base/clock.ts';
import { SeqError } from '../base/errors.ts';
import { RoomClaim } from '../base/room-claim.ts';
import { type Holder, Shares } from '../base/shares.ts';
import { REQUEST_BUDGET } from '../service/request-budget.ts';
import { callerLeftError } from './errors.ts';

/** The budgets that a gateway's callers share, by their label in metrics. */
export const BUDGETS = {
  calls: { what: 'operations in flight', retryAfterMs: 100 },
  batches: { what: 'operations of large batches in flight', retryAfterMs: 100 },
  advances: { what: 'advances in flight', retryAfterMs: 100 },
  watches: { what: 'watched counters', retryAfterMs: 1_000 },
  subscriptions: { what: 'subscriptions', retryAfterMs: 1_000 },
  grpc_bytes: REQUEST_BUDGET,
  http_requests: { what: 'HTTP requests in flight', retryAfterMs: 100 },
  http_body_bytes: { what: 'bytes of HTTP bodies', retryAfterMs: 100 },
  http_long_polls: { what: 'HTTP long polls', retryAfterMs: 1_000 },
  redis_bytes: { what: 'bytes of Redis commands and replies', retryAfterMs: 100 },
} as const;

export type BudgetName = keyof typeof BUDGETS;

/** What all budgets of a process need. */
export interface BudgetHost {
  readonly clock: Clock;
  /** Called for each call that is refused because its caller's share is full. */
  readonly onShareFull?: ((budget: BudgetName, holder: Holder) => void) | undefined;
}

/** Callers have shares of each of these. */
interface BudgetLimits {
  readonly max: number;
  /** The amount that callers may be waiting for. Default 0. */
  readonly waitingMax?: number;
  /** The amount that may be set aside. Default 0. */
  readonly asideMax?: number;
}

/** How long a caller waits for room. */
interface WaitLimit {
  readonly timeoutMs: number;
  readonly signal?: CancelSignal | undefined;
}

interface BudgetWaiter {
  readonly holder: Holder;
  readonly amount: number;
  readonly finish: (error?: SeqError) => void;
}

/** A total with shares, for which a caller either waits or is refused. */
export class Budget {
  readonly #name: BudgetName;
  readonly #host: BudgetHost;
  readonly #held: Shares;
  readonly #waiting: Shares;
  /** What calls have set aside while their owners are unavailable. */
  readonly #aside: Shares;
  /** The waiters of each connection or name, oldest first. The queue that was served last is at the end. */
  readonly #queues = new Map<string, Set<BudgetWaiter>>();
  #isWakeDue = false;

  constructor(name: BudgetName, { max, waitingMax = 0, asideMax = 0 }: BudgetLimits, host: BudgetHost) {
    this.#name = name;
    this.#host = host;
    this.#held = new Shares(max);
    this.#waiting = new Shares(waitingMax);
    this.#aside = new Shares(asideMax);
  }

  /** The amount that is held, set aside or waited for. */
  get total(): number {
    return this.#held.total + this.#aside.total + this.#waiting.total;
  }

  /** Holds room until release(). Throws RESOURCE_EXHAUSTED if the holder's share has none. */
  take(holder: Holder, amount: number): void {
    if (!this.#tryTake(holder, amount)) throw this.#refusal(holder);
  }

  /**
   * Does take(), and returns a promise if it must wait. That rejects with RESOURCE_EXHAUSTED when the time is up or
   * too much is waiting, and with ABORTED. The room is held only if it resolves.
   */
  acquire(holder: Holder, amount: number, limit: WaitLimit): Promise<void> | undefined {
    const key = holder.connection ?? holder.name;
    if (!this.#queues.has(key) && this.#tryTake(holder, amount)) return undefined;
    if (limit.signal?.aborted) return Promise.reject(callerLeftError());
    if (!this.#waiting.allows(holder, amount)) return Promise.reject(this.#refusal(holder));
    const queue = this.#queues.getOrInsertComputed(key, () => new Set<BudgetWaiter>());
    this.#waiting.add(holder, amount);
    return new Promise((resolve, reject) => {
      const finish = (error?: SeqError): void => {
        cancelTimer();
        detach();
        this.#waiting.add(holder, -amount);
        queue.delete(waiter);
        if (queue.size === 0) this.#queues.delete(key);
        if (error === undefined) return resolve();
        // A smaller request may have been waiting behind this one.
        this.#wakeSoon();
        reject(error);
      };
      const waiter = { holder, amount, finish };
      const cancelTimer = this.#host.clock.after(limit.timeoutMs, () => finish(this.#refusal(holder)));
      const detach = onAbort([limit.signal], () => finish(callerLeftError()));
      queue.add(waiter);
    });
  }

  release(holder: Holder, amount: number): void {
    this.#held.add(holder, -amount);
    this.#wakeSoon();
  }

  /** Frees the room of a call that waits for an unavailable owner. Restore the claim BEFORE the call's release(). */
  setAside(holder: Holder, amount: number): RoomClaim | undefined {
    const claim = new RoomClaim({ active: this.#held.roomOf(holder), aside: this.#aside.roomOf(holder) }, amount);
    if (!claim.setAside()) return undefined;
    this.#wakeSoon();
    return claim;
  }

  #tryTake(holder: Holder, amount: number): boolean {
    const isAllowed = this.#held.allows(holder, amount);
    if (isAllowed) this.#held.add(holder, amount);
    return isAllowed;
  }

  /** One reply of an owner releases hundreds of operations, so the waiters are checked once after all of them. */
  #wakeSoon(): void {
    if (this.#isWakeDue || this.#queues.size === 0) return;
    this.#isWakeDue = true;
    this.#host.clock.defer(() => {
      this.#isWakeDue = false;
      this.#wake();
    });
  }

  /** Serves the queues in turn. A queue that is served moves to the end, where this loop meets it again. */
  #wake(): void {
    for (const [key, queue] of this.#queues) {
      const [first] = queue;
      if (first === undefined || !this.#tryTake(first.holder, first.amount)) continue;
      first.finish();
      if (this.#queues.delete(key)) this.#queues.set(key, queue);
    }
  }

  #refusal(holder: Holder): SeqError {
    this.#host.onShareFull?.(this.#name, holder);
    const { what, retryAfterMs } = BUDGETS[this.#name];
    const message = `${holder.name} has used up its share of the ${this.#held.max} ${what} of this node`;
    return new SeqError('RESOURCE_EXHAUSTED', message, { retryAfterMs });
  }
}
