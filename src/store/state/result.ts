import { assert } from '../../base/assert.ts';
import { type ErrorCode, SeqError } from '../../base/errors.ts';
import type { Seq } from '../../model/ids.ts';
import type { Version } from '../../model/version.ts';
import type { AuditInfo } from './command.ts';
import { AUDIT_MAX, type StoreState } from './state.ts';

/** The outcome of one section's raise. */
export type RaiseOutcome = { readonly type: 'raised'; readonly maxSeq: Seq } | Refusal;

/** A raise folded own ceilings into the maxSeq of a section. */
export interface Fold {
  readonly section: number;
  readonly ceilingCount: number;
  readonly formerMaxSeq: Seq;
  readonly maxSeq: Seq;
}

/** The entry changed nothing. */
export interface Refusal {
  readonly type: 'refused';
  readonly code: ErrorCode;
  readonly why: string;
  /** Present if the incarnation that sent the command is over. */
  readonly superseded?: true;
}

/** The outcome of an applied command. */
export type ApplyResult =
  | { readonly type: 'done' }
  | { readonly type: 'raises'; readonly outcomes: readonly RaiseOutcome[]; readonly folds?: readonly Fold[] }
  | { readonly type: 'decided'; readonly version: Version; readonly sectionCount: number }
  | { readonly type: 'released'; readonly releasedCount: number; readonly refusedCount: number }
  | Refusal;

/** Longer reasons are truncated, because every replica keeps the audit trail in memory. */
const REASON_MAX = 300;

/** Consecutive parts of a plan count as one decision if they are at most this far apart. */
const PLAN_GAP_MAX_MS = 60_000;

export function refuse(code: ErrorCode, why: string): Refusal {
  return { type: 'refused', code, why };
}

/** Refuses a superseded incarnation. */
export function refuseSuperseded(why: string): Refusal {
  return { ...refuse('NOT_OWNER', `superseded: ${why}`), superseded: true };
}

/** The error that reports a refusal to the caller. */
export function refusalError({ code, why, superseded }: Refusal): SeqError {
  return new SeqError(code, why, { definite: true, superseded: superseded === true });
}

/** Increments the routing version. Call this after any change that is visible to clients. */
export function bumpVersion(state: StoreState): void {
  const { cluster } = state;
  assert(cluster !== undefined, 'a version exists once the cluster is initialised');
  state.setCluster({
    ...cluster,
    version: { generation: cluster.version.generation, value: cluster.version.value + 1 },
  });
}

/**
 * Adds a decision to the audit trail. Call this after all other changes of the entry. From cluster level 1 on, the
 * parts of a move plan are merged into one audit entry. At cluster level 0 they stay separate, so that an old log
 * replays to the same state.
 */
export function recordAudit(
  state: StoreState,
  {
    kind,
    reason,
    atMs,
    term,
    sectionCount = 0,
  }: AuditInfo & { readonly kind: string; readonly term: number; readonly sectionCount?: number },
): void {
  const { cluster } = state;
  assert(cluster !== undefined, 'decisions are made once the cluster is initialised');
  const before = state.level > 0 ? state.auditAt(cluster.auditCount % AUDIT_MAX) : undefined;
  const isPart =
    kind === 'planMove' &&
    before?.kind === kind &&
    before.reason === reason.slice(0, REASON_MAX) &&
    before.term === term;
  if (before !== undefined && isPart && atMs - before.atMs <= PLAN_GAP_MAX_MS) {
    return state.setAudit({
      ...before,
      atMs,
      sectionCount: before.sectionCount + sectionCount,
      version: cluster.version,
    });
  }
  const number = cluster.auditCount + 1;
  state.setAudit({
    number,
    atMs,
    term,
    kind,
    reason: reason.slice(0, REASON_MAX),
    sectionCount,
    version: cluster.version,
  });
  state.setCluster({ ...cluster, auditCount: number });
}
