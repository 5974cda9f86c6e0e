import { formatDuration } from '../../base/duration.js';
import { setUpHeap } from '../../daemon/heap.js';
import { COMBINED_STOP_LIMIT_MS, parseStopLimitMs, STOP_LIMIT_MS } from '../../daemon/stop-limits.js';
import { LOG_LEVELS } from '../../telemetry/log-level.js';
import { asLeaf, type Choose, type CliCommand, defineCommand, keepLastValues } from '../command.js';
import { fromEnv, parseInteger } from '../connection.js';
import type { Streams } from '../terminal.js';

/** `seqsvr start` */
export function startCommand(_streams: Streams, choose: Choose): CliCommand {
  return defineCommand(
    (command) =>
      asLeaf(command)
        .parserConfiguration({ 'duplicate-arguments-array': true })
        .middleware((args) => keepLastValues(args, new Set(['config'])), true)
        .option(
          'config',
          fromEnv('config', {
            type: 'string',
            demandOption: true,
            describe: 'Config file (YAML); give two and --combined to run a store and an AllocSvr in one process',
            requiresArg: true,
          }),
        )
        .option('combined', { type: 'boolean', describe: 'Fail unless --config names both a store and an AllocSvr' })
        .options(processOptions())
        .option('worker', {
          type: 'string',
          describe: 'AllocSvr worker number, starting at 1 (set by the supervisor)',
          hidden: true,
          requiresArg: true,
        })
        .example(
          '$0 start --config /etc/seqsvr/store.yaml',
          'Run a store until SIGTERM (see deploy/config for annotated files)',
        )
        .example('$0 start --combined --config store.yaml --config alloc.yaml', 'Run both roles in one process'),
    (args) =>
      choose(async () => {
        const worker = args.worker === undefined ? undefined : parseInteger('--worker', args.worker);
        const stopLimitMs = args.stopTimeout === undefined ? undefined : parseStopLimitMs(args.stopTimeout);
        // Set the V8 flags BEFORE the modules of the node are loaded.
        setUpHeap();
        const { start } = await import('../../daemon/start.js');
        // yargs returns an array for a repeated flag, despite its declared type.
        const files = [args.config].flat();
        return start({ files, isCombined: args.combined === true, logLevel: args.logLevel, stopLimitMs, worker });
      }),
  );
}

/** The flags that `start` and `serve` share. */
export function processOptions() {
  return {
    'log-level': fromEnv('log-level', { choices: LOG_LEVELS, default: 'info' as const, describe: 'Minimum log level' }),
    'stop-timeout': fromEnv('stop-timeout', {
      type: 'string',
      describe:
        `Time limit of a graceful stop, 15s to 1h (default: ${formatDuration(STOP_LIMIT_MS)}, or ` +
        `${formatDuration(COMBINED_STOP_LIMIT_MS)} for two roles); the service manager must allow 5s more`,
      requiresArg: true,
    }),
  };
}
