import { assert } from '../../base/assert.ts';
import { optional } from '../../base/errors.ts';
import type { Geometry } from '../../model/geometry.ts';
import { type AllocId, type Incarnation, type SectionId, toSectionId } from '../../model/ids.ts';
import { type KeySlots, keySectionCountOf, totalSectionCountOf } from '../../model/keys.ts';
import { DEFAULT_LEASE_TERMS, type LeaseTerms } from '../../model/lease.ts';
import type { Policy } from '../../model/policy.ts';
import { type RoutingTable, type SectionRange, type StoreEndpoint, unownedCountOf } from '../../model/routing.ts';
import { LINEAGE_MAX, type SetMap } from '../../model/sets.ts';
import { NO_VERSION, type Version } from '../../model/version.ts';
import { type IncomingRange, isSameHandoff, type WindowRange } from '../../model/window.ts';
import type { Caller, Member } from './command.ts';
import type { DataAge } from './data-age.ts';
import { type FrozenBlock, SECTIONS_PER_BLOCK } from './frozen-block.ts';
import { type Imports, NO_IMPORTS } from './imports.ts';
import { isSameCeiling, type RangeBounds, type Section, SectionTable, type UniformRange } from './section-table.ts';

export type { Section } from './section-table.ts';

/** The size of the audit trail, a ring buffer indexed by decision number. */
export const AUDIT_MAX = 500;

/** Maximum former members remembered. An older one that connects gets no reply instead of a notice of its removal. */
const REMOVED_MAX = 1_000;

/** The key of the cluster level's record, which does not exist at cluster level 0. */
export const LEVEL_KEY = 'level';
export const BLOCK_PREFIX = 'block/';

/** The cluster's identity, settings and routing version. */
export interface Cluster {
  readonly clusterId: string;
  /** Absent if the cluster was founded below FOUNDING_LEVEL (model/identity.ts). */
  readonly foundingId?: string;
  readonly geometry: Geometry;
  /** Absent until keys are enabled. */
  readonly keySlots?: KeySlots;
  /** Absent while the default applies (model/stable.ts). */
  readonly writeTimeoutMs?: number;
  /** Set while the write timeout is being lowered to it. */
  readonly grantMs?: number;
  readonly lease: LeaseTerms;
  /** The number of times that the lease terms have changed or the write timeout was lowered. */
  readonly leaseNumber: number;
  /** How long the arbiter waits for a lease to expire. It is temporarily longer after the lease was shortened. */
  readonly waitMs: number;
  readonly policy: Policy;
  readonly sets: SetMap;
  /** The total number of audited decisions. */
  readonly auditCount: number;
  /** The default size of a raise, and the first window of every grant. At least 1. */
  readonly raiseBy: bigint;
  readonly version: Version;
}

export interface Alloc {
  readonly id: AllocId;
  /** The current incarnation, which supersedes all earlier ones. */
  readonly incarnation: Incarnation;
  readonly address: string;
  readonly zone: string;
  /** The last few superseded incarnations, newest first. */
  readonly former: readonly Incarnation[];
  /** A `draining` incarnation receives no more sections. A `gone` incarnation has died or was removed. */
  readonly state: 'joined' | 'draining' | 'gone';
  /** The last few incarnations whose parent process reported their exit, newest first. */
  readonly dead: readonly Incarnation[];
}

/** One decision in the audit trail. */
export interface AuditEntry {
  /** Decisions are numbered from 1. */
  readonly number: number;
  /** Unix time on the proposer's wall clock. */
  readonly atMs: number;
  readonly term: number;
  readonly kind: string;
  readonly reason: string;
  /** The number of sections that the decision changed. */
  readonly sectionCount: number;
  readonly version: Version;
}

/** A row of the member table. Raft's configuration determines which members vote. */
export interface MemberEntry extends Member {
  /** A learner that the leader makes a voter once it has caught up. */
  readonly wantsVote: boolean;
  /** The member that leaves when this one becomes a voter. */
  readonly replacesId: number | undefined;
  /** The member is removed when the joint configuration is left. */
  readonly isLeaving: boolean;
}

/** A former member, whose id and data directory can never rejoin. */
export interface RemovedMember {
  readonly id: number;
  readonly nodeUuid: string;
}

/**
 * The replicated state of a set, in memory. Only the state machine changes it, in log order. It tracks the keys of the
 * changed records, so that they can be written to disk.
 */
export class StoreState {
  #cluster: Cluster | undefined;
  #level = 0;
  #lineage: readonly string[] = [];
  #isRehearsal = false;
  #imports = NO_IMPORTS;
  #age: DataAge | undefined;
  readonly #allocs = new Map<AllocId, Alloc>();
  readonly #members = new Map<number, MemberEntry>();
  #removed: readonly RemovedMember[] = [];
  readonly #sections = new SectionTable(0);
  readonly #audit = new Map<number, AuditEntry>();
  readonly #touched = new Set<string>();
  #table: RoutingTable | undefined;

  get cluster(): Cluster | undefined {
    return this.#cluster;
  }

  get version(): Version {
    return this.#cluster?.version ?? NO_VERSION;
  }

  /** The cluster level, which determines the formats that may be written (model/cluster-level.ts). */
  get level(): number {
    return this.#level;
  }

  /** The clusters that this one was restored from, newest first. */
  get lineage(): readonly string[] {
    return this.#lineage;
  }

  /** Whether this cluster comes from a practice restore. It then succeeds no cluster and joins no set map. */
  get isRehearsal(): boolean {
    return this.#isRehearsal;
  }

  /** Requires cluster level 1. A rehearsal requires cluster level 3. */
  setLineage(clusterIds: readonly string[], { isRehearsal = false } = {}): void {
    assert(this.#level > 0 || clusterIds.length === 0, 'a lineage is kept from level 1 on');
    this.#lineage = clusterIds.slice(0, LINEAGE_MAX);
    this.#isRehearsal = isRehearsal;
    this.#table = undefined;
    if (clusterIds.length > 0 || isRehearsal) this.#touched.add('lineage');
  }

  get imports(): Imports {
    return this.#imports;
  }

  setImports(imports: Imports): void {
    this.#imports = imports;
    if (imports.size > 0) this.#touched.add('imports');
  }

  /** `undefined` below cluster level 4. */
  get age(): DataAge | undefined {
    return this.#age;
  }

  setAge(age: DataAge): void {
    this.#age = age;
    this.#touched.add('age');
  }

  setLevel(level: number): void {
    this.#level = level;
    this.#touched.add(LEVEL_KEY);
  }

  get sections(): readonly Section[] {
    return this.#sections.values;
  }

  /** In id order, so that every replica sees the same order. */
  get allocs(): readonly Alloc[] {
    return [...this.#allocs.values()].sort((one, other) => (one.id < other.id ? -1 : 1));
  }

  get members(): readonly MemberEntry[] {
    return [...this.#members.values()].sort((one, other) => one.id - other.id);
  }

  alloc(id: AllocId): Alloc | undefined {
    return this.#allocs.get(id);
  }

  member(id: number): MemberEntry | undefined {
    return this.#members.get(id);
  }

  /** Former members, oldest first. */
  get removed(): readonly RemovedMember[] {
    return this.#removed;
  }

  /** Whether the id or the data directory belonged to a removed member. Neither can be used again. */
  wasMember({ id, nodeUuid }: RemovedMember): boolean {
    return this.#removed.some((removed) => removed.id === id || removed.nodeUuid === nodeUuid);
  }

  /** Whether the incarnation may receive sections. It must be current and not draining. */
  mayOwn(caller: Caller): boolean {
    return this.isCurrent(caller) && this.#allocs.get(caller.allocId)?.state === 'joined';
  }

  /** Whether this is the newest incarnation of an AllocSvr that is not gone. */
  isCurrent({ allocId, incarnation }: Caller): boolean {
    const alloc = this.#allocs.get(allocId);
    return alloc?.incarnation === incarnation && alloc.state !== 'gone';
  }

  /** The audit trail, oldest first. */
  get audit(): readonly AuditEntry[] {
    return [...this.#audit.values()].sort((one, other) => one.number - other.number);
  }

  auditAt(index: number): AuditEntry | undefined {
    return this.#audit.get(index);
  }

  setAudit(entry: AuditEntry): void {
    const index = entry.number % AUDIT_MAX;
    this.#audit.set(index, entry);
    this.#touched.add(auditKey(index));
  }

  setCluster(cluster: Cluster): void {
    this.#sections.growTo(totalSectionCountOf(cluster));
    this.#cluster = cluster;
    this.#table = undefined;
    this.#touched.add('cluster');
  }

  setAlloc(alloc: Alloc): void {
    // Windows carry the address of the AllocSvr that has their counters.
    if (this.#allocs.get(alloc.id)?.address !== alloc.address)
      this.#sections.markHandoffsFrom(alloc.id, this.version.value);
    this.#allocs.set(alloc.id, alloc);
    this.#touched.add(`alloc/${alloc.id}`);
  }

  removeAlloc(id: AllocId): void {
    this.#sections.markHandoffsFrom(id, this.version.value);
    this.#allocs.delete(id);
    this.#touched.add(`alloc/${id}`);
  }

  setMember(member: MemberEntry): void {
    this.#members.set(member.id, member);
    this.#table = undefined;
    this.#touched.add(`member/${member.id}`);
  }

  removeMember(id: number): void {
    const member = this.#members.get(id);
    assert(member !== undefined, 'only a member is removed');
    this.#members.delete(id);
    this.#table = undefined;
    this.#touched.add(`member/${id}`);
    this.setRemoved([...this.#removed, { id, nodeUuid: member.nodeUuid }]);
  }

  setRemoved(removed: readonly RemovedMember[]): void {
    this.#removed = removed.slice(-REMOVED_MAX);
    this.#touched.add('removed');
  }

  setSection(section: number, value: Section): void {
    this.setSections({ firstSection: section, sectionCount: 1 }, value);
  }

  setSections(range: RangeBounds, value: Section): void {
    this.#sections.fill(range, value, this.version.value);
    const end = range.firstSection + range.sectionCount;
    for (let block = Math.floor(range.firstSection / SECTIONS_PER_BLOCK); block * SECTIONS_PER_BLOCK < end; block += 1)
      this.#touched.add(blockKey(block));
  }

  /** Whether the range is not empty and lies within the set. */
  hasSections(range: RangeBounds): boolean {
    return this.#sections.contains(range);
  }

  /** The ranges of equal sections, by default in the whole set. Empty unless the set has all sections of `within`. */
  uniformRanges(within?: RangeBounds): readonly UniformRange[] {
    return this.#sections.ranges(within);
  }

  /** Sections of one block, for its record. */
  block(number: number): readonly Section[] {
    return this.sections.slice(number * SECTIONS_PER_BLOCK, (number + 1) * SECTIONS_PER_BLOCK);
  }

  /** Keys that changed since this was last called, in a fixed order. */
  takeTouched(): readonly string[] {
    const keys = [...this.#touched].sort();
    this.#touched.clear();
    return keys;
  }

  /** See SectionTable.freeze(). */
  freezeSections(): readonly FrozenBlock<Section>[] {
    return this.#sections.freeze();
  }

  /** The keys of all records except blocks, in a fixed order. */
  keysBeforeBlocks(): readonly string[] {
    if (this.#cluster === undefined) return [];
    const removed = this.#removed.length === 0 ? [] : ['removed'];
    return [
      'cluster',
      ...(this.#level === 0 ? [] : [LEVEL_KEY]),
      ...(this.#lineage.length === 0 && !this.#isRehearsal ? [] : ['lineage']),
      ...(this.#imports.size === 0 ? [] : ['imports']),
      ...(this.#age === undefined ? [] : ['age']),
      ...this.allocs.map(({ id }) => `alloc/${id}`),
      ...this.members.map(({ id }) => `member/${id}`),
      ...removed,
      ...[...this.#audit.keys()].sort((one, other) => one - other).map(auditKey),
    ];
  }

  /** The routing table, cached until the version changes. `undefined` before the bootstrap. */
  table(): RoutingTable | undefined {
    if (this.#cluster === undefined) return undefined;
    this.#table ??= this.#makeTable(this.#cluster);
    return this.#table;
  }

  /** The number of sections without an owner in the routing table. A superseded or gone owner counts as none. */
  get unownedCount(): number {
    return unownedCountOf(this.table() ?? { runs: [] });
  }

  /** The number of key slots with a ceiling of their own. */
  get ownCeilingCount(): number {
    const keySections = this.sections.slice(this.sections.length - keySectionCountOf(this.#cluster?.keySlots));
    return keySections.reduce((sum, { ceilings }) => sum + (ceilings?.length ?? 0), 0);
  }

  /** The window blocks that may have changed since a routing version of this generation. 0 selects all. */
  blocksChangedSince(versionValue: number): readonly number[] {
    return this.#sections.blocksChangedSince(versionValue);
  }

  /** See SectionTable.plannedSuccessorOf(). */
  plannedSuccessorOf(caller: Caller, block: number, versionValue: number): AllocId | undefined {
    return this.#sections.plannedSuccessorOf(caller, block, versionValue);
  }

  /** The windows that one incarnation may serve, in section order and by default in the whole set. */
  windowsOf({ allocId, incarnation }: Caller, within?: RangeBounds): readonly WindowRange[] {
    const isOwn = ({ owner }: Section): boolean => owner?.incarnation === incarnation && owner.allocId === allocId;
    return this.#collect(
      (one, other) => (isOwn(one) ? isOwn(other) && isAlikeWindow(one, other) : !isOwn(other)),
      (section, first, sectionCount): readonly WindowRange[] => {
        return isOwn(section) ? [this.#windowOf(section, first, sectionCount)] : [];
      },
      this.#sections.ranges(within),
    ).flat();
  }

  /** The sections that have this incarnation as their successor, in section order. */
  incomingOf({ allocId, incarnation }: Caller): readonly IncomingRange[] {
    const isIncoming = ({ next }: Section): boolean => next?.incarnation === incarnation && next.allocId === allocId;
    return this.#collect(
      (one, other) =>
        isIncoming(one) === isIncoming(other) &&
        (!isIncoming(one) || (one.epoch === other.epoch && one.owner?.incarnation === other.owner?.incarnation)),
      ({ owner, epoch, next }, first, sectionCount): readonly IncomingRange[] => {
        const from = owner && this.#allocs.get(owner.allocId);
        if (from === undefined || next?.incarnation !== incarnation || next.allocId !== allocId) return [];
        return [{ firstSection: toSectionId(first), sectionCount, epoch, from: from.id, fromAddress: from.address }];
      },
    ).flat();
  }

  /** The owner, current or superseded, and the successor of all sections, as ranges. */
  ownedRanges(): readonly {
    readonly firstSection: SectionId;
    readonly sectionCount: number;
    readonly ownerIncarnation: Incarnation | undefined;
    readonly ownerId: AllocId | undefined;
    /** The successor in a planned move. */
    readonly next: Incarnation | undefined;
    /** For unassigned sections, the AllocSvr that has the counters for the next owner. */
    readonly counterHolder: AllocId | undefined;
    readonly isPinned: boolean;
  }[] {
    const counterHolderOf = ({ owner, handoff }: Section): AllocId | undefined =>
      owner === undefined ? handoff?.from : undefined;
    return this.#collect(
      (one, other) =>
        one.owner?.incarnation === other.owner?.incarnation &&
        one.next?.incarnation === other.next?.incarnation &&
        counterHolderOf(one) === counterHolderOf(other) &&
        one.isPinned === other.isPinned,
      (section, firstSection, sectionCount) => ({
        firstSection: toSectionId(firstSection),
        sectionCount,
        ownerIncarnation: section.owner?.incarnation,
        ownerId: section.owner?.allocId,
        next: section.next?.incarnation,
        counterHolder: counterHolderOf(section),
        isPinned: section.isPinned,
      }),
    );
  }

  /**
   * Merges the neighbouring ranges that `isAlike` accepts. By default, sections with the same placement are always
   * merged.
   */
  #collect<Merged>(
    isAlike: (one: Section, other: Section) => boolean,
    make: (section: Section, first: number, count: number) => Merged,
    ranges = this.#sections.placementRanges(),
  ): Merged[] {
    let [start] = ranges;
    if (start === undefined) return [];
    const merged: Merged[] = [];
    let end = 0;
    for (const range of ranges) {
      end = range.firstSection + range.sectionCount;
      if (range === start || isAlike(start.value, range.value)) continue;
      merged.push(make(start.value, start.firstSection, range.firstSection - start.firstSection));
      start = range;
    }
    merged.push(make(start.value, start.firstSection, end - start.firstSection));
    return merged;
  }

  #windowOf(
    { epoch, base, maxSeq, ceilings, next, handoff, isQuiet }: Section,
    first: number,
    sectionCount: number,
  ): WindowRange {
    const window: { -readonly [Field in keyof WindowRange]: WindowRange[Field] } = {
      firstSection: toSectionId(first),
      sectionCount,
      epoch,
      base,
      maxSeq,
      leaving: next !== undefined,
    };
    // Spreads would take most of the time of a reply with thousands of windows.
    if (ceilings !== undefined) window.ceilings = ceilings;
    if (next !== undefined) window.next = next.allocId;
    if (isQuiet === true) window.isQuiet = true;
    if (handoff === undefined) return window;
    const fromAddress = this.#allocs.get(handoff.from)?.address;
    window.handoff =
      fromAddress === undefined
        ? handoff
        : { epoch: handoff.epoch, digest: handoff.digest, from: handoff.from, fromAddress };
    return window;
  }

  #makeTable({
    clusterId,
    foundingId,
    version,
    geometry,
    keySlots,
    writeTimeoutMs,
    grantMs,
    lease,
  }: Cluster): RoutingTable {
    const allocs = this.allocs.filter((alloc) => alloc.state !== 'gone');
    const indexOf = new Map(allocs.map(({ incarnation }, index) => [incarnation, index]));
    // A superseded or gone incarnation has no index. Its sections are not served until its lease has expired.
    const allocOf = ({ owner }: Section): number | undefined =>
      owner === undefined ? undefined : indexOf.get(owner.incarnation);
    const ranges = this.#collect(
      (one, other) => one.epoch === other.epoch && allocOf(one) === allocOf(other),
      (section, _, sectionCount): SectionRange => ({ sectionCount, alloc: allocOf(section), epoch: section.epoch }),
    );
    return {
      version,
      geometry,
      allocs: allocs.map(({ id, address, zone }) => ({ id, address, zone })),
      stores: this.members.map(({ id, name, address }): StoreEndpoint => ({ id, name, address })),
      runs: ranges,
      clusterId,
      ...(this.#lineage.length === 0 ? {} : { formerClusterIds: this.#lineage }),
      ...optional('foundingId', foundingId),
      ...optional('keySlots', keySlots),
      ...optional('writeTimeoutMs', writeTimeoutMs),
      ...optional('grantMs', grantMs),
      ...(lease.driftPpm === DEFAULT_LEASE_TERMS.driftPpm ? {} : { driftPpm: lease.driftPpm }),
      ...(lease.marginMs === DEFAULT_LEASE_TERMS.marginMs ? {} : { marginMs: lease.marginMs }),
    };
  }
}

function auditKey(index: number): string {
  return `audit/${String(index).padStart(3, '0')}`;
}

export function blockKey(number: number): string {
  return `${BLOCK_PREFIX}${String(number).padStart(6, '0')}`;
}

function isAlikeWindow(one: Section, other: Section): boolean {
  return (
    one.epoch === other.epoch &&
    one.base === other.base &&
    isSameCeiling(one, other) &&
    one.next?.allocId === other.next?.allocId &&
    one.isQuiet === other.isQuiet &&
    isSameHandoff(one.handoff, other.handoff)
  );
}

export function clusterOf({ cluster }: StoreState): Cluster {
  assert(cluster !== undefined, 'settings exist once the cluster is initialised');
  return cluster;
}
