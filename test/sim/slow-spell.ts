import { sleep } from '../../src/base/clock.ts';
import { refusalOf, SeqError } from '../../src/base/errors.ts';
import type { SeqClient } from '../../src/client/client.ts';
import type { SimCluster } from './cluster.ts';
import type { SlowOptions } from './options.ts';
import { SimProcess } from './process.ts';
import type { StoreHost } from './store-host.ts';

/** The limits that GUARANTEES.md states. */
const RESUME_LIMIT_MS = 20_000;
const EXACT_STOP_SYNC_MAX_MS = 400;
/** How long the service is watched before and after the incident. */
const STEADY_MS = 10_000;
const RAISE_LIMIT_MS = 10_000;
const CALL_EVERY_MS = 250;
const JITTER_EVERY_MS = 200;
/** A duration that is longer than any run. */
const FOREVER_MS = 600_000;
/** A retried call may skip a few numbers. A counter that was not handed off skips a window. */
const SKIPPED_MAX = 100n;

interface Runner {
  /** Runs the world for `forMs`, or until `isDone` or a violation. */
  go(forMs: number, isDone?: () => boolean): Promise<void>;
  reportStuck(why: string): void;
}

/**
 * Makes disks and links slow, and requires progress WHILE they stay slow: calls within their windows succeed, raises
 * complete, and the service resumes in time after one incident.
 */
export class SlowSpell {
  readonly #cluster: SimCluster;
  readonly #options: SlowOptions;
  readonly #runner: Runner;
  readonly #process: SimProcess;
  readonly #client: SeqClient;
  /** One uid in each section that no other client calls, with its last number. */
  readonly #lastSeqs = new Map<bigint, bigint>();
  #mayJump = false;
  #isOver = false;

  constructor(cluster: SimCluster, options: SlowOptions, runner: Runner) {
    this.#cluster = cluster;
    this.#options = options;
    this.#runner = runner;
    this.#process = new SimProcess({
      name: 'probe',
      host: 'probe',
      world: cluster.world,
      machine: cluster.newMachine(),
    });
    this.#client = cluster.newClient(this.#process);
  }

  async play(): Promise<void> {
    const { incident, disks } = this.#options;
    await this.#within(RESUME_LIMIT_MS, 'the first numbers', () => this.#untilServed());
    this.#slowDown();
    this.#cluster.reached(`slow.${disks}`);
    if (this.#options.isSteadyFirst) await this.#requireSteadyService();
    // In half of the runs, the incident interrupts a write.
    if (this.#process.random.chance(0.5)) {
      this.#raise().catch((error: unknown) => this.#cluster.onBug('probe', error));
      await this.#runner.go(CALL_EVERY_MS + this.#process.random.below(this.#options.syncMs));
    }
    await this.#runner.go(RESUME_LIMIT_MS, () => this.#cluster.leader !== undefined);
    if (this.#isOver) return;
    await this.#within(RESUME_LIMIT_MS, `service after ${incident}`, async () => {
      await this.#causeIncident();
      await this.#untilServed();
    });
    this.#cluster.reached(`slow.${incident}`);
    await this.#requireSteadyService();
    this.#isOver = true;
  }

  get #leader(): StoreHost {
    const { founders, leader } = this.#cluster;
    return founders.find(({ node }) => node === leader) ?? founders[0]!;
  }

  get #uids(): bigint[] {
    const { sectionCount, uidsPerSection } = this.#cluster.options;
    return Array.from({ length: sectionCount }, (_, section) => BigInt(section * uidsPerSection + 1));
  }

  #slowDown(): void {
    const { founders, allocs, net, world } = this.#cluster;
    const { disks, syncMs, jitterMs, links, linkMs } = this.#options;
    const { random } = this.#process;
    const followers = founders.filter((host) => host !== this.#leader);
    const slow = { all: founders, leader: [this.#leader], follower: followers.slice(0, 1), followers }[disks];
    const setPace = (): void => {
      if (this.#isOver) return;
      for (const { disk } of slow) disk.pace = { minMs: syncMs - random.below(jitterMs + 1), meanMs: 0.5 };
      world.after(JITTER_EVERY_MS, 'disk pace', setPace);
    };
    setPace();
    const names = [...founders, ...allocs].map(({ name }) => name);
    for (const one of links === 'all' ? names : [random.pick(names)]) {
      for (const other of names) {
        net.slow(one, other, { byMs: linkMs, forMs: FOREVER_MS });
        net.slow(other, one, { byMs: linkMs, forMs: FOREVER_MS });
      }
    }
  }

  async #causeIncident(): Promise<void> {
    const cluster = this.#cluster;
    const { incident, syncMs } = this.#options;
    const leader = this.#leader;
    const alloc = this.#process.random.pick(cluster.allocs);
    switch (incident) {
      case 'leaderRestart':
        return leader.kill();
      case 'leaderLoss':
        // The leader's machine drops connections instead of refusing them.
        for (const { name } of [...cluster.founders, ...cluster.allocs]) cluster.net.cut(leader.name, name);
        return void cluster.down(leader, FOREVER_MS, () => leader.kill());
      case 'leaderDiskHang':
        leader.disk.hungUntilMs = cluster.world.nowMs + RESUME_LIMIT_MS + STEADY_MS + RAISE_LIMIT_MS;
        return this.#raise();
      case 'transfer': {
        const outcome = await leader.node?.transferLeader(undefined).catch(refusalOf);
        if (outcome instanceof SeqError) this.#fail(`the transfer failed: ${outcome.message}`);
        return;
      }
      case 'allocCrash':
        this.#mayJump = true;
        return alloc.kill();
      case 'allocStop':
        this.#mayJump = syncMs > EXACT_STOP_SYNC_MAX_MS;
        cluster.down(alloc, FOREVER_MS, () => alloc.drain());
        while (alloc.isUp) await (this.#mayJump ? this.#pause() : this.#requireNumbers());
    }
  }

  /** Every call within a window must succeed, while one raise follows another. */
  async #requireSteadyService(): Promise<void> {
    const { world } = this.#cluster;
    const untilMs = world.nowMs + STEADY_MS;
    const repeat = async (step: () => Promise<void>): Promise<void> => {
      while (world.nowMs < untilMs) await step();
    };
    await this.#within(STEADY_MS + RAISE_LIMIT_MS, 'a raise', () =>
      Promise.all([repeat(() => this.#requireNumbers()), repeat(() => this.#raise())]),
    );
  }

  async #requireNumbers(): Promise<void> {
    for (const error of await Promise.all(this.#uids.map((uid) => this.#next(uid, { strict: false }))))
      if (error !== undefined) this.#fail(`a call within its window failed: ${error.message}`);
    await this.#pause();
  }

  /** The calls are STRICT, so that the last lease of a former leader does not count as service. */
  async #untilServed(): Promise<void> {
    await Promise.all(
      this.#uids.map(async (uid) => {
        while ((await this.#next(uid, { strict: true })) !== undefined) await this.#pause();
      }),
    );
  }

  async #next(uid: bigint, options: { readonly strict: boolean }): Promise<SeqError | undefined> {
    const seq = await this.#client.next(uid, options).catch(refusalOf);
    if (seq instanceof SeqError) return seq;
    const last = this.#lastSeqs.get(uid) ?? seq;
    if (!this.#mayJump && seq > last + SKIPPED_MAX) this.#fail(`uid ${uid} jumped from ${last} to ${seq}`);
    this.#lastSeqs.set(uid, seq);
    return undefined;
  }

  /** Advances a counter beyond the committed ceiling of its section. */
  async #raise(): Promise<void> {
    const { founders, options } = this.#cluster;
    const section = this.#process.random.below(options.sectionCount);
    const uid = section * options.uidsPerSection + 2;
    const to = BigInt(1 + Math.max(...founders.map(({ node }) => Number(node?.state.sections[section]?.maxSeq ?? 0))));
    do await this.#pause();
    while ((await this.#client.advance(uid, to).catch(refusalOf)) instanceof SeqError);
  }

  #pause(): Promise<void> {
    return sleep(this.#process.clock, CALL_EVERY_MS);
  }

  async #within(limitMs: number, what: string, work: () => Promise<unknown>): Promise<void> {
    if (this.#isOver) return;
    let isDone = false;
    this.#process.clock.after(0, () => {
      work().then(
        () => (isDone = true),
        (error: unknown) => this.#cluster.onBug('probe', error),
      );
    });
    await this.#runner.go(limitMs, () => isDone);
    if (!isDone) this.#fail(`waited ${limitMs} ms in vain for ${what}`);
  }

  #fail(why: string): void {
    const { syncMs, disks } = this.#options;
    if (!this.#isOver) this.#runner.reportStuck(`with syncs of ${syncMs} ms (${disks}), ${why}`);
    this.#isOver = true;
  }
}
