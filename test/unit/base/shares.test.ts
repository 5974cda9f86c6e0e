import { expect } from 'chai';
import { type Holder, Shares } from '../../../src/base/shares.js';

const TOTAL = 16_000;
const connection = (port: number, address = '10.0.0.1'): Holder => ({
  name: address,
  connection: `${address} ${port}`,
});

/** Takes `step` at a time for as long as that is allowed, and returns the sum. */
function fill(shares: Shares, holderOf: (count: number) => Holder, step = 1): number {
  let count = 0;
  for (; shares.allows(holderOf(count), step); count++) shares.add(holderOf(count), step);
  return count * step;
}

describe('Shares', () => {
  it('gives a lone name 3/4 of the total, and a lone connection 5/8', () => {
    expect(fill(new Shares(TOTAL), () => ({ name: 'ada' }))).to.equal(12_000);
    expect(fill(new Shares(TOTAL), () => connection(1))).to.equal(10_000);
  });

  it('refuses the holder that has the most, and still serves a large request of another', () => {
    for (const [greedy, other] of [
      [{ name: 'ada' }, { name: 'bob' }],
      [connection(1), connection(2)],
    ] as const) {
      const shares = new Shares(TOTAL);
      fill(shares, () => greedy);
      expect([shares.allows(greedy, 1), shares.allows(other, 1_000)]).to.deep.equal([false, true]);
    }
  });

  it('keeps a part for the small connections of an address whose other connections are many and large', () => {
    const shares = new Shares(TOTAL);
    for (const step of [100, 50, 20]) fill(shares, (count) => connection(1_000 * step + count), step);
    expect(fill(shares, (count) => connection(count))).to.be.above(500);
    expect(shares.allows(connection(1, '10.0.0.2'), 1_000)).to.equal(true);
  });

  it('never gives away more than the total, and takes back what was given', () => {
    const shares = new Shares(TOTAL);
    const count = fill(shares, (at) => ({ name: `caller ${at}` }));
    expect(count).to.be.within(0.99 * TOTAL, TOTAL);
    for (let at = 0; at < count; at++) shares.add({ name: `caller ${at}` }, -1);
    expect([shares.total, fill(shares, () => ({ name: 'caller 0' }))]).to.deep.equal([0, 12_000]);
  });
});
