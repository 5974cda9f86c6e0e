import { accessSync, constants, lstatSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { SeqError } from '../../base/errors.ts';
import { readTextFile } from '../../base/text-file.ts';
import { EXIT, RefusedError } from '../../daemon/exit.ts';
import type { ConnectionArgs } from '../connect/connection.ts';
import type { JoinedCluster, JoiningStore } from '../init/joining-config.ts';
import { print } from '../print/output.ts';
import { withSession } from '../connect/session.ts';
import { localShell } from '../print/shell.ts';
import { bestOf, type StoreFinder } from '../../admin/store-finder.ts';
import { printDryRun, type Streams } from '../print/terminal.ts';

/** `seqctl member config NAME` writes the config of a joining store. Throws RefusedError if the file exists. */
export async function memberConfig(
  args: ConnectionArgs &
    Omit<JoiningStore, 'template'> & {
      readonly from: string | undefined;
      readonly out: string;
      readonly isDryRun: boolean;
    },
  streams: Streams,
): Promise<number> {
  // Loaded on demand, because only this subcommand needs the config schema.
  const { joiningConfig, storeConfigOf } = await import('../init/joining-config.ts');
  const { name, from, out } = args;
  const { output } = streams;
  const template = from === undefined ? undefined : { file: from, text: readTextFile(from, 'config file') };
  return withSession(args, async ({ finder }) => {
    const cluster = await fetchJoinedCluster(finder, args);
    const { clusterId, members } = cluster;
    const text = joiningConfig({ ...args, template }, cluster);
    const { dataDir, advertise, tls } = storeConfigOf({ file: out, text });
    if (lstatSync(out, { throwIfNoEntry: false }) !== undefined)
      throw new RefusedError(`nothing was written: ${out} already exists, and may be in use`);
    accessSync(dirname(out), constants.W_OK);
    if (args.isDryRun)
      return printDryRun(streams, args, {
        command: 'member config',
        change: `this writes ${out} for ${name} at ${advertise}`,
      });
    writeFileSync(out, text, { flag: 'wx', mode: 0o640 });
    print(output, args.output, { kind: 'MemberConfig', body: { clusterId, name, file: out }, table: `${out}\n` });
    if (tls !== undefined)
      output.talk(`it needs the certificates under 'tls' in the file; 'seqctl cert create-node' creates them`);
    output.talk(
      `on the machine of ${name}, make sure that ${dataDir} is empty, ` +
        `and run: seqsvr start --config ${localShell.word(out)}`,
    );
    output.talk("if it shares a process with an AllocSvr, use the file as that service's store config instead");
    const old = members.find((member) => member.name === name);
    if (old !== undefined)
      output.talk(`then: seqctl member replace ${name}${old.address === advertise ? '' : ` ${name} ${advertise}`}`);
    else
      output.talk(
        `then: seqctl member add ${name} ${advertise}, or to take the place of OLD: ` +
          `seqctl member replace OLD ${name} ${advertise}`,
      );
    return EXIT.ok;
  });
}

/** Throws UNAVAILABLE if no member answers. */
export async function fetchJoinedCluster(finder: StoreFinder, { tls }: ConnectionArgs): Promise<JoinedCluster> {
  const best = bestOf(await finder.search());
  if (best?.store.geometry === undefined)
    throw new SeqError('UNAVAILABLE', 'no store that answers is a member of a cluster', { definite: true });
  const { members, geometry } = best.store;
  return { clusterId: best.status.clusterId, geometry, members, hasTls: tls !== undefined };
}
