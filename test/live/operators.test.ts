import { expect } from 'chai';
import { checkHistory } from '../../src/verify/check-history.ts';
import { type Ran, TestCluster } from '../harness/cluster/cluster.ts';
import { History } from '../harness/history/history.ts';
import { pause, until } from '../harness/until.ts';
import { CallLoad, CONTENDED } from '../harness/load/call-load.ts';
import { markViolations, violation } from '../harness/violation.ts';

const SECTIONS = 12;
const UIDS_PER_SECTION = 100;
const LAST_UID = SECTIONS * UIDS_PER_SECTION - 1;
/** This is longer than a takeover needs, including the wait for the lease to expire. */
const TAKEOVER_MS = 5_000;

/**
 * The first uids are reserved for seqctl bench. Its numbers are not in the history, so a recorded `current` call that
 * saw them would fail the check.
 */
const BENCH_UIDS = 50;
/** By this time, a seqctl command has started its load and can be interrupted. */
const INTERRUPT_AFTER_MS = 4_000;

/**
 * Runs operators' commands in sequence against real processes under load, with a second set beside the first. Each test
 * continues from the previous one.
 */
describe('seqctl against real clusters under load', function () {
  this.timeout(120_000);
  this.bail(true);
  const uids = Array.from({ length: SECTIONS }, (_, at) => BigInt(at * UIDS_PER_SECTION + BENCH_UIDS));
  const history = new History();
  let cluster: TestCluster;
  let west: TestCluster;
  let workload: CallLoad;
  let hasFailed = false;

  before(async () => {
    const geometry = { firstUid: 0, lastUid: LAST_UID, uidsPerSection: UIDS_PER_SECTION };
    const second = { firstUid: LAST_UID + 1, lastUid: LAST_UID + 300, uidsPerSection: UIDS_PER_SECTION };
    [cluster, west] = await Promise.all([
      TestCluster.start({ stores: 1, storeConfig: { geometry, keySlots: 0 } }),
      TestCluster.start({ stores: 1, allocs: 1, storeConfig: { geometry: second, keySlots: 0 } }),
    ]);
    // One client keeps every section below 50 calls a second. All sections then have the same weight, so a third of the
    // sections is a third of the load.
    workload = await CallLoad.start({
      pattern: CONTENDED,
      endpoints: cluster.endpoints,
      uids,
      history,
      clients: 1,
      seed: 4,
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
    await west?.dispose({ keep: hasFailed });
  });

  it('section move previews with --plan and moves with --yes while the arbiter is paused', async () => {
    await ok('arbiter', 'pause', '--yes', '--reason', 'a move by hand');
    const before = await ownersOf();
    const target = before[0] === 'alloc-2' ? 'alloc-1' : 'alloc-2';
    const planned = await ok('section', 'move', '0..2', '--to', target, '--plan');
    expect(planned['state']).to.equal('planned');
    expect(await ownersOf()).to.deep.equal(before);
    const refused = await seqctl('section', 'move', '0..2', '--to', target);
    expect([refused.code, refused.stderr.includes('give --yes to proceed')], refused.stderr).to.deep.equal([5, true]);
    const moved = await ok('section', 'move', '0..2', '--to', target, '--yes', '--reason', 'to see');
    expect(moved['state']).to.equal('done');
    expect((await ownersOf()).slice(0, 3)).to.deep.equal([target, target, target]);
    expect((await ok('section', 'show', '1'))['section']).to.deep.include({
      alloc: target,
      firstUid: '100',
      lastUid: '199',
      next: '',
    });
  });

  it('arbiter pause prevents reassignment from a dead AllocSvr until arbiter resume', async () => {
    workload.expectFaults();
    const victim = (await ownersOf())[SECTIONS - 1]!;
    const fromNs = history.nowNs();
    await cluster.kill(victim);
    await pause(TAKEOVER_MS);
    expect(await ownersOf()).to.include(victim);
    expect((await ok('arbiter', 'status'))['heldBackBy']).to.include('paused');
    await ok('arbiter', 'resume');
    await until(
      'nobody waits for the dead one',
      TAKEOVER_MS,
      async () => !(await ownersOf()).includes(victim) || undefined,
    );
    console.log(
      `      paused for ${Math.round((history.nowNs() - fromNs) / 1e6)} ms with ${victim} dead; ` +
        'its sections served elsewhere after the resume',
    );
    await cluster.start(victim);
  });

  it('section rebalance spreads evenly, alloc drain empties an AllocSvr, and resume refills it', async () => {
    await ok('section', 'rebalance', '--yes');
    const counts = async (): Promise<number[]> => (await allocs()).map(({ sections }) => sections);
    await until(
      'each has its third',
      20_000,
      async () => (await counts()).every((count) => count === SECTIONS / 3) || undefined,
    );
    expect((await ok('section', 'rebalance', '--plan'))['moves']).to.deep.equal([]);
    const drained = (await ok('alloc', 'drain', 'alloc-1', '--reason', 'maintenance'))['alloc'];
    expect(drained).to.deep.include({ name: 'alloc-1', state: 'draining', sections: 0 });
    expect(await ownersOf()).not.to.include('alloc-1');
    await ok('alloc', 'resume', 'alloc-1');
    await until(
      'alloc-1 has its third again',
      20_000,
      async () => (await counts()).every((count) => count === SECTIONS / 3) || undefined,
    );
  });

  it('policy set idles a standby, and lease set accepts a longer lease but not a too short one', async () => {
    const flags = ['--placement', 'primary-standby', '--standby', 'alloc-3'];
    await ok('policy', 'set', ...flags, '--dry-run');
    expect((await ok('policy', 'show'))['policy']).to.deep.include({ placement: 'balanced', standbys: [] });
    await ok('policy', 'set', ...flags, '--yes');
    await ok('section', 'rebalance', '--yes', '--reason', 'it has become a standby');
    await until('the standby idles', 20_000, async () => !(await ownersOf()).includes('alloc-3') || undefined);
    await ok('policy', 'set', '--placement', 'balanced', '--yes');
    expect((await ok('lease', 'set', '--lease', '5s', '--yes'))['lease']).to.deep.include({
      leaseMs: 5000,
      waitMs: 6029,
    });
    const short = await seqctl('lease', 'set', '--lease', '1500ms', '--yes');
    expect([short.code, short.stderr.includes('1500ms <= 2 x 1000ms')], short.stderr).to.deep.equal([2, true]);
  });

  it("arbiter history lists the operator's changes with their time and reason", async () => {
    const records = (await ok('arbiter', 'history', '--limit', '500'))['records'] as {
      kind: string;
      reason: string;
      time: string;
    }[];
    const reasons = records.map(({ kind, reason }) => `${kind}: ${reason}`);
    for (const wanted of [
      'setPolicy: operator: pause: a move by hand',
      'planMove: operator: to see',
      'setPolicy: operator: resume',
      'drain: operator: drain alloc-1: maintenance',
      'resume: operator: resume alloc-1',
      'setLease: operator: lease 5s',
    ]) {
      expect(
        reasons.some((reason) => reason.startsWith(wanted)),
        `${wanted} in\n${reasons.join('\n')}`,
      ).to.equal(true);
    }
    expect(records.every(({ time }) => /^\d{4}-\d\d-\d\dT/.test(time))).to.equal(true);
  });

  it('alloc remove removes a stopped AllocSvr, requires --yes and is idempotent', async () => {
    await ok('alloc', 'drain', 'alloc-3');
    await cluster.stop('alloc-3');
    expect((await seqctl('alloc', 'remove', 'alloc-3')).code).to.equal(5);
    await ok('alloc', 'remove', 'alloc-3', '--yes');
    expect((await ok('alloc', 'remove', 'alloc-3', '--yes'))['name']).to.equal('alloc-3');
    expect((await allocs()).map(({ name }) => name)).to.deep.equal(['alloc-1', 'alloc-2']);
  });

  it('bench and check perf report no failed call and no order violation', async () => {
    const bench = await seqctl('bench', '--rate', '500', '--duration', '2s', '--uids', String(BENCH_UIDS), '--yes');
    expectOrdered(bench.stdout);
    expect(bench.code, bench.stderr).to.equal(0);
    expect(JSON.parse(bench.stdout)).to.include({
      violationCount: 0,
      failedCount: 0,
      callCount: 1_000,
      uids: BENCH_UIDS,
    });
    const refused = await seqctl('bench', '--duration', '1s');
    expect([refused.code, refused.stderr.includes('give --yes to proceed')], refused.stderr).to.deep.equal([5, true]);
    const check = await seqctl(
      'check',
      'perf',
      '--load',
      's',
      '--duration',
      '2s',
      '--uids',
      String(BENCH_UIDS),
      '--yes',
    );
    expectOrdered(check.stdout);
    expect([0, 1], check.stdout).to.include(check.code);
    const { checks } = JSON.parse(check.stdout) as {
      readonly checks: readonly { readonly name: string; readonly isPassed: boolean }[];
    };
    expect(checks.filter(({ isPassed }) => isPassed).map(({ name }) => name)).to.include.members(['failed', 'order']);
  });

  it('bench prints a partial report and exits with 130 on Ctrl-C', async () => {
    const args = [
      'bench',
      '--rate',
      '200',
      '--warm-up',
      '0s',
      '--duration',
      '1h',
      '--uids',
      String(BENCH_UIDS),
      '--yes',
      '-o',
      'json',
    ];
    const { code, stdout, stderr } = await cluster.runInterrupted(
      INTERRUPT_AFTER_MS,
      ...args,
      '--endpoints',
      cluster.storeEndpoints,
    );
    expectOrdered(stdout);
    expect(code, stderr).to.equal(130);
    const report = JSON.parse(stdout) as { readonly callCount: number };
    expect(report).to.include({ kind: 'Bench', isInterrupted: true, violationCount: 0, failedCount: 0 });
    expect(report.callCount).to.be.above(0);
  });

  it('set add copies the set map to both sets, and can update it through the second set', async () => {
    const seeds = west.addressOf('store-1');
    expect((await seqctl('set', 'add', 'west', '--seeds', seeds)).code).to.equal(5);
    const added = await ok('set', 'add', 'west', '--seeds', seeds, '--yes');
    expect(added).to.deep.include({ version: '1', home: 'main' });
    for (const endpoints of [cluster.storeEndpoints, seeds]) {
      const { stdout } = await cluster.run('set', 'list', '-o', 'json', '--endpoints', endpoints);
      expect((JSON.parse(stdout) as { sets: { name: string }[] }).sets.map(({ name }) => name)).to.deep.equal([
        'main',
        'west',
      ]);
    }
    // The command also works through the other set's stores, because their set map names the home set.
    const again = await cluster.run(
      'set',
      'add',
      'west',
      '--seeds',
      `${seeds},${west.addressOf('alloc-1')}`,
      '--yes',
      '--endpoints',
      seeds,
    );
    expect(again.code, again.stderr).to.equal(0);
    await west.kill('store-1');
    const repeated = await seqctl('set', 'list');
    expect(JSON.parse(repeated.stdout)).to.include({ version: '2' });
    await west.start('store-1');
  });

  it('returned unique, ordered numbers throughout', async () => {
    await workload.stop();
    const last = await Promise.all(uids.map((uid) => workload.next(uid, 15_000)));
    expect(last.filter((seq) => typeof seq !== 'bigint')).to.deep.equal([]);
    const { violations, answeredCount } = checkHistory(history.operations);
    console.log(`      ${answeredCount} operations checked`);
    expect(violations.length, markViolations(violations)).to.equal(0);
  });

  function seqctl(...args: readonly string[]): Promise<Ran> {
    return cluster.run(...args, '-o', 'json', '--endpoints', cluster.storeEndpoints);
  }

  /** Runs a command that must succeed, and returns its parsed JSON output. */
  async function ok(...args: readonly string[]): Promise<Record<string, unknown>> {
    const { code, stdout, stderr } = await seqctl(...args);
    expect(code, `${args.join(' ')}: ${stderr}`).to.equal(0);
    return JSON.parse(stdout) as Record<string, unknown>;
  }

  async function allocs(): Promise<readonly { name: string; sections: number }[]> {
    return (await ok('alloc', 'list'))['allocs'] as { name: string; sections: number }[];
  }

  /** The owner of each section. */
  async function ownersOf(): Promise<string[]> {
    const sections = (await ok('section', 'list'))['sections'] as {
      firstSection: number;
      lastSection: number;
      alloc: string;
    }[];
    return sections.flatMap(({ firstSection, lastSection, alloc }) =>
      Array.from({ length: lastSection - firstSection + 1 }, () => alloc),
    );
  }
});

function expectOrdered(benchJson: string): void {
  expect(benchJson, violation(benchJson)).not.to.match(/"violationCount": *[1-9]/);
}
