import type { Argv } from 'yargs';
import { isoTime, systemClock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import { EXIT } from '../../daemon/exit.js';
import { type AlarmKind, parseAlarmKind } from '../../model/alarms.js';
import { ChannelPool } from '../../rpc/client/channel-pool.js';
import { AdminServiceService as Admin, type Alarm, type GetStatusResponse } from '../../rpc/gen/seqsvr/v1/admin.js';
import { quietGrpc } from '../../rpc/server/server.js';
import { asLeaf, type Choose, needOf } from '../command-tree.js';
import { budgetOf, CONNECTION_OPTIONS, type ConnectionArgs, DRY_RUN, parseConnection } from '../connection.js';
import { wireOf } from '../dial.js';
import { inspectCluster, knock, type NodeAnswer, requireTold } from '../inspect.js';
import { type Column, print, renderTable } from '../output.js';
import { printDryRun, type Voices } from '../terminal.js';
import { WATCH_OPTIONS, watching } from '../watch.js';

/** `seqctl alarm ...` */
export function addAlarm(program: Argv, voices: Voices, choose: Choose): void {
  program.command('alarm', 'what nodes want somebody to look at: damage, a full disk, clocks that jump, order', (group) =>
    group
      .options(CONNECTION_OPTIONS)
      .demandCommand(1, needOf('alarm'))
      .command(
        'list',
        'the alarms of every node; exit code 4 when there are any',
        (leaf) =>
          asLeaf(leaf)
            .options(WATCH_OPTIONS)
            .example('$0 alarm list', 'CORRUPT, NOSPACE, CLOCK_JUMP and ORDER, each with what happened')
            .epilogue('A node remembers its alarms while it runs, one of each kind; its log has every single event.'),
        (args) => choose(watching(args, voices, async (connection, shown) => alarmList(connection, shown))),
      )
      .command(
        'disarm [node]',
        'say that somebody has seen them: they are gone until they happen again',
        (leaf) =>
          asLeaf(leaf)
            .positional('node', { type: 'string', describe: 'only those of this node' })
            .option('alarm', { type: 'string', describe: 'only this one, such as CLOCK_JUMP', requiresArg: true })
            .options({ 'dry-run': DRY_RUN })
            .example('$0 alarm disarm', 'all of them, on every node')
            .example('$0 alarm disarm alloc-1 --alarm CLOCK_JUMP', 'one of one node'),
        (args) =>
          choose(async () => {
            const what = { node: args.node, alarm: args.alarm, isDryRun: args['dry-run'] };
            return alarmDisarm({ ...parseConnection(args), ...what }, voices);
          }),
      )
      .example('$0 alarm list', 'is there anything to look at?'),
  );
}

/** One line of `seqctl alarm list`. */
export interface AlarmLine {
  readonly node: string;
  /** CORRUPT, NOSPACE, CLOCK_JUMP or ORDER. */
  readonly alarm: string;
  /** By that node's clock: since it was last disarmed, and when it last happened. */
  readonly since: string;
  readonly last: string;
  readonly what: string;
}

const COLUMNS: readonly Column<AlarmLine>[] = [
  { title: 'NODE', cell: ({ node }) => node },
  { title: 'ALARM', cell: ({ alarm }) => alarm },
  { title: 'SINCE', cell: ({ since }) => since },
  { title: 'LAST', isWide: true, cell: ({ last }) => last },
  { title: 'WHAT', cell: ({ what }) => what },
];

/** `seqctl alarm list`: exit code 4 when there are alarms, 3 when there are none but nodes that could not be asked. */
export function alarmList(args: ConnectionArgs, voices: Voices): Promise<number> {
  return withNodes(args, (answers) => {
    const lines = answers.flatMap(({ status }) => (status === undefined ? [] : alarmLines(status)));
    const silent = answers.filter(({ status }) => status === undefined).map(({ address }) => address);
    print(voices.output, args.output, { kind: 'AlarmList', body: { alarms: lines, silent }, table: renderTable(COLUMNS, lines, args.output) });
    if (silent.length > 0) voices.output.talk(`no word from ${silent.join(', ')}: what is wrong there is not known here`);
    if (lines.length > 0) return EXIT.unhealthy;
    return silent.length > 0 ? EXIT.unreachable : EXIT.ok;
  });
}

/** `seqctl alarm disarm [NODE] [--alarm KIND]`: somebody has seen them; each comes back when it happens again. */
export function alarmDisarm(
  args: ConnectionArgs & { readonly node: string | undefined; readonly alarm: string | undefined; readonly isDryRun: boolean },
  voices: Voices,
): Promise<number> {
  const kind = parseAlarmKind(args.alarm ?? '');
  return withNodes(args, async (answers, pool, leftMs) => {
    const nodes = answers.flatMap(({ address, status }) => (status === undefined ? [] : [{ address, status }]));
    const meant = nodes.filter(({ status }) => args.node === undefined || status.name === args.node);
    if (meant.length === 0)
      throw new SeqError(
        'INVALID_ARGUMENT',
        `no node that answers is called ${args.node}; there are ${nodes.map(({ status }) => status.name).join(', ')}`,
      );
    const armed = meant.filter(({ status }) => status.alarms.some((alarm) => isMeant(alarm, kind)));
    const seen = armed.flatMap(({ status }) =>
      linesOf(
        status.name,
        status.alarms.filter((alarm) => isMeant(alarm, kind)),
      ),
    );
    if (args.isDryRun) {
      const words = seen.map(({ node, alarm }) => `${alarm} of ${node}`).join(', ');
      return printDryRun(voices, args, {
        command: 'alarm disarm',
        change: words === '' ? 'nothing changes: there is no such alarm' : `this disarms ${words}`,
      });
    }
    const disarmed: AlarmLine[] = [];
    for (const { address, status } of armed) {
      const { alarms } = await pool.to(address).call(Admin.disarmAlarms, { kind: kind ?? '' }, { timeoutMs: leftMs() });
      disarmed.push(...linesOf(status.name, alarms));
    }
    print(voices.output, args.output, { kind: 'AlarmsDisarmed', body: { alarms: disarmed }, table: renderTable(COLUMNS, disarmed, args.output) });
    if (meant.some(({ status }) => quarantineOf(status) !== undefined))
      voices.output.talk("a quarantined store stays one until 'seqctl member replace NAME' has put its data aside");
    return EXIT.ok;
  });
}

/** Everything that a node wants to be looked at, a quarantine included. Pure. */
export function alarmLines(status: GetStatusResponse): AlarmLine[] {
  const quarantine = quarantineOf(status);
  const since = quarantine === undefined ? '' : isoTime(Number(quarantine.sinceUnixMs));
  const quarantined =
    quarantine === undefined ? [] : [{ node: status.name, alarm: 'CORRUPT', since, last: since, what: `quarantined: ${quarantine.reason}` }];
  return [...quarantined, ...linesOf(status.name, status.alarms)];
}

function linesOf(node: string, alarms: readonly Alarm[]): AlarmLine[] {
  return alarms.map(({ kind, what, sinceUnixMs, lastUnixMs }) => ({
    node,
    alarm: kind,
    since: isoTime(Number(sinceUnixMs)),
    last: isoTime(Number(lastUnixMs)),
    what,
  }));
}

function isMeant(alarm: Alarm, kind: AlarmKind | undefined): boolean {
  return kind === undefined || alarm.kind === kind;
}

function quarantineOf({ role }: GetStatusResponse) {
  return role?.$case === 'store' ? role.value.quarantine : undefined;
}

async function withNodes(
  args: ConnectionArgs,
  work: (answers: readonly NodeAnswer[], pool: ChannelPool, leftMs: () => number) => number | Promise<number>,
): Promise<number> {
  quietGrpc();
  await knock(args, systemClock);
  const leftMs = budgetOf(args.timeoutMs, systemClock);
  const pool = new ChannelPool({ clock: systemClock, wire: wireOf(args) });
  try {
    const { answers } = requireTold(await inspectCluster(args.endpoints, { pool, clock: systemClock, timeoutMs: args.timeoutMs }));
    return await work(answers, pool, leftMs);
  } finally {
    pool.close();
  }
}
