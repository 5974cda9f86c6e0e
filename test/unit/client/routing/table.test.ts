import { expect } from 'chai';
import { RoutingCache } from '../../../../src/client/routing/table.ts';
import { parseUid } from '../../../../src/model/ids.ts';
import { diffTables } from '../../../../src/model/routing-delta.ts';
import { tableOf } from '../tables.ts';

describe('RoutingCache', () => {
  it('has no owners or addresses before the first table', () => {
    const cache = new RoutingCache();
    expect(cache.pick(parseUid(5))).to.equal(undefined);
    expect(cache.version).to.deep.equal({ generation: 0, value: 0 });
    expect(cache.addresses()).to.deep.equal([]);
  });

  it('picks the owner of the section in which the uid lies', () => {
    const cache = new RoutingCache();
    cache.apply(tableOf(1, ['a:1', 'b:1', '']));
    expect(cache.pick(parseUid(99))).to.equal('a:1');
    expect(cache.pick(parseUid(100))).to.equal('b:1');
    expect(cache.pick(parseUid(200))).to.equal(undefined);
    expect(cache.addresses()).to.deep.equal(['a:1', 'b:1']);
  });

  for (const { title, generation, version, isTaken } of [
    { title: 'apply accepts a table of a newer version', generation: 7, version: 6, isTaken: true },
    { title: 'apply ignores a table of the same version', generation: 7, version: 5, isTaken: false },
    { title: 'apply ignores a table of an older version', generation: 7, version: 4, isTaken: false },
    { title: 'apply accepts a lower version of a higher generation', generation: 8, version: 1, isTaken: true },
    { title: 'apply ignores a higher version of a lower generation', generation: 6, version: 99, isTaken: false },
  ]) {
    it(title, () => {
      const cache = new RoutingCache();
      cache.apply(tableOf(5, ['old:1']));
      expect(cache.apply(tableOf(version, ['new:1'], generation))).to.equal(isTaken);
      expect(cache.pick(parseUid(0))).to.equal(isTaken ? 'new:1' : 'old:1');
    });
  }

  it('applies a matching delta, ignores an old one, and returns mismatch for an unknown base', () => {
    const [one, two, three] = [tableOf(1, ['a:1', 'b:1']), tableOf(2, ['a:1', 'c:1']), tableOf(3, ['d:1', 'c:1'])];
    const cache = new RoutingCache();
    expect(cache.applyDelta(diffTables(one, two)!), 'without a table').to.equal('mismatch');
    cache.apply(one);
    expect(cache.applyDelta(diffTables(two, three)!), 'of a table that it never had').to.equal('mismatch');
    expect(cache.applyDelta(diffTables(one, two)!)).to.equal(true);
    expect([cache.pick(parseUid(0)), cache.pick(parseUid(100)), cache.version.value]).to.deep.equal(['a:1', 'c:1', 2]);
    expect(cache.applyDelta(diffTables(one, two)!), 'again').to.equal(false);
  });

  it('refuses a uid outside the set with the value and the range', () => {
    const cache = new RoutingCache();
    cache.apply(tableOf(1, ['a:1']));
    expect(() => cache.pick(parseUid(100)))
      .to.throw(/\[0, 99\], got 100/)
      .with.property('code', 'INVALID_ARGUMENT');
  });

  it('throws PROTOCOL for a table with a different geometry', () => {
    const cache = new RoutingCache();
    cache.apply(tableOf(1, ['a:1']));
    expect(() => cache.apply(tableOf(2, ['x:1', 'y:1'])))
      .to.throw(/another cluster/)
      .with.property('code', 'PROTOCOL');
    expect(cache.pick(parseUid(0))).to.equal('a:1');
  });
});
