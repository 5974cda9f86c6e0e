import { expect } from 'chai';
import { append, type Feed, type FeedItem, read } from '../../../examples/fence/conditional-write.ts';

const ENTRY = { seq: 101n, id: 'a' };
const RANGE = { after: 100n, upTo: 101n };

describe('examples/fence as a conditional write', () => {
  // Checks rule 46.
  it('rejects an append when a reader raises the mark between its check and its write', async () => {
    const item = memoryItem();
    expect(await Promise.all([read(item, RANGE), append(item, ENTRY)])).to.deep.equal([[], false]);
  });

  it('lets a reader miss a concurrent append if the write is unconditional', async () => {
    const item = memoryItem({ isConditional: false });
    expect(await Promise.all([read(item, RANGE), append(item, ENTRY)])).to.deep.equal([[], true]);
  });

  it('returns a record that is appended just before the reader raises the mark', async () => {
    const item = memoryItem();
    expect(await Promise.all([append(item, ENTRY), read(item, RANGE)])).to.deep.equal([true, [ENTRY]]);
  });

  it('never lowers the mark, and stores a retried record once', async () => {
    const item = memoryItem();
    await read(item, RANGE);
    await read(item, { after: 0n, upTo: 5n });
    const outcomes = [
      await append(item, ENTRY),
      await append(item, { seq: 102n, id: 'a' }),
      await append(item, { seq: 103n, id: 'a' }),
    ];
    expect([outcomes, await read(item, { after: 0n, upTo: 200n })]).to.deep.equal([
      [false, true, true],
      [{ seq: 103n, id: 'a' }],
    ]);
  });

  it('sends an edited record again, and rejects an edit whose number a reader has passed', async () => {
    const item = memoryItem();
    await append(item, ENTRY);
    await read(item, { after: 100n, upTo: 102n });
    expect([await append(item, ENTRY), await append(item, { seq: 102n, id: 'a' })]).to.deep.equal([true, false]);
    expect(await append(item, { seq: 103n, id: 'a' })).to.equal(true);
    expect(await read(item, { after: 102n, upTo: 103n })).to.deep.equal([{ seq: 103n, id: 'a' }]);
  });

  it('keeps the higher number of two edits, and accepts the lower one until a reader has passed that', async () => {
    const item = memoryItem();
    await append(item, { seq: 102n, id: 'a' });
    await read(item, RANGE);
    expect(await append(item, ENTRY)).to.equal(true);
    expect(await read(item, { after: 101n, upTo: 102n })).to.deep.equal([{ seq: 102n, id: 'a' }]);
    expect(await append(item, ENTRY)).to.equal(false);
  });

  it('rejects after 100 conflicting attempts', async () => {
    expect(await append({ ...memoryItem(), putIf: async () => false }, ENTRY).catch(String)).to.include('100 attempts');
  });
});

function memoryItem({ isConditional = true } = {}): FeedItem<number> {
  let stored: { feed: Feed; version: number } = { feed: { mark: 0n, entries: [] }, version: 0 };
  return {
    get: async () => stored,
    putIf: async (feed, version) => {
      if (isConditional && version !== stored.version) return false;
      stored = { feed, version: stored.version + 1 };
      return true;
    },
  };
}
