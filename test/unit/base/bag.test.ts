import { expect } from 'chai';
import { Bag } from '../../../src/base/bag.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';

describe('Bag', () => {
  it('holds the same items as a Set through random moves, deletions and takes', () => {
    const random = new SeededRandom(1);
    const items = Array.from({ length: 12 }, () => ({ bag: undefined, bagIndex: 0 }));
    const pairs = [0, 1].map(() => ({ bag: new Bag(), set: new Set() }));
    for (let step = 0; step < 2_000; step++) {
      const [item, { bag, set }, action] = [items[random.below(12)]!, pairs[random.below(2)]!, random.below(4)];
      if (action === 0) set.delete(bag.take());
      else if (action === 1) {
        bag.delete(item);
        set.delete(item);
      } else {
        bag.add(item);
        for (const pair of pairs) pair.set.delete(item);
        set.add(item);
      }
      for (const pair of pairs) expect(pair.bag.items).to.have.members([...pair.set]);
    }
  });
});
