import { assert } from '../../base/assert.js';
import { type ErrorCode, SeqError } from '../../base/errors.js';
import type { Seq } from '../../model/ids.js';
import type { Version } from '../../model/version.js';
import type { Motive } from './command.js';
import { AUDIT_MAX, type StoreState } from './state.js';

/** What one section's raise became. */
export type RaiseOutcome = { readonly type: 'raised'; readonly maxSeq: Seq } | Refusal;

/** The entry changed nothing. */
export interface Refusal {
  readonly type: 'refused';
  readonly code: ErrorCode;
  readonly why: string;
  /** Present if the incarnation that sent the command is over. */
  readonly superseded?: true;
}

/** What an applied command came to. */
export type Result =
  | { readonly type: 'done' }
  | { readonly type: 'raises'; readonly outcomes: readonly RaiseOutcome[] }
  | { readonly type: 'decided'; readonly version: Version; readonly sectionCount: number }
  | { readonly type: 'released'; readonly releasedCount: number; readonly refusedCount: number }
  | Refusal;

/** Longer reasons are cut: the audit trail is kept in memory by every replica. */
const REASON_MAX = 300;

export function refuse(code: ErrorCode, why: string): Refusal {
  return { type: 'refused', code, why };
}

/** Refuses an incarnation that is over. AllocSvrs of 0.1.0 recognise this refusal only by the first word of its text. */
export function refuseSuperseded(why: string): Refusal {
  return { ...refuse('NOT_OWNER', `superseded: ${why}`), superseded: true };
}

/** The error that reports a refusal to the caller. */
export function refusalError({ code, why, superseded }: Refusal): SeqError {
  return new SeqError(code, why, { definite: true, superseded: superseded === true });
}

/** Whatever clients see has changed. */
export function bumpVersion(state: StoreState): void {
  const { cluster } = state;
  assert(cluster !== undefined, 'the version begins with the cluster');
  state.setCluster({ ...cluster, version: { generation: cluster.version.generation, value: cluster.version.value + 1 } });
}

/** Parts of one plan that follow each other within so many ms are one decision. */
const PART_AFTER_MS = 60_000;

/**
 * Puts a decision into the audit trail; call it after everything else that the entry changes. From level 1 on the parts of a plan that moves sections are one
 * line of it: 0.1.0 writes a line for each, and all replicas must write the same.
 */
export function noteAudit(
  state: StoreState,
  { kind, reason, atMs, term, sectionCount = 0 }: Motive & { readonly kind: string; readonly term: number; readonly sectionCount?: number },
): void {
  const { cluster } = state;
  assert(cluster !== undefined, 'decisions begin with the cluster');
  const before = state.level > 0 ? state.auditIn(cluster.auditCount % AUDIT_MAX) : undefined;
  const isPart = kind === 'planMove' && before?.kind === kind && before.reason === reason.slice(0, REASON_MAX) && before.term === term;
  if (before !== undefined && isPart && atMs - before.atMs <= PART_AFTER_MS) {
    return state.setAudit({ ...before, atMs, sectionCount: before.sectionCount + sectionCount, version: cluster.version });
  }
  const number = cluster.auditCount + 1;
  state.setAudit({ number, atMs, term, kind, reason: reason.slice(0, REASON_MAX), sectionCount, version: cluster.version });
  state.setCluster({ ...cluster, auditCount: number });
}
