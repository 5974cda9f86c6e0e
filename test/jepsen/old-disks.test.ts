import { cpSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.js';
import { findIdentity } from '../../src/store/storage/data-dir.js';
import { LastRunFile } from '../../src/store/storage/last-run.js';
import { ServedNode } from '../harness/cluster/served-node.js';
import { expectSeq } from '../harness/expect-seq.js';
import { SeededRandom } from '../harness/seeded-random.js';
import { skip } from '../harness/skip.js';
import { eventually } from '../harness/until.js';
import { violation } from '../harness/violation.js';
import { buildShim, FaultyDisk, whyNoShim } from './faulty-disk.js';
import { Machines } from './machines.js';

const NIGHT_MS = 12 * 3_600_000;
/** The amount by which counters jump after NIGHT_MS of downtime, at the default jump rate. */
const JUMP = 432_000;

describe('a single node that starts from an old copy of its running disk', function () {
  this.timeout(300_000);
  let machines: Machines;
  let client: SeqClient;
  let data: string;
  let lastRun: LastRunFile;
  let lost: bigint;

  beforeEach(async () => {
    machines = await Machines.prepare();
    data = machines.path('1/data');
    lastRun = new LastRunFile(join(data, 'store-1'));
    const node = launch();
    await node.logged('processReady');
    client = SeqClient.lazy({ endpoints: [`127.0.0.1:${machines.port}`] });
    await next();
    process.kill(node.pid, 'SIGSTOP');
    cpSync(data, machines.path('copy'), { recursive: true });
    process.kill(node.pid, 'SIGCONT');
    await client.key('orders').advance(300_000n);
    // Restart the node, so that the client also sees an epoch that the copy lacks.
    await node.stop();
    await launch().logged('processReady');
    lost = await next();
  });
  afterEach(async () => {
    await client.close();
    await machines.dispose();
  });

  function launch(env = {}): ServedNode {
    const node = new ServedNode(['serve', '--data', data, '--port', `${machines.port}`], { env });
    machines.running.set(1, node);
    return node;
  }

  const next = (): Promise<bigint> => eventually('the client gets a number', () => client.key('orders').next());
  const increment = async (machine = 1): Promise<number> =>
    Number(await eventually('INCR succeeds', async () => (await machines.increment(machine)) ?? expect.fail()));

  async function returnToCopy(): Promise<void> {
    await machines.kill(1);
    rmSync(data, { recursive: true });
    cpSync(machines.path('copy'), data, { recursive: true });
    await lastRun.write((await lastRun.read())! - NIGHT_MS);
  }

  it('continues above its lost numbers for a running writer and reader, and grows to three machines', async () => {
    const ranges = client.key('orders').follow(lost)[Symbol.asyncIterator]();
    const range = ranges.next();
    await returnToCopy();
    await launch().logged('countersJumped');
    const seq = await next();
    expect(Number(seq), violation(`${seq} came after ${lost}`)).to.be.above(JUMP);
    expect(Number((await range).value!.upTo)).to.be.above(JUMP);
    await client.close();
    expect(await machines.status([1])).to.include({ health: 'healthy', alarmCount: 0 });
    await machines.running.get(1)!.stop();
    await machines.init([1], '--adopt', (await findIdentity(join(data, 'store-1')))!.clusterId);
    await machines.start(1);
    expect(await lastRun.read(), 'start deletes the saved time').to.equal(undefined);
    for (const machine of [2, 3]) await machines.add(machine);
    await machines.seqctl('cluster status');
    expect(await increment(3)).to.be.above(Number(seq));
    await machines.kill(1);
    expect([await launch().ended(), await lastRun.read()]).to.deep.equal([5, undefined]);
  });

  for (const cause of ['a kill', 'a power cut'])
    it(`jumps exactly once if ${cause} ends the start at any of its syncs`, async function () {
      const why = whyNoShim();
      if (why !== undefined) skip(this, why);
      const disk = new FaultyDisk({
        library: buildShim(machines.path('.')),
        folder: machines.path('.'),
        dataDir: data,
      });
      const jumpedAtSecondStart = new Set<boolean>();
      for (let after = 0, hasStarted = false; !hasStarted; after++) {
        await returnToCopy();
        disk.noteAllSynced();
        disk.failSync({ after, once: false });
        const interrupted = launch(disk.env);
        await interrupted.ended();
        hasStarted = interrupted.stderr.includes('"event":"started"');
        if (cause === 'a power cut') disk.losePower(new SeededRandom(after));
        const node = launch();
        await node.logged('processReady');
        const seq = await increment();
        expect(seq, violation(`a number was repeated after sync ${after}`)).to.be.above(JUMP);
        expect(seq).to.be.below(2 * JUMP);
        jumpedAtSecondStart.add(node.stderr.includes('countersJumped'));
      }
      disk.close();
      expect([...jumpedAtSecondStart]).to.deep.equal([true, false]);
    });

  it('stays exact after a clean stop of a month, and does not jump after a quick restart', async () => {
    await machines.running.get(1)!.stop();
    await lastRun.write(Date.now() - 60 * NIGHT_MS);
    await launch().logged('processReady');
    expectSeq(await next(), lost + 1n);
    await machines.kill(1);
    const node = launch();
    await next();
    expect(node.stderr).to.not.include('countersJumped');
  });

  it('repeats numbers with SEQSVR_JUMP_RATE=0', async () => {
    await returnToCopy();
    launch({ SEQSVR_JUMP_RATE: '0' });
    expect(await increment()).to.be.below(Number(lost));
  });
});
