import { assert } from '../../base/assert.js';
import { formatAge } from '../../base/duration.js';
import type { Replica } from '../state/replica.js';
import { recordAudit } from '../state/result.js';
import type { OpenedStorage } from '../storage/raft-storage.js';
import { generationAfter, jumpState } from './restart-state.js';

interface JumpOptions {
  /** The result of `applyAll`. The jump modifies it. */
  readonly replica: Replica;
  readonly bump: bigint;
  /** For the audit trail. */
  readonly ageMs: number;
  readonly wallMs: number;
}

/**
 * Adds `bump` to every ceiling of a sole member, in one durable and atomic write. Returns what opening the storage
 * again would. It leaves no owner, so a start that is interrupted afterwards does not jump again.
 */
export async function jump(
  opened: OpenedStorage,
  { replica, bump, ageMs, wallMs }: JumpOptions,
): Promise<OpenedStorage> {
  const { storage, confState } = opened;
  const at = { index: storage.lastIndex + 1, term: opened.hardState.term + 1 };
  replica.amend(at, (state) => {
    const sectionCount = jumpState(state, { bump, generation: generationAfter(state.version.generation, wallMs) });
    const reason = `the node last ran ${formatAge(ageMs)} ago and did not stop cleanly, lifted by ${bump}`;
    // With any other kind, status would report a forced recovery, also in older releases.
    recordAudit(state, { kind: 'restore', reason, atMs: Math.round(wallMs), term: at.term, sectionCount });
  });
  const state = replica.parseSnapshot(replica.snapshot());
  assert(state !== undefined, 'a snapshot made here can be read here');
  const hardState = { term: at.term, votedFor: undefined, commitIndex: at.index };
  await storage.install({ ...at, confState, hardState, state });
  return { storage, confState, hardState, state, appliedIndex: at.index };
}
