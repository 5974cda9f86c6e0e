import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import type { StoreStatus } from '../../src/rpc/gen/seqsvr/v1/admin.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { freePorts } from '../harness/ports.ts';
import { StoreLoad } from './store-load.ts';
import { pause, until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';

const SECTIONS = 3_000;
/** The log is kept so short that a member needs a snapshot after even a brief absence. */
const KEEP_LOG_ENTRIES = 50;
const WORKERS = 4;
const SETTLE_LIMIT_MS = 30_000;
const KILLS_DURING_INSTALL = 5;
/** LevelDB's log consists of blocks, and each record in a block begins with a header. */
const LEVEL_BLOCK_BYTES = 32_768;
const LEVEL_HEADER_BYTES = 7;

/**
 * Changes the membership of real StoreSvr processes under load. Each test continues from the previous one. At the end,
 * every acknowledged raise must still exist, and all replicas must have the same state.
 */
describe('a real group of StoreSvr whose members change under load', function () {
  this.timeout(120_000);
  this.bail(true);
  let cluster: TestCluster;
  let load: StoreLoad;
  let hasFailed = false;

  before(async () => {
    const geometry = { firstUid: 0, lastUid: SECTIONS * 100 - 1, uidsPerSection: 100 };
    cluster = await TestCluster.startStores({
      storeConfig: { geometry, keySlots: 0, keepLogEntries: KEEP_LOG_ENTRIES },
    });
    load = await StoreLoad.start({
      endpoints: cluster.storeNames.map((name) => cluster.addressOf(name)),
      seed: 7,
      workers: WORKERS,
    });
  });

  afterEach(function () {
    if (this.currentTest?.state !== 'failed') return;
    hasFailed = true;
    console.error(cluster.lastWords());
  });

  after(async () => {
    await load?.stop();
    load?.close();
    await cluster?.dispose({ keep: hasFailed });
  });

  // Checks Raft hazard 28.
  it('grows from three to five voters, each a learner first', async () => {
    for (const name of ['store-4', 'store-5']) {
      const address = await cluster.startJoiner(name);
      await seqctl('member', 'add', name, address);
    }
    expect(await voters()).to.deep.equal(['store-1', 'store-2', 'store-3', 'store-4', 'store-5']);
    await load.untilMore(200);
  });

  it('shrinks from five to three voters, and each removed store exits with 5', async () => {
    const leader = await cluster.leader();
    const removed = ['store-3', 'store-4', 'store-5'].filter((name) => name !== leader).slice(0, 2);
    for (const name of removed) {
      await seqctl('member', 'remove', name, '--yes');
      expect(
        await cluster.ended(name, SETTLE_LIMIT_MS),
        `${name} ends, and says that it must not be started again`,
      ).to.equal(5);
    }
    expect(await voters()).to.have.length(3);
    await load.untilMore(200);
    await untilAgreed();
  });

  it('replaces the leader by another machine in one joint change', async () => {
    const leader = await cluster.leader();
    const address = await cluster.startJoiner('store-6');
    await seqctl('member', 'replace', leader, 'store-6', address, '--yes');
    expect(await voters())
      .to.include('store-6')
      .and.not.to.include(leader);
    await cluster.ended(leader, SETTLE_LIMIT_MS);
    expect(await cluster.leader()).not.to.equal(leader);
    await load.untilMore(200);
    await untilAgreed();
  });

  it('transfers leadership to the member named in leader transfer', async () => {
    const [target = ''] = await followers();
    await seqctl('leader', 'transfer', target);
    expect(await cluster.leader()).to.equal(target);
    await load.untilMore(200);
  });

  it('keeps committing while a follower is paused, which catches up after it resumes', async () => {
    const [slow = ''] = await followers();
    cluster.signal(slow, 'SIGSTOP');
    await load.untilMore(1_000);
    cluster.signal(slow, 'SIGCONT');
    await untilAgreed();
  });

  it('sends a snapshot to a member that was down while the log was compacted', async () => {
    const [away = ''] = await followers();
    const { lastIndex } = await cluster.storeStatus(away);
    await cluster.kill(away);
    await untilCompactedPast(lastIndex);
    await cluster.start(away);
    await until(
      `${away} has got a snapshot`,
      SETTLE_LIMIT_MS,
      async () => (await cluster.storeStatus(away)).firstIndex > lastIndex || undefined,
    );
    await untilAgreed();
  });

  // Checks Raft hazard 31.
  it(`survives kill -9 during a snapshot install, ${KILLS_DURING_INSTALL} times in a row`, async () => {
    const [victim = ''] = await followers();
    const { lastIndex } = await cluster.storeStatus(victim);
    await cluster.kill(victim);
    await untilCompactedPast(lastIndex);
    for (let kill = 0; kill < KILLS_DURING_INSTALL; kill += 1) {
      await cluster.start(victim);
      await pause(kill * 60);
      await cluster.kill(victim);
    }
    await cluster.start(victim);
    await untilAgreed();
  });

  it('refuses a removal that would lose the quorum', async () => {
    const [dead = '', alive = ''] = await followers();
    await cluster.kill(dead);
    await pause(2_000);
    const { code, stderr } = await cluster.run(
      'member',
      'remove',
      alive,
      '--yes',
      '--endpoints',
      cluster.storeEndpoints,
    );
    expect(code, stderr).to.equal(5);
    await cluster.start(dead);
    await untilAgreed();
  });

  // Checks rule 26 and Raft hazard 37.
  it('quarantines a corrupt store until member replace re-adds it', async () => {
    const [victim = ''] = await followers();
    const before = (await member(victim)).nodeUuid;
    // A restart opens a new LevelDB log. That log must hold several writes for the damage to be detected, because the
    // marker that records the store's progress may lag by one write of any size.
    await cluster.kill(victim);
    await cluster.start(victim);
    for (let write = 0; write < 3; write += 1) {
      await load.untilMore(50);
      await untilAgreed();
    }
    await cluster.kill(victim);
    await load.untilMore(100);
    damageNewestLog(join(cluster.dataDirOf(victim), 'db'));
    await cluster.start(victim);
    const status = await cluster.storeStatus(victim);
    expect(status.quarantine?.reason).to.be.a('string').that.is.not.empty;
    await load.untilMore(200);
    await seqctl('member', 'replace', victim, '--yes');
    const after = await member(victim);
    expect(after.role).to.equal('voter');
    expect(after.nodeUuid).not.to.equal(before);
    await load.untilMore(200);
    await untilAgreed();
  });

  // Checks Raft hazard 29.
  it('does not let a store vote from a stale copy of its directory', async () => {
    const [victim = ''] = await followers();
    const { nodeUuid } = await member(victim);
    await cluster.kill(victim);
    const copy = cluster.path('old-copy');
    cpSync(cluster.dataDirOf(victim), copy, { recursive: true });
    await cluster.start(victim);
    await load.untilMore(300);
    await untilAgreed();
    await cluster.kill(victim);
    rmSync(cluster.dataDirOf(victim), { recursive: true });
    cpSync(copy, cluster.dataDirOf(victim), { recursive: true });
    // The store starts with its old identity, and must detect without an operator that its data is stale.
    await cluster.start(victim).catch(() => undefined);
    await until('the old copy counts for nothing', SETTLE_LIMIT_MS, async () => {
      if (!cluster.isRunning(victim)) await cluster.start(victim).catch(() => undefined);
      return (await cluster.storeStatus(victim)).quarantine !== undefined || undefined;
    });
    await seqctl('member', 'replace', victim, '--yes');
    expect((await member(victim)).nodeUuid).not.to.equal(nodeUuid);
    await untilAgreed();
  });

  // Checks Raft hazard 49.
  it('has lost no acknowledged raise, and all replicas are the same', async () => {
    await load.untilMore(200);
    await load.stop();
    await untilAgreed();
    console.log(`      ${load.count} raises acknowledged, ${load.failures.length} failed`);
    expect(await load.lost(), violation('an acknowledged write was lost')).to.deep.equal([]);
    expect(load.failures).to.deep.equal([]);
  });

  it('recovers from a lost majority as one node, above every acknowledged number', async () => {
    const survivor = await cluster.leader();
    await cluster.killAll();
    const { stdout } = await cluster.run(
      'store',
      'recover',
      '--force-new-cluster',
      '--config',
      cluster.configOf(survivor),
    );
    expect(stdout, 'not without the typed word').to.equal('');
    const args = ['--config', cluster.configOf(survivor), '--confirm', cluster.clusterId, '-o', 'json'];
    const recovered = await cluster.run('store', 'recover', '--force-new-cluster', ...args);
    expect(recovered.code, recovered.stderr).to.equal(0);
    await cluster.start(survivor);
    const next = await StoreLoad.start({ endpoints: [cluster.addressOf(survivor)], seed: 8, workers: 2 });
    expect(await next.notAbove(load.acknowledged)).to.deep.equal([]);
    await next.untilMore(50);
    await next.stop();
    expect(next.failures).to.deep.equal([]);
    next.close();
    expect(await voters()).to.deep.equal([survivor]);
  });

  /** Runs a seqctl command that must succeed, and includes its output in the failure message. */
  async function seqctl(...args: readonly string[]): Promise<void> {
    const { code, stdout, stderr } = await cluster.run(...args, '--endpoints', cluster.storeEndpoints);
    expect(code, `seqctl ${args.join(' ')}\n${stdout}${stderr}`).to.equal(0);
  }

  async function leaderStatus(): Promise<StoreStatus> {
    return cluster.storeStatus(await cluster.leader());
  }

  async function voters(): Promise<string[]> {
    const { members } = await leaderStatus();
    return members
      .filter(({ role }) => role === 'voter')
      .map(({ name }) => name)
      .sort();
  }

  async function member(name: string) {
    const found = (await leaderStatus()).members.find((candidate) => candidate.name === name);
    return found ?? expect.fail(`no member is called ${name}`);
  }

  async function followers(): Promise<string[]> {
    const leader = await cluster.leader();
    return (await voters()).filter((name) => name !== leader);
  }

  async function untilCompactedPast(index: bigint): Promise<void> {
    await until(
      `the leader has no entry ${index} any more`,
      60_000,
      async () => (await leaderStatus()).firstIndex > index + 1n || undefined,
    );
  }

  /** Waits until all voters have the same applied index, which is rare under load, and compares their state hashes. */
  async function untilAgreed(): Promise<void> {
    await until('all members agree', SETTLE_LIMIT_MS, async () => {
      const names = await voters();
      const statuses = await Promise.all(names.map((name) => cluster.storeStatus(name)));
      const indexes = new Set(statuses.map(({ appliedIndex }) => appliedIndex));
      const hashes = new Set(statuses.map(({ stateHash }) => stateHash));
      if (indexes.size > 1) return undefined;
      expect(hashes.size, violation('the state hashes at one index differ')).to.equal(1);
      return true;
    });
  }
});

describe('seqctl member update', function () {
  this.timeout(60_000);
  /** Once a second, the leader compares the member table with the addresses that the stores announce. */
  const TWO_CHECKS_MS = 2_500;
  let cluster: TestCluster;

  before(async () => {
    cluster = await TestCluster.startStores({});
  });
  after(() => cluster?.dispose());

  const update = (...args: string[]) => cluster.run('member', 'update', ...args, '--endpoints', cluster.storeEndpoints);
  const follower = async () => ((await cluster.leader()) === 'store-3' ? 'store-2' : 'store-3');
  const member = async (name: string) =>
    (await cluster.storeStatus(await cluster.leader())).members.find((one) => one.name === name);

  async function expectWarning(args: string[], message: string): Promise<void> {
    for (const flags of [['--dry-run'], []]) {
      const { code, stderr } = await update(...args, ...flags);
      expect(code, stderr).to.equal(0);
      expect(stderr).to.include(`warning: ${message}`);
    }
  }

  /** Starts a stopped store on another peer port, and waits until the leader reaches it there. */
  async function startAt(name: string, peerAddress: string): Promise<void> {
    cluster.editConfig(name, (config) => ({
      ...config,
      peerListen: peerAddress,
      peerAdvertise: peerAddress,
      members: (config['members'] as { name: string }[]).map((one) =>
        one.name === name ? { ...one, peerAddress } : one,
      ),
    }));
    await cluster.start(name);
    await until('the leader reaches the moved store', SETTLE_LIMIT_MS, async () => {
      const moved = await member(name);
      return (moved?.isActive && moved.peerAddress === peerAddress) || undefined;
    });
  }

  it('warns that a running leader or follower will undo the update, also with --dry-run', async () => {
    for (const name of [await cluster.leader(), await follower()]) {
      const address = cluster.addressOf(name);
      expect(await update(name, '--address', address)).to.include({ code: 0, stderr: '' });
      await expectWarning([name, '--address', address.replace('127.0.0.1', 'localhost')], `${name} is running`);
      await until('it is undone', SETTLE_LIMIT_MS, async () => (await member(name))?.address === address || undefined);
    }
  });

  it('keeps the new address of a stopped store until that store announces another', async () => {
    const name = await follower();
    const [updated = '', announced = ''] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
    await cluster.stop(name);
    expect(await update(name, '--peer-address', updated)).to.include({ code: 0, stderr: '' });
    await pause(TWO_CHECKS_MS);
    expect(await member(name)).to.include({ peerAddress: updated });
    await startAt(name, updated);
    await cluster.stop(name);
    await startAt(name, announced);
  });

  it("warns of another member's address, also with --dry-run", async () => {
    await expectWarning([await follower(), '--address', cluster.addressOf('store-1')], 'member store-1 already uses');
  });
});

/**
 * Flips a bit in each block of LevelDB's newest log. LevelDB drops a block whose checksum is wrong, so the
 * end of the Raft log is gone. If one later block survived, its writes could replace all that was lost.
 */
function damageNewestLog(folder: string): void {
  const path = newestLogOf(folder);
  const bytes = readFileSync(path);
  const first = LEVEL_HEADER_BYTES + 1;
  expect(bytes.length, path).to.be.above(first);
  for (let at = first; at < bytes.length; at += LEVEL_BLOCK_BYTES) bytes[at] = (bytes[at] ?? 0) ^ 4;
  writeFileSync(path, bytes);
}

function newestLogOf(folder: string): string {
  const logs = readdirSync(folder).filter((file) => file.endsWith('.log'));
  const numbers = logs.map((file) => Number.parseInt(file, 10));
  return join(folder, logs[numbers.indexOf(Math.max(...numbers))] ?? expect.fail('LevelDB has a log'));
}
