import { readFileSync, writeFileSync } from 'node:fs';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { writeQuarantine } from '../../src/store/storage/data-dir.ts';
import { checkHistory } from '../../src/verify/check-history.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { ServedNode } from '../harness/cluster/served-node.ts';
import { History } from '../harness/history/history.ts';
import { RespClient } from '../harness/interfaces/resp.ts';
import { CallLoad, ONE_CALLER_EACH } from '../harness/load/call-load.ts';
import { eventually, pause } from '../harness/until.ts';
import { markViolations, violation } from '../harness/violation.ts';
import { expectSeq } from '../harness/expect-seq.ts';

/** These uids are spread over the whole range, so that every AllocSvr owns some. */
const BUSY_UIDS = Array.from({ length: 6 }, (_, at) => BigInt(at) * 800_000_000n);
/** These counters stay far below the busy ones in their sections, so they jump visibly if exact values are lost. */
const QUIET_UIDS = BUSY_UIDS.map((uid) => uid + 1n);

describe('three processes that each run a store and an AllocSvr', function () {
  this.timeout(120_000);
  let cluster: TestCluster;
  let client: SeqClient;

  before(async () => {
    cluster = await TestCluster.start({ combined: true, extraPorts: ['redisListen'], storeConfig: { awaitAllocs: 3 } });
    client = await SeqClient.connect({ endpoints: cluster.endpoints, timeoutMs: 30_000 });
  });
  afterEach(function () {
    if (this.currentTest?.state === 'failed') console.error(cluster.lastWords());
  });
  after(async () => {
    await client?.close();
    await cluster?.dispose();
  });

  const allocOf = (store: string): string => store.replace('store', 'alloc');
  const flagsOf = (...names: string[]): string[] => names.flatMap((name) => ['--config', cluster.configOf(name)]);
  const takeQuiet = (): Promise<bigint[]> => Promise.all(QUIET_UIDS.map((uid) => client.next(uid)));

  async function seqctl(...args: string[]): Promise<void> {
    const { code, stderr } = await cluster.run(...args, '--yes', '--endpoints', cluster.storeEndpoints);
    expect(code, stderr).to.equal(0);
  }

  async function expectExactAfter(act: () => Promise<void>): Promise<void> {
    const before = await takeQuiet();
    await Promise.all(BUSY_UIDS.map((uid) => client.nextRange(uid, 50)));
    await act();
    expectSeq(
      await takeQuiet(),
      before.map((seq) => seq + 1n),
    );
  }

  async function expectNoFailedCallDuring(act: () => Promise<void>): Promise<void> {
    const history = new History();
    const { endpoints } = cluster;
    const load = await CallLoad.start({ pattern: ONE_CALLER_EACH, endpoints, uids: BUSY_UIDS, history });
    try {
      await act();
    } finally {
      await load.close();
    }
    expect(markViolations(checkHistory(history.all).violations)).to.equal('');
    expect(history.all.filter(({ outcome }) => outcome.type !== 'numbers')).to.deep.equal([]);
  }

  const expectSeamless = (act: () => Promise<void>) => expectExactAfter(() => expectNoFailedCallDuring(act));

  it('hand off the sections and then the leadership when the leader stops', async () => {
    const leader = await cluster.leader();
    await expectSeamless(async () => {
      expect(await cluster.stop(leader)).to.equal(0);
      const log = readFileSync(cluster.logOf(leader), 'utf8');
      expect(log.lastIndexOf('"sectionsReleased"')).to.be.within(0, log.indexOf('"leadershipHandedOver"'));
      await cluster.startAll();
    });
  });

  it('can be split and joined again with a restart each', async () => {
    await expectSeamless(async () => {
      await cluster.stop('store-1');
      cluster.split('alloc-1');
      await cluster.startAll();
      expect(cluster.pids.size).to.equal(4);
      for (const name of ['alloc-1', 'store-1']) await cluster.stop(name);
      cluster.combine('store-1', 'alloc-1');
      await cluster.startAll();
    });
  });

  it('restart a removed AllocSvr in-process, and keep the leader and the Redis connections', async () => {
    const leader = await cluster.leader();
    const alloc = allocOf(leader);
    const [{ term }, { incarnation }] = [await cluster.storeStatus(leader), await cluster.allocStatus(alloc)];
    const redis = new RespClient(cluster.addressOf(alloc, 'redisListen'));
    const before = await takeQuiet();
    await expectNoFailedCallDuring(async () => {
      await seqctl('alloc', 'remove', alloc);
      await eventually('a new incarnation runs', async () =>
        expect((await cluster.allocStatus(alloc)).incarnation).to.not.deep.equal(incarnation),
      );
      await cluster.untilServing();
    });
    const hasGrown = (await takeQuiet()).every((seq, at) => seq > before[at]!);
    expect(hasGrown, violation('a number was repeated')).to.equal(true);
    expect(await cluster.storeStatus(leader)).to.include({ term, raftRole: 'leader' });
    expect(await redis.send('PING\r\n')).to.equal('PONG');
    expect(await redis.say('INCR orders')).to.be.a('bigint');
    redis.socket.destroy();
  });

  it('keep exact counters when all stop together and the idle ones are first', async () => {
    for (const name of ['alloc-2', 'alloc-3']) await seqctl('alloc', 'drain', name);
    await expectExactAfter(async () => {
      const last = pause(300).then(() => cluster.stop('store-1'));
      expect(await Promise.all([cluster.stop('store-2'), cluster.stop('store-3'), last])).to.deep.equal([0, 0, 0]);
      await cluster.startAll();
    });
  });

  it('keep a quarantined store reachable beside a serving AllocSvr, stop it cleanly and let it rejoin', async () => {
    await cluster.stop('store-2');
    writeQuarantine(cluster.dataDirOf('store-2'), { reason: 'a flipped bit', sinceUnixMs: 1 });
    await cluster.startAll();
    expect((await cluster.storeStatus('store-2')).quarantine?.reason).to.equal('a flipped bit');
    await expectSeamless(async () => {
      expect(await cluster.stop('store-2')).to.equal(0);
      await cluster.startAll();
      await seqctl('member', 'replace', 'store-2');
    });
  });

  it('drain the AllocSvr of a removed store, and then exit with 5', async () => {
    if ((await cluster.leader()) !== 'store-3') await seqctl('leader', 'transfer', 'store-3');
    await expectSeamless(async () => {
      await seqctl('member', 'remove', 'store-3');
      expect(await cluster.ended('store-3', 30_000)).to.equal(5);
      expect(cluster.logHas('store-3', 'sectionsReleased')).to.equal(true);
    });
  });

  it('keep a joining store reachable while the AllocSvr finds no leader, and stop cleanly', async () => {
    await cluster.startJoiner('store-4');
    await cluster.killAll();
    const node = new ServedNode(['start', '--combined', ...flagsOf('alloc-3', 'store-4')]);
    try {
      await node.logged('gatewayListening');
      expect((await cluster.storeStatus('store-4')).members).to.deep.equal([]);
      expect(await node.stop()).to.equal(0);
      await node.logged('processStopped');
    } finally {
      await node.stop('SIGKILL');
    }
  });

  it('exit with 2 if the AllocSvr config sets workers', async () => {
    cluster.editConfig('alloc-3', (config) => ({ ...config, workers: 1 }));
    const { code, stderr } = await cluster.run('start', '--combined', ...flagsOf('store-3', 'alloc-3'));
    expect(stderr).to.include('workers cannot share a process');
    expect(code).to.equal(2);
  });

  /**
   * Starts store-4 with an extra --config before its own. That file contains `text`, or is missing if it is undefined.
   */
  function startAfter(text: string | undefined, ...flags: string[]): ServedNode {
    const file = cluster.path(text === undefined ? 'missing.yaml' : 'earlier.yaml');
    if (text !== undefined) writeFileSync(file, text);
    return new ServedNode(['start', '--config', file, ...flagsOf('store-4'), ...flags]);
  }

  for (const [what, text, flags, message] of [
    ['has the other role and an unknown key', 'role: alloc\nlisen: x\n', ['--combined'], "unknown key 'lisen'"],
    ['has the other role and a syntax error', 'role: alloc\nstores: [a\nname: a\n', ['--combined'], 'is not YAML'],
    ['misspells the other role', 'role: aloc\nstores: [a:1]\n', ['--combined'], "got 'aloc'"],
    ['is given without --combined', 'role: alloc\n', [], 'add --combined'],
    ['is missing under --combined', undefined, ['--combined'], "missing.yaml' cannot be read"],
    ['is empty under --combined', '', ['--combined'], 'earlier.yaml'],
  ] as const) {
    it(`exit with 2 if the earlier --config ${what}`, async () => {
      const node = startAfter(text, ...flags);
      try {
        expect(await node.ended()).to.equal(2);
        expect(node.stderr).to.include(message);
      } finally {
        await node.stop('SIGKILL');
      }
    });
  }

  it('exit with 2 if --combined gets two stores', async () => {
    const { code, stderr } = await cluster.run('start', ...flagsOf('store-1', 'store-4'), '--combined');
    expect(stderr).to.include('must name one store file and one AllocSvr file');
    expect(code).to.equal(2);
  });
});
