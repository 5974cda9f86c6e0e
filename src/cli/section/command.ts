import { SeqError } from '../../base/errors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { reasonFor } from '../../model/audit-reason.ts';
import { parseAllocId } from '../../model/ids.ts';
import { showVersion } from '../../model/version.ts';
import { geometryFromWire } from '../../rpc/codec/model.ts';
import {
  type ListSectionsResponse,
  PlacementServiceService as Placement,
  type PlannedMove,
} from '../../rpc/gen/seqsvr/v1/placement.ts';
import { defineCommand, defineNoun } from '../command.ts';
import {
  type ConnectionArgs,
  DRY_RUN,
  parseConnection,
  REASON,
  WAIT,
  WAIT_DEFAULT,
  WAITING_OPTIONS,
  YES,
} from '../connect/connection.ts';
import { print, rangeText } from '../print/output.ts';
import { renderTable } from '../print/table.ts';
import {
  allSectionsOf,
  MOVE_COLUMNS,
  moveRow,
  type MoveRow,
  parseSectionRange,
  progressOf,
  SECTION_COLUMNS,
  sectionRow,
} from '../print/placement-rows.ts';
import { fetchSections, type ClusterSession, withSession } from '../connect/session.ts';
import { confirm, printDryRun, type Streams } from '../print/terminal.ts';
import { WATCH_OPTIONS, watching } from '../connect/watch.ts';

const PLAN = {
  type: 'boolean',
  alias: 'dry-run',
  default: false,
  describe: 'Show the moves without making them',
} as const;

/** Short, because a move takes only a few commits. */
const POLL_EVERY_MS = 50;
/** Moves count as cancelled once no section has been moving for this long. The arbiter pauses for at most 1 s. */
const STALLED_AFTER_MS = 3_000;

const SECTIONS = { type: 'string', demandOption: true, describe: 'Section ID or range FIRST..LAST' } as const;

/** `seqctl section ...` */
export const sectionCommand = defineNoun({
  options: WAITING_OPTIONS,
  examples: { '$0 section list': 'List sections with their owners and windows' },
  lookAt: 'section list',
  seeAlso: ['alloc list', 'route show', 'arbiter history'],
  absent: {
    split: "the section size is fixed when the cluster is created; use 'seqctl section move' to spread the load",
  },
  commands: [
    defineCommand({
      usage: 'list',
      summary: 'List all sections, merging adjacent ones with equal values',
      options: {
        ...WATCH_OPTIONS,
        alloc: { type: 'string', describe: 'Only list the sections of this AllocSvr', requiresArg: true },
      },
      examples: { '$0 section list --alloc alloc-1': 'List the sections of alloc-1' },
      hasIds: true,
      run: (args, streams) =>
        watching(args, streams, async (connection, buffered) =>
          sectionList({ ...connection, alloc: args.alloc }, buffered),
        ),
    }),
    defineCommand({
      usage: 'show <id>',
      summary: 'Show the owner, epoch, ceiling (max_seq) and headroom of a section',
      positionals: {
        id: {
          type: 'string',
          demandOption: true,
          describe: "Section ID, starting at 0 (see 'route show')",
        },
      },
      options: WATCH_OPTIONS,
      examples: { '$0 section show 42 -o json': 'Print section 42 as JSON (64-bit values are strings)' },
      run: (args, streams) =>
        watching(args, streams, async (connection, buffered) =>
          sectionShow({ ...connection, section: args.id }, buffered),
        ),
    }),
    defineCommand({
      usage: 'move <sections>',
      summary: 'Move sections and their exact counters to another AllocSvr without failing any calls',
      positionals: { sections: SECTIONS },
      options: {
        to: { type: 'string', demandOption: true, describe: 'Target AllocSvr', requiresArg: true },
        plan: PLAN,
        wait: WAIT,
        yes: YES,
        reason: REASON,
      },
      examples: {
        '$0 section move 42 --to alloc-2 --plan': 'Preview a move',
        '$0 section move 0..99 --to alloc-2 --yes': 'Move 100 sections without confirmation, and wait',
      },
      isChange: true,
      run(args, streams) {
        const options = {
          ...parseConnection(args, args.wait ? WAIT_DEFAULT : undefined),
          sections: args.sections,
          to: args.to,
        };
        const how = { isPlan: args.plan, isConfirmed: args.yes, waits: args.wait, reason: args.reason };
        return sectionMove({ ...options, ...how }, streams);
      },
    }),
    defineCommand({
      usage: 'rebalance',
      summary: 'Spread sections evenly now, even for a small imbalance, up to the limit on concurrent moves',
      options: { plan: PLAN, wait: WAIT, yes: YES, reason: REASON },
      examples: {
        '$0 section rebalance --plan': 'Preview the moves',
        '$0 section rebalance': 'Rebalance after confirmation',
      },
      isChange: true,
      run(args, streams) {
        const how = { isPlan: args.plan, isConfirmed: args.yes, waits: args.wait, reason: args.reason };
        return sectionRebalance({ ...parseConnection(args, args.wait ? WAIT_DEFAULT : undefined), ...how }, streams);
      },
    }),
    defineCommand({
      usage: 'pin <sections>',
      summary: 'Exclude sections from rebalancing; failovers and drains still move them',
      positionals: { sections: SECTIONS },
      options: { 'dry-run': DRY_RUN, reason: REASON },
      examples: { '$0 section pin 42': 'Keep section 42 on its current AllocSvr' },
      isChange: true,
      run(args, streams) {
        const how = { sections: args.sections, isPinned: true, isDryRun: args['dry-run'], reason: args.reason };
        return sectionPin({ ...parseConnection(args), ...how }, streams);
      },
    }),
    defineCommand({
      usage: 'unpin <sections>',
      summary: 'Include sections in rebalancing again',
      positionals: { sections: SECTIONS },
      options: { 'dry-run': DRY_RUN, reason: REASON },
      examples: { '$0 section unpin 42': 'Allow the arbiter to rebalance section 42' },
      isChange: true,
      run(args, streams) {
        const how = { sections: args.sections, isPinned: false, isDryRun: args['dry-run'], reason: args.reason };
        return sectionPin({ ...parseConnection(args), ...how }, streams);
      },
    }),
  ],
});

/** The arguments shared by `section move` and `section rebalance`. */
interface MoveArgs extends ConnectionArgs {
  /** Only show what would be moved. */
  readonly isPlan: boolean;
  readonly isConfirmed: boolean;
  readonly waits: boolean;
  readonly reason: string;
}

/** `seqctl section list [--alloc A]` prints the leader's view of the sections. */
function sectionList(args: ConnectionArgs & { readonly alloc: string | undefined }, streams: Streams): Promise<number> {
  const allocId = args.alloc === undefined ? '' : parseAllocId(args.alloc);
  return withSession(args, async ({ finder }) => {
    const { version, geometry, rows } = decodeSections(await fetchSections(finder, allocId));
    const sections = rows.filter(({ firstUid }) => firstUid !== undefined);
    const keySections = rows.slice(sections.length);
    const head = `routing version ${showVersion(version)}\n\n`;
    print(streams.output, args.output, {
      kind: 'SectionList',
      body: { version, geometry, sections, ...(keySections.length === 0 ? {} : { keySections }) },
      table: head + renderTable(SECTION_COLUMNS, rows, args.output),
    });
    return EXIT.ok;
  });
}

/** `seqctl section show ID`. */
function sectionShow(args: ConnectionArgs & { readonly section: string }, streams: Streams): Promise<number> {
  const { firstSection: id, sectionCount } = parseSectionRange(args.section);
  if (sectionCount !== 1)
    throw new SeqError('INVALID_ARGUMENT', `section show must be given one section, got ${args.section}`);
  return withSession(args, async ({ finder }) => {
    const { geometry, rows, sections } = decodeSections(await fetchSections(finder));
    const at = rows.findIndex(({ firstSection, lastSection }) => firstSection <= id && id <= lastSection);
    const range = sections[at];
    if (range === undefined)
      throw new SeqError(
        'INVALID_ARGUMENT',
        `section ${id} is not one of this set, which has 0..${rows.at(-1)?.lastSection}`,
      );
    const row = sectionRow({ ...range, firstSection: id, sectionCount: 1 }, geometry);
    print(streams.output, args.output, {
      kind: 'Section',
      body: { section: row },
      table: renderTable(SECTION_COLUMNS, [row], args.output),
    });
    return EXIT.ok;
  });
}

/** `seqctl section move ID[..ID] --to ALLOC` */
function sectionMove(
  args: MoveArgs & { readonly sections: string; readonly to: string },
  streams: Streams,
): Promise<number> {
  const request = { ...parseSectionRange(args.sections), toAllocId: parseAllocId(args.to), reason: args.reason };
  return withSession(args, (session) =>
    runMoves(session, streams, {
      args,
      word: request.toAllocId,
      emptyMessage: `nothing to move: ${request.toAllocId} has all of them`,
      send: (isDryRun) =>
        session.finder.callLeader((channel, options) =>
          channel.call(Placement.moveSections, { ...request, isDryRun }, options),
        ),
    }),
  );
}

/** `seqctl section rebalance` starts as many moves as the policy allows at once. The arbiter makes the rest later. */
function sectionRebalance(args: MoveArgs, streams: Streams): Promise<number> {
  return withSession(args, (session) =>
    runMoves(session, streams, {
      args,
      word: 'rebalance',
      emptyMessage: 'nothing to move: the sections are spread evenly',
      send: (isDryRun) =>
        session.finder.callLeader((channel, options) =>
          channel.call(Placement.rebalance, { isDryRun, reason: args.reason }, options),
        ),
    }),
  );
}

interface MoveOptions {
  readonly args: MoveArgs;
  /** The word that the user must type to confirm. */
  readonly word: string;
  /** The message to print if there is nothing to move. */
  readonly emptyMessage: string;
  readonly send: (isDryRun: boolean) => Promise<{ readonly moves: readonly PlannedMove[] }>;
}

/** Shows the plan, asks for confirmation, starts the moves and waits for them to complete. */
async function runMoves(
  session: ClusterSession,
  streams: Streams,
  { args, word, emptyMessage, send }: MoveOptions,
): Promise<number> {
  const planned = (await send(true)).moves.map(moveRow);
  if (args.isPlan || planned.length === 0) {
    if (planned.length === 0) streams.output.talk(emptyMessage);
    return printMoves(streams, args, { state: args.isPlan ? 'planned' : 'done', moves: planned });
  }
  const count = planned.reduce((sum, { sectionCount }) => sum + sectionCount, 0);
  if (!args.isConfirmed) streams.output.talk(renderTable(MOVE_COLUMNS, planned).trimEnd());
  const consequence = `this moves ${count} sections with their counters: no call fails, no number is skipped`;
  await confirm({ consequence, word, isConfirmed: args.isConfirmed, flag: '--yes' }, streams);
  const moves = (await send(false)).moves.map(moveRow);
  if (args.waits) await untilMoved(session, moves);
  return printMoves(streams, args, { state: args.waits ? 'done' : 'begun', moves });
}

function printMoves(
  { output }: Streams,
  args: MoveArgs,
  body: { readonly state: 'planned' | 'begun' | 'done'; readonly moves: readonly MoveRow[] },
): number {
  print(output, args.output, { kind: 'SectionMoves', body, table: renderTable(MOVE_COLUMNS, body.moves, args.output) });
  return EXIT.ok;
}

/**
 * Waits for the moves. They run in batches, so a section that is not moving yet may only be waiting for its turn.
 * Throws UNAVAILABLE if moves were cancelled, or TIMEOUT if they outlast the command's timeout.
 */
export async function untilMoved(session: ClusterSession, moves: readonly MoveRow[]): Promise<void> {
  let failure: string | undefined;
  let lastActive = { done: 0, leftMs: session.finder.leftMs };
  const poll = async (): Promise<string | undefined> => {
    const sections = allSectionsOf(await fetchSections(session.finder));
    const { total, done, inFlight } = progressOf(moves, sections);
    if (done === total) return undefined;
    const word = `${done} of ${total} sections have moved`;
    const { leftMs } = session.finder;
    if (done !== lastActive.done || sections.some(({ nextAllocId }) => nextAllocId !== ''))
      lastActive = { done, leftMs };
    if (lastActive.leftMs - leftMs < STALLED_AFTER_MS) return `${word}, ${inFlight} are moving`;
    failure = `${word}; ${total - done} were cancelled or assigned elsewhere; see 'seqctl arbiter history'`;
    return undefined;
  };
  await session.pollUntil('moving the sections', poll, POLL_EVERY_MS);
  if (failure !== undefined) throw new SeqError('UNAVAILABLE', failure, { definite: true });
}

function decodeSections(response: ListSectionsResponse) {
  const { version, geometry } = response;
  const sections = allSectionsOf(response);
  if (version === undefined) throw new SeqError('PROTOCOL', 'a list of sections without a version');
  const decoded = geometryFromWire(geometry);
  return { version, geometry: decoded, sections, rows: sections.map((section) => sectionRow(section, decoded)) };
}

/** `seqctl section pin ID[..ID]` and `section unpin`. Pins are replicated, so they survive elections and restarts. */
function sectionPin(
  args: ConnectionArgs & {
    readonly sections: string;
    readonly isPinned: boolean;
    readonly isDryRun: boolean;
    readonly reason: string;
  },
  streams: Streams,
): Promise<number> {
  const { firstSection, sectionCount } = parseSectionRange(args.sections);
  const lastSection = firstSection + sectionCount - 1;
  const [verb, effect] = args.isPinned
    ? ['pin', 'balancing leaves them where they are; takeovers, drains and section move do not']
    : ['unpin', 'balancing may move them again'];
  const sections = rangeText(firstSection, lastSection);
  return withSession(args, async ({ finder }) => {
    if (args.isDryRun)
      return printDryRun(streams, args, { command: `section ${verb}`, change: `${verb}s ${sections}: ${effect}` });
    const request = {
      firstSection,
      sectionCount,
      isOver: !args.isPinned,
      reason: reasonFor(`${verb} ${sections}`, args.reason),
    };
    const { changedCount } = await finder.callLeader((channel, options) =>
      channel.call(Placement.pinSections, request, options),
    );
    const word = changedCount === 0 ? 'as before' : `${changedCount} changed`;
    print(streams.output, args.output, {
      kind: 'SectionsPinned',
      body: { firstSection, lastSection, isPinned: args.isPinned, changedCount },
      table: `sections ${sections} are ${args.isPinned ? 'pinned' : 'not pinned'}, ${word}: ${effect}\n`,
    });
    return EXIT.ok;
  });
}
