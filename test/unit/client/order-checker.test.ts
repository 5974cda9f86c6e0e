import { expect } from 'chai';
import { highOf, lowOf } from '../../../src/base/uint64.ts';
import { OrderChecker, type MonotonicityViolation, EVICT_AFTER_MISSES } from '../../../src/client/order-checker.ts';

describe('OrderChecker', () => {
  let fixture: Fixture;
  beforeEach(() => {
    fixture = new Fixture(1);
  });

  it('accepts increasing numbers with any gaps', () => {
    for (const seq of [1n, 2n, 7n, 2n ** 32n - 1n, 2n ** 32n, 2n ** 33n + 5n]) fixture.call().returns(seq);
    expect(fixture.reports).to.deep.equal([]);
  });

  it('reports a number that does not exceed one returned before its call began, with both sources', () => {
    fixture.call().returns(2n ** 32n + 5n, { epoch: 3, endpoint: 'a:1' });
    fixture.call().returns(7n, { epoch: 4, endpoint: 'b:1' });
    const earlier = { seq: 2n ** 32n + 5n, epoch: 3, endpoint: 'a:1' };
    expect(fixture.violations).to.deep.equal([{ uid: UID, seq: 7n, epoch: 4, endpoint: 'b:1', earlier }]);
  });

  it('reports a duplicate from consecutive calls', () => {
    fixture.call().returns(5n);
    fixture.call().returns(5n);
    expect(fixture.reports).to.deep.equal(['5 after 5']);
  });

  it('accepts overlapping calls in any order', () => {
    const [one, two, three] = [fixture.call(), fixture.call(), fixture.call()];
    two.returns(3n);
    one.returns(1n);
    three.returns(2n);
    expect(fixture.reports).to.deep.equal([]);
  });

  it('reports a duplicate from overlapping calls', () => {
    const [one, two, three] = [fixture.call(), fixture.call(), fixture.call()];
    one.returns(5n);
    two.returns(6n);
    three.returns(5n);
    expect(fixture.reports).to.deep.equal(['5 after 5']);
  });

  it('reports overlapping ranges, but not adjacent ones', () => {
    const [one, two, three, four] = [fixture.call(), fixture.call(), fixture.call(), fixture.call()];
    one.returns(10n, { count: 10 });
    two.returns(1n, { count: 9 });
    three.returns(20n, { count: 5 });
    expect(fixture.reports).to.deep.equal([]);
    four.returns(5n, { count: 6 });
    expect(fixture.reports).to.deep.equal(['5 after 10']);
  });

  it('compares with the number returned before the call began, even after a newer reply', () => {
    fixture.call().returns(10n);
    const late = fixture.call();
    const other = fixture.call();
    other.returns(12n);
    // 12 came while it was under way, and is no reason; 10 is.
    late.returns(9n);
    expect(fixture.reports).to.deep.equal(['9 after 10']);
  });

  it('checks a rejected answer, but does not record it as returned', () => {
    fixture.call().returns(10n);
    fixture.call().returns(9n, { isBelieved: false });
    fixture.call().returns(20n, { isBelieved: false });
    fixture.call().returns(11n);
    expect(fixture.reports).to.deep.equal(['9 after 10']);
  });

  it('tracks uids separately, even if they differ only in the high 32 bits', () => {
    fixture.call().returns(10n);
    fixture.call(UID + 1n).returns(1n);
    fixture.call(UID + 2n ** 32n).returns(1n);
    expect(fixture.reports).to.deep.equal([]);
  });

  it('keeps an active uid, and evicts an idle one after EVICT_AFTER_MISSES', () => {
    const strangers = (count: number): void => {
      for (let at = 0; at < count; at++) fixture.call(100n).returns(BigInt(at + 1));
    };
    fixture.call().returns(10n);
    strangers(EVICT_AFTER_MISSES);
    fixture.call().returns(11n);
    strangers(EVICT_AFTER_MISSES);
    fixture.call().returns(11n);
    expect(fixture.reports).to.deep.equal(['11 after 11']);
    strangers(EVICT_AFTER_MISSES + 2);
    fixture.call(100n).returns(1n);
    expect(fixture.reports).to.deep.equal(['11 after 11', `1 after ${EVICT_AFTER_MISSES + 2}`]);
    fixture.call().returns(1n);
    expect(fixture.reports).to.have.length(2);
  });

  it('tracks exactly uidCount of 1,000 uids', () => {
    fixture = new Fixture(64);
    const uids = Array.from({ length: 1_000 }, (_, at) => BigInt(at));
    for (const uid of uids) fixture.call(uid).returns(5n);
    for (const uid of uids) fixture.call(uid).returns(5n);
    expect(fixture.reports).to.have.length(64);
  });
});

const UID = 2n ** 40n + 3n;

/** Calls as a client makes them: each begins when it is sent. */
class Fixture {
  readonly violations: MonotonicityViolation[] = [];
  readonly #checker: OrderChecker;

  constructor(uidCount: number) {
    this.#checker = new OrderChecker({ uidCount, onViolation: (violation) => this.violations.push(violation) });
  }

  get reports(): string[] {
    return this.violations.map(({ seq, earlier }) => `${seq} after ${earlier.seq}`);
  }

  call(uid = UID) {
    const returnedBefore = this.#checker.returnCount;
    return {
      returns: (seq: bigint, { count = 1, epoch = 1, endpoint = 'a:1', isBelieved = true } = {}): void => {
        const last = seq + BigInt(count - 1);
        const halves = {
          idLow: lowOf(uid),
          idHigh: highOf(uid),
          low: lowOf(seq),
          high: highOf(seq),
          lastLow: lowOf(last),
          lastHigh: highOf(last),
        };
        this.#checker.check(
          { ...halves, floorLow: 0, floorHigh: 0, count, epoch, isExact: true, returnedBefore },
          endpoint,
          isBelieved,
        );
      },
    };
  }
}
