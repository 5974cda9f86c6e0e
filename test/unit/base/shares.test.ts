import { expect } from 'chai';
import { type Holder, Shares } from '../../../src/base/shares.ts';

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
  it('limits a single named caller to 3/4 of the total, and an anonymous connection to 5/8', () => {
    expect(fill(new Shares(TOTAL), () => ({ name: 'ada' }))).to.equal(12_000);
    expect(fill(new Shares(TOTAL), () => connection(1))).to.equal(10_000);
  });

  it('refuses a holder at its limit, and still allows a large request from another', () => {
    for (const [greedy, other] of [
      [{ name: 'ada' }, { name: 'bob' }],
      [connection(1), connection(2)],
    ] as const) {
      const shares = new Shares(TOTAL);
      fill(shares, () => greedy);
      expect([shares.allows(greedy, 1), shares.allows(other, 1_000)]).to.deep.equal([false, true]);
    }
  });

  it('leaves capacity for small connections of an address that has many large ones', () => {
    const shares = new Shares(TOTAL);
    for (const step of [100, 50, 20]) fill(shares, (count) => connection(1_000 * step + count), step);
    expect(fill(shares, (count) => connection(count))).to.be.above(500);
    expect(shares.allows(connection(1, '10.0.0.2'), 1_000)).to.equal(true);
  });

  it('never grants more than the total, and restores capacity on release', () => {
    const shares = new Shares(TOTAL);
    const count = fill(shares, (at) => ({ name: `caller ${at}` }));
    expect(count).to.be.within(0.99 * TOTAL, TOTAL);
    for (let at = 0; at < count; at++) shares.add({ name: `caller ${at}` }, -1);
    expect([shares.total, fill(shares, () => ({ name: 'caller 0' }))]).to.deep.equal([0, 12_000]);
  });
});
