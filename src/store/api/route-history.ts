import { invalid, SeqError } from '../../base/errors.ts';
import type { AllocId, Epoch, SectionId } from '../../model/ids.ts';
import { forEachChange } from '../../model/routing-delta.ts';
import { type RoutingTable, unownedCountOf } from '../../model/routing.ts';
import { isNewer, isSame, showVersion, type Version } from '../../model/version.ts';
import { appendRange } from '../../model/window.ts';
import { versionFromWire, versionToWire } from '../../rpc/codec/model.ts';
import type { Version as WireVersion } from '../../rpc/gen/seqsvr/v1/common.ts';
import type {
  DiffRoutesRequest,
  RouteChange as RouteChangeInPlacement,
  RouteStep as WireStep,
} from '../../rpc/gen/seqsvr/v1/placement.ts';
import type { StoreState } from '../state/state.ts';

/** A range's change of owner. `from` or `to` is `undefined` if the range was or became unassigned. */
export interface RouteChange {
  readonly firstSection: SectionId;
  readonly sectionCount: number;
  readonly from: AllocId | undefined;
  readonly fromEpoch: Epoch;
  readonly to: AllocId | undefined;
  readonly toEpoch: Epoch;
}

/** One new version of the routing table. */
export interface RouteStep {
  readonly version: Version;
  /** When this store applied the version, as Unix time on its own clock. */
  readonly atMs: number;
  readonly changes: readonly RouteChange[];
  /** The AllocSvrs that this version added. */
  readonly came: readonly AllocId[];
  readonly gone: readonly AllocId[];
}

/** Maximum versions, and changes across all versions, that a store keeps. Above either limit it drops the oldest. */
export const STEPS_MAX = 1_000;
const CHANGES_MAX = 50_000;

/**
 * The routing table versions that this process has applied. They are not replicated, because releases and registrations
 * create thousands, and each would add a record to every disk, digest and snapshot.
 */
export class RouteHistory {
  #steps: RouteStep[] = [];
  #changeCount = 0;
  /** The version before the first step. */
  #base: Version | undefined;
  #newest: RoutingTable | undefined;
  #unownedSinceMs: number | undefined;

  /** Ignores a table that is not newer than the last. A new generation restarts the history. */
  note(table: RoutingTable, atMs: number): void {
    const before = this.#newest;
    if (before !== undefined && !isNewer(table.version, before.version)) return;
    this.#newest = table;
    this.#unownedSinceMs = unownedCountOf(table) === 0 ? undefined : (this.#unownedSinceMs ?? atMs);
    if (before === undefined || before.version.generation !== table.version.generation) {
      this.#base = table.version;
      this.#steps = [];
      this.#changeCount = 0;
      return;
    }
    this.#steps.push(stepBetween(before, table, atMs));
    this.#changeCount += this.#steps.at(-1)?.changes.length ?? 0;
    while (this.#steps.length > STEPS_MAX || (this.#changeCount > CHANGES_MAX && this.#steps.length > 1))
      this.#forgetOldest();
  }

  /** Since when every table has had sections without an owner, as Unix time. `undefined` if the newest has none. */
  get unownedSinceMs(): number | undefined {
    return this.#unownedSinceMs;
  }

  /** Oldest first. */
  get steps(): readonly RouteStep[] {
    return this.#steps;
  }

  /** Returns the net changes of owner between two versions. Throws INVALID_ARGUMENT for an unknown version. */
  diff(from: Version, to: Version): readonly RouteChange[] {
    if (isNewer(from, to))
      throw new SeqError(
        'INVALID_ARGUMENT',
        `the first version must be the older one, got ${showVersion(from)} and ${showVersion(to)}`,
      );
    for (const version of [from, to]) this.#requireKnown(version);
    const steps = this.#steps.filter(({ version }) => isNewer(version, from) && !isNewer(version, to));
    return netOf(steps.flatMap(({ changes }) => changes));
  }

  #requireKnown(version: Version): void {
    const known = [...(this.#base === undefined ? [] : [this.#base]), ...this.#steps.map((step) => step.version)];
    if (known.some((one) => isSame(one, version))) return;
    const [oldest, newest] = [known[0], known.at(-1)];
    const range =
      oldest === undefined || newest === undefined ? 'none' : `${showVersion(oldest)} to ${showVersion(newest)}`;
    const why = oldest !== undefined && isNewer(oldest, version) ? 'is too old' : 'is not known';
    throw new SeqError(
      'INVALID_ARGUMENT',
      `version ${showVersion(version)} ${why}: the leading store remembers ${range}; 'seqctl route history' lists them`,
    );
  }

  #forgetOldest(): void {
    const oldest = this.#steps.shift();
    this.#base = oldest?.version;
    this.#changeCount -= oldest?.changes.length ?? 0;
  }
}

/**
 * Collapses consecutive changes into their net effect. It iterates over range boundaries, because visiting a million
 * sections per change would block the leader.
 */
function netOf(changes: readonly RouteChange[]): readonly RouteChange[] {
  const edges = [
    ...new Set(changes.flatMap(({ firstSection, sectionCount }) => [firstSection, firstSection + sectionCount])),
  ].sort((one, other) => one - other);
  const indexOf = new Map(edges.map((edge, index) => [edge, index]));
  /** The first and the last change between each boundary and the next. */
  const firsts: (RouteChange | undefined)[] = edges.map(() => undefined);
  const lasts = [...firsts];
  for (const change of changes) {
    const end = indexOf.get(change.firstSection + change.sectionCount) ?? 0;
    for (let index = indexOf.get(change.firstSection) ?? end; index < end; index += 1) {
      firsts[index] ??= change;
      lasts[index] = change;
    }
  }
  const ranges: RouteChange[] = [];
  for (const [index, edge] of edges.entries()) {
    const [first, last] = [firsts[index], lasts[index]];
    if (first === undefined || last === undefined) continue;
    const { from, fromEpoch } = first;
    appendRange(
      ranges,
      { ...last, firstSection: edge as SectionId, sectionCount: (edges[index + 1] ?? edge) - edge, from, fromEpoch },
      isAlike,
    );
  }
  return ranges;
}

function stepBetween(older: RoutingTable, newer: RoutingTable, atMs: number): RouteStep {
  const changes: RouteChange[] = [];
  forEachChange(older, newer, (range, before, after) => {
    const change = { ...range, from: before.ownerId, fromEpoch: before.epoch, to: after.ownerId, toEpoch: after.epoch };
    appendRange(changes, change, isAlike);
  });
  const idsIn = (table: RoutingTable): ReadonlySet<AllocId> => new Set(table.allocs.map(({ id }) => id));
  const [ids, formerIds] = [idsIn(newer), idsIn(older)];
  return {
    version: newer.version,
    atMs,
    changes,
    came: [...ids].filter((id) => !formerIds.has(id)),
    gone: [...formerIds].filter((id) => !ids.has(id)),
  };
}

function isAlike(one: RouteChange, other: RouteChange): boolean {
  return (
    one.from === other.from && one.fromEpoch === other.fromEpoch && one.to === other.to && one.toEpoch === other.toEpoch
  );
}

/** Returns the latest versions, each with the reason for it. Throws INVALID_ARGUMENT if the limit is too high. */
export function stepsOf(
  { steps }: Pick<RouteHistory, 'steps'>,
  { audit, version }: StoreState,
  limit: number,
): WireStep[] {
  if (limit > STEPS_MAX) throw invalid(`limit must be at most ${STEPS_MAX}, got ${limit}`);
  const decisions = audit.filter((decision) => decision.version.generation === version.generation);
  const reasons = new Map(decisions.map((decision) => [decision.version.value, decision.reason]));
  return steps.slice(-limit).map((step) => ({
    version: versionToWire(step.version),
    atUnixMs: BigInt(Math.floor(step.atMs)),
    sectionCount: step.changes.reduce((sum, { sectionCount }) => sum + sectionCount, 0),
    reason: reasons.get(step.version.value) ?? describeStep(step),
  }));
}

/**
 * A version without a generation refers to the current `generation`. Throws INVALID_ARGUMENT for an unknown version.
 */
export function changesOf(
  routes: Pick<RouteHistory, 'diff'>,
  { from, to }: DiffRoutesRequest,
  generation: number,
): RouteChangeInPlacement[] {
  const parse = (version: WireVersion | undefined) => {
    if (version === undefined) throw invalid('a diff needs two versions');
    return versionFromWire(version.generation === 0n ? { ...version, generation: BigInt(generation) } : version);
  };
  return routes.diff(parse(from), parse(to)).map((change) => ({
    firstSection: change.firstSection,
    sectionCount: change.sectionCount,
    fromAllocId: change.from ?? '',
    fromEpoch: BigInt(change.fromEpoch),
    toAllocId: change.to ?? '',
    toEpoch: BigInt(change.toEpoch),
  }));
}

/** Describes a version that no decision explains. */
function describeStep({ came, gone, changes }: RouteStep): string {
  const parts = [
    ...(came.length === 0 ? [] : [`registered: ${came.join(', ')}`]),
    ...(gone.length === 0 ? [] : [`gone: ${gone.join(', ')}`]),
    ...(changes.length === 0 || came.length + gone.length > 0 ? [] : ['handed over by their owner']),
  ];
  return parts.length === 0 ? 'an address or the membership changed' : parts.join('; ');
}
