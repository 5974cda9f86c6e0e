import { fileURLToPath } from 'node:url';
import type { Clock } from '../base/clock.js';
import { SeqError } from '../base/errors.js';
import { type SupervisorConfig, workerOf } from '../config/config.js';
import { parseAllocId } from '../model/ids.js';
import { StoreClient } from '../store/client/client.js';
import type { LogLevel } from '../telemetry/log.js';
import type { ProcessContext, Running } from './process.js';
import { nodeSecurity, servedBy } from './security.js';
import { type Child, type ChildSpec, Supervisor } from './supervisor.js';

/** `workers: N` of an AllocSvr's config: as many processes under this one, which says when one of them has ended. */
export async function serveWorkers(
  config: SupervisorConfig,
  { config: configFile, logLevel }: { readonly config: string; readonly logLevel: LogLevel },
  context: ProcessContext,
): Promise<Running> {
  const { clock, random, log } = context;
  const voice = log.component('supervisor');
  const security = nodeSecurity(config.tls, context);
  const reports = new DeathReports({
    store: new StoreClient({ endpoints: config.stores, clock, random, wire: security.wire }),
    clock,
    observe: (event) => {
      const { allocId, incarnation } = event;
      if (event.type === 'deathReported') voice.write('info', 'deathReported', { allocId, incarnation, tookMs: event.tookMs });
      else voice.write('warn', 'deathNotReported', { allocId, incarnation, error: event.error });
    },
  });
  const specs = Array.from({ length: config.workers }, (_, at): ChildSpec => {
    const { name } = workerOf(config, at + 1);
    return { name, role: 'alloc', id: at + 1, configFile, logFile: undefined, worker: at + 1, env: { SEQSVR_LOG_LEVEL: logLevel } };
  });
  const supervisor = new Supervisor({
    specs,
    program: fileURLToPath(new URL('../cli/main.js', import.meta.url)),
    restart: true,
    clock,
    random,
    onPids: () => undefined,
    observe: (event) => {
      const { name } = event.child.spec;
      if (event.type === 'ready') return voice.write('info', 'workerServes', { worker: name, pid: event.child.pid });
      voice.write('error', 'workerGone', { worker: name, how: event.how, restartInMs: event.restartInMs });
      void reports.report(event.child, event.how);
    },
  });
  return servedBy(security, async () => {
    await supervisor.startPatiently('alloc');
    return {
      address: config.advertise ?? config.listen,
      stop: async () => {
        await supervisor.stop();
        reports.close();
      },
    };
  });
}

/**
 * For how long a report is tried, in ms. It spares the arbiter the wait for one lease; a leader that is elected meanwhile
 * begins that wait anew, so a report keeps its worth for several leases. Then it changes nothing any more.
 */
const REPORT_LIMIT_MS = 30_000;
/** Reports on their way at once; a host whose workers all keep dying says what it can. */
const REPORTS_MAX = 256;

export type ReportEvent =
  | { readonly type: 'deathReported'; readonly allocId: string; readonly incarnation: string; readonly tookMs: number }
  | { readonly type: 'deathNotReported'; readonly allocId: string; readonly incarnation: string; readonly error: SeqError };

/**
 * Tells the StoreSvrs that an AllocSvr's process has ended, so that nobody waits for its lease. Only what this process saw of
 * a child that it spawned itself may be reported, by the incarnation that was fixed then (DESIGN 3.3).
 */
export class DeathReports {
  readonly #store: Pick<StoreClient, 'reportDeath' | 'close'>;
  readonly #clock: Clock;
  readonly #observe: (event: ReportEvent) => void;
  readonly #stopped = new AbortController();
  #underWay = 0;

  constructor(options: {
    readonly store: Pick<StoreClient, 'reportDeath' | 'close'>;
    readonly clock: Clock;
    readonly observe: (event: ReportEvent) => void;
  }) {
    this.#clock = options.clock;
    this.#observe = options.observe;
    this.#store = options.store;
  }

  /** `how` it ended, for people: 'was killed by SIGKILL'. Rejects with nothing but a bug, which ends the process. */
  async report(child: Pick<Child, 'spec' | 'incarnation' | 'pid'>, how: string): Promise<void> {
    // One that could not even be started has no pid, and registered nowhere.
    if (child.pid === 0 || this.#underWay >= REPORTS_MAX) return;
    const who = { allocId: parseAllocId(child.spec.name), incarnation: child.incarnation };
    const startMs = this.#clock.nowMs();
    this.#underWay += 1;
    try {
      const reason = `${who.allocId} ${how}, as its supervisor saw`;
      await this.#store.reportDeath({ ...who, reason }, { timeoutMs: REPORT_LIMIT_MS, signal: this.#stopped.signal });
      this.#observe({ type: 'deathReported', ...who, tookMs: this.#clock.nowMs() - startMs });
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      // Its lease is waited out, as without a supervisor.
      if (!this.#stopped.signal.aborted) this.#observe({ type: 'deathNotReported', ...who, error });
    } finally {
      this.#underWay -= 1;
    }
  }

  close(): void {
    this.#stopped.abort();
    this.#store.close();
  }
}
