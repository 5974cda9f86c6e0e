import { fileURLToPath } from 'node:url';
import type { Clock } from '../base/clock.js';
import { SeqError } from '../base/errors.js';
import type { SupervisorConfig } from '../config/config.js';
import { workerConfig } from '../config/workers.js';
import { parseAllocId } from '../model/ids.js';
import { StoreClient } from '../store/client/client.js';
import type { LogLevel } from '../telemetry/log.js';
import type { ProcessContext, Running } from './process.js';
import { nodeSecurity, withSecurity } from './security.js';
import { type Child, type ChildSpec, Supervisor } from './supervisor.js';
import { STOP_LIMIT_MS } from './stop-limits.js';

/**
 * How long a report is retried. A report saves the arbiter from waiting out a lease. A newly elected leader restarts
 * that wait, so the report stays useful for several leases.
 */
const REPORT_LIMIT_MS = 30_000;
/** The maximum number of reports in flight. Further reports are dropped. */
const REPORTS_MAX = 256;

/** The options of `seqsvr start` that the workers inherit. */
interface InheritedOptions {
  readonly config: string;
  readonly logLevel: LogLevel;
  readonly stopLimitMs: number | undefined;
}

/** Runs `workers: N`: supervises N AllocSvr processes and reports their exits to the stores. */
export async function serveWorkers(
  config: SupervisorConfig,
  { config: configFile, logLevel, stopLimitMs = STOP_LIMIT_MS }: InheritedOptions,
  context: ProcessContext,
): Promise<Running> {
  const { clock, random, log } = context;
  const supervisorLog = log.component('supervisor');
  const security = nodeSecurity(config, context);
  const reporter = new ExitReporter({
    store: new StoreClient({ endpoints: config.stores, clock, random, wire: security.transport }),
    clock,
    observe: (event) => {
      const { allocId, incarnation } = event;
      if (event.type === 'deathReported')
        supervisorLog.write('info', 'deathReported', { allocId, incarnation, tookMs: event.tookMs });
      else supervisorLog.write('warn', 'deathNotReported', { allocId, incarnation, error: event.error });
    },
  });
  const specs = Array.from({ length: config.workers }, (_, index): ChildSpec => {
    const { name } = workerConfig(config, index + 1);
    return {
      name,
      role: 'alloc',
      id: index + 1,
      configFile,
      logFile: undefined,
      worker: index + 1,
      env: { SEQSVR_LOG_LEVEL: logLevel, SEQSVR_STOP_TIMEOUT: `${stopLimitMs}ms` },
    };
  });
  const supervisor = new Supervisor({
    specs,
    program: fileURLToPath(new URL('../cli/main.js', import.meta.url)),
    restart: true,
    stopLimitMs,
    clock,
    random,
    onPids: () => undefined,
    observe: (event) => {
      const { name } = event.child.spec;
      if (event.type === 'ready')
        return supervisorLog.write('info', 'workerServes', { worker: name, pid: event.child.pid });
      supervisorLog.write('error', 'workerGone', { worker: name, how: event.how, restartInMs: event.restartInMs });
      void reporter.report(event.child, event.how);
    },
  });
  return withSecurity(security, async () => {
    await supervisor.startWithoutDeadline('alloc');
    return {
      address: config.advertise ?? config.listen,
      stop: async () => {
        await supervisor.stop();
        reporter.close();
      },
    };
  });
}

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
 * child that this process spawned and saw exit, identified by the incarnation chosen at spawn.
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
    const startMs = this.#clock.nowMs();
    this.#inFlightCount += 1;
    try {
      const reason = `${identity.allocId} ${how}, as its supervisor saw`;
      await this.#store.reportDeath(
        { ...identity, reason },
        { timeoutMs: REPORT_LIMIT_MS, signal: this.#stopped.signal },
      );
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
