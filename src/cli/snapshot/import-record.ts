import { ADVANCE_MAX } from '../../alloc/counters/counters.js';
import { systemClock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import type { SeqClient } from '../../client/client.js';
import { contains, locate } from '../../model/geometry.js';
import { toUid } from '../../model/ids.js';
import { encodeKey, locateKey, servedKeySlotsOf } from '../../model/keys.js';
import type { RoutingTable } from '../../model/routing.js';
import type { SetEntry, SetMap } from '../../model/sets.js';
import type { ImportedSpan } from '../../rpc/gen/seqsvr/v1/log.js';
import { PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.js';
import { IMPORTS_LEVEL, SPANS_MAX } from '../../store/state/imports.js';
import { counterOf } from '../commands/seq.js';
import type { ConnectionArgs, CounterName } from '../connection.js';
import { withPool } from '../inspect.js';
import { fetchSections } from '../session.js';
import { fetchSetReport } from '../sets/survey.js';
import { StoreFinder } from '../store-finder.js';
import type { Streams } from '../terminal.js';

interface ImportJob {
  readonly client: SeqClient;
  /** The counters of the source with their highest numbers. They are iterated once for each set. */
  readonly counters: Iterable<CounterName & { readonly seq: bigint }>;
  /** Added to each number. */
  readonly margin: bigint;
}

/** The counter that an import moves highest in a section. */
interface Top {
  readonly counter: CounterName;
  readonly to: bigint;
}

/**
 * Advances the highest counter of each section and tells the stores how far that lifted the section, so that a restore
 * does not take the import for traffic. Call it BEFORE the other counters are advanced: they then stay within the
 * window. A failure is only reported, because it makes a later bump larger and never smaller.
 */
export async function recordImport(job: ImportJob, args: ConnectionArgs, { output }: Streams): Promise<void> {
  const report = (error: unknown): void => {
    if (!SeqError.is(error)) throw error;
    output.talk(`the stores have no record of this import, so 'snapshot restore --bump auto' will take it for traffic: ${error.message}`);
  };
  await withPool(args, async (pool) => {
    const finderAt = (endpoints: readonly string[]) => {
      const options = { endpoints, pool: pool.branch(), clock: systemClock, timeoutMs: args.timeoutMs };
      return (): StoreFinder => new StoreFinder(options);
    };
    const { map, firstUid } = await fetchSetReport(finderAt(args.endpoints)());
    await recordInSet(job, finderAt(args.endpoints)).catch(report);
    for (const set of map.sets) if (set.firstUid !== firstUid && isAffected(job, set, map)) await recordInSet(job, finderAt(set.seeds)).catch(report);
  }).catch(report);
}

function isAffected({ counters }: ImportJob, { name, firstUid, lastUid }: SetEntry, { home }: SetMap): boolean {
  for (const { uid } of counters) if (uid === undefined ? name === home : firstUid <= uid && uid <= lastUid) return true;
  return false;
}

/** `newFinder` starts a new timeout. */
async function recordInSet(job: ImportJob, newFinder: () => StoreFinder): Promise<void> {
  const { table, level } = await fetchSetReport(newFinder());
  const tops = topsOf(job, table);
  if (tops.size === 0) return;
  if (level < IMPORTS_LEVEL) throw new SeqError('INVALID_ARGUMENT', `that needs cluster level ${IMPORTS_LEVEL}, and it is ${level}`);
  const { sections, keys } = await fetchSections(newFinder());
  const lifts = [...sections, ...(keys?.sections ?? [])].flatMap(({ firstSection, sectionCount, maxSeq }) =>
    Array.from({ length: sectionCount }, (_, at) => firstSection + at).flatMap((section) => {
      const top = tops.get(section);
      return top !== undefined && top.to > maxSeq ? [{ ...top, section, maxSeq }] : [];
    }),
  );
  for (let from = 0; from < lifts.length; from += SPANS_MAX) {
    const spans = await Promise.all(lifts.slice(from, from + SPANS_MAX).map((top) => lift(job.client, top)));
    await newFinder().callLeader((channel, options) => channel.call(Placement.recordImport, { spans }, options));
  }
}

function topsOf({ counters, margin }: ImportJob, table: RoutingTable): Map<number, Top> {
  const tops = new Map<number, Top>();
  for (const counter of counters) {
    const section = sectionOf(counter, table);
    const to = counter.seq + margin;
    if (section !== undefined && to > (tops.get(section)?.to ?? 0n)) tops.set(section, { counter, to });
  }
  return tops;
}

/** Returns `undefined` for a counter of another set. */
function sectionOf({ uid, key }: CounterName, table: RoutingTable): number | undefined {
  if (key !== undefined) return servedKeySlotsOf(table) && locateKey(table, encodeKey(key)).section;
  return contains(table.geometry, toUid(uid)) ? locate(table.geometry, toUid(uid)).section : undefined;
}

/** Uses advance() even for a short way, because an AllocSvr takes a range for traffic and opens a wide window. */
async function lift(client: SeqClient, top: Top & { readonly section: number; readonly maxSeq: bigint }): Promise<ImportedSpan> {
  const { section, maxSeq, to } = top;
  const counter = counterOf(client, top.counter);
  const { seq: before } = await counter.current();
  for (let seq = before; seq < to; ) seq = await counter.advance(to - seq > ADVANCE_MAX ? seq + ADVANCE_MAX : to);
  // Growth up to the counter's own value was traffic.
  return { section, from: before > maxSeq ? before : maxSeq, to };
}
