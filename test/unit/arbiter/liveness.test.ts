import { expect } from 'chai';
import { Liveness } from '../../../src/arbiter/liveness.ts';
import { DEFAULT_LEASE_TERMS, waitMsOf } from '../../../src/model/lease.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { incarnation } from './fixture.ts';

const TERMS = DEFAULT_LEASE_TERMS;
const WAIT_MS = waitMsOf(TERMS);
const [A, B] = [incarnation('a1'), incarnation('a2')];

describe('liveness', () => {
  let clock: VirtualClock;
  let liveness: Liveness;

  beforeEach(() => {
    clock = new VirtualClock();
    liveness = new Liveness(clock.now());
  });

  it('measures the lease wait from the election for an incarnation that never renewed', () => {
    clock.advance(1_000);
    expect(liveness.leftMs(A, clock.now(), WAIT_MS)).to.equal(WAIT_MS - 1_000);
    clock.advance(WAIT_MS - 1_000);
    expect([A, B].map((run) => liveness.leftMs(run, clock.now(), WAIT_MS))).to.deep.equal([0, 0]);
  });

  it('measures the lease wait from the last recorded renewal', () => {
    clock.advance(2_000);
    liveness.recordRenewal(A, clock.now());
    clock.advance(WAIT_MS - 1);
    expect([liveness.leftMs(A, clock.now(), WAIT_MS), liveness.leftMs(B, clock.now(), WAIT_MS)]).to.deep.equal([1, 0]);
  });

  it('extends the remaining wait if the lease was lengthened since the renewal', () => {
    liveness.recordRenewal(A, clock.now());
    clock.advance(WAIT_MS);
    expect(liveness.leftMs(A, clock.now(), waitMsOf({ ...TERMS, leaseMs: TERMS.leaseMs * 2 }))).to.be.greaterThan(
      TERMS.leaseMs,
    );
  });

  it('returns true from isLive() only for one lease after a renewal', () => {
    expect(liveness.isLive(A, clock.now(), TERMS)).to.equal(false);
    liveness.recordRenewal(A, clock.now());
    clock.advance(TERMS.leaseMs - 1);
    expect(liveness.isLive(A, clock.now(), TERMS)).to.equal(true);
    clock.advance(1);
    expect(liveness.isLive(A, clock.now(), TERMS)).to.equal(false);
  });

  // Checks invariant 3.
  it('never reports an incarnation as both alive and expired, whatever the clocks do', () => {
    liveness.recordRenewal(A, clock.now());
    for (const change of [
      () => clock.jumpWall(3_600_000),
      () => clock.jumpWall(-7_200_000),
      () => clock.suspend(60_000),
      () => clock.stall(1_500),
    ]) {
      change();
      for (let step = 0; step < 40; step += 1) {
        clock.advance(100);
        const isExpired = liveness.leftMs(A, clock.now(), WAIT_MS) === 0;
        expect(isExpired && liveness.isLive(A, clock.now(), TERMS)).to.equal(false);
      }
    }
  });

  it('returns the time since the last renewal from heardMsAgo(), or undefined without one', () => {
    expect(liveness.heardMsAgo(A, clock.now())).to.equal(undefined);
    liveness.recordRenewal(A, clock.now());
    clock.advance(750);
    expect(liveness.heardMsAgo(A, clock.now())).to.equal(750);
    clock.jumpWall(-5_000);
    expect(liveness.heardMsAgo(A, clock.now())).to.equal(0);
  });

  it('measures quietMs() from the first renewal of the newest incarnation', () => {
    clock.advance(300);
    liveness.recordRenewal(A, clock.now());
    clock.advance(100);
    liveness.recordRenewal(A, clock.now());
    expect(liveness.quietMs(clock.now())).to.equal(100);
    liveness.recordRenewal(B, clock.now());
    expect(liveness.quietMs(clock.now())).to.equal(0);
  });

  it('discards the incarnations that are not passed to keepOnly()', () => {
    clock.advance(1_000);
    liveness.recordRenewal(A, clock.now());
    liveness.recordRenewal(B, clock.now());
    liveness.keepOnly(new Set([A]));
    expect([A, B].map((run) => liveness.heardMsAgo(run, clock.now()))).to.deep.equal([0, undefined]);
    expect(liveness.leftMs(A, clock.now(), WAIT_MS)).to.equal(WAIT_MS);
  });
});
