import { assert } from '../base/assert.ts';
import { type Geometry, sectionCountOf } from './geometry.ts';
import type { AllocId, Epoch, SectionId } from './ids.ts';
import { type KeySlots, totalSectionCountOf } from './keys.ts';
import type { WriteTerms } from './stable.ts';
import type { Version } from './version.ts';

/** An AllocSvr as listed in the routing table. */
export interface AllocEndpoint {
  readonly id: AllocId;
  /** `host:port` of its client-facing listener. */
  readonly address: string;
  /** The failure domain, or '' if none is configured. The arbiter spreads sections across zones. */
  readonly zone: string;
}

export interface StoreEndpoint {
  readonly id: number;
  readonly name: string;
  /** `host:port` of its store API (AllocSvrs, the CLI and table-less clients dial it). */
  readonly address: string;
}

/** A range of sections with the same owner and epoch. */
export interface SectionRange {
  readonly sectionCount: number;
  /** Index into `allocs`, or `undefined` if the range has no owner. */
  readonly alloc: number | undefined;
  readonly epoch: Epoch;
}

/**
 * Maps every section to the AllocSvr that owns it, as in WeChat's seqsvr. The map is run-length encoded in `runs`,
 * which is named after the wire field.
 * Invariant: the ranges are contiguous and cover every section of the set exactly once, key sections included.
 */
export interface RoutingTable extends WriteTerms {
  readonly version: Version;
  readonly geometry: Geometry;
  /** `undefined` if the set has none. They include a secret, so a table must never be printed whole. */
  readonly keySlots?: KeySlots | undefined;
  readonly allocs: readonly AllocEndpoint[];
  readonly stores: readonly StoreEndpoint[];
  readonly runs: readonly SectionRange[];
  /** 32 hex digits. Stores always set it, and only a table that a test has built may lack it. */
  readonly clusterId?: string | undefined;
  /** The clusters that this one was restored from, newest first. */
  readonly formerClusterIds?: readonly string[] | undefined;
  /** See Founding in identity.ts. */
  readonly foundingId?: string | undefined;
}

/**
 * The name of every gateway in the tables that it serves. Behind a balancer, a caller cannot know which one it reaches.
 */
export const GATEWAY_ID = 'gateway' as AllocId;

/**
 * Returns a set's table as a gateway serves it: with one node at `address`, which owns every section, and no stores.
 */
export function gatewayTableOf(table: RoutingTable, address: string): RoutingTable {
  const runs = [{ sectionCount: totalSectionCountOf(table), alloc: 0, epoch: 1 as Epoch }];
  return { ...table, allocs: [{ id: GATEWAY_ID, address, zone: '' }], stores: [], runs };
}

/** Returns the address in a gateway's table, and `undefined` for any other table. */
export function gatewayAddressOf(table: RoutingTable | undefined): string | undefined {
  return table?.stores.length === 0 && table.allocs[0]?.id === GATEWAY_ID ? table.allocs[0].address : undefined;
}

export interface Owner {
  /** `undefined` if the section has no owner. */
  readonly alloc: AllocEndpoint | undefined;
  readonly epoch: Epoch;
}

/** Looks up the owner of a section in constant time. */
export class RoutingIndex {
  readonly table: RoutingTable;
  /** Each section's index into `table.runs`. The narrowest type is used because a process may have many clients. */
  readonly #rangeIndexes: Uint8Array | Uint16Array | Uint32Array;

  /** The table must be well-formed, i.e. validated by a codec or built by this program. */
  constructor(table: RoutingTable) {
    this.table = table;
    const sectionCount = totalSectionCountOf(table);
    this.#rangeIndexes = newIndexArray(table.runs.length, sectionCount);
    let next = 0;
    for (const [range, { sectionCount: count }] of table.runs.entries()) {
      this.#rangeIndexes.fill(range, next, next + count);
      next += count;
    }
    assert(next === sectionCount, 'the ranges of a routing table cover every section once');
  }

  ownerOf(section: SectionId): Owner {
    const { alloc, epoch } = this.rangeOf(section);
    return { alloc: alloc === undefined ? undefined : this.table.allocs[alloc], epoch };
  }

  rangeOf(section: SectionId): SectionRange {
    const range = this.table.runs[this.#rangeIndexes[section] ?? Number.NaN];
    assert(range !== undefined, 'section outside the routing table');
    return range;
  }
}

function newIndexArray(rangeCount: number, sectionCount: number): Uint8Array | Uint16Array | Uint32Array {
  if (rangeCount <= 2 ** 8) return new Uint8Array(sectionCount);
  return rangeCount <= 2 ** 16 ? new Uint16Array(sectionCount) : new Uint32Array(sectionCount);
}

/** Divides the ranges of a table into those of the uid sections and those of the key sections. */
export function splitRanges({ geometry, keySlots, runs }: RoutingTable): {
  readonly uids: readonly SectionRange[];
  readonly keys: readonly SectionRange[];
} {
  if (keySlots === undefined) return { uids: runs, keys: [] };
  const uids: SectionRange[] = [];
  const keys: SectionRange[] = [];
  let left = sectionCountOf(geometry);
  for (const range of runs) {
    const taken = Math.min(left, range.sectionCount);
    if (taken > 0) uids.push({ ...range, sectionCount: taken });
    if (taken < range.sectionCount) keys.push({ ...range, sectionCount: range.sectionCount - taken });
    left -= taken;
  }
  return { uids, keys };
}

/** Counts the sections that no AllocSvr serves, key sections included. Every report of that number uses this. */
export function unownedCountOf({ runs }: Pick<RoutingTable, 'runs'>): number {
  return runs.reduce((sum, { alloc, sectionCount }) => sum + (alloc === undefined ? sectionCount : 0), 0);
}

/** One range of a routing table with its uids and owner resolved, for display and JSON output. */
export interface RouteRow {
  readonly firstSection: number;
  readonly lastSection: number;
  readonly firstUid: bigint;
  readonly lastUid: bigint;
  /** '' if the range has no owner. */
  readonly alloc: string;
  readonly address: string;
  /** A bigint because it has 64 bits on the wire. JSON output shows it as a string, like all 64-bit values. */
  readonly epoch: bigint;
}

/** Returns up to `limit` rows of uid sections in order, starting with the range that contains `fromSection`. */
export function routeRowsOf(
  table: RoutingTable,
  { fromSection = 0, limit = table.runs.length }: { readonly fromSection?: number; readonly limit?: number } = {},
): RouteRow[] {
  const { geometry, allocs } = table;
  const size = BigInt(geometry.uidsPerSection);
  const rows: RouteRow[] = [];
  let nextSection = 0;
  for (const range of splitRanges(table).uids) {
    if (rows.length === limit) break;
    const firstSection = nextSection;
    nextSection += range.sectionCount;
    if (nextSection <= fromSection) continue;
    const end = geometry.firstUid + BigInt(nextSection) * size - 1n;
    const owner = range.alloc === undefined ? undefined : allocs[range.alloc];
    rows.push({
      firstSection,
      lastSection: nextSection - 1,
      firstUid: geometry.firstUid + BigInt(firstSection) * size,
      // The last section may be shorter than the others.
      lastUid: end < geometry.lastUid ? end : geometry.lastUid,
      alloc: owner?.id ?? '',
      address: owner?.address ?? '',
      epoch: BigInt(range.epoch),
    });
  }
  return rows;
}

/** One range of key sections with its owner resolved, for display and JSON output. */
export type KeyRouteRow = Omit<RouteRow, 'firstUid' | 'lastUid'>;

/** Returns the rows of all key sections in order. */
export function keyRouteRowsOf(table: RoutingTable): KeyRouteRow[] {
  let nextSection = sectionCountOf(table.geometry);
  return splitRanges(table).keys.map(({ sectionCount, alloc, epoch }) => {
    const firstSection = nextSection;
    nextSection += sectionCount;
    const owner = alloc === undefined ? undefined : table.allocs[alloc];
    return {
      firstSection,
      lastSection: nextSection - 1,
      alloc: owner?.id ?? '',
      address: owner?.address ?? '',
      epoch: BigInt(epoch),
    };
  });
}
