import { KnownStoresFile } from '../../alloc/known-stores.ts';
import { SeqError } from '../../base/errors.ts';
import { loadConfig } from '../../config/config.ts';
import { workerConfig } from '../../config/workers.ts';
import { EXIT } from '../../daemon/exit.ts';
import { defineNoun } from '../command.ts';
import { YES } from '../connect/connection.ts';
import { confirm, type Streams } from '../print/terminal.ts';

/** `seqsvr start-over` */
export const startOverCommand = defineNoun({
  options: {
    config: {
      type: 'string',
      demandOption: true,
      describe: 'Config file of the AllocSvr',
      requiresArg: true,
      hasVariable: true,
    },
    yes: YES,
  },
  examples: { '$0 start-over --config /etc/seqsvr/alloc.yaml': 'Forget the former cluster; then restart the AllocSvr' },
  epilogue: "Every counter starts at 1 again. To keep the numbers growing, use 'snapshot restore' instead.",
  seeAlso: ['snapshot restore', 'start'],
  run: (args, streams) => startOver({ path: args.config, isConfirmed: args.yes }, streams),
});

/** Removes an AllocSvr's record of the cluster that it has served. It takes effect with the next start. */
async function startOver(
  { path, isConfirmed }: { readonly path: string; readonly isConfirmed: boolean },
  streams: Streams,
): Promise<number> {
  const config = loadConfig(path);
  if (config.role !== 'alloc')
    throw new SeqError('INVALID_ARGUMENT', `${path} must be the config of an AllocSvr, got that of a ${config.role}`);
  const risk = 'repeat the numbers that it has allocated';
  const consequence = `${config.name} will accept a cluster that was bootstrapped again, and ${risk}`;
  await confirm({ consequence, word: config.name, isConfirmed, flag: '--yes' }, streams);
  const workers = Array.from({ length: config.workers ?? 0 }, (_, at) => workerConfig(config, at + 1));
  for (const { dataDir } of [config, ...workers])
    if (dataDir !== undefined) await new KnownStoresFile(dataDir).remove();
  streams.output.talk(`${config.name} has forgotten its cluster: restart it and the clients`);
  return EXIT.ok;
}
