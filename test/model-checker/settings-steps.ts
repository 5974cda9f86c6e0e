import type { ClusterView } from '../../src/arbiter/cluster-view.ts';
import { LeaseWaitReducer } from '../../src/arbiter/leader-term.ts';
import { leaseTermsOf, TICK_MS } from './bounds.ts';
import type { State } from './layout.ts';
import { isUnready } from './renewal-steps.ts';
import type { Emit, World } from './world.ts';

/**
 * Emits an operator's change of the lease, and the reduction of the committed lease wait that follows once the leader
 * has waited long enough after a lowering.
 */
export function settingsSteps(world: World, state: State, emit: Emit): void {
  if (isUnready(world, state)) return;
  changeLease(world, state, emit);
  settle(world, state, emit);
}

/** Halves the lease, or restores its full length. */
function changeLease(world: World, state: State, emit: Emit): void {
  const { at, bounds, stores } = world;
  if (state.get(at.leaseChangesLeft) === 0) return;
  const whole = leaseTermsOf(bounds);
  const half = Math.max(1, Math.floor(bounds.lease / 2)) * TICK_MS;
  const leaseMs = stores.valueOf(state.get(at.store)).leaseMs === half ? whole.leaseMs : half;
  const next = state.copy();
  next.set(at.leaseChangesLeft, state.get(at.leaseChangesLeft) - 1);
  world.commit(next, { type: 'setLease', lease: { ...whole, leaseMs }, reason: '', atMs: 0 });
  next.set(at.settleAge, stores.valueOf(next.get(at.store)).isSettling ? 1 : 0);
  emit(next, `an operator sets the lease to ${leaseMs / TICK_MS} ticks`);
}

/**
 * The REAL LeaseWaitReducer decides whether this leader has waited long enough since it first saw the current lease.
 */
function settle(world: World, state: State, emit: Emit): void {
  const { at, stores } = world;
  const store = state.get(at.store);
  const { isSettling, waitMs } = stores.valueOf(store);
  if (!isSettling) return;
  const { cluster } = stores.stateOf(store);
  if (cluster === undefined) return;
  const settler = new LeaseWaitReducer();
  const view = { lease: cluster.lease, leaseNumber: cluster.leaseNumber, waitMs } as ClusterView;
  settler.leftMs(view, instantOf(0));
  if (settler.leftMs(view, instantOf((state.get(at.settleAge) - 1) * TICK_MS)) !== 0) return;
  const next = state.copy();
  world.commit(next, { type: 'settleWait', arbiterTerm: state.get(at.term), leaseNumber: cluster.leaseNumber });
  next.set(at.settleAge, 0);
  emit(next, 'the committed wait follows the lowered lease');
}

function instantOf(ms: number): { readonly monoMs: number; readonly wallMs: number; readonly uptimeMs: number } {
  return { monoMs: ms, wallMs: ms, uptimeMs: ms };
}
