import { expect } from 'chai';
import { atOnce } from '../../../../src/base/slices.ts';
import type { Ceilings } from '../../../../src/model/ceilings.ts';
import {
  BackupWatch,
  type CeilingsAt,
  LEAD_MAX,
  LEAP_MAX,
  SCHEDULE_SILENT_MS,
  SENT_MAX,
} from '../../../../src/store/snapshot/backup-watch.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

/** One section is far ahead, and the other has this shared ceiling, or this one for a single key. */
function at(index: number, maxSeq: bigint, own?: bigint): CeilingsAt {
  const ceilings = own === undefined ? undefined : [{ slot: 3, ceiling: own }];
  return { index, blocks: [{ sections: [{ maxSeq: 10n ** 12n }, { maxSeq, ceilings }] as Ceilings[] }] };
}

describe('BackupWatch', () => {
  let clock: VirtualClock;
  let watch: BackupWatch;
  const isDue = (hash: string, now: CeilingsAt): boolean => atOnce(watch.check(hash, now));

  beforeEach(() => {
    clock = new VirtualClock();
    watch = new BackupWatch(clock);
    watch.onSent('idle', { ...at(5, 0n), peakPerSecond: 0 });
  });

  it('finds a backup due once any ceiling has outgrown it, also in small steps or below a higher one', () => {
    expect(isDue('idle', at(6, LEAD_MAX))).to.equal(false);
    expect(isDue('idle', at(7, LEAD_MAX + 1n))).to.equal(true);
    expect(isDue('idle', at(8, 0n, LEAD_MAX + 1n)), 'an own ceiling').to.equal(true);
  });

  it('allows for the traffic that a backup records, but never for a leap', () => {
    watch.onSent('busy', { ...at(6, 0n), peakPerSecond: 100_000 });
    clock.advance(600_000);
    expect(isDue('busy', at(7, 60_000_000n))).to.equal(false);
    expect(isDue('busy', at(8, 60_000_000n + LEAP_MAX))).to.equal(false);
    expect(isDue('busy', at(9, 60_000_001n + 2n * LEAP_MAX))).to.equal(true);
  });

  it('finds a backup due whose snapshot it has not sent, or has forgotten', () => {
    expect(isDue('other', at(5, 0n))).to.equal(true);
    for (let count = 0; count < SENT_MAX; count++) watch.onSent(`${count}`, { ...at(5, 0n), peakPerSecond: 0 });
    expect([isDue('idle', at(5, 0n)), isDue('0', at(5, 0n))]).to.deep.equal([true, false]);
  });

  it('counts a request as met only when a schedule has stored the snapshot, and still asks the other schedules', () => {
    expect(watch.request(7)).to.deep.equal({ isSaved: false, hasSchedule: false });
    expect(isDue('idle', at(7, 10n))).to.equal(true);
    watch.onSent('new', { ...at(7, 10n), peakPerSecond: 0 });
    expect(watch.request(7)).to.deep.equal({ isSaved: false, hasSchedule: true });
    expect([isDue('new', at(8, 10n)), isDue('idle', at(8, 10n))]).to.deep.equal([false, true]);
    clock.advance(SCHEDULE_SILENT_MS);
    expect(watch.request(7)).to.deep.equal({ isSaved: true, hasSchedule: false });
  });
});
