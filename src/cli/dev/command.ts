import { defineNoun } from '../command.ts';
import { DEFAULT_PORT, parseInteger } from '../connect/connection.ts';
import { DEFAULT_ALLOCS, DEFAULT_STORES } from './layout.ts';

/** `seqsvr dev` */
export const devCommand = defineNoun({
  options: {
    data: {
      type: 'string',
      default: './seqsvr-data',
      describe: 'Directory for data, config files and logs',
      requiresArg: true,
      hasVariable: true,
    },
    port: {
      type: 'string',
      default: String(DEFAULT_PORT),
      describe: 'Port that clients connect to (0 for any free port)',
      requiresArg: true,
      hasVariable: true,
    },
    stores: {
      type: 'string',
      describe: `Number of StoreSvrs: 1, 3 or 5 (default ${DEFAULT_STORES}, or as in the existing data)`,
      requiresArg: true,
    },
    allocs: {
      type: 'string',
      default: String(DEFAULT_ALLOCS),
      describe: 'Number of AllocSvrs',
      requiresArg: true,
    },
    restart: {
      type: 'boolean',
      default: true,
      describe: 'Restart nodes that exit (disable with --no-restart)',
    },
  },
  examples: {
    '$0 dev': `Start three stores and three AllocSvrs behind 127.0.0.1:${DEFAULT_PORT}`,
    '$0 dev --data /var/tmp/seq --port 7700 --no-restart': 'Use another directory and port, without restarts',
  },
  seeAlso: ['cluster status', 'seq next'],
  async run(args, { output }) {
    const options = {
      data: args.data,
      port: parseInteger('--port', args.port),
      stores: args.stores === undefined ? undefined : parseInteger('--stores', args.stores),
      allocs: parseInteger('--allocs', args.allocs),
      restart: args.restart,
    };
    return (await import('./dev.ts')).dev(options, output);
  },
});
