import { systemClock } from '../../base/clock.ts';
import { SeqError, show } from '../../base/errors.ts';
import { systemRandom } from '../../base/random.ts';
import { loadConfig, type StoreConfig } from '../../config/config.ts';
import { EXIT, RefusedError } from '../../daemon/exit.ts';
import { BUMP_MAX } from '../../model/jump.ts';
import { defineCommand, defineNoun } from '../command.ts';
import { joinOrWarn } from '../config/join.ts';
import { CONNECTION_OPTIONS, DRY_RUN, IGNORE_NODES, parseConnection, parseFormat } from '../connect/connection.ts';
import { type LiveNode, liveNodes, parseIgnoredNodes, requireStopped } from '../connect/live-nodes.ts';
import { type Format, print } from '../print/output.ts';
import { confirm, printDryRun, type Streams } from '../print/terminal.ts';

/** `seqsvr store ...` */
export const storeCommand = defineNoun({
  examples: { '$0 store recover --force-new-cluster --config store.yaml': 'Recover from permanent quorum loss' },
  seeAlso: ['member replace', 'member list'],
  absent: {
    compact: 'the log is compacted automatically, and the state does not grow with use',
    quota:
      "the state has a fixed size; 'seqctl alarm list' reports nearly full disks, " +
      "and 'seqctl doctor --config FILE' shows free space",
  },
  commands: [
    defineCommand({
      usage: 'check',
      summary: "Compare the state of all stores (same as 'endpoint hash')",
      options: CONNECTION_OPTIONS,
      examples: { '$0 store check': 'Check consistency (exit code 4 if stores differ)' },
      run: async (args, streams) =>
        (await import('../endpoint/command.ts')).endpointHash(parseConnection(args), streams),
    }),
    defineCommand({
      usage: 'recover',
      summary: 'Last resort after permanent quorum loss: create a one-member cluster from the data of a StoreSvr',
      options: {
        'force-new-cluster': {
          type: 'boolean',
          demandOption: true,
          describe: 'Acknowledge that this creates a new cluster',
        },
        config: {
          type: 'string',
          demandOption: true,
          describe: 'Config file of the surviving store',
          requiresArg: true,
          hasVariable: true,
        },
        bump: {
          type: 'string',
          describe:
            'Size of the jump of all counters; must exceed the numbers that the old cluster may have issued ' +
            'without this store',
          requiresArg: true,
        },
        confirm: {
          type: 'string',
          describe: 'Cluster ID; skips the confirmation prompt',
          requiresArg: true,
        },
        'ignore-nodes': IGNORE_NODES,
        'dry-run': DRY_RUN,
        output: CONNECTION_OPTIONS.output,
      },
      examples: {
        '$0 store recover --force-new-cluster --config store.yaml':
          'Show what will be lost, and recover after confirmation',
      },
      epilogue:
        'Permanently stop all processes of the old cluster first. ' +
        'The other stores then join with empty data directories.',
      isConfirmedById: true,
      run(args, streams) {
        const options = {
          config: args.config,
          isForced: args['force-new-cluster'],
          bump: args.bump,
          confirm: args.confirm,
          ignoredNodes: args['ignore-nodes'],
          isDryRun: args['dry-run'],
        };
        return storeRecover({ ...options, output: parseFormat(args.output) }, streams);
      },
    }),
  ],
});

interface StoreRecoverArgs {
  readonly config: string;
  readonly isForced: boolean;
  readonly bump: string | undefined;
  /** The cluster ID, given in place of the confirmation prompt. */
  readonly confirm: string | undefined;
  /** The value of --ignore-nodes. */
  readonly ignoredNodes?: string | undefined;
  readonly isDryRun: boolean;
  readonly output: Format;
}

/**
 * Turns a data directory into a one-member cluster and returns a printable report. Throws INVALID_ARGUMENT if the store
 * is running.
 */
type RecoverStore = (options: {
  readonly dataDir: string;
  readonly config: StoreConfig;
  /** How far to raise every maxSeq. `undefined` selects the default. */
  readonly bump: bigint | undefined;
  /** Gets the addresses of the members in the data, and rejects if one of them runs. */
  readonly checkMembers: (addresses: readonly string[]) => Promise<void>;
  readonly clock: typeof systemClock;
  readonly random: typeof systemRandom;
}) => Promise<object>;

/**
 * `seqsvr store recover --force-new-cluster` works offline. It requires that the operator confirms the cluster ID and
 * that no other store responds.
 */
export async function storeRecover(args: StoreRecoverArgs, streams: Streams, recover?: RecoverStore): Promise<number> {
  if (!args.isForced) throw new SeqError('INVALID_ARGUMENT', '--force-new-cluster is required');
  const bump = args.bump === undefined ? undefined : parseBump(args.bump);
  const ignored = parseIgnoredNodes(args.ignoredNodes);
  const config = loadConfig(args.config);
  if (config.role !== 'store')
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${args.config} is not the config of a store: only a store has data to recover`,
    );
  const { cluster, dataDir } = config;
  if (args.confirm !== undefined && args.confirm !== cluster) {
    throw new RefusedError(
      `nothing was done: --confirm is ${show(args.confirm)}, the cluster of ${args.config} is '${cluster}'`,
    );
  }
  const consequence = warningOf(config);
  if (args.isDryRun)
    return printDryRun(streams, args, { command: 'store recover', change: `this is done:\n${consequence}` });
  await confirm(
    { consequence, word: cluster, isConfirmed: args.confirm !== undefined, flag: `--confirm ${cluster}` },
    streams,
  );
  const stopped = { ignored, refusal: runningStoresRefusal, output: streams.output };
  const configured = await otherStores(
    config,
    config.members.map(({ address }) => address),
  );
  // The config still lists replaced members, and not those that joined later. The data has the current ones.
  requireStopped(
    configured.filter(({ isCertain }) => isCertain),
    stopped,
  );
  const report = await (recover ?? recoverFromDisk)({
    dataDir,
    config,
    bump,
    checkMembers: async (addresses) => requireStopped(await otherStores(config, addresses), stopped),
    clock: systemClock,
    random: systemRandom,
  });
  print(streams.output, args.output, { kind: 'StoreRecovery', body: report, table: tableOf(report) });
  await joinOrWarn({ name: config.name, file: args.config }, streams.output);
  streams.output.talk(
    `start this store now; for every other store, 'seqctl member config NAME --from OLD.yaml --out NEW.yaml' ` +
      `writes its file (join: true); start it with an empty dataDir and run 'seqctl member add'`,
  );
  return EXIT.ok;
}

function warningOf({ name, cluster, dataDir }: StoreConfig): string {
  return [
    `FORCED RECOVERY of cluster ${cluster} from the data of ${name} alone (${dataDir}).`,
    `  What ${name} does not have is LOST: every raise and every move that the other stores committed without it.`,
    '  Numbers that were allocated under such a raise would be REPEATED, ' +
      'unless the jump (--bump N) takes every section above them.',
    '  Every store and every AllocSvr of the old cluster must be STOPPED PERMANENTLY, ' +
      'and none may ever be started on its old data:',
    '  two clusters would allocate the same numbers. Do it only when the majority is lost and cannot be brought back',
  ].join('\n');
}

/** While another store runs, the old cluster may still have a quorum. */
function otherStores({ cluster, advertise, tls }: StoreConfig, addresses: readonly string[]): Promise<LiveNode[]> {
  const others = addresses.filter((address) => address !== advertise);
  return liveNodes(others, { clusterIds: [cluster], tls });
}

function runningStoresRefusal(nodes: string): string {
  return `other stores of the cluster are running (${nodes}); stop them permanently before you force a recovery`;
}

function parseBump(text: string): bigint {
  const bump = /^\d{1,19}$/.test(text) ? BigInt(text) : 0n;
  if (bump < 1n || bump > BUMP_MAX)
    throw new SeqError('INVALID_ARGUMENT', `--bump must be a whole number in [1, ${BUMP_MAX}], got ${show(text)}`);
  return bump;
}

/** Prints one line per field, such as `appliedIndex: 42`. */
function tableOf(report: object): string {
  const replacer = (_key: string, part: unknown): unknown => (typeof part === 'bigint' ? String(part) : part);
  return Object.entries(report)
    .map(([key, value]) => `${key}: ${typeof value === 'object' ? JSON.stringify(value, replacer) : String(value)}\n`)
    .join('');
}

const recoverFromDisk: RecoverStore = async ({ dataDir, config, bump, checkMembers, clock, random }) => {
  // Loaded on demand, so that no other command loads LevelDB.
  const { recoverStore } = await import('../../store/snapshot/recover.ts');
  const { name, peerAdvertise: peerAddress, advertise: address, cluster: clusterId } = config;
  const report = await recoverStore({
    dataDir,
    clusterId,
    member: { name, peerAddress, address },
    bump,
    wallMs: clock.wallMs(),
    checkMembers,
    random,
  });
  const { oldGeneration, newGeneration, lastIndex } = report;
  return {
    ...report,
    oldGeneration: BigInt(oldGeneration),
    newGeneration: BigInt(newGeneration),
    lastIndex: BigInt(lastIndex),
  };
};
