import { resolve } from 'node:path';
import { systemClock } from '../../base/clock.ts';
import { parseDurationMs } from '../../base/duration.ts';
import { invalid } from '../../base/errors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { countsOf, readSnapshotFile, stateOf } from '../../store/snapshot/file.ts';
import { defineCommand, defineNoun } from '../command.ts';
import {
  CONNECTION_OPTIONS,
  IGNORE_NODES,
  LONG_RUNNING_OPTIONS,
  parseLongRunning,
  parseConnection,
  parseFormat,
  parseInteger,
} from '../connect/connection.ts';
import { type Format, type Output, print } from '../print/output.ts';
import type { RestoreArgs } from './restore.ts';
import { snapshotSummary, snapshotSave, snapshotTable } from './save.ts';

const FILE = { type: 'string', demandOption: true, describe: 'Snapshot file' } as const;
const TEXT = { type: 'string', requiresArg: true } as const;
/** A snapshot is only a few hundred KB, but finding the leader may take time. */
const SAVE_TIMEOUT_DEFAULT = '60s';

/** `seqctl snapshot ...` */
export const snapshotCommand = defineNoun({
  examples: { '$0 snapshot save seq.snap': 'Back up a running cluster' },
  seeAlso: ['store recover', 'cluster status'],
  commands: [
    defineCommand({
      usage: 'save <file>',
      summary: 'Save a consistent snapshot of a running cluster; the file is written atomically',
      positionals: { file: { ...FILE, describe: 'Output file (must not exist)' } },
      options: CONNECTION_OPTIONS,
      examples: {
        '$0 snapshot save /backup/seq.snap': 'Save everything committed so far',
        '$0 snapshot save seq.snap --endpoints 10.0.0.7:7100 -o json': 'Save a snapshot and print its details as JSON',
      },
      run: (args, streams) =>
        snapshotSave({ ...parseConnection(args, SAVE_TIMEOUT_DEFAULT), file: args.file }, streams),
    }),
    defineCommand({
      usage: 'status <file>',
      summary: 'Show the metadata and contents of a snapshot',
      positionals: { file: FILE },
      options: { output: CONNECTION_OPTIONS.output },
      examples: { '$0 snapshot status seq.snap': 'Inspect a snapshot offline' },
      run: (args, streams) => snapshotStatus({ file: args.file, output: parseFormat(args.output) }, streams.output),
    }),
    defineCommand({
      usage: 'verify <file>',
      summary: 'Verify that a snapshot is intact and can be restored',
      positionals: { file: FILE },
      options: { output: CONNECTION_OPTIONS.output },
      examples: { '$0 snapshot verify seq.snap': 'Print OK, or the problem (exit code 1)' },
      run: (args, streams) => snapshotVerify({ file: args.file, output: parseFormat(args.output) }, streams.output),
    }),
    defineCommand({
      usage: 'restore <file>',
      summary: 'Restore a single node or a cluster from a snapshot (offline; requires --bump)',
      positionals: { file: FILE },
      options: {
        data: { ...TEXT, describe: "Directory or volume of a 'serve' node; its old data is kept as replaced-TIME" },
        hosts: { ...TEXT, describe: 'Comma-separated list of 1, 3 or 5 machines; each gets a bundle with its data' },
        out: { ...TEXT, describe: "With --hosts: the directory that 'init' wrote; the bundles go to hosts/ in it" },
        release: { ...TEXT, describe: 'With --hosts: the seqsvr-server-VERSION.tgz to install' },
        roots: { ...TEXT, describe: 'With --hosts: the two CAs (default: tls/roots in --out)' },
        config: { ...TEXT, describe: 'Config file of an initial member of the new cluster', hasVariable: true },
        'data-dir': {
          ...TEXT,
          describe: 'With --config: new or empty directory that receives the data of each member',
        },
        bump: {
          type: 'string',
          describe:
            'Size of the jump of all counters, or auto (snapshot age x observed rate x 10, at least age x jumpRate)',
          requiresArg: true,
        },
        confirm: {
          type: 'string',
          describe: 'Cluster ID of the snapshot, or the new ID with --config; skips the confirmation prompt',
          requiresArg: true,
        },
        rehearsal: {
          type: 'boolean',
          default: false,
          describe: 'Test restore: the old cluster keeps running, and numbers from the new one must not be used',
        },
        'ignore-nodes': IGNORE_NODES,
        'ignore-other-histories': {
          type: 'boolean',
          default: false,
          describe:
            'Confirm that this is the right snapshot, although its directory also holds snapshots of another history',
        },
        'member-of': {
          type: 'string',
          describe:
            'Name of the home set, if the restored set is linked to one; ' +
            'disables the key slots that an old snapshot may still have',
          requiresArg: true,
        },
        output: CONNECTION_OPTIONS.output,
      },
      examples: {
        '$0 snapshot restore seq.snap --data /var/lib/seqsvr --bump auto': 'Restore a single node',
        '$0 snapshot restore seq.snap --hosts a,b,c --out nodes --release release.tgz --bump auto':
          'Write a bundle for each of three machines',
        '$0 snapshot restore seq.snap --config store-1.yaml --data-dir ./restored --bump 50000000':
          'Restore any layout, with a jump of a given size',
      },
      epilogue:
        'Permanently stop all processes of the old cluster first. ' +
        'A --config needs a new cluster ID and the old geometry.',
      isConfirmedById: true,
      async run(args, streams) {
        const what = { file: args.file, to: parseDestination(args), bump: args.bump };
        const how = {
          confirm: args.confirm,
          isRehearsal: args.rehearsal,
          ignoredNodes: args['ignore-nodes'],
          ignoresOtherHistories: args['ignore-other-histories'],
          memberOf: args['member-of'],
          output: parseFormat(args.output),
        };
        return (await import('./restore.ts')).snapshotRestore({ ...what, ...how }, streams);
      },
    }),
    defineCommand({
      usage: 'schedule',
      summary: 'Save snapshots periodically and after an import or a large advance, and delete the oldest',
      options: {
        dir: {
          type: 'string',
          demandOption: true,
          describe: 'Snapshot directory (must exist)',
          requiresArg: true,
        },
        every: { type: 'string', default: '1h', describe: 'Interval between snapshots', requiresArg: true },
        keep: {
          type: 'string',
          default: '24',
          describe: "Number of this cluster's valid snapshots to keep; those of other clusters are never deleted",
          requiresArg: true,
        },
        once: { type: 'boolean', default: false, describe: 'Save one snapshot and exit (for cron)' },
        'cluster-id': {
          ...TEXT,
          describe: 'Save only this cluster, or one that was restored from it',
          hasVariable: true,
        },
        'metrics-file': {
          type: 'string',
          describe: 'File to write metrics to, for the node_exporter textfile collector',
          requiresArg: true,
        },
        ...LONG_RUNNING_OPTIONS,
      },
      examples: {
        '$0 snapshot schedule --dir /backup/seq --every 1h --keep 48': 'Keep hourly snapshots for two days',
        '$0 snapshot schedule --dir /backup/seq --keep 48 --once':
          'Run from cron (exit code 0 only if a snapshot was saved)',
      },
      async run(args, streams) {
        const what = {
          folder: args.dir,
          everyMs: parseDurationMs(args.every),
          keep: parseInteger('--keep', args.keep),
        };
        const how = {
          isOnce: args.once,
          metricsFile: args['metrics-file'],
          clusterId: args['cluster-id']?.toLowerCase(),
        };
        const options = { ...parseLongRunning(args, SAVE_TIMEOUT_DEFAULT), ...what, ...how };
        return (await import('./schedule.ts')).snapshotSchedule(options, streams);
      },
    }),
    defineCommand({
      usage: 'list <dir>',
      summary:
        'List and verify scheduled snapshots (exit code 4 if none is valid and recent, ' +
        'or they are of different histories)',
      positionals: { dir: { type: 'string', demandOption: true, describe: 'Snapshot directory' } },
      options: {
        'max-age': { type: 'string', describe: 'Maximum age of the newest valid snapshot', requiresArg: true },
        output: CONNECTION_OPTIONS.output,
      },
      examples: { '$0 snapshot list /backup/seq --max-age 2h': 'Check that a backup from the last two hours exists' },
      hasIds: true,
      async run(args, streams) {
        const maxAgeMs = args['max-age'] === undefined ? undefined : parseDurationMs(args['max-age']);
        return (await import('./schedule.ts')).snapshotList(
          { folder: args.dir, maxAgeMs, output: parseFormat(args.output) },
          streams.output,
        );
      },
    }),
  ],
});

type DestinationFlags = Readonly<
  Record<'data' | 'hosts' | 'out' | 'release' | 'roots' | 'config' | 'data-dir', string | undefined>
>;

/** Throws INVALID_ARGUMENT unless the flags name exactly one destination. */
function parseDestination(flags: DestinationFlags): RestoreArgs['to'] {
  const { data, hosts, out, release, roots, config, 'data-dir': dataDir } = flags;
  // The variable alone chooses no destination.
  const typedConfig = config === process.env['SEQSVR_CONFIG'] ? undefined : config;
  const chosen = [data, hosts ?? out ?? release ?? roots, dataDir ?? typedConfig].filter((one) => one !== undefined);
  if (chosen.length === 1) {
    if (data !== undefined) return { type: 'node', data };
    if (hosts && out && release) return { type: 'hosts', hosts, out, release, roots };
    if (config !== undefined && dataDir !== undefined) return { type: 'config', config, dataDir };
  }
  throw invalid("give either --data for a 'serve' node, or --hosts, --out and --release, or --config and --data-dir");
}

interface SnapshotFileArgs {
  readonly file: string;
  readonly output: Format;
}

/** `seqctl snapshot status FILE`. See inspect() for the errors. */
async function snapshotStatus(args: SnapshotFileArgs, output: Output): Promise<number> {
  const body = await inspect(args.file);
  print(output, args.output, { kind: 'SnapshotStatus', body, table: snapshotTable(body) });
  return EXIT.ok;
}

/** `seqctl snapshot verify FILE` prints OK only if the snapshot can be restored. See inspect() for the errors. */
async function snapshotVerify(args: SnapshotFileArgs, output: Output): Promise<number> {
  const body = { verdict: 'OK', ...(await inspect(args.file)) };
  const table =
    `OK: cluster ${body.clusterId} at index ${body.index}, ` +
    `${body.sectionsUsed} of ${body.sections} sections in use, taken ${body.age} ago\n`;
  print(output, args.output, { kind: 'SnapshotVerification', body, table });
  return EXIT.ok;
}

/** Throws INVALID_ARGUMENT if the file is not a supported snapshot, or a corruption error if it was altered. */
async function inspect(given: string) {
  const file = resolve(given);
  const snapshot = await readSnapshotFile(file);
  const { state } = stateOf(snapshot, file);
  return snapshotSummary(file, snapshot.header, { counts: countsOf(state), nowMs: systemClock.wallMs() });
}
