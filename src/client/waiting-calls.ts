import type { CancelSignal } from '../base/cancellation.js';
import { type Clock, every } from '../base/clock.js';
import type { SeqError } from '../base/errors.js';
import { FairQueue } from '../base/scheduler.js';

/** How often waiting calls poll for a newer routing table. This bounds the time to notice a takeover. */
export const ROUTE_POLL_MS = 100;
/** How many suspended calls resume in one turn of the event loop. */
export const RESUMED_PER_TURN = 256;

/** What WaitingCalls needs from a call. */
interface WaitingScope {
  readonly signal: CancelSignal;
  leftMs(): number;
}

/** The calls whose last attempts failed in the same way. */
export interface WaitingGroup {
  readonly cause: string;
  /** The nodes at which the attempts failed. */
  readonly addresses: readonly (string | undefined)[];
  /** The one call that keeps retrying. If it ends without a result, the next poll appoints another. */
  probe: WaitingScope | undefined;
  /** The other calls, each with the function that resumes it. */
  readonly suspended: Map<WaitingScope, () => void>;
}

interface WaitingCallsOptions {
  readonly clock: Clock;
  readonly refresh: () => unknown;
  readonly isFailing: (address: string) => boolean;
}

/**
 * Keeps the cost of an outage independent of the number of calls that wait for its end. Among the calls of one set
 * that failed in the same way, only one retries. The others resume when its outcome or the routing table changes.
 */
export class WaitingCalls {
  readonly #options: WaitingCallsOptions;
  readonly #groups = new Map<string, WaitingGroup>();
  readonly #turns: FairQueue;
  #routesChangedAtMs = Number.NEGATIVE_INFINITY;
  #pollingCount = 0;
  #stopPolling: (() => void) | undefined;

  constructor(options: WaitingCallsOptions) {
    this.#options = options;
    this.#turns = new FairQueue(options.clock, { tasksPerTurn: RESUMED_PER_TURN });
  }

  get groupCount(): number {
    return this.#groups.size;
  }

  /**
   * Returns the group for an attempt that began at `beganMs` and failed with `errors`, or `undefined` if no other
   * call can stand in for this one. Without errors, the call waits for a routing table. The caller must leave() it.
   */
  join(scope: WaitingScope, errors: readonly SeqError[], beganMs: number): WaitingGroup | undefined {
    // The next attempt may go to another node.
    if (beganMs < this.#routesChangedAtMs) return undefined;
    const cause = this.causeOf(errors);
    let group = this.#groups.get(cause);
    if (group === undefined) {
      const addresses = [...new Set(errors.map(({ endpoint }) => endpoint))];
      group = { cause, addresses, probe: scope, suspended: new Map() };
      this.#groups.set(cause, group);
    }
    return group;
  }

  /** Returns a text that is equal for attempts that failed in the same way. */
  causeOf(errors: readonly SeqError[]): string {
    return [...new Set(errors.map((error) => this.#describe(error)))].sort().join('\n');
  }

  /** Waits until the call may retry or is stopped. Resolves with true if `limitMs` has passed instead. */
  suspend(group: WaitingGroup, scope: WaitingScope, limitMs: number): Promise<boolean> {
    const resumed = new Promise<boolean>((resolve) => {
      const finish = (isOverdue: boolean): void => {
        cancelTimer?.();
        scope.signal.removeEventListener('abort', resume);
        group.suspended.delete(scope);
        resolve(isOverdue);
      };
      const resume = (): void => finish(false);
      const cancelTimer = limitMs < scope.leftMs() ? this.#options.clock.after(limitMs, () => finish(true)) : undefined;
      scope.signal.addEventListener('abort', resume);
      group.suspended.set(scope, resume);
    });
    return this.pollDuring(resumed);
  }

  /** `isCauseOver` says that the call's last attempt did not fail like those of the group. */
  leave(group: WaitingGroup, scope: WaitingScope, isCauseOver: boolean): void {
    if (group.probe === scope) group.probe = undefined;
    if (isCauseOver || (group.probe === undefined && group.suspended.size === 0)) this.#resume(group);
  }

  /** Polls for a newer routing table until `wait` settles. All calls share one timer. */
  pollDuring<Value>(wait: Promise<Value>): Promise<Value> {
    if (this.#pollingCount++ === 0) this.#stopPolling = every(this.#options.clock, ROUTE_POLL_MS, () => this.#poll());
    return wait.finally(() => {
      if (--this.#pollingCount === 0) this.#stopPolling?.();
    });
  }

  /** Resumes all calls, because there is a newer routing table or set map. */
  onRoutesChanged(): void {
    this.#routesChangedAtMs = this.#options.clock.nowMs();
    for (const group of this.#groups.values()) this.#resume(group);
  }

  /** Resumes the calls that wait for a node which responds again. */
  onRecovered(address: string): void {
    for (const group of this.#groups.values()) if (group.addresses.includes(address)) this.#resume(group);
  }

  #describe({ endpoint, code, message }: SeqError): string {
    if (endpoint === undefined) return code;
    // A refusal may concern the node, a section or one call, so only identical ones are grouped.
    return this.#options.isFailing(endpoint) ? endpoint : `${endpoint} ${code} ${message}`;
  }

  #resume(group: WaitingGroup): void {
    if (this.#groups.get(group.cause) !== group) return;
    this.#groups.delete(group.cause);
    for (const resume of group.suspended.values()) this.#turns.run(resume);
  }

  #poll(): void {
    this.#options.refresh();
    for (const group of this.#groups.values()) {
      if (group.probe !== undefined || group.suspended.size === 0) continue;
      // The oldest call would time out before its attempt is answered.
      group.probe = [...group.suspended.keys()].reduce((one, other) => (other.leftMs() > one.leftMs() ? other : one));
      group.suspended.get(group.probe)?.();
    }
  }
}
