import { rmSync, writeFileSync } from 'node:fs';
import { expect } from 'chai';
import { RefusedError } from '../../../src/daemon/exit.js';
import { AGE_MAX_MS, OldDataGuard, SAVE_TIME_EVERY_MS, YOUNG_MAX_MS } from '../../../src/daemon/old-data.js';
import { EMPTY_CONF_STATE } from '../../../src/raft/types.js';
import { isRecovered } from '../../../src/store/snapshot/restart-state.js';
import { encodeCommand } from '../../../src/store/state/command-codec.js';
import { Replica } from '../../../src/store/state/replica.js';
import { LastRunFile } from '../../../src/store/storage/last-run.js';
import type { OpenedStorage } from '../../../src/store/storage/raft-storage.js';
import { GENERATION, INIT, raiseOf, releaseOf, run, TestReplica } from '../../harness/fixtures/store.js';
import { makeScratch } from '../../harness/scratch.js';
import { eventually, untilTrue } from '../../harness/until.js';
import { VirtualClock } from '../../harness/virtual-clock.js';

const A = run('a1');
const HOUR_MS = 3_600_000;
const MEMBER = { id: 1, name: 's1', nodeUuid: '1'.repeat(32), address: 's1:1', peerAddress: 's1:2' };

describe('OldDataGuard', () => {
  let scratch: ReturnType<typeof makeScratch>;
  beforeEach(() => void (scratch = makeScratch('old-data')));
  afterEach(() => rmSync(scratch.folder, { recursive: true, force: true, maxRetries: 5 }));

  /** A crashed node whose log ends with a raise of section 0 to 900, which it has not applied yet. */
  async function crashed(ageMs: number | undefined, { jumpRate = 10, members = [MEMBER] } = {}) {
    const [clock, store, file] = [new VirtualClock(), new TestReplica(), new LastRunFile(scratch.folder)];
    store.run({ ...INIT, members });
    store.register(A);
    store.assign(A, 0);
    if (ageMs !== undefined) await file.write(clock.wallMs() - ageMs);
    const events: string[] = [];
    const log = { write: (_: string, event: string) => void events.push(event) } as never;
    const guard = new OldDataGuard({ clock, log, dataDir: scratch.folder, jumpRate });
    const data = encodeCommand({ type: 'raise', ...A, raises: [raiseOf(0, 1, 900n)] });
    const storage = {
      lastIndex: 10,
      entries: () => [{ type: 'normal', index: 10, term: 1, data }],
      install: async () => void events.push('installed'),
    };
    const start = async (voters = [1]) => {
      const [confState, hardState] = [{ ...EMPTY_CONF_STATE, voters }, { term: 1 }];
      const opened = { storage, confState, hardState, appliedIndex: 9, state: store.disk } as unknown as OpenedStorage;
      return new Replica((await guard.prepare(opened)).state, () => undefined).state;
    };
    const savedAgeMs = async () => clock.wallMs() - (await file.read())!;
    return { clock, store, file, events, guard, storage, start, savedAgeMs };
  }

  it('replays the log, adds the rate times the age to every ceiling, and keeps the member', async () => {
    const { store, start, savedAgeMs } = await crashed(HOUR_MS);
    const state = await start();
    expect(state.sections[0]).to.include({ owner: undefined, base: 36_900n, maxSeq: 36_900n, handoff: undefined });
    expect(state.sections[69]).to.include({ base: 36_000n });
    expect(state.version.generation).to.be.above(GENERATION);
    expect([state.members, isRecovered(state), await savedAgeMs()]).to.deep.equal([store.state.members, false, 0]);
  });

  it('counts at most a year, and warns', async () => {
    const { start, events } = await crashed(10 * AGE_MAX_MS);
    expect((await start()).sections[69]!.base).to.equal(315_360_000n);
    expect(events).to.deep.equal(['dataAgeDoubted', 'installed', 'countersJumped']);
  });

  for (const [title, ageMs, jumpRate, expected] of [
    ['after a quick restart', YOUNG_MAX_MS, 10, []],
    ['without a saved time', undefined, 10, []],
    ['at the rate 0', HOUR_MS, 0, []],
    ['for a time in the future, and warns', -HOUR_MS, 10, ['dataAgeDoubted']],
  ] as const)
    it(`adds nothing ${title}`, async () => {
      const { start, events, savedAgeMs } = await crashed(ageMs, { jumpRate });
      await start();
      expect([events, await savedAgeMs()]).to.deep.equal([expected, 0]);
    });

  it('adds nothing for a damaged time, and warns', async () => {
    const { start, events, file } = await crashed(undefined);
    writeFileSync(file.path, 'damaged 1');
    await start();
    expect(events).to.deep.equal(['dataAgeDoubted']);
  });

  it('adds nothing a month after a clean stop', async () => {
    const { store, start, events } = await crashed(720 * HOUR_MS);
    store.release(A, releaseOf(0, 1, 5n));
    await start();
    expect(events).to.deep.equal([]);
  });

  it('keeps the old time if the jump fails', async () => {
    const { storage, start, savedAgeMs } = await crashed(HOUR_MS);
    storage.install = () => Promise.reject(new Error('disk'));
    expect([await start().catch(String), await savedAgeMs()]).to.deep.equal(['Error: disk', HOUR_MS]);
  });

  for (const [where, ageMs, voters] of [
    ['the applied configuration', 1_000, [1, 2]],
    ['the replayed state', HOUR_MS, [1]],
  ] as const)
    it(`refuses a second member in ${where} before any write`, async () => {
      const { start, events, savedAgeMs } = await crashed(ageMs, {
        members: [MEMBER, { ...MEMBER, id: 2, name: 's2' }],
      });
      expect(await start([...voters]).catch((error: unknown) => error)).to.be.instanceOf(RefusedError);
      expect([events, await savedAgeMs()]).to.deep.equal([[], ageMs]);
    });

  it('only saves the time again after the machine has slept', async () => {
    const { clock, store, guard, events, savedAgeMs } = await crashed(0);
    guard.watch(store);
    clock.suspend(12 * HOUR_MS);
    clock.advance(SAVE_TIME_EVERY_MS);
    await eventually('the time is saved', async () => expect(await savedAgeMs()).to.equal(0));
    expect(events).to.deep.equal([]);
  });

  it('keeps running if its directory was deleted', async () => {
    const { clock, store, guard, events } = await crashed(0);
    guard.watch(store);
    scratch.dispose();
    clock.advance(SAVE_TIME_EVERY_MS);
    await untilTrue(() => events.length > 0);
    expect(events).to.deep.equal(['timeNotSaved']);
  });

  describe('on a full disk', () => {
    const write = Reflect.get(LastRunFile.prototype, 'write');
    const full = Object.assign(new Error('full'), { code: 'ENOSPC' });
    const fillDisk = () => void (LastRunFile.prototype.write = () => Promise.reject(full));
    afterEach(() => void (LastRunFile.prototype.write = write));

    it('starts and keeps running with an earlier time', async () => {
      const { clock, store, guard, events, start } = await crashed(1_000);
      fillDisk();
      await start();
      guard.watch(store);
      clock.advance(SAVE_TIME_EVERY_MS);
      await untilTrue(() => events.length > 1);
      expect(events).to.deep.equal(['timeNotSaved', 'timeNotSaved']);
    });

    for (const ageMs of [undefined, -HOUR_MS])
      it(`does not start if the age of its data is ${ageMs}`, async () => {
        const { start } = await crashed(ageMs);
        fillDisk();
        expect(await start().catch((error: unknown) => error)).to.equal(full);
      });
  });

  it('warns once of an hour in which a ceiling outgrew the rate', async () => {
    const { clock, store, guard, events } = await crashed(0);
    guard.watch(store);
    clock.advance(SAVE_TIME_EVERY_MS);
    const counts = [30_000n, 70_000n, 110_000n].map((to) => {
      store.raise(A, raiseOf(0, 1, to));
      clock.advance(HOUR_MS);
      return events.filter((event) => event === 'jumpRateExceeded').length;
    });
    expect(counts).to.deep.equal([0, 1, 1]);
  });
});
