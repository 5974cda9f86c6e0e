import { expect } from 'chai';
import { CHAIN_MASK } from '../../../../src/alloc/readers/chained-ring.ts';
import { PlainLog } from '../../../../src/alloc/readers/plain-log.ts';
import { type Bucket, LONG_AGO, Timeline } from '../../../../src/alloc/readers/timeline.ts';
import type { SectionId, Slot } from '../../../../src/model/ids.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

const SECTIONS = [0, 1, 900] as SectionId[];
/** The last three share a chain. */
const SLOTS = [1, 2, 0, CHAIN_MASK + 1, 2 * (CHAIN_MASK + 1)] as Slot[];

describe('PlainLog', () => {
  // Checks rule 46.
  it("returns the exact time bucket of each counter's last number while within its limits", () => {
    play({ capacityMax: 1_024, chainMax: 1_024 }, (found, last) => expect(found).to.equal(last));
  });

  // Checks rule 46.
  it('never reports a bucket that is too early, beyond its limits', () => {
    for (const capacityMax of [1, 8, 1_024])
      play({ capacityMax, chainMax: 2 }, (found, last) => expect(found).to.be.at.least(last));
  });
});

/** Compares both ways of reading the log with the true bucket of each counter's last number. */
function play(limits: { capacityMax: number; chainMax: number }, compare: (found: Bucket, last: Bucket) => void): void {
  const [random, clock, timeline] = [new SeededRandom(1), new VirtualClock(), new Timeline()];
  timeline.adopt({ writeTimeoutMs: 1_000 }, [], clock.now());
  const log = new PlainLog(timeline, limits);
  const lasts = new Map<string, Bucket>();
  for (let round = 0; round < 300; round++) {
    for (let count = random.below(random.pick([2, 2, 1 + round / 10]) | 0); count > 0; count--) {
      const [section, slot] = [random.pick(SECTIONS), random.pick(SLOTS)];
      log.add(section, slot);
      lasts.set(`${section}/${slot}`, timeline.current);
    }
    clock.advance(random.below(400));
    timeline.tick(clock.now());
    for (const section of SECTIONS) {
      const visited = new Map<Slot, Bucket>();
      const { slotsByBucket, omitted } = log.recentOf(section);
      for (const [bucket, slots] of slotsByBucket) for (const slot of slots) visited.set(slot, bucket);
      expect([...slotsByBucket.values()].flat()).to.have.lengthOf(visited.size);
      for (const slot of SLOTS) {
        const last = lasts.get(`${section}/${slot}`) ?? LONG_AGO;
        for (const found of [log.bucketOf(section, slot), visited.get(slot) ?? omitted])
          compare(found, timeline.isExpired(last) ? LONG_AGO : last);
      }
    }
  }
}
