import { SeqError } from '../../base/errors.ts';
import { OLDEST_LEVEL } from '../../model/cluster-level.ts';
import type { Geometry } from '../../model/geometry.ts';
import type { Epoch, SectionId, Seq } from '../../model/ids.ts';
import type { LeaseTerms } from '../../model/lease.ts';
import type { RenewalOrders } from '../../model/probes.ts';
import type { RoutingTable } from '../../model/routing.ts';
import { NO_SETS, type SetMap } from '../../model/sets.ts';
import type { IncomingRange, WindowRange } from '../../model/window.ts';
import {
  ceilingsToWire,
  digestToWire,
  geometryFromWire,
  incomingFromWire,
  leaseTermsFromWire,
  seqFromWire,
  setMapFromWire,
  tableFromWire,
  windowFromWire,
} from '../../rpc/codec/model.ts';
import type * as wire from '../../rpc/gen/seqsvr/v1/store.ts';
import { errorFromDetail } from '../../rpc/status.ts';
import type { RaiseItem, ReleasedRange } from '../state/command.ts';

/** The settings of the set that an AllocSvr receives when it registers. */
export interface Registration {
  readonly clusterId: string;
  readonly geometry: Geometry;
  /** How much one raise adds to maxSeq while the rate is unknown; at least 1. */
  readonly raiseBy: bigint;
  readonly lease: LeaseTerms;
}

/** A routing table and one incarnation's part in it. */
export interface Assignment {
  readonly table: RoutingTable;
  /** The windows of every section that the incarnation owns in this table, in section order. */
  readonly windows: readonly WindowRange[];
  /** Sections with a planned move to the incarnation, in section order. */
  readonly incoming: readonly IncomingRange[];
  readonly sets: SetMap;
}

export interface Renewal extends Partial<RenewalOrders> {
  readonly lease: LeaseTerms;
  /** `undefined` if the caller's routing table is up to date. */
  readonly assignment: Assignment | undefined;
  /** True if the policy keeps all sections on one AllocSvr. */
  readonly keepsTogether?: boolean;
}

export type RaiseAnswer =
  /** `maxSeq` is the committed value, at least the requested one. */
  { readonly type: 'raised'; readonly maxSeq: Seq } | { readonly type: 'refused'; readonly error: SeqError };

/** The reply to a drain request. */
export interface Draining {
  readonly assignment: Assignment;
  /** The number of AllocSvrs that could take over. If 0, the caller's sections become unassigned. */
  readonly successorCount: number;
}

/** A section and the epoch in which the caller believes it owns it. */
export interface OwnedSection {
  readonly section: SectionId;
  readonly epoch: Epoch;
}

/** How busy a section is. */
export interface RenewalLoad {
  readonly section: SectionId;
  readonly callsPerSecond: number;
}

export interface ReleaseOutcome {
  readonly releasedCount: number;
  readonly refusedCount: number;
}

export function registrationFromWire(response: wire.RegisterResponse): Registration {
  const { clusterId, raiseBy } = response;
  if (raiseBy < 1n) throw new SeqError('PROTOCOL', `raise_by must be at least 1, got ${raiseBy}`);
  return {
    clusterId,
    geometry: geometryFromWire(response.geometry),
    raiseBy: seqFromWire(raiseBy),
    lease: leaseTermsFromWire(response.lease),
  };
}

export function assignmentFromWire(assignment: wire.Assignment | undefined): Assignment {
  if (assignment?.routing === undefined) throw new SeqError('PROTOCOL', 'an assignment without a routing table');
  const { clusterLevel = 0 } = assignment;
  // Such stores would acknowledge own ceilings without storing them.
  if (clusterLevel < OLDEST_LEVEL)
    throw new SeqError(
      'PERMISSION_DENIED',
      `the cluster is at level ${clusterLevel}, which is too old for this AllocSvr: upgrade the stores first`,
    );
  const table = tableFromWire(assignment.routing);
  return {
    table,
    windows: assignment.windows.map((range) => windowFromWire(range, table)),
    incoming: assignment.incoming.map((range) => incomingFromWire(range, table)),
    sets: assignment.sets === undefined ? NO_SETS : setMapFromWire(assignment.sets),
  };
}

export function raisesToWire(raises: readonly RaiseItem[]): wire.Raise[] {
  return raises.map(({ section, epoch, to, ceilings }) => ({
    section,
    epoch: BigInt(epoch),
    to,
    ceilings: ceilingsToWire(ceilings),
  }));
}

/** Throws PROTOCOL unless there is one outcome for each of the `askedCount` raises. */
export function outcomesFromWire(response: wire.RaiseResponse, askedCount: number): RaiseAnswer[] {
  const { outcomes } = response;
  if (outcomes.length !== askedCount)
    throw new SeqError('PROTOCOL', `${askedCount} raises asked, ${outcomes.length} answered`);
  return outcomes.map(({ maxSeq, error }) =>
    error === undefined
      ? { type: 'raised', maxSeq: seqFromWire(maxSeq) }
      : { type: 'refused', error: errorFromDetail(error) },
  );
}

export function releasesToWire(releases: readonly ReleasedRange[]): wire.ReleasedRun[] {
  return releases.map(({ firstSection, sectionCount, epoch, trueMax, digest, isQuiet }) => ({
    firstSection,
    sectionCount,
    epoch: BigInt(epoch),
    trueMax,
    digest: digestToWire(digest),
    isQuiet,
  }));
}
