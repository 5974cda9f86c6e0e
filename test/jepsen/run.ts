import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { messageOf, SeqError } from '../../src/base/errors.js';
import { checkHistory, showViolations } from '../../src/verify/check-history.js';
import type { RecordedOperation } from '../../src/verify/history.js';
import { timelineHtml } from '../../src/verify/timeline.js';
import { SeededRandom } from '../harness/seeded-random.js';
import { History } from '../harness/history/history.js';
import { BrokenGuarantee, type Nemesis, type Strike } from './nemesis/nemesis.js';
import { RedisLoad } from './redis-load.js';
import { SetMapLoad } from './set-map-load.js';
import { pause, until } from '../harness/until.js';
import { CallLoad, CONTENDED, gatewayWorkerOf } from '../harness/load/call-load.js';
import { violation } from '../harness/violation.js';
import { withLostAttempts } from '../harness/history/lost-attempts.js';
import { type Ending, SECTIONS, UIDS_PER_SECTION, World } from './world.js';

/** This many operations must be answered before the first fault, to prove that the load is running. */
const FLOW_COUNT_MIN = 200;
const FLOW_LIMIT_MS = 60_000;
const WORKERS = 6;
const KEYS = 6;
const VIOLATIONS_SHOWN = 5;
const STRICT_PERCENT = 15;
const ADVANCE_PERCENT = 3;
const SET_MAP_WORKERS = 3;
/** After all faults are healed, the final call on each uid must succeed within this time. */
const LAST_CALL_LIMIT_MS = 30_000;
const AGREE_LIMIT_MS = 30_000;

export interface RunOptions {
  readonly seed: number;
  readonly seconds: number;
  readonly nemeses: readonly Nemesis[];
  readonly stores: number;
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

export interface RunReport {
  readonly verdict: Verdict;
  readonly seed: number;
  readonly nemeses: readonly string[];
  readonly stores: number;
  readonly allocs: number;
  readonly combined: boolean;
  readonly wires: 'namespaces' | 'loopback';
  readonly operations: number;
  readonly answered: number;
  readonly unknown: number;
  /** How many of the answered operations used the Redis protocol, and how many used the gateway in any protocol. */
  readonly redisAnswered: number;
  readonly gatewayAnswered: number;
  /** The number of compare-and-set calls on the stores, and how many of them succeeded. */
  readonly setMapCalls: number;
  readonly setMapDone: number;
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
  readonly #history = new History();
  readonly #uids = Array.from({ length: SECTIONS * 2 }, (_, at) =>
    BigInt(Math.floor(at / 2) * UIDS_PER_SECTION + (at % 2) * (UIDS_PER_SECTION - 1)),
  );
  readonly #strikes: (Strike & { nemesis: string; fromMs: number; toMs: number })[] = [];
  readonly #invalid: string[] = [];
  readonly #violations: string[] = [];
  #workload: CallLoad | undefined;
  #redisLoad: RedisLoad | undefined;
  #setMap: SetMapLoad | undefined;
  #isKept = false;

  constructor(options: RunOptions, world: World) {
    this.#options = options;
    this.#world = world;
  }

  /** Runs all phases. It records failures for the report instead of throwing them. */
  async play(): Promise<void> {
    try {
      await this.#begin();
      await this.#strikeAll();
      await this.#heal();
      await this.#checkStores();
    } catch (error) {
      (error instanceof BrokenGuarantee ? this.#violations : this.#invalid).push(messageOf(error));
    }
    await this.#setMap?.stop();
    await this.#workload?.stop();
    await this.#redisLoad?.stop();
    this.#checkHistories();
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
    const outcomes = this.#history.all.map(({ outcome }) => outcome.type);
    const answered = this.#history.all.filter(isAnswered);
    const report: RunReport = {
      verdict,
      seed,
      nemeses: nemeses.map(({ name }) => name),
      stores,
      allocs,
      combined,
      wires: this.#world.wires.kind,
      operations: outcomes.length,
      answered: answered.length,
      unknown: outcomes.filter((type) => type === 'unknown').length,
      redisAnswered: answered.filter(({ client }) => client.startsWith('redis-')).length,
      gatewayAnswered: answered.filter(({ client }) => client.includes('-at-gateway-')).length,
      setMapCalls: this.#setMap?.calls.length ?? 0,
      setMapDone: this.#setMap?.setCount ?? 0,
      strikes: this.#strikes,
      endings: this.#world.endings,
      problems: [...violations.map(violation), ...this.#invalid],
      out,
    };
    if (out !== undefined) this.#save(out, report);
    return report;
  }

  async close(): Promise<void> {
    await this.#workload?.close();
    await this.#world.dispose({ keep: this.#isKept });
  }

  async #begin(): Promise<void> {
    const { seed } = this.#options;
    const { cluster } = this.#world;
    const [uids, history] = [this.#uids, this.#history];
    this.#workload = await CallLoad.start({
      pattern: CONTENDED,
      endpoints: cluster.endpoints,
      uids,
      history,
      clients: WORKERS,
      gateways: this.#world.gateways.map((name) => cluster.addressOf(name)),
      seed,
      strictPercent: STRICT_PERCENT,
      advancePercent: ADVANCE_PERCENT,
    });
    this.#redisLoad = new RedisLoad({
      addresses: this.#redisAddresses(),
      counters: [
        ...uids.filter((_, at) => at % 4 === 0).map((uid) => ({ uid })),
        ...Array.from({ length: KEYS }, (_, at) => ({ key: `key/${at}` })),
      ],
      history,
      seed,
    });
    this.#setMap = new SetMapLoad({
      clusterId: cluster.clusterId,
      endpoints: () => this.#world.stores.map((name) => cluster.addressOf(name)),
      uids: { first: 0n, last: BigInt(SECTIONS * UIDS_PER_SECTION - 1) },
      nowNs: () => history.nowNs(),
      workers: SET_MAP_WORKERS,
      seed,
    });
    await until(
      `${FLOW_COUNT_MIN} operations are answered before the first fault`,
      FLOW_LIMIT_MS,
      () => this.#answered().length >= FLOW_COUNT_MIN || undefined,
    );
    await this.#untilAllPathsServe('before the first fault');
    this.#workload.expectFaults();
  }

  /**
   * Returns each Redis caller's address. One caller uses an AllocSvr, which owns only some of the counters, and each
   * gateway has one caller.
   */
  #redisAddresses(): ReadonlyMap<string, string> {
    const { allocs, gateways, cluster } = this.#world;
    return new Map(
      [...allocs.slice(0, 1), ...gateways].map((name) => [`redis-at-${name}`, cluster.addressOf(name, 'redisListen')]),
    );
  }

  /** Waits until every caller of a Redis port or a gateway has an answer to a new call. */
  async #untilAllPathsServe(when: string): Promise<void> {
    const fromNs = this.#history.nowNs();
    for (const name of [
      ...this.#redisAddresses().keys(),
      ...this.#world.gateways.map((_, at) => gatewayWorkerOf(at)),
    ]) {
      await until(`${name} is answered ${when}`, FLOW_LIMIT_MS, () =>
        this.#history.operations.findLast(
          (operation) => operation.client === name && operation.invokedNs > fromNs && isAnswered(operation),
        ),
      );
    }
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

  async #heal(): Promise<void> {
    await this.#world.wires.heal();
    await this.#world.untilWhole();
    const last = await Promise.all(
      this.#uids.map(async (uid) => ({ uid, seq: await this.#workload?.next(uid, LAST_CALL_LIMIT_MS) })),
    );
    const failed = last.filter(({ seq }) => typeof seq !== 'bigint');
    if (failed.length > 0) {
      const [{ uid, seq }] = failed as [(typeof failed)[number]];
      this.#invalid.push(
        `after healing, the last call on ${failed.length} uids failed; ` +
          `on ${uid}: ${SeqError.is(seq) ? seq.message : String(seq)}`,
      );
    }
    await this.#untilAllPathsServe('after healing');
    await this.#setMap?.stop();
    await this.#workload?.stop();
    await this.#redisLoad?.stop();
  }

  /**
   * Checks that the committed ceilings cover every allocated number (invariant 2), and that all stores have the same
   * state (invariant 6).
   */
  async #checkStores(): Promise<void> {
    const { cluster } = this.#world;
    const listed = JSON.parse(await this.#world.seqctl('section', 'list')) as {
      sections: { firstSection: number; lastSection: number; maxSeq: string }[];
    };
    for (const { firstSection, lastSection, maxSeq } of listed.sections) {
      const above = this.#answered().find(({ uid, outcome }) => {
        const section = Number(uid / BigInt(UIDS_PER_SECTION));
        return section >= firstSection && section <= lastSection && highest(outcome) > BigInt(maxSeq);
      });
      if (above !== undefined)
        this.#violations.push(
          `uid ${above.uid} got ${highest(above.outcome)}, above the committed maxSeq ${maxSeq} of its section`,
        );
    }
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

  #checkHistories(): void {
    const { violations } = checkHistory(withLostAttempts(this.#history.all));
    if (violations.length > 0) this.#violations.push(`${violations.length} violations:\n${showViolations(violations)}`);
    this.#violations.push(...(this.#redisLoad?.violations.slice(0, VIOLATIONS_SHOWN) ?? []));
    if (this.#history.openCount > 0) this.#invalid.push(`${this.#history.openCount} operations never ended`);
    const verdict = this.#setMap?.verdict();
    if (verdict?.type === 'illegal')
      this.#violations.push(
        'compare-and-set on the stores is not linearizable: ' +
          `stuck at ${JSON.stringify(this.#setMap?.calls[verdict.stuckAt])}`,
      );
    if (verdict?.type === 'unknown') this.#invalid.push(`compare-and-set on the stores: ${verdict.why}`);
  }

  #save(out: string, report: RunReport): void {
    mkdirSync(out, { recursive: true });
    const faults = this.#strikes.map(({ nemesis, what, fromMs, toMs }) => ({
      fault: `${nemesis}: ${what}`,
      fromNs: fromMs * 1e6,
      toNs: toMs * 1e6,
    }));
    const operations = this.#history.all;
    this.#history.save(join(out, 'history.jsonl'), faults);
    const { violations } = checkHistory(operations);
    if (violations.length > 0)
      writeFileSync(
        join(out, 'timeline.html'),
        timelineHtml({ title: `seed ${report.seed}`, violations, operations, faults }),
      );
    writeFileSync(
      join(out, 'set-map.jsonl'),
      (this.#setMap?.calls ?? []).map((call) => `${JSON.stringify(call)}\n`).join(''),
    );
    writeFileSync(join(out, 'report.json'), JSON.stringify(report, undefined, 2));
  }

  #answered(): readonly RecordedOperation[] {
    return this.#history.operations.filter(isAnswered);
  }

  #nowMs(): number {
    return Math.round(this.#history.nowNs() / 1e6);
  }
}

function isAnswered({ outcome }: Pick<RecordedOperation, 'outcome'>): boolean {
  return outcome.type === 'numbers' || outcome.type === 'value';
}

function highest(outcome: RecordedOperation['outcome']): bigint {
  return outcome.type === 'numbers' ? outcome.last : outcome.type === 'value' ? outcome.seq : 0n;
}
