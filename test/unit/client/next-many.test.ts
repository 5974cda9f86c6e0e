import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { BatchCall } from '../../../src/client/retry-policy.ts';
import { parseUid, type Seq } from '../../../src/model/ids.ts';

const byParity = (uid: bigint | string): string => (BigInt(uid) % 2n === 0n ? 'even:1' : 'odd:1');

describe('BatchCall', () => {
  it('groups the uids by owner, repeated ones included, and answers in the order asked', () => {
    const batch = manyOf([4, 1, 2, 1]);
    const chunks = batch.plan(byParity);
    expect(chunks.map(({ address, indexes }) => ({ address, indexes }))).to.deep.equal([
      { address: 'even:1', indexes: [0, 2] },
      { address: 'odd:1', indexes: [1, 3] },
    ]);
    batch.record(chunks[1]!, seqs(20, 21), false);
    batch.record(chunks[0]!, seqs(10, 11), false);
    expect(batch.nextError()).to.equal(undefined);
    expect(batch.results()).to.deep.equal([10n, 20n, 11n, 21n]);
  });

  it('retries only the items that failed with a retryable error', () => {
    const batch = manyOf([1, 2, 3]);
    const [chunk] = batch.plan(() => 'a:1');
    batch.record(
      chunk!,
      [5n as Seq, new SeqError('OUT_OF_RANGE', 'at its end'), new SeqError('UNAVAILABLE', 'later')],
      false,
    );
    expect(batch.nextError()).to.include({ code: 'UNAVAILABLE' });
    const again = batch.plan(() => 'a:1');
    expect(again.map(({ indexes }) => indexes)).to.deep.equal([[2]]);
    batch.record(again[0]!, seqs(7), false);
    expect(batch.nextError()).to.equal(undefined);
    expect(batch.results().map((item) => (item instanceof SeqError ? item.code : item))).to.deep.equal([
      5n,
      'OUT_OF_RANGE',
      7n,
    ]);
  });

  it('retries an item at the address of its NOT_OWNER redirect', () => {
    const batch = manyOf([1, 2]);
    const [chunk] = batch.plan(() => 'a:1');
    const moved = new SeqError('NOT_OWNER', 'moved', { endpoint: 'a:1', redirect: { id: 'b', address: 'b:1' } });
    batch.record(chunk!, [5n as Seq, moved], false);
    expect(batch.nextError()).to.equal(moved);
    expect(batch.plan(() => 'a:1')).to.deep.equal([{ address: 'b:1', indexes: [1] }]);
  });

  it('prefers the error with the longest retryAfterMs to a redirect in nextError()', () => {
    const batch = manyOf([1, 2, 3]);
    const [chunk] = batch.plan(() => 'a:1');
    const moved = new SeqError('NOT_OWNER', 'moved', { endpoint: 'a:1', redirect: { id: 'b', address: 'b:1' } });
    const busy = new SeqError('RESOURCE_EXHAUSTED', 'busy', { retryAfterMs: 40 });
    batch.record(chunk!, [moved, busy, new SeqError('UNAVAILABLE', 'later')], false);
    expect(batch.nextError()).to.equal(busy);
  });

  it('fails an item without an owner with UNAVAILABLE, and retries it in the next round', () => {
    const batch = manyOf([1]);
    expect(batch.plan(() => undefined)).to.deep.equal([]);
    expect(batch.nextError()).to.include({ code: 'UNAVAILABLE', definite: true });
    expect(batch.plan(() => 'a:1')).to.have.length(1);
  });

  it('fails an item outside the set permanently, and sends the others', () => {
    const batch = manyOf([1, 2, 3]);
    const outside = new SeqError('INVALID_ARGUMENT', 'outside');
    const chunks = batch.plan((uid) => {
      if (uid === 2n) throw outside;
      return 'a:1';
    });
    expect(chunks).to.deep.equal([{ address: 'a:1', indexes: [0, 2] }]);
    batch.record(chunks[0]!, seqs(8, 9), false);
    expect(batch.nextError()).to.equal(undefined);
    expect(batch.results().map((item) => (item instanceof SeqError ? item.code : item))).to.deep.equal([
      8n,
      'INVALID_ARGUMENT',
      9n,
    ]);
  });

  it('gives each pending item a separate error with its definite flag on giveUp()', () => {
    const batch = manyOf([1, 2, 3]);
    const chunks = batch.plan((uid) => (uid === 2n ? 'b:1' : 'a:1'));
    batch.record(
      chunks[0]!,
      [9n as Seq, new SeqError('UNAVAILABLE', 'no lease', { definite: true, attempts: 1 })],
      false,
    );
    batch.record(chunks[1]!, new SeqError('ABORTED', 'cut', { definite: false, attempts: 1 }), true);
    const stop = new SeqError('TIMEOUT', 'over');
    expect(batch.nextError()).to.not.equal(undefined);
    batch.giveUp({ stop, error: stop });
    const [one, two, three] = batch.results();
    expect(one).to.equal(9n);
    expect(two).to.include({ code: 'TIMEOUT', definite: false, attempts: 1 });
    expect(three).to.include({ code: 'TIMEOUT', definite: true, attempts: 1 });
    expect((three as SeqError).cause).to.include({ code: 'UNAVAILABLE' });
  });
});

function manyOf(uids: readonly number[]): BatchCall {
  return new BatchCall(uids.map(parseUid));
}

function seqs(...values: number[]): Seq[] {
  return values.map((value) => BigInt(value) as Seq);
}
