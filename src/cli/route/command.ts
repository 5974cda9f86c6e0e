import { budgetOf, isoTime, systemClock } from '../../base/clock.ts';
import { messageOf, SeqError, show } from '../../base/errors.ts';
import { quote } from '../../base/quote.ts';
import { EXIT } from '../../daemon/exit.ts';
import { contains, locate } from '../../model/geometry.ts';
import type { Uid } from '../../model/ids.ts';
import { encodeKey, locateKey, servedKeySlotsOf } from '../../model/keys.ts';
import {
  type KeyRouteRow,
  keyRouteRowsOf,
  type RouteRow,
  routeRowsOf,
  RoutingIndex,
  type RoutingTable,
} from '../../model/routing.ts';
import { keySetOf, setOf } from '../../model/sets.ts';
import { showVersion } from '../../model/version.ts';
import { versionToWire } from '../../rpc/codec/model.ts';
import type { Version } from '../../rpc/gen/seqsvr/v1/common.ts';
import {
  type GetArbiterResponse,
  type ListSectionsResponse,
  PlacementServiceService as Placement,
  type RouteChange,
  type RouteStep,
} from '../../rpc/gen/seqsvr/v1/placement.ts';
import { fetchTable } from '../../admin/cluster-search.ts';
import { defineCommand, defineNoun } from '../command.ts';
import {
  CONNECTION_OPTIONS,
  type ConnectionArgs,
  COUNTER_OPTIONS,
  parseConnection,
  parseCounterArgs,
  parseInteger,
  type CounterName,
} from '../connect/connection.ts';
import {
  withSession,
  type ClusterSession,
  counterOf,
  fetchArbiter,
  fetchSections,
  fetchSetMap,
} from '../connect/session.ts';
import { type Output, print, rangeText } from '../print/output.ts';
import { type TableColumn, renderTable } from '../print/table.ts';
import {
  allocRow,
  type AllocRow,
  allSectionsOf,
  ceilingIn,
  sectionRow,
  type SectionRow,
  uidsText,
} from '../print/placement-rows.ts';
import type { StoreFinder } from '../../admin/store-finder.ts';
import type { Streams } from '../print/terminal.ts';
import { WATCH_OPTIONS, watching } from '../connect/watch.ts';

/** How long `route explain` waits for the leader. The routing table alone provides most of the answer. */
const LEADER_LIMIT_MS = 2_000;

/** `seqctl route ...` */
export const routeCommand = defineNoun({
  options: CONNECTION_OPTIONS,
  examples: { '$0 route show': 'Show the routing table, one row per range of sections' },
  seeAlso: ['section list', 'set list'],
  commands: [
    defineCommand({
      usage: 'show',
      summary: 'Show which AllocSvr serves which uids',
      options: WATCH_OPTIONS,
      examples: { '$0 route show --endpoints 10.0.0.7:7070': 'Show the routing table of one node' },
      run: (args, streams) =>
        watching(args, streams, async (connection, buffered) => routeShow(connection, buffered.output)),
    }),
    defineCommand({
      usage: 'history',
      summary: 'List recent routing table versions and their reasons, oldest first',
      options: {
        ...WATCH_OPTIONS,
        limit: {
          type: 'string',
          default: '50',
          describe: 'Number of versions to show (at most 1000)',
          requiresArg: true,
        },
      },
      examples: { '$0 route history --limit 10': 'Show the last 10 versions; the leader keeps them in memory only' },
      hasIds: true,
      run: (args, streams) =>
        watching(args, streams, async (connection, buffered) => {
          const options = { ...connection, limit: parseInteger('--limit', args.limit) };
          return routeHistory(options, buffered);
        }),
    }),
    defineCommand({
      usage: 'diff <v1> <v2>',
      summary: 'Show the sections that changed owner between two versions',
      positionals: {
        v1: {
          type: 'string',
          demandOption: true,
          describe: "Older version, as shown by 'route history'",
        },
        v2: { type: 'string', demandOption: true, describe: 'Newer version' },
      },
      examples: { '$0 route diff 12 15': 'Compare versions 12 and 15' },
      run: (args, streams) => routeDiff({ ...parseConnection(args), from: args.v1, to: args.v2 }, streams),
    }),
    defineCommand({
      usage: 'explain [uid]',
      summary: 'Show the section, owner, epoch, window, lease and planned move for a uid or a key',
      positionals: { uid: { type: 'string', describe: 'User ID' } },
      options: COUNTER_OPTIONS,
      examples: {
        '$0 route explain 42': 'Explain where calls for uid 42 go, or why they wait',
        '$0 route explain --key inbox/ada': 'Show the slot of a key and where its calls go',
      },
      run: (args, streams) => routeExplain(parseCounterArgs(args), streams),
    }),
  ],
});

const COLUMNS: readonly TableColumn<KeyRouteRow & Partial<RouteRow>>[] = [
  { title: 'SECTIONS', cell: ({ firstSection, lastSection }) => `${firstSection}..${lastSection}` },
  { title: 'COUNT', isWide: true, cell: ({ firstSection, lastSection }) => String(lastSection - firstSection + 1) },
  { title: 'UIDS', cell: uidsText },
  { title: 'ALLOC', cell: ({ alloc }) => alloc },
  { title: 'ADDRESS', cell: ({ address }) => address },
  { title: 'EPOCH', cell: ({ epoch }) => String(epoch) },
];

/** `seqctl route show`. */
async function routeShow(args: ConnectionArgs, output: Output): Promise<number> {
  return withSession(args, async ({ pool }) => {
    const table = await fetchTable(args.endpoints, { ...args, pool, clock: systemClock });
    const routes = routeRowsOf(table);
    const keyRoutes = keyRouteRowsOf(table);
    const { version, geometry, stores, allocs } = table;
    print(output, args.output, {
      kind: 'RoutingTable',
      body: {
        version: versionToWire(version),
        geometry,
        stores,
        allocs,
        routes,
        ...(keyRoutes.length === 0 ? {} : { keyRoutes }),
      },
      table:
        `routing version ${showVersion(version)}\n\n` + renderTable(COLUMNS, [...routes, ...keyRoutes], args.output),
    });
    return EXIT.ok;
  });
}

/** The details that only the leader can add to the routing table. */
export interface LeaderDetails {
  /** The counter's section. Its `maxSeq` is the ceiling of this counter, which a crash would lift it to. */
  readonly section: SectionRow;
  readonly hasOwnCeiling: boolean;
  /** How many numbers a crash of the owner would skip now. Absent if the owner did not tell the current number. */
  readonly jump?: bigint | undefined;
  /** The leader's view of the owner. `undefined` if the section is unassigned. */
  readonly owner: AllocRow | undefined;
  /** Why the arbiter is blocked. Empty if it is not. */
  readonly heldBackBy: string;
}

/** The result of `seqctl route explain`. */
export interface RouteDetails {
  readonly uid: Uid;
  readonly section: number;
  readonly slot: number;
  readonly firstUid: bigint;
  readonly lastUid: bigint;
  /** The owner in the endpoint's routing table. Empty if the section is unassigned. */
  readonly alloc: string;
  readonly address: string;
  readonly epoch: bigint;
  readonly routingVersion: Version;
  /** `undefined` if the leader could not be queried. */
  readonly leader: LeaderDetails | undefined;
  /** Why the leader could not be queried. Empty on success. */
  readonly leaderError: string;
}

/** The result of `seqctl route explain --key`. */
export interface KeyExplanation extends Omit<RouteDetails, 'uid' | 'firstUid' | 'lastUid'> {
  readonly key: string;
  /** Keys with the same value share a counter. */
  readonly keySlot: number;
}

interface ExplainedCounter extends Pick<RouteDetails, 'section' | 'slot'> {
  readonly current: bigint | undefined;
}

/** How long `route explain` waits for the owner's current number. */
const OWNER_LIMIT_MS = 1_000;

type ExplainArgs = ReturnType<typeof parseCounterArgs>;

/**
 * `seqctl route explain` prints fewer details without a leader. Throws INVALID_ARGUMENT if the counter belongs to
 * another set.
 */
async function routeExplain(args: ExplainArgs, streams: Streams): Promise<number> {
  const { counter } = args;
  return withSession(args, async (session) => {
    const { endpoints, timeoutMs } = args;
    const leftMs = budgetOf(timeoutMs, systemClock);
    const table = await fetchTable(endpoints, { ...args, pool: session.pool, clock: systemClock });
    const newFinder = () => session.newFinder({ timeoutMs: Math.min(leftMs(), LEADER_LIMIT_MS) });
    const isHere =
      counter.key === undefined ? contains(table.geometry, counter.uid) : servedKeySlotsOf(table) !== undefined;
    if (!isHere) await rejectOtherSet(newFinder(), counter, table);
    const route = counter.key === undefined ? explainFromTable(table, counter.uid) : explainKey(table, counter.key);
    // Read the counter BEFORE its ceiling, so that it cannot be above it.
    const current =
      route.alloc === '' ? undefined : await fetchCurrent(session, counter, Math.min(leftMs(), OWNER_LIMIT_MS));
    const explanation = { ...route, ...(await fetchLeaderDetails(newFinder(), { ...route, current }, table)) };
    const kind = counter.key === undefined ? 'RouteExplanation' : 'KeyRouteExplanation';
    print(streams.output, args.output, { kind, body: explanation, table: explainText(explanation) });
    return EXIT.ok;
  });
}

/** Returns `undefined` if the owner does not answer or the caller may not ask it. */
async function fetchCurrent(
  session: ClusterSession,
  counter: CounterName,
  timeoutMs: number,
): Promise<bigint | undefined> {
  try {
    const leftMs = budgetOf(timeoutMs, systemClock);
    const client = await session.newClient({ timeoutMs: Math.ceil(timeoutMs) });
    return (await counterOf(client, counter).current({ timeoutMs: Math.ceil(leftMs()) })).seq;
  } catch (error) {
    if (!SeqError.is(error)) throw error;
    return undefined;
  }
}

/** Returns the part of the explanation that needs only the routing table. */
export function explainFromTable(table: RoutingTable, uid: Uid): Omit<RouteDetails, 'leader' | 'leaderError'> {
  const { section, slot } = locate(table.geometry, uid);
  const route = routeRowsOf(table).find(
    ({ firstSection, lastSection }) => firstSection <= section && section <= lastSection,
  );
  if (route === undefined) throw new SeqError('PROTOCOL', `a routing table without section ${section}`);
  const size = BigInt(table.geometry.uidsPerSection);
  const firstUid = table.geometry.firstUid + BigInt(section) * size;
  const end = firstUid + size - 1n;
  const lastUid = end < table.geometry.lastUid ? end : table.geometry.lastUid;
  const { alloc, address, epoch } = route;
  return { uid, section, slot, firstUid, lastUid, alloc, address, epoch, routingVersion: versionToWire(table.version) };
}

/** Returns the part of a key's explanation that needs only the routing table. Throws like locateKey(). */
export function explainKey(table: RoutingTable, key: string): Omit<KeyExplanation, 'leader' | 'leaderError'> {
  const location = locateKey(table, encodeKey(key));
  const { alloc, epoch } = new RoutingIndex(table).ownerOf(location.section);
  return {
    key,
    ...location,
    alloc: alloc?.id ?? '',
    address: alloc?.address ?? '',
    epoch: BigInt(epoch),
    routingVersion: versionToWire(table.version),
  };
}

export function explainText(explanation: RouteDetails | KeyExplanation): string {
  const { section, slot, alloc, address, epoch, routingVersion, leader, leaderError } = explanation;
  const lines = [
    'uid' in explanation
      ? `uid ${explanation.uid} is slot ${slot} of section ${section} (uids ${uidsText(explanation)})`
      : `key ${quote(explanation.key)} hashes to key slot ${explanation.keySlot}, ` +
        `which is slot ${slot} of section ${section}`,
    alloc === ''
      ? `nobody serves it, by routing version ${showVersion(routingVersion)}`
      : `${alloc} at ${address} serves it in epoch ${epoch}, by routing version ${showVersion(routingVersion)}`,
  ];
  if (leader === undefined) lines.push(`no leader could be asked for more: ${leaderError}`);
  else lines.push(...leaderLines(leader, explanation));
  return `${lines.join('\n')}\n`;
}

function leaderLines(
  { section, hasOwnCeiling, jump, owner, heldBackBy }: LeaderDetails,
  { alloc }: Pick<RouteDetails, 'alloc'>,
): string[] {
  const { base, maxSeq, headroom, next } = section;
  const lines = [
    `its numbers of this epoch lie above ${base}; ` +
      `up to ${maxSeq} may be allocated before the next raise, ${headroom} are left after that`,
    `a crash now would make it continue above ${maxSeq}, ` +
      `${hasOwnCeiling ? 'its own ceiling' : 'the ceiling of its section'}: ` +
      (jump === undefined ? 'its owner did not tell how far that is' : `a jump of ${jump}`),
  ];
  if (section.alloc !== alloc) {
    lines.push(
      'the leader has a newer table: ' +
        `${section.alloc === '' ? 'nobody' : section.alloc} owns the section, in epoch ${section.epoch}`,
    );
  }
  if (owner === undefined) {
    lines.push(
      heldBackBy === '' ? 'the arbiter is about to give it away' : `the arbiter does not give it away: ${heldBackBy}`,
    );
  } else {
    const renewal =
      owner.heardMsAgo === undefined
        ? 'has not renewed its lease with this leader yet'
        : `last renewed its lease ${owner.heardMsAgo}ms ago`;
    lines.push(
      `${owner.name} (${owner.state}) ${renewal}; no other node may serve the section for ${owner.waitLeftMs}ms`,
    );
  }
  lines.push(next === '' ? 'no move is planned' : `a planned move takes it to ${next}`);
  return lines;
}

async function fetchLeaderDetails(
  finder: StoreFinder,
  counter: ExplainedCounter,
  { geometry }: RoutingTable,
): Promise<Pick<RouteDetails, 'leader' | 'leaderError'>> {
  try {
    const sections = await fetchSections(finder);
    return {
      leader: leaderDetails(counter, { sections, arbiter: await fetchArbiter(finder), geometry }),
      leaderError: '',
    };
  } catch (error) {
    if (!SeqError.is(error)) throw error;
    return { leader: undefined, leaderError: messageOf(error) };
  }
}

export function leaderDetails(
  { section: id, slot, current }: ExplainedCounter,
  {
    sections,
    arbiter,
    geometry,
  }: { sections: ListSectionsResponse; arbiter: GetArbiterResponse; geometry: RoutingTable['geometry'] },
): LeaderDetails {
  const range = allSectionsOf(sections).find(
    ({ firstSection, sectionCount }) => firstSection <= id && id < firstSection + sectionCount,
  );
  if (range === undefined) throw new SeqError('PROTOCOL', `a list of sections without section ${id}`);
  const [base, maxSeq] = [range.ceilings?.sharedBase ?? range.base, ceilingIn(range, slot)];
  const section = sectionRow({ ...range, base, maxSeq, firstSection: id, sectionCount: 1 }, geometry);
  const crash = {
    hasOwnCeiling: maxSeq > ceilingIn(range, undefined),
    jump: current === undefined ? undefined : maxSeq - current,
  };
  const owner = arbiter.allocs.find((alloc) => alloc.id === range.allocId);
  return {
    section,
    ...crash,
    owner: owner === undefined ? undefined : allocRow(owner),
    heldBackBy: arbiter.heldBackBy,
  };
}

/** Throws an error that names the counter's set. It returns if no other set has it, and the lookup then fails. */
async function rejectOtherSet(
  finder: StoreFinder,
  counter: ExplainArgs['counter'],
  { clusterId }: RoutingTable,
): Promise<void> {
  const set = await fetchSetMap(finder).then(
    (map) => (counter.key === undefined ? setOf(map, counter.uid) : keySetOf(map)),
    (error: unknown) => {
      if (!SeqError.is(error)) throw error;
      return undefined;
    },
  );
  if (set !== undefined && set.clusterId !== clusterId) {
    const what = counter.key === undefined ? `uid ${counter.uid}` : 'every key';
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${what} belongs to set ${set.name}: ask there, with --endpoints ${set.seeds.join(',')}`,
    );
  }
}

interface StepRow {
  readonly version: Version;
  /** The leader's wall clock time. */
  readonly time: string;
  /** How many sections changed owner or epoch in this version. */
  readonly sections: number;
  readonly reason: string;
}

const STEP_COLUMNS: readonly TableColumn<StepRow>[] = [
  { title: 'VERSION', cell: ({ version }) => showVersion(version) },
  { title: 'TIME', cell: ({ time }) => time },
  { title: 'SECTIONS', cell: ({ sections }) => (sections === 0 ? '' : String(sections)) },
  { title: 'REASON', cell: ({ reason }) => reason },
];

interface ChangeRow {
  readonly firstSection: number;
  readonly lastSection: number;
  /** Empty if the sections were unassigned. */
  readonly from: string;
  readonly fromEpoch: bigint;
  readonly to: string;
  readonly toEpoch: bigint;
}

const CHANGE_COLUMNS: readonly TableColumn<ChangeRow>[] = [
  { title: 'SECTIONS', cell: ({ firstSection, lastSection }) => rangeText(firstSection, lastSection) },
  { title: 'COUNT', isWide: true, cell: ({ firstSection, lastSection }) => String(lastSection - firstSection + 1) },
  { title: 'FROM', cell: ({ from }) => from },
  { title: 'EPOCH', cell: ({ fromEpoch }) => String(fromEpoch) },
  { title: 'TO', cell: ({ to }) => to },
  { title: 'EPOCH', cell: ({ toEpoch }) => String(toEpoch) },
];

/** `seqctl route history` prints recent versions of the routing table, oldest first. */
function routeHistory(args: ConnectionArgs & { readonly limit: number }, streams: Streams): Promise<number> {
  if (args.limit < 1) throw new SeqError('INVALID_ARGUMENT', `--limit must be at least 1, got ${args.limit}`);
  return withSession(args, async ({ finder }) => {
    const { steps } = await finder.callLeader((channel, options) =>
      channel.call(Placement.getRouteHistory, { limit: args.limit }, options),
    );
    const lines = steps.map(stepRow);
    print(streams.output, args.output, {
      kind: 'RouteHistory',
      body: { steps: lines },
      table: renderTable(STEP_COLUMNS, lines, args.output),
    });
    if (lines.length === 0)
      streams.output.talk('the table has not changed since the process of the leading store started');
    return EXIT.ok;
  });
}

/** `seqctl route diff V1 V2` prints the ownership changes between two versions. */
function routeDiff(
  args: ConnectionArgs & { readonly from: string; readonly to: string },
  streams: Streams,
): Promise<number> {
  const request = { from: versionFrom(args.from), to: versionFrom(args.to) };
  return withSession(args, async ({ finder }) => {
    const { changes } = await finder.callLeader((channel, options) =>
      channel.call(Placement.diffRoutes, request, options),
    );
    const lines = changes.map(changeRow);
    print(streams.output, args.output, {
      kind: 'RouteDiff',
      body: { changes: lines },
      table: renderTable(CHANGE_COLUMNS, lines, args.output),
    });
    if (lines.length === 0) streams.output.talk('no section changed owner between these versions');
    return EXIT.ok;
  });
}

/** Parses `GENERATION.NUMBER`, or `NUMBER` for the current generation. Throws INVALID_ARGUMENT. */
function versionFrom(text: string): { readonly generation: bigint; readonly value: bigint } {
  const match = /^(?:(\d{1,15})\.)?(\d{1,15})$/.exec(text);
  if (match === null)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `a version must be GENERATION.NUMBER or NUMBER, as route history shows it, got ${show(text)}`,
    );
  return { generation: BigInt(match[1] ?? 0), value: BigInt(match[2] ?? 0) };
}

function stepRow({ version, atUnixMs, sectionCount, reason }: RouteStep): StepRow {
  if (version === undefined) throw new SeqError('PROTOCOL', 'a step of the routing table without a version');
  return { version, time: isoTime(Number(atUnixMs)), sections: sectionCount, reason };
}

function changeRow({ firstSection, sectionCount, fromAllocId, fromEpoch, toAllocId, toEpoch }: RouteChange): ChangeRow {
  return {
    firstSection,
    lastSection: firstSection + sectionCount - 1,
    from: fromAllocId,
    fromEpoch,
    to: toAllocId,
    toEpoch,
  };
}
