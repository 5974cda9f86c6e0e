import type { Argv } from 'yargs';
import { isoTime, systemClock } from '../../base/clock.js';
import { messageOf, SeqError, show } from '../../base/errors.js';
import { EXIT } from '../../daemon/exit.js';
import { contains, locate } from '../../model/geometry.js';
import { parseUid, type Uid } from '../../model/ids.js';
import { type RouteLine, routeLinesOf, type RoutingTable } from '../../model/routing.js';
import { setOf } from '../../model/sets.js';
import { showVersion } from '../../model/version.js';
import { ChannelPool } from '../../rpc/client/channel-pool.js';
import { versionToWire } from '../../rpc/codec/model.js';
import type { Version } from '../../rpc/gen/seqsvr/v1/common.js';
import {
  type GetArbiterResponse,
  type ListSectionsResponse,
  PlacementServiceService as Placement,
  type RouteChange,
  type RouteStep,
} from '../../rpc/gen/seqsvr/v1/placement.js';
import { quietGrpc } from '../../rpc/server/server.js';
import { asLeaf, type Choose, needOf } from '../command-tree.js';
import { budgetOf, CONNECTION_OPTIONS, type ConnectionArgs, parseConnection, parseWhole } from '../connection.js';
import { wireOf } from '../dial.js';
import { fetchTable, knock } from '../inspect.js';
import { type Column, type Output, print, renderTable, runText } from '../output.js';
import { allocLine, type AllocLine, sectionLine, type SectionLine } from '../placement-rows.js';
import { askArbiter, withMembers } from '../session.js';
import { StoreFinder } from '../store-finder.js';
import type { Voices } from '../terminal.js';
import { WATCH_OPTIONS, watching } from '../watch.js';
import { mapOf } from './set.js';

const COLUMNS: readonly Column<RouteLine>[] = [
  { title: 'SECTIONS', cell: ({ firstSection, lastSection }) => `${firstSection}..${lastSection}` },
  { title: 'COUNT', isWide: true, cell: ({ firstSection, lastSection }) => String(lastSection - firstSection + 1) },
  { title: 'UIDS', cell: ({ firstUid, lastUid }) => `${firstUid}..${lastUid}` },
  { title: 'ALLOC', cell: ({ alloc }) => alloc },
  { title: 'ADDRESS', cell: ({ address }) => address },
  { title: 'EPOCH', cell: ({ epoch }) => String(epoch) },
];

/** `seqctl route show`. */
export async function routeShow(args: ConnectionArgs, output: Output): Promise<number> {
  quietGrpc();
  await knock(args, systemClock);
  const pool = new ChannelPool({ clock: systemClock, wire: wireOf(args) });
  try {
    const table = await fetchTable(args.endpoints, { pool, clock: systemClock, timeoutMs: args.timeoutMs });
    const routes = routeLinesOf(table);
    const { version, geometry, stores, allocs } = table;
    print(output, args.output, {
      kind: 'RoutingTable',
      body: { version: versionToWire(version), geometry, stores, allocs, routes },
      table: `routing version ${showVersion(version)}\n\n${renderTable(COLUMNS, routes, args.output)}`,
    });
    return EXIT.ok;
  } finally {
    pool.close();
  }
}

/** The leader's part may take so long, in ms: the table says most without it. */
const LEADER_LIMIT_MS = 2_000;

/** What the leader of the stores adds to a routing table. */
export interface LeaderWord {
  /** The section alone, with its window. */
  readonly section: SectionLine;
  /** Its owner as the leader hears it. Absent: it has none. */
  readonly owner: AllocLine | undefined;
  /** Why the arbiter gives nothing away now; '' when nothing holds it back. */
  readonly heldBackBy: string;
}

/** Who serves a uid, and why. */
export interface Explanation {
  readonly uid: Uid;
  readonly section: number;
  readonly slot: number;
  readonly firstUid: bigint;
  readonly lastUid: bigint;
  /** By the table of the endpoint; '' while nobody owns it. */
  readonly alloc: string;
  readonly address: string;
  readonly epoch: bigint;
  readonly routingVersion: Version;
  /** Absent: no leader could be asked. */
  readonly leader: LeaderWord | undefined;
  /** Why not. '' when it was asked. */
  readonly leaderError: string;
}

/** `seqctl route explain UID`. Also without a leader, with less to say. Throws INVALID_ARGUMENT for a uid of another set, naming it. */
export async function routeExplain(args: ConnectionArgs & { readonly uid: string }, voices: Voices): Promise<number> {
  const uid = parseUid(args.uid);
  quietGrpc();
  await knock(args, systemClock);
  const pool = new ChannelPool({ clock: systemClock, wire: wireOf(args) });
  try {
    const { endpoints, timeoutMs } = args;
    const leftMs = budgetOf(timeoutMs, systemClock);
    const table = await fetchTable(endpoints, { pool, clock: systemClock, timeoutMs });
    const finder = new StoreFinder({ endpoints, pool, clock: systemClock, timeoutMs: Math.min(leftMs(), LEADER_LIMIT_MS) });
    if (!contains(table.geometry, uid)) await refuseForeign(finder, uid);
    const explanation = { ...byTable(table, uid), ...(await askLeader(finder, locate(table.geometry, uid).section, table)) };
    print(voices.output, args.output, { kind: 'RouteExplanation', body: explanation, table: explainText(explanation) });
    return EXIT.ok;
  } finally {
    pool.close();
  }
}

/** What the table alone says. Pure. */
export function byTable(table: RoutingTable, uid: Uid): Omit<Explanation, 'leader' | 'leaderError'> {
  const { section, slot } = locate(table.geometry, uid);
  const route = routeLinesOf(table).find(({ firstSection, lastSection }) => firstSection <= section && section <= lastSection);
  if (route === undefined) throw new SeqError('PROTOCOL', `a routing table without section ${section}`);
  const size = BigInt(table.geometry.uidsPerSection);
  const firstUid = table.geometry.firstUid + BigInt(section) * size;
  const end = firstUid + size - 1n;
  const lastUid = end < table.geometry.lastUid ? end : table.geometry.lastUid;
  const { alloc, address, epoch } = route;
  return { uid, section, slot, firstUid, lastUid, alloc, address, epoch, routingVersion: versionToWire(table.version) };
}

/** Sentences, one a line. Pure. */
export function explainText(explanation: Explanation): string {
  const { uid, section, slot, firstUid, lastUid, alloc, address, epoch, routingVersion, leader, leaderError } = explanation;
  const lines = [
    `uid ${uid} is slot ${slot} of section ${section} (uids ${firstUid}..${lastUid})`,
    alloc === ''
      ? `nobody serves it, by routing version ${showVersion(routingVersion)}`
      : `${alloc} at ${address} serves it in epoch ${epoch}, by routing version ${showVersion(routingVersion)}`,
  ];
  if (leader === undefined) lines.push(`no leader could be asked for more: ${leaderError}`);
  else lines.push(...leaderLines(leader, explanation));
  return `${lines.join('\n')}\n`;
}

function leaderLines({ section, owner, heldBackBy }: LeaderWord, { alloc }: Explanation): string[] {
  const { base, maxSeq, headroom, next } = section;
  const lines = [
    `its numbers of this epoch lie above ${base}; up to ${maxSeq} may be handed out before the next raise, ${headroom} are left after that`,
  ];
  if (section.alloc !== alloc) {
    lines.push(`the leader has a newer table: ${section.alloc === '' ? 'nobody' : section.alloc} owns the section, in epoch ${section.epoch}`);
  }
  if (owner === undefined) {
    lines.push(heldBackBy === '' ? 'the arbiter is about to give it away' : `the arbiter does not give it away: ${heldBackBy}`);
  } else {
    const heard = owner.heardMsAgo === undefined ? 'not heard by this leader yet' : `heard ${owner.heardMsAgo}ms ago`;
    lines.push(`${owner.name} is ${owner.state}, ${heard}; nobody else may serve the section for ${owner.waitLeftMs}ms from now`);
  }
  lines.push(next === '' ? 'no move is planned' : `a planned move takes it to ${next}`);
  return lines;
}

async function askLeader(finder: StoreFinder, section: number, { geometry }: RoutingTable): Promise<Pick<Explanation, 'leader' | 'leaderError'>> {
  try {
    const sections = await finder.callLeader((channel, options) => channel.call(Placement.listSections, { allocId: '' }, options));
    return { leader: leaderWord(section, { sections, arbiter: await askArbiter(finder), geometry }), leaderError: '' };
  } catch (error) {
    if (!SeqError.is(error)) throw error;
    return { leader: undefined, leaderError: messageOf(error) };
  }
}

function leaderWord(
  id: number,
  { sections, arbiter, geometry }: { sections: ListSectionsResponse; arbiter: GetArbiterResponse; geometry: RoutingTable['geometry'] },
): LeaderWord {
  const run = sections.sections.find(({ firstSection, sectionCount }) => firstSection <= id && id < firstSection + sectionCount);
  if (run === undefined) throw new SeqError('PROTOCOL', `a list of sections without section ${id}`);
  const section = sectionLine({ ...run, firstSection: id, sectionCount: 1 }, geometry);
  const owner = arbiter.allocs.find((alloc) => alloc.id === run.allocId);
  return { section, owner: owner === undefined ? undefined : allocLine(owner), heldBackBy: arbiter.heldBackBy };
}

/** Says which set a uid belongs to, when that is known. Returns when it is not: then the geometry's own message is the best there is. */
async function refuseForeign(finder: StoreFinder, uid: Uid): Promise<void> {
  const set = await mapOf(finder).then(
    (map) => setOf(map, uid),
    (error: unknown) => {
      if (!SeqError.is(error)) throw error;
      return undefined;
    },
  );
  if (set !== undefined) {
    throw new SeqError('INVALID_ARGUMENT', `uid ${uid} belongs to set ${set.name}: ask there, with --endpoints ${set.seeds.join(',')}`);
  }
}

interface StepLine {
  readonly version: Version;
  /** By the clock of the store that leads. */
  readonly time: string;
  /** That have another owner or epoch by it. */
  readonly sections: number;
  readonly reason: string;
}

const STEP_COLUMNS: readonly Column<StepLine>[] = [
  { title: 'VERSION', cell: ({ version }) => showVersion(version) },
  { title: 'TIME', cell: ({ time }) => time },
  { title: 'SECTIONS', cell: ({ sections }) => (sections === 0 ? '' : String(sections)) },
  { title: 'REASON', cell: ({ reason }) => reason },
];

interface ChangeLine {
  readonly firstSection: number;
  readonly lastSection: number;
  /** '' while nobody served them. */
  readonly from: string;
  readonly fromEpoch: bigint;
  readonly to: string;
  readonly toEpoch: bigint;
}

const CHANGE_COLUMNS: readonly Column<ChangeLine>[] = [
  { title: 'SECTIONS', cell: ({ firstSection, lastSection }) => runText(firstSection, lastSection) },
  { title: 'COUNT', isWide: true, cell: ({ firstSection, lastSection }) => String(lastSection - firstSection + 1) },
  { title: 'FROM', cell: ({ from }) => from },
  { title: 'EPOCH', cell: ({ fromEpoch }) => String(fromEpoch) },
  { title: 'TO', cell: ({ to }) => to },
  { title: 'EPOCH', cell: ({ toEpoch }) => String(toEpoch) },
];

/** `seqctl route history`: the last versions of the routing table, oldest first. */
export function routeHistory(args: ConnectionArgs & { readonly limit: number }, voices: Voices): Promise<number> {
  if (args.limit < 1) throw new SeqError('INVALID_ARGUMENT', `--limit must be at least 1, got ${args.limit}`);
  return withMembers(args, voices, async ({ finder }) => {
    const { steps } = await finder.callLeader((channel, options) => channel.call(Placement.getRouteHistory, { limit: args.limit }, options));
    const lines = steps.map(stepLine);
    print(voices.output, args.output, { kind: 'RouteHistory', body: { steps: lines }, table: renderTable(STEP_COLUMNS, lines, args.output) });
    if (lines.length === 0) voices.output.talk('the table has not changed since the process of the leading store started');
    return EXIT.ok;
  });
}

/** `seqctl route diff V1 V2`: who lost what to whom between two versions. */
export function routeDiff(args: ConnectionArgs & { readonly from: string; readonly to: string }, voices: Voices): Promise<number> {
  const request = { from: versionFrom(args.from), to: versionFrom(args.to) };
  return withMembers(args, voices, async ({ finder }) => {
    const { changes } = await finder.callLeader((channel, options) => channel.call(Placement.diffRoutes, request, options));
    const lines = changes.map(changeLine);
    print(voices.output, args.output, { kind: 'RouteDiff', body: { changes: lines }, table: renderTable(CHANGE_COLUMNS, lines, args.output) });
    if (lines.length === 0) voices.output.talk('no section changed hands between them');
    return EXIT.ok;
  });
}

/** `G.V` as it is shown, or `V` of the present generation. Throws INVALID_ARGUMENT with the value and the rule. */
export function versionFrom(text: string): { readonly generation: bigint; readonly value: bigint } {
  const match = /^(?:(\d{1,15})\.)?(\d{1,15})$/.exec(text);
  if (match === null)
    throw new SeqError('INVALID_ARGUMENT', `a version is GENERATION.NUMBER or NUMBER, as route history shows it, got ${show(text)}`);
  return { generation: BigInt(match[1] ?? 0), value: BigInt(match[2] ?? 0) };
}

function stepLine({ version, atUnixMs, sectionCount, reason }: RouteStep): StepLine {
  if (version === undefined) throw new SeqError('PROTOCOL', 'a step of the routing table without a version');
  return { version, time: isoTime(Number(atUnixMs)), sections: sectionCount, reason };
}

function changeLine({ firstSection, sectionCount, fromAllocId, fromEpoch, toAllocId, toEpoch }: RouteChange): ChangeLine {
  return { firstSection, lastSection: firstSection + sectionCount - 1, from: fromAllocId, fromEpoch, to: toAllocId, toEpoch };
}

/** `seqctl route ...` */
export function addRoute(program: Argv, voices: Voices, choose: Choose): void {
  program.command('route', 'look at the routing table', (group) =>
    group
      .options(CONNECTION_OPTIONS)
      .demandCommand(1, needOf('route'))
      .command(
        'show',
        'which AllocSvr serves which uids',
        (leaf) => asLeaf(leaf).options(WATCH_OPTIONS).example('$0 route show --endpoints 10.0.0.7:7070', 'the table as that node has it'),
        (args) => choose(watching(args, voices, async (connection, shown) => routeShow(connection, shown.output))),
      )
      .command(
        'history',
        'the last versions of the table, each with what it changed and why, oldest first',
        (leaf) =>
          asLeaf(leaf)
            .options(WATCH_OPTIONS)
            .option('limit', { type: 'string', default: '50', describe: 'how many, at most 1000', requiresArg: true })
            .example('$0 route history --limit 10', 'the leading store remembers them while its process runs'),
        (args) =>
          choose(
            watching(args, voices, async (connection, shown) => {
              const options = { ...connection, limit: parseWhole('--limit', args.limit) };
              return routeHistory(options, shown);
            }),
          ),
      )
      .command(
        'diff <v1> <v2>',
        'which sections changed hands between two versions of the table',
        (leaf) =>
          asLeaf(leaf)
            .positional('v1', { type: 'string', demandOption: true, describe: 'the older version, as route history shows it' })
            .positional('v2', { type: 'string', demandOption: true, describe: 'the newer one' })
            .example('$0 route diff 12 15', 'who lost what to whom'),
        (args) => choose(async () => routeDiff({ ...parseConnection(args), from: args.v1, to: args.v2 }, voices)),
      )
      .command(
        'explain <uid>',
        'who serves a uid, and why: its section, epoch and window, the lease of its owner, what is planned',
        (leaf) =>
          asLeaf(leaf)
            .positional('uid', { type: 'string', demandOption: true, describe: 'the user key' })
            .example('$0 route explain 42', 'why a call for uid 42 goes where it goes, or waits'),
        (args) => choose(async () => routeExplain({ ...parseConnection(args), uid: args.uid }, voices)),
      )
      .example('$0 route show', 'one line for neighbouring sections of one owner'),
  );
}
