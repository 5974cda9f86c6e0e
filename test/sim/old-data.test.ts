import { expect } from 'chai';
import { messageOf, refusalOf } from '../../src/base/errors.ts';
import { atOnce } from '../../src/base/slices.ts';
import type { SeededRandom } from '../harness/seeded-random.ts';
import { violation } from '../harness/violation.ts';
import { Recorder } from './client-host.ts';
import type { Deployment } from './mistakes/deployment.ts';
import { KEYS, Production, SERVICE_LIMIT_MS } from './mistakes/production.ts';
import { Site } from './mistakes/site.ts';
import { CALM } from './net.ts';
import { OnlineCheck } from './online-check.ts';
import { drawMistakeOptions } from './options.ts';
import type { StoreHost } from './store-host.ts';

const SEEDS = 3;
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
/** What each counter uses in an hour. That is far more than a window, and less than the default jump rate. */
const HOURLY_COUNT = 5_000;
const RUN_LIMIT_MS = HOUR_MS;

/** A set of stores whose disks are copied and put back. Every number is checked against all earlier ones. */
class OldDataRun {
  readonly site: Site;
  readonly random: SeededRandom;
  readonly production: Production;
  readonly violations: string[] = [];
  /** The types of all events of the servers. */
  readonly events: string[] = [];

  constructor(seed: number, storeCount: number) {
    const timing = { leaseMs: 2_600, renewEveryMs: 500, heartbeatMs: 100, electionMinMs: 500 };
    const size = { storeCount, allocCount: 2, clientCount: 1, callsPerSecond: 1, raiseBy: 10 };
    const report = (kind: string, why: string): void => void this.violations.push(`${kind}: ${why}`);
    this.site = new Site(drawMistakeOptions(seed, { ...timing, ...size, net: CALM, faults: [] }), {
      report,
      reached: () => undefined,
      log: (_name, event) => void this.events.push((event as { type: string }).type),
    });
    this.random = this.site.world.fork();
    const check = new OnlineCheck({ report, holdsOrder: () => true });
    this.production = new Production(this.site, new Recorder(this.site.world, (operation) => check.check(operation)));
  }

  get set(): Deployment {
    return this.production.home.deployment;
  }

  get jumpCount(): number {
    return this.events.filter((type) => type === 'countersJumped').length;
  }

  /** Takes numbers through a new caller, which has no floors that could hide a repeat. */
  async take(count = 1): Promise<void> {
    const { production, site } = this;
    const caller = production.startCaller(this.random, { set: production.home, isPinned: true });
    const endMs = site.world.nowMs + SERVICE_LIMIT_MS;
    for (const counter of [...production.home.uids, ...KEYS])
      while ((await caller.next(counter, count)) !== undefined) {
        if (site.world.nowMs > endMs) throw new Error(`no number for ${counter}: ${caller.lastError?.message}`);
        await site.sleep(200);
      }
    production.stopCallers((each) => each === caller);
  }

  /** Steps the stores' dates, which stands for time in which nothing else happens. */
  pass(byMs: number): void {
    for (const { machine } of this.set.stores) machine.jump(byMs);
  }

  /** An hour of traffic. */
  async work(): Promise<void> {
    await this.take(HOURLY_COUNT);
    this.pass(HOUR_MS);
    await this.site.sleep(2_000);
  }

  /** Kills the leader, and starts it again once another store serves. */
  async elect(): Promise<void> {
    const { set, site, random } = this;
    await site.until(SERVICE_LIMIT_MS, () => set.leader !== undefined);
    const leader = set.stores.filter(({ node }) => node === set.leader);
    set.stop(leader);
    await site.until(SERVICE_LIMIT_MS, () => set.leader !== undefined);
    set.start(random, leader);
    await site.sleep(4_000);
  }

  returnTo(copies: ReadonlyMap<StoreHost, unknown>): void {
    this.set.stop([...copies.keys()]);
    for (const [{ disk }, copy] of copies) disk.restore(copy);
    this.set.start(this.random, [...copies.keys()]);
  }
}

async function forEachSeed(
  story: (run: OldDataRun, seed: number) => Promise<void>,
  { count = SEEDS, storeCount = 3 } = {},
): Promise<void> {
  for (let seed = 1; seed <= count; seed++) {
    const run = new OldDataRun(seed, storeCount);
    let isOver = false;
    const ended = (async () => {
      await run.production.addSet(run.random);
      await run.take();
      // The dates of the machines differ by minutes, so every store must be in service before an election.
      await run.site.sleep(2_000);
      await story(run, seed);
    })()
      .catch((error: unknown) => error)
      .finally(() => (isOver = true));
    await run.site.world.run(RUN_LIMIT_MS, () => isOver);
    expect(run.violations, violation(`seed ${seed}`)).to.deep.equal([]);
    expect(isOver, `seed ${seed} ends`).to.equal(true);
    const error = await ended;
    if (error !== undefined) throw new Error(`seed ${seed}: ${messageOf(error)}`, { cause: error });
  }
}

describe('simulated stores with old data', function () {
  // The CI gate runs these tests on spare CPU only, so they rely on the job's time limit instead of a timeout.
  this.timeout(0);

  // Checks rule 43.
  it('repeat no number if every disk returns to a copy of another age', async () => {
    let quarantineCount = 0;
    await forEachSeed(
      async (run) => {
        const copies = new Map<StoreHost, unknown>();
        for (const store of run.set.stores) {
          copies.set(store, store.disk.copy());
          await run.work();
          if (run.random.chance(0.5)) await run.elect();
        }
        if (run.random.chance(0.5)) await run.set.drain();
        run.returnTo(copies);
        run.set.start(run.random, run.set.allocs);
        await run.take();
        await run.site.sleep(10_000);
        await run.take();
        const running = run.set.stores.flatMap(({ node }) => node ?? []);
        expect(new Set(running.map(({ state }) => state.version.generation)).size).to.equal(1);
        expect(run.jumpCount).to.equal(1);
        quarantineCount += 3 - running.length;
      },
      { count: 3 * SEEDS },
    );
    expect(quarantineCount, 'the newest copy came too late in some run').to.be.above(0);
  });

  // Checks rule 45 and rule 48.
  for (const absence of ['stopped', 'cut off'] as const)
    it(`keep the jump of a restored majority when its healthy peer, which was ${absence}, returns`, () =>
      forEachSeed(async (run) => {
        const { set, site, random } = run;
        const [healthy, ...restored] = set.stores as [StoreHost, ...StoreHost[]];
        const copies = new Map(restored.map((store) => [store, store.disk.copy()]));
        // The peer has a higher term and a longer log than any that the copies reach by counting.
        for (let round = 0; round < 4; round++) await run.elect();
        await run.work();
        if (absence === 'stopped') set.stop([healthy]);
        for (const { name } of set.hosts) {
          site.net.cut(healthy.name, name);
          site.net.cut(name, healthy.name);
        }
        healthy.disk.injuries.push('its peers have returned to old copies');
        run.returnTo(copies);
        await site.until(SERVICE_LIMIT_MS, () => run.jumpCount > 0);
        await run.take();
        site.net.healAll();
        set.start(random, [healthy]);
        await site.sleep(10_000);
        await run.take();
        expect(set.stores.map(({ disk }) => disk.quarantine !== undefined)).to.deep.equal([true, false, false]);
        expect(Number(healthy.disk.quarantine!.highestCeiling)).to.be.above(HOURLY_COUNT);
        expect(run.jumpCount).to.equal(1);
      }));

  // Checks rule 45.
  it('quarantine themselves instead of installing a snapshot from before their jump', () =>
    forEachSeed(
      async (run) => {
        const { set, site, random } = run;
        const { data } = atOnce(set.leader!.copyState());
        set.stop(set.stores);
        run.pass(HOUR_MS);
        set.start(random, set.stores);
        await run.take();
        await site.sleep(5_000);
        const { transport, raft } = set.leader!;
        const follower = set.stores.find(({ node }) => node !== set.leader)!;
        follower.disk.injuries.push('its leader has continued from an old copy');
        const snapshot = { index: raft.log.lastIndex + 100, term: raft.term, confState: raft.confState, data };
        transport.send({ type: 'snapshot', from: raft.id, to: follower.nodeId, term: raft.term, snapshot });
        await site.sleep(1_000);
        expect(follower.disk.quarantine?.reason).to.include("the leader's state is of generation");
      },
      { count: 1 },
    ));

  // Checks rule 44.
  it('do not jump in twenty elections if one clock is an hour ahead or behind', () =>
    forEachSeed(async (run, seed) => {
      const wrong = run.random.pick(run.set.stores);
      wrong.machine.jump(seed % 2 === 0 ? HOUR_MS : -HOUR_MS);
      const leaders = new Set<string>();
      for (let round = 0; round < 20; round++) {
        await run.elect();
        leaders.add(run.set.stores.find(({ node }) => node?.isLeading)!.name);
      }
      await run.take();
      expect([run.jumpCount, leaders.has(wrong.name)]).to.deep.equal([0, true]);
    }));

  // Checks rule 43.
  it('keep the order of numbers if all stores restart with a wrong date while the owners hold leases', () =>
    forEachSeed(async (run) => {
      const { set, site, production, random } = run;
      // These owners keep serving for the rest of their leases.
      production.startCaller(random, { set: production.home, isPinned: true });
      set.stop(set.stores);
      run.pass(DAY_MS);
      set.start(random, set.stores);
      await site.until(SERVICE_LIMIT_MS, () => run.jumpCount > 0);
      expect(set.allocs.filter(({ node, machine }) => node?.isServingAt(machine.now()))).to.deep.equal([]);
      await run.take();
    }));

  // Checks rule 44.
  it('jump after a loss of the quorum for four minutes, but not for one', () =>
    forEachSeed(
      async (run) => {
        const { set, site, random } = run;
        for (const { machine } of set.stores) machine.jump(set.stores[0]!.machine.wallMs - machine.wallMs);
        for (const [minutes, jumpCount] of [
          [1, 0],
          [4, 1],
        ] as const) {
          await site.sleep(30_000);
          set.stop(set.stores.slice(1));
          await site.sleep(minutes * 60_000);
          set.start(random, set.stores.slice(1));
          await run.take();
          expect(run.jumpCount).to.equal(jumpCount);
        }
      },
      { count: 1 },
    ));

  // Checks rule 43.
  it('serve by themselves after a cold start at which the leader is two months ahead', () =>
    forEachSeed(async (run) => {
      const { set, site, random } = run;
      const [wrong, behind, late] = set.stores as [StoreHost, StoreHost, StoreHost];
      // The store that misses these raises cannot win the election.
      set.stop([behind]);
      await run.take(HOURLY_COUNT);
      set.stop();
      wrong.machine.jump(60 * DAY_MS);
      set.start(random, [wrong, behind, ...set.allocs]);
      await run.take();
      expect([set.leader === wrong.node, set.leader!.state.age!.liftedBy > 2n ** 31n]).to.deep.equal([true, true]);
      set.start(random, [late]);
      await site.sleep(10_000);
      await run.elect();
      await run.take();
      expect([run.jumpCount, set.stores.some(({ disk }) => disk.quarantine)]).to.deep.equal([1, false]);
    }));
});

describe('a simulated single store whose clock is set after its start', function () {
  this.timeout(0);
  const alone = { storeCount: 1 };

  /** Starts the store with its date at `wallMs`, and sets the clock once it has led for `afterMs`. */
  async function bootAt({ set, site, random }: OldDataRun, wallMs: number, afterMs: number): Promise<void> {
    const { machine } = set.stores[0]!;
    const behindMs = machine.wallMs - wallMs;
    machine.jump(-behindMs);
    set.start(random);
    await site.until(SERVICE_LIMIT_MS, () => set.isReady);
    await site.sleep(afterMs);
    machine.jump(behindMs);
  }

  // Checks rule 47.
  for (const date of ['the time of its copy', '1970'])
    it(`repeats no number after the step, if it has booted with ${date}`, () =>
      forEachSeed(async (run, seed) => {
        const { set, site } = run;
        const { disk, machine } = set.stores[0]!;
        const [copy, copiedAtMs] = [disk.copy(), machine.wallMs];
        await run.work();
        set.stop();
        disk.restore(copy);
        // The hour of traffic has stepped the clock too.
        const earlierJumpCount = run.jumpCount;
        await bootAt(run, date === '1970' ? 0 : copiedAtMs, seed * 20_000);
        expect(await set.leader!.confirmLeadership().catch(refusalOf)).to.include({ code: 'NOT_LEADER' });
        // The AllocSvrs are on other machines, so they serve until their leases end.
        await site.until(SERVICE_LIMIT_MS, () => run.jumpCount > earlierJumpCount);
        expect(set.allocs.filter(({ node, machine: own }) => node?.isServingAt(own.now()))).to.deep.equal([]);
        await run.take();
        const { raft, state } = set.leader!;
        expect(raft.term).to.be.at.least(Math.floor((copiedAtMs + HOUR_MS) / 1000));
        expect(Number(state.age!.liftedBy)).to.be.within(HOUR_MS, 1.05 * HOUR_MS);
      }, alone));

  // Checks rule 47.
  it('does not jump after short stops, if it always boots in 1970 and runs for minutes until the step', () =>
    forEachSeed(
      async (run) => {
        for (const afterMs of [5_000, 4 * 60_000, 5_000]) {
          run.set.stop();
          await run.site.sleep(30_000);
          await bootAt(run, 0, afterMs);
          await run.site.sleep(10_000);
          await run.take();
        }
        expect(run.jumpCount).to.equal(0);
      },
      { ...alone, count: 1 },
    ));
});
