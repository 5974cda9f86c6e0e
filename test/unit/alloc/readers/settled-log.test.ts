import { expect } from 'chai';
import { SettledLog, type Verdict } from '../../../../src/alloc/readers/settled-log.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';

const IDS = [
  'a',
  'ab',
  'b',
  'key\xffa',
  ...[63, 64, 640].flatMap((length) => [`${'x'.repeat(length)}1`, `${'x'.repeat(length)}2`]),
];
const NAMES = [0, 1, 2 ** 40].flatMap((address) => IDS.map((id) => ({ address, id, chain: id.length % 2 })));

describe('SettledLog', () => {
  for (const limits of [
    { capacity: 1, chainMax: 32 },
    { capacity: 20, chainMax: 32 },
    { capacity: 20, chainMax: 3 },
  ]) {
    const title = `matches a reference list with capacity ${limits.capacity} and chainMax ${limits.chainMax}`;
    it(title, () => {
      const random = new SeededRandom(1);
      const log = new SettledLog({ ...limits, chainCount: 2 });
      const list: { name: (typeof NAMES)[number]; verdict: Verdict }[] = [];
      for (let step = 1n; step < 200n; step++) {
        const added = NAMES[random.below(NAMES.length)]!;
        const verdict: Verdict = { seq: 2n ** 63n - step, outcome: random.below(2) === 0 ? 'late' : 'inTime' };
        log.add(added, verdict);
        list.unshift({ name: added, verdict });
        for (const name of NAMES) {
          const chain = list.slice(0, limits.capacity).filter((entry) => entry.name.chain === name.chain);
          expect(log.find(name)).to.deep.equal(
            chain.slice(0, limits.chainMax).find((entry) => entry.name === name)?.verdict,
          );
        }
      }
    });
  }
});
