import { expect } from 'chai';
import type { Entry } from '../../../../src/raft/types.ts';
import { CorruptionError } from '../../../../src/store/storage/errors.ts';
import type { LogStart } from '../../../../src/store/storage/layout.ts';
import { EMPTY_LOG_START, ChunkedLog } from '../../../../src/store/storage/log.ts';
import { entriesOf } from '../../../harness/fixtures/raft-storage.ts';

const MiB = 1024 * 1024;

describe('ChunkedLog', () => {
  it('loads consecutive chunks, and has a hash only at the last index of each', () => {
    const { chunks, log } = written([entriesOf([1, 1]), entriesOf([1], 3), entriesOf([2, 2], 4)]);
    const loaded = load(chunks);
    expect([loaded.lastIndex, [1, 2, 3, 4, 5, 6].map((index) => loaded.entryAt(index)?.term)]).to.deep.equal([
      5,
      [1, 1, 1, 2, 2, undefined],
    ]);
    expect([1, 2, 3, 4, 5].map((index) => loaded.hashAt(index) !== undefined)).to.deep.equal([
      false,
      true,
      true,
      false,
      true,
    ]);
    expect(loaded.lastHash).to.deep.equal(log.lastHash);
  });

  // Checks Raft hazard 37.
  it('reports corruption if the first or a middle chunk is missing', () => {
    const { chunks } = written([entriesOf([1, 1]), entriesOf([1], 3), entriesOf([2, 2], 4)]);
    for (const missing of [1, 3]) {
      const left = new Map(chunks);
      left.delete(missing);
      expect(() => load(left), `chunk ${missing}`).to.throw(CorruptionError, 'hole');
    }
  });

  it('throws CorruptionError for a valid chunk from another log or position', () => {
    const { chunks } = written([entriesOf([1, 1]), entriesOf([1], 3), entriesOf([2], 4)]);
    const other = written([entriesOf([1, 1]), entriesOf([2], 3), entriesOf([2], 4)]);
    expect(() => load(new Map([...chunks, [3, other.chunks.get(3)!]])), 'the one after does not follow').to.throw(
      CorruptionError,
      'chunk 4 does not follow',
    );
    expect(() => load(new Map([...chunks, [4, other.chunks.get(4)!]])), 'it does not follow').to.throw(
      CorruptionError,
      'chunk 4 does not follow',
    );
    expect(() => load(new Map([...chunks, [3, chunks.get(4)!]])), 'exchanged').to.throw(
      CorruptionError,
      'says it begins at 4',
    );
  });

  it('rewrites the surviving part of a chunk together with the new entries on a conflict', () => {
    const { chunks, log } = written([entriesOf([1, 1, 1]), entriesOf([1], 4)]);
    const change = log.prepare(entriesOf([2, 2], 3));
    expect([
      change.keptTo,
      change.added.firstIndex,
      change.added.lastIndex,
      change.removed.map(({ firstIndex }) => firstIndex),
    ]).to.deep.equal([2, 1, 4, [1, 4]]);
    commit(log, chunks, change);
    expect([1, 2, 3, 4, 5].map((index) => load(chunks).entryAt(index)?.term)).to.deep.equal([1, 1, 2, 2, undefined]);
  });

  it('prepare() does not change the log before commit()', () => {
    const { log } = written([entriesOf([1, 1])]);
    log.prepare(entriesOf([2], 1));
    expect([log.lastIndex, log.entryAt(1)?.term]).to.deep.equal([2, 1]);
  });

  it('reads evicted chunks from disk, also to resolve a conflict', () => {
    const large = (index: number, term: number): Entry => ({
      index,
      term,
      type: 'normal' as const,
      data: new Uint8Array(MiB).fill(index),
    });
    const { chunks, log, reads } = written(
      Array.from({ length: 45 }, (_, at) => [large(2 * at + 1, 1), large(2 * at + 2, 1)]),
    );
    expect([log.entryAt(90)?.data[0], log.entryAt(30)?.data[0], reads.length]).to.deep.equal([90, 30, 0]);
    expect([log.entryAt(3)?.data[0], reads]).to.deep.equal([3, [3]]);
    // The conflict lies in what is no longer in memory: half of chunk 9 stays.
    commit(log, chunks, log.prepare([large(10, 2), large(11, 2)]));
    expect(reads).to.deep.equal([3, 9]);
    expect([8, 9, 10, 11, 12].map((index) => log.entryAt(index)?.term)).to.deep.equal([1, 1, 2, 2, undefined]);
    chunks.delete(1);
    expect(() => log.entryAt(2)).to.throw(CorruptionError, 'log chunk 1 is gone');
  });

  it('decodes an old chunk once for consecutive reads, and never returns replaced entries', () => {
    const large = (index: number, term: number): Entry => ({
      index,
      term,
      type: 'normal' as const,
      data: new Uint8Array(MiB / 2).fill(index),
    });
    const appends = Array.from({ length: 45 }, (_, at) => [1, 2, 3, 4].map((offset) => large(4 * at + offset, 1)));
    const { chunks, log, reads } = written(appends);
    expect([1, 2, 3, 4, 5, 6, 7, 8].map((index) => log.entryAt(index)?.index)).to.deep.equal([1, 2, 3, 4, 5, 6, 7, 8]);
    expect(reads).to.deep.equal([1, 5]);
    // Entry 8 is the last one that stays, in a new chunk with the same first index; what follows pushes it out of
    // memory.
    commit(log, chunks, log.prepare([large(8, 2), ...Array.from({ length: 3 }, (_, at) => large(9 + at, 2))]));
    for (let first = 12; first < 180; first += 4)
      commit(log, chunks, log.prepare([0, 1, 2, 3].map((offset) => large(first + offset, 3))));
    reads.length = 0;
    expect([7, 8, 9].map((index) => log.entryAt(index)?.term)).to.deep.equal([1, 2, 2]);
    expect(reads).to.deep.equal([5]);
  });

  describe('compaction', () => {
    const appends = [entriesOf([1, 1]), entriesOf([1], 3), entriesOf([2, 2], 4), entriesOf([3], 6)];

    it('removes only whole chunks, and keeps the term and hash of the last removed entry', () => {
      for (const [to, firstIndex, removed] of [
        [0, 1, []],
        [1, 1, []],
        [2, 3, [1]],
        [4, 4, [1, 3]],
        [5, 6, [1, 3, 4]],
        [6, 7, [1, 3, 4, 6]],
        [9, 7, [1, 3, 4, 6]],
      ] as const) {
        const { log, chunks } = written(appends);
        const [hash, term] = [log.hashAt(firstIndex - 1), log.entryAt(firstIndex - 1)?.term ?? 0];
        expect(compact(log, chunks, to), `to ${to}`).to.deep.equal(removed);
        for (const one of [log, load(chunks, log)]) {
          expect([one.firstIndex, one.lastIndex, one.termAt(firstIndex - 1), one.termAt(firstIndex - 2)]).to.deep.equal(
            [firstIndex, 6, term, undefined],
          );
          if (firstIndex > 1) expect(one.hashAt(firstIndex - 1)).to.deep.equal(hash);
          expect(one.entryAt(firstIndex - 1)).to.equal(undefined);
        }
      }
    });

    it('allows a conflict at the new first index, a second compaction and further appends', () => {
      const { log, chunks } = written(appends);
      compact(log, chunks, 5);
      commit(log, chunks, log.prepare(entriesOf([4, 4], 6)));
      expect(() => log.prepare(entriesOf([4], 5))).to.throw('appends are contiguous');
      compact(log, chunks, 7);
      commit(log, chunks, log.prepare(entriesOf([5], 8)));
      const loaded = load(chunks, log);
      expect([loaded.firstIndex, loaded.lastIndex, loaded.termAt(7), loaded.termAt(8)]).to.deep.equal([8, 8, 4, 5]);
    });

    it('makes load throw CorruptionError for a compacted chunk or a wrong hashBefore', () => {
      const { log, chunks } = written(appends);
      const old = new Map(chunks);
      compact(log, chunks, 3);
      expect(() => load(new Map([...chunks, [3, old.get(3)!]]), log)).to.throw(
        CorruptionError,
        'begins at 4, but there is a chunk 3',
      );
      const start = { firstIndex: 4, termBefore: 1, hashBefore: new Uint8Array(16) };
      expect(() => new ChunkedLog(() => undefined, start).load(4, old.get(4)!)).to.throw(
        CorruptionError,
        'chunk 4 does not follow',
      );
    });

    it('keeps the remaining entries readable when repeated over thousands of chunks', () => {
      const { log, chunks } = written([]);
      for (let index = 1; index <= 6_000; index += 1) {
        commit(log, chunks, log.prepare(entriesOf([1], index)));
        if (index > 100 && index % 50 === 0) compact(log, chunks, index - 100);
      }
      expect([log.firstIndex, log.lastIndex, log.chunks.length, chunks.size]).to.deep.equal([5_901, 6_000, 100, 100]);
      for (let index = 5_901; index <= 6_000; index += 1) expect(log.entryAt(index)?.index).to.equal(index);
      expect([log.hashAt(5_900), log.hashAt(5_950), log.hashAt(6_000)].every((hash) => hash !== undefined)).to.equal(
        true,
      );
      expect([log.hashAt(5_899), log.hashAt(6_001)]).to.deep.equal([undefined, undefined]);
    });

    it('removes at most 64 chunks at a time, and the rest the next time', () => {
      const { log, chunks } = written(Array.from({ length: 69 }, (_, at) => entriesOf([1], at + 1)));
      expect(compact(log, chunks, 67).length).to.equal(64);
      expect(compact(log, chunks, 67)).to.deep.equal([65, 66, 67]);
    });

    it('restart() drops all entries and continues from the given start', () => {
      const { log, chunks } = written(appends);
      const start = { firstIndex: 4, termBefore: 7, hashBefore: new Uint8Array(16).fill(3) };
      log.restart(start);
      chunks.clear();
      expect([log.firstIndex, log.lastIndex, log.termAt(3), log.entryAt(4), log.lastHash]).to.deep.equal([
        4,
        3,
        7,
        undefined,
        start.hashBefore,
      ]);
      commit(log, chunks, log.prepare(entriesOf([8], 4)));
      expect(load(chunks, undefined, start).termAt(4)).to.equal(8);
    });
  });
});

type Chunks = Map<number, Uint8Array>;

function written(appends: readonly (readonly Entry[])[]): {
  readonly log: ChunkedLog;
  readonly chunks: Chunks;
  readonly reads: number[];
} {
  const chunks: Chunks = new Map();
  const reads: number[] = [];
  const log = new ChunkedLog((firstIndex) => {
    reads.push(firstIndex);
    return chunks.get(firstIndex);
  });
  for (const entries of appends) commit(log, chunks, log.prepare(entries));
  return { log, chunks, reads };
}

function commit(log: ChunkedLog, chunks: Chunks, change: ReturnType<ChunkedLog['prepare']>): void {
  for (const { firstIndex } of change.removed) chunks.delete(firstIndex);
  chunks.set(change.added.firstIndex, change.bytes);
  log.commit(change);
}

/** Returns the first indexes of what went. */
function compact(log: ChunkedLog, chunks: Chunks, to: number): readonly number[] {
  const compaction = log.prepareCompaction(to);
  if (compaction === undefined) return [];
  for (const { firstIndex } of compaction.removed) chunks.delete(firstIndex);
  log.commitCompaction(compaction);
  return compaction.removed.map(({ firstIndex }) => firstIndex);
}

/** `like`: a log with the same start. */
function load(chunks: Chunks, like?: ChunkedLog, start = startOf(like)): ChunkedLog {
  const log = new ChunkedLog((firstIndex) => chunks.get(firstIndex), start);
  for (const [firstIndex, bytes] of [...chunks].sort(([one], [other]) => one - other)) log.load(firstIndex, bytes);
  return log;
}

function startOf(log: ChunkedLog | undefined): LogStart {
  if (log === undefined || log.firstIndex === 1) return EMPTY_LOG_START;
  const before = log.firstIndex - 1;
  return { firstIndex: log.firstIndex, termBefore: log.termAt(before)!, hashBefore: log.hashAt(before)! };
}
