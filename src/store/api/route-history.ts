import { SeqError } from '../../base/errors.js';
import type { AllocId, Epoch, SectionId } from '../../model/ids.js';
import { eachChange } from '../../model/routing-delta.js';
import type { RoutingTable } from '../../model/routing.js';
import { isNewer, isSame, showVersion, type Version } from '../../model/version.js';
import { appendRun } from '../../model/window.js';
import { versionFromWire, versionToWire } from '../../rpc/codec/model.js';
import type { Version as WireVersion } from '../../rpc/gen/seqsvr/v1/common.js';
import type { DiffRoutesRequest, RouteChange as RouteChangeInPlacement, RouteStep as WireStep } from '../../rpc/gen/seqsvr/v1/placement.js';
import type { StoreState } from '../state/state.js';

/** Who had neighbouring sections, and who has them after it. Undefined: nobody served them. */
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
  /** When it was applied here, by this store's wall clock, in ms since 1970. */
  readonly atMs: number;
  readonly changes: readonly RouteChange[];
  /** AllocSvrs that came with it, and that went. */
  readonly came: readonly AllocId[];
  readonly gone: readonly AllocId[];
}

/** Versions that one store remembers, and changes of all of them together: beyond either the oldest are forgotten. */
export const STEPS_MAX = 1_000;
const CHANGES_MAX = 50_000;

/**
 * The versions of the routing table that this process has applied. In its memory and not in the replicated state: releases
 * and registrations make versions by the thousand, and each would be one more record on every disk, in every digest and snapshot.
 */
export class RouteHistory {
  #steps: RouteStep[] = [];
  #changeCount = 0;
  /** The version before the first step. */
  #base: Version | undefined;
  #newest: RoutingTable | undefined;

  /** A table that is not newer than the last one changes nothing; one of another generation begins anew. */
  note(table: RoutingTable, atMs: number): void {
    const before = this.#newest;
    if (before !== undefined && !isNewer(table.version, before.version)) return;
    this.#newest = table;
    if (before === undefined || before.version.generation !== table.version.generation) {
      this.#base = table.version;
      this.#steps = [];
      this.#changeCount = 0;
      return;
    }
    this.#steps.push(stepBetween(before, table, atMs));
    this.#changeCount += this.#steps.at(-1)?.changes.length ?? 0;
    while (this.#steps.length > STEPS_MAX || (this.#changeCount > CHANGES_MAX && this.#steps.length > 1)) this.#forgetOldest();
  }

  /** Oldest first. */
  get steps(): readonly RouteStep[] {
    return this.#steps;
  }

  /** What changed hands from one version to a later one; what is there twice is told once. Throws INVALID_ARGUMENT for versions that are not known here. */
  diff(from: Version, to: Version): readonly RouteChange[] {
    if (isNewer(from, to))
      throw new SeqError('INVALID_ARGUMENT', `the first version must be the older one, got ${showVersion(from)} and ${showVersion(to)}`);
    for (const version of [from, to]) this.#requireKnown(version);
    const steps = this.#steps.filter(({ version }) => isNewer(version, from) && !isNewer(version, to));
    return netOf(steps.flatMap(({ changes }) => changes));
  }

  #requireKnown(version: Version): void {
    const known = [...(this.#base === undefined ? [] : [this.#base]), ...this.#steps.map((step) => step.version)];
    if (known.some((one) => isSame(one, version))) return;
    const [oldest, newest] = [known[0], known.at(-1)];
    const range = oldest === undefined || newest === undefined ? 'none' : `${showVersion(oldest)} to ${showVersion(newest)}`;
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

/** What is left of changes that came one after the other. Goes from edge to edge and not by section: the leader would stand still while it counts a million of them for each change. */
function netOf(changes: readonly RouteChange[]): readonly RouteChange[] {
  const edges = [...new Set(changes.flatMap(({ firstSection, sectionCount }) => [firstSection, firstSection + sectionCount]))].sort(
    (one, other) => one - other,
  );
  const placeOf = new Map(edges.map((edge, place) => [edge, place]));
  /** The first change between each edge and the next one, and the last. */
  const firsts: (RouteChange | undefined)[] = edges.map(() => undefined);
  const lasts = [...firsts];
  for (const change of changes) {
    const end = placeOf.get(change.firstSection + change.sectionCount) ?? 0;
    for (let place = placeOf.get(change.firstSection) ?? end; place < end; place += 1) {
      firsts[place] ??= change;
      lasts[place] = change;
    }
  }
  const runs: RouteChange[] = [];
  for (const [place, edge] of edges.entries()) {
    const [first, last] = [firsts[place], lasts[place]];
    if (first === undefined || last === undefined) continue;
    const { from, fromEpoch } = first;
    appendRun(runs, { ...last, firstSection: edge as SectionId, sectionCount: (edges[place + 1] ?? edge) - edge, from, fromEpoch }, isAlike);
  }
  return runs;
}

function stepBetween(older: RoutingTable, newer: RoutingTable, atMs: number): RouteStep {
  const changes: RouteChange[] = [];
  eachChange(older, newer, (run, before, after) => {
    const change = { ...run, from: before.ownerId, fromEpoch: before.epoch, to: after.ownerId, toEpoch: after.epoch };
    appendRun(changes, change, isAlike);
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
  return one.from === other.from && one.fromEpoch === other.fromEpoch && one.to === other.to && one.toEpoch === other.toEpoch;
}

/** The last versions of the routing table, each with the reason of the decision that made it, where one did. Throws INVALID_ARGUMENT for too high a limit. */
export function stepsOf({ steps }: Pick<RouteHistory, 'steps'>, { audit, version }: StoreState, limit: number): WireStep[] {
  if (limit > STEPS_MAX) throw invalid(`limit must be at most ${STEPS_MAX}, got ${limit}`);
  const decisions = audit.filter((decision) => decision.version.generation === version.generation);
  const reasons = new Map(decisions.map((decision) => [decision.version.value, decision.reason]));
  return steps.slice(-limit).map((step) => ({
    version: versionToWire(step.version),
    atUnixMs: BigInt(Math.floor(step.atMs)),
    sectionCount: step.changes.reduce((sum, { sectionCount }) => sum + sectionCount, 0),
    reason: reasons.get(step.version.value) ?? storyOf(step),
  }));
}

/** `generation`: the present one, which versions without one mean. Throws INVALID_ARGUMENT for versions that are not known. */
export function changesOf(routes: Pick<RouteHistory, 'diff'>, { from, to }: DiffRoutesRequest, generation: number): RouteChangeInPlacement[] {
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

/** Why a version came that no decision explains. */
function storyOf({ came, gone, changes }: RouteStep): string {
  const parts = [
    ...(came.length === 0 ? [] : [`registered: ${came.join(', ')}`]),
    ...(gone.length === 0 ? [] : [`gone: ${gone.join(', ')}`]),
    ...(changes.length === 0 || came.length + gone.length > 0 ? [] : ['handed over by their owner']),
  ];
  return parts.length === 0 ? 'an address changed, or who is a member' : parts.join('; ');
}

function invalid(message: string): SeqError {
  return new SeqError('INVALID_ARGUMENT', message);
}
