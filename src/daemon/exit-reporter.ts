import type { Clock } from '../base/clock.ts';
import { SeqError } from '../base/errors.ts';
import { parseAllocId } from '../model/ids.ts';
import type { Caller, StoreClient } from '../store/client/client.ts';
import type { NodeLog } from './log-lines.ts';
import type { Child } from './supervisor.ts';

/**
 * How long a report is retried. A report saves the arbiter from waiting out a lease. A newly elected leader restarts
 * that wait, so the report stays useful for several leases.
 */
const REPORT_LIMIT_MS = 30_000;
/** The maximum number of reports in flight. Further reports are dropped. */
const REPORTS_MAX = 256;

export type ReportEvent =
  | { readonly type: 'deathReported'; readonly allocId: string; readonly incarnation: string; readonly tookMs: number }
  | {
      readonly type: 'deathNotReported';
      readonly allocId: string;
      readonly incarnation: string;
      readonly error: SeqError;
    };

/**
 * Reports an AllocSvr's exit to the stores, so that the arbiter need not wait out its lease. This is safe only for a
 * child that this process spawned and saw exit, identified by the incarnation chosen at spawn, or with the proof of a
 * ProcessNote.
 */
export class ExitReporter {
  readonly #store: Pick<StoreClient, 'reportDeath' | 'close'>;
  readonly #clock: Clock;
  readonly #observe: (event: ReportEvent) => void;
  readonly #stopped = new AbortController();
  #inFlightCount = 0;

  constructor(options: {
    readonly store: Pick<StoreClient, 'reportDeath' | 'close'>;
    readonly clock: Clock;
    readonly observe: (event: ReportEvent) => void;
  }) {
    this.#clock = options.clock;
    this.#observe = options.observe;
    this.#store = options.store;
  }

  /** `how` is a phrase such as 'was killed by SIGKILL'. Rejects only on a bug, which ends the process. */
  async report(child: Pick<Child, 'spec' | 'incarnation' | 'pid'>, how: string): Promise<void> {
    // A child that failed to spawn has no pid and never registered.
    if (child.pid === 0 || this.#inFlightCount >= REPORTS_MAX) return;
    const identity = { allocId: parseAllocId(child.spec.name), incarnation: child.incarnation };
    await this.#send(identity, `${identity.allocId} ${how}, as its supervisor saw`, REPORT_LIMIT_MS);
  }

  /** Reports the result of ProcessNote.provenDead(), and closes. Rejects only on a bug. */
  async reportProven({ allocId, incarnation }: Caller, limitMs = REPORT_LIMIT_MS): Promise<void> {
    await this.#send({ allocId, incarnation }, `${allocId} has exited, as its kernel confirmed`, limitMs);
    this.close();
  }

  async #send(identity: Caller, reason: string, timeoutMs: number): Promise<void> {
    const startMs = this.#clock.nowMs();
    this.#inFlightCount += 1;
    try {
      await this.#store.reportDeath({ ...identity, reason }, { timeoutMs, signal: this.#stopped.signal });
      this.#observe({ type: 'deathReported', ...identity, tookMs: this.#clock.nowMs() - startMs });
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      // The arbiter waits out the lease, as it would without a supervisor.
      if (!this.#stopped.signal.aborted) this.#observe({ type: 'deathNotReported', ...identity, error });
    } finally {
      this.#inFlightCount -= 1;
    }
  }

  close(): void {
    this.#stopped.abort();
    this.#store.close();
  }
}

export function reportLogger(nodeLog: NodeLog): (event: ReportEvent) => void {
  const log = nodeLog.component('supervisor');
  return ({ allocId, incarnation, ...event }) =>
    event.type === 'deathReported'
      ? log.write('info', 'deathReported', { allocId, incarnation, tookMs: event.tookMs })
      : log.write('warn', 'deathNotReported', { allocId, incarnation, error: event.error });
}
