import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import {
  LevelKeeper,
  type LevelNotes,
  type LevelPeer,
  NO_LEVEL_NOTES,
  RISES_AFTER_MS,
} from '../../../src/store/cluster-level.ts';
import type { StoreEvent } from '../../../src/store/events.ts';
import type { Command } from '../../../src/store/state/command.ts';
import { levelNotesInMemory } from '../../harness/fixtures/level-notes.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { run } from '../../harness/fixtures/store.ts';

const HOUR_MS = 3_600_000;
const A = run('a1');

describe('the level of a cluster', () => {
  let clock: VirtualClock;
  let level: number;
  let isLeading: boolean;
  let peers: LevelPeer[];
  let proposed: Command[];
  let told: StoreEvent[];
  let file: ReturnType<typeof levelNotesInMemory>;
  let keeper: LevelKeeper;

  beforeEach(() => {
    clock = new VirtualClock();
    level = 3;
    isLeading = true;
    peers = [peer('store-2', 4), peer('store-3', 4)];
    proposed = [];
    told = [];
    file = levelNotesInMemory();
    keeper = keeperWith(NO_LEVEL_NOTES);
  });

  function keeperWith(notes: LevelNotes): LevelKeeper {
    return new LevelKeeper({
      port: {
        level: () => level,
        isLeading: () => isLeading,
        ageOrigin: (servedAtMs) => ({ foundedAtMs: 0, servedAtMs, liftedBy: 0n }),
        peers: () => peers,
        allocs: () => [{ id: A.allocId, incarnation: A.incarnation }],
        requireLeading: () => {
          if (!isLeading) throw new SeqError('NOT_LEADER', 'store-2 leads');
        },
        propose: async (command) => {
          proposed.push(command);
          if (command.type === 'raiseLevel') level = command.level;
          return { result: { type: 'done' } };
        },
      },
      knownLevel: 4,
      notes,
      file,
      clock,
      observe: (event) => told.push(event),
      onFatal: (error) => {
        throw error;
      },
    });
  }

  /** Time goes on, with a look each second; `each` happens before every one. */
  function pass(forMs: number, each: () => void = () => undefined): void {
    for (let passedMs = 0; passedMs < forMs; passedMs += 1_000) {
      clock.advance(1_000);
      each();
      keeper.reconcile();
    }
  }

  it('rises exactly 24 h after the last node of an older level was seen', () => {
    pass(RISES_AFTER_MS - 1_000);
    expect(proposed).to.deep.equal([]);
    expect(keeper.risesInMs).to.equal(1_000);
    pass(1_000);
    expect(proposed.map((command) => command.type === 'raiseLevel' && command.level)).to.deep.equal([4]);
    pass(5_000);
    expect(proposed).to.have.length(1);
  });

  it('restarts the 24 h countdown when an older store is connected or an older AllocSvr renews', () => {
    pass(23 * HOUR_MS);
    peers = [peer('store-2', 4), peer('store-3', 3)];
    pass(2_000);
    peers = [peer('store-2', 4), peer('store-3', 4)];
    pass(23 * HOUR_MS);
    expect(proposed).to.deep.equal([]);
    keeper.admitAlloc(A, 3);
    pass(23 * HOUR_MS);
    expect(proposed).to.deep.equal([]);
    pass(HOUR_MS + 10_000);
    expect(proposed).to.have.length(1);
  });

  it('rises despite an older store that is disconnected', () => {
    peers = [peer('store-2', 4), { ...peer('store-3', 3), isConnected: false }];
    pass(RISES_AFTER_MS);
    expect(proposed).to.have.length(1);
  });

  it("takes the countdown only from the leader's notes, and saves it with at most 10 min of lag", async () => {
    pass(20 * HOUR_MS);
    const { notes } = keeper;
    await keeper.stop();
    isLeading = false;
    const other = keeperWith(NO_LEVEL_NOTES);
    other.merge(notes, { isLeader: true });
    expect(other.notes.quietMs).to.equal(20 * HOUR_MS);
    other.merge({ ...notes, quietMs: 0 }, { isLeader: false });
    expect(other.notes.quietMs).to.equal(20 * HOUR_MS);
    expect((await file.read()).quietMs).to.be.within(20 * HOUR_MS - 600_000, 20 * HOUR_MS);
  });

  it('only warns if its notes cannot be saved, and tells an operator who holds it', async () => {
    file.write = () => Promise.reject(new Error('the disk is full'));
    pass(HOUR_MS);
    const error = await keeper.hold({ reason: 'test', isOver: false }).catch((caught: unknown) => caught);
    expect(SeqError.is(error) && error.message).to.include('the disk is full');
    // The hold applies until a restart, so the error must not claim that nothing happened.
    expect(keeper.notes.hold).to.include({ reason: 'test' });
    expect(error).to.include({ definite: false });
    expect(told.map(({ type }) => type)).to.include('fileNotUpdated');
  });

  it('does not count the time in which this process was paused', () => {
    clock.stall(RISES_AFTER_MS);
    keeper.reconcile();
    expect(proposed).to.deep.equal([]);
  });

  it('does not rise until a hold is released, even if another store recorded the hold', async () => {
    await keeper.hold({ reason: 'a test week', isOver: false });
    const kept = await file.read();
    expect(kept.hold).to.include({ reason: 'a test week' });
    const other = keeperWith(NO_LEVEL_NOTES);
    other.merge(kept, { isLeader: false });
    keeper = other;
    pass(2 * RISES_AFTER_MS);
    expect(proposed).to.deep.equal([]);
    const error = await other.raise({ reason: '' }).catch((caught: unknown) => caught);
    expect(error).to.be.instanceOf(SeqError).and.have.property('message').that.includes('a test week');

    await keeper.hold({ reason: '', isOver: true });
    // What a store remembers that was away meanwhile is older news.
    keeper.merge(kept, { isLeader: false });
    pass(RISES_AFTER_MS);
    expect(proposed).to.have.length(1);
    expect(told.map(({ type }) => type)).to.deep.equal(['levelHeld', 'levelReleased']);
  });

  it('rises immediately on raise(), which is refused with the names of any outdated nodes', async () => {
    pass(11_000);
    peers = [peer('store-2', 3), { ...peer('store-3', 4), knownLevel: undefined }];
    keeper.admitAlloc(A, 3);
    const error = (await keeper.raise({ reason: '' }).catch((caught: unknown) => caught)) as SeqError;
    expect(error.code).to.equal('INVALID_ARGUMENT');
    for (const name of ['store-2 knows levels up to 3', 'store-3 was not heard', 'a1 knows levels up to 3'])
      expect(error.message).to.include(name);

    peers = [peer('store-2', 4), peer('store-3', 4)];
    keeper.admitAlloc(A, 4);
    await keeper.raise({ reason: 'done' });
    expect(level).to.equal(4);
  });

  it('is not raised by a leader that has not heard from every AllocSvr yet', async () => {
    keeper.reconcile();
    const error = (await keeper.raise({ reason: '' }).catch((caught: unknown) => caught)) as SeqError;
    expect([error.code, error.definite, error.retryAfterMs]).to.deep.equal(['UNAVAILABLE', true, 10_000]);
    keeper.admitAlloc(A, 4);
    await keeper.raise({ reason: '' });
    expect(level).to.equal(4);
  });

  // Checks rule 41.
  it('must be raised to exactly 3 before older data is served, even if it is held', async () => {
    expect(keeper.migration()).to.equal(undefined);
    await keeper.hold({ reason: 'test', isOver: false });
    for (level of [0, 1, 2]) expect(keeper.migration()).to.include({ type: 'raiseLevel', level: 3 });
  });

  it('rises at the start of a single node, with the time at which that last served, unless it is held', async () => {
    expect(keeper.migration(5_000)).to.deep.include({
      level: 4,
      age: { foundedAtMs: 0, servedAtMs: 5_000, liftedBy: 0n },
    });
    await keeper.hold({ reason: 'test', isOver: false });
    expect(keeper.migration(5_000)).to.equal(undefined);
  });

  it('rejects an AllocSvr that does not support level 3, also before the migration', () => {
    level = 2;
    expect(() => keeper.admitAlloc(A, 2)).to.throw(SeqError, 'a1 is too old to run beside this release');
  });

  it('rejects an AllocSvr that does not support it, with upgrade advice', () => {
    level = 4;
    expect(() => keeper.admitAlloc(A, 3)).to.throw(
      SeqError,
      'the cluster has risen to level 4, and a1 knows levels up to 3: start it with the program of the others',
    );
    expect(() => keeper.admitAlloc(A, 4)).not.to.throw();
  });
});

function peer(name: string, knownLevel: number): LevelPeer {
  return { name, knownLevel, isConnected: true };
}
