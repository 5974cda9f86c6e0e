import type { AnyOperation } from '../../../src/verify/history.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';
import { Recorder } from '../client-host.ts';
import { type Fault, isMistake } from '../fault-kinds.ts';
import { OnlineCheck } from '../online-check.ts';
import type { SimOptions } from '../options.ts';
import type { Violation, ViolationKind } from '../oracles.ts';
import type { SimResult } from '../run.ts';
import { TimeStandsStill } from '../world.ts';
import { MISTAKE_STEPS, REHEARSAL_BUMP } from './mistakes.ts';
import { Production } from './production.ts';
import { Site } from './site.ts';

/** Every step has a limit of its own, so only a call that never ends reaches this one. */
const RUN_LIMIT_MS = 3_600_000;

/**
 * A run of mistakes: several sets serve callers while servers crash, and an operator makes one mistake after another.
 * No caller may get a repeated or lower number, and after each repair every caller must be served again.
 */
export class MistakeRun {
  readonly #schedule: readonly Fault[];
  readonly #site: Site;
  readonly #recorder: Recorder;
  readonly #production: Production;
  readonly #online: OnlineCheck;
  readonly #violations: Violation[] = [];
  readonly #situations = new Map<string, number>();
  /** The current step, for reports. */
  #step = 'setup';
  #isOver = false;

  constructor(options: SimOptions, schedule: readonly Fault[], onLine: ((line: string) => void) | undefined) {
    const report = (kind: ViolationKind, why: string): void => this.#report(kind, why);
    this.#schedule = schedule;
    this.#site = new Site(options, {
      report,
      reached: (name) => this.#situations.set(name, (this.#situations.get(name) ?? 0) + 1),
      log: (name, event) =>
        onLine?.(`${this.#site.world.nowMs.toFixed(1)} ${name} ${JSON.stringify(event, withBigints)}`),
    });
    this.#online = new OnlineCheck({ report, holdsOrder: () => true });
    this.#recorder = new Recorder(this.#site.world, (operation) => this.#check(operation));
    this.#production = new Production(this.#site, this.#recorder);
  }

  async play(): Promise<void> {
    const site = this.#site;
    this.#operate().then(
      () => (this.#isOver = true),
      (error: unknown) => site.onBug('desk', error),
    );
    try {
      await site.world.run(RUN_LIMIT_MS, () => this.#isOver);
    } catch (error) {
      if (!(error instanceof TimeStandsStill)) throw error;
      this.#report('stuck', error.message);
    }
    if (!this.#isOver && this.#violations.length === 0)
      this.#report('stuck', `the run did not end within ${RUN_LIMIT_MS} ms`);
  }

  result(): SimResult {
    const { world, options } = this.#site;
    const { operations } = this.#recorder;
    return {
      options,
      schedule: this.#schedule,
      violations: this.#violations,
      hash: world.hash,
      simulatedMs: world.nowMs,
      eventCount: world.eventCount,
      operationCount: operations.length,
      answeredCount: operations.filter(({ outcome }) => outcome.type === 'numbers').length,
      situations: this.#situations,
      recent: world.recent.map(({ atMs, kind }) => `${atMs.toFixed(3)} ${kind}`),
      operations,
      readerLagMs: 0,
    };
  }

  async #operate(): Promise<void> {
    const [site, production] = [this.#site, this.#production];
    const setup = site.world.fork();
    while (production.sets.length < (site.options.mistakes?.setCount ?? 1)) {
      await production.takeFirstNumbers(await production.addSet(setup), setup);
      for (const set of production.sets) await production.backUp(set);
    }
    await production.requireService(setup);
    for (const fault of this.#schedule)
      if (!isMistake(fault.kind)) site.world.after(fault.atMs, 'fault', () => this.#crash(fault));
    for (const { kind, dice } of this.#schedule) {
      if (!isMistake(kind) || this.#violations.length > 0) continue;
      const random = new SeededRandom(dice);
      const set = random.pick(production.sets);
      this.#step = `${kind} of ${set.name}`;
      site.log('desk', { type: 'mistake', kind, set: set.name });
      site.reached(`mistake.${kind}`);
      await MISTAKE_STEPS[kind]({ site, production, random, set });
      await production.requireService(random);
    }
  }

  /** Ends one server of production, which its supervisor restarts. */
  #crash({ kind, dice }: Fault): void {
    const random = new SeededRandom(dice);
    const { stores, allocs } = random.pick(this.#production.sets).deployment;
    if (kind === 'allocDrain') random.pick(allocs).drain();
    else (kind === 'storeKill' ? random.pick(stores) : random.pick(allocs)).kill();
    this.#site.reached(`fault.${kind}`);
  }

  #check(operation: AnyOperation): void {
    const { outcome, client } = operation;
    if (outcome.type === 'numbers' && outcome.first > REHEARSAL_BUMP)
      this.#report('stranger', `${client} got ${outcome.first} from a rehearsal`);
    else this.#online.check(operation);
  }

  /** The first violation ends the run. A failed repair lets its step finish, because it may lead to a wrong number. */
  #report(kind: ViolationKind, why: string): void {
    if (!this.#isOver) this.#violations.push({ kind, why: `${this.#step}: ${why}`, atMs: this.#site.world.nowMs });
    if (kind !== 'stuck') this.#isOver = true;
  }
}

function withBigints(_key: string, value: unknown): unknown {
  if (value instanceof Error) return value.message;
  return typeof value === 'bigint' ? value.toString() : value;
}
