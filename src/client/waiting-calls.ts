import type { CancelSignal } from '../base/cancellation.ts';
import { type Clock, every } from '../base/clock.ts';
import type { SeqError } from '../base/errors.ts';
import { type Backlog, type Backlogged, Backlogs } from './backlogs.ts';

/** How often waiting calls poll for a newer routing table. This bounds the time to notice a takeover. */
export const ROUTE_POLL_MS = 100;
/** How many suspended calls resume in one turn of the event loop. */
export const RESUMED_PER_TURN = 256;

/** What WaitingCalls needs from a call. */
export interface FailedCall extends Backlogged<WaitingGroup> {
  readonly scope: { readonly signal: CancelSignal; leftMs(): number };
  /** Set while the call is suspended. */
  resume: (() => void) | undefined;
}

/** The calls whose last attempts failed in the same way. */
interface WaitingGroup extends Backlog<FailedCall, string> {
  /** The nodes at which the attempts failed. */
  readonly addresses: readonly (string | undefined)[];
  /** The one call that keeps retrying. If it ends without a result, the next poll appoints another. */
  probe: FailedCall | undefined;
}

interface WaitingCallsOptions {
  readonly clock: Clock;
  readonly refresh: () => unknown;
  readonly isFailing: (address: string) => boolean;
}

/**
 * Among the calls of one set that failed in the same way, only one retries. The others resume when its outcome or the
 * routing table changes.
 */
export class WaitingCalls {
  readonly #options: WaitingCallsOptions;
  readonly #backlogs: Backlogs<FailedCall, WaitingGroup>;
  #routesChangedAtMs = Number.NEGATIVE_INFINITY;
  #pollingCount = 0;
  #stopPolling: (() => void) | undefined;

  constructor(options: WaitingCallsOptions) {
    this.#options = options;
    const { clock } = options;
    this.#backlogs = new Backlogs({ clock, resumedPerTurn: RESUMED_PER_TURN, resume: (call) => call.resume?.() });
  }

  get groupCount(): number {
    return this.#backlogs.byCause.size;
  }

  /**
   * Returns the role of a call whose attempt began at `beganMs` and failed with `errors`, or `undefined` if no other
   * call can stand in for it. Without errors, the call waits for a routing table. The caller must leave().
   */
  join(call: FailedCall, errors: readonly SeqError[], beganMs: number): 'probe' | 'waiter' | undefined {
    // The next attempt may go to another node.
    if (beganMs < this.#routesChangedAtMs) return undefined;
    const cause = this.#causeOf(errors);
    let group = this.#backlogs.byCause.get(cause);
    if (group === undefined) {
      const addresses = [...new Set(errors.map(({ endpoint }) => endpoint))];
      group = { cause, addresses, probe: call, waiters: new Set() };
    }
    if (!group.waiters.has(call)) this.leave(call, true);
    this.#backlogs.add(call, group);
    return group.probe === call ? 'probe' : 'waiter';
  }

  isGroupFailure(call: FailedCall, errors: readonly SeqError[]): boolean {
    const group = call.backlog;
    return group !== undefined && group.cause === this.#causeOf(errors);
  }

  /** Waits until the call may retry or is stopped. Resolves with true if `limitMs` has passed instead. */
  suspend(call: FailedCall, limitMs: number): Promise<boolean> {
    const { scope } = call;
    const resumed = new Promise<boolean>((resolve) => {
      const finish = (isOverdue: boolean): void => {
        cancelTimer?.();
        scope.signal.removeEventListener('abort', resume);
        call.resume = undefined;
        resolve(isOverdue);
      };
      const resume = (): void => finish(false);
      const cancelTimer = limitMs < scope.leftMs() ? this.#options.clock.after(limitMs, () => finish(true)) : undefined;
      scope.signal.addEventListener('abort', resume);
      call.resume = resume;
    });
    return this.pollDuring(resumed);
  }

  /** `isCauseOver` says that the call's last attempt did not fail like those of the group. */
  leave(call: FailedCall, isCauseOver: boolean): void {
    const group = call.backlog;
    if (group === undefined) return;
    if (group.probe === call) group.probe = undefined;
    this.#backlogs.remove(call);
    if (isCauseOver) this.#resume(group);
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
    for (const group of this.#backlogs.byCause.values()) this.#resume(group);
  }

  /** Resumes the calls that wait for a node which responds again. */
  onRecovered(address: string): void {
    for (const group of this.#backlogs.byCause.values()) if (group.addresses.includes(address)) this.#resume(group);
  }

  /** Returns a text that is equal for attempts that failed in the same way. */
  #causeOf(errors: readonly SeqError[]): string {
    return [...new Set(errors.map((error) => this.#describe(error)))].sort().join('\n');
  }

  #describe({ endpoint, code, message }: SeqError): string {
    if (endpoint === undefined) return code;
    // A refusal may concern the node, a section or one call, and only its message says which.
    return this.#options.isFailing(endpoint) ? endpoint : `${endpoint} ${code} ${message}`;
  }

  #resume(group: WaitingGroup): void {
    if (this.#backlogs.close(group)) this.#backlogs.resumeSoon(suspendedOf(group));
  }

  #poll(): void {
    this.#options.refresh();
    for (const group of this.#backlogs.byCause.values()) {
      const calls = group.probe === undefined ? suspendedOf(group) : [];
      if (calls.length === 0) continue;
      // The oldest call would time out before its attempt is answered.
      group.probe = calls.reduce((one, other) => (other.scope.leftMs() > one.scope.leftMs() ? other : one));
      group.probe.resume?.();
    }
  }
}

function suspendedOf({ waiters }: WaitingGroup): FailedCall[] {
  return [...waiters].filter(({ resume }) => resume !== undefined);
}
