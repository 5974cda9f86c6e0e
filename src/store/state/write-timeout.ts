import { KEYS_LEVEL, LOWERING_LEVEL } from '../../model/cluster-level.ts';
import { grantMsOf, writeTimeoutMsOf } from '../../model/stable.ts';
import type { AuditInfo } from './command.ts';
import { bumpVersion, recordAudit, refuse, type ApplyResult } from './result.ts';
import { clusterOf, type StoreState } from './state.ts';

type Change = AuditInfo & { readonly writeTimeoutMs: number };

/**
 * Gives writers more time at once. A raise to less than the timeout that is being lowered leaves the readers' wait as
 * it is.
 */
export function applyRaiseWriteTimeout(state: StoreState, command: Change, entryTerm: number): ApplyResult {
  const { grantMs, ...cluster } = clusterOf(state);
  const { writeTimeoutMs } = command;
  const committedMs = grantMs ?? writeTimeoutMsOf(cluster);
  if (state.level < KEYS_LEVEL)
    return refuse('INVALID_ARGUMENT', `a write timeout needs cluster level ${KEYS_LEVEL}, and it is ${state.level}`);
  if (writeTimeoutMs < committedMs)
    return refuse(
      'INVALID_ARGUMENT',
      `the write timeout can only be raised by this request: it is ${committedMs}ms, got ${writeTimeoutMs}ms`,
    );
  if (writeTimeoutMs === committedMs) return { type: 'done' };
  state.setCluster(
    writeTimeoutMs < writeTimeoutMsOf(cluster)
      ? { ...cluster, grantMs: writeTimeoutMs }
      : { ...cluster, writeTimeoutMs },
  );
  bumpVersion(state);
  recordAudit(state, { ...command, kind: 'raiseWriteTimeout', term: entryTerm });
  return { type: 'done' };
}

/** Gives new writers less time. Readers keep their wait, because earlier writers still rely on the longer timeout. */
export function applyLowerWriteTimeout(state: StoreState, command: Change, entryTerm: number): ApplyResult {
  const cluster = clusterOf(state);
  const { writeTimeoutMs: grantMs } = command;
  const committedMs = grantMsOf(cluster);
  if (state.level < LOWERING_LEVEL)
    return refuse(
      'INVALID_ARGUMENT',
      `lowering the write timeout needs cluster level ${LOWERING_LEVEL}, and it is ${state.level}`,
    );
  if (grantMs > committedMs)
    return refuse(
      'INVALID_ARGUMENT',
      `this request lowers the write timeout: it is ${committedMs}ms, got ${grantMs}ms`,
    );
  if (grantMs === committedMs) return { type: 'done' };
  // The new number restarts the leader's wait, which may have begun before a raise.
  state.setCluster({ ...cluster, grantMs, leaseNumber: cluster.leaseNumber + 1 });
  bumpVersion(state);
  recordAudit(state, { ...command, kind: 'lowerWriteTimeout', term: entryTerm });
  return { type: 'done' };
}

/** Ends a lowering, so that readers wait only for the new timeout. The caller has checked that the leader waited. */
export function finishLowering(state: StoreState): ApplyResult {
  const { grantMs, ...cluster } = clusterOf(state);
  if (grantMs === undefined) return refuse('UNAVAILABLE', 'the write timeout is not being lowered');
  state.setCluster({ ...cluster, writeTimeoutMs: grantMs });
  bumpVersion(state);
  return { type: 'done' };
}
