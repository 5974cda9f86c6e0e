import { systemClock } from '../base/clock.js';
import { omitStackTraces, SeqError } from '../base/errors.js';
import { systemRandom } from '../base/random.js';
import { readTextFile } from '../base/text-file.js';
import { onTracingFailure } from '../base/tracing.js';
import { examineConfig, isSupervisor, type NodeConfig, configError } from '../config/config.js';
import { type ConfigWarning, unusableAddresses } from '../config/warnings.js';
import { workerConfig } from '../config/workers.js';
import { GRPC_TESTED, hasInternals, FALLBACK_LIMITATIONS } from '../rpc/server/grpc-internals.js';
import { quietGrpc } from '../rpc/transport.js';
import { type LogLevel, LogThreshold } from '../telemetry/log-level.js';
import { createLog, RecentLog } from '../telemetry/log.js';
import { dependencyFindings, requireDependencies } from './dependency-floors.js';
import { collectWhenIdle } from './heap.js';
import type { NodeLog } from './log-lines.js';
import { isForwardedTo } from './own-address.js';
import { runProcess, systemProcess } from './process.js';
import { requireTls } from './tls-files.js';
import { stopLimitsOf } from './stop-limits.js';

/** Runs `seqsvr start --config FILE`: one production process. Never resolves, because a signal ends the process. */
export async function start(options: {
  readonly config: string;
  readonly logLevel: LogLevel;
  readonly stopLimitMs: number;
  readonly worker: number | undefined;
}): Promise<never> {
  quietGrpc();
  requireDependencies();
  const { config, warnings } = await loadStartConfig(options);
  const logThreshold = new LogThreshold({ level: options.logLevel, clock: systemClock });
  const recentLog = new RecentLog();
  const log: NodeLog = createLog({
    node: config.name,
    threshold: logThreshold,
    recent: recentLog,
    onLost: (count) => log.write('warn', 'logLinesLost', { count }),
  });
  onTracingFailure((error) => log.write('warn', 'tracingFailed', { error }));
  collectWhenIdle({ clock: systemClock });
  log.write('info', 'processStarting', { role: config.role, config: options.config, pid: process.pid });
  for (const warning of warnings)
    log.write('warn', 'settingDoubted', {
      at: `${warning.file}:${warning.line}`,
      key: warning.key,
      rule: warning.rule,
    });
  return runProcess({
    clock: systemClock,
    random: systemRandom,
    log,
    logThreshold,
    host: systemProcess,
    isNeededByOthers: config.role === 'store',
    stopLimitMs: isSupervisor(config) ? stopLimitsOf(options.stopLimitMs).supervisorMs : options.stopLimitMs,
    serve: async (context) => {
      // Import by role, so that an AllocSvr never loads the database and a store never loads the gateway.
      if (isSupervisor(config)) return (await import('./workers.js')).serveWorkers(config, options, context);
      omitStackTraces();
      if (!hasInternals()) warnOfUntestedGrpc(log);
      if (config.role === 'alloc') return (await import('./alloc.js')).serveAlloc(config, { ...context, recentLog });
      if (config.role === 'gateway')
        return (await import('./gateway.js')).serveGateway(config, { ...context, recentLog });
      return (await import('./store.js')).serveStore(config, { ...context, recentLog });
    },
  });
}

/** Loads the config. A store without data rejects unusable addresses, because it would commit them to a new cluster. */
async function loadStartConfig({
  config: file,
  worker,
}: {
  readonly config: string;
  readonly worker: number | undefined;
}): Promise<{ readonly config: NodeConfig; readonly warnings: readonly ConfigWarning[] }> {
  const { config, problems, warnings } = examineConfig(readTextFile(file, 'config file'), file);
  if (config === undefined) throw configError(problems);
  if (config.role === 'store') {
    const { wasUsed } = await import('../store/storage/data-dir.js');
    if (!(await wasUsed(config.dataDir))) {
      const unusable = await dropForwardedAddresses(unusableAddresses(warnings));
      if (unusable.length > 0) throw configError(unusable);
      requireTls(config.tls);
    }
  }
  if (worker === undefined) return { config, warnings };
  if (config.role !== 'alloc') throw new SeqError('INVALID_ARGUMENT', `${file}: only an AllocSvr has workers`);
  // The supervisor has already logged the warnings.
  return { config: workerConfig(config, worker), warnings: [] };
}

/** Drops the address warnings that a probe disproves: a container port or proxy may forward to the listen address. */
async function dropForwardedAddresses(warnings: readonly ConfigWarning[]): Promise<readonly ConfigWarning[]> {
  const remaining: ConfigWarning[] = [];
  for (const warning of warnings)
    if (warning.way === undefined || !(await isForwardedTo(warning.way.address, warning.way.listen)))
      remaining.push(warning);
  return remaining;
}

function warnOfUntestedGrpc(log: NodeLog): void {
  const found = dependencyFindings().find(({ floor }) => floor.name === '@grpc/grpc-js')?.version;
  log.write('warn', 'grpcServedPlainly', { found, tested: GRPC_TESTED, leftOut: FALLBACK_LIMITATIONS });
}
