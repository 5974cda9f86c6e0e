import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { ageOf, nextDelayMs, snapshotList, snapshotSchedule } from '../../../../src/cli/snapshot/schedule.ts';
import { processTerminal } from '../../../../src/cli/print/terminal.ts';
import { backupName } from '../../../../src/store/snapshot/retention.ts';
import { usedCluster, writeSnapshot } from '../../store/snapshot/fixture.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { TestFolder } from '../../store/storage/disk.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import { untilTrue } from '../../../harness/until.ts';

const DAY_MS = 86_400_000;

describe('nextDelayMs', () => {
  it('returns the interval, capped at one minute after a failed backup', () => {
    expect([DAY_MS, 30_000].map((everyMs) => [nextDelayMs(everyMs, false), nextDelayMs(everyMs, true)])).to.deep.equal([
      [DAY_MS, 60_000],
      [30_000, 30_000],
    ]);
  });
});

describe('the age of a backup', () => {
  it("is undefined when the backup's timestamp is far in the future", () => {
    expect(ageOf(1_000, 5_000)).to.equal(4_000);
    expect(ageOf(5_000, 1_000), 'clocks of two machines differ a little').to.equal(-4_000);
    expect(ageOf(DAY_MS, 0)).to.equal(undefined);
  });

  it('makes snapshot list exit with 4 when the only backup is dated in the future', async () => {
    const folder = await TestFolder.make();
    try {
      const nowMs = systemClock.wallMs();
      const list = async () => {
        const said: string[] = [];
        const output = { out: (text: string) => void said.push(text), talk: (line: string) => void said.push(line) };
        const code = await snapshotList({ folder: folder.path, maxAgeMs: DAY_MS, output: 'table' }, output);
        return { code, said: said.join('') };
      };
      await writeSnapshot(folder.in(backupName(nowMs + 300 * DAY_MS)), usedCluster(), {
        takenAtMs: nowMs + 300 * DAY_MS,
      });
      const ahead = await list();
      expect(ahead.code).to.equal(4);
      expect(ahead.said).to.include('was ahead').and.to.include('no good snapshot whose age is known');
      await writeSnapshot(folder.in(backupName(nowMs - 1_000)), usedCluster(), { takenAtMs: nowMs - 1_000 });
      expect((await list()).code).to.equal(0);
    } finally {
      await folder.remove();
    }
  });
});

describe('snapshotSchedule in an empty folder', () => {
  const outage = new Error('no leader');

  /** When each attempt of the last run began. */
  let attemptsAtMs: number[];
  let said: string[];

  /** Runs until each attempt has had its outcome. Returns the number of attempts, or the error that ended it. */
  async function run(
    outcomes: readonly (Error | 'saved')[],
    { everyMs = 1_000, isDueAt = (_atMs: number): boolean => false } = {},
  ): Promise<unknown> {
    [attemptsAtMs, said] = [[], []];
    const folder = await TestFolder.make();
    const clock = new VirtualClock();
    const { promise: requested, resolve: stop } = Promise.withResolvers<string>();
    let attemptCount = 0;
    const startMs = clock.nowMs();
    const takeBackup = async (): Promise<string> => {
      attemptsAtMs.push(clock.nowMs() - startMs);
      const outcome = outcomes[attemptCount++];
      if (attemptCount === outcomes.length) stop('SIGTERM');
      if (outcome instanceof Error) throw outcome;
      return 'hash';
    };
    const connection = { endpoints: [], timeoutMs: 1, isTimeoutGiven: false, output: 'table' } as const;
    const args = { ...connection, folder: folder.path, everyMs, keep: 3, isOnce: false, metricsFile: undefined };
    const streams = {
      output: { out: () => undefined, talk: (line: string) => void said.push(line) },
      terminal: processTerminal,
    };
    const ended = snapshotSchedule(args, streams, {
      clock,
      takeBackup,
      isDue: async () => isDueAt(clock.nowMs() - startMs),
      listen: () => ({ requested, [Symbol.dispose]: () => undefined }),
    }).then(
      () => attemptCount,
      (error: unknown) => error,
    );
    // The clock stands still while the schedule reads its folder.
    await untilTrue(() => attemptCount > 0);
    await clock.elapse(outcomes.length * everyMs);
    await ended;
    await expectIdle(clock);
    await folder.remove();
    return ended;
  }

  it('ends if its first backup fails', async () => {
    expect(await run([outage, 'saved'])).to.equal(outage);
  });

  it('saves early when the leader finds a backup due, but at most once for each check', async () => {
    await run(['saved', 'saved', 'saved'], { everyMs: 100_000, isDueAt: (atMs) => atMs >= 5_000 });
    expect(attemptsAtMs).to.deep.equal([0, 10_000, 20_000]);
  });

  it('keeps its interval, and warns once, while it cannot ask the leader', async () => {
    const isDueAt = (): never => {
      throw new SeqError('UNAVAILABLE', 'no leader');
    };
    await run(['saved', 'saved'], { everyMs: 25_000, isDueAt });
    expect(attemptsAtMs).to.deep.equal([0, 25_000]);
    expect(said.filter((line) => line.includes('cannot check'))).to.have.length(1);
  });

  it('continues after failures once a backup has succeeded', async () => {
    expect(await run(['saved', outage, outage, 'saved'])).to.equal(4);
  });
});
