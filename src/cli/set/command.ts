import { SeqError, show } from '../../base/errors.ts';
import { EXIT, RefusedError } from '../../daemon/exit.ts';
import { splitAddress } from '../../model/address.ts';
import { reasonFor } from '../../model/audit-reason.ts';
import { parseName } from '../../model/ids.ts';
import { keySetOf, type SetEntry, type SetMap } from '../../model/sets.ts';
import { setMapFromWire, setMapToWire } from '../../rpc/codec/model.ts';
import { type KeySections, PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.ts';
import { defineCommand, defineNoun } from '../command.ts';
import {
  CONNECTION_OPTIONS,
  type ConnectionArgs,
  DRY_RUN,
  parseConnection,
  REASON,
  YES,
} from '../connect/connection.ts';
import { print } from '../print/output.ts';
import { type TableColumn, renderTable } from '../print/table.ts';
import { fetchArbiter, fetchSections, fetchSetMap, withSession } from '../connect/session.ts';
import { isSameMap, planSetAdd, type SetAddInput, type SetChange } from './plan.ts';
import { fetchSetReport, forEachSet, setLimitMsOf, surveySets } from './survey.ts';
import type { StoreFinder } from '../../admin/store-finder.ts';
import { confirm, type Streams } from '../print/terminal.ts';
import { WATCH_OPTIONS, watching } from '../connect/watch.ts';

/** How often to try when the map is changed concurrently. */
const ATTEMPTS_MAX = 3;
/** The share of the remaining time that asking the other sets may take. */
const SURVEY_SHARE = 1 / 3;

/** Generous, because `set add` contacts every set. */
const ADD_TIMEOUT_DEFAULT = '30s';

/** `seqctl set ...` */
export const setCommand = defineNoun({
  options: CONNECTION_OPTIONS,
  examples: { '$0 set list -o json': 'List sets as JSON (64-bit values are strings)' },
  lookAt: 'set list',
  seeAlso: ['route show'],
  commands: [
    defineCommand({
      usage: 'list',
      summary: 'List all sets and their uid ranges',
      options: WATCH_OPTIONS,
      examples: { '$0 set list --endpoints 10.0.0.7:7071': 'Show the copy of the set map that one set has' },
      hasIds: true,
      run: (args, streams) => watching(args, streams, setList),
    }),
    defineCommand({
      usage: 'add <name>',
      summary: 'Add a running set to the map of all sets, change its addresses there, or link it again after a restore',
      positionals: { name: { type: 'string', demandOption: true, describe: 'Name of the set in the map' } },
      options: {
        seeds: {
          type: 'string',
          demandOption: true,
          describe: 'Comma-separated host:port of some nodes of the set',
          requiresArg: true,
        },
        home: {
          type: 'string',
          default: 'main',
          describe: 'Name for the home set, which is at --endpoints and keeps the map (needed only the first time)',
          requiresArg: true,
        },
        'abandon-keys': {
          type: 'boolean',
          default: false,
          describe:
            "Add a set although it may have allocated numbers for keys; those keys then use the home set's counters",
        },
        replaces: {
          type: 'string',
          describe:
            'ID of the cluster in the map that this one replaces; ' +
            'needed if the new cluster has no record of being restored from it',
          requiresArg: true,
        },
        'dry-run': DRY_RUN,
        yes: YES,
        reason: REASON,
      },
      examples: {
        '$0 set add west --seeds 10.0.1.1:7071,10.0.1.2:7071':
          'Add a set; its uids must not overlap those of other sets',
        '$0 set add west --seeds 10.0.1.1:7071 --dry-run': 'Preview the new set map',
        '$0 set add main --seeds 10.0.2.1:7071 --endpoints 10.0.1.1:7071':
          'Link the home set after a restore at new addresses',
      },
      isChange: true,
      run(args, streams) {
        const how = {
          isDryRun: args['dry-run'],
          isConfirmed: args.yes,
          reason: args.reason,
          abandonsKeys: args['abandon-keys'],
        };
        const options = {
          ...parseConnection(args, ADD_TIMEOUT_DEFAULT),
          name: args.name,
          seeds: args.seeds,
          home: args.home,
        };
        return setAdd({ ...options, ...how, replaces: args.replaces }, streams);
      },
    }),
  ],
});

const SET_COLUMNS: readonly TableColumn<SetEntry>[] = [
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'UIDS', cell: ({ firstUid, lastUid }) => `${firstUid}..${lastUid}` },
  { title: 'CLUSTER', cell: ({ clusterId }) => clusterId },
  { title: 'SEEDS', cell: ({ seeds }) => seeds.join(',') },
];

/** `seqctl set list` prints the contacted set's copy of the set map. */
function setList(args: ConnectionArgs, streams: Streams): Promise<number> {
  return withSession(args, async ({ finder }) => {
    const map = await fetchSetMap(finder);
    print(streams.output, args.output, {
      kind: 'SetMap',
      body: { ...map, version: BigInt(map.version) },
      table: tableOf(map),
    });
    if (map.version === 0) streams.output.talk("there is no set map yet; 'seqctl set add' creates one");
    return EXIT.ok;
  });
}

export function tableOf(map: SetMap): string {
  const head = map.version === 0 ? '' : `set map version ${map.version}, decided by ${map.home}\n\n`;
  return head + renderTable(SET_COLUMNS, map.sets);
}

export interface SetAddArgs extends ConnectionArgs {
  readonly name: string;
  /** Comma-separated `host:port` of nodes of the new set. */
  readonly seeds: string;
  /** The name for the home set if there is no map yet. */
  readonly home: string;
  readonly replaces?: string | undefined;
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

const COPY_COLUMNS: readonly TableColumn<CopyRow>[] = [
  { title: 'SET', cell: ({ name }) => name },
  { title: 'MAP', cell: ({ state }) => state },
  { title: 'WHY', cell: ({ error }) => error },
];

function setAdd(args: SetAddArgs, streams: Streams): Promise<number> {
  // Reject bad arguments before connecting.
  parseSetAdd(args);
  return withSession(args, ({ finder }) => addSet(finder, args, streams));
}

/**
 * `seqctl set add NAME --seeds ...` identifies the set, commits the map in the home set and copies it to every other
 * set. Exits with 4 if a copy failed. Clients still learn of the change from other sets, and repeating the command
 * completes the copies.
 */
export async function addSet(finder: StoreFinder, args: SetAddArgs, streams: Streams): Promise<number> {
  const request = parseSetAdd(args);
  const { name } = request;
  const addedFinder = finder.elsewhere(request.seeds, finder.leftMs, { reportsOthers: true });
  for (let attempt = 1; ; attempt += 1) {
    const { input, homeFinder } = await survey({ finder, addedFinder }, request);
    const change = planSetAdd(input);
    const { map, known } = change;
    const retiresKeys = input.added.servesKeys && name !== map.home;
    // A set that is in the map has no keys of its own to lose, so nothing may delay retiring its slots.
    if (retiresKeys && known === undefined) await checkKeys({ addedFinder, homeFinder }, args);
    if (args.isDryRun) return printResult(streams, args, { map, copies: [] });
    await confirmChange(change, input, { args, streams });
    // Retire BEFORE the map names the set, so that two sets of one map never serve keys, even if a copy fails.
    if (retiresKeys) await retireKeys(addedFinder, reasonFor(`keys belong to set ${map.home}`, args.reason));
    const commit = { basedOn: input.home.map.version, attempt, reason: reasonFor(`add set ${name}`, args.reason) };
    if (change.type === 'commit' && !(await tryCommit(homeFinder, map, commit))) continue;
    const copies = await forEachSet(map.sets, (set) => copyTo(finder, map, set));
    const exitCode = printResult(streams, args, { map, copies });
    for (const notice of noticesOf(change, input)) streams.output.talk(notice);
    return exitCode;
  }
}

type SetAddRequest = Pick<SetAddInput, 'name' | 'seeds' | 'homeName' | 'replaces'>;

/** Throws INVALID_ARGUMENT. */
function parseSetAdd({ name, home, seeds, replaces }: SetAddArgs): SetAddRequest {
  if (replaces !== undefined && !/^[0-9a-f]{32}$/.test(replaces))
    throw new SeqError('INVALID_ARGUMENT', `--replaces must be a cluster ID of 32 hex digits, got ${show(replaces)}`);
  return { name: parseName(name, 'NAME'), homeName: parseName(home, '--home'), seeds: parseSeeds(seeds), replaces };
}

/** Parses a comma-separated list of `host:port`. Throws INVALID_ARGUMENT. */
function parseSeeds(text: string): readonly string[] {
  const seeds = text.split(',').map((seed) => seed.trim());
  for (const seed of seeds) {
    if (splitAddress(seed).port === 0)
      throw new SeqError('INVALID_ARGUMENT', `a seed must be host:port that clients can dial, got '${seed}'`);
  }
  return [...new Set(seeds)];
}

/** Asks the named set, the contacted set, the home set, and then every set that one of them knows. */
async function survey(
  { finder, addedFinder }: { readonly finder: StoreFinder; readonly addedFinder: StoreFinder },
  request: SetAddRequest,
): Promise<{ readonly input: SetAddInput; readonly homeFinder: StoreFinder }> {
  const added = await fetchSetReport(addedFinder);
  // The map keeps the seeds, so a majority of them is not enough.
  const stranger = request.seeds.find((seed) => addedFinder.excluded.has(seed));
  if (stranger !== undefined)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `--seeds must belong to one cluster, but ${stranger} is no node of cluster ${added.clusterId}`,
    );
  const contacted = await fetchSetReport(finder);
  const homeEntry = keySetOf(contacted.map);
  let homeFinder = finder;
  if (homeEntry !== undefined && homeEntry.firstUid !== contacted.firstUid)
    homeFinder = homeEntry.name === request.name ? addedFinder : finder.elsewhere(homeEntry.seeds, finder.leftMs);
  const home = homeFinder === finder ? contacted : await fetchSetReport(homeFinder);
  const entries = [added, contacted, home].flatMap(({ map }) => map.sets);
  const distinct = new Map(entries.map((entry) => [`${entry.name} ${entry.seeds.join(',')}`, entry]));
  const answers = await surveySets(finder.elsewhere([], finder.leftMs * SURVEY_SHARE), [...distinct.values()]);
  return { input: { ...request, added, contacted, home, answers }, homeFinder };
}

/** Asks the operator, unless the change only completes or confirms what the map already says. */
async function confirmChange(
  { map, known }: SetChange,
  { name, seeds, added, replaces }: SetAddInput,
  { args, streams }: { readonly args: SetAddArgs; readonly streams: Streams },
): Promise<void> {
  const hasSameSeeds = known?.seeds.length === seeds.length && seeds.every((seed) => known.seeds.includes(seed));
  if (hasSameSeeds && replaces === undefined) return;
  const uids = `${added.firstUid}..${added.lastUid}`;
  let consequence = `set ${name} gets uids ${uids}: ranges never move, so this cannot be taken back`;
  if (known !== undefined) consequence = `clients will look for set ${name} at ${seeds.join(', ')}`;
  const risk = 'numbers repeat unless every counter is above all that it allocated';
  if (replaces !== undefined) consequence = `cluster ${replaces} is replaced: ${risk}`;
  if (!args.isConfirmed) streams.output.talk(tableOf(map).trimEnd());
  await confirm({ consequence, word: name, isConfirmed: args.isConfirmed, flag: '--yes' }, streams);
}

function noticesOf({ type, map, known }: SetChange, { name, added, answers }: SetAddInput): string[] {
  const members = [...(known === undefined ? [] : [{ entry: known, report: added }]), ...answers];
  const keyed = members.filter(({ entry, report }) => {
    return (
      entry.name !== map.home && report?.servesKeys && map.sets.some(({ clusterId }) => clusterId === report.clusterId)
    );
  });
  const notices = [...new Set(keyed.map(({ entry }) => entry.name))].map(
    (set) =>
      `set ${set} had key slots again: if it has served a key since its restore, ` +
      'advance that key in the home set above those numbers',
  );
  if (type === 'commit')
    notices.push(
      `save a new snapshot of every set now ('seqctl snapshot save FILE'): older ones lack this change of set ${name}`,
    );
  return notices;
}

/** Throws RefusedError if retiring the new set's key slots could repeat numbers, or would leave no set with keys. */
async function checkKeys(
  { addedFinder, homeFinder }: { readonly addedFinder: StoreFinder; readonly homeFinder: StoreFinder },
  { name, abandonsKeys }: SetAddArgs,
): Promise<void> {
  if ((await fetchSections(homeFinder)).keys?.isRetired === true)
    throw new RefusedError(
      'nothing was done: the set at --endpoints has left its keys to another set, so it cannot be the home set',
    );
  if (abandonsKeys) return;
  const { keys } = await fetchSections(addedFinder);
  if (keys === undefined || !(await mayHaveCountedKeys(addedFinder, keys))) return;
  throw new RefusedError(
    `nothing was done: set ${name} may have counted keys, ` +
      'and only the home set serves keys, so their numbers would repeat; ' +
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
  { basedOn, attempt, reason }: { readonly basedOn: number; readonly attempt: number; readonly reason: string },
): Promise<boolean> {
  const request = { basedOn: BigInt(basedOn), sets: setMapToWire(map), isCopy: false, reason };
  try {
    await homeFinder.callLeader((channel, options) => channel.call(Placement.setSets, request, options));
    return true;
  } catch (error) {
    if (!SeqError.is(error, 'ABORTED') || !error.definite || attempt >= ATTEMPTS_MAX) throw error;
    return false;
  }
}

/** Copies the map to a set other than the home set. A failure is reported in the row. */
async function copyTo(finder: StoreFinder, map: SetMap, { name, seeds }: SetEntry): Promise<CopyRow> {
  if (name === map.home) return { name, state: 'decided', error: '' };
  const request = {
    basedOn: 0n,
    sets: setMapToWire(map),
    isCopy: true,
    reason: `copy of version ${map.version} of ${map.home}`,
  };
  try {
    const answer = await finder
      .elsewhere(seeds, setLimitMsOf(finder.leftMs))
      .callLeader((channel, options) => channel.call(Placement.setSets, request, options));
    // A set keeps a map that is not older, which after a restore of the home set can be another map.
    const kept = setMapFromWire(answer.sets);
    if (isSameMap(kept, map)) return { name, state: 'copied', error: '' };
    return { name, state: 'refused', error: `it keeps another map, of version ${kept.version}` };
  } catch (error) {
    if (!SeqError.is(error)) throw error;
    return { name, state: error.retryable ? 'unreachable' : 'refused', error: error.message };
  }
}

function printResult(
  { output }: Streams,
  args: SetAddArgs,
  { map, copies }: { readonly map: SetMap; readonly copies: readonly CopyRow[] },
): number {
  const table = copies.length === 0 ? tableOf(map) : `${tableOf(map)}\n${renderTable(COPY_COLUMNS, copies)}`;
  print(output, args.output, {
    kind: args.isDryRun ? 'SetMapPlanned' : 'SetAdded',
    body: { ...map, version: BigInt(map.version), copies },
    table,
  });
  const missing = copies.filter(({ state }) => state !== 'decided' && state !== 'copied');
  if (missing.length === 0) return EXIT.ok;
  output.talk(
    `${missing.map(({ name }) => name).join(', ')} has no copy of it yet: run the same command again to complete it`,
  );
  return EXIT.unhealthy;
}
