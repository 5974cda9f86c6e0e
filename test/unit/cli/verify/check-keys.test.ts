import { expect } from 'chai';
import { checkKeysOf } from '../../../../src/cli/verify/check-keys.ts';
import { toEpoch } from '../../../../src/model/ids.ts';
import { encodeKey, keySectionCountOf, locateKey, makeKeySlots } from '../../../../src/model/keys.ts';
import { RoutingIndex } from '../../../../src/model/routing.ts';
import { sampleOf } from '../../../harness/fixtures/console.ts';

describe('the keys of check guarantees', () => {
  const keySlots = makeKeySlots(2 ** 26, new Uint8Array(16));

  for (const [allocCount, ownerCount, keyCountMax] of [
    [1, 1, 3],
    [5, 5, 7],
    [50, 10, 10],
  ] as const) {
    it(`reach ${ownerCount} of ${allocCount} AllocSvrs`, () => {
      const { table: uids } = sampleOf({ allocCount, owners: [0] });
      const runs = Array.from({ length: keySectionCountOf(keySlots) }, (_, section) => ({
        sectionCount: 1,
        alloc: section % allocCount,
        epoch: toEpoch(1),
      }));
      const table = { ...uids, keySlots, runs: [...uids.runs, ...runs] };
      const [index, keys] = [new RoutingIndex(table), checkKeysOf(table)];
      const owners = new Set(keys.map((key) => index.ownerOf(locateKey(table, encodeKey(key)).section).alloc));
      expect(owners.size).to.equal(ownerCount);
      expect(keys.length).to.be.within(3, keyCountMax);
    });
  }
});
