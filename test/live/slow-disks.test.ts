import { join } from 'node:path';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { handOffActive, type Trigger } from '../harness/cluster/active-handoff.ts';
import { type Place, TestCluster } from '../harness/cluster/cluster.ts';
import { DEFAULT_SECTIONS, liveStop } from '../harness/cluster/planned-stop.ts';
import { skip } from '../harness/skip.ts';
import { scaled } from '../harness/slowdown.ts';
import { pause, until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { buildShim, FaultyDisk, whyNoShim } from '../harness/processes/faulty-disk.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** The limit that GUARANTEES.md states. */
const RESUME_LIMIT_MS = scaled(20_000, { timerMs: 18_000 });
/** This is about three lease durations. */
const STEADY_MS = 8_000;
const CALL_EVERY_MS = 100;
/** This uid is in a different section from uid 1. */
const RAISED_UID = 900_000;

describe('a real cluster with default settings and slow disks', function () {
  this.timeout(180_000);
  const disks = new Map<string, FaultyDisk>();
  const cleanups: (() => unknown)[] = [];
  let folder: string;
  let library: string;

  beforeEach(function () {
    const whyNot = whyNoShim();
    if (whyNot !== undefined) skip(this, whyNot);
    const scratch = temporaryFolder({ isInProject: true });
    folder = scratch;
    library = buildShim(folder);
  });

  afterEach(async () => {
    for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
    disks.clear();
  });

  for (const [stores, syncMs] of [
    [1, 600],
    [3, 1_000],
  ] as const) {
    it(`keeps its leader, serves and raises with syncs of ${syncMs} ms on ${stores} of ${stores} stores`, async () => {
      const { cluster, client } = await start(stores);
      const leader = await cluster.leader();
      const { term } = await cluster.storeStatus(leader);
      slowDown(syncMs);
      await expectService(client);
      expect(await cluster.storeStatus(leader)).to.include({ raftRole: 'leader', term });
      expect(cluster.logHas(leader, 'diskStalled'), 'the fault was felt').to.equal(true);
    });
  }

  for (const syncMs of [300, 1_000]) {
    it(`resumes within 20 s of the leader's crash with syncs of ${syncMs} ms`, async () => {
      const { cluster, client } = await start(3);
      const leader = await cluster.leader();
      const before = await client.next(1);
      slowDown(syncMs);
      await cluster.kill(leader);
      const crashedMs = performance.now();
      const resumed = until('a STRICT call succeeds', RESUME_LIMIT_MS, async () => ({
        seq: await client.next(1, { strict: true }),
        afterMs: performance.now() - crashedMs,
      }));
      const [{ seq, afterMs }] = await Promise.all([resumed, cluster.start(leader)]);
      console.log(`      resumed after ${Math.round(afterMs)} ms`);
      if (seq <= before) expect.fail(violation(`uid 1 got ${seq} after ${before}`));
      expect(afterMs).to.be.below(RESUME_LIMIT_MS);
    });
  }

  it('replaces the leader before a lease expires if only its disk hangs', async () => {
    const { cluster, client } = await start(3);
    const leader = await cluster.leader();
    disks.get(leader)!.hang(60_000);
    await expectService(client);
    expect(await cluster.leader()).not.to.equal(leader);
    expect(cluster.logHas('alloc-1', 'leaseLost')).to.equal(false);
  });

  it('transfers leadership under load with syncs of 400 ms', async () => {
    const { cluster, client } = await start(3);
    const leader = await cluster.leader();
    slowDown(400);
    const transfer = cluster.run('leader', 'transfer', '--endpoints', cluster.storeEndpoints);
    const [{ code, stderr }] = await Promise.all([transfer, expectService(client)]);
    expect(code, stderr).to.equal(0);
    expect(await cluster.leader()).not.to.equal(leader);
  });

  for (const usedCount of [100, DEFAULT_SECTIONS / 2, DEFAULT_SECTIONS]) {
    it(`stops an AllocSvr without a jump with syncs of 400 ms and ${usedCount} sections in use`, async () => {
      const size = { sectionCount: DEFAULT_SECTIONS, usedCount, uidsPerUsed: 1, allocCount: 2 };
      const stop = await liveStop({ ...size, placeOf, beforeStop: () => slowDown(400) });
      console.log(
        `      stopped after ${Math.round(stop.stopMs)} ms, slowest call ${Math.round(stop.slowestCallMs)} ms`,
      );
      expect([stop.exitCode, stop.errors, stop.jumpedCount]).to.deep.equal([0, [], 0]);
    });
  }

  // After a handoff, each section has a record and a window of its own, which makes the next handoff more expensive.
  for (const [node, triggers] of [
    ['the first active node', ['SIGTERM']],
    ['an active node that took over', ['alloc drain', 'SIGTERM']],
  ] as const) {
    it(`stops ${node} exactly with syncs of 400 ms and all sections in use`, async () => {
      const before = (trigger: Trigger): void => {
        if (trigger === 'SIGTERM') slowDown(400);
      };
      for (const result of await handOffActive({ triggers, placeOf, before })) {
        const { trigger, tookMs, slowestCallMs, exitCode, errors, jumpedCount } = result;
        console.log(`      ${trigger} took ${Math.round(tookMs)} ms, slowest call ${Math.round(slowestCallMs)} ms`);
        expect([exitCode, errors, jumpedCount], trigger).to.deep.equal([0, [], 0]);
      }
    });
  }

  function placeOf(name: string, dataDir: string): Place {
    const disk = new FaultyDisk({ library, folder: join(folder, name), dataDir });
    disks.set(name, disk);
    cleanups.push(() => disk.close());
    return { host: '127.0.0.1', env: disk.env };
  }

  function slowDown(syncMs: number): void {
    for (const disk of disks.values()) disk.hang(syncMs);
  }

  async function start(stores: number): Promise<{ readonly cluster: TestCluster; readonly client: SeqClient }> {
    const cluster = await TestCluster.start({ stores, allocs: 1, placeOf });
    cleanups.push(() => cluster.dispose());
    const client = await SeqClient.connect({ endpoints: cluster.endpoints });
    cleanups.push(() => client.close());
    return { cluster, client };
  }
});

/**
 * Calls one counter within its window, and advances another so that each call needs a raise. Rejects if a call fails.
 */
async function expectService(client: SeqClient): Promise<void> {
  const untilMs = performance.now() + STEADY_MS;
  const repeat = async (call: (last: bigint) => Promise<bigint>): Promise<void> => {
    for (let last = 0n; performance.now() < untilMs; await pause(CALL_EVERY_MS)) {
      const seq = await call(last);
      if (seq <= last) expect.fail(violation(`a counter got ${seq} after ${last}`));
      last = seq;
    }
  };
  await Promise.all([repeat(() => client.next(1)), repeat((last) => client.advance(RAISED_UID, last + 100_000n))]);
}
