import { expect } from 'chai';
import { highOf, lowOf } from '../../../src/base/uint64.js';
import { Auditor, type MonotonicityViolation, STRANGERS_MAX } from '../../../src/client/order-checker.js';

describe('client/auditor', () => {
  let watch: Watch;
  beforeEach(() => {
    watch = new Watch(1);
  });

  it('has nothing to say of numbers that grow, whatever their gaps', () => {
    for (const seq of [1n, 2n, 7n, 2n ** 32n - 1n, 2n ** 32n, 2n ** 33n + 5n]) watch.call().returns(seq);
    expect(watch.told).to.deep.equal([]);
  });

  it('tells a number at or below one that had returned before its call began, with who gave both', () => {
    watch.call().returns(2n ** 32n + 5n, { epoch: 3, endpoint: 'a:1' });
    watch.call().returns(7n, { epoch: 4, endpoint: 'b:1' });
    const earlier = { seq: 2n ** 32n + 5n, epoch: 3, endpoint: 'a:1' };
    expect(watch.violations).to.deep.equal([{ uid: UID, seq: 7n, epoch: 4, endpoint: 'b:1', earlier }]);
  });

  it('tells the very same number', () => {
    watch.call().returns(5n);
    watch.call().returns(5n);
    expect(watch.told).to.deep.equal(['5 after 5']);
  });

  it('has nothing to say of calls that overlap, in whatever order they return', () => {
    const [one, two, three] = [watch.call(), watch.call(), watch.call()];
    two.returns(3n);
    one.returns(1n);
    three.returns(2n);
    expect(watch.told).to.deep.equal([]);
  });

  it('tells a number that two calls got, though they overlap', () => {
    const [one, two, three] = [watch.call(), watch.call(), watch.call()];
    one.returns(5n);
    two.returns(6n);
    three.returns(5n);
    expect(watch.told).to.deep.equal(['5 after 5']);
  });

  it('tells ranges that share a number, and none that only touch', () => {
    const [one, two, three, four] = [watch.call(), watch.call(), watch.call(), watch.call()];
    one.returns(10n, { count: 10 });
    two.returns(1n, { count: 9 });
    three.returns(20n, { count: 5 });
    expect(watch.told).to.deep.equal([]);
    four.returns(5n, { count: 6 });
    expect(watch.told).to.deep.equal(['5 after 10']);
  });

  it('finds what had returned behind a younger answer, while calls overlap without end', () => {
    watch.call().returns(10n);
    const late = watch.call();
    const other = watch.call();
    other.returns(12n);
    // 12 came while it was under way, and is no reason; 10 is.
    late.returns(9n);
    expect(watch.told).to.deep.equal(['9 after 10']);
  });

  it('does not take what was not believed for something that returned, but looks at it', () => {
    watch.call().returns(10n);
    watch.call().returns(9n, { isBelieved: false });
    watch.call().returns(20n, { isBelieved: false });
    watch.call().returns(11n);
    expect(watch.told).to.deep.equal(['9 after 10']);
  });

  it('never takes the number of one uid for that of another', () => {
    watch.call().returns(10n);
    watch.call(UID + 1n).returns(1n);
    watch.call(UID + 2n ** 32n).returns(1n);
    expect(watch.told).to.deep.equal([]);
  });

  it('keeps to a uid that is called, and lets go of one that is not any more', () => {
    const strangers = (count: number): void => {
      for (let at = 0; at < count; at++) watch.call(100n).returns(BigInt(at + 1));
    };
    watch.call().returns(10n);
    strangers(STRANGERS_MAX);
    watch.call().returns(11n);
    strangers(STRANGERS_MAX);
    watch.call().returns(11n);
    expect(watch.told).to.deep.equal(['11 after 11']);
    strangers(STRANGERS_MAX + 2);
    watch.call(100n).returns(1n);
    expect(watch.told).to.deep.equal(['11 after 11', `1 after ${STRANGERS_MAX + 2}`]);
    watch.call().returns(1n);
    expect(watch.told).to.have.length(2);
  });

  it('watches as many uids as there are places, spread over all of them', () => {
    watch = new Watch(64);
    const uids = Array.from({ length: 1_000 }, (_, at) => BigInt(at));
    for (const uid of uids) watch.call(uid).returns(5n);
    for (const uid of uids) watch.call(uid).returns(5n);
    expect(watch.told).to.have.length(64);
  });
});

const UID = 2n ** 40n + 3n;

/** Calls as a client makes them: each begins when it is sent. */
class Watch {
  readonly violations: MonotonicityViolation[] = [];
  readonly #auditor: Auditor;

  constructor(uidCount: number) {
    this.#auditor = new Auditor({ uidCount, onViolation: (violation) => this.violations.push(violation) });
  }

  get told(): string[] {
    return this.violations.map(({ seq, earlier }) => `${seq} after ${earlier.seq}`);
  }

  call(uid = UID) {
    const returnedBefore = this.#auditor.returnCount;
    return {
      returns: (seq: bigint, { count = 1, epoch = 1, endpoint = 'a:1', isBelieved = true } = {}): void => {
        const last = seq + BigInt(count - 1);
        const halves = { uidLow: lowOf(uid), uidHigh: highOf(uid), low: lowOf(seq), high: highOf(seq), lastLow: lowOf(last), lastHigh: highOf(last) };
        this.#auditor.saw({ ...halves, floorLow: 0, floorHigh: 0, count, epoch, isExact: true, returnedBefore }, endpoint, isBelieved);
      },
    };
  }
}
