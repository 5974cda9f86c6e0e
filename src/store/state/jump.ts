import { AGE_LEVEL } from '../../model/cluster-level.ts';
import type { Command } from './command.ts';
import { generationAfter, liftAll } from './lift.ts';
import { type ApplyResult, recordAudit, refuse } from './result.ts';
import { clusterOf, type StoreState } from './state.ts';

const NO_AGE = refuse('INVALID_ARGUMENT', `the age of the data is recorded from cluster level ${AGE_LEVEL} on`);

/** The time may go back, so that a leader with a correct clock corrects that of one whose clock was ahead. */
export function applyRecordTime(
  state: StoreState,
  { atMs, jumpRate }: Extract<Command, { type: 'recordTime' }>,
  entryTerm: number,
): ApplyResult {
  if (state.age === undefined) return NO_AGE;
  state.setAge({ ...state.age, servedAtMs: atMs, servedInTerm: entryTerm, jumpRate });
  return { type: 'done' };
}

/** One entry lifts the ceilings and renews the time, so that no crash can leave data that only looks young. */
export function applyJump(
  state: StoreState,
  command: Extract<Command, { type: 'jump' }>,
  entryTerm: number,
): ApplyResult {
  const { age, version } = state;
  if (age === undefined) return NO_AGE;
  const { bump, atMs } = command;
  const mayPassInt32 = age.mayPassInt32 || command.mayPassInt32;
  state.setAge({ ...age, servedAtMs: atMs, servedInTerm: entryTerm, mayPassInt32 });
  let sectionCount = 0;
  if (bump > 0n) {
    sectionCount = liftAll(state, { bump, isSaturating: true });
    // Clients may know later versions of the lost history. The value goes on, because windows are compared by it.
    const generation = generationAfter(version.generation, atMs);
    state.setCluster({ ...clusterOf(state), version: { generation, value: version.value + 1 } });
  }
  recordAudit(state, { ...command, kind: 'jump', term: entryTerm, sectionCount });
  return { type: 'done' };
}
