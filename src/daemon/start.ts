import { assert } from '../base/assert.ts';
import { systemClock } from '../base/clock.ts';
import { invalid, omitStackTraces, SeqError } from '../base/errors.ts';
import { systemRandom } from '../base/random.ts';
import { readTextFile } from '../base/text-file.ts';
import { onTracingFailure } from '../base/tracing.ts';
import {
  configError,
  examineConfig,
  isSupervisor,
  type AllocConfig,
  type NodeConfig,
  type StoreConfig,
} from '../config/config.ts';
import { type ConfigWarning, unusableAddresses } from '../config/warnings.ts';
import { workerConfig } from '../config/workers.ts';
import { quietGrpc } from '../rpc/transport.ts';
import { type LogLevel, LogThreshold } from '../telemetry/log-level.ts';
import { createLog, RecentLog } from '../telemetry/log.ts';
import { requireDependencies } from './dependency-floors.ts';
import { collectWhenIdle } from './heap.ts';
import type { NodeLog } from './log-lines.ts';
import { isForwardedTo, localRoutesOf } from './own-address.ts';
import { type ProcessContext, type Running, runProcess, systemProcess } from './process.ts';
import { SAME_PRESS_MS } from './signals.ts';
import type { SingleNodeConfig } from './single-node.ts';
import { requireTls } from './tls-files.ts';
import { COMBINED_STOP_LIMIT_MS, STOP_LIMIT_MS, stopLimitsOf } from './stop-limits.ts';

interface RunOptions {
  readonly logLevel: LogLevel;
  /** The default depends on the roles of the process. */
  readonly stopLimitMs: number | undefined;
  /** Resolves with a reason if the process must stop without a signal. */
  readonly stopRequest?: Promise<string> | undefined;
}

interface StartFlags extends RunOptions {
  readonly files: readonly string[];
  /** Run a store and an AllocSvr, from two files. */
  readonly isCombined: boolean;
  readonly worker: number | undefined;
}

interface LoadedConfig<Config extends NodeConfig = NodeConfig> {
  readonly config: Config;
  /** Absent for `serve`, which has no files. */
  readonly file?: string;
  readonly warnings?: readonly ConfigWarning[];
}

/** Runs `seqsvr start`: one production process. Never resolves, because a signal ends the process. */
export async function start(options: StartFlags): Promise<never> {
  requireDependencies();
  const { files, isCombined, worker } = options;
  const [file] = files;
  assert(file !== undefined, '--config is required');
  if (isCombined) return startCombined(options);
  if (files.length > 1)
    throw invalid(`--config was given ${files.length} times; add --combined to run a store and an AllocSvr`);
  const loaded = await loadStartConfig(file, worker);
  const { config } = loaded;
  // Import by role, so that an AllocSvr never loads the database and a store never loads the gateway.
  return run([loaded], options, async (context) => {
    if (isSupervisor(config))
      return (await import('./workers.ts')).serveWorkers(config, { ...options, config: file }, context);
    if (config.role === 'alloc') return (await import('./alloc.ts')).serveAlloc(config, context);
    if (config.role === 'gateway') return (await import('./gateway.ts')).serveGateway(config, context);
    return (await import('./store.ts')).serveStore(config, context);
  });
}

/** Runs `seqsvr serve`. Never resolves, because a signal ends the process. */
export function serve(config: SingleNodeConfig, options: RunOptions): Promise<never> {
  requireDependencies();
  return run([{ config: config.store }, { config: config.alloc }], options, async (context) => {
    return (await import('./single-node.ts')).serveSingleNode(config, context);
  });
}

async function startCombined(options: StartFlags): Promise<never> {
  const loaded: LoadedConfig[] = [];
  for (const file of options.files) loaded.push(await loadStartConfig(file, options.worker));
  const store = loaded.find((one): one is LoadedConfig<StoreConfig> => one.config.role === 'store');
  const alloc = loaded.find((one): one is LoadedConfig<AllocConfig> => one.config.role === 'alloc');
  if (store === undefined || alloc === undefined || loaded.length !== 2)
    throw invalid('with --combined, --config must name one store file and one AllocSvr file');
  const [storeConfig, allocConfig] = [store.config, alloc.config];
  if (allocConfig.workers !== undefined)
    throw invalid(`${alloc.file}: workers cannot share a process with a store; remove the key, or start each alone`);
  return run([store, alloc], options, async (context, logOf) => {
    const [{ serveCombined }, { serveStore }, { serveAlloc }] = await Promise.all([
      import('./combined.ts'),
      import('./store.ts'),
      import('./alloc.ts'),
    ]);
    const log = logOf(allocConfig);
    return serveCombined(
      {
        store: (own) => serveStore(storeConfig, own),
        alloc: (own) => serveAlloc(allocConfig, { ...own, log }),
        allocId: allocConfig.name,
      },
      context,
    );
  });
}

/** Sets up the process for its nodes. Lines about the process itself carry the name of the first. */
function run(
  nodes: readonly [LoadedConfig, ...LoadedConfig[]],
  { logLevel, stopRequest, stopLimitMs = nodes.length > 1 ? COMBINED_STOP_LIMIT_MS : STOP_LIMIT_MS }: RunOptions,
  serveNodes: (context: ProcessContext, logOf: (config: NodeConfig) => NodeLog) => Promise<Running>,
): Promise<never> {
  quietGrpc();
  const [{ config: first }] = nodes;
  const logThreshold = new LogThreshold({ level: logLevel, clock: systemClock });
  const recentLog = new RecentLog();
  const onLost = (count: number): void => log.write('warn', 'logLinesLost', { count });
  const logOf = ({ name }: NodeConfig): NodeLog =>
    createLog({ node: name, threshold: logThreshold, recent: recentLog, onLost });
  const log = logOf(first);
  onTracingFailure((error) => log.write('warn', 'tracingFailed', { error }));
  collectWhenIdle({ clock: systemClock });
  for (const { config, file, warnings = [] } of nodes) {
    log.write('info', 'processStarting', { role: config.role, config: file, pid: process.pid });
    for (const { line, key, rule } of warnings)
      log.write('warn', 'settingDoubted', { at: `${file}:${line}`, key, rule });
  }
  if (!isSupervisor(first)) omitStackTraces();
  const localRoutes = localRoutesOf(nodes.map(({ config }) => config));
  return runProcess({
    clock: systemClock,
    random: systemRandom,
    log,
    logThreshold,
    host: systemProcess,
    stopRequest,
    isNeededByOthers: nodes.every(({ config }) => config.role === 'store'),
    isSingleNode: nodes.every(({ file }) => file === undefined),
    // Scripts for a single role may rely on two signals in a row.
    sameSignalMs: nodes.length > 1 ? SAME_PRESS_MS : 0,
    stopLimitMs: isSupervisor(first) ? stopLimitsOf(stopLimitMs).supervisorMs : stopLimitMs,
    serve: (context) => serveNodes({ ...context, recentLog, localRoutes }, logOf),
  });
}

/** Loads the config. A store without data rejects unusable addresses, because it would commit them to a new cluster. */
async function loadStartConfig(file: string, worker: number | undefined): Promise<LoadedConfig> {
  const { config, problems, warnings } = examineConfig(readTextFile(file, 'config file'), file);
  if (config === undefined) throw configError(problems);
  requireTls(config.tls);
  if (config.role === 'store') {
    const { wasUsed } = await import('../store/storage/data-dir.ts');
    if (!(await wasUsed(config.dataDir))) {
      const unusable = await dropForwardedAddresses(unusableAddresses(warnings));
      if (unusable.length > 0) throw configError(unusable);
    }
  }
  if (worker === undefined) return { config, file, warnings };
  if (config.role !== 'alloc') throw new SeqError('INVALID_ARGUMENT', `${file}: only an AllocSvr has workers`);
  // The supervisor has already logged the warnings.
  return { config: workerConfig(config, worker), file, warnings: [] };
}

/** Drops the address warnings that a probe disproves: a container port or proxy may forward to the listen address. */
async function dropForwardedAddresses(warnings: readonly ConfigWarning[]): Promise<readonly ConfigWarning[]> {
  const remaining: ConfigWarning[] = [];
  for (const warning of warnings)
    if (warning.way === undefined || !(await isForwardedTo(warning.way.address, warning.way.listen)))
      remaining.push(warning);
  return remaining;
}
