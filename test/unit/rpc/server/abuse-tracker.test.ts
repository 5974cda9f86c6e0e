import { expect } from 'chai';
import {
  ADDRESSES_MAX,
  AbuseTracker,
  ALLOW_AGAIN_BELOW,
  FAULT_DECAY_PER_SECOND,
  FAULTS_MAX,
} from '../../../../src/rpc/server/abuse-tracker.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

describe('AbuseTracker', () => {
  const SECOND_MS = 1_000;
  let clock: VirtualClock;
  let tracker: AbuseTracker;
  beforeEach(() => {
    clock = new VirtualClock();
    tracker = new AbuseTracker(clock);
  });

  it('blocks an address at FAULTS_MAX faults, and no other address', () => {
    for (let count = 1; count < FAULTS_MAX; count += 1) expect(tracker.penalize('10.0.0.1')).to.equal(true);
    expect(tracker.isAllowed('10.0.0.1')).to.equal(true);
    expect(tracker.penalize('10.0.0.1')).to.equal(false);
    expect([tracker.isAllowed('10.0.0.1'), tracker.isAllowed('10.0.0.2')]).to.deep.equal([false, true]);
  });

  it('unblocks an address once its faults have decayed to ALLOW_AGAIN_BELOW', () => {
    tracker.penalize('10.0.0.1', FAULTS_MAX);
    clock.advance(((FAULTS_MAX - ALLOW_AGAIN_BELOW) / FAULT_DECAY_PER_SECOND) * SECOND_MS - 1);
    expect(tracker.isAllowed('10.0.0.1')).to.equal(false);
    clock.advance(1);
    expect(tracker.isAllowed('10.0.0.1')).to.equal(true);
  });

  it('caps the block at the decay time of FAULTS_MAX, however large the penalty', () => {
    tracker.penalize('10.0.0.1', 1_000_000);
    clock.advance((FAULTS_MAX / FAULT_DECAY_PER_SECOND) * SECOND_MS - 1);
    expect(tracker.isAllowed('10.0.0.1')).to.equal(false);
    clock.advance(1);
    expect(tracker.isAllowed('10.0.0.1')).to.equal(true);
  });

  it('evicts the oldest address above ADDRESSES_MAX', () => {
    for (let address = 0; address <= ADDRESSES_MAX; address += 1) tracker.penalize(String(address), FAULTS_MAX);
    expect([tracker.isAllowed('0'), tracker.isAllowed('1'), tracker.isAllowed(String(ADDRESSES_MAX))]).to.deep.equal([
      true,
      false,
      false,
    ]);
  });
});
