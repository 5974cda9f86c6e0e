import { invalid } from '../../base/errors.ts';
import { foundingMismatch, foundingOf } from '../../model/identity.ts';
import {
  checkSetChange,
  NO_FOUNDING_ID,
  keySetOf,
  LINEAGE_MAX,
  parseSetMap,
  SEEDS_MAX,
  type SetEntry,
  type SetMap,
} from '../../model/sets.ts';

type UidRange = Pick<SetEntry, 'firstUid' | 'lastUid'>;

/** What a running set says about itself. A range never moves, so it identifies the set's entry in any map. */
export interface SetReport extends UidRange {
  readonly clusterId: string;
  readonly foundingId?: string | undefined;
  /** The clusters that it was restored from, newest first. */
  readonly lineage: readonly string[];
  readonly isRehearsal: boolean;
  /** The addresses of its stores. */
  readonly stores: readonly string[];
  readonly servesKeys: boolean;
  /** Its copy of the set map. */
  readonly map: SetMap;
}

/** The cluster that answered at the seeds of an entry, or the error from asking. */
export interface SetAnswer {
  readonly entry: SetEntry;
  readonly report: SetReport | undefined;
  readonly error: string;
}

/** The arguments of `set add`, and what the sets have reported. */
export interface SetAddInput {
  readonly name: string;
  readonly seeds: readonly string[];
  /** The name for the home set if no set has a map yet. */
  readonly homeName: string;
  /** A cluster id in the map whose place the operator gives to a cluster that cannot prove to be its successor. */
  readonly replaces: string | undefined;
  /** The set at `seeds`. */
  readonly added: SetReport;
  /** The set at the command's endpoints. */
  readonly contacted: SetReport;
  readonly home: SetReport;
  /** The answers for the entries in the maps of those three. */
  readonly answers: readonly SetAnswer[];
}

export interface SetChange {
  /** With `commit`, the home set must commit the map. With `copyOnly` it has the map, but copies may be missing. */
  readonly type: 'commit' | 'copyOnly';
  readonly map: SetMap;
  /** The earlier entry of the named set. `undefined` if the set is new. */
  readonly known: SetEntry | undefined;
}

/**
 * Returns the map with a set added, moved to other seeds or linked again after a restore. Every other set that proves
 * its identity is confirmed too. A restored home set may have an old map or none, so the result builds on the newest
 * copy and has a version above all copies. Throws INVALID_ARGUMENT.
 */
export function planSetAdd(input: SetAddInput): SetChange {
  const { name, seeds, added, contacted, home, answers } = input;
  const rehearsal = [home, added].find(({ isRehearsal }) => isRehearsal);
  if (rehearsal !== undefined)
    throw invalid(`cluster ${rehearsal.clusterId} is a rehearsal, which cannot be part of a set map`);
  const members = [home, added, contacted, ...membersOf(input)];
  // The sort is stable, so the home set wins among copies of one version.
  const copies = members.map(({ map }) => map).sort((one, other) => other.version - one.version);
  const entries = copies.flatMap(({ sets }) => sets);
  const sets = new Map<string, SetEntry>();
  for (const entry of entries) if (!sets.has(entry.name)) sets.set(entry.name, entry);
  const homeName = copies[0]?.home || input.homeName;
  const known = sets.get(name);
  const link = (report: SetReport, entry: Pick<SetEntry, 'name' | 'seeds'>): void => {
    const { firstUid, lastUid, clusterId, foundingId = NO_FOUNDING_ID } = report;
    const former = idsOf(report, entries, input.replaces).slice(1, LINEAGE_MAX + 1);
    const proof = { isConfirmed: true, foundingId, ...(former.length === 0 ? {} : { formerClusterIds: former }) };
    sets.set(entry.name, {
      name: entry.name,
      firstUid,
      lastUid,
      seeds: entry.seeds,
      clusterId,
      ...proof,
    });
  };

  if (added.clusterId === home.clusterId && entries.length === 0)
    throw invalid(
      `the set at ${seeds.join(', ')} is the home set itself: --endpoints names the home set, --seeds another one`,
    );
  for (const { map } of [added, contacted, home]) requireSuccessor(home, keySetOf(map), { input, entries });
  for (const entry of entries) if (entry.name === name) requireSuccessor(added, entry, { input, entries });
  for (const { entry, report } of answers) {
    if (
      report === undefined ||
      !entries.every((other) => other.name !== entry.name || isProven(report, other, entries))
    )
      continue;
    link(report, sets.get(entry.name) ?? entry);
  }
  // The seeds that other sets know of a restored home set are those of its predecessor.
  const homeEntry = [sets.get(homeName), keySetOf(home.map)].find((entry) => entry?.clusterId === home.clusterId);
  link(home, homeEntry ?? { name: homeName, seeds: home.stores.slice(0, SEEDS_MAX) });
  if (name === homeName && added.clusterId !== home.clusterId)
    throw invalid(`${name} is the name of the home set: choose another name`);
  link(added, { name, seeds });

  const map = parseSetMap({ version: (copies[0]?.version ?? 0) + 1, home: homeName, sets: [...sets.values()] });
  checkSetChange(home.map, map);
  const isCurrent = isSameMap(home.map, { ...map, version: home.map.version });
  const isAgreed = members.every((member) => member.map.version < home.map.version || isSameMap(member.map, home.map));
  return isCurrent && isAgreed ? { type: 'copyOnly', map: home.map, known } : { type: 'commit', map, known };
}

/** The sets that answered and belong to this map, and not to another deployment that now has their addresses. */
function membersOf({ answers, home }: SetAddInput): SetReport[] {
  return answers.flatMap(({ entry, report }) => {
    if (report === undefined || !isProven(report, entry, report.map.sets)) return [];
    return isSameRange(keySetOf(report.map) ?? home, home) ? [report] : [];
  });
}

/** Throws INVALID_ARGUMENT unless the cluster may take the entry's place, and the entry's cluster no longer answers. */
function requireSuccessor(
  report: SetReport,
  entry: SetEntry | undefined,
  { input, entries }: { readonly input: SetAddInput; readonly entries: readonly SetEntry[] },
): void {
  if (entry === undefined) return;
  const fact = `set ${entry.name} is ${entry.firstUid}..${entry.lastUid} of cluster ${entry.clusterId}`;
  const advice = `if its counters are above every number of that cluster, give --replaces ${entry.clusterId}`;
  if (isFoundedAnew(report, entry) && input.replaces !== entry.clusterId)
    throw invalid(`${fact}, which was bootstrapped again on empty data directories: restore a snapshot, or, ${advice}`);
  if (entry.clusterId === report.clusterId) return;
  if (!isSameRange(entry, report))
    throw invalid(
      `${fact}, but cluster ${report.clusterId} has other uids: ` +
        'the name is taken, or a set belongs to another map already',
    );
  if (!idsOf(report, [entry, ...entries], input.replaces).includes(entry.clusterId))
    throw invalid(`${fact}, and cluster ${report.clusterId} cannot prove that it was restored from it; ${advice}`);
  if (input.answers.some((answer) => answer.report?.clusterId === entry.clusterId))
    throw invalid(
      `${fact}, which still runs: stop it permanently, because two clusters would allocate the same numbers`,
    );
}

/** The cluster's id, followed by the ids of the clusters that it succeeds by its lineage or by an operator's word. */
function idsOf(report: SetReport, entries: readonly SetEntry[], replaces?: string): string[] {
  const own = entries.filter((entry) => isSameRange(entry, report));
  const replaced = own.map(({ clusterId }) => clusterId).filter((id) => id === replaces);
  const ids = [report.clusterId, ...replaced, ...report.lineage];
  return [
    ...new Set([
      ...ids,
      ...own.flatMap(({ clusterId, formerClusterIds = [] }) => (ids.includes(clusterId) ? formerClusterIds : [])),
    ]),
  ];
}

/** Whether the set is the entry's cluster or its successor. `entries` may record an operator's earlier --replaces. */
function isProven(report: SetReport, entry: SetEntry, entries: readonly SetEntry[]): boolean {
  return (
    isSameRange(entry, report) && !isFoundedAnew(report, entry) && idsOf(report, entries).includes(entry.clusterId)
  );
}

function isFoundedAnew({ clusterId, foundingId, lineage }: SetReport, entry: SetEntry): boolean {
  const known = foundingOf(entry);
  return (
    known !== undefined && foundingMismatch(known, { clusterId, foundingId, formerClusterIds: lineage }) !== undefined
  );
}

function isSameRange(one: UidRange, other: UidRange): boolean {
  return one.firstUid === other.firstUid && one.lastUid === other.lastUid;
}

/** The order of seeds does not matter. */
export function isSameMap(one: SetMap, other: SetMap): boolean {
  const entryText = ({
    name,
    firstUid,
    lastUid,
    clusterId,
    seeds,
    isConfirmed = false,
    foundingId,
  }: SetEntry): string =>
    `${name} ${firstUid} ${lastUid} ${clusterId} ${[...seeds].sort().join(',')} ${isConfirmed} ${foundingId}`;
  const text = ({ version, home, sets }: SetMap): string => `${version} ${home} ${sets.map(entryText).join(' ')}`;
  return text(one) === text(other);
}

/** One difference between the set map and a set. */
export interface SetProblem {
  readonly set: string;
  readonly problem: string;
  /** Numbers can repeat for as long as the problem lasts. */
  readonly isUnsafe: boolean;
}

/** Compares the map of the set `own` with the answers for its entries. */
export function findSetProblems(own: SetReport, answers: readonly SetAnswer[]): SetProblem[] {
  return answers.flatMap((answer) => {
    const { entry, report } = answer;
    const set = entry.name;
    const isMember = report !== undefined && isProven(report, entry, report.map.sets);
    const servesKeysToo = isMember && report.servesKeys && set !== own.map.home;
    const isUnsafe = servesKeysToo || (report !== undefined && isFoundedAnew(report, entry));
    const problem = servesKeysToo
      ? `serves keys too, so their numbers can repeat those of the home set ${own.map.home}`
      : problemOf(own, answer, isMember);
    return problem === undefined ? [] : [{ set, problem: `set ${set} ${problem}`, isUnsafe }];
  });
}

function problemOf(own: SetReport, { entry, report, error }: SetAnswer, isMember: boolean): string | undefined {
  if (report === undefined) return `cannot be checked at its seeds ${entry.seeds.join(',')}: ${error}`;
  if (isFoundedAnew(report, entry))
    return 'was bootstrapped again on empty data directories, so its numbers repeat: stop it and restore a snapshot';
  if (!isMember) {
    const effect = entry.isConfirmed
      ? 'clients refuse it'
      : 'clients still accept it, because the entry is not confirmed';
    return (
      `is cluster ${entry.clusterId} in the map, ` +
      `but its seeds lead to cluster ${report.clusterId}, which is no proven successor: ${effect}`
    );
  }
  if (report.clusterId !== entry.clusterId)
    return `was restored as cluster ${report.clusterId} and is not linked again yet`;
  if (report.map.version === 0) return 'has no copy of the set map: it missed the copy or has lost data';
  if (!isSameMap(report.map, own.map))
    return (
      'has another copy of the set map than this set (version ' +
      `${report.map.version} there, ${own.map.version} here)`
    );
  return entry.isConfirmed ? undefined : 'is not confirmed, so clients do not check its cluster id';
}
