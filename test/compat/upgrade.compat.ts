import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import * as thisClient from '../../src/client/client.ts';
import { NEWEST_LEVEL } from '../../src/model/cluster-level.ts';
import { checkHistory } from '../../src/verify/check-history.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { History } from '../harness/history/history.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { pause } from '../harness/until.ts';
import { figure } from '../harness/figure.ts';
import { FollowLoad, OPEN_WRITES } from '../harness/load/follow-load.ts';
import {
  clientOf,
  describePreviousRelease,
  isOfLowerLevel,
  type Released,
  releasedOrSkip,
} from '../harness/releases/released.ts';
import { drainAndReplaceAllocs, replaceStores, type Roll, seqctl, untilHealthy } from '../harness/cluster/rolling.ts';
import { failedOf, latencyMs, since } from '../harness/history/history-figures.ts';
import { CallLoad, EVERY_CLIENT, keysAsUids } from '../harness/load/call-load.ts';
import { markViolations } from '../harness/violation.ts';
import { expectSeq } from '../harness/expect-seq.ts';
import { LARGE_SEQ } from './own-ceilings.ts';

/** `node test/compat/main.ts --sections N` says another number: 42950 is the default geometry. */
const SECTIONS = Number(process.env['SEQSVR_COMPAT_SECTIONS'] ?? 300);
const UIDS_PER_SECTION = 100_000;
/** The uids that are called all the time, at most one in a section. */
const BUSY_UIDS_MAX = 300;
const BUSY_KEYS = 50;
const QUIET_MS = 1_000;
/** Of what must not be there, in the message of a failed test. */
const SHOWN_MAX = 5;

/** What the test reads of `seqctl cluster level -o json`. */
interface Level {
  readonly level: number;
  readonly hold?: { readonly reason: string };
  readonly nodes: readonly { readonly name: string; readonly knownLevel: number }[];
}

/**
 * One story on one cluster, by the steps of docs/operations/upgrade.md.
 * Clients of both versions call on the same uids all the time.
 */
describePreviousRelease('a rolling upgrade of 3 StoreSvrs and 3 AllocSvrs under load', function (release) {
  this.timeout(1_800_000);
  this.bail(true);
  /**
   * Two uids of every section, called only between the steps. One is called twice, so that a fallback to the section's
   * maximum shows as a jump.
   */
  const quietUids = Array.from({ length: SECTIONS }, (_, section) =>
    [1, 3, 3].map((slot) => BigInt(section * UIDS_PER_SECTION + slot)),
  ).flat();
  const history = new History();
  let released: Released;
  let cluster: TestCluster;
  let load: CallLoad;
  let readers: FollowLoad | undefined;
  let older: Roll;
  let newer: Roll;
  let hasFailed = false;

  before(async function () {
    released = await releasedOrSkip(this, release);
    const geometry = { firstUid: 0, lastUid: SECTIONS * UIDS_PER_SECTION - 1, uidsPerSection: UIDS_PER_SECTION };
    cluster = await TestCluster.start({ program: released.main, storeConfig: { geometry } });
    older = { cluster, program: released.main };
    newer = { cluster, program: PROGRAM };
    const releasedClient = await clientOf(released);
    const count = Math.min(SECTIONS, BUSY_UIDS_MAX);
    const uids = Array.from({ length: count }, (_, at) =>
      BigInt(Math.floor((at * SECTIONS) / count) * UIDS_PER_SECTION),
    );
    const keys = keysAsUids(BUSY_KEYS);
    const options = { clients: { released: releasedClient, this: thisClient }, endpoints: cluster.endpoints };
    load = await CallLoad.start({ ...options, pattern: EVERY_CLIENT, uids: [...uids, ...keys], history });
    await load.whileResting(() => load.sweep(quietUids));
    readers = await FollowLoad.start({ ...options, usage: OPEN_WRITES });
    await pause(QUIET_MS);
  });

  afterEach(function () {
    if (this.currentTest?.state !== 'failed') return;
    hasFailed = true;
    console.error(cluster.lastWords());
  });

  after(async () => {
    await load?.close();
    await readers?.close();
    await cluster?.dispose({ keep: hasFailed });
  });

  it('upgrades stores, then AllocSvrs, without a failed call or a jump', async function () {
    await measured(this, async () => {
      await replaceStores(newer);
      if (isOfLowerLevel(release)) await expectHeldBack(cluster.allocNames);
      await drainAndReplaceAllocs(newer);
      await seqctl(newer, 'cluster', 'version');
    });
    expect((await level()).level).to.equal(release.level);
    await withLargeKey((key) => key.advance(LARGE_SEQ));
    await seqctl(newer, 'cluster', 'level', 'hold', '--reason', 'a week of trial');
  });

  it('rolls back before the level rises, without a failed call or a jump', async function () {
    await measured(this, async () => {
      await drainAndReplaceAllocs(older);
      await replaceStores(older);
      await seqctl(older, 'cluster', 'version');
    });
    expectSeq(await withLargeKey((key) => key.next()), LARGE_SEQ + 1n);
  });

  if (isOfLowerLevel(release)) {
    it('upgrades again and raises the level, without a failed call or a jump', async function () {
      await measured(this, async () => {
        await replaceStores(newer);
        await drainAndReplaceAllocs(newer);
        expect((await level()).hold?.reason).to.include('a week of trial');
        await seqctl(newer, 'cluster', 'level', 'release');
        await seqctl(newer, 'cluster', 'level', 'raise', '--yes');
      });
      expect((await level()).level).to.equal(NEWEST_LEVEL);
    });

    it('refuses to start the released version after the level raise, and keeps the data', async function () {
      await measured(this, async () => {
        expect(await refusalOf('store-1')).to.match(
          /ended with 2: .*(use the version that wrote it|start a newer one)/s,
        );
        expect(await refusalOf('alloc-1')).to.match(
          /ended with 6: .*the cluster has risen to level \d+, and alloc-1 knows /s,
        );
      });
    });
  }

  it('kept writes open across every restart, and no follower missed a record', async function () {
    const { recordCount, rollbackCount, failures, missed } = await readers!.finish();
    figure(
      this,
      `${recordCount} writes, ${rollbackCount} rolled back, ${failures.length} failures, ${missed.length} missed`,
    );
    expect([failures.slice(0, SHOWN_MAX), missed.slice(0, SHOWN_MAX)]).to.deep.equal([[], []]);
    expect(rollbackCount).to.be.within(1, recordCount - 1);
  });

  it('returned unique, ordered numbers, and no store diverged or was quarantined', async function () {
    await load.close();
    const { violations, answeredCount } = checkHistory(history.operations);
    figure(this, `${violations.length} violations in ${answeredCount.toLocaleString('en')} answers`);
    expect(violations.length, markViolations(violations)).to.equal(0);
    expect(alarmingLines(cluster.path('logs'))).to.deep.equal([]);
  });

  /**
   * These nodes still run the released program: the level stays, and whoever wants to raise it is told who is behind.
   */
  async function expectHeldBack(names: readonly string[]): Promise<void> {
    const { level: at, nodes } = await level();
    const behind = nodes.filter(({ knownLevel }) => knownLevel === release.level).map(({ name }) => name);
    expect({ at, behind }).to.deep.equal({ at: release.level, behind: names });
    const { code, stderr } = await cluster.run(
      'cluster',
      'level',
      'raise',
      '--yes',
      '--endpoints',
      cluster.storeEndpoints,
    );
    expect({ code, stderr }).to.deep.equal({
      code: 2,
      stderr:
        `error INVALID_ARGUMENT: the level stays at ${release.level}: ` +
        `an older program runs on ${names.map((name) => `${name} (${release.version})`).join(', ')}\n`,
    });
  }

  async function withLargeKey(call: (key: thisClient.Counter) => Promise<bigint>): Promise<bigint> {
    await using client = await thisClient.SeqClient.connect({ endpoints: cluster.endpoints });
    return await call(client.key('large'));
  }

  async function level(): Promise<Level> {
    return JSON.parse(await seqctl(newer, 'cluster', 'level', '-o', 'json')) as Level;
  }

  /**
   * What the released program says when it is to run this node. The node runs the new one again afterwards, on the same
   * data.
   */
  async function refusalOf(name: string): Promise<string> {
    await cluster.stop(name);
    cluster.useProgram(name, released.main);
    const refusal = await cluster.start(name).then(() => 'it runs', messageOf);
    if (cluster.isRunning(name)) await cluster.stop(name);
    cluster.useProgram(name, PROGRAM);
    await cluster.start(name);
    await untilHealthy(newer);
    return refusal;
  }

  /**
   * Fails the test for a call that failed or a number that jumped while `act` ran, and puts the figures into its row.
   */
  async function measured(context: Mocha.Context, act: () => Promise<void>): Promise<void> {
    const fromNs = history.nowNs();
    await act();
    const toNs = history.nowNs();
    const { calls, jumps, gaps } = await load.whileResting(async () => {
      await load.sweep(quietUids);
      return { calls: since(history.operations, fromNs), ...load.skips(fromNs) };
    });
    const failed = failedOf(calls);
    // The sweep's large batches say nothing about how long a call waits.
    const longestMs = latencyMs(
      calls.filter(({ invokedNs }) => invokedNs <= toNs),
      1,
    );
    figure(
      context,
      `${((toNs - fromNs) / 1e9).toFixed(1)} s, ` +
        `${failed.length} of ${calls.length.toLocaleString('en')} calls failed, ` +
        `${jumps.length} jumps, ${gaps.length} gaps after timeouts, longest call ${Math.round(longestMs)} ms`,
    );
    expect(failed.slice(0, SHOWN_MAX)).to.deep.equal([]);
    expect(jumps.slice(0, SHOWN_MAX)).to.deep.equal([]);
  }
});

/** What no node may say in an upgrade, from the logs of all their runs. */
function alarmingLines(folder: string): readonly string[] {
  return readdirSync(folder).flatMap((file) => {
    const lines = readFileSync(join(folder, file), 'utf8').split('\n');
    return lines
      .filter((line) => /"event":"(?:stateDiffers|quarantined)"|"level":"(?:error|fatal)"/.test(line))
      .map((line) => `${file}: ${line}`);
  });
}
