import { expect } from 'chai';
import { ReceiveBudget, RECEIVE_BUDGET_BYTES, MessageReader } from '../../../src/rpc/message-reader.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';

const MIB = 1024 * 1024;

describe('MessageReader', () => {
  let budget: ReceiveBudget;
  let givenUp: string[];
  const reader = (name: string): MessageReader => new MessageReader(budget, () => givenUp.push(name));
  const message = (length: number, said = length): Buffer => {
    const bytes = Buffer.alloc(5 + length, length % 251);
    bytes.writeUInt8(0, 0);
    bytes.writeUInt32BE(said, 1);
    return bytes;
  };
  /** The beginning of a message of 4 MiB. */
  const beginning = (length: number): Buffer => message(length, 4 * MIB);

  beforeEach(() => {
    budget = new ReceiveBudget(4 * MIB);
    givenUp = [];
  });

  it('reassembles messages in order from any chunking, and releases its budget', () => {
    const random = new SeededRandom(7);
    for (let round = 0; round < 200; round += 1) {
      const messages = Array.from({ length: 1 + random.below(6) }, () =>
        message(random.below(random.chance(0.5) ? 10 : 5_000)),
      );
      const bytes = Buffer.concat(messages);
      const one = reader('one');
      const read: Buffer[] = [];
      for (let at = 0; at < bytes.length;) {
        const length = 1 + random.below(random.chance(0.5) ? 8 : 3_000);
        read.push(...one.write(bytes.subarray(at, at + length)));
        at += length;
      }
      expect(Buffer.concat(read).equals(bytes)).to.equal(true);
      expect(read.map(({ length }) => length)).to.deep.equal(messages.map(({ length }) => length));
      expect(budget.heldBytes).to.equal(0);
    }
  });

  it('copies a small message out of a much larger input buffer', () => {
    // The size of the pool, which a copy would retain too, depends on the version of Node.
    const bytes = Buffer.alloc(2 * Buffer.poolSize);
    const [first] = reader('one').write(bytes.subarray(0, message(3).copy(bytes)));
    bytes.fill(0xff);
    expect(first?.equals(message(3))).to.equal(true);
  });

  it('holds at most twice the received bytes, regardless of the length prefix', () => {
    const one = reader('one');
    one.write(beginning(0).subarray(0, 3));
    expect(budget.heldBytes).to.equal(5);
    one.write(beginning(0).subarray(3));
    one.write(Buffer.alloc(1_000));
    expect(budget.heldBytes).to.be.within(1_005, 2_010);
  });

  it('drops the oldest partial message when the shared budget is exceeded', () => {
    const part = beginning(MIB);
    const first = reader('first');
    const count = Math.floor(RECEIVE_BUDGET_BYTES / (2 * part.length));
    first.write(part);
    for (let at = 1; at < count; at += 1) reader(`later ${at}`).write(part);
    expect(givenUp).to.deep.equal([]);
    reader('last').write(part);
    expect(givenUp).to.deep.equal(['first']);
    expect(first.write(Buffer.alloc(MIB)), 'what comes after it means nothing').to.deep.equal([]);
    expect(budget.heldBytes).to.be.at.most(RECEIVE_BUDGET_BYTES);
  });

  it('releases the budget of a partial message on close', () => {
    const one = reader('one');
    one.write(beginning(100));
    one.close();
    expect(budget.heldBytes).to.equal(0);
    expect(givenUp).to.deep.equal([]);
  });

  it('counts a message passed to keep against the budget until close', () => {
    const one = reader('one');
    const [whole = Buffer.alloc(0)] = one.write(Buffer.concat([message(1_000), Buffer.alloc(3)]));
    one.keep(whole);
    expect(budget.heldBytes).to.equal(whole.length);
    one.close();
    one.keep(whole);
    expect(budget.heldBytes).to.equal(0);
  });

  it('throws when the length prefix exceeds the message size limit', () => {
    expect(() => reader('one').write(message(0, 4 * MIB + 1))).to.throw(
      'a message must have at most 4194304 bytes here, got 4194305',
    );
  });
});
