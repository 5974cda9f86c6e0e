import type { Argv } from 'yargs';
import { asLeaf, type Choose, type CliCommand, defineCommand } from '../command.js';
import { type ConnectionFlags, DRY_RUN, parseConnection, WAIT_DEFAULT, WAITING_OPTIONS, YES } from '../connection.js';
import type { Streams } from '../terminal.js';

/** Leaves time for a single node to finish its restart. */
const BUNDLE_TIMEOUT = '30s';
const HOST = { type: 'string', demandOption: true, describe: 'The new machine, as HOST or HOST:PORT' } as const;
const PATH = { type: 'string', demandOption: true, requiresArg: true } as const;

/** `seqctl host ...`. The subcommands load on demand, because they need the config schema. */
export function hostCommand(streams: Streams, choose: Choose): CliCommand {
  return defineCommand((command) => {
    const group = command.options(WAITING_OPTIONS);
    for (const add of [addBundle, addAdd]) add(group, streams, choose);
    return group.example('$0 host add 10.0.0.4', 'Add a machine on which its bundle is installed');
  });
}

function addBundle(group: Argv<ConnectionFlags>, streams: Streams, choose: Choose): void {
  group.command(
    'bundle <host>',
    'Write the configs, certificates and units of a new or replacement machine',
    (leaf) =>
      asLeaf(leaf)
        .positional('host', HOST)
        .option('out', { ...PATH, describe: "The directory that 'init' wrote; the bundle goes to hosts/ in it" })
        .option('release', { ...PATH, describe: 'The seqsvr-server-VERSION.tgz that the cluster runs' })
        .option('roots', { type: 'string', describe: 'The two CAs (default: tls/roots in --out)', requiresArg: true })
        .option('dry-run', DRY_RUN)
        .example('$0 host bundle 10.0.0.4 --out nodes --release release.tgz', 'Write nodes/hosts/10.0.0.4'),
    (args) =>
      choose(async () => {
        const { host, out, release, roots, 'dry-run': isDryRun } = args;
        const { hostBundle } = await import('../host/bundle.js');
        return hostBundle({ ...parseConnection(args, BUNDLE_TIMEOUT), host, out, release, roots, isDryRun }, streams);
      }),
  );
}

function addAdd(group: Argv<ConnectionFlags>, streams: Streams, choose: Choose): void {
  group.command(
    'add <host>',
    "Make a machine's store a voter and, under primary-standby, its AllocSvr a standby",
    (leaf) =>
      asLeaf(leaf)
        .positional('host', HOST)
        .option('replaces', { type: 'string', describe: 'The machine to remove permanently', requiresArg: true })
        .options({ yes: YES, 'dry-run': DRY_RUN })
        .example('$0 host add 10.0.0.4 --replaces 10.0.0.1', 'Replace a machine, whether it runs or not'),
    (args) =>
      choose(async () => {
        const { host, replaces, context, yes: isConfirmed, 'dry-run': isDryRun } = args;
        const connection = parseConnection(args, WAIT_DEFAULT);
        const { hostAdd } = await import('../host/add.js');
        return hostAdd({ ...connection, host, replaces, context, isConfirmed, isDryRun }, streams);
      }),
  );
}
