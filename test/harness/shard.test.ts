import { expect } from 'chai';
import { parseShard } from './shard.ts';

describe('parseShard', () => {
  const cases = [0, 1, 2, 3, 4, 5, 6];

  it('gives each case to exactly one shard, and all cases to the default', () => {
    expect(['1/3', '2/3', '3/3'].flatMap((text) => cases.filter(parseShard(text)))).to.deep.equal([
      0, 3, 6, 1, 4, 2, 5,
    ]);
    expect(cases.filter(parseShard())).to.deep.equal(cases);
  });

  it('rejects a shard that does not exist', () => {
    for (const text of ['0/3', '4/3', '1/0', '2', '']) expect(() => parseShard(text)).to.throw(`got '${text}'`);
  });
});
