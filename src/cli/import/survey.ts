import { SeqError, refusalOf } from '../../base/errors.ts';
import { ceilingCountMaxOf, SHARED_LEAD_RAISES } from '../../model/ceilings.ts';
import { contains, locate } from '../../model/geometry.ts';
import { toUid } from '../../model/ids.ts';
import { encodeKey, keySlotCountOf, locateKey, servedKeySlotsOf } from '../../model/keys.ts';
import type { RoutingTable } from '../../model/routing.ts';
import type { SetEntry, SetMap } from '../../model/sets.ts';
import type { ListSectionsResponse, SectionView } from '../../rpc/gen/seqsvr/v1/placement.ts';
import type { CounterName } from '../connect/connection.ts';
import { fetchSections, type ClusterSession } from '../connect/session.ts';
import { allSectionsOf, ceilingIn } from '../print/placement-rows.ts';
import { fetchSetReport } from '../set/survey.ts';

/** The limits of signed 32-bit columns and of exact floating-point numbers. */
const LIMITS = [
  { name: '2^31, the limit of 32-bit columns', value: 2n ** 31n },
  { name: '2^53, above which JavaScript and many JSON parsers round', value: 2n ** 53n },
] as const;

export interface ImportJob {
  /** The counters of the source with their highest numbers. They are iterated once for each set. */
  readonly counters: Iterable<CounterName & { readonly seq: bigint }>;
  /** Added to each number. */
  readonly margin: bigint;
}

/** One of the counters that an import moves highest in its section. */
export interface Top {
  readonly counter: CounterName;
  readonly slot: number;
  readonly to: bigint;
}

/** What an import does to the ceilings of one set. */
export interface SetSurvey {
  readonly endpoints: readonly string[];
  readonly table: RoutingTable;
  /** By section, highest first: one counter more than the section has room for own ceilings. */
  readonly tops: ReadonlyMap<number, readonly Top[]>;
  readonly lifts: readonly SharedLift[];
}

/** A shared ceiling before and after the import. A crash lifts the section's other counters to it. */
export interface SharedLift {
  readonly from: bigint;
  readonly to: bigint;
}

/** Surveys each set that the import touches, and changes nothing. A set that cannot be asked yields its error. */
export async function surveyImport(job: ImportJob, session: ClusterSession): Promise<(SetSurvey | SeqError)[]> {
  const finderAt = (endpoints: readonly string[]) => session.newFinder({ endpoints, pool: session.pool.branch() });
  const surveySet = async (endpoints: readonly string[]): Promise<SetSurvey> => {
    const { table } = await fetchSetReport(finderAt(endpoints));
    const tops = topsOf(job, table);
    return {
      endpoints,
      table,
      tops,
      lifts: sharedLiftsOf({ table, tops }, await fetchSections(finderAt(endpoints))),
    };
  };
  const home = await fetchSetReport(finderAt(session.endpoints)).catch(refusalOf);
  if (home instanceof SeqError) return [home];
  const { map, firstUid } = home;
  const surveys = [await surveySet(session.endpoints).catch(refusalOf)];
  for (const set of map.sets)
    if (set.firstUid !== firstUid && isAffected(job, set, map))
      surveys.push(await surveySet(set.seeds).catch(refusalOf));
  return surveys;
}

/**
 * Says how far a crash after the import could lift counters that it does not move so far. `highest` is the import's
 * highest number, which is the only bound if a set could not be asked.
 */
export function forecastOf(surveys: readonly (Pick<SetSurvey, 'lifts'> | SeqError)[], highest: bigint): string[] {
  const error = surveys.find((survey) => survey instanceof SeqError);
  const lifts = surveys.flatMap((survey) => (survey instanceof SeqError ? [{ from: 0n, to: highest }] : survey.lifts));
  const most = lifts.reduce((found, { to }) => (to > found ? to : found), 0n);
  const where =
    error === undefined
      ? `in ${lifts.length} of the sections`
      : `at worst (the stores could not be asked: ${error.message})`;
  const crossed = LIMITS.filter(({ value }) => lifts.some(({ from, to }) => from < value && to >= value));
  return [
    lifts.length === 0
      ? 'after this import, a crash makes no other counter jump further than it would now'
      : `after this import, a crash could make other counters jump to about ${most}, ${where}`,
    ...crossed.map(
      ({ name }) => `warning: a crash could then make other counters jump past ${name}, and counters never go back`,
    ),
  ];
}

/** Returns the highest counters of each section that the set has. */
export function topsOf({ counters, margin }: ImportJob, table: RoutingTable): Map<number, Top[]> {
  const found = new Map<number, { tops: Top[]; least: bigint; readonly count: number }>();
  for (const counter of counters) {
    const location = locationOf(counter, table);
    if (location === undefined) continue;
    const section = found.get(location.section) ?? {
      tops: [],
      least: 0n,
      count: ownCountOf(table, location.section) + 1,
    };
    const to = counter.seq + margin;
    if (to <= section.least) continue;
    found.set(location.section, section);
    if (section.tops.push({ counter, slot: location.slot, to }) < 2 * section.count) continue;
    section.tops = highestSlots(section.tops, section.count);
    section.least = section.tops[section.count - 1]?.to ?? 0n;
  }
  return new Map([...found].map(([section, { tops, count }]) => [section, highestSlots(tops, count)]));
}

/** Returns the shared ceilings that the import lifts. */
export function sharedLiftsOf(survey: Pick<SetSurvey, 'table' | 'tops'>, list: ListSectionsResponse): SharedLift[] {
  const { raiseBy = 0n } = list;
  return withViews(survey, list).flatMap(({ section, view, tops }) => {
    const from = ceilingIn(view, undefined);
    const own = (view.ceilings?.own ?? []).map(({ slot, ceiling }) => ({ slot, to: ceiling }));
    const lifted = tops
      .filter(({ slot, to }) => to > ceilingIn(view, slot))
      .map(({ slot, to }) => ({ slot, to: to + raiseBy }));
    // The highest counters get own ceilings, unless they are close to the shared one.
    const count = ownCountOf(survey.table, section);
    const shared = highestSlots([...own, ...lifted], count + 1)[count]?.to ?? 0n;
    const near = lifted.find(({ to }) => to <= from + SHARED_LEAD_RAISES * raiseBy)?.to ?? 0n;
    const to = shared > near ? shared : near;
    return to > from ? [{ from, to }] : [];
  });
}

/** Pairs the highest counters of each section with the section's current values. */
export function withViews(
  survey: Pick<SetSurvey, 'tops'>,
  list: ListSectionsResponse,
): { readonly section: number; readonly view: SectionView; readonly tops: readonly Top[] }[] {
  return allSectionsOf(list).flatMap((view) =>
    Array.from({ length: view.sectionCount }, (_, at) => view.firstSection + at).flatMap((section) => {
      const tops = survey.tops.get(section);
      return tops === undefined ? [] : [{ section, view, tops }];
    }),
  );
}

function ownCountOf(table: RoutingTable, section: number): number {
  return ceilingCountMaxOf(keySlotCountOf(table, section));
}

/** Keeps the highest entry of the `count` highest slots, in the order in which a store keeps own ceilings. */
function highestSlots<Entry extends Pick<Top, 'slot' | 'to'>>(entries: readonly Entry[], count: number): Entry[] {
  const bySlot = new Map<number, Entry>();
  for (const entry of entries.toSorted((one, other) => Number(other.to - one.to) || one.slot - other.slot))
    if (bySlot.size < count && !bySlot.has(entry.slot)) bySlot.set(entry.slot, entry);
  return [...bySlot.values()];
}

function isAffected({ counters }: ImportJob, { name, firstUid, lastUid }: SetEntry, { home }: SetMap): boolean {
  for (const { uid } of counters)
    if (uid === undefined ? name === home : firstUid <= uid && uid <= lastUid) return true;
  return false;
}

/** Returns `undefined` for a counter of another set. */
function locationOf(
  { uid, key }: CounterName,
  table: RoutingTable,
): { readonly section: number; readonly slot: number } | undefined {
  if (key !== undefined) return servedKeySlotsOf(table) && locateKey(table, encodeKey(key));
  return contains(table.geometry, toUid(uid)) ? locate(table.geometry, toUid(uid)) : undefined;
}
