import { setUpHeap } from '../../daemon/heap.js';
import { LOG_LEVELS } from '../../telemetry/log-level.js';
import { asLeaf, type Choose, type CliCommand, defineCommand } from '../command.js';
import { fromEnv, parseInteger } from '../connection.js';
import type { Streams } from '../terminal.js';

/** `seqsvr start` */
export function startCommand(_streams: Streams, choose: Choose): CliCommand {
  return defineCommand(
    (command) =>
      asLeaf(command)
        .option(
          'config',
          fromEnv('config', { type: 'string', demandOption: true, describe: 'Config file (YAML)', requiresArg: true }),
        )
        .option(
          'log-level',
          fromEnv('log-level', { choices: LOG_LEVELS, default: 'info' as const, describe: 'Minimum log level' }),
        )
        .option('worker', {
          type: 'string',
          describe: 'AllocSvr worker number, starting at 1 (set by the supervisor)',
          hidden: true,
          requiresArg: true,
        })
        .example(
          '$0 start --config /etc/seqsvr/store.yaml',
          'Run a store until SIGTERM (see deploy/config for annotated files)',
        ),
    (args) =>
      choose(async () => {
        const worker = args.worker === undefined ? undefined : parseInteger('--worker', args.worker);
        // Set the V8 flags BEFORE the modules of the node are loaded.
        setUpHeap();
        return (await import('../../daemon/start.js')).start({ config: args.config, logLevel: args.logLevel, worker });
      }),
  );
}
