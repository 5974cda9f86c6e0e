import type { Argv } from 'yargs';
import { systemClock } from '../../base/clock.js';
import { SeqError, show } from '../../base/errors.js';
import { systemRandom } from '../../base/random.js';
import { loadConfig, type StoreConfig } from '../../config/config.js';
import { EXIT, RefusedError } from '../../daemon/exit.js';
import { quietGrpc } from '../../rpc/server/server.js';
import { BUMP_MAX } from '../../store/snapshot/restart-state.js';
import { asLeaf, type Choose, needOf } from '../command-tree.js';
import { CONNECTION_OPTIONS, DRY_RUN, fromEnv, parseConnection, parseFormat } from '../connection.js';
import { livingNodes } from '../inspect.js';
import { type Format, print } from '../output.js';
import { confirm, printDryRun, type Voices } from '../terminal.js';

/** `seqsvr store ...`: what StoreSvrs have on their disks. */
export function addStore(program: Argv, voices: Voices, choose: Choose): void {
  program.command('store', 'what StoreSvrs have on their disks: compare it, or save what is left of it', (group) =>
    group
      .demandCommand(1, needOf('store'))
      .command(
        'check',
        'whether all stores hold the same state; the same as endpoint hash',
        (leaf) => asLeaf(leaf).options(CONNECTION_OPTIONS).example('$0 store check', 'exit code 4 when two differ'),
        (args) => choose(async () => (await import('./endpoint.js')).endpointHash(parseConnection(args), voices)),
      )
      .command(
        'recover',
        'the last resort: make a new cluster of one from the data of a StoreSvr whose majority is lost for good',
        (leaf) =>
          asLeaf(leaf)
            .option('force-new-cluster', { type: 'boolean', demandOption: true, describe: 'required: says what it does' })
            .option('config', fromEnv('config', { type: 'string', demandOption: true, describe: 'the config file of this store', requiresArg: true }))
            .option('bump', {
              type: 'string',
              describe: 'lift every max_seq by so much: more than the old cluster can have handed out since',
              requiresArg: true,
            })
            .option('confirm', { type: 'string', describe: "the cluster's id: mean it, and ask nothing", requiresArg: true })
            .options({ 'dry-run': DRY_RUN, output: CONNECTION_OPTIONS.output })
            .example('$0 store recover --force-new-cluster --config store.yaml', 'says what will be lost, and asks for the cluster id')
            .epilogue('Every process of the old cluster must have ended for good before. The other stores join the new one with empty folders.'),
        (args) =>
          choose(async () => {
            const options = {
              config: args.config,
              isForced: args['force-new-cluster'],
              bump: args.bump,
              confirm: args.confirm,
              isDryRun: args['dry-run'],
            };
            return storeRecover({ ...options, output: parseFormat(args.output) }, voices);
          }),
      )
      .example('$0 store recover --force-new-cluster --config store.yaml', 'when the majority is lost for good'),
  );
}

export interface StoreRecoverArgs {
  readonly config: string;
  readonly isForced: boolean;
  readonly bump: string | undefined;
  /** The cluster's id, typed in advance. */
  readonly confirm: string | undefined;
  readonly isDryRun: boolean;
  readonly output: Format;
}

/** Makes a cluster of one of a data directory; throws INVALID_ARGUMENT while its process runs. What it found and did is plain values. */
export type RecoverStore = (options: {
  readonly dataDir: string;
  readonly config: StoreConfig;
  /** How far to lift every max_seq. Undefined: as far as its own rule says. */
  readonly bump: bigint | undefined;
  readonly clock: typeof systemClock;
  readonly random: typeof systemRandom;
}) => Promise<object>;

/** `seqsvr store recover --force-new-cluster`: offline, and only when the cluster's id was typed and no other store of its file answers. */
export async function storeRecover(args: StoreRecoverArgs, voices: Voices, recover?: RecoverStore): Promise<number> {
  if (!args.isForced) throw new SeqError('INVALID_ARGUMENT', '--force-new-cluster is required: it says what this does');
  const bump = args.bump === undefined ? undefined : parseBump(args.bump);
  const config = loadConfig(args.config);
  if (config.role !== 'store')
    throw new SeqError('INVALID_ARGUMENT', `${args.config} is the config of an AllocSvr: only a store has data to recover`);
  const { cluster, dataDir } = config;
  if (args.confirm !== undefined && args.confirm !== cluster) {
    throw new RefusedError(`nothing was done: --confirm is ${show(args.confirm)}, the cluster of ${args.config} is '${cluster}'`);
  }
  const consequence = warningOf(config);
  if (args.isDryRun) return printDryRun(voices, args, { command: 'store recover', change: `this is done:\n${consequence}` });
  await confirm({ consequence, word: cluster, isConfirmed: args.confirm !== undefined, flag: `--confirm ${cluster}` }, voices);
  await refuseWhileOthersLive(config);
  const report = await (recover ?? recoverFromDisk)({ dataDir, config, bump, clock: systemClock, random: systemRandom });
  print(voices.output, args.output, { kind: 'StoreRecovery', body: report, table: tableOf(report) });
  voices.output.talk(`start this store now; give every other store an empty dataDir and 'join: true', and add it with 'seqctl member add'`);
  return EXIT.ok;
}

function warningOf({ name, cluster, dataDir }: StoreConfig): string {
  return [
    `FORCED RECOVERY of cluster ${cluster} from the data of ${name} alone (${dataDir}).`,
    `  What ${name} does not have is LOST: every raise and every move that the other stores committed without it.`,
    '  Numbers that were handed out under such a raise would be handed out AGAIN, unless the bump (--bump N) lifts every section above them.',
    '  Every store and every AllocSvr of the old cluster must have ENDED FOR GOOD, and none may ever be started on its old data:',
    '  two clusters would hand out the same numbers. Do it only when the majority is lost and cannot be brought back',
  ].join('\n');
}

/** Throws RefusedError: with a store that lives there may be a majority yet, and it would go on beside the new cluster. */
async function refuseWhileOthersLive({ cluster, members, advertise, tls }: StoreConfig): Promise<void> {
  quietGrpc();
  const others = members.map(({ address }) => address).filter((address) => address !== advertise);
  const alive = await livingNodes(others, { clusterId: cluster, tls: tls && { ...tls, tokenFile: undefined }, clock: systemClock });
  if (alive.length === 0) return;
  throw new RefusedError(
    `nothing was done: other stores of the cluster live (${alive.join(', ')}); when a majority is lost for good, stop them for good as well`,
  );
}

function parseBump(text: string): bigint {
  const bump = /^\d{1,19}$/.test(text) ? BigInt(text) : 0n;
  if (bump < 1n || bump > BUMP_MAX) throw new SeqError('INVALID_ARGUMENT', `--bump must be a whole number in [1, ${BUMP_MAX}], got ${show(text)}`);
  return bump;
}

/** One line for each fact: `appliedIndex: 42`. */
function tableOf(report: object): string {
  return Object.entries(report)
    .map(
      ([key, value]) =>
        `${key}: ${typeof value === 'object' ? JSON.stringify(value, (_key, part: unknown) => (typeof part === 'bigint' ? String(part) : part)) : String(value)}\n`,
    )
    .join('');
}

const recoverFromDisk: RecoverStore = async ({ dataDir, config, bump, clock, random }) => {
  // Imported late, so that no other command loads the database.
  const { recoverStore } = await import('../../store/snapshot/recover.js');
  const { name, peerAdvertise: peerAddress, advertise: address, cluster: clusterId } = config;
  const report = await recoverStore({ dataDir, clusterId, member: { name, peerAddress, address }, bump, wallMs: clock.wallMs(), random });
  const { oldGeneration, newGeneration, lastIndex } = report;
  return { ...report, oldGeneration: BigInt(oldGeneration), newGeneration: BigInt(newGeneration), lastIndex: BigInt(lastIndex) };
};
