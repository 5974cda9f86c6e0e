import { connect } from 'node:net';
import { expect } from 'chai';
import { splitAddress } from '../../src/model/address.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { freeServePort, SERVE_OFFSETS, ServedNode } from '../harness/cluster/served-node.ts';
import { RespClient } from '../harness/interfaces/resp.ts';
import { Network } from '../harness/network/network.ts';
import { limitCpu, whyNoCpuLimit } from '../harness/processes/cpu-limit.ts';
import { skip } from '../harness/skip.ts';
import { scaled, SLOWDOWN } from '../harness/slowdown.ts';
import { eventually, pause, until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const CPU_SHARE = SLOWDOWN.cpu / 8;
const CALLS_PER_SECOND = 500;
const WARM_UP_MS = 8_000;
const REPLY_LIMIT_MS = scaled(5_000, { timerMs: 3_000 });
const FAILOVER_LIMIT_MS = scaled(20_000, { timerMs: 18_000 });
/** This allows three rounds of probes. An owner counts as unreachable only after its peers have reached it once. */
const PROBED_AFTER_MS = 6_000;

describe('outages that must end', function () {
  this.timeout(180_000);
  const cleanups: (() => unknown)[] = [];

  afterEach(async () => {
    for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
  });

  it('answers every call within 5 s on an eighth of a core, through a pause of 2 s', async function () {
    const why = whyNoCpuLimit();
    if (why !== undefined) skip(this, why);
    const [scratch, port] = [temporaryFolder({ isInProject: true }), await freeServePort()];
    const node = new ServedNode(['serve', '--data', scratch, '--port', String(port)]);
    cleanups.push(() => node.stop('SIGKILL'));
    await node.logged('processReady');
    const callers = Array.from({ length: 20 }, () => new RespClient(`127.0.0.1:${port + SERVE_OFFSETS.redis}`));
    const lastSeqs = new Map<string, bigint>();
    const disordered: string[] = [];
    let sentCount = 0;

    /** Resolves to whether a number arrived in time. A key always uses one connection, so its replies are in order. */
    async function call(): Promise<boolean> {
      const [key, sentMs] = [`user:${sentCount % 2_000}`, performance.now()];
      const seq = await callers[sentCount++ % callers.length]!.say(`INCR ${key}`);
      if (typeof seq !== 'bigint') return false;
      if (seq <= (lastSeqs.get(key) ?? 0n)) disordered.push(`${key} ${seq}`);
      lastSeqs.set(key, seq);
      return performance.now() - sentMs <= REPLY_LIMIT_MS;
    }

    /** Limits the node's CPU, and sends calls at a fixed rate however slowly the replies arrive. */
    async function callUnder(limit: Parameters<typeof limitCpu>[1]): Promise<Promise<boolean>[]> {
      const calls: Promise<boolean>[] = [];
      const beganMs = performance.now();
      const timer = setInterval(() => {
        while (calls.length < ((performance.now() - beganMs) * CALLS_PER_SECOND) / 1_000) calls.push(call());
      }, 10);
      await limitCpu(node.pid, limit).finally(() => clearInterval(timer));
      return calls;
    }

    // Warm up first. Until every key is in use and the code is JIT-compiled, the load needs more CPU than the limit.
    for (let round = 0; round < 60; round++) await Promise.all(Array.from({ length: 100 }, call));
    for (const endMs = performance.now() + WARM_UP_MS; performance.now() < endMs;) await call();
    const phases = {
      before: await callUnder({ share: CPU_SHARE, durationMs: 10_000 }),
      during: await callUnder({ share: 0, durationMs: 2_000 }),
      after: await callUnder({ share: CPU_SHARE, durationMs: 20_000 }),
    };
    const failedCounts: Record<string, number> = {};
    for (const [phase, calls] of Object.entries(phases))
      failedCounts[phase] = (await Promise.all(calls)).filter((isAnswered) => !isAnswered).length;
    expect(disordered, violation('numbers were repeated or out of order')).to.deep.equal([]);
    expect(failedCounts).to.deep.equal({ before: 0, during: 0, after: 0 });
  });

  describe('when a firewall blocks the ports of the active machine, which still renews its lease', () => {
    let network: Network;
    let cluster: TestCluster;
    let owner: string;
    let standby: string;
    let lastSeq: bigint;

    beforeEach(async function () {
      const why = Network.whyNot();
      if (why !== undefined) skip(this, why);
      network = Network.create([]);
      cleanups.push(() => network.dispose());
      cluster = await TestCluster.start({
        small: true,
        placeOf: (name) => {
          network.add(name);
          return { host: network.hostOf(name), prefix: network.prefixOf(name) };
        },
      });
      cleanups.push(() => cluster.dispose());
      owner = await cluster.active();
      standby = cluster.allocNames.find((name) => name !== owner)!;
      await eventually('the standby leads', async () => {
        const store = cluster.processOf(standby);
        // Retry, because the transfer fails if the leadership has just moved to that store anyway.
        await eventually(`${store} leads`, async () => {
          if ((await cluster.leader()) !== store) await seqctl('leader', 'transfer', store);
        });
      });
      lastSeq = await until('the cluster serves', FAILOVER_LIMIT_MS, increment);
    });

    async function seqctl(...args: string[]): Promise<void> {
      const store = cluster.addressOf(cluster.processOf(standby));
      const { code, stdout, stderr } = await cluster.run(...args, '--endpoints', store);
      expect(code, stdout + stderr).to.equal(0);
    }

    async function increment(): Promise<bigint | undefined> {
      const socket = connect(splitAddress(cluster.addressOf(standby, 'redisListen')));
      socket.setTimeout(1_000, () => socket.destroy());
      const reply = await new RespClient(socket).say('INCR orders');
      socket.destroy();
      return typeof reply === 'bigint' ? reply : undefined;
    }

    function blockOwner(): void {
      const { port } = splitAddress(cluster.addressOf(cluster.processOf(owner)));
      network.blockPorts(
        cluster.machineOf(owner),
        Array.from({ length: 121 }, (_, offset) => port + offset),
      );
    }

    async function expectFailover(limitMs: number): Promise<void> {
      const seq = await until('the standbys serve all sections', limitMs, async () =>
        (await cluster.sectionsOf(owner, standby)).length === 0 ? increment() : undefined,
      );
      expect(seq > lastSeq, violation(`${seq} came after ${lastSeq}`)).to.equal(true);
    }

    it('fails over within 20 s', async () => {
      await pause(PROBED_AFTER_MS);
      blockOwner();
      await expectFailover(FAILOVER_LIMIT_MS);
    });

    it('fails over within 20 s although the owner keeps checking the counter of a subscriber', async () => {
      const socket = connect(splitAddress(cluster.addressOf(owner, 'redisListen')));
      cleanups.push(() => socket.destroy());
      expect(await new RespClient(socket).say('SUBSCRIBE stable:key:orders')).to.include('subscribe');
      await pause(PROBED_AFTER_MS);
      blockOwner();
      await expectFailover(FAILOVER_LIMIT_MS);
    });

    it('completes alloc drain of the blocked owner', async () => {
      blockOwner();
      await seqctl('alloc', 'drain', owner, '--timeout', `${FAILOVER_LIMIT_MS}ms`);
      await expectFailover(REPLY_LIMIT_MS);
    });
  });
});
