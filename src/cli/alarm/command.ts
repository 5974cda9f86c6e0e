import { budgetOf, isoTime, systemClock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { type AlarmKind, parseAlarmKind } from '../../model/alarms.ts';
import type { ChannelPool } from '../../rpc/client/channel-pool.ts';
import { AdminServiceService as Admin, type Alarm, type GetStatusResponse } from '../../rpc/gen/seqsvr/v1/admin.ts';
import { gatewayAlarmsOf, type NodeAnswer } from '../../admin/cluster-health.ts';
import { defineCommand, defineNoun } from '../command.ts';
import { CONNECTION_OPTIONS, type ConnectionArgs, DRY_RUN, parseConnection } from '../connect/connection.ts';
import { withSession } from '../connect/session.ts';
import { print } from '../print/output.ts';
import { type TableColumn, renderTable } from '../print/table.ts';
import { printDryRun, type Streams } from '../print/terminal.ts';
import { WATCH_OPTIONS, watching } from '../connect/watch.ts';

/** `seqctl alarm ...` */
export const alarmCommand = defineNoun({
  options: CONNECTION_OPTIONS,
  examples: { '$0 alarm list': 'List active alarms' },
  seeAlso: ['cluster status', 'endpoint hash', 'doctor'],
  commands: [
    defineCommand({
      usage: 'list',
      summary: 'List the alarms of all nodes (exit code 4 if there are any)',
      options: WATCH_OPTIONS,
      examples: { '$0 alarm list': 'Show alarms such as CORRUPT, NOSPACE and CERTIFICATE with their causes' },
      epilogue: 'A node keeps one alarm of each kind until it restarts. Its log records every occurrence.',
      run: (args, streams) => watching(args, streams, alarmList),
    }),
    defineCommand({
      usage: 'disarm [node]',
      summary: 'Clear alarms until they occur again',
      positionals: { node: { type: 'string', describe: 'Only disarm the alarms of this node' } },
      options: {
        alarm: {
          type: 'string',
          describe: 'Only disarm alarms of this kind, such as CLOCK_JUMP',
          requiresArg: true,
        },
        'dry-run': DRY_RUN,
      },
      examples: {
        '$0 alarm disarm': 'Disarm all alarms on all nodes',
        '$0 alarm disarm alloc-1 --alarm CLOCK_JUMP': 'Disarm one alarm on one node',
      },
      isChange: true,
      completes: 'nodes',
      run(args, streams) {
        const what = { node: args.node, alarm: args.alarm, isDryRun: args['dry-run'] };
        return alarmDisarm({ ...parseConnection(args), ...what }, streams);
      },
    }),
  ],
});

/** One row of `seqctl alarm list`. */
interface AlarmRow {
  readonly node: string;
  /** One of ALARM_KINDS, or a kind of a later release. */
  readonly alarm: string;
  /** The first occurrence since the alarm was last disarmed, by the node's clock. `last` is the latest. */
  readonly since: string;
  readonly last: string;
  readonly what: string;
}

const COLUMNS: readonly TableColumn<AlarmRow>[] = [
  { title: 'NODE', cell: ({ node }) => node },
  { title: 'ALARM', cell: ({ alarm }) => alarm },
  { title: 'SINCE', cell: ({ since }) => since },
  { title: 'LAST', isWide: true, cell: ({ last }) => last },
  { title: 'WHAT', cell: ({ what }) => what },
];

/** `seqctl alarm list`. Exits with 4 for any alarm, otherwise with 3 if a node did not respond. */
function alarmList(args: ConnectionArgs, streams: Streams): Promise<number> {
  return withNodes(args, (answers) => {
    const rows = answers.flatMap(({ status }) => (status === undefined ? [] : alarmRows(status)));
    rows.push(...gatewayAlarmsOf(answers).flatMap((alarm) => rowsOf(alarm.name, [alarm])));
    const silent = answers.filter(({ status }) => status === undefined).map(({ address }) => address);
    print(streams.output, args.output, {
      kind: 'AlarmList',
      body: { alarms: rows, silent },
      table: renderTable(COLUMNS, rows, args.output),
    });
    if (silent.length > 0) streams.output.talk(`no response from ${silent.join(', ')}; their alarms are unknown`);
    if (rows.length > 0) return EXIT.unhealthy;
    return silent.length > 0 ? EXIT.unreachable : EXIT.ok;
  });
}

/** `seqctl alarm disarm [NODE] [--alarm KIND]`. An alarm fires again when its cause recurs. */
function alarmDisarm(
  args: ConnectionArgs & {
    readonly node: string | undefined;
    readonly alarm: string | undefined;
    readonly isDryRun: boolean;
  },
  streams: Streams,
): Promise<number> {
  const kind = parseAlarmKind(args.alarm ?? '');
  return withNodes(args, async (answers, pool, leftMs) => {
    const nodes = answers.flatMap(({ address, status }) => (status === undefined ? [] : [{ address, status }]));
    const selected = nodes.filter(({ status }) => args.node === undefined || status.name === args.node);
    if (selected.length === 0)
      throw new SeqError(
        'INVALID_ARGUMENT',
        `no responding node is named ${args.node}; there are ${nodes.map(({ status }) => status.name).join(', ')}`,
      );
    const armed = selected.filter(({ status }) => status.alarms.some((alarm) => matchesKind(alarm, kind)));
    const matching = armed.flatMap(({ status }) =>
      rowsOf(
        status.name,
        status.alarms.filter((alarm) => matchesKind(alarm, kind)),
      ),
    );
    if (args.isDryRun) {
      const list = matching.map(({ node, alarm }) => `${alarm} of ${node}`).join(', ');
      return printDryRun(streams, args, {
        command: 'alarm disarm',
        change: list === '' ? 'nothing changes: there is no such alarm' : `this disarms ${list}`,
      });
    }
    const disarmed: AlarmRow[] = [];
    for (const { address, status } of armed) {
      const { alarms } = await pool.to(address).call(Admin.disarmAlarms, { kind: kind ?? '' }, { timeoutMs: leftMs() });
      disarmed.push(...rowsOf(status.name, alarms));
    }
    print(streams.output, args.output, {
      kind: 'AlarmsDisarmed',
      body: { alarms: disarmed },
      table: renderTable(COLUMNS, disarmed, args.output),
    });
    if (selected.some(({ status }) => quarantineOf(status) !== undefined))
      streams.output.talk("a store stays quarantined until 'seqctl member replace NAME' moves its data aside");
    return EXIT.ok;
  });
}

/** Lists a node's alarms. A quarantine counts as CORRUPT. */
export function alarmRows(status: GetStatusResponse): AlarmRow[] {
  const quarantine = quarantineOf(status);
  const since = quarantine === undefined ? '' : isoTime(Number(quarantine.sinceUnixMs));
  const quarantined =
    quarantine === undefined
      ? []
      : [{ node: status.name, alarm: 'CORRUPT', since, last: since, what: `quarantined: ${quarantine.reason}` }];
  return [...quarantined, ...rowsOf(status.name, status.alarms)];
}

function rowsOf(node: string, alarms: readonly Alarm[]): AlarmRow[] {
  return alarms.map(({ kind, what, sinceUnixMs, lastUnixMs }) => ({
    node,
    alarm: kind,
    since: isoTime(Number(sinceUnixMs)),
    last: isoTime(Number(lastUnixMs)),
    what,
  }));
}

function matchesKind(alarm: Alarm, kind: AlarmKind | undefined): boolean {
  return kind === undefined || alarm.kind === kind;
}

function quarantineOf({ role }: GetStatusResponse) {
  return role?.$case === 'store' ? role.value.quarantine : undefined;
}

async function withNodes(
  args: ConnectionArgs,
  work: (answers: readonly NodeAnswer[], pool: ChannelPool, leftMs: () => number) => number | Promise<number>,
): Promise<number> {
  return withSession(args, async (session) => {
    const leftMs = budgetOf(args.timeoutMs, systemClock);
    const { answers } = await session.inspect();
    return work(answers, session.pool, leftMs);
  });
}
