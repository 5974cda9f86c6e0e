import type { Argv } from 'yargs';
import { isoTime } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import { EXIT } from '../../daemon/exit.js';
import { showVersion } from '../../model/version.js';
import { leaseTermsFromWire, policyFromWire } from '../../rpc/codec/model.js';
import type { Version } from '../../rpc/gen/seqsvr/v1/common.js';
import type { AuditRecord } from '../../rpc/gen/seqsvr/v1/log.js';
import { PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.js';
import { asLeaf, type Choose, needOf } from '../command-tree.js';
import { CONNECTION_OPTIONS, type ConnectionArgs, DRY_RUN, parseConnection, parseWhole, REASON, YES } from '../connection.js';
import { type Column, print, renderTable } from '../output.js';
import { ALLOC_COLUMNS, allocLine, leaseText, MOVE_COLUMNS, moveLine, policyText } from '../placement-rows.js';
import { askArbiter, reasonFor, setPolicy, withMembers } from '../session.js';
import { confirm, printDryRun, type Voices } from '../terminal.js';
import { WATCH_OPTIONS, watching } from '../watch.js';

const HISTORY_LIMIT = '50';

/** `seqctl arbiter ...` */
export function addArbiter(program: Argv, voices: Voices, choose: Choose): void {
  program.command('arbiter', 'see and hold who decides where sections are: a role of the leader', (command) =>
    command
      .options(CONNECTION_OPTIONS)
      .demandCommand(1, needOf('arbiter'))
      .command(
        'status',
        'what it sees, what holds it back, and what it would do now',
        (leaf) => asLeaf(leaf).options(WATCH_OPTIONS).example('$0 arbiter status', 'why nothing is moved, for example'),
        (args) => choose(watching(args, voices, async (connection, shown) => arbiterStatus(connection, shown))),
      )
      .command(
        'history',
        'the last decisions with their reasons, oldest first',
        (leaf) =>
          asLeaf(leaf)
            .options(WATCH_OPTIONS)
            .option('limit', { type: 'string', default: HISTORY_LIMIT, describe: 'how many, at most 500', requiresArg: true })
            .example('$0 arbiter history --limit 10', 'what was done last, when and why'),
        (args) =>
          choose(
            watching(args, voices, async (connection, shown) => {
              const options = { ...connection, limit: parseWhole('--limit', args.limit) };
              return arbiterHistory(options, shown);
            }),
          ),
      )
      .command(
        'pause',
        'decide nothing any more, takeovers included, until it is resumed',
        (leaf) =>
          asLeaf(leaf)
            .options({ yes: YES, reason: REASON, 'dry-run': DRY_RUN })
            .example("$0 arbiter pause --reason 'network maintenance'", 'the sections of an AllocSvr that dies meanwhile are served by nobody'),
        (args) =>
          choose(async () =>
            arbiterPause({ ...parseConnection(args), isPaused: true, reason: args.reason, isDryRun: args['dry-run'], isConfirmed: args.yes }, voices),
          ),
      )
      .command(
        'resume',
        'decide again',
        (leaf) => asLeaf(leaf).options({ reason: REASON, 'dry-run': DRY_RUN }).example('$0 arbiter resume', 'what is to be done is done at once'),
        (args) =>
          choose(async () =>
            arbiterPause({ ...parseConnection(args), isPaused: false, reason: args.reason, isDryRun: args['dry-run'], isConfirmed: true }, voices),
          ),
      )
      .example('$0 arbiter history', 'every decision is an entry of the log, with its reason'),
  );
}

/** One decision: one line of `seqctl arbiter history`. */
export interface HistoryLine {
  readonly number: bigint;
  /** By the wall clock of whoever proposed it. */
  readonly time: string;
  readonly term: bigint;
  readonly kind: string;
  readonly sections: number;
  readonly version: Version;
  readonly reason: string;
}

const HISTORY_COLUMNS: readonly Column<HistoryLine>[] = [
  { title: 'NUMBER', isWide: true, cell: ({ number }) => String(number) },
  { title: 'TIME', cell: ({ time }) => time },
  { title: 'TERM', cell: ({ term }) => String(term) },
  { title: 'KIND', cell: ({ kind }) => kind },
  { title: 'SECTIONS', cell: ({ sections }) => (sections === 0 ? '' : String(sections)) },
  { title: 'VERSION', cell: ({ version }) => showVersion(version) },
  { title: 'REASON', cell: ({ reason }) => reason },
];

/** `seqctl arbiter status`: what the leader sees, and what it would do now. */
export function arbiterStatus(args: ConnectionArgs, voices: Voices): Promise<number> {
  return withMembers(args, voices, async ({ finder }) => {
    const answer = await askArbiter(finder);
    const { term, heldBackBy, unassignedCount, movingCount } = answer;
    const policy = policyFromWire(answer.policy);
    const lease = { ...leaseTermsFromWire(answer.lease), waitMs: answer.lease?.waitMs ?? 0 };
    const plan = answer.plan.map(moveLine);
    const allocs = answer.allocs.map(allocLine);
    const facts = [
      `term ${term}: ${heldBackBy === '' ? 'nothing holds it back' : `HELD BACK: ${heldBackBy}`}`,
      `${unassignedCount} sections without an owner, ${movingCount} on their way`,
      policyText(policy),
      leaseText(lease),
      '',
    ];
    const next = plan.length === 0 ? '' : `\nit would now do:\n${renderTable(MOVE_COLUMNS, plan, args.output)}`;
    const body = { term, heldBackBy, unassignedCount, movingCount, policy, lease, plan, allocs };
    print(voices.output, args.output, {
      kind: 'ArbiterStatus',
      body,
      table: `${facts.join('\n')}\n${renderTable(ALLOC_COLUMNS, allocs, args.output)}${next}`,
    });
    return EXIT.ok;
  });
}

/** `seqctl arbiter history`: the last decisions, oldest first. */
export function arbiterHistory(args: ConnectionArgs & { readonly limit: number }, voices: Voices): Promise<number> {
  if (args.limit < 1) throw new SeqError('INVALID_ARGUMENT', `--limit must be at least 1, got ${args.limit}`);
  return withMembers(args, voices, async ({ finder }) => {
    const { records } = await finder.callLeader((channel, options) => channel.call(Placement.getHistory, { limit: args.limit }, options));
    const lines = records.map(historyLine);
    print(voices.output, args.output, { kind: 'ArbiterHistory', body: { records: lines }, table: renderTable(HISTORY_COLUMNS, lines, args.output) });
    return EXIT.ok;
  });
}

/** `seqctl arbiter pause` and `resume`. */
export function arbiterPause(
  args: ConnectionArgs & { readonly isPaused: boolean; readonly reason: string; readonly isDryRun: boolean; readonly isConfirmed: boolean },
  voices: Voices,
): Promise<number> {
  return withMembers(args, voices, async ({ finder }) => {
    const before = policyFromWire((await askArbiter(finder)).policy);
    const isNews = before.isPaused !== args.isPaused;
    if (args.isDryRun) {
      const [command, effect] = args.isPaused
        ? ['arbiter pause', 'nothing is given away any more, not even the sections of an AllocSvr that dies']
        : ['arbiter resume', 'what is to be done is done at once'];
      return printDryRun(voices, args, {
        command,
        change: isNews ? effect : `nothing changes: it is ${args.isPaused ? 'paused' : 'not paused'} already`,
      });
    }
    if (args.isPaused && isNews) {
      const consequence = 'while the arbiter is paused nothing is given away: when an AllocSvr dies, nobody serves its sections';
      await confirm({ consequence, word: 'pause', isConfirmed: args.isConfirmed, flag: '--yes' }, voices);
    }
    const policy = isNews
      ? await setPolicy(finder, { ...before, isPaused: args.isPaused }, reasonFor(args.isPaused ? 'pause' : 'resume', args.reason))
      : before;
    if (policy.isPaused)
      voices.output.talk("while it is paused nothing is given away, not even the sections of an AllocSvr that dies; 'seqctl arbiter resume' ends it");
    const word = policy.isPaused ? 'paused' : 'not paused';
    print(voices.output, args.output, { kind: 'Policy', body: { policy }, table: `the arbiter is ${word}${isNews ? '' : ', as before'}\n` });
    return EXIT.ok;
  });
}

export function historyLine({ number, atUnixMs, term, kind, sectionCount, version, reason }: AuditRecord): HistoryLine {
  if (version === undefined) throw new SeqError('PROTOCOL', `decision ${number} without a version`);
  return { number, time: isoTime(Number(atUnixMs)), term, kind, sections: sectionCount, version, reason };
}
