import { expect } from 'chai';
import type { AppendWork } from '../../../../src/raft/core.ts';
import type { RaftEvent, StateWrite } from '../../../../src/raft/driver/ports.ts';
import { LogWriter } from '../../../../src/raft/driver/writer.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { bytesOf, entriesOf, MemoryStorage, textOf } from '../../../harness/fixtures/raft-storage.ts';
import { membersOf, snapshotAt } from '../../../harness/fixtures/raft-node.ts';

const MEMBERS = membersOf({ voters: [1] });

/** A writer, its disk, and what it told. */
class Desk {
  readonly clock = new VirtualClock();
  readonly storage: MemoryStorage;
  readonly written: AppendWork[][] = [];
  readonly events: RaftEvent[] = [];
  readonly errors: unknown[] = [];
  stateWrites: StateWrite[] = [];
  readonly writer: LogWriter;

  constructor(terms: readonly number[] = [], appliedIndex = 0) {
    this.storage = MemoryStorage.holding({ terms, appliedIndex });
    this.writer = new LogWriter({
      storage: this.storage,
      machine: { takeWrites: () => this.stateWrites.splice(0), parseSnapshot: (data) => new Map([['all', data]]) },
      clock: this.clock,
      observe: (event) => this.events.push(event),
      appliedIndex,
      onWritten: (works) => this.written.push([...works]),
      onFatal: (error) => this.errors.push(error),
    });
  }

  /** Everything in one go, while the disk is busy with something else. */
  async writeTogether(...works: readonly AppendWork[]): Promise<void> {
    this.storage.hold();
    this.writer.push(work({ mustSync: true }));
    this.writer.kick();
    for (const each of works) this.writer.push(each);
    this.storage.release();
    await this.clock.settle();
  }

  apply(index: number, key: string): void {
    this.stateWrites.push({ key, value: bytesOf(`${index}`) });
    this.writer.applied({ index, confState: MEMBERS });
  }
}

function work(parts: Partial<AppendWork> = {}): AppendWork {
  return {
    entries: [],
    hardState: undefined,
    snapshot: undefined,
    mustSync: true,
    replies: [],
    ack: undefined,
    ...parts,
  };
}

function appending(terms: readonly number[], firstIndex: number): AppendWork {
  return work({ entries: entriesOf(terms, firstIndex) });
}

function installing(
  index: number,
  { commitIndex = index, terms = [] }: { commitIndex?: number; terms?: readonly number[] } = {},
): AppendWork {
  const snapshot = snapshotAt({ index, term: 4 }, MEMBERS);
  const hardState = { term: 4, votedFor: undefined, commitIndex };
  return work({
    snapshot,
    hardState,
    entries: entriesOf(terms, index + 1),
    ack: { term: 4, last: undefined, snapshot },
  });
}

function hard(commitIndex: number, mustSync: boolean): AppendWork {
  return work({ hardState: { term: 1, votedFor: 1, commitIndex }, mustSync });
}

describe('LogWriter', () => {
  // Checks Raft hazard 2.
  it('keeps one write in flight, and batches the rest into the next (group commit)', async () => {
    const desk = new Desk();
    desk.storage.hold();
    const works = [appending([1], 1), appending([1], 2), appending([1, 1], 3)];
    for (const each of works) {
      desk.writer.push(each);
      desk.writer.kick();
    }
    await desk.clock.settle();
    expect([desk.storage.begun, desk.written]).to.deep.equal([1, []]);
    desk.storage.release();
    await desk.clock.settle();
    expect(desk.storage.batches.map(({ entries }) => entries.map(({ index }) => index))).to.deep.equal([
      [1],
      [2, 3, 4],
    ]);
    expect(desk.written).to.deep.equal([[works[0]], [works[1], works[2]]]);
  });

  it('emits a written event with the entry count and duration of a write', async () => {
    const desk = new Desk();
    desk.storage.hold();
    desk.writer.push(appending([1, 1], 1));
    desk.writer.kick();
    await desk.clock.elapse(7);
    desk.storage.release();
    await desk.clock.settle();
    expect(desk.events).to.deep.equal([{ type: 'written', entryCount: 2, tookMs: 7 }]);
  });

  describe('replies that need no sync', () => {
    it('are released immediately if no write is in flight', async () => {
      const desk = new Desk([1, 1, 1]);
      const empty = work({ mustSync: false, hardState: { term: 1, votedFor: 1, commitIndex: 2 } });
      const reply = work({
        ...empty,
        replies: [
          { type: 'appendReply', from: 1, to: 2, term: 1, index: 3, rejected: false, hintIndex: 0, hintTerm: 0 },
        ],
      });
      desk.writer.push(reply);
      desk.writer.kick();
      expect([desk.storage.begun, desk.written]).to.deep.equal([0, [[reply]]]);
      await desk.writer.stop();
      expect(desk.storage.hardState.commitIndex, 'its commit index rides on the next write').to.equal(2);
    });

    it('wait for the write in flight, and cause no further write', async () => {
      const desk = new Desk();
      const reply = work({ mustSync: false, ack: { term: 1, last: { index: 1, term: 1 }, snapshot: undefined } });
      desk.storage.hold();
      desk.writer.push(appending([1], 1));
      desk.writer.kick();
      desk.writer.push(reply);
      await desk.clock.settle();
      expect(desk.written).to.deep.equal([]);
      desk.storage.release();
      await desk.clock.settle();
      expect([desk.storage.begun, desk.written.at(-1)]).to.deep.equal([1, [reply]]);
    });
  });

  describe('merges appends into one write', () => {
    const rows: readonly { why: string; works: readonly AppendWork[]; log: readonly string[] }[] = [
      { why: 'if they are adjacent', works: [appending([1], 3), appending([1], 4)], log: ['1@1', '2@1', '3@1', '4@1'] },
      {
        why: 'if one overwrites the end of another',
        works: [appending([1, 1, 1], 3), appending([2], 4)],
        log: ['1@1', '2@1', '3@1', '4@2'],
      },
      {
        why: 'if one overwrites all of another',
        works: [appending([1, 1], 3), appending([2, 2], 3)],
        log: ['1@1', '2@1', '3@2', '4@2'],
      },
      { why: 'if the later starts lower', works: [appending([1, 1], 3), appending([2], 2)], log: ['1@1', '2@2'] },
      {
        why: 'if they overwrite each other repeatedly',
        works: [appending([1, 1], 3), appending([2], 4), appending([3, 3], 2), appending([4], 3)],
        log: ['1@1', '2@3', '3@4'],
      },
      {
        why: 'if a hard state update lies between them',
        works: [appending([1], 3), hard(0, true), appending([1], 4)],
        log: ['1@1', '2@1', '3@1', '4@1'],
      },
    ];
    for (const { why, works, log } of rows) {
      it(why, async () => {
        const desk = new Desk([1, 1]);
        await desk.writeTogether(...works);
        expect(desk.storage.log.map(textOf)).to.deep.equal(log);
        expect([desk.storage.batches.length, desk.written.at(-1)]).to.deep.equal([2, works]);
      });
    }

    it('unless they leave a gap, which is a fatal InvariantError', async () => {
      const desk = new Desk();
      await desk.writeTogether(appending([1], 1), appending([1], 3));
      expect(desk.errors.map(String)).to.deep.equal(['InvariantError: appends are contiguous']);
      expect(desk.storage.lastIndex).to.equal(0);
    });
  });

  describe('the hard state', () => {
    it('is taken from the last update in a batch', async () => {
      const desk = new Desk([1, 1, 1]);
      await desk.writeTogether(hard(1, true), hard(2, true), appending([1], 4));
      expect(desk.storage.hardState.commitIndex).to.equal(2);
    });

    it('is deferred to the next write if only the commit index changed', async () => {
      const desk = new Desk([1, 1, 1]);
      desk.writer.push(hard(1, false));
      desk.writer.kick();
      await desk.clock.settle();
      expect(desk.storage.begun).to.equal(0);
      desk.writer.push(appending([1], 4));
      desk.writer.kick();
      await desk.clock.settle();
      expect([desk.storage.begun, desk.storage.hardState.commitIndex]).to.deep.equal([1, 1]);
    });

    it('is taken from the newest update regardless of mustSync', async () => {
      const desk = new Desk([1, 1, 1]);
      await desk.writeTogether(hard(1, false), hard(2, true));
      expect(desk.storage.hardState.commitIndex).to.equal(2);
      await desk.writeTogether(hard(2, true), hard(3, false));
      expect(desk.storage.hardState.commitIndex).to.equal(3);
    });

    it('is saved by stop() if it was deferred', async () => {
      const desk = new Desk([1, 1, 1]);
      desk.writer.push(hard(2, false));
      await desk.writer.stop();
      expect(desk.storage.hardState.commitIndex).to.equal(2);
    });
  });

  describe('applied state', () => {
    // Checks Raft hazard 35.
    it('is written once with the next append, together with its index', async () => {
      const desk = new Desk([1, 1]);
      desk.apply(1, 'a');
      desk.apply(2, 'b');
      desk.writer.kick();
      await desk.clock.settle();
      expect(desk.storage.begun, 'alone it is not worth a sync').to.equal(0);
      for (const index of [3, 4]) {
        desk.writer.push(appending([1], index));
        desk.writer.kick();
        await desk.clock.settle();
      }
      expect(desk.storage.batches.map(({ applied }) => applied?.index)).to.deep.equal([2, undefined]);
      expect([...desk.storage.state.keys()]).to.deep.equal(['a', 'b']);
    });

    it('is written alone when 1,000 entries have waited', async () => {
      const desk = new Desk(Array<number>(1_000).fill(1));
      desk.apply(999, 'a');
      desk.writer.kick();
      await desk.clock.settle();
      expect(desk.storage.begun).to.equal(0);
      desk.apply(1_000, 'b');
      desk.writer.kick();
      await desk.clock.settle();
      expect([desk.storage.begun, desk.storage.appliedIndex]).to.deep.equal([1, 1_000]);
    });

    it('is saved by stop(), after the write in flight', async () => {
      const desk = new Desk([1]);
      desk.storage.hold();
      desk.writer.push(appending([1], 2));
      desk.writer.kick();
      desk.apply(1, 'a');
      const stopped = desk.writer.stop();
      await desk.clock.settle();
      expect(desk.storage.begun).to.equal(1);
      desk.storage.release();
      await stopped;
      expect([desk.storage.lastIndex, desk.storage.appliedIndex, desk.storage.begun]).to.deep.equal([2, 1, 2]);
    });
  });

  describe('a snapshot', () => {
    // Checks Raft hazard 40.
    it('gets a separate write, in order with the surrounding appends', async () => {
      const desk = new Desk([1, 1]);
      const works = [appending([1], 3), installing(11), appending([4], 12)];
      await desk.writeTogether(...works);
      expect(desk.written.slice(1)).to.deep.equal(works.map((each) => [each]));
      expect([
        desk.storage.firstIndex,
        desk.storage.lastIndex,
        desk.storage.termAt(11),
        desk.storage.termAt(12),
      ]).to.deep.equal([12, 12, 4, 4]);
    });

    it('installs state, members and hard state atomically, capping the commit index at its index', async () => {
      const desk = new Desk([1, 1]);
      await desk.writeTogether(installing(11, { commitIndex: 13 }));
      const { state, ...rest } = desk.storage.installs[0]!;
      expect(rest).to.deep.equal({
        index: 11,
        term: 4,
        confState: MEMBERS,
        hardState: { term: 4, votedFor: undefined, commitIndex: 11 },
      });
      expect([...state.keys()]).to.deep.equal(['all']);
    });

    it('is followed by the entries and the hard state that came with it', async () => {
      const desk = new Desk();
      await desk.writeTogether(installing(11, { commitIndex: 12, terms: [4] }));
      expect([desk.storage.lastIndex, desk.storage.hardState.commitIndex]).to.deep.equal([12, 12]);
    });

    it('discards applied state that was not yet written', async () => {
      const desk = new Desk([1, 1]);
      desk.apply(2, 'old');
      await desk.writeTogether(installing(11));
      expect([desk.storage.appliedIndex, desk.writer.savedAppliedIndex, desk.storage.batches.slice(1)]).to.deep.equal([
        11,
        11,
        [],
      ]);
    });

    it('cancels a pending compaction', async () => {
      const desk = new Desk([1, 1, 1], 3);
      desk.storage.hold();
      desk.writer.push(work());
      desk.writer.kick();
      desk.writer.push(installing(11));
      desk.writer.compact(2);
      desk.storage.release();
      await desk.clock.settle();
      expect([
        desk.storage.batches.map(({ compactTo }) => compactTo),
        desk.storage.firstIndex,
        desk.errors,
      ]).to.deep.equal([[undefined], 12, []]);
    });

    it('that fails is fatal, and nothing is acknowledged', async () => {
      const desk = new Desk([1]);
      desk.storage.failure = new Error('disk full');
      desk.writer.push(installing(11));
      desk.writer.kick();
      await desk.clock.settle();
      expect([desk.errors.map(String), desk.written, desk.storage.lastIndex]).to.deep.equal([
        ['Error: disk full'],
        [],
        1,
      ]);
    });

    it('causes a fatal InvariantError if its index is above the commit index', async () => {
      const desk = new Desk();
      await desk.writeTogether(installing(11, { commitIndex: 10 }));
      expect(desk.errors.map(String)).to.deep.equal(['InvariantError: a snapshot contains only committed entries']);
    });
  });

  describe('a compaction', () => {
    it('is written once, in a separate write if nothing else is pending', async () => {
      const desk = new Desk([1, 1, 1], 3);
      desk.writer.compact(2);
      desk.writer.kick();
      await desk.clock.settle();
      desk.writer.push(appending([1], 4));
      desk.writer.kick();
      await desk.clock.settle();
      expect(desk.storage.batches.map(({ compactTo }) => compactTo)).to.deep.equal([2, undefined]);
      expect(desk.storage.firstIndex).to.equal(3);
    });

    it('shares the write of a pending append', async () => {
      const desk = new Desk([1, 1, 1], 3);
      desk.writer.push(appending([1], 4));
      desk.writer.compact(2);
      desk.writer.kick();
      await desk.clock.settle();
      expect(desk.storage.batches.map(({ entries, compactTo }) => [entries.length, compactTo])).to.deep.equal([[1, 2]]);
    });
  });

  describe('stalledMs', () => {
    it('is the age of the write in flight, and 0 when idle', async () => {
      const desk = new Desk();
      expect(desk.writer.stalledMs).to.equal(0);
      desk.storage.hold();
      desk.writer.push(appending([1], 1));
      desk.writer.kick();
      await desk.clock.elapse(700);
      desk.writer.push(appending([1], 2));
      desk.writer.kick();
      expect(desk.writer.stalledMs).to.equal(700);
      desk.storage.release();
      await desk.clock.settle();
      expect(desk.writer.stalledMs).to.equal(0);
    });
  });

  describe('a disk that fails', () => {
    // Checks Raft hazard 38.
    it('is reported once, and nothing is acknowledged or written afterwards', async () => {
      const desk = new Desk();
      desk.storage.failure = new Error('no space left');
      await desk.writeTogether(appending([1], 1));
      desk.storage.failure = undefined;
      desk.writer.push(appending([1], 1));
      desk.writer.kick();
      await desk.clock.settle();
      expect(desk.errors.map(String)).to.deep.equal(['Error: no space left']);
      expect([desk.storage.begun, desk.written, desk.storage.batches]).to.deep.equal([1, [], []]);
    });

    it('does not block stop(), which skips the final write', async () => {
      const desk = new Desk([1]);
      desk.storage.failure = new Error('no space left');
      desk.apply(1, 'a');
      await desk.writeTogether();
      desk.storage.failure = undefined;
      desk.apply(1, 'b');
      await desk.writer.stop();
      expect(desk.storage.begun).to.equal(1);
    });
  });

  it('begins no write after it was halted', async () => {
    const desk = new Desk([1]);
    desk.storage.hold();
    desk.writer.push(appending([1], 2));
    desk.writer.kick();
    desk.writer.push(appending([1], 3));
    desk.apply(1, 'a');
    desk.writer.halt();
    desk.storage.release();
    await desk.clock.settle();
    await desk.writer.stop();
    expect([desk.storage.begun, desk.storage.lastIndex]).to.deep.equal([1, 2]);
  });
});
