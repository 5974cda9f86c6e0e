import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { SeqError } from '../../src/base/errors.ts';
import { checkHistory, showViolations } from '../../src/verify/check-history.ts';
import type { Fault, RecordedOperation } from '../../src/verify/history.ts';
import { timelineHtml } from '../../src/verify/timeline.ts';
import { History } from '../harness/history/history.ts';
import { withLostAttempts } from '../harness/history/lost-attempts.ts';
import { CallLoad, CONTENDED, gatewayWorkerOf } from '../harness/load/call-load.ts';
import { until } from '../harness/until.ts';
import { RedisLoad } from './redis-load.ts';
import { SetMapLoad } from './set-map-load.ts';
import type { Findings, Workload, WorkloadCounts } from './workload.ts';
import { SECTIONS, UIDS_PER_SECTION, type World } from './world.ts';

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

/** Calls counters in every protocol, and changes the set map. Checks that numbers are unique and ordered. */
export class CounterWorkload implements Workload {
  readonly #world: World;
  readonly #seed: number;
  readonly #history = new History();
  readonly #uids = Array.from({ length: SECTIONS * 2 }, (_, at) =>
    BigInt(Math.floor(at / 2) * UIDS_PER_SECTION + (at % 2) * (UIDS_PER_SECTION - 1)),
  );
  readonly #invalid: string[] = [];
  readonly #violations: string[] = [];
  #callLoad: CallLoad | undefined;
  #redisLoad: RedisLoad | undefined;
  #setMap: SetMapLoad | undefined;

  constructor(world: World, seed: number) {
    this.#world = world;
    this.#seed = seed;
  }

  nowNs(): number {
    return this.#history.nowNs();
  }

  async start(): Promise<void> {
    const seed = this.#seed;
    const { cluster } = this.#world;
    const [uids, history] = [this.#uids, this.#history];
    this.#callLoad = await CallLoad.start({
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
    this.#callLoad.expectFaults();
  }

  async finish(): Promise<void> {
    const last = await Promise.all(
      this.#uids.map(async (uid) => ({ uid, seq: await this.#callLoad?.next(uid, LAST_CALL_LIMIT_MS) })),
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
    await this.stop();
    await this.#checkCeilings();
  }

  async stop(): Promise<void> {
    await this.#setMap?.stop();
    await this.#callLoad?.stop();
    await this.#redisLoad?.stop();
  }

  check(): Findings {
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
    return { violations: this.#violations, invalid: this.#invalid };
  }

  counts(): WorkloadCounts {
    const { all } = this.#history;
    const answered = all.filter(isAnswered);
    return {
      operations: all.length,
      answered: answered.length,
      unknown: all.filter(({ outcome }) => outcome.type === 'unknown').length,
      details: {
        "answers in Redis' protocol": answered.filter(({ client }) => client.startsWith('redis-')).length,
        'answers by the gateway': answered.filter(({ client }) => client.includes('-at-gateway-')).length,
        'compare-and-set calls': this.#setMap?.calls.length ?? 0,
        'changes of the set map': this.#setMap?.setCount ?? 0,
      },
    };
  }

  save(out: string, faults: readonly Fault[]): void {
    const operations = this.#history.all;
    this.#history.save(join(out, 'history.jsonl'), faults);
    const { violations } = checkHistory(operations);
    if (violations.length > 0)
      writeFileSync(
        join(out, 'timeline.html'),
        timelineHtml({ title: `seed ${this.#seed}`, violations, operations, faults }),
      );
    writeFileSync(
      join(out, 'set-map.jsonl'),
      (this.#setMap?.calls ?? []).map((call) => `${JSON.stringify(call)}\n`).join(''),
    );
  }

  async close(): Promise<void> {
    await this.#callLoad?.close();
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

  /** Checks that the committed ceilings cover every allocated number (invariant 2). */
  async #checkCeilings(): Promise<void> {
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
  }

  #answered(): readonly RecordedOperation[] {
    return this.#history.operations.filter(isAnswered);
  }
}

function isAnswered({ outcome }: Pick<RecordedOperation, 'outcome'>): boolean {
  return outcome.type === 'numbers' || outcome.type === 'value';
}

function highest(outcome: RecordedOperation['outcome']): bigint {
  return outcome.type === 'numbers' ? outcome.last : outcome.type === 'value' ? outcome.seq : 0n;
}
