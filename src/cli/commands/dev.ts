import { asLeaf, type Choose, type CliCommand, defineCommand } from '../command.js';
import { DEFAULT_PORT, fromEnv, parseInteger } from '../connection.js';
import { DEFAULT_ALLOCS, DEFAULT_STORES } from '../dev/layout.js';
import type { Streams } from '../terminal.js';

/** `seqsvr dev` */
export function devCommand({ output }: Streams, choose: Choose): CliCommand {
  return defineCommand(
    (command) =>
      asLeaf(command)
        .option(
          'data',
          fromEnv('data', {
            type: 'string',
            default: './seqsvr-data',
            describe: 'Directory for data, config files and logs',
            requiresArg: true,
          }),
        )
        .option(
          'port',
          fromEnv('port', {
            type: 'string',
            default: String(DEFAULT_PORT),
            describe: 'Port that clients connect to (0 for any free port)',
            requiresArg: true,
          }),
        )
        .option('stores', {
          type: 'string',
          describe: `Number of StoreSvrs: 1, 3 or 5 (default ${DEFAULT_STORES}, or as in the existing data)`,
          requiresArg: true,
        })
        .option('allocs', {
          type: 'string',
          default: String(DEFAULT_ALLOCS),
          describe: 'Number of AllocSvrs',
          requiresArg: true,
        })
        .option('restart', {
          type: 'boolean',
          default: true,
          describe: 'Restart nodes that exit (disable with --no-restart)',
        })
        .example('$0 dev', `Start three stores and three AllocSvrs behind 127.0.0.1:${DEFAULT_PORT}`)
        .example(
          '$0 dev --data /var/tmp/seq --port 7700 --no-restart',
          'Use another directory and port, without restarts',
        ),
    (args) => {
      choose(async () => {
        const options = {
          data: args.data,
          port: parseInteger('--port', args.port),
          stores: args.stores === undefined ? undefined : parseInteger('--stores', args.stores),
          allocs: parseInteger('--allocs', args.allocs),
          restart: args.restart,
        };
        return (await import('../dev/dev.js')).dev(options, output);
      });
    },
  );
}
