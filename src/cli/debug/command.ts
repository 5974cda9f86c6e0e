import { type FileHandle, open, rm } from 'node:fs/promises';
import { pipeline } from 'node:stream/promises';
import { systemClock } from '../../base/clock.ts';
import { formatAge, formatDuration, parseDurationMs } from '../../base/duration.ts';
import { messageOf, optional, SeqError } from '../../base/errors.ts';
import { systemRandom } from '../../base/random.ts';
import { EXIT } from '../../daemon/exit.ts';
import { splitAddress } from '../../model/address.ts';
import { LOG_LEVELS } from '../../telemetry/log-level.ts';
import { type AdminRequest, requestDebugPage, textOf } from '../connect/admin-client.ts';
import { defineCommand, defineNoun } from '../command.ts';
import {
  CONNECTION_OPTIONS,
  type ConnectionArgs,
  type ConnectionFlags,
  parseConnection,
  parseInteger,
} from '../connect/connection.ts';
import { type Output, print } from '../print/output.ts';
import { type TableColumn, renderTable } from '../print/table.ts';

/** The time allowed for a heap snapshot in addition to the default timeout. */
const HEAP_MS = 120_000;

const { endpoints: _, ...WITHOUT_ENDPOINTS } = CONNECTION_OPTIONS;
/** Options for commands that contact admin ports directly. */
const ADMIN_OPTIONS = {
  ...WITHOUT_ENDPOINTS,
  admin: {
    type: 'string',
    demandOption: true,
    describe: 'Comma-separated list of admin addresses (adminListen), as host:port',
    group: 'Connection:',
    requiresArg: true,
  },
} as const;

/** `seqctl debug ...` */
export const debugCommand = defineNoun({
  examples: {
    '$0 debug bundle --out seqsvr.tar.gz': 'Create an archive for a support ticket',
    '$0 debug loglevel debug --for 10m --admin 10.0.0.4:7072': 'Enable debug logging for 10 minutes',
  },
  lookAt: 'debug loglevel',
  seeAlso: ['doctor', 'cluster status'],
  commands: [
    defineCommand({
      usage: 'loglevel [level]',
      summary: 'Show or set the log level of nodes',
      positionals: { level: { type: 'string', describe: `One of ${LOG_LEVELS.join(', ')}` } },
      options: {
        ...ADMIN_OPTIONS,
        for: {
          type: 'string',
          describe: 'Restore the startup log level after this time, such as 10m',
          requiresArg: true,
        },
      },
      examples: {
        '$0 debug loglevel --admin 10.0.0.4:7072': 'Show the log level',
        '$0 debug loglevel debug --for 10m --admin 10.0.0.4:7072,10.0.0.5:7072':
          'Enable debug logging on two nodes for 10 minutes',
      },
      run(args, { output }) {
        const forMs = args.for === undefined ? undefined : parseDurationMs(args.for);
        return debugLogLevel({ ...adminsOf(args), level: args.level, forMs }, output);
      },
    }),
    defineCommand({
      usage: 'show <page>',
      summary: 'Show a debug page of a node',
      positionals: {
        page: {
          type: 'string',
          demandOption: true,
          describe: 'One of status, raft (stores only), routes, sections, config or logs',
        },
      },
      options: ADMIN_OPTIONS,
      examples: {
        '$0 debug show raft --admin 10.0.0.1:7072': 'Show the Raft log and, on the leader, replication progress',
        "$0 debug show 'sections?from=5000&limit=10' --admin 10.0.0.1:7072": 'Show 10 sections, starting at 5000',
      },
      run: (args, { output }) => debugShow({ ...adminsOf(args), page: args.page }, output),
    }),
    defineCommand({
      usage: 'profile',
      summary: 'Record a CPU profile of a node (.cpuprofile)',
      options: {
        ...ADMIN_OPTIONS,
        for: { type: 'string', default: '10s', describe: 'Time to record (at most 1m)', requiresArg: true },
        out: {
          type: 'string',
          demandOption: true,
          describe: 'Output file (must not exist)',
          requiresArg: true,
        },
      },
      examples: {
        '$0 debug profile --admin 10.0.0.4:7072 --out busy.cpuprofile':
          'Record a profile to open in browser developer tools',
      },
      run(args, { output }) {
        const forMs = parseDurationMs(args.for);
        return debugRecord(
          { ...adminsOf(args), path: `/debug/profile?forMs=${forMs}`, extraMs: forMs, out: args.out },
          output,
        );
      },
    }),
    defineCommand({
      usage: 'heap',
      summary: 'Take a heap snapshot of a node (.heapsnapshot); this pauses the node',
      options: {
        ...ADMIN_OPTIONS,
        'max-mb': {
          type: 'string',
          default: '128',
          describe: 'Refuse if the heap exceeds this size; the pause is about 1s per 100 MB',
          requiresArg: true,
        },
        out: {
          type: 'string',
          demandOption: true,
          describe: 'Output file (must not exist)',
          requiresArg: true,
        },
      },
      examples: {
        '$0 debug heap --admin 10.0.0.4:7072 --out full.heapsnapshot':
          'Take a heap snapshot; keep it private, as it contains secrets',
      },
      run(args, { output }) {
        const maxMb = parseInteger('--max-mb', args['max-mb']);
        return debugRecord(
          { ...adminsOf(args), path: `/debug/heap?maxMb=${maxMb}`, extraMs: HEAP_MS, out: args.out },
          output,
        );
      },
    }),
    defineCommand({
      usage: 'bundle',
      summary: 'Collect status, logs, decisions, metrics, redacted settings and doctor results in an archive',
      options: {
        ...CONNECTION_OPTIONS,
        out: {
          type: 'string',
          demandOption: true,
          describe: 'Output .tar.gz file (must not exist)',
          requiresArg: true,
        },
        admin: {
          type: 'string',
          describe: 'Comma-separated admin addresses (host:port) to collect from (default: those of all nodes)',
          requiresArg: true,
        },
        config: {
          type: 'string',
          describe: 'Comma-separated config files to include, without secrets and paths',
          requiresArg: true,
        },
      },
      examples: { '$0 debug bundle --out seqsvr.tar.gz': 'Create a bundle; review it before sharing' },
      async run(args, { output }) {
        const [{ debugBundle, BUNDLE_SOURCES_MAX }, { realProbes }] = await Promise.all([
          import('./bundle.ts'),
          import('../doctor/probes.ts'),
        ]);
        const [admins, configs] = [adminListOf(args.admin), listOf(args.config)];
        if (admins.length + configs.length > BUNDLE_SOURCES_MAX)
          throw new SeqError(
            'INVALID_ARGUMENT',
            `--admin and --config must have at most ${BUNDLE_SOURCES_MAX} values in total, ` +
              `got ${admins.length + configs.length}`,
          );
        const probes = realProbes({ clock: systemClock, random: systemRandom });
        return debugBundle({ ...parseConnection(args), out: args.out, admins, configs }, { output, probes });
      },
    }),
  ],
});

function adminsOf(args: ConnectionFlags & { readonly admin: string }): DebugArgs {
  const { timeoutMs, isTimeoutGiven, output, tls } = parseConnection(args);
  const admins = adminListOf(args.admin);
  if (admins.length === 0)
    throw new SeqError('INVALID_ARGUMENT', `--admin must be a comma-separated list of host:port, got '${args.admin}'`);
  return { admins, timeoutMs, isTimeoutGiven, output, ...optional('tls', tls) };
}

function adminListOf(text: string | undefined): string[] {
  const admins = listOf(text);
  for (const admin of admins) splitAddress(admin);
  return admins;
}

function listOf(text: string | undefined): string[] {
  return (text ?? '')
    .split(',')
    .map((part) => part.trim())
    .filter((part) => part !== '');
}

interface DebugArgs extends Pick<ConnectionArgs, 'timeoutMs' | 'output' | 'tls'> {
  readonly isTimeoutGiven?: boolean;
  /** `host:port` of adminListen, at least one. */
  readonly admins: readonly string[];
}

interface LogLevelRow {
  readonly admin: string;
  readonly level: string;
  /** The startup log level, to which the node reverts. */
  readonly usual: string;
  /** `undefined` if the log level does not expire. */
  readonly leftMs: number | undefined;
}

const LEVEL_COLUMNS: readonly TableColumn<LogLevelRow>[] = [
  { title: 'ADMIN', cell: ({ admin }) => admin },
  { title: 'LEVEL', cell: ({ level }) => level },
  { title: 'USUAL', cell: ({ usual }) => usual },
  { title: 'FOR', cell: ({ leftMs }) => (leftMs === undefined ? '' : formatAge(leftMs)) },
];

/** `seqctl debug loglevel [LEVEL]` shows or sets the log level. The nodes validate it. */
export async function debugLogLevel(
  args: DebugArgs & { readonly level: string | undefined; readonly forMs: number | undefined },
  output: Output,
): Promise<number> {
  const { level, forMs } = args;
  if (level === undefined && forMs !== undefined)
    throw new SeqError('INVALID_ARGUMENT', `--for ${formatDuration(forMs)} needs a level to set`);
  const query = new URLSearchParams({
    ...(level === undefined ? {} : { level }),
    ...(forMs === undefined ? {} : { forMs: String(forMs) }),
  });
  const path = level === undefined ? '/debug/loglevel' : `/debug/loglevel?${query.toString()}`;
  const rows: LogLevelRow[] = [];
  // Go through the nodes in order, so that after an error it is clear which ones have changed.
  for (const admin of args.admins) {
    const text = await requestDebugPage(requestOf(args, admin, path, level === undefined ? 'GET' : 'PUT'), textOf);
    rows.push({ admin, ...(JSON.parse(text) as Omit<LogLevelRow, 'admin'>) });
  }
  print(output, args.output, { kind: 'LogLevels', body: { nodes: rows }, table: renderTable(LEVEL_COLUMNS, rows) });
  return EXIT.ok;
}

/** `seqctl debug show PAGE` prints a debug page as the node returns it. */
export async function debugShow(args: DebugArgs & { readonly page: string }, output: Output): Promise<number> {
  const nodes: { readonly admin: string; readonly shown: unknown }[] = [];
  for (const admin of args.admins)
    nodes.push({
      admin,
      shown: JSON.parse(await requestDebugPage(requestOf(args, admin, `/debug/${args.page}`), textOf)),
    });
  const table = nodes.map(({ admin, shown }) => `${admin}\n${JSON.stringify(shown, null, 2)}\n`).join('');
  print(output, args.output, { kind: 'DebugPages', body: { page: args.page, nodes }, table });
  return EXIT.ok;
}

/** `seqctl debug profile` and `debug heap` download a recording into a new file. A partial file is removed. */
export async function debugRecord(
  args: DebugArgs & { readonly path: string; readonly out: string; readonly extraMs: number },
  output: Output,
): Promise<number> {
  const [admin = '', ...others] = args.admins;
  if (others.length > 0)
    throw new SeqError('INVALID_ARGUMENT', `--admin must name one node here, got ${args.admins.length}`);
  const timeoutMs = args.timeoutMs + (args.isTimeoutGiven ? 0 : args.extraMs);
  const request = requestOf({ ...args, timeoutMs }, admin, args.path, 'POST');
  // Open the file BEFORE the node does any work.
  const file = await openNew(args.out);
  try {
    await requestDebugPage(request, (response) => pipeline(response, file.createWriteStream()));
  } catch (error) {
    await file.close();
    await rm(args.out);
    throw error;
  }
  print(output, args.output, { kind: 'DebugRecord', body: { admin, file: args.out }, table: `${args.out}\n` });
  return EXIT.ok;
}

/**
 * Creates a private file, because a heap contains secrets. Throws INVALID_ARGUMENT if that fails or the file exists.
 */
async function openNew(path: string): Promise<FileHandle> {
  try {
    return await open(path, 'wx', 0o600);
  } catch (cause) {
    throw new SeqError('INVALID_ARGUMENT', `--out '${path}' cannot be written: ${messageOf(cause)}`, { cause });
  }
}

function requestOf(
  { tls, timeoutMs }: DebugArgs,
  admin: string,
  path: string,
  method: AdminRequest['method'] = 'GET',
): AdminRequest {
  return { admin, path, method, tls, timeoutMs, clock: systemClock };
}
