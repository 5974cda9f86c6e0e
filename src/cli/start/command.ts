import { formatDuration } from '../../base/duration.ts';
import { setUpHeap } from '../../daemon/heap.ts';
import { COMBINED_STOP_LIMIT_MS, parseStopLimitMs, STOP_LIMIT_MS } from '../../daemon/stop-limits.ts';
import { LOG_LEVELS } from '../../telemetry/log-level.ts';
import { defineNoun } from '../command.ts';
import { parseInteger } from '../connect/connection.ts';

/** The flags that `start` and `serve` share. */
export const PROCESS_OPTIONS = {
  'log-level': { choices: LOG_LEVELS, default: 'info', describe: 'Minimum log level', hasVariable: true },
  'stop-timeout': {
    type: 'string',
    describe:
      `Time limit of a graceful stop, 15s to 1h (default: ${formatDuration(STOP_LIMIT_MS)}, or ` +
      `${formatDuration(COMBINED_STOP_LIMIT_MS)} for two roles); the service manager must allow 5s more`,
    requiresArg: true,
    hasVariable: true,
  },
} as const;

/** `seqsvr start` */
export const startCommand = defineNoun({
  options: {
    config: {
      type: 'string',
      demandOption: true,
      describe: 'Config file (YAML); give two and --combined to run a store and an AllocSvr in one process',
      requiresArg: true,
      hasVariable: true,
    },
    combined: { type: 'boolean', describe: 'Run a store and an AllocSvr in one process' },
    ...PROCESS_OPTIONS,
    worker: {
      type: 'string',
      describe: 'AllocSvr worker number, starting at 1 (set by the supervisor)',
      hidden: true,
      requiresArg: true,
    },
  },
  repeatable: ['config'],
  examples: {
    '$0 start --config /etc/seqsvr/store.yaml': 'Run a store until SIGTERM (see deploy/config for annotated files)',
    '$0 start --combined --config store.yaml --config alloc.yaml': 'Run both roles in one process',
  },
  seeAlso: ['dev', 'cluster status'],
  async run(args) {
    const worker = args.worker === undefined ? undefined : parseInteger('--worker', args.worker);
    const stopLimitMs = args.stopTimeout === undefined ? undefined : parseStopLimitMs(args.stopTimeout);
    // Set the V8 flags BEFORE the modules of the node are loaded.
    setUpHeap();
    const { start } = await import('../../daemon/start.ts');
    // yargs returns an array for a repeated flag, despite its declared type.
    const files = [args.config].flat();
    return start({ files, isCombined: args.combined === true, logLevel: args.logLevel, stopLimitMs, worker });
  },
});
