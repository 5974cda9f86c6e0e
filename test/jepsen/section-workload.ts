import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { messageOf } from '../../src/base/errors.ts';
import { findStaleRead } from '../harness/history/routing-reads.ts';
import { checkSection } from '../harness/history/section-record.ts';
import { SeededRandom } from '../harness/seeded-random.ts';
import { pause, until } from '../harness/until.ts';
import { type Change, type Ownership, SectionCalls } from './section-calls.ts';
import { SectionOwner } from './section-owner.ts';
import type { Findings, Workload, WorkloadCounts } from './workload.ts';
import { LEASE_MS, RAISE_BY, type World } from './world.ts';

/** Few sections get all calls, so that the calls of one section overlap. */
const SECTION_COUNT = 4;
const WRITERS_PER_STORE = 2;
/** The longest pause of a worker between two calls. */
const PACE_MAX_MS = 60;
/** Each change of unknown outcome can double the work of the search, so its writer then rests. */
const REST_AFTER_UNKNOWN_MS = 500;
const RENEW_EVERY_MS = 300;
/** One owner renews for this long, and then is silent for as long, so that the arbiter takes its sections. */
const SILENCE_MS = 2 * LEASE_MS;
/** The shares of changes that are releases, and that use the section's previous epoch. */
const RELEASE_SHARE = 0.15;
const FORMER_EPOCH_SHARE = 0.1;
/** A raise or release chooses its number up to this far from the range that was read, so some are too low or high. */
const STEP_MAX = 1_000;
const FLOW_LIMIT_MS = 60_000;

/**
 * Raises, releases and reads sections in place of two AllocSvrs, while the real arbiter grants them. Checks that each
 * section's history is linearizable, and that no confirmed read returns an outdated routing version.
 */
export class SectionWorkload implements Workload {
  readonly #world: World;
  readonly #random: SeededRandom;
  readonly #calls = new SectionCalls(SECTION_COUNT);
  readonly #owners: readonly [steady: SectionOwner, unsteady: SectionOwner];
  /** The newest read of each section, and the last read of the epoch before that. */
  readonly #known = new Map<number, { readonly current: Ownership; readonly former: Ownership }>();
  /** A leader lets equal releases share one log entry, and then reports success to both callers. */
  readonly #sentReleases = new Set<string>();
  readonly #workers: Promise<void>[] = [];
  readonly #workerErrors: string[] = [];
  #isStopping = false;

  constructor(world: World, seed: number) {
    this.#world = world;
    this.#random = new SeededRandom(seed);
    const endpoints = world.stores.map((name) => world.cluster.addressOf(name));
    this.#owners = [new SectionOwner('steady', endpoints), new SectionOwner('unsteady', endpoints)];
  }

  nowNs(): number {
    return this.#calls.nowNs();
  }

  async start(): Promise<void> {
    await Promise.all(this.#owners.map((owner) => owner.register()));
    for (const owner of this.#owners)
      this.#repeat(async () => {
        if (!this.#isSilent(owner)) await owner.renew();
        await pause(RENEW_EVERY_MS);
      });
    for (const at of this.#world.stores.keys()) this.#startWorkersOfStore(at);
    await this.#untilEveryKindGrows('before the first fault');
  }

  async finish(): Promise<void> {
    await this.#untilEveryKindGrows('after healing');
    await this.stop();
    // This read reveals lost changes, and every grant that may have caused a refusal.
    const { cluster } = this.#world;
    await until('the leader lists the sections', FLOW_LIMIT_MS, async () =>
      this.#calls.listSections(cluster.addressOf(await cluster.leader())),
    );
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#workers);
  }

  check(): Findings {
    const [violations, invalid] = [[] as string[], [...this.#workerErrors]];
    for (const [section, recorded] of this.#calls.histories.entries()) {
      const { calls, verdict } = checkSection(recorded, BigInt(RAISE_BY));
      if (verdict.type === 'illegal')
        violations.push(`section ${section} is not linearizable: stuck at ${jsonOf(calls[verdict.stuckAt])}`);
      if (verdict.type === 'unknown') invalid.push(`the search of section ${section} took ${verdict.why}`);
    }
    const found = findStaleRead(this.#calls.routingReads);
    if (found !== undefined) violations.push(`a confirmed read returned an outdated routing version: ${jsonOf(found)}`);
    return { violations, invalid };
  }

  counts(): WorkloadCounts {
    const changes = this.#calls.histories.flat().filter(({ input }) => input.type !== 'read');
    const operations = changes.length + this.#calls.routingReads.length;
    const unknown = changes.filter(({ output }) => output === undefined).length;
    return { operations, answered: operations - unknown, unknown, details: this.#countsByKind() };
  }

  save(out: string): void {
    const write = (name: string, calls: readonly object[]): void =>
      writeFileSync(join(out, `${name}.jsonl`), calls.map((call) => `${jsonOf(call)}\n`).join(''));
    for (const [section, calls] of this.#calls.histories.entries()) write(`section-${section}`, calls);
    write('routing', this.#calls.routingReads);
  }

  async close(): Promise<void> {
    await this.stop();
    this.#calls.close();
    for (const owner of this.#owners) owner.close();
  }

  /**
   * Each store has its own worker for each kind of call. A paused store therefore holds a call of every kind when it
   * wakes, and does not delay the calls to the others.
   */
  #startWorkersOfStore(at: number): void {
    const [calls, random] = [this.#calls, this.#random];
    const kinds: readonly ((address: string) => Promise<void>)[] = [
      async (address) => this.#learn(await calls.listSections(address)),
      async (address) => this.#learn(await calls.load(address, random.pick(this.#owners).caller)),
      (address) => calls.getRoute(address, { strict: true }),
      (address) => calls.getRoute(address, { strict: false }),
      ...Array.from({ length: WRITERS_PER_STORE }, () => (address: string) => this.#change(address)),
    ];
    for (const call of kinds)
      this.#repeat(async () => {
        // A membership change replaces stores.
        const { cluster, stores } = this.#world;
        await call(cluster.addressOf(stores[at % stores.length]!));
        await pause(random.below(PACE_MAX_MS));
      });
  }

  #repeat(step: () => Promise<void>): void {
    const work = async (): Promise<void> => {
      while (!this.#isStopping) await step();
    };
    this.#workers.push(
      work().catch((error: unknown) => void this.#workerErrors.push(`a worker failed: ${messageOf(error)}`)),
    );
  }

  #learn(owned: readonly Ownership[] = []): void {
    for (const read of owned) {
      const { current, former } = this.#known.get(read.section) ?? { current: read, former: read };
      if (read.record.epoch < current.record.epoch) continue;
      this.#known.set(read.section, {
        current: read,
        former: read.record.epoch > current.record.epoch ? current : former,
      });
    }
  }

  async #change(address: string): Promise<void> {
    const random = this.#random;
    const known = this.#known.get(random.below(SECTION_COUNT));
    if (known === undefined) return;
    const ownership = random.chance(FORMER_EPOCH_SHARE) ? known.former : known.current;
    const owner = this.#owners.find(({ caller }) => caller.allocId === ownership.allocId)!;
    // A silent owner keeps its sections and raises them, so that its raises race with the takeover.
    const release = !this.#isSilent(owner) && random.chance(RELEASE_SHARE) ? this.#newRelease(ownership) : undefined;
    const { epoch, maxSeq } = ownership.record;
    const change = release ?? { type: 'raise', epoch, to: maxSeq + BigInt(random.below(2 * STEP_MAX) - STEP_MAX / 2) };
    const isKnown = await this.#calls.change(address, { ...owner.caller, section: ownership.section }, change);
    if (!isKnown) await pause(REST_AFTER_UNKNOWN_MS);
  }

  /** Returns undefined if it has drawn a release that was sent before. */
  #newRelease({ section, record: { epoch, base, maxSeq } }: Ownership): Change | undefined {
    const trueMax = base + BigInt(this.#random.below(Number(maxSeq - base) + STEP_MAX));
    const key = `${section} ${epoch} ${trueMax}`;
    if (this.#sentReleases.has(key)) return undefined;
    this.#sentReleases.add(key);
    return { type: 'release', epoch, trueMax };
  }

  #isSilent(owner: SectionOwner): boolean {
    return owner === this.#owners[1] && Math.floor(this.nowNs() / 1e6 / SILENCE_MS) % 2 === 1;
  }

  /** A run proves nothing about a kind of call that never succeeds. */
  async #untilEveryKindGrows(when: string): Promise<void> {
    for (const [kind, count] of Object.entries(this.#countsByKind()))
      await until(`there are ${kind} ${when}`, FLOW_LIMIT_MS, () => this.#countsByKind()[kind]! > count || undefined);
  }

  #countsByKind(): Record<string, number> {
    const { histories, routingReads } = this.#calls;
    const answers = (type: string): number => histories.flat().filter(({ output }) => output?.type === type).length;
    const reads = (method: string): number =>
      routingReads.filter((read) => read.isConfirmed && read.method === method).length;
    return {
      raises: answers('raised'),
      releases: answers('done'),
      refusals: answers('refused'),
      grants: [...this.#known.values()].reduce((sum, { current }) => sum + current.record.epoch, 0),
      'reads by ListSections': reads('ListSections'),
      'reads by Load': reads('Load'),
      'reads by a strict GetRoute': reads('GetRoute'),
    };
  }
}

function jsonOf(value: unknown): string {
  return JSON.stringify(value, (_key, item: unknown) => (typeof item === 'bigint' ? String(item) : item));
}
