import type { Counter, SeqClient } from '../../../src/client/client.js';
import type { Operation } from '../../../src/verify/history.js';
import type { History } from '../history/history.js';
import { pause, until } from '../until.js';

/**
 * Between two calls of one caller on one uid, in ms. Callers whose answers came in one frame go on in one turn, so
 * their next calls share one, too.
 */
const PACE_MS = 200;
/** In this many calls of a caller one takes a range, and one asks where the counter stands. */
const ROUND_CALLS = 10;
const RANGE_COUNT = 3;
const SWEEP_BATCH = 1_000;
const REST_LIMIT_MS = 30_000;

/** The history records uids only, so key N stands in it as uid KEY_BASE + N, which no set serves. */
const KEY_BASE = 2n ** 63n;

/** `seqsvr/client` of any version. */
export type ClientModule = { readonly SeqClient: typeof SeqClient };

/** The calls on one uid or key. */
type Calls = Pick<Counter, 'next' | 'nextRange' | 'current'>;

/** Stand-ins for `count` keys, to list among the uids of a load. */
export function keysAsUids(count: number): bigint[] {
  return Array.from({ length: count }, (_, at) => KEY_BASE + BigInt(at));
}

/** The key that a stand-in stands for. */
export function keyOf(standIn: bigint): string {
  return `key-${standIn - KEY_BASE}`;
}

/** Avoids `client.uid()`, which 0.1.0 lacks. */
function callsOn(client: SeqClient, uid: bigint): Calls {
  if (uid >= KEY_BASE) return client.key(keyOf(uid));
  return {
    next: () => client.next(uid),
    nextRange: (count) => client.nextRange(uid, count),
    current: () => client.current(uid),
  };
}

/**
 * Clients of several versions, and nobody else, call on the same uids: on each uid every client makes one call at a
 * time. So every number that nobody got shows in the history, and a range of one version must fit between the numbers
 * of the other.
 */
export class UpgradeLoad {
  readonly #history: History;
  readonly #callers: readonly SeqClient[];
  readonly #running: readonly Promise<void>[];
  #isResting = false;
  #isStopping = false;

  private constructor(callers: ReadonlyMap<string, SeqClient>, uids: readonly bigint[], history: History) {
    this.#history = history;
    this.#callers = [...callers.values()];
    this.#running = [...callers].flatMap(([name, caller]) => uids.map((uid) => this.#work(name, caller, uid)));
  }

  /** `modules`: the client of each version, by its name in the history. */
  static async start(
    options: Parameters<typeof SeqClient.connect>[0] & {
      readonly modules: Readonly<Record<string, ClientModule>>;
      readonly uids: readonly bigint[];
      readonly history: History;
    },
  ): Promise<UpgradeLoad> {
    const { modules, uids, history, ...clientOptions } = options;
    const callers = new Map<string, SeqClient>();
    for (const [name, module] of Object.entries(modules))
      callers.set(name, await module.SeqClient.connect(clientOptions));
    return new UpgradeLoad(callers, uids, history);
  }

  /**
   * Runs `act` while no other call is under way: whatever keeps this process busy would otherwise look like nodes that
   * are slow to answer, and clients would try again and lose the first number.
   */
  async whileResting<Value>(act: () => Promise<Value>): Promise<Value> {
    this.#isResting = true;
    try {
      await until('no call is under way', REST_LIMIT_MS, () => this.#history.openCount === 0 || undefined);
      return await act();
    } finally {
      this.#isResting = false;
    }
  }

  /** One number for each of these uids, by `nextMany` of the client that was named first. */
  async sweep(all: readonly bigint[]): Promise<void> {
    for (let from = 0; from < all.length; from += SWEEP_BATCH) {
      const uids = all.slice(from, from + SWEEP_BATCH);
      const pending = uids.map((uid) => this.#history.begin({ client: 'sweep', call: 'next', uid, count: 1 }));
      const items = await this.#callers[0]!.nextMany(uids);
      for (const [at, item] of items.entries()) {
        if (typeof item === 'bigint') pending[at]!.numbers(item, item);
        else pending[at]!.failed(item);
      }
    }
  }

  /** Resolves once every call has returned. Safe to repeat. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#running);
    await Promise.all(this.#callers.map((caller) => caller.close()));
  }

  async #work(name: string, caller: SeqClient, uid: bigint): Promise<void> {
    for (let turn = 0; !this.#isStopping; await pause(PACE_MS)) {
      if (this.#isResting) continue;
      await this.#call(name, caller, uid, turn % ROUND_CALLS);
      turn += 1;
    }
  }

  /** Whatever a client throws is a failed call: the classes of another version's errors are not ours. */
  async #call(client: string, caller: SeqClient, uid: bigint, turn: number): Promise<void> {
    const calls = callsOn(caller, uid);
    const isRead = turn === 1;
    const count = isRead ? 0 : turn === 2 ? RANGE_COUNT : 1;
    const pending = this.#history.begin({ client, call: isRead ? 'current' : 'next', uid, count });
    try {
      if (isRead) {
        const { seq } = await calls.current();
        pending.value(seq, false);
      } else if (count === 1) {
        const seq = await calls.next();
        pending.numbers(seq, seq);
      } else {
        const { first, last } = await calls.nextRange(count);
        pending.numbers(first, last);
      }
    } catch (error) {
      pending.failed(error);
    }
  }
}

/** Numbers of a uid that nobody got, between two that somebody got. */
interface Jump {
  readonly uid: bigint;
  /** The last number below the gap, and the first above it. */
  readonly from: bigint;
  readonly to: bigint;
  /** When the call that got `to` returned, on the clock of the history. */
  readonly atNs: number;
}

/** Where counters did not go on with the next number, in a history of all calls on their uids. */
export function jumpsOf(operations: readonly Operation[]): readonly Jump[] {
  const given = new Map<bigint, { first: bigint; last: bigint; atNs: number }[]>();
  for (const { uid, outcome, returnedNs } of operations) {
    if (outcome.type !== 'numbers') continue;
    const ofUid = given.get(uid) ?? [];
    ofUid.push({ first: outcome.first, last: outcome.last, atNs: returnedNs });
    given.set(uid, ofUid);
  }
  return [...given].flatMap(([uid, ranges]) => {
    ranges.sort((one, other) => Number(one.first - other.first));
    return ranges.flatMap(({ first: to, atNs }, at) => {
      const from = ranges[at - 1]?.last ?? 0n;
      return to <= from + 1n ? [] : [{ uid, from, to, atNs }];
    });
  });
}
