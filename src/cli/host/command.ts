import { defineCommand, defineNoun } from '../command.ts';
import { DRY_RUN, parseConnection, WAIT_DEFAULT, WAITING_OPTIONS, YES } from '../connect/connection.ts';

/** Leaves time for a single node to finish its restart. */
const BUNDLE_TIMEOUT = '30s';
const HOST = { type: 'string', demandOption: true, describe: 'The new machine, as HOST or HOST:PORT' } as const;
const PATH = { type: 'string', demandOption: true, requiresArg: true } as const;

/** `seqctl host ...`. The subcommands load on demand, because they need the config schema. */
export const hostCommand = defineNoun({
  options: WAITING_OPTIONS,
  examples: { '$0 host add 10.0.0.4': 'Add a machine on which its bundle is installed' },
  lookAt: 'cluster status',
  seeAlso: ['init', 'member list', 'alloc list'],
  commands: [
    defineCommand({
      usage: 'bundle <host>',
      summary: 'Write the configs, certificates and units of a new or replacement machine',
      positionals: { host: HOST },
      options: {
        out: { ...PATH, describe: "The directory that 'init' wrote; the bundle goes to hosts/ in it" },
        release: { ...PATH, describe: 'The seqsvr-server-VERSION.tgz that the cluster runs' },
        roots: { type: 'string', describe: 'The two CAs (default: tls/roots in --out)', requiresArg: true },
        'dry-run': DRY_RUN,
      },
      examples: { '$0 host bundle 10.0.0.4 --out nodes --release release.tgz': 'Write nodes/hosts/10.0.0.4' },
      isChange: true,
      async run(args, streams) {
        const { host, out, release, roots, 'dry-run': isDryRun } = args;
        const { hostBundle } = await import('./bundle.ts');
        return hostBundle({ ...parseConnection(args, BUNDLE_TIMEOUT), host, out, release, roots, isDryRun }, streams);
      },
    }),
    defineCommand({
      usage: 'add <host>',
      summary: 'Add a machine: its store becomes a voter and, with the policy primary-standby, its AllocSvr a standby',
      positionals: { host: HOST },
      options: {
        replaces: { type: 'string', describe: 'The machine to remove permanently', requiresArg: true },
        yes: YES,
        'dry-run': DRY_RUN,
      },
      examples: { '$0 host add 10.0.0.4 --replaces 10.0.0.1': 'Replace a machine, whether it runs or not' },
      isChange: true,
      async run(args, streams) {
        const { host, replaces, context, yes: isConfirmed, 'dry-run': isDryRun } = args;
        const connection = parseConnection(args, WAIT_DEFAULT);
        const { hostAdd } = await import('./add.ts');
        return hostAdd({ ...connection, host, replaces, context, isConfirmed, isDryRun }, streams);
      },
    }),
  ],
});
