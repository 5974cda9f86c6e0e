import { hostname } from 'node:os';
import { isoTime } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { POLICY_ACTIONS, reasonFor } from '../../model/audit-reason.ts';
import { showVersion } from '../../model/version.ts';
import { leaseTermsFromWire, policyFromWire } from '../../rpc/codec/model.ts';
import type { Version } from '../../rpc/gen/seqsvr/v1/common.ts';
import type { AuditRecord } from '../../rpc/gen/seqsvr/v1/log.ts';
import { PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.ts';
import { defineCommand, defineNoun } from '../command.ts';
import {
  CONNECTION_OPTIONS,
  type ConnectionArgs,
  DRY_RUN,
  parseConnection,
  parseInteger,
  REASON,
  YES,
} from '../connect/connection.ts';
import { print } from '../print/output.ts';
import { type TableColumn, renderTable } from '../print/table.ts';
import { ALLOC_COLUMNS, allocRow, leaseText, MOVE_COLUMNS, moveRow, policyText } from '../print/placement-rows.ts';
import { fetchArbiter, setPolicy, withSession } from '../connect/session.ts';
import { confirm, printDryRun, type Streams } from '../print/terminal.ts';
import { WATCH_OPTIONS, watching } from '../connect/watch.ts';

const HISTORY_LIMIT = '50';
/** The longest reason that a store accepts. */
const REASON_MAX = 200;

/** `seqctl arbiter ...` */
export const arbiterCommand = defineNoun({
  options: CONNECTION_OPTIONS,
  examples: { '$0 arbiter history': 'List recent decisions' },
  lookAt: 'arbiter status',
  seeAlso: ['policy show', 'lease show', 'section list'],
  commands: [
    defineCommand({
      usage: 'status',
      summary: 'Show the state of the arbiter, what blocks it, and its planned moves',
      options: WATCH_OPTIONS,
      examples: { '$0 arbiter status': 'Find out why no sections are moving' },
      run: (args, streams) => watching(args, streams, arbiterStatus),
    }),
    defineCommand({
      usage: 'history',
      summary: 'List recent decisions and their reasons, oldest first',
      options: {
        ...WATCH_OPTIONS,
        limit: {
          type: 'string',
          default: HISTORY_LIMIT,
          describe: 'Number of decisions to show (at most 500)',
          requiresArg: true,
        },
      },
      examples: { '$0 arbiter history --limit 10': 'Show the last 10 decisions' },
      run: (args, streams) =>
        watching(args, streams, async (connection, buffered) => {
          const options = { ...connection, limit: parseInteger('--limit', args.limit) };
          return arbiterHistory(options, buffered);
        }),
    }),
    defineCommand({
      usage: 'pause',
      summary: 'Stop all automatic section moves, including failover',
      options: { yes: YES, reason: REASON, 'dry-run': DRY_RUN },
      examples: {
        "$0 arbiter pause --reason 'network maintenance'":
          'Pause the arbiter; sections of a failed AllocSvr stay unavailable',
      },
      isChange: true,
      run: (args, streams) =>
        arbiterPause(
          {
            ...parseConnection(args),
            isPaused: true,
            reason: args.reason,
            isDryRun: args['dry-run'],
            isConfirmed: args.yes,
          },
          streams,
        ),
    }),
    defineCommand({
      usage: 'resume',
      summary: 'Resume automatic section moves',
      options: { reason: REASON, 'dry-run': DRY_RUN },
      examples: { '$0 arbiter resume': 'Resume the arbiter; pending moves start immediately' },
      isChange: true,
      run: (args, streams) =>
        arbiterPause(
          {
            ...parseConnection(args),
            isPaused: false,
            reason: args.reason,
            isDryRun: args['dry-run'],
            isConfirmed: true,
          },
          streams,
        ),
    }),
  ],
});

/** One decision in `seqctl arbiter history`. */
interface HistoryRow {
  readonly number: bigint;
  /** The proposer's wall clock time. */
  readonly time: string;
  readonly term: bigint;
  readonly kind: string;
  readonly sections: number;
  readonly version: Version;
  readonly reason: string;
}

const HISTORY_COLUMNS: readonly TableColumn<HistoryRow>[] = [
  { title: 'NUMBER', isWide: true, cell: ({ number }) => String(number) },
  { title: 'TIME', cell: ({ time }) => time },
  { title: 'TERM', cell: ({ term }) => String(term) },
  { title: 'KIND', cell: ({ kind }) => kind },
  { title: 'SECTIONS', cell: ({ sections }) => (sections === 0 ? '' : String(sections)) },
  { title: 'VERSION', cell: ({ version }) => showVersion(version) },
  { title: 'REASON', cell: ({ reason }) => reason },
];

/** `seqctl arbiter status` prints the leader's view and its current plan. */
function arbiterStatus(args: ConnectionArgs, streams: Streams): Promise<number> {
  return withSession(args, async ({ finder }) => {
    const answer = await fetchArbiter(finder);
    const { term, heldBackBy, unassignedCount, expiredCount, movingCount } = answer;
    const policy = policyFromWire(answer.policy);
    const lease = { ...leaseTermsFromWire(answer.lease), waitMs: answer.lease?.waitMs ?? 0 };
    const plan = answer.plan.map(moveRow);
    const allocs = answer.allocs.map(allocRow);
    const facts = [
      `term ${term}: ${heldBackBy === '' ? 'nothing holds it back' : `HELD BACK: ${heldBackBy}`}`,
      `${unassignedCount} sections without an owner, ${movingCount} on their way`,
      ...(expiredCount ? [`${expiredCount} sections are not served: their owner's lease has expired`] : []),
      policyText(policy),
      leaseText(lease),
      '',
    ];
    const next = plan.length === 0 ? '' : `\nplanned moves:\n${renderTable(MOVE_COLUMNS, plan, args.output)}`;
    const body = { term, heldBackBy, unassignedCount, expiredCount, movingCount, policy, lease, plan, allocs };
    print(streams.output, args.output, {
      kind: 'ArbiterStatus',
      body,
      table: `${facts.join('\n')}\n${renderTable(ALLOC_COLUMNS, allocs, args.output)}${next}`,
    });
    if (policy.isPaused)
      streams.output.talk("'seqctl arbiter resume' ends the pause; 'seqctl cluster status' shows its reason");
    else if (heldBackBy !== '')
      streams.output.talk(
        "start the silent AllocSvrs, or run 'seqctl alloc remove NAME' for each that is permanently gone",
      );
    return EXIT.ok;
  });
}

/** `seqctl arbiter history` prints recent decisions, oldest first. */
function arbiterHistory(args: ConnectionArgs & { readonly limit: number }, streams: Streams): Promise<number> {
  if (args.limit < 1) throw new SeqError('INVALID_ARGUMENT', `--limit must be at least 1, got ${args.limit}`);
  return withSession(args, async ({ finder }) => {
    const { records } = await finder.callLeader((channel, options) =>
      channel.call(Placement.getHistory, { limit: args.limit }, options),
    );
    const rows = records.map(historyRow);
    print(streams.output, args.output, {
      kind: 'ArbiterHistory',
      body: { records: rows },
      table: renderTable(HISTORY_COLUMNS, rows, args.output),
    });
    return EXIT.ok;
  });
}

/** `seqctl arbiter pause` and `resume`. */
function arbiterPause(
  args: ConnectionArgs & {
    readonly isPaused: boolean;
    readonly reason: string;
    readonly isDryRun: boolean;
    readonly isConfirmed: boolean;
  },
  streams: Streams,
): Promise<number> {
  return withSession(args, async ({ finder }) => {
    const before = policyFromWire((await fetchArbiter(finder)).policy);
    const isChange = before.isPaused !== args.isPaused;
    if (args.isDryRun) {
      const [command, effect] = args.isPaused
        ? ['arbiter pause', 'no sections are reassigned, not even those of a failed AllocSvr']
        : ['arbiter resume', 'pending moves start immediately'];
      return printDryRun(streams, args, {
        command,
        change: isChange ? effect : `nothing changes: it is ${args.isPaused ? 'paused' : 'not paused'} already`,
      });
    }
    if (args.isPaused && isChange) {
      const consequence = 'a paused arbiter reassigns nothing: if an AllocSvr fails, its sections stay unavailable';
      await confirm({ consequence, word: 'pause', isConfirmed: args.isConfirmed, flag: '--yes' }, streams);
    }
    const policy = isChange
      ? await setPolicy(
          finder,
          { ...before, isPaused: args.isPaused },
          args.isPaused
            ? signed(reasonFor(POLICY_ACTIONS.pause, args.reason))
            : reasonFor(POLICY_ACTIONS.resume, args.reason),
        )
      : before;
    if (policy.isPaused)
      streams.output.talk(
        "no sections are reassigned, not even those of a failed AllocSvr, until 'seqctl arbiter resume'",
      );
    const word = policy.isPaused ? 'paused' : isChange ? 'resumed' : 'not paused';
    print(streams.output, args.output, {
      kind: 'Policy',
      body: { policy },
      table: `the arbiter is ${word}${isChange ? '' : ', as before'}\n`,
    });
    return EXIT.ok;
  });
}

/**
 * Appends the operator's login and machine, so that colleagues know whom to ask. It is a hint, not an authentication.
 */
function signed(reason: string): string {
  const { SUDO_USER, USER, USERNAME } = process.env;
  const text = `${reason}, by ${SUDO_USER ?? USER ?? USERNAME ?? 'unknown'}@${hostname()}`;
  return text.length <= REASON_MAX ? text : reason;
}

export function historyRow({ number, atUnixMs, term, kind, sectionCount, version, reason }: AuditRecord): HistoryRow {
  if (version === undefined) throw new SeqError('PROTOCOL', `decision ${number} without a version`);
  return { number, time: isoTime(Number(atUnixMs)), term, kind, sections: sectionCount, version, reason };
}
