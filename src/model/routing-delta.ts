import { sectionCountOf } from './geometry.ts';
import type { AllocId, Epoch, SectionId } from './ids.ts';
import { isSameKeySlots } from './keys.ts';
import type { AllocEndpoint, RoutingTable, SectionRange, StoreEndpoint } from './routing.ts';
import { isSameWriteTerms } from './stable.ts';
import { isNewer, isSame, type Version } from './version.ts';

/** A range of sections whose owner or epoch changed. */
export interface ChangedRange extends SectionRange {
  readonly firstSection: SectionId;
}

/** The changes from one routing table to a newer table of the same set. */
export interface RoutingDelta {
  /** The delta applies only to the table with exactly this version. */
  readonly basedOn: Version;
  readonly version: Version;
  /** AllocSvrs that are new or have changed, in id order. */
  readonly allocs: readonly AllocEndpoint[];
  readonly goneAllocs: readonly AllocId[];
  /** The changed ranges, in section order. `alloc` indexes the AllocSvrs of the NEW table, sorted by id. */
  readonly runs: readonly ChangedRange[];
  /** `undefined` if the stores are unchanged. */
  readonly stores: readonly StoreEndpoint[] | undefined;
  /** Present if the set has key sections, whose changes travel in a field of their own. */
  readonly firstKeySection?: number;
}

/**
 * Computes a delta. Returns `undefined` unless `newer` is a later version of the same generation with the same key
 * slots and write terms, which only a whole table carries.
 */
export function diffTables(older: RoutingTable, newer: RoutingTable): RoutingDelta | undefined {
  if (!isNewer(newer.version, older.version) || newer.version.generation !== older.version.generation) return undefined;
  if (!isSameKeySlots(older.keySlots, newer.keySlots) || older.keySlots?.isRetired !== newer.keySlots?.isRetired)
    return undefined;
  if (!isSameWriteTerms(older, newer)) return undefined;
  const before = new Map(older.allocs.map((alloc) => [alloc.id, alloc]));
  const after = new Set(newer.allocs.map(({ id }) => id));
  return {
    basedOn: older.version,
    version: newer.version,
    allocs: newer.allocs.filter((alloc) => !isSameAlloc(before.get(alloc.id), alloc)),
    goneAllocs: older.allocs.map(({ id }) => id).filter((id) => !after.has(id)),
    runs: changedRanges(older, newer),
    stores: isSameStores(older.stores, newer.stores) ? undefined : newer.stores,
    ...(newer.keySlots === undefined ? {} : { firstKeySection: sectionCountOf(newer.geometry) }),
  };
}

/**
 * Applies a delta. Returns `undefined` if the delta is based on another version or is inconsistent with the table. The
 * caller then needs the full table.
 */
export function patchTable(table: RoutingTable, delta: RoutingDelta): RoutingTable | undefined {
  if (!isSame(table.version, delta.basedOn)) return undefined;
  const gone = new Set<AllocId>([...delta.goneAllocs, ...delta.allocs.map(({ id }) => id)]);
  const allocs = [...table.allocs.filter(({ id }) => !gone.has(id)), ...delta.allocs].sort((one, other) =>
    one.id < other.id ? -1 : 1,
  );
  if (delta.runs.some(({ alloc }) => alloc !== undefined && alloc >= allocs.length)) return undefined;
  const indexOf = new Map(allocs.map(({ id }, index) => [id, index]));
  const reindex = table.allocs.map(({ id }) => indexOf.get(id));
  const runs = patchRanges(table.runs, delta.runs, (alloc) => (alloc === undefined ? undefined : reindex[alloc]));
  return runs === undefined
    ? undefined
    : { ...table, version: delta.version, allocs, stores: delta.stores ?? table.stores, runs };
}

/** How many recent tables a server keeps as bases for deltas. */
const TABLES_KEPT_MAX = 32;

/** A server's recent routing tables. The delta from each of them to the newest is computed once and cached. */
export class TableHistory {
  readonly #tables: RoutingTable[] = [];
  readonly #deltas = new Map<RoutingTable, RoutingDelta | undefined>();

  /** Adds the newest table. A table that is not newer than the current one is ignored. */
  add(table: RoutingTable): void {
    const newest = this.#tables.at(-1);
    if (newest === table || (newest !== undefined && !isNewer(table.version, newest.version))) return;
    this.#tables.push(table);
    if (this.#tables.length > TABLES_KEPT_MAX) this.#tables.shift();
    this.#deltas.clear();
  }

  /**
   * Returns the delta from `version` to the newest table. Returns `undefined` if that version is unknown or already the
   * newest, or if the delta would be no smaller than the full table.
   */
  deltaFrom(version: Version): RoutingDelta | undefined {
    const newest = this.#tables.at(-1);
    const known = this.#tables.find((table) => isSame(table.version, version));
    if (newest === undefined || known === undefined || known === newest) return undefined;
    if (!this.#deltas.has(known)) {
      const delta = diffTables(known, newest);
      // A range takes about as many bytes in a delta as in a full table.
      this.#deltas.set(known, delta !== undefined && delta.runs.length < newest.runs.length ? delta : undefined);
    }
    return this.#deltas.get(known);
  }
}

/** The owner and epoch of a range in one table. */
interface RangeOwner {
  readonly epoch: Epoch;
  /** `undefined` if the range has no owner. */
  readonly alloc: number | undefined;
  readonly ownerId: AllocId | undefined;
}

/** Calls `visit` for each range whose owner or epoch differs between two tables of one set, in section order. */
export function forEachChange(
  older: RoutingTable,
  newer: RoutingTable,
  visit: (
    range: { readonly firstSection: SectionId; readonly sectionCount: number },
    before: RangeOwner,
    after: RangeOwner,
  ) => void,
): void {
  const before = new Cursor(older);
  const after = new Cursor(newer);
  for (let section = 0; !after.isAtEnd;) {
    // Key sections that the older table lacks count as never owned.
    const sectionCount = before.isAtEnd ? after.left : Math.min(before.left, after.left);
    const isAlike = before.epoch === after.epoch && before.ownerId === after.ownerId;
    if (!isAlike) visit({ firstSection: section as SectionId, sectionCount }, before, after);
    section += sectionCount;
    before.take(sectionCount);
    after.take(sectionCount);
  }
}

/** Merges adjacent changes that have the same new owner and epoch. */
function changedRanges(older: RoutingTable, newer: RoutingTable): readonly ChangedRange[] {
  const changed: ChangedRange[] = [];
  forEachChange(older, newer, (range, _, { alloc, epoch }) => appendChange(changed, { ...range, alloc, epoch }));
  return changed;
}

function appendChange(ranges: ChangedRange[], next: ChangedRange): void {
  const last = ranges.at(-1);
  if (
    last !== undefined &&
    last.firstSection + last.sectionCount === next.firstSection &&
    last.alloc === next.alloc &&
    last.epoch === next.epoch
  )
    ranges[ranges.length - 1] = { ...last, sectionCount: last.sectionCount + next.sectionCount };
  else ranges.push(next);
}

/** Overlays the changed ranges on the old ones. Returns `undefined` if a change extends past the last section. */
function patchRanges(
  old: readonly SectionRange[],
  changed: readonly ChangedRange[],
  reindex: (alloc: number | undefined) => number | undefined,
): readonly SectionRange[] | undefined {
  const ranges: SectionRange[] = [];
  let at = 0;
  let end = 0;
  let next = 0;
  const append = (range: SectionRange): void => {
    const last = ranges.at(-1);
    if (last?.alloc === range.alloc && last?.epoch === range.epoch && last !== undefined)
      ranges[ranges.length - 1] = { ...last, sectionCount: last.sectionCount + range.sectionCount };
    else ranges.push(range);
  };
  for (const { sectionCount, alloc, epoch } of old) {
    end += sectionCount;
    while (at < end) {
      const change = changed[next];
      const begin = change?.firstSection ?? end;
      if (begin > at) {
        const kept = Math.min(begin, end) - at;
        append({ sectionCount: kept, alloc: reindex(alloc), epoch });
        at += kept;
      } else if (change !== undefined) {
        append({ sectionCount: change.sectionCount, alloc: change.alloc, epoch: change.epoch });
        at += change.sectionCount;
        next += 1;
      }
    }
  }
  return at === end && next === changed.length ? ranges : undefined;
}

/** A position within the ranges of a table. */
class Cursor implements RangeOwner {
  readonly #table: RoutingTable;
  #index = 0;
  left: number;

  constructor(table: RoutingTable) {
    this.#table = table;
    this.left = table.runs[0]?.sectionCount ?? 0;
  }

  get isAtEnd(): boolean {
    return this.#index >= this.#table.runs.length;
  }

  get epoch(): Epoch {
    return (this.#table.runs[this.#index]?.epoch ?? 0) as Epoch;
  }

  get alloc(): number | undefined {
    return this.#table.runs[this.#index]?.alloc;
  }

  get ownerId(): AllocId | undefined {
    return this.alloc === undefined ? undefined : this.#table.allocs[this.alloc]?.id;
  }

  take(count: number): void {
    this.left -= count;
    if (this.left > 0) return;
    this.#index += 1;
    this.left = this.#table.runs[this.#index]?.sectionCount ?? 0;
  }
}

function isSameAlloc(one: AllocEndpoint | undefined, other: AllocEndpoint): boolean {
  return one?.address === other.address && one.zone === other.zone;
}

function isSameStores(one: readonly StoreEndpoint[], other: readonly StoreEndpoint[]): boolean {
  return (
    one.length === other.length &&
    one.every(
      ({ id, name, address }, at) => id === other[at]?.id && name === other[at].name && address === other[at].address,
    )
  );
}
