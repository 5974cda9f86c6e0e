import { cpSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { systemClock } from '../../src/base/clock.ts';
import { systemRandom } from '../../src/base/random.ts';
import { SeqClient } from '../../src/client/client.ts';
import { parseAllocId, parseIncarnation } from '../../src/model/ids.ts';
import { StoreClient } from '../../src/store/client/client.ts';
import { findIdentity } from '../../src/store/storage/data-dir.ts';
import { ServedNode } from '../harness/cluster/served-node.ts';
import { withDateShift } from '../harness/date-shift.ts';
import { expectSeq } from '../harness/expect-seq.ts';
import { SeededRandom } from '../harness/seeded-random.ts';
import { skip } from '../harness/skip.ts';
import { eventually } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { buildShim, FaultyDisk, whyNoShim } from '../harness/processes/faulty-disk.ts';
import { Machines } from './machines.ts';

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
const DAY_MS = 24 * HOUR_MS;
/** The amount by which counters jump after a day, at the default jump rate. */
const JUMP = 86_400_000;
/** What a counter with 50 numbers a second uses in a day. */
const DAILY_COUNT = 4_320_000;

/** A test begins with servers whose date is in the past, and lets time pass by starting them with a later one. */
describe('old copies of disks', function () {
  this.timeout(300_000);
  let machines: Machines;

  beforeEach(async () => {
    machines = await Machines.prepare();
  });
  afterEach(() => machines.dispose());

  const dataOf = (machine: number): string => machines.path(`${machine}/data`);
  const copyOf = (machine: number): string => machines.path(`copy-${machine}`);
  const increment = async (machine = 1): Promise<number> =>
    Number(await eventually('INCR succeeds', async () => (await machines.increment(machine)) ?? expect.fail()));

  function serve(env = {}): ServedNode {
    const node = new ServedNode(['serve', '--data', dataOf(1), '--port', `${machines.port}`], { env });
    machines.running.set(1, node);
    return node;
  }

  /** Takes a snapshot of each running disk. */
  function copyDisks(): void {
    for (const [machine, { pid }] of machines.running) {
      process.kill(pid, 'SIGSTOP');
      cpSync(dataOf(machine), copyOf(machine), { recursive: true });
      process.kill(pid, 'SIGCONT');
    }
  }

  async function returnToCopy(machine = 1): Promise<void> {
    await machines.kill(machine);
    rmSync(dataOf(machine), { recursive: true });
    cpSync(copyOf(machine), dataOf(machine), { recursive: true });
  }

  async function stopAll(): Promise<void> {
    await Promise.all([...machines.running.values()].map((node) => node.stop()));
    machines.running.clear();
  }

  /** Takes `count` numbers in ranges, as traffic does, and returns the last. */
  async function use(count: number): Promise<number> {
    const client = SeqClient.lazy({ endpoints: [machines.addressOf(1)], timeoutMs: 30_000 });
    try {
      for (let left = count; left > 0; left -= 500_000) await client.key('orders').nextRange(Math.min(left, 500_000));
    } finally {
      await client.close();
    }
    return increment();
  }

  async function expectAbove(lost: number, machine = 1): Promise<number> {
    const seq = await increment(machine);
    expect(seq, violation(`${seq} came after ${lost}`)).to.be.above(lost);
    return seq;
  }

  /** Shifts the date of seqctl, which runs in this process, and of the servers that `work` starts. */
  function atDate(shiftMs: number, work: () => Promise<unknown>): Promise<unknown> {
    const { env } = process;
    const { now } = Date;
    process.env = { ...env, ...withDateShift(shiftMs) };
    Date.now = () => now() + shiftMs;
    return work().finally(() => {
      process.env = env;
      Date.now = now;
    });
  }

  const layouts = [
    {
      name: 'a single node',
      members: [1],
      create: async (env: object) => void (await serve(env).logged('processReady')),
      start: async (env: object) => void (await serve(env).logged('started')),
      restore: async (flags: string, env: object) => {
        await machines.kill(1);
        rmSync(dataOf(1), { recursive: true });
        await machines.offline(`snapshot restore ${flags} --data ${dataOf(1)}`);
        await serve(env).logged('started');
      },
    },
    {
      name: 'three machines',
      members: [1, 2, 3],
      create: async (env: object) => {
        await machines.init([1, 2, 3]);
        cpSync(machines.path('nodes'), machines.path('first-nodes'), { recursive: true });
        await Promise.all([1, 2, 3].map((machine) => machines.start(machine, env)));
      },
      start: async (env: object) => void (await Promise.all([1, 2, 3].map((machine) => machines.start(machine, env)))),
      restore: (flags: string) => {
        // The folder remembers a restore, and would refuse the second. This one is another operator's copy.
        rmSync(machines.path('nodes'), { recursive: true });
        cpSync(machines.path('first-nodes'), machines.path('nodes'), { recursive: true });
        return machines.restore([1, 2, 3], flags);
      },
    },
  ];

  for (const { name, members, create, start, restore } of layouts)
    describe(`on ${name}`, () => {
      const expectHealthy = () =>
        eventually('the cluster is healthy', async () =>
          expect(await machines.status(members)).to.include({ health: 'healthy', alarmCount: 0 }),
        );

      it("continue above a busy counter after a return to yesterday's snapshots of the running disks", async () => {
        await create(withDateShift(-DAY_MS));
        await increment();
        copyDisks();
        const lost = await use(DAILY_COUNT);
        for (const machine of members) await returnToCopy(machine);
        await start({});
        expect(await expectAbove(lost)).to.be.within(JUMP, 1.01 * JUMP);
        await expectHealthy();
      });

      it('continue above the lost numbers after a return to the copies of stopped nodes', async () => {
        const yesterday = withDateShift(-DAY_MS);
        await create(yesterday);
        await use(100);
        await stopAll();
        for (const machine of members) cpSync(dataOf(machine), copyOf(machine), { recursive: true });
        await start(yesterday);
        const lost = await use(86_400);
        await stopAll();
        for (const machine of members) await returnToCopy(machine);
        await start({});
        await expectAbove(lost);
        await expectHealthy();
      });

      it('leave no gap after a clean stop of two minutes', async () => {
        await create(withDateShift(-115_000));
        const last = await increment();
        await stopAll();
        await start({});
        expectSeq(BigInt(await increment()), BigInt(last + 1));
      });

      it('start a second restore of one snapshot above the numbers of the first', async () => {
        const file = machines.path('first.snap');
        await create(withDateShift(-40 * MINUTE_MS));
        await increment();
        await atDate(-40 * MINUTE_MS, () => machines.seqctl(`snapshot save ${file}`));
        const flags = `${file} --bump auto --confirm ${(await machines.status(members)).clusterId}`;
        await atDate(-20 * MINUTE_MS, () => restore(flags, {}));
        const lost = await use(200 * 20 * 60);
        await restore(flags, {});
        await expectAbove(lost);
      });

      it('serve by themselves after a stop over a weekend, although the jump passes 2^31', async () => {
        await create(withDateShift(-62 * HOUR_MS));
        // At 1,000 numbers a second, a counter uses this many in a day.
        await use(JUMP);
        await stopAll();
        await start({});
        await expectAbove(2 ** 31);
        await expectHealthy();
      });
    });

  it('do not keep three machines down if the leader after a power cut is two months ahead', async () => {
    await layouts[1]!.create({});
    await machines.seqctl('cluster can-stop store-1 --wait');
    // The store that misses these raises cannot win the election.
    await machines.kill(2);
    const last = await use(100_000);
    for (const machine of [1, 3]) await machines.kill(machine);
    const [ahead] = await Promise.all([machines.start(1, withDateShift(60 * DAY_MS)), machines.start(2)]);
    await ahead.logged('leaderReady');
    await machines.start(3);
    for (const machine of [2, 3]) await expectAbove(last, machine);
    await ahead.logged('countersJumped');
  });

  it('quarantine the healthy machine that returns after two others have continued from copies', async () => {
    await layouts[1]!.create(withDateShift(-DAY_MS));
    await increment();
    copyDisks();
    for (let round = 0; round < 4; round++) await machines.seqctl('leader transfer');
    const lost = await use(DAILY_COUNT);
    await machines.kill(3);
    for (const machine of [1, 2]) await returnToCopy(machine);
    await Promise.all([1, 2].map((machine) => machines.start(machine)));
    const jumped = await expectAbove(lost);
    // The store notes the fault and exits, and its next start is quarantined.
    await (await machines.start(3)).ended();
    await expectAbove(jumped);
    const again = machines.start(3).catch(() => undefined);
    await machines.running.get(3)!.logged('quarantined');
    // The jump has lifted every counter above those of that store.
    expect((await machines.status([1, 2, 3])).next?.command).to.equal('seqctl member replace store-3');
    await machines.seqctl('member replace store-3 --yes');
    await again;
    await eventually('the cluster is healthy', async () =>
      expect(await machines.status([1, 2, 3])).to.include({ health: 'healthy' }),
    );
    await expectAbove(jumped, 3);
  });

  for (const [direction, shiftMs] of [
    ['ahead', HOUR_MS],
    ['behind', -HOUR_MS],
  ] as const)
    it(`are not assumed in twenty elections with one clock an hour ${direction}`, async () => {
      await machines.init([1, 2, 3]);
      await Promise.all(
        [1, 2, 3].map((machine) => machines.start(machine, machine === 3 ? withDateShift(shiftMs) : {})),
      );
      await increment();
      const { generation } = (await machines.status([1])).routingVersion;
      for (let round = 0; round < 20; round++) {
        const { nodes } = await machines.status([1, 2, 3]);
        const leader = Number(nodes.find(({ state }) => state === 'leader')?.name.at(-1) ?? 1);
        if (round % 4 > 0) await machines.seqctl(`leader transfer store-${(leader % 3) + 1}`);
        else {
          await machines.kill(leader);
          await machines.start(leader, leader === 3 ? withDateShift(shiftMs) : {});
          await machines.seqctl('cluster can-stop store-1 --wait');
        }
      }
      expect(await increment()).to.be.below(1_000_000);
      expect((await machines.status([1])).routingVersion.generation).to.equal(generation);
    });

  describe('beside an AllocSvr that has a process of its own', () => {
    const start = (role: 'store' | 'alloc', env = {}): ServedNode =>
      new ServedNode(['start', '--config', machines.path(`1/${role}.yaml`)], { env });

    it('let it register again after the jump, but not after another process has taken its name', async () => {
      await machines.init([1]);
      const alloc = start('alloc');
      machines.running.set(2, alloc).set(1, start('store', withDateShift(-10 * MINUTE_MS)));
      await machines.offline(`cluster create --yes --endpoints ${machines.addressOf(1)}`);
      const last = await increment();
      await machines.kill(1);
      machines.running.set(1, start('store'));
      await alloc.logged('allocRestarting');
      expect(await expectAbove(last)).to.be.above(600_000);
      expect(alloc.stderr).not.to.include('by a newer one');

      const store = new StoreClient({ endpoints: [machines.addressOf(1)], clock: systemClock, random: systemRandom });
      const { address } = (await machines.status([1])).nodes.find(({ name }) => name === 'alloc-1')!;
      const namesake = { allocId: parseAllocId('alloc-1'), incarnation: parseIncarnation(systemRandom.id128()) };
      await store
        .register({ ...namesake, address, zone: '', clusterId: '' }, { timeoutMs: 10_000 })
        .finally(() => store.close());
      expect([await alloc.ended(), alloc.stderr.includes('by a newer one')]).to.deep.equal([1, true]);
    });
  });

  describe("of a single node's running disk", () => {
    let client: SeqClient;
    let lost: bigint;

    const next = (): Promise<bigint> => eventually('the client gets a number', () => client.key('orders').next());

    beforeEach(async () => {
      const yesterday = withDateShift(-DAY_MS);
      await layouts[0]!.create(yesterday);
      client = SeqClient.lazy({ endpoints: [`127.0.0.1:${machines.port}`] });
      await next();
      copyDisks();
      await client.key('orders').advance(300_000n);
      // Restart the node, so that the client also sees an epoch that the copy lacks.
      await stopAll();
      await serve(yesterday).logged('processReady');
      lost = await next();
    });
    afterEach(() => client.close());

    it('let a running writer and reader continue, and the node grow to three machines', async () => {
      const ranges = client.key('orders').follow(lost)[Symbol.asyncIterator]();
      const range = ranges.next();
      await returnToCopy();
      await serve().logged('countersJumped');
      const seq = await next();
      expect(Number(seq), violation(`${seq} came after ${lost}`)).to.be.above(JUMP);
      expect(Number((await range).value!.upTo)).to.be.above(JUMP);
      await client.close();
      await machines.running.get(1)!.stop();
      await machines.init([1], '--adopt', (await findIdentity(join(dataOf(1), 'store-1')))!.clusterId);
      await machines.start(1);
      for (const machine of [2, 3]) await machines.add(machine);
      await machines.seqctl('cluster status');
      await expectAbove(Number(seq), 3);
      await machines.kill(1);
      expect(await serve().ended()).to.equal(5);
    });

    for (const [date, shiftMs] of [
      ['the time of the copy', -DAY_MS],
      ['1970', -Date.now()],
    ] as const)
      it(`continue above the lost numbers once the clock is set, after a boot with ${date}`, async () => {
        await returnToCopy();
        const clockSet = machines.path('clock-set');
        await serve(withDateShift(shiftMs, clockSet)).logged('processReady');
        writeFileSync(clockSet, '');
        expect(await expectAbove(Number(lost))).to.be.within(JUMP, 1.01 * JUMP);
      });

    for (const cause of ['a kill', 'a power cut'])
      it(`jump exactly once if ${cause} ends the start at any of its syncs`, async function () {
        const why = whyNoShim();
        if (why !== undefined) skip(this, why);
        const folder = machines.path('.');
        const disk = new FaultyDisk({ library: buildShim(folder), folder, dataDir: dataOf(1) });
        const jumpedAtSecondStart = new Set<boolean>();
        for (let after = 0, hasJumped = false; !hasJumped; after++) {
          await returnToCopy();
          disk.noteAllSynced();
          disk.failSync({ after, once: false });
          const interrupted = serve(disk.env);
          await interrupted.ended();
          hasJumped = interrupted.stderr.includes('countersJumped');
          if (cause === 'a power cut') disk.losePower(new SeededRandom(after));
          const node = serve();
          const seq = await increment();
          expect(seq, violation(`a number was repeated after sync ${after}`)).to.be.above(JUMP);
          expect(seq).to.be.below(2 * JUMP);
          jumpedAtSecondStart.add(node.stderr.includes('countersJumped'));
        }
        disk.close();
        expect([...jumpedAtSecondStart]).to.deep.equal([true, false]);
      });

    it('repeat numbers with SEQSVR_JUMP_RATE=0', async () => {
      await returnToCopy();
      serve({ SEQSVR_JUMP_RATE: '0' });
      expect(await increment()).to.be.below(Number(lost));
    });
  });
});
