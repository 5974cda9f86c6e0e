import type { Clock } from '../../base/clock.ts';
import { type Holder, Shares } from '../../base/shares.ts';
import type { Target } from '../../client/routing/table.ts';
import type { RedisLimits } from './limits.ts';
import type { Reply } from './reply.ts';

/** A call of a batch that has gone to its owners. */
export interface PendingCall {
  readonly targets: readonly Target[];
  /** `undefined` until the call has ended. */
  reply: Reply | undefined;
  /** Wakes the batch that waits for the call. */
  onReply: (() => void) | undefined;
}

interface ParkedCall {
  readonly call: PendingCall;
  readonly holder: Holder;
  readonly expiresAtMs: number;
}

/**
 * Keeps the calls that have outlasted their batch, until a later batch on any connection brings their receipt. Only
 * one batch can take a call, so its reply is sent AT MOST once.
 */
export class ParkedCalls {
  readonly #clock: Clock;
  readonly #keptMs: number;
  readonly #operations: Shares;
  /** By receipt, oldest first. */
  readonly #calls = new Map<string, ParkedCall>();

  constructor(clock: Clock, { parkedMax, parkedKeptMs }: Pick<RedisLimits, 'parkedMax' | 'parkedKeptMs'>) {
    this.#clock = clock;
    this.#keptMs = parkedKeptMs;
    this.#operations = new Shares(parkedMax);
  }

  hasRoomFor(calls: readonly PendingCall[], holder: Holder): boolean {
    const count = calls.reduce((sum, { targets }) => sum + targets.length, 0);
    return this.#operations.allows(holder, count);
  }

  /** Returns the receipt. It replaces any call with the same one, which a resend can have left here. */
  add(call: PendingCall, { holder, receipt }: { readonly holder: Holder; readonly receipt: string }): string {
    this.take(receipt);
    call.onReply = undefined;
    this.#calls.set(receipt, { call, holder, expiresAtMs: this.#clock.nowMs() + this.#keptMs });
    this.#operations.add(holder, call.targets.length);
    return receipt;
  }

  /** Removes and returns a call, or `undefined` if the receipt is unknown here. */
  take(receipt: string): PendingCall | undefined {
    const parked = this.#calls.get(receipt);
    if (parked === undefined) return undefined;
    this.#calls.delete(receipt);
    this.#operations.add(parked.holder, -parked.call.targets.length);
    return parked.call;
  }

  /** Called at regular intervals. Drops the calls whose callers have left. */
  dropExpired(): void {
    const nowMs = this.#clock.nowMs();
    for (const [receipt, { expiresAtMs }] of this.#calls) {
      if (expiresAtMs > nowMs) return;
      this.take(receipt);
    }
  }
}
