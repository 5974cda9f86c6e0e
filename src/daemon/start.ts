import { systemClock } from '../base/clock.js';
import { leaveOutStacks, SeqError } from '../base/errors.js';
import { systemRandom } from '../base/random.js';
import { readTextFile } from '../base/text-file.js';
import { onTracingFailure } from '../base/tracing.js';
import { examineConfig, type Examined, isSupervisor, type NodeConfig, refusalOf, workerOf } from '../config/config.js';
import { GRPC_TESTED, hasInternals, LEFT_OUT_OF_PLAIN } from '../rpc/server/grpc-internals.js';
import { quietGrpc } from '../rpc/server/server.js';
import { type LogLevel, LogThreshold } from '../telemetry/log-level.js';
import { createLog } from '../telemetry/log.js';
import { dependencyFindings, requireDependencies } from './dependency-floors.js';
import { tidyWhenIdle } from './heap.js';
import type { NodeLog } from './log-lines.js';
import { leadsHere } from './own-address.js';
import { runProcess, STOP_LIMIT_MS, SUPERVISOR_STOP_LIMIT_MS, systemProcess } from './process.js';
import { requireTls } from './tls-files.js';

/** `seqsvr start --config FILE`: one production process. Never resolves: a signal ends the process. */
export async function start(options: { readonly config: string; readonly logLevel: LogLevel; readonly worker: number | undefined }): Promise<never> {
  quietGrpc();
  requireDependencies();
  const { config, doubts } = await configFor(options);
  const logThreshold = new LogThreshold({ level: options.logLevel, clock: systemClock });
  const log: NodeLog = createLog({
    node: config.name,
    threshold: logThreshold,
    onLost: (count) => log.write('warn', 'logLinesLost', { count }),
  });
  onTracingFailure((error) => log.write('warn', 'tracingFailed', { error }));
  tidyWhenIdle({ clock: systemClock });
  log.write('info', 'processStarting', { role: config.role, config: options.config, pid: process.pid });
  for (const doubt of doubts) log.write('warn', 'settingDoubted', { at: `${doubt.file}:${doubt.line}`, key: doubt.key, rule: doubt.rule });
  return runProcess({
    clock: systemClock,
    random: systemRandom,
    log,
    logThreshold,
    host: systemProcess,
    isNeededByOthers: config.role === 'store',
    stopLimitMs: isSupervisor(config) ? SUPERVISOR_STOP_LIMIT_MS : STOP_LIMIT_MS,
    serve: async (context) => {
      // Imported by role, so that an AllocSvr never loads the database.
      if (isSupervisor(config)) return (await import('./workers.js')).serveWorkers(config, options, context);
      leaveOutStacks();
      if (!hasInternals()) tellOfStrangeGrpc(log);
      if (config.role === 'alloc') return (await import('./alloc.js')).serveAlloc(config, context);
      return (await import('./store.js')).serveStore(config, context);
    },
  });
}

function tellOfStrangeGrpc(log: NodeLog): void {
  const found = dependencyFindings().find(({ floor }) => floor.name === '@grpc/grpc-js')?.version;
  log.write('warn', 'grpcServedPlainly', { found, tested: GRPC_TESTED, leftOut: LEFT_OUT_OF_PLAIN });
}

/** A port of a container or a proxy may lead from what others dial to what this store listens on: then it is well said, and only noted. */
async function withoutGoodWays(doubts: Examined['doubts']): Promise<Examined['doubts']> {
  const wrong: Examined['doubts'][number][] = [];
  for (const doubt of doubts) if (doubt.way === undefined || !(await leadsHere(doubt.way.address, doubt.way.listen))) wrong.push(doubt);
  return wrong;
}

/**
 * A doubtful value keeps the meaning that it had where it has had one: in every AllocSvr, and in a StoreSvr with data. One without would found a
 * cluster with it, or a second one beside the data that it does not find.
 */
async function configFor({
  config: file,
  worker,
}: {
  readonly config: string;
  readonly worker: number | undefined;
}): Promise<{ readonly config: NodeConfig; readonly doubts: Examined['doubts'] }> {
  const { config, problems, doubts } = examineConfig(readTextFile(file, 'config file'), file);
  if (config === undefined) throw refusalOf(problems);
  if (config.role === 'store') {
    const { isLivedIn } = await import('../store/storage/data-dir.js');
    if (!(await isLivedIn(config.dataDir))) {
      const wrong = await withoutGoodWays(doubts);
      if (wrong.length > 0) throw refusalOf(wrong);
      requireTls(config.tls);
    }
  }
  if (worker === undefined) return { config, doubts };
  if (config.role !== 'alloc') throw new SeqError('INVALID_ARGUMENT', `${file}: only an AllocSvr has workers`);
  // Their supervisor has told what is doubtful.
  return { config: workerOf(config, worker), doubts: [] };
}
