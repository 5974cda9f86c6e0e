import { extname } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { SupervisorConfig } from '../config/config.ts';
import { workerConfig } from '../config/workers.ts';
import { StoreClient } from '../store/client/client.ts';
import type { LogLevel } from '../telemetry/log.ts';
import { ExitReporter, reportLogger } from './exit-reporter.ts';
import type { ProcessContext, Running } from './process.ts';
import { nodeSecurity, withSecurity } from './security.ts';
import { type ChildSpec, Supervisor } from './supervisor.ts';
import { STOP_LIMIT_MS } from './stop-limits.ts';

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
    observe: reportLogger(log),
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
    program: fileURLToPath(new URL(`../cli/main${extname(import.meta.url)}`, import.meta.url)),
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
