import type { Argv } from 'yargs';
import { SeqError } from '../../base/errors.js';
import { EXIT } from '../../daemon/exit.js';
import { splitAddress } from '../../model/address.js';
import { parseName } from '../../model/ids.js';
import { checkSetChange, NO_SETS, parseSetMap, type SetEntry, type SetMap } from '../../model/sets.js';
import { setMapFromWire, setMapToWire } from '../../rpc/codec/model.js';
import { PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.js';
import { asLeaf, type Choose, needOf } from '../command-tree.js';
import { CONNECTION_OPTIONS, type ConnectionArgs, DRY_RUN, parseConnection, REASON, YES } from '../connection.js';
import { type Column, print, renderTable } from '../output.js';
import { reasonFor, withMembers } from '../session.js';
import { bestOf, type StoreFinder } from '../store-finder.js';
import { confirm, type Voices } from '../terminal.js';
import { WATCH_OPTIONS, watching } from '../watch.js';

export const SET_COLUMNS: readonly Column<SetEntry>[] = [
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'UIDS', cell: ({ firstUid, lastUid }) => `${firstUid}..${lastUid}` },
  { title: 'CLUSTER', cell: ({ clusterId }) => clusterId },
  { title: 'SEEDS', cell: ({ seeds }) => seeds.join(',') },
];

/** `seqctl set list`: the map as the set that is asked has it. */
export function setList(args: ConnectionArgs, voices: Voices): Promise<number> {
  return withMembers(args, voices, async ({ finder }) => {
    const map = await mapOf(finder);
    print(voices.output, args.output, { kind: 'SetMap', body: { ...map, version: BigInt(map.version) }, table: tableOf(map) });
    if (map.version === 0) voices.output.talk("there is only the set that answers; 'seqctl set add' makes a map");
    return EXIT.ok;
  });
}

/** The map that a set's leader has; version 0: none. */
export async function mapOf(finder: StoreFinder): Promise<SetMap> {
  const { sets } = await finder.callLeader((channel, options) => channel.call(Placement.getSets, {}, options));
  return sets === undefined || sets.version === 0n ? NO_SETS : setMapFromWire(sets);
}

export function tableOf(map: SetMap): string {
  const head = map.version === 0 ? '' : `set map version ${map.version}, decided by ${map.home}\n\n`;
  return head + renderTable(SET_COLUMNS, map.sets);
}

/** For one other set, in ms: one that cannot be reached must not use up the time of the rest. */
const SET_LIMIT_MS = 3_000;
/** Copies that are made at the same time. */
const COPIES_AT_ONCE = 16;
/** Attempts when somebody else changes the map at the same time. */
const ATTEMPTS_MAX = 3;
/** Addresses that a home set is entered with. */
const SEEDS_MAX = 16;

export interface SetAddArgs extends ConnectionArgs {
  readonly name: string;
  /** `host:port` of nodes of the new set, with commas. */
  readonly seeds: string;
  /** What the home set is to be called when there is no map yet. */
  readonly home: string;
  readonly isDryRun: boolean;
  readonly isConfirmed: boolean;
  readonly reason: string;
}

/** What became of one set's copy of the map. */
interface CopyLine {
  readonly name: string;
  /** decided: it is the home set; copied; unreachable, or whatever its refusal was. */
  readonly state: string;
  readonly error: string;
}

const COPY_COLUMNS: readonly Column<CopyLine>[] = [
  { title: 'SET', cell: ({ name }) => name },
  { title: 'MAP', cell: ({ state }) => state },
  { title: 'WHY', cell: ({ error }) => error },
];

/**
 * `seqctl set add NAME --seeds ...`: asks the new set who it is, lets the home set decide, and copies the map to every set.
 * Exit code 4 when a set could not be reached: its clients learn of the new one from other sets; repeated, it is completed.
 */
export function setAdd(args: SetAddArgs, voices: Voices): Promise<number> {
  const name = parseName(args.name, 'NAME');
  const home = parseName(args.home, '--home');
  const seeds = parseSeeds(args.seeds);
  return withMembers(args, voices, async (session) => {
    const { finder } = session;
    const added = await entryOf(finder.elsewhere(seeds, finder.leftMs), { name, seeds });
    const homeFinder = await findHome(finder);
    for (let attempt = 1; ; attempt += 1) {
      const change = await planned(homeFinder, { added, home, endpoints: args.endpoints });
      refuseForeign(await mapOf(finder.elsewhere(seeds, SET_LIMIT_MS)), { added, homeId: homeIdOf(change.map) });
      if (args.isDryRun) return printResult(voices, args, { map: change.map, copies: [] });
      if (change.type === 'commit') {
        if (!args.isConfirmed) voices.output.talk(tableOf(change.map).trimEnd());
        const consequence = `set ${name} gets uids ${added.firstUid}..${added.lastUid}: ranges never move, so this cannot be taken back`;
        await confirm({ consequence, word: name, isConfirmed: args.isConfirmed, flag: '--yes' }, voices);
        if (!(await isCommitted(homeFinder, change.map, { attempt, reason: reasonFor(`add set ${name}`, args.reason) }))) continue;
      }
      return printResult(voices, args, { map: change.map, copies: await copyToAll(finder, change.map) });
    }
  });
}

/** `host:port`, several with commas. Throws INVALID_ARGUMENT. */
export function parseSeeds(text: string): readonly string[] {
  const seeds = text.split(',').map((seed) => seed.trim());
  for (const seed of seeds) {
    if (splitAddress(seed).port === 0) throw new SeqError('INVALID_ARGUMENT', `a seed is host:port that clients can dial, got '${seed}'`);
  }
  return [...new Set(seeds)];
}

/** What a set says of itself. Throws UNAVAILABLE when none of its nodes knows. */
async function entryOf(finder: StoreFinder, { name, seeds }: { readonly name: string; readonly seeds: readonly string[] }): Promise<SetEntry> {
  const best = bestOf(await finder.search());
  const geometry = best?.store.geometry;
  if (best === undefined || geometry === undefined)
    throw new SeqError('UNAVAILABLE', `no store of set ${name} at ${seeds.join(', ')} is a member of a cluster yet`, { definite: true });
  return { name, firstUid: geometry.firstUid, lastUid: geometry.lastUid, seeds, clusterId: best.status.clusterId };
}

/** The set that decides: the one that was asked, unless its map names another. */
async function findHome(finder: StoreFinder): Promise<StoreFinder> {
  const { home, sets } = await mapOf(finder);
  const entry = sets.find(({ name }) => name === home);
  const asked = bestOf(await finder.search())?.status.clusterId;
  return entry === undefined || entry.clusterId === asked ? finder : finder.elsewhere(entry.seeds, finder.leftMs);
}

async function planned(
  homeFinder: StoreFinder,
  { added, home, endpoints }: { readonly added: SetEntry; readonly home: string; readonly endpoints: readonly string[] },
): Promise<SetChange> {
  const before = await mapOf(homeFinder);
  const stores = (await homeFinder.search()).flatMap(({ store }) => store.members.map(({ address }) => address));
  const seeds = [...new Set(stores.length > 0 ? stores : endpoints)].slice(0, SEEDS_MAX);
  return planSetAdd(before, { added, home: await entryOf(homeFinder, { name: home, seeds }) });
}

/** False when somebody else was faster: then it is planned anew. */
async function isCommitted(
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

/** Every set but the home set gets a copy; who cannot be reached is told, not waited for. */
async function copyToAll(finder: StoreFinder, map: SetMap): Promise<CopyLine[]> {
  const lines: CopyLine[] = [];
  for (let from = 0; from < map.sets.length; from += COPIES_AT_ONCE) {
    lines.push(...(await Promise.all(map.sets.slice(from, from + COPIES_AT_ONCE).map((set) => copyTo(finder, map, set)))));
  }
  return lines;
}

async function copyTo(finder: StoreFinder, map: SetMap, { name, seeds }: SetEntry): Promise<CopyLine> {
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

function printResult({ output }: Voices, args: SetAddArgs, { map, copies }: { readonly map: SetMap; readonly copies: readonly CopyLine[] }): number {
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

export type SetChange =
  /** The home set has to commit this one. */
  | { readonly type: 'commit'; readonly map: SetMap }
  /** It is in the map as it is: only copies may be missing. */
  | { readonly type: 'copyOnly'; readonly map: SetMap };

/**
 * The map with one more set, or with new seeds of one that it has. `home` is the set that decides, under the name that it
 * gets when there is no map yet. Throws INVALID_ARGUMENT with the value and the rule. Pure.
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

/** Throws INVALID_ARGUMENT when a set takes its word from another home set already. Pure. */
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

/** `seqctl set ...` */
export function addSet(program: Argv, voices: Voices, choose: Choose): void {
  program.command('set', 'see and extend the sets that clients reach from any of them', (command) =>
    command
      .options(CONNECTION_OPTIONS)
      .demandCommand(1, needOf('set'))
      .command(
        'list',
        'every set with its uids, as the set that is asked has them',
        (leaf) => asLeaf(leaf).options(WATCH_OPTIONS).example('$0 set list --endpoints 10.0.0.7:7071', 'every set keeps a copy'),
        (args) => choose(watching(args, voices, async (connection, shown) => setList(connection, shown))),
      )
      .command(
        'add <name>',
        'enter a set that runs; repeated, it completes what was left',
        (leaf) =>
          asLeaf(leaf)
            .positional('name', { type: 'string', demandOption: true, describe: 'what it is to be called' })
            .option('seeds', { type: 'string', demandOption: true, describe: 'host:port of some of its nodes, with commas', requiresArg: true })
            .option('home', {
              type: 'string',
              default: 'main',
              describe: 'on first use: the name of the set at --endpoints, which decides',
              requiresArg: true,
            })
            .options({ 'dry-run': DRY_RUN, yes: YES, reason: REASON })
            .example('$0 set add west --seeds 10.0.1.1:7071,10.0.1.2:7071', 'its uids must overlap with none of the others')
            .example('$0 set add west --seeds 10.0.1.1:7071 --dry-run', 'shows the map that would be'),
        (args) =>
          choose(async () => {
            const how = { isDryRun: args['dry-run'], isConfirmed: args.yes, reason: args.reason };
            const options = { ...parseConnection(args, SET_ADD_DEFAULT), name: args.name, seeds: args.seeds, home: args.home };
            return setAdd({ ...options, ...how }, voices);
          }),
      )
      .example('$0 set list -o json', 'for a program; 64-bit values are text'),
  );
}

/** It talks to every set. */
const SET_ADD_DEFAULT = '30s';
