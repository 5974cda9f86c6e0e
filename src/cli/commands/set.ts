import { SeqError } from '../../base/errors.js';
import { EXIT, RefusedError } from '../../daemon/exit.js';
import { splitAddress } from '../../model/address.js';
import { parseName } from '../../model/ids.js';
import { checkSetChange, parseSetMap, type SetEntry, type SetMap } from '../../model/sets.js';
import { setMapToWire } from '../../rpc/codec/model.js';
import { type KeySections, PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.js';
import { asLeaf, type Choose, type Command, defineCommand } from '../command.js';
import { CONNECTION_OPTIONS, type ConnectionArgs, DRY_RUN, parseConnection, REASON, YES } from '../connection.js';
import { type Column, print, renderTable } from '../output.js';
import { fetchArbiter, fetchSections, fetchSetMap, reasonFor, withSession } from '../session.js';
import { bestOf, type StoreFinder } from '../store-finder.js';
import { confirm, type Streams } from '../terminal.js';
import { WATCH_OPTIONS, watching } from '../watch.js';

/** The timeout for each set, so that an unreachable set does not use up the time of the others. */
const SET_LIMIT_MS = 3_000;
/** How many sets receive the map concurrently. */
const COPIES_AT_ONCE = 16;
/** How often to try when the map is changed concurrently. */
const ATTEMPTS_MAX = 3;
/** The maximum number of seed addresses recorded for the home set. */
const SEEDS_MAX = 16;

/** Generous, because `set add` contacts every set. */
const ADD_TIMEOUT_DEFAULT = '30s';

/** `seqctl set ...` */
export function setCommand(streams: Streams, choose: Choose): Command {
  return defineCommand((command) =>
    command
      .options(CONNECTION_OPTIONS)
      .command(
        'list',
        'List all sets and their uid ranges',
        (leaf) =>
          asLeaf(leaf).options(WATCH_OPTIONS).example('$0 set list --endpoints 10.0.0.7:7071', 'Show the copy of the set map that one set has'),
        (args) => choose(watching(args, streams, async (connection, buffered) => setList(connection, buffered))),
      )
      .command(
        'add <name>',
        'Add a running set to the set map; run it again to finish a partial add',
        (leaf) =>
          asLeaf(leaf)
            .positional('name', { type: 'string', demandOption: true, describe: 'Name for the new set' })
            .option('seeds', {
              type: 'string',
              demandOption: true,
              describe: 'Comma-separated host:port of some nodes of the new set',
              requiresArg: true,
            })
            .option('home', {
              type: 'string',
              default: 'main',
              describe: 'Name for the set at --endpoints, which owns the map (first use only)',
              requiresArg: true,
            })
            .option('abandon-keys', {
              type: 'boolean',
              default: false,
              describe: 'Add a set that may have counted keys; they continue from their counters in the home set',
            })
            .options({ 'dry-run': DRY_RUN, yes: YES, reason: REASON })
            .example('$0 set add west --seeds 10.0.1.1:7071,10.0.1.2:7071', 'Add a set; its uids must not overlap those of other sets')
            .example('$0 set add west --seeds 10.0.1.1:7071 --dry-run', 'Preview the new set map'),
        (args) =>
          choose(async () => {
            const how = { isDryRun: args['dry-run'], isConfirmed: args.yes, reason: args.reason, abandonsKeys: args['abandon-keys'] };
            const options = { ...parseConnection(args, ADD_TIMEOUT_DEFAULT), name: args.name, seeds: args.seeds, home: args.home };
            return setAdd({ ...options, ...how }, streams);
          }),
      )
      .example('$0 set list -o json', 'List sets as JSON (64-bit values are strings)'),
  );
}

const SET_COLUMNS: readonly Column<SetEntry>[] = [
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'UIDS', cell: ({ firstUid, lastUid }) => `${firstUid}..${lastUid}` },
  { title: 'CLUSTER', cell: ({ clusterId }) => clusterId },
  { title: 'SEEDS', cell: ({ seeds }) => seeds.join(',') },
];

/** `seqctl set list` prints the contacted set's copy of the set map. */
function setList(args: ConnectionArgs, streams: Streams): Promise<number> {
  return withSession(args, streams, async ({ finder }) => {
    const map = await fetchSetMap(finder);
    print(streams.output, args.output, { kind: 'SetMap', body: { ...map, version: BigInt(map.version) }, table: tableOf(map) });
    if (map.version === 0) streams.output.talk("there is no set map yet; 'seqctl set add' creates one");
    return EXIT.ok;
  });
}

export function tableOf(map: SetMap): string {
  const head = map.version === 0 ? '' : `set map version ${map.version}, decided by ${map.home}\n\n`;
  return head + renderTable(SET_COLUMNS, map.sets);
}

interface SetAddArgs extends ConnectionArgs {
  readonly name: string;
  /** Comma-separated `host:port` of nodes of the new set. */
  readonly seeds: string;
  /** The name for the home set if there is no map yet. */
  readonly home: string;
  readonly abandonsKeys: boolean;
  readonly isDryRun: boolean;
  readonly isConfirmed: boolean;
  readonly reason: string;
}

/** The outcome of copying the map to one set. */
interface CopyRow {
  readonly name: string;
  /** 'decided' (the home set), 'copied', 'unreachable' or 'refused'. */
  readonly state: string;
  readonly error: string;
}

const COPY_COLUMNS: readonly Column<CopyRow>[] = [
  { title: 'SET', cell: ({ name }) => name },
  { title: 'MAP', cell: ({ state }) => state },
  { title: 'WHY', cell: ({ error }) => error },
];

/**
 * `seqctl set add NAME --seeds ...` identifies the new set, commits the map in the home set and copies it to every
 * other set. Exits with 4 if a copy failed. Clients still learn of the new set from other sets, and repeating the
 * command completes the copies.
 */
function setAdd(args: SetAddArgs, streams: Streams): Promise<number> {
  const name = parseName(args.name, 'NAME');
  const home = parseName(args.home, '--home');
  const seeds = parseSeeds(args.seeds);
  return withSession(args, streams, async (session) => {
    const { finder } = session;
    const added = await entryOf(finder.elsewhere(seeds, finder.leftMs), { name, seeds });
    const homeFinder = await findHome(finder);
    for (let attempt = 1; ; attempt += 1) {
      const change = await planChange(homeFinder, { added, home, endpoints: args.endpoints });
      refuseForeign(await fetchSetMap(finder.elsewhere(seeds, SET_LIMIT_MS)), { added, homeId: homeIdOf(change.map) });
      const addedFinder = finder.elsewhere(seeds, finder.leftMs);
      const retiresKeys = change.type === 'commit' && name !== change.map.home && (await checkKeys({ addedFinder, homeFinder }, args));
      if (args.isDryRun) return printResult(streams, args, { map: change.map, copies: [] });
      if (change.type === 'commit') {
        if (!args.isConfirmed) streams.output.talk(tableOf(change.map).trimEnd());
        const consequence = `set ${name} gets uids ${added.firstUid}..${added.lastUid}: ranges never move, so this cannot be taken back`;
        await confirm({ consequence, word: name, isConfirmed: args.isConfirmed, flag: '--yes' }, streams);
        // Retire BEFORE the map names the set, so that two sets of one map never serve keys, even if a copy fails.
        if (retiresKeys) await retireKeys(addedFinder, reasonFor(`keys belong to set ${change.map.home}`, args.reason));
        if (!(await tryCommit(homeFinder, change.map, { attempt, reason: reasonFor(`add set ${name}`, args.reason) }))) continue;
      }
      return printResult(streams, args, { map: change.map, copies: await copyToAll(finder, change.map) });
    }
  });
}

/** Parses a comma-separated list of `host:port`. Throws INVALID_ARGUMENT. */
function parseSeeds(text: string): readonly string[] {
  const seeds = text.split(',').map((seed) => seed.trim());
  for (const seed of seeds) {
    if (splitAddress(seed).port === 0) throw new SeqError('INVALID_ARGUMENT', `a seed is host:port that clients can dial, got '${seed}'`);
  }
  return [...new Set(seeds)];
}

/** Fetches a set's cluster ID and uid range. Throws UNAVAILABLE if none of its stores is a member yet. */
async function entryOf(finder: StoreFinder, { name, seeds }: { readonly name: string; readonly seeds: readonly string[] }): Promise<SetEntry> {
  const best = bestOf(await finder.search());
  const geometry = best?.store.geometry;
  if (best === undefined || geometry === undefined)
    throw new SeqError('UNAVAILABLE', `no store of set ${name} at ${seeds.join(', ')} is a member of a cluster yet`, { definite: true });
  return { name, firstUid: geometry.firstUid, lastUid: geometry.lastUid, seeds, clusterId: best.status.clusterId };
}

/** Finds the set that owns the map. This is the contacted set unless its map names another. */
async function findHome(finder: StoreFinder): Promise<StoreFinder> {
  const { home, sets } = await fetchSetMap(finder);
  const entry = sets.find(({ name }) => name === home);
  const asked = bestOf(await finder.search())?.status.clusterId;
  return entry === undefined || entry.clusterId === asked ? finder : finder.elsewhere(entry.seeds, finder.leftMs);
}

async function planChange(
  homeFinder: StoreFinder,
  { added, home, endpoints }: { readonly added: SetEntry; readonly home: string; readonly endpoints: readonly string[] },
): Promise<SetChange> {
  const before = await fetchSetMap(homeFinder);
  const stores = (await homeFinder.search()).flatMap(({ store }) => store.members.map(({ address }) => address));
  const seeds = [...new Set(stores.length > 0 ? stores : endpoints)].slice(0, SEEDS_MAX);
  return planSetAdd(before, { added, home: await entryOf(homeFinder, { name: home, seeds }) });
}

/**
 * Returns whether the added set still serves keys, which it must leave to the home set. Throws RefusedError if that
 * could repeat numbers, or would leave no set that can serve keys.
 */
async function checkKeys(
  { addedFinder, homeFinder }: { readonly addedFinder: StoreFinder; readonly homeFinder: StoreFinder },
  { name, abandonsKeys }: SetAddArgs,
): Promise<boolean> {
  const { keys } = await fetchSections(addedFinder);
  if (keys === undefined || keys.isRetired) return false;
  if ((await fetchSections(homeFinder)).keys?.isRetired === true)
    throw new RefusedError('nothing was done: the set at --endpoints has left its keys to another set, so it cannot be the home set');
  if (abandonsKeys || !(await mayHaveCountedKeys(addedFinder, keys))) return true;
  throw new RefusedError(
    `nothing was done: set ${name} may have counted keys, and only the home set serves keys, so their numbers would repeat; ` +
      'stop its writers, advance each of its keys in the home set, then give --abandon-keys; ' +
      'if it never served a key, that flag alone is safe (a past crash or a silent AllocSvr also causes this refusal)',
  );
}

/** The stores see only earlier epochs, so the owners are asked too. An owner that does not answer may have counted. */
async function mayHaveCountedKeys(finder: StoreFinder, { sections }: KeySections): Promise<boolean> {
  if (sections.some(({ base }) => base > 0n)) return true;
  const firstKeySection = sections[0]?.firstSection ?? 0;
  const owners = (await fetchArbiter(finder)).allocs.filter(({ id }) => sections.some(({ allocId }) => allocId === id));
  const statuses = await Promise.all(owners.map(({ address }) => finder.statusAt(address)));
  return statuses.some((status) => {
    if (status?.role?.$case !== 'alloc') return true;
    const { sections: used, residentUidCount } = status.role.value;
    const isComplete = used.reduce((sum, use) => sum + use.residentUidCount, 0n) >= residentUidCount;
    return !isComplete || used.some(({ section, trueMax }) => section >= firstKeySection && trueMax > 0n);
  });
}

async function retireKeys(finder: StoreFinder, reason: string): Promise<void> {
  await finder.callLeader((channel, options) => channel.call(Placement.retireKeys, { reason }, options));
}

/** Commits the map. Returns false if a concurrent change won, in which case the caller plans again. */
async function tryCommit(
  homeFinder: StoreFinder,
  map: SetMap,
  { attempt, reason }: { readonly attempt: number; readonly reason: string },
): Promise<boolean> {
  const request = { basedOn: BigInt(map.version - 1), sets: setMapToWire(map), isCopy: false, reason };
  try {
    await homeFinder.callLeader((channel, options) => channel.call(Placement.setSets, request, options));
    return true;
  } catch (error) {
    if (!SeqError.is(error, 'ABORTED') || !error.definite || attempt >= ATTEMPTS_MAX) throw error;
    return false;
  }
}

/** Copies the map to all sets except the home set. Unreachable sets are reported and skipped. */
async function copyToAll(finder: StoreFinder, map: SetMap): Promise<CopyRow[]> {
  const rows: CopyRow[] = [];
  for (let from = 0; from < map.sets.length; from += COPIES_AT_ONCE) {
    rows.push(...(await Promise.all(map.sets.slice(from, from + COPIES_AT_ONCE).map((set) => copyTo(finder, map, set)))));
  }
  return rows;
}

async function copyTo(finder: StoreFinder, map: SetMap, { name, seeds }: SetEntry): Promise<CopyRow> {
  if (name === map.home) return { name, state: 'decided', error: '' };
  const request = { basedOn: 0n, sets: setMapToWire(map), isCopy: true, reason: `copy of version ${map.version} of ${map.home}` };
  try {
    await finder.elsewhere(seeds, SET_LIMIT_MS).callLeader((channel, options) => channel.call(Placement.setSets, request, options));
    return { name, state: 'copied', error: '' };
  } catch (error) {
    if (!SeqError.is(error)) throw error;
    return { name, state: error.retryable ? 'unreachable' : 'refused', error: error.message };
  }
}

function printResult({ output }: Streams, args: SetAddArgs, { map, copies }: { readonly map: SetMap; readonly copies: readonly CopyRow[] }): number {
  const table = copies.length === 0 ? tableOf(map) : `${tableOf(map)}\n${renderTable(COPY_COLUMNS, copies)}`;
  print(output, args.output, { kind: args.isDryRun ? 'SetMapPlanned' : 'SetAdded', body: { ...map, version: BigInt(map.version), copies }, table });
  const missing = copies.filter(({ state }) => state !== 'decided' && state !== 'copied');
  if (missing.length === 0) return EXIT.ok;
  output.talk(`${missing.map(({ name }) => name).join(', ')} has no copy of it yet: run the same command again to complete it`);
  return EXIT.unhealthy;
}

function homeIdOf({ home, sets }: SetMap): string {
  return sets.find(({ name }) => name === home)?.clusterId ?? '';
}

type SetChange =
  /** The home set must commit the new map. */
  | { readonly type: 'commit'; readonly map: SetMap }
  /** The map already contains the set, but copies may be missing. */
  | { readonly type: 'copyOnly'; readonly map: SetMap };

/**
 * Returns the map with a set added or its seeds updated. `home` becomes the home set if there is no map yet. Throws
 * INVALID_ARGUMENT.
 */
export function planSetAdd(before: SetMap, { added, home }: { readonly added: SetEntry; readonly home: SetEntry }): SetChange {
  if (before.version === 0) {
    if (added.clusterId === home.clusterId)
      throw invalid(`the set at ${added.seeds.join(', ')} is the home set itself: --endpoints names the home set, --seeds another one`);
    return { type: 'commit', map: parseSetMap({ version: 1, home: home.name, sets: [home, added] }) };
  }
  const known = before.sets.find(({ name }) => name === added.name);
  if (known !== undefined && isSame(known, added)) return { type: 'copyOnly', map: before };
  const others = before.sets.filter(({ name }) => name !== added.name);
  const map = parseSetMap({ version: before.version + 1, home: before.home, sets: [...others, added] });
  checkSetChange(before, map);
  return { type: 'commit', map };
}

/** Throws INVALID_ARGUMENT if the new set already belongs to the map of another home set. */
export function refuseForeign(own: SetMap, { added, homeId }: { readonly added: SetEntry; readonly homeId: string }): void {
  const home = own.sets.find(({ name }) => name === own.home);
  if (home === undefined || home.clusterId === homeId) return;
  throw invalid(`${added.name} belongs to another map already: its home set is ${own.home}, cluster ${home.clusterId}`);
}

function isSame(one: SetEntry, other: SetEntry): boolean {
  const text = ({ firstUid, lastUid, clusterId, seeds }: SetEntry): string => `${firstUid} ${lastUid} ${clusterId} ${[...seeds].sort().join(' ')}`;
  return text(one) === text(other);
}

function invalid(message: string): SeqError {
  return new SeqError('INVALID_ARGUMENT', message);
}
