import { EXIT } from '../../daemon/exit.js';
import { programVersion } from '../../daemon/version.js';
import { asLeaf, type Choose, type CliCommand, defineCommand } from '../command.js';
import { CONNECTION_OPTIONS, parseConnection, parseFormat } from '../connection.js';
import { print } from '../output.js';
import type { Streams } from '../terminal.js';

/** `seqsvr version` */
export function versionCommand({ output }: Streams, choose: Choose): CliCommand {
  return defineCommand(
    (command) =>
      asLeaf(command)
        .option('server', {
          type: 'boolean',
          default: false,
          describe: "Show the versions of the nodes (same as 'cluster version')",
        })
        .options(CONNECTION_OPTIONS)
        .example('$0 version -o json', 'Print the version as JSON')
        .example('$0 version --server', 'Check that all nodes run the same version'),
    (args) =>
      choose(async () => {
        if (args.server) return (await import('./cluster.js')).clusterVersion(parseConnection(args), output);
        if (args.endpoints !== undefined)
          output.talk('warning: this is the version of this program; --server shows those of the cluster');
        const version = programVersion();
        print(output, parseFormat(args.output), {
          kind: 'Version',
          body: { version, node: process.version },
          table: `seqsvr ${version} (node ${process.version})\n`,
        });
        return EXIT.ok;
      }),
  );
}
