import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { checkHistory } from '../../src/verify/check-history.ts';
import { type Ran, TestCluster } from '../harness/cluster/cluster.ts';
import { History } from '../harness/history/history.ts';
import { CallLoad, CONTENDED } from '../harness/load/call-load.ts';
import { pause, until } from '../harness/until.ts';
import { markViolations, violation } from '../harness/violation.ts';
import { expectSeq } from '../harness/expect-seq.ts';
import { readSnapshotFile, stateOf } from '../../src/store/snapshot/file.ts';
import { ServedNode } from '../harness/cluster/served-node.ts';

const SECTIONS = 6;
const UIDS_PER_SECTION = 100;

/** Backs up real clusters under load with the commands that an operator would use. */
describe('seqctl snapshot against a real cluster under load', function () {
  this.timeout(120_000);
  this.bail(true);
  const uids = Array.from({ length: SECTIONS }, (_, at) => BigInt(at * UIDS_PER_SECTION + 1));
  const history = new History();
  let cluster: TestCluster;
  let workload: CallLoad;
  let hasFailed = false;

  before(async () => {
    const geometry = { firstUid: 0, lastUid: SECTIONS * UIDS_PER_SECTION - 1, uidsPerSection: UIDS_PER_SECTION };
    cluster = await TestCluster.start({ allocs: 2, storeConfig: { geometry, keySlots: 0 } });
    workload = await CallLoad.start({
      pattern: CONTENDED,
      endpoints: cluster.endpoints,
      uids,
      history,
      clients: 2,
      seed: 7,
    });
  });

  afterEach(function () {
    if (this.currentTest?.state !== 'failed') return;
    hasFailed = true;
    console.error(cluster.lastWords());
  });

  after(async () => {
    await workload?.close();
    await cluster?.dispose({ keep: hasFailed });
  });

  it('save writes a snapshot that status describes and verify accepts', async () => {
    const file = cluster.path('a.snap');
    const saved = await ok('snapshot', 'save', file, '--endpoints', cluster.storeEndpoints);
    expect(saved['clusterId']).to.equal(cluster.clusterId);
    const status = await ok('snapshot', 'status', file);
    expect(status).to.deep.include({
      clusterId: cluster.clusterId,
      index: saved['index'],
      sections: SECTIONS,
      sectionsUsed: SECTIONS,
      allocs: 2,
    });
    expect(status['members']).to.deep.equal([...cluster.storeNames]);
    expect(BigInt(String(status['maxSeq'])) > 0n).to.equal(true);
    expect((await ok('snapshot', 'verify', file))['verdict']).to.equal('OK');
  });

  it('save includes every log entry that the leader had before the command', async () => {
    const { lastIndex } = await cluster.storeStatus(await cluster.leader());
    const saved = await ok('snapshot', 'save', cluster.path('b.snap'), '--endpoints', cluster.endpoints.join(','));
    expect(Number(saved['index'])).to.be.at.least(Number(lastIndex));
  });

  it('save exits with 5 if the file exists, and with 3 if the cluster is unreachable', async () => {
    const again = await seqctl('snapshot', 'save', cluster.path('a.snap'), '--endpoints', cluster.storeEndpoints);
    expect([again.code, again.stderr.includes('already exists')], again.stderr).to.deep.equal([5, true]);
    const nobody = await seqctl(
      'snapshot',
      'save',
      cluster.path('c.snap'),
      '--endpoints',
      '127.0.0.1:1',
      '--timeout',
      '1s',
    );
    expect([nobody.code, existsSync(cluster.path('c.snap'))], nobody.stderr).to.deep.equal([3, false]);
  });

  it('status and verify exit with 1 for a damaged snapshot, and with 2 for a non-snapshot file', async () => {
    const whole = readFileSync(cluster.path('a.snap'));
    const flipped = Buffer.from(whole);
    flipped[whole.length >> 1]! ^= 1;
    for (const [bytes, code, why] of [
      [whole.subarray(0, -1), 1, 'SnapshotDamageError'],
      [flipped, 1, 'SnapshotDamageError'],
      [Buffer.alloc(200), 2, 'is not a seqsvr snapshot'],
    ] as const) {
      writeFileSync(cluster.path('bad.snap'), bytes);
      for (const command of ['status', 'verify']) {
        const ran = await seqctl('snapshot', command, cluster.path('bad.snap'));
        expect([ran.code, ran.stderr.includes(why)], ran.stderr).to.deep.equal([code, true]);
      }
    }
  });

  it('schedule keeps the newest --keep good snapshots, even if two schedules share a folder', async () => {
    const folder = cluster.path('backups');
    mkdirSync(folder);
    const schedule = ['snapshot', 'schedule', '--dir', folder, '--keep', '2', '--every', '1s'];
    const reached = ['--endpoints', cluster.storeEndpoints];
    const both = await Promise.all([
      cluster.runInterrupted(9_000, ...schedule, ...reached, '--metrics-file', cluster.path('backup.prom')),
      cluster.runInterrupted(9_000, ...schedule, ...reached),
    ]);
    for (const ran of both)
      expect([ran.code, ran.stderr.includes('removed'), ran.stderr.includes('failed')], ran.stderr).to.deep.equal([
        0,
        true,
        false,
      ]);
    const { snapshots, isFresh } = await ok('snapshot', 'list', folder, '--max-age', '5m');
    expect([isFresh, (snapshots as { state: string }[]).map(({ state }) => state)]).to.deep.equal([
      true,
      ['good', 'good'],
    ]);
    expect(readFileSync(cluster.path('backup.prom'), 'utf8')).to.match(
      /^seqsvr_backup_taken_timestamp_seconds [1-9]\d+$/m,
    );

    const stale = await seqctl('snapshot', 'list', folder, '--max-age', '1ms');
    expect([stale.code, stale.stderr.includes('old, more than')], stale.stderr).to.deep.equal([4, true]);
    const unreached = ['--endpoints', '127.0.0.1:1', '--timeout', '1s'];
    const once = await seqctl(...schedule, '--once', ...unreached);
    expect([once.code, once.stderr.includes('has older ones')], once.stderr).to.deep.equal([3, true]);
  });

  it('schedule saves within a minute of an import or a large advance, and the import waits for it', async () => {
    const [folder, counters] = [cluster.path('hourly'), cluster.path('counters.csv')];
    mkdirSync(folder);
    const reached = ['--endpoints', cluster.storeEndpoints];
    const schedule = new ServedNode(['snapshot', 'schedule', '--dir', folder, ...reached]);
    const saved = () => readdirSync(folder).filter((name) => name.endsWith('.snap'));
    /** A restore continues above the ceilings of the newest snapshot. */
    const highestSaved = async (): Promise<bigint> => {
      const file = join(folder, saved().sort().at(-1)!);
      return highestOf(stateOf(await readSnapshotFile(file), file).state.sections);
    };
    try {
      await until('the first backup', 60_000, () => (schedule.stderr.includes('saved') ? true : undefined));
      writeFileSync(counters, `uid,seq\n2,${(await highestSaved()) + 5n}\n`);
      const imported = await seqctl('import', '--from', 'csv', '--file', counters, '--yes', ...reached);
      expect(imported.stderr.trimEnd(), schedule.stderr).to.match(/a backup has this import now$/);
      expect(saved().length).to.be.above(1);
      const to = (await highestSaved()) + 3_000_000_000n;
      await ok('seq', 'advance', '2', '--to', String(to), ...reached);
      await until('a backup of the advance', 60_000, async () => ((await highestSaved()) >= to ? true : undefined));
    } finally {
      await schedule.stop();
    }
  });

  it('schedule exits if the first backup fails or --metrics-file cannot be written', async () => {
    const folder = cluster.path('never');
    mkdirSync(folder);
    const schedule = ['snapshot', 'schedule', '--dir', folder, '--endpoints', '127.0.0.1:1', '--timeout', '1s'];
    const first = await seqctl(...schedule);
    expect([first.code, first.stderr.includes('has no good snapshot')], first.stderr).to.deep.equal([3, true]);
    const nowhere = await seqctl(...schedule, '--metrics-file', cluster.path('no/such.prom'));
    expect([nowhere.code, nowhere.stderr.includes('such.prom')], nowhere.stderr).to.deep.equal([1, true]);
  });

  async function ok(...args: readonly string[]): Promise<Record<string, unknown>> {
    const ran = await seqctl(...args, '-o', 'json');
    expect(ran.code, `${args.join(' ')}: ${ran.stderr}`).to.equal(0);
    return JSON.parse(ran.stdout) as Record<string, unknown>;
  }

  function seqctl(...args: readonly string[]): Promise<Ran> {
    return cluster.run(...args);
  }
});

/** One history spans the snapshot and the restore, so the check finds any repeated or out-of-order number. */
describe('a cluster that is backed up, destroyed and restored', function () {
  this.timeout(180_000);
  this.bail(true);
  const uids = Array.from({ length: SECTIONS }, (_, at) => BigInt(at * UIDS_PER_SECTION + 1));
  const geometry = { firstUid: 0, lastUid: SECTIONS * UIDS_PER_SECTION - 1, uidsPerSection: UIDS_PER_SECTION };
  const history = new History();
  const clusters: TestCluster[] = [];
  let hasFailed = false;

  afterEach(function () {
    if (this.currentTest?.state !== 'failed') return;
    hasFailed = true;
    for (const cluster of clusters) console.error(cluster.lastWords());
  });

  after(async () => {
    for (const cluster of clusters) await cluster.dispose({ keep: hasFailed });
  });

  it('repeats no number across two restores, with --bump auto and with an explicit bump', async () => {
    const first = await TestCluster.start({ allocs: 2, storeConfig: { geometry, keySlots: 0 } });
    clusters.push(first);
    await load(first, 1);
    const snapshot = first.path('a.snap');
    await ok(first, 'snapshot', 'save', snapshot, '--endpoints', first.storeEndpoints);
    const { maxSeq } = await ok(first, 'snapshot', 'status', snapshot);
    await load(first, 2);
    const highest = await takeBeyond(first, BigInt(String(maxSeq)));

    const second = await prepared();
    const restore = [
      'snapshot',
      'restore',
      snapshot,
      '--config',
      second.configOf('store-1'),
      '--data-dir',
      second.path('restored'),
    ];
    const unasked = await second.run(...restore, '--confirm', second.clusterId);
    expect([unasked.code, unasked.stderr.includes('would be repeated')], unasked.stderr).to.deep.equal([5, true]);
    const living = await second.run(...restore, '--bump', 'auto', '--confirm', second.clusterId);
    expect([living.code, living.stderr.includes('the old cluster is still running')], living.stderr).to.deep.equal([
      5,
      true,
    ]);
    await first.killAll();
    const unconfirmed = await second.run(...restore, '--bump', 'auto');
    expect(
      [unconfirmed.code, unconfirmed.stderr.includes('there is no terminal to confirm on')],
      unconfirmed.stderr,
    ).to.deep.equal([5, true]);
    expect(existsSync(second.path('restored'))).to.equal(false);

    const { bump } = await bringUp(second, [...restore, '--bump', 'auto', '--confirm', second.clusterId]);
    expect(BigInt(String(maxSeq)) + BigInt(String(bump)) > highest, violation('the bump is too small')).to.equal(true);
    await load(second, 3);
    await ok(second, 'snapshot', 'save', second.path('b.snap'), '--endpoints', second.storeEndpoints);
    await second.killAll();

    const third = await prepared();
    const again = [
      'snapshot',
      'restore',
      second.path('b.snap'),
      '--config',
      third.configOf('store-1'),
      '--data-dir',
      third.path('restored'),
    ];
    await bringUp(third, [...again, '--bump', '5000000', '--confirm', third.clusterId]);
    await load(third, 4);
    const decisions = JSON.stringify(await ok(third, 'arbiter', 'history', '--endpoints', third.storeEndpoints));
    expect(decisions).to.contain(`from a snapshot of cluster ${second.clusterId}`);

    const { violations, isValid, answeredCount } = checkHistory(history.operations);
    expect(isValid, markViolations(violations)).to.equal(true);
    console.log(`      ${answeredCount} calls answered before, between and after; auto bump ${String(bump)}`);
  });

  it('does not count imported values as traffic for --bump auto', async () => {
    const first = await TestCluster.start({ stores: 1, allocs: 1, storeConfig: { geometry } });
    const second = await TestCluster.prepare({ stores: 1, allocs: 1, storeConfig: { geometry } });
    clusters.push(first, second);
    const [table, snapshot] = [first.path('counters.csv'), first.path('a.snap')];
    writeFileSync(table, 'uid,seq\n101,5000000000\n201,3000000\n202,2000000\n');
    await ok(first, 'import', '--from', 'csv', '--file', table, '--yes', '--endpoints', first.storeEndpoints);
    const beforeSaveMs = Date.now();
    await ok(first, 'snapshot', 'save', snapshot, '--endpoints', first.storeEndpoints);
    await first.killAll();
    const where = [
      '--config',
      second.configOf('store-1'),
      '--data-dir',
      second.path('restored'),
      '--confirm',
      second.clusterId,
    ];
    const { bump } = await bringUp(second, ['snapshot', 'restore', snapshot, ...where, '--bump', 'auto']);
    // The only traffic is the first windows, at most 20,000 numbers in a second. That rate counts ten times.
    expect(Number(bump)).to.be.within(10_000_000, 10_000_000 + (Date.now() - beforeSaveMs) * 200);
    await using client = await SeqClient.connect({ endpoints: second.endpoints });
    expectSeq(await client.next(7), 10_001n + BigInt(String(bump)));
    expect(Number(await client.next(101)))
      .to.be.at.least(5_010_000_000, violation('a counter went back'))
      .and.at.most(10_011_000_000, 'the bump is too large');
  });

  async function prepared(): Promise<TestCluster> {
    const cluster = await TestCluster.prepare({ allocs: 2, storeConfig: { geometry, keySlots: 0 } });
    clusters.push(cluster);
    return cluster;
  }

  async function bringUp(cluster: TestCluster, restore: readonly string[]): Promise<Record<string, unknown>> {
    const report = await ok(cluster, ...restore);
    for (const name of cluster.storeNames) renameSync(`${cluster.path('restored')}/${name}`, cluster.dataDirOf(name));
    await cluster.startAll();
    return report;
  }

  async function load(cluster: TestCluster, seed: number): Promise<void> {
    const workload = await CallLoad.start({
      pattern: CONTENDED,
      endpoints: cluster.endpoints,
      uids,
      history,
      clients: 3,
      seed,
      advancePercent: 2,
    });
    await pause(2_000);
    await workload.close();
  }

  /** Allocates numbers well past `maxSeq`, so that a restore without a bump would repeat some. Returns the highest. */
  async function takeBeyond(cluster: TestCluster, maxSeq: bigint): Promise<bigint> {
    const client = await SeqClient.connect({ endpoints: cluster.endpoints });
    try {
      for (;;) {
        const pending = history.begin({ client: 'beyond', call: 'next', uid: uids[0]!, count: 100_000 });
        const { first, last } = await client.nextRange(uids[0]!, 100_000);
        pending.numbers(first, last);
        if (last > maxSeq + 100_000n) return last;
      }
    } finally {
      await client.close();
    }
  }

  async function ok(cluster: TestCluster, ...args: readonly string[]): Promise<Record<string, unknown>> {
    const ran = await cluster.run(...args, '-o', 'json');
    expect(ran.code, `${args.join(' ')}: ${ran.stderr}`).to.equal(0);
    return JSON.parse(ran.stdout) as Record<string, unknown>;
  }
});

function highestOf(sections: readonly { readonly maxSeq: bigint }[]): bigint {
  return sections.reduce((most, { maxSeq }) => (maxSeq > most ? maxSeq : most), 0n);
}
