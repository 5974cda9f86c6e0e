import { ANSWERED, NO_RENEWAL, type State } from './layout.ts';
import type { Emit, World } from './world.ts';

/** Emits clock ticks. Each clock advances independently, as far as the skew allows. */
export function timeSteps(world: World, state: State, emit: Emit): void {
  leaderTicks(world, state, emit);
  for (let run = 0; run < world.at.runCount; run += 1)
    if (world.isCounting(state, run)) runTicks(world, state, run, emit);
}

/**
 * While an AllocSvr has a granted lease that is still valid, the leader's clock may gain at most `skew` ticks on that
 * AllocSvr's clock, counted from the leader's last reply to it. The opposite direction is unbounded, because an
 * AllocSvr with a fast clock only stops serving earlier.
 */
function leaderTicks(world: World, state: State, emit: Emit): void {
  const { at, bounds, waitTicks } = world;
  const next = state.copy();
  for (let run = 0; run < at.runCount; run += 1) {
    next.set(at.waitAge(run), Math.min(state.get(at.waitAge(run)) + 1, waitTicks));
    if (!world.isGranted(state, run)) continue;
    const isFromAny = bounds.leaseChanges > 0;
    const ahead = isFromAny ? state.get(at.skew(run)) : state.get(at.waitAge(run)) - state.get(at.sinceAnswer(run));
    if (ahead >= bounds.skew) return;
    if (isFromAny) next.set(at.skew(run), ahead + 1);
  }
  if (state.get(at.settleAge) > 0) next.set(at.settleAge, Math.min(state.get(at.settleAge) + 1, waitTicks + 1));
  emit(next, 'a tick of the leader');
}

function runTicks(world: World, state: State, run: number, emit: Emit): void {
  const { at, bounds, mutant } = world;
  const next = state.copy();
  const leaseAge = state.get(at.leaseAge(run)) + 1;
  if (leaseAge >= state.get(at.leaseTicks(run))) {
    next.set(at.leaseAge(run), bounds.lease);
    if (mutant !== 'lease-by-timer') next.set(at.leaseTicks(run), 0);
  } else next.set(at.leaseAge(run), leaseAge);
  for (let slot = 0; slot < bounds.renewals; slot += 1) {
    const stage = state.get(at.renewal(run, slot));
    if (stage === NO_RENEWAL) continue;
    const age = Math.min(state.get(at.renewalAge(run, slot)) + 1, bounds.lease);
    next.set(at.renewalAge(run, slot), age);
    // A renewal that is too old to give a lease only delivers a late table, which the push step already covers. It is
    // therefore dropped, unless `isFine` is set and it has been answered.
    if (age === bounds.lease && !(bounds.isFine && stage === ANSWERED)) dropRenewal(world, next, run, slot);
  }
  next.set(at.skew(run), Math.max(0, state.get(at.skew(run)) - 1));
  next.set(at.sinceAnswer(run), Math.min(state.get(at.sinceAnswer(run)) + 1, bounds.lease));
  emit(next, 'a tick of AllocSvr run', run);
}

export function dropRenewal({ at }: World, next: State, run: number, slot: number): void {
  next.set(at.renewal(run, slot), NO_RENEWAL);
  next.set(at.renewalAge(run, slot), 0);
  next.set(at.renewalVersion(run, slot), 0);
  next.set(at.renewalAnswer(run, slot), 0);
}
