import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { messageOf } from '../../src/base/errors.ts';
import { SeededRandom } from '../harness/seeded-random.ts';
import { pause, until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { CounterWorkload } from './counter-workload.ts';
import { BrokenGuarantee, type Nemesis, type Strike } from './nemesis/nemesis.ts';
import { SectionWorkload } from './section-workload.ts';
import type { Workload, WorkloadCounts } from './workload.ts';
import { type Ending, World } from './world.ts';

const AGREE_LIMIT_MS = 30_000;

export interface RunOptions {
  readonly seed: number;
  readonly seconds: number;
  readonly nemeses: readonly Nemesis[];
  readonly stores: number;
  /** With 0, the run checks the stores' sections instead of the counters. */
  readonly allocs: number;
  /** Whether store-N and alloc-N share a process. */
  readonly combined: boolean;
  readonly inNamespaces: boolean;
  /**
   * The folder for the history and the report. If it is undefined, they are saved only when the run fails, in a folder
   * that the report names.
   */
  readonly out: string | undefined;
  /** Aborting ends the run after the current fault, and makes the run invalid. */
  readonly signal?: AbortSignal;
}

/**
 * valid: the load ran, faults took effect, and the cluster recovered.
 * violation: a guarantee was broken.
 * invalid: the run proves nothing, for example because no fault took effect.
 */
export type Verdict = 'valid' | 'violation' | 'invalid';

export interface RunReport extends WorkloadCounts {
  readonly verdict: Verdict;
  readonly seed: number;
  readonly nemeses: readonly string[];
  readonly stores: number;
  readonly allocs: number;
  readonly combined: boolean;
  readonly wires: 'namespaces' | 'loopback';
  readonly strikes: readonly (Strike & { readonly nemesis: string; readonly fromMs: number; readonly toMs: number })[];
  readonly endings: readonly Ending[];
  /** The problems that were found. The list is empty when the verdict is valid. */
  readonly problems: readonly string[];
  readonly out: string | undefined;
}

/** Starts a new cluster, injects faults under load for `seconds`, heals the cluster, and runs all checks. */
export async function runOnce(options: RunOptions): Promise<RunReport> {
  const needs = new Set(options.nemeses.flatMap((nemesis) => nemesis.needs));
  const world = await World.start({ ...options, needs });
  const run = new Run(options, world);
  try {
    await run.play();
    return run.report();
  } finally {
    await run.close();
  }
}

class Run {
  readonly #options: RunOptions;
  readonly #world: World;
  readonly #workload: Workload;
  readonly #strikes: (Strike & { nemesis: string; fromMs: number; toMs: number })[] = [];
  readonly #invalid: string[] = [];
  readonly #violations: string[] = [];
  #isKept = false;

  constructor(options: RunOptions, world: World) {
    this.#options = options;
    this.#world = world;
    this.#workload = new (options.allocs === 0 ? SectionWorkload : CounterWorkload)(world, options.seed);
  }

  /** Runs all phases. It records failures for the report instead of throwing them. */
  async play(): Promise<void> {
    try {
      await this.#workload.start();
      await this.#strikeAll();
      await this.#world.wires.heal();
      await this.#world.untilWhole();
      await this.#workload.finish();
      await this.#checkReplicas();
    } catch (error) {
      (error instanceof BrokenGuarantee ? this.#violations : this.#invalid).push(messageOf(error));
    }
    await this.#workload.stop();
    const { violations, invalid } = this.#workload.check();
    this.#violations.push(...violations);
    this.#invalid.push(...invalid);
  }

  report(): RunReport {
    const { seed, nemeses, stores, allocs, combined } = this.#options;
    const bugs = this.#world.endings
      .filter(({ isBug }) => isBug)
      .map(({ name, lastLine }) => `${name} broke: ${lastLine}`);
    const violations = [...this.#violations, ...bugs];
    const verdict = violations.length > 0 ? 'violation' : this.#invalid.length > 0 ? 'invalid' : 'valid';
    this.#isKept = verdict !== 'valid';
    const out = this.#options.out ?? (this.#isKept ? this.#world.cluster.path('report') : undefined);
    const report: RunReport = {
      verdict,
      seed,
      nemeses: nemeses.map(({ name }) => name),
      stores,
      allocs,
      combined,
      wires: this.#world.wires.kind,
      ...this.#workload.counts(),
      strikes: this.#strikes,
      endings: this.#world.endings,
      problems: [...violations.map(violation), ...this.#invalid],
      out,
    };
    if (out !== undefined) this.#save(out, report);
    return report;
  }

  async close(): Promise<void> {
    await this.#workload.close();
    await this.#world.dispose({ keep: this.#isKept });
  }

  /**
   * Injects one fault at a time, and lets the cluster recover in between, so that faults never add up to more than it
   * must tolerate.
   */
  async #strikeAll(): Promise<void> {
    const { seed, seconds, nemeses, signal } = this.#options;
    const choices = new SeededRandom(seed);
    const round: Nemesis[] = [];
    const endMs = performance.now() + seconds * 1_000;
    // A seed always produces the same sequence of faults, however many of them fit into the time.
    for (let number = 0; number === 0 || performance.now() < endMs; number += 1) {
      if (signal?.aborted) throw new Error('interrupted');
      // Each nemesis runs once, in random order, before any of them runs again.
      if (round.length === 0) round.push(...nemeses);
      const [nemesis] = round.splice(choices.below(round.length), 1);
      if (nemesis === undefined) throw new Error('a run needs a nemesis');
      const random = new SeededRandom(seed * 1_000 + number);
      const fromMs = this.#nowMs();
      const strike = await nemesis.strike(this.#world, random);
      this.#strikes.push({ nemesis: nemesis.name, ...strike, fromMs, toMs: this.#nowMs() });
      await this.#world.untilWhole();
      await pause(random.below(1_000));
    }
    const silent = this.#strikes.filter(({ proof }) => proof === undefined);
    if (silent.length === this.#strikes.length)
      this.#invalid.push(`no fault really happened: ${silent.map(({ what }) => what).join('; ')}`);
  }

  /** Checks that all stores have the same state (invariant 6). */
  async #checkReplicas(): Promise<void> {
    const { cluster } = this.#world;
    await until('all stores are at the same index', AGREE_LIMIT_MS, async () => {
      const statuses = await Promise.all(this.#world.stores.map((name) => cluster.storeStatus(name)));
      const byIndex = new Map<bigint, Set<string>>();
      for (const { appliedIndex, stateHash } of statuses)
        byIndex.set(appliedIndex, (byIndex.get(appliedIndex) ?? new Set()).add(stateHash));
      for (const [index, hashes] of byIndex)
        if (hashes.size > 1) this.#violations.push(`stores differ at index ${index}: ${[...hashes].join(' ')}`);
      return byIndex.size === 1 || this.#violations.length > 0 || undefined;
    });
  }

  #save(out: string, report: RunReport): void {
    mkdirSync(out, { recursive: true });
    const faults = this.#strikes.map(({ nemesis, what, fromMs, toMs }) => ({
      fault: `${nemesis}: ${what}`,
      fromNs: fromMs * 1e6,
      toNs: toMs * 1e6,
    }));
    this.#workload.save(out, faults);
    writeFileSync(join(out, 'report.json'), JSON.stringify(report, undefined, 2));
  }

  #nowMs(): number {
    return Math.round(this.#workload.nowNs() / 1e6);
  }
}
