import { EXIT } from '../../daemon/exit.ts';
import { programVersion } from '../../daemon/version.ts';
import { defineNoun } from '../command.ts';
import { CONNECTION_OPTIONS, parseConnection, parseFormat } from '../connect/connection.ts';
import { print } from '../print/output.ts';

/** `seqsvr version` */
export const versionCommand = defineNoun({
  options: {
    server: {
      type: 'boolean',
      default: false,
      describe: "Show the versions of the nodes (same as 'cluster version')",
    },
    ...CONNECTION_OPTIONS,
  },
  examples: {
    '$0 version -o json': 'Print the version as JSON',
    '$0 version --server': 'Check that all nodes run the same version',
  },
  seeAlso: ['cluster version'],
  async run(args, { output }) {
    if (args.server) return (await import('../cluster/command.ts')).clusterVersion(parseConnection(args), output);
    if (args.endpoints !== undefined)
      output.talk('warning: this is the version of this program; --server shows those of the cluster');
    const version = programVersion();
    print(output, parseFormat(args.output), {
      kind: 'Version',
      body: { version, node: process.version },
      table: `seqsvr ${version} (node ${process.version})\n`,
    });
    return EXIT.ok;
  },
});
