import type { Argv } from 'yargs';
import { SeqError } from '../../base/errors.js';
import { EXIT } from '../../daemon/exit.js';
import { sectionCountOf } from '../../model/geometry.js';
import { parseAllocId } from '../../model/ids.js';
import { showVersion } from '../../model/version.js';
import { geometryFromWire } from '../../rpc/codec/model.js';
import { type ListSectionsResponse, PlacementServiceService as Placement, type PlannedMove } from '../../rpc/gen/seqsvr/v1/placement.js';
import { asLeaf, type Choose, needOf } from '../command-tree.js';
import {
  type ConnectionArgs,
  type ConnectionFlags,
  DRY_RUN,
  parseConnection,
  REASON,
  WAIT,
  WAIT_DEFAULT,
  WAITING_OPTIONS,
  YES,
} from '../connection.js';
import { print, renderTable, runText } from '../output.js';
import { MOVE_COLUMNS, moveLine, type MoveLine, parseSectionRun, progressOf, SECTION_COLUMNS, sectionLine } from '../placement-rows.js';
import { type MemberSession, reasonFor, withMembers } from '../session.js';
import type { StoreFinder } from '../store-finder.js';
import { confirm, printDryRun, type Voices } from '../terminal.js';
import { WATCH_OPTIONS, watching } from '../watch.js';

const PLAN = { type: 'boolean', alias: 'dry-run', default: false, describe: 'only show what would be moved' } as const;

type Add = (group: Argv<ConnectionFlags>, voices: Voices, choose: Choose) => void;

/** `seqctl section ...` */
export function addSection(program: Argv, voices: Voices, choose: Choose): void {
  program.command('section', 'see and move sections: runs of neighbouring uids that one AllocSvr serves', (command) => {
    const group = command.options(WAITING_OPTIONS).demandCommand(1, needOf('section'));
    for (const add of [addList, addShow, addMove, addRebalance, addPins]) add(group, voices, choose);
    return group.example('$0 section list', 'who serves what, and how far each has got');
  });
}

const addList: Add = (group, voices, choose) => {
  group.command(
    'list',
    'every section, neighbours with the same numbers in one line',
    (leaf) =>
      asLeaf(leaf)
        .options(WATCH_OPTIONS)
        .option('alloc', { type: 'string', describe: 'only those of this AllocSvr', requiresArg: true })
        .example('$0 section list --alloc alloc-1', 'what alloc-1 serves'),
    (args) => choose(watching(args, voices, async (connection, shown) => sectionList({ ...connection, alloc: args.alloc }, shown))),
  );
};

const addShow: Add = (group, voices, choose) => {
  group.command(
    'show <id>',
    'one section: owner, epoch, max_seq and the numbers that are left',
    (leaf) =>
      asLeaf(leaf)
        .options(WATCH_OPTIONS)
        .positional('id', { type: 'string', demandOption: true, describe: 'counted from 0; route show has the uids of each' })
        .example('$0 section show 42 -o json', 'for a program; 64-bit values are text'),
    (args) => choose(watching(args, voices, async (connection, shown) => sectionShow({ ...connection, section: args.id }, shown))),
  );
};

const addMove: Add = (group, voices, choose) => {
  group.command(
    'move <sections>',
    'let another AllocSvr serve them, with their exact counters and without a failed call',
    (leaf) =>
      asLeaf(leaf)
        .positional('sections', { type: 'string', demandOption: true, describe: 'ID or FIRST..LAST' })
        .option('to', { type: 'string', demandOption: true, describe: 'the AllocSvr that is to have them', requiresArg: true })
        .options({ plan: PLAN, wait: WAIT, yes: YES, reason: REASON })
        .example('$0 section move 42 --to alloc-2 --plan', 'shows what it would do')
        .example('$0 section move 0..99 --to alloc-2 --yes', 'in a script; waits until alloc-2 has them'),
    (args) =>
      choose(async () => {
        const options = { ...parseConnection(args, args.wait ? WAIT_DEFAULT : undefined), sections: args.sections, to: args.to };
        const how = { isPlan: args.plan, isConfirmed: args.yes, waits: args.wait, reason: args.reason };
        return sectionMove({ ...options, ...how }, voices);
      }),
  );
};

const addRebalance: Add = (group, voices, choose) => {
  group.command(
    'rebalance',
    'spread the sections evenly now, however little is out of it; as many as may be on their way at once',
    (leaf) =>
      asLeaf(leaf)
        .options({ plan: PLAN, wait: WAIT, yes: YES, reason: REASON })
        .example('$0 section rebalance --plan', 'shows what it would move')
        .example('$0 section rebalance', 'shows it, and asks'),
    (args) =>
      choose(async () => {
        const how = { isPlan: args.plan, isConfirmed: args.yes, waits: args.wait, reason: args.reason };
        return sectionRebalance({ ...parseConnection(args, args.wait ? WAIT_DEFAULT : undefined), ...how }, voices);
      }),
  );
};

const addPins: Add = (group, voices, choose) => {
  for (const [verb, summary, example] of [
    ['pin', 'keep them with whoever has them: balancing leaves them alone, takeovers and drains do not', 'first section move them, then pin them'],
    ['unpin', 'let balancing move them again', 'what is out of balance is moved when all is quiet'],
  ] as const) {
    group.command(
      `${verb} <sections>`,
      summary,
      (leaf) =>
        asLeaf(leaf)
          .positional('sections', { type: 'string', demandOption: true, describe: 'ID or FIRST..LAST' })
          .options({ 'dry-run': DRY_RUN, reason: REASON })
          .example(`$0 section ${verb} 42`, example),
      (args) =>
        choose(async () => {
          const how = { sections: args.sections, isPinned: verb === 'pin', isDryRun: args['dry-run'], reason: args.reason };
          return sectionPin({ ...parseConnection(args), ...how }, voices);
        }),
    );
  }
};

/** Between two looks at sections on their way, in ms: a move takes a few commits. */
const LOOK_EVERY_MS = 50;

/** What a command that moves sections is told. */
export interface MoveArgs extends ConnectionArgs {
  /** Only show what would be moved. */
  readonly isPlan: boolean;
  readonly isConfirmed: boolean;
  readonly waits: boolean;
  readonly reason: string;
}

/** `seqctl section list [--alloc A]`: as the leader has them. */
export function sectionList(args: ConnectionArgs & { readonly alloc: string | undefined }, voices: Voices): Promise<number> {
  const allocId = args.alloc === undefined ? '' : parseAllocId(args.alloc);
  return withMembers(args, voices, async ({ finder }) => {
    const { version, geometry, lines } = seen(await listSections(finder, allocId));
    const head = `routing version ${showVersion(version)}\n\n`;
    print(voices.output, args.output, {
      kind: 'SectionList',
      body: { version, geometry, sections: lines },
      table: head + renderTable(SECTION_COLUMNS, lines, args.output),
    });
    return EXIT.ok;
  });
}

/** `seqctl section show ID`. */
export function sectionShow(args: ConnectionArgs & { readonly section: string }, voices: Voices): Promise<number> {
  const { firstSection: id, sectionCount } = parseSectionRun(args.section);
  if (sectionCount !== 1) throw new SeqError('INVALID_ARGUMENT', `section show takes one section, got ${args.section}`);
  return withMembers(args, voices, async ({ finder }) => {
    const { geometry, lines, sections } = seen(await listSections(finder, ''));
    const at = lines.findIndex(({ firstSection, lastSection }) => firstSection <= id && id <= lastSection);
    const run = sections[at];
    if (run === undefined)
      throw new SeqError('INVALID_ARGUMENT', `section ${id} is not one of this set, which has 0..${sectionCountOf(geometry) - 1}`);
    const line = sectionLine({ ...run, firstSection: id, sectionCount: 1 }, geometry);
    print(voices.output, args.output, { kind: 'Section', body: { section: line }, table: renderTable(SECTION_COLUMNS, [line], args.output) });
    return EXIT.ok;
  });
}

/** `seqctl section move ID[..ID] --to ALLOC`: shows what it is about to do, and waits until it is done. */
export function sectionMove(args: MoveArgs & { readonly sections: string; readonly to: string }, voices: Voices): Promise<number> {
  const request = { ...parseSectionRun(args.sections), toAllocId: parseAllocId(args.to), reason: args.reason };
  return withMembers(args, voices, (session) =>
    plannedMoves(session, voices, {
      args,
      word: request.toAllocId,
      nothing: `nothing to move: ${request.toAllocId} has all of them`,
      ask: (isDryRun) => session.finder.callLeader((channel, options) => channel.call(Placement.moveSections, { ...request, isDryRun }, options)),
    }),
  );
}

/** `seqctl section rebalance`: as many as may be on their way at once; the arbiter goes on with the rest by itself. */
export function sectionRebalance(args: MoveArgs, voices: Voices): Promise<number> {
  return withMembers(args, voices, (session) =>
    plannedMoves(session, voices, {
      args,
      word: 'rebalance',
      nothing: 'nothing to move: the sections are spread evenly',
      ask: (isDryRun) =>
        session.finder.callLeader((channel, options) => channel.call(Placement.rebalance, { isDryRun, reason: args.reason }, options)),
    }),
  );
}

interface Moving {
  readonly args: MoveArgs;
  /** To be typed back. */
  readonly word: string;
  /** What to say when there is nothing to do. */
  readonly nothing: string;
  readonly ask: (isDryRun: boolean) => Promise<{ readonly moves: readonly PlannedMove[] }>;
}

/** Shows what the arbiter would do, asks, lets it be done, and waits until the sections are where they were to go. */
async function plannedMoves(session: MemberSession, voices: Voices, { args, word, nothing, ask }: Moving): Promise<number> {
  const planned = (await ask(true)).moves.map(moveLine);
  if (args.isPlan || planned.length === 0) {
    if (planned.length === 0) voices.output.talk(nothing);
    return printMoves(voices, args, { state: args.isPlan ? 'planned' : 'done', moves: planned });
  }
  const count = planned.reduce((sum, { sectionCount }) => sum + sectionCount, 0);
  if (!args.isConfirmed) voices.output.talk(renderTable(MOVE_COLUMNS, planned).trimEnd());
  const consequence = `this moves ${count} sections with their counters: no call fails, no number is skipped`;
  await confirm({ consequence, word, isConfirmed: args.isConfirmed, flag: '--yes' }, voices);
  const moves = (await ask(false)).moves.map(moveLine);
  if (args.waits) await untilMoved(session, moves);
  return printMoves(voices, args, { state: args.waits ? 'done' : 'begun', moves });
}

function printMoves(
  { output }: Voices,
  args: MoveArgs,
  body: { readonly state: 'planned' | 'begun' | 'done'; readonly moves: readonly MoveLine[] },
): number {
  print(output, args.output, { kind: 'SectionMoves', body, table: renderTable(MOVE_COLUMNS, body.moves, args.output) });
  return EXIT.ok;
}

/** Throws UNAVAILABLE when moves were called off, TIMEOUT when they take longer than the command may. */
async function untilMoved(session: MemberSession, moves: readonly MoveLine[]): Promise<void> {
  let failure: string | undefined;
  const look = async (): Promise<string | undefined> => {
    const { total, done, underWay } = progressOf(moves, (await listSections(session.finder, '')).sections);
    if (done === total) return undefined;
    const word = `${done} of ${total} sections have moved`;
    if (done + underWay === total) return word;
    failure = `${word}; ${total - done - underWay} were called off, or given to somebody else: 'seqctl arbiter history' says why`;
    return undefined;
  };
  await session.untilSeen('moving the sections', look, LOOK_EVERY_MS);
  if (failure !== undefined) throw new SeqError('UNAVAILABLE', failure, { definite: true });
}

function listSections(finder: StoreFinder, allocId: string): Promise<ListSectionsResponse> {
  return finder.callLeader((channel, options) => channel.call(Placement.listSections, { allocId }, options));
}

function seen({ sections, version, geometry }: ListSectionsResponse) {
  if (version === undefined) throw new SeqError('PROTOCOL', 'a list of sections without a version');
  const cut = geometryFromWire(geometry);
  return { version, geometry: cut, sections, lines: sections.map((section) => sectionLine(section, cut)) };
}

/** `seqctl section pin ID[..ID]` and `section unpin`: committed, so that it outlives leaders and restarts. */
export function sectionPin(
  args: ConnectionArgs & { readonly sections: string; readonly isPinned: boolean; readonly isDryRun: boolean; readonly reason: string },
  voices: Voices,
): Promise<number> {
  const { firstSection, sectionCount } = parseSectionRun(args.sections);
  const lastSection = firstSection + sectionCount - 1;
  const [verb, effect] = args.isPinned
    ? ['pin', 'balancing leaves them where they are; takeovers, drains and section move do not']
    : ['unpin', 'balancing may move them again'];
  const sections = runText(firstSection, lastSection);
  return withMembers(args, voices, async ({ finder }) => {
    if (args.isDryRun) return printDryRun(voices, args, { command: `section ${verb}`, change: `${verb}s ${sections}: ${effect}` });
    const request = { firstSection, sectionCount, isOver: !args.isPinned, reason: reasonFor(`${verb} ${sections}`, args.reason) };
    const { changedCount } = await finder.callLeader((channel, options) => channel.call(Placement.pinSections, request, options));
    const word = changedCount === 0 ? 'as before' : `${changedCount} changed`;
    print(voices.output, args.output, {
      kind: 'SectionsPinned',
      body: { firstSection, lastSection, isPinned: args.isPinned, changedCount },
      table: `sections ${sections} are ${args.isPinned ? 'pinned' : 'not pinned'}, ${word}: ${effect}\n`,
    });
    return EXIT.ok;
  });
}
