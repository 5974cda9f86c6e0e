import { expect } from 'chai';
import type { AllocService } from '../../../src/alloc/api/service.ts';
import type { AllocNode } from '../../../src/alloc/node.ts';
import type { SectionId, Slot } from '../../../src/model/ids.ts';
import { expectIdle, standing } from '../../harness/idle.ts';
import type { VirtualClock } from '../../harness/virtual-clock.ts';
import type { FakeStore } from '../../harness/fixtures/fake-store.ts';

interface Parts {
  readonly node: AllocNode;
  readonly store: FakeStore;
  readonly clock: VirtualClock;
  readonly service?: AllocService;
}

/** The section of the good call. It gets a new epoch, because a test may have sealed or exhausted any section. */
export const SPARE_SECTION = 3 as SectionId;

/**
 * Ends a test of an AllocSvr: heals the store, makes good calls, and expects every count to return to zero. A node that
 * never started or that has ended cannot serve, so only its counts are checked.
 */
export async function expectRecovery(
  { node, store, clock, service }: Parts,
  ...calls: (() => unknown)[]
): Promise<void> {
  store.heal();
  // A test may have given the node a table that is ahead of the store's.
  store.version = Math.max(store.version, node.table?.version.value ?? 0);
  store.assign('a', SPARE_SECTION);
  await clock.elapse(1_000);
  const hasEnded = node.guard.isDraining || node.guard.refusalAt(clock.now())?.message.endsWith('is stopped') === true;
  const goodCalls =
    node.registration === undefined || hasEnded ? [] : [() => strictCallWithRaise(node, clock), ...calls];
  await expectIdle(...goodCalls, service ?? node, standing(clock));
}

/** Needs the lease, a confirmation round and a raise, so a flag that is stuck in any of them fails the call. */
async function strictCallWithRaise(node: AllocNode, clock: VirtualClock): Promise<void> {
  const context = { deadlineMs: clock.nowMs() + 5_000, isCancelled: () => false };
  const confirmed = await node.confirm(new Set([SPARE_SECTION]), context);
  const { first, last } = await node.serve(
    { type: 'next', counter: { section: SPARE_SECTION, slot: 0 as Slot }, count: 500, floor: 0n },
    context,
    confirmed,
  );
  expect(last - first).to.equal(499n);
}
