import { type FileHandle, open, rm } from 'node:fs/promises';
import { pipeline } from 'node:stream/promises';
import type { Argv } from 'yargs';
import { systemClock, systemClock as clock } from '../../base/clock.js';
import { formatAge, formatDuration, parseDurationMs } from '../../base/duration.js';
import { messageOf, optional, SeqError } from '../../base/errors.js';
import { systemRandom } from '../../base/random.js';
import { EXIT } from '../../daemon/exit.js';
import { splitAddress } from '../../model/address.js';
import { LOG_LEVELS } from '../../telemetry/log-level.js';
import { type AdminRequest, askDebug, textOf } from '../admin-client.js';
import { asLeaf, type Choose, needOf } from '../command-tree.js';
import { CONNECTION_OPTIONS, type ConnectionArgs, type ConnectionFlags, parseConnection, parseWhole } from '../connection.js';
import { type Column, type Output, print, renderTable } from '../output.js';
import type { Voices } from '../terminal.js';

/** How long a heap snapshot may take beyond the time of a call, in ms. */
const HEAP_MS = 120_000;

const { endpoints: _, ...WITHOUT_ENDPOINTS } = CONNECTION_OPTIONS;
/** Of commands that ask nodes themselves, and no cluster. */
const ADMIN_OPTIONS = {
  ...WITHOUT_ENDPOINTS,
  admin: {
    type: 'string',
    demandOption: true,
    describe: 'admin ports (adminListen): host:port, several with commas',
    group: 'Connection:',
    requiresArg: true,
  },
} as const;

/** `seqctl debug ...` */
export function addDebug(program: Argv, { output }: Voices, choose: Choose): void {
  program.command('debug', 'what a helper needs to see', (group) =>
    group
      .demandCommand(1, needOf('debug'))
      .command(
        'loglevel [level]',
        'which log lines nodes write: shown, or set for good or for a while',
        (leaf) =>
          asLeaf(leaf)
            .options(ADMIN_OPTIONS)
            .positional('level', { type: 'string', describe: LOG_LEVELS.join(', ') })
            .option('for', { type: 'string', describe: 'then it goes back to what the process was started with, such as 10m', requiresArg: true })
            .example('$0 debug loglevel --admin 10.0.0.4:7072', 'what it is')
            .example('$0 debug loglevel debug --for 10m --admin 10.0.0.4:7072,10.0.0.5:7072', 'more for ten minutes, on two nodes'),
        (args) =>
          choose(async () => {
            const forMs = args.for === undefined ? undefined : parseDurationMs(args.for);
            return debugLogLevel({ ...adminsOf(args), level: args.level, forMs }, output);
          }),
      )
      .command(
        'show <page>',
        'what a node knows: status, raft, routes, sections or config',
        (leaf) =>
          asLeaf(leaf)
            .options(ADMIN_OPTIONS)
            .positional('page', { type: 'string', demandOption: true, describe: 'status, raft (a store), routes, sections, config' })
            .example('$0 debug show raft --admin 10.0.0.1:7072', 'the log, and for a leader how far each member is')
            .example("$0 debug show 'sections?from=5000&limit=10' --admin 10.0.0.1:7072", 'ten of them'),
        (args) => choose(async () => debugShow({ ...adminsOf(args), page: args.page }, output)),
      )
      .command(
        'profile',
        'where the CPU time of a node goes, as a .cpuprofile',
        (leaf) =>
          asLeaf(leaf)
            .options(ADMIN_OPTIONS)
            .option('for', { type: 'string', default: '10s', describe: 'how long to look, at most 1m', requiresArg: true })
            .option('out', { type: 'string', demandOption: true, describe: 'the file to write; none is overwritten', requiresArg: true })
            .example('$0 debug profile --admin 10.0.0.4:7072 --out busy.cpuprofile', 'open it in the developer tools of a browser'),
        (args) =>
          choose(async () => {
            const forMs = parseDurationMs(args.for);
            return debugRecord({ ...adminsOf(args), path: `/debug/profile?forMs=${forMs}`, extraMs: forMs, out: args.out }, output);
          }),
      )
      .command(
        'heap',
        'all objects in the memory of a node, as a .heapsnapshot; the node stands still meanwhile',
        (leaf) =>
          asLeaf(leaf)
            .options(ADMIN_OPTIONS)
            .option('max-mb', {
              type: 'string',
              default: '128',
              describe: 'refuse a larger heap: a second of standstill for each 100 MB',
              requiresArg: true,
            })
            .option('out', { type: 'string', demandOption: true, describe: 'the file to write; none is overwritten', requiresArg: true })
            .example(
              '$0 debug heap --admin 10.0.0.4:7072 --out full.heapsnapshot',
              'it holds everything that the process knows: keep it to yourself',
            ),
        (args) =>
          choose(async () => {
            const maxMb = parseWhole('--max-mb', args['max-mb']);
            return debugRecord({ ...adminsOf(args), path: `/debug/heap?maxMb=${maxMb}`, extraMs: HEAP_MS, out: args.out }, output);
          }),
      )
      .command(
        'bundle',
        'status, metrics, settings without secrets, versions and the doctor’s findings in one archive',
        (leaf) =>
          asLeaf(leaf)
            .options(CONNECTION_OPTIONS)
            .option('out', { type: 'string', demandOption: true, describe: 'the archive to write, .tar.gz; none is overwritten', requiresArg: true })
            .option('admin', { type: 'string', describe: 'admin ports, for /metrics and /readyz: host:port, several with commas', requiresArg: true })
            .option('config', {
              type: 'string',
              describe: 'config files, several with commas: only settings go in, no secrets, no paths',
              requiresArg: true,
            })
            .example('$0 debug bundle --out seqsvr.tar.gz --admin 10.0.0.4:7072', 'read it before you give it away'),
        (args) =>
          choose(async () => {
            const [{ debugBundle, BUNDLE_SOURCES_MAX }, { realProbes }] = await Promise.all([
              import('./debug-bundle.js'),
              import('../doctor/probes.js'),
            ]);
            const [admins, configs] = [adminListOf(args.admin), listOf(args.config)];
            if (admins.length + configs.length > BUNDLE_SOURCES_MAX)
              throw new SeqError(
                'INVALID_ARGUMENT',
                `--admin and --config name at most ${BUNDLE_SOURCES_MAX} together, got ${admins.length + configs.length}`,
              );
            const probes = realProbes({ clock: systemClock, random: systemRandom });
            return debugBundle({ ...parseConnection(args), out: args.out, admins, configs }, { output, probes });
          }),
      )
      .example('$0 debug bundle --out seqsvr.tar.gz', 'one file for a ticket')
      .example('$0 debug loglevel debug --for 10m --admin 10.0.0.4:7072', 'more log lines for ten minutes'),
  );
}

function adminsOf(args: ConnectionFlags & { readonly admin: string }): DebugArgs {
  const { timeoutMs, output, tls } = parseConnection(args);
  const admins = adminListOf(args.admin);
  if (admins.length === 0) throw new SeqError('INVALID_ARGUMENT', `--admin is host:port, several with commas, got '${args.admin}'`);
  return { admins, timeoutMs, output, ...optional('tls', tls) };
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

export interface DebugArgs extends Pick<ConnectionArgs, 'timeoutMs' | 'output' | 'tls'> {
  /** `host:port` of adminListen, at least one. */
  readonly admins: readonly string[];
}

interface LevelLine {
  readonly admin: string;
  readonly level: string;
  /** What the process was started with, and goes back to. */
  readonly usual: string;
  /** Undefined: the level stays. */
  readonly leftMs: number | undefined;
}

const LEVEL_COLUMNS: readonly Column<LevelLine>[] = [
  { title: 'ADMIN', cell: ({ admin }) => admin },
  { title: 'LEVEL', cell: ({ level }) => level },
  { title: 'USUAL', cell: ({ usual }) => usual },
  { title: 'FOR', cell: ({ leftMs }) => (leftMs === undefined ? '' : formatAge(leftMs)) },
];

/** `seqctl debug loglevel [LEVEL]`: what the nodes write, and from now on another level. The nodes say what a level is. */
export async function debugLogLevel(
  args: DebugArgs & { readonly level: string | undefined; readonly forMs: number | undefined },
  output: Output,
): Promise<number> {
  const { level, forMs } = args;
  if (level === undefined && forMs !== undefined) throw new SeqError('INVALID_ARGUMENT', `--for ${formatDuration(forMs)} needs a level to set`);
  const query = new URLSearchParams({ ...(level === undefined ? {} : { level }), ...(forMs === undefined ? {} : { forMs: String(forMs) }) });
  const path = level === undefined ? '/debug/loglevel' : `/debug/loglevel?${query.toString()}`;
  const lines: LevelLine[] = [];
  // One after the other: after an error it is clear which have changed.
  for (const admin of args.admins) {
    const text = await askDebug(requestOf(args, admin, path, level === undefined ? 'GET' : 'PUT'), textOf);
    lines.push({ admin, ...(JSON.parse(text) as Omit<LevelLine, 'admin'>) });
  }
  print(output, args.output, { kind: 'LogLevels', body: { nodes: lines }, table: renderTable(LEVEL_COLUMNS, lines) });
  return EXIT.ok;
}

/** `seqctl debug show PAGE`: what a node shows of its inside, as it says it. */
export async function debugShow(args: DebugArgs & { readonly page: string }, output: Output): Promise<number> {
  const nodes: { readonly admin: string; readonly shown: unknown }[] = [];
  for (const admin of args.admins) nodes.push({ admin, shown: JSON.parse(await askDebug(requestOf(args, admin, `/debug/${args.page}`), textOf)) });
  const table = nodes.map(({ admin, shown }) => `${admin}\n${JSON.stringify(shown, null, 2)}\n`).join('');
  print(output, args.output, { kind: 'DebugPages', body: { page: args.page, nodes }, table });
  return EXIT.ok;
}

/** `seqctl debug profile` and `debug heap`: a file for the developer tools of a browser. None is overwritten, and half of one is removed. */
export async function debugRecord(
  args: DebugArgs & { readonly path: string; readonly out: string; readonly extraMs: number },
  output: Output,
): Promise<number> {
  const [admin = '', ...others] = args.admins;
  if (others.length > 0) throw new SeqError('INVALID_ARGUMENT', `--admin names one node here, got ${args.admins.length}`);
  const request = requestOf({ ...args, timeoutMs: args.timeoutMs + args.extraMs }, admin, args.path, 'POST');
  // Opened BEFORE the node is asked to work for it.
  const file = await openNew(args.out);
  try {
    await askDebug(request, (response) => pipeline(response, file.createWriteStream()));
  } catch (error) {
    await file.close();
    await rm(args.out);
    throw error;
  }
  print(output, args.output, { kind: 'DebugRecord', body: { admin, file: args.out }, table: `${args.out}\n` });
  return EXIT.ok;
}

/** Not for others' eyes: a heap has all that a process knows. Throws INVALID_ARGUMENT, also when it is there already. */
async function openNew(path: string): Promise<FileHandle> {
  try {
    return await open(path, 'wx', 0o600);
  } catch (cause) {
    throw new SeqError('INVALID_ARGUMENT', `--out '${path}' cannot be written: ${messageOf(cause)}`, { cause });
  }
}

function requestOf({ tls, timeoutMs }: DebugArgs, admin: string, path: string, method: AdminRequest['method'] = 'GET'): AdminRequest {
  return { admin, path, method, tls, timeoutMs, clock };
}
