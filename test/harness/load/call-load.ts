import * as thisClient from '../../../src/client/client.ts';
import { type Skip, type Skips, skipsOf, type TimedOutCall } from '../history/history-figures.ts';
import type { History, Pending } from '../history/history.ts';
import { SeededRandom } from '../seeded-random.ts';
import { pause, until } from '../until.ts';
import { type ClientModule, WatchedClient } from './watched-client.ts';

const FAILED_PAUSE_MS = 50;
const RANGE_MAX = 50;
const MANY_MAX = 20;
const ADVANCE_MAX = 100;
const SWEEP_BATCH = 1_000;
const REST_LIMIT_MS = 30_000;

/** The history records only uids, so key N is recorded as uid KEY_BASE + N, which no set serves. */
const KEY_BASE = 2n ** 63n;

/** Which callers a load has, and what they call. A caller makes one call at a time, on one of its uids. */
export interface Pattern {
  /** The uids of each caller of the client at `index`. */
  readonly callersOf: (uids: readonly bigint[], client: { index: number; count: number }) => (readonly bigint[])[];
  /** The percentages of `next`, `nextRange` and `nextMany` among the calls. The others are `current`. */
  readonly percent: { readonly next: number; readonly range: number; readonly many: number };
  /** The pause between two calls of a caller, because the load shares its machine with the cluster. */
  readonly paceMs: number;
  /** The clients' default timeout, if it is not the product's. */
  readonly timeoutMs?: number;
  /** Whether the history records the `exact` flag of `current`. expectFaults() turns this off. */
  readonly checksExact?: boolean;
}

/**
 * Each client has one fast caller. Every fourth client calls all uids. The others each call one third of the uids, so
 * that they keep working while another third is unavailable. This pattern does not support keys.
 */
export const CONTENDED: Pattern = {
  callersOf: (uids, { index }) => {
    const third = (index % 4) - 1;
    return [third < 0 ? uids : uids.filter((_, at) => Math.floor((at * 3) / uids.length) === third)];
  },
  percent: { next: 60, range: 10, many: 10 },
  paceMs: 2,
  checksExact: true,
};

/** Each uid has one caller of `next` with a long timeout, so the history shows how long a section was unavailable. */
export const ONE_CALLER_EACH: Pattern = {
  callersOf: (uids, { index, count }) => uids.filter((_, at) => at % count === index).map((uid) => [uid]),
  percent: { next: 100, range: 0, many: 0 },
  paceMs: 20,
  timeoutMs: 20_000,
};

/** Every client has a slow caller on every uid, so the ranges of one version must fit between another's numbers. */
export const EVERY_CLIENT: Pattern = {
  callersOf: (uids) => uids.map((uid) => [uid]),
  percent: { next: 80, range: 10, many: 0 },
  paceMs: 200,
};

/** All inherited options are passed to each client. */
export interface CallLoadOptions extends thisClient.SeqClientOptions {
  readonly pattern: Pattern;
  /** The uids to call. They may include the placeholders for keys that keysAsUids() returns. */
  readonly uids: readonly bigint[];
  readonly history: History;
  /** A number of clients of this build, or the module of each client by its name in the history. Default 1. */
  readonly clients?: number | Readonly<Record<string, ClientModule>>;
  /** The addresses of gateways. Each gets an additional client that knows only that address. */
  readonly gateways?: readonly string[];
  readonly seed?: number;
  /** The percentage of single numbers that are requested with STRICT. Default 0. */
  readonly strictPercent?: number;
  /** The percentage of calls that advance a counter. Default 0. */
  readonly advancePercent?: number;
}

interface Caller {
  readonly name: string;
  readonly watched: WatchedClient;
  readonly uids: readonly bigint[];
  readonly random: SeededRandom;
}

/** What a call returned for one of its uids. */
type Answer =
  | { readonly first: bigint; readonly last: bigint }
  | { readonly seq: bigint; readonly exact: boolean }
  | thisClient.SeqError;

/** Clients of any version that call on uids and keys, and record every call in a history. */
export class CallLoad {
  readonly #options: CallLoadOptions;
  readonly #clients: readonly WatchedClient[];
  readonly #running: readonly Promise<void>[];
  readonly #timedOut: TimedOutCall[] = [];
  #isResting = false;
  #isStopping = false;
  #checksExact: boolean;

  private constructor(options: CallLoadOptions, clients: readonly WatchedClient[], callers: readonly Caller[]) {
    this.#options = options;
    this.#clients = clients;
    this.#checksExact = options.pattern.checksExact === true;
    this.#running = callers.map((caller) => this.#run(caller));
  }

  static async start(options: CallLoadOptions): Promise<CallLoad> {
    const { pattern, uids, clients = 1, gateways = [], seed = 0, endpoints, ...others } = options;
    const { history: _history, strictPercent: _strict, advancePercent: _advance, ...clientOptions } = others;
    const modules =
      typeof clients === 'number'
        ? Array.from({ length: clients }, (_, at) => [`worker-${at + 1}`, thisClient] as const)
        : Object.entries(clients);
    const plans = [
      ...modules.map(([name, module], index) => ({ name, module, endpoints, index, count: modules.length })),
      ...gateways.map((address, at) => ({
        name: gatewayWorkerOf(at),
        module: thisClient,
        endpoints: [address],
        index: 0,
        count: 1,
      })),
    ];
    const timeout = pattern.timeoutMs === undefined ? {} : { timeoutMs: pattern.timeoutMs };
    const connected = await Promise.all(
      plans.map((plan) =>
        WatchedClient.connect(plan.module, { ...timeout, ...clientOptions, endpoints: plan.endpoints }),
      ),
    );
    const callers = plans
      .flatMap((plan, at) =>
        pattern.callersOf(uids, plan).map((own) => ({ name: plan.name, watched: connected[at]!, uids: own })),
      )
      .map((caller, at) => ({ ...caller, random: new SeededRandom(seed + at) }));
    return new CallLoad(options, connected, callers);
  }

  /** Stops recording `current` as exact. After a fault, it may return a number that a lost attempt took. */
  expectFaults(): void {
    this.#checksExact = false;
  }

  /** Returns the skips seen since `fromNs`. The history must contain every call on its uids, and no `advance`. */
  skips(fromNs = 0): Skips {
    const { gaps, jumps } = skipsOf(this.#options.history.operations, this.#timedOut);
    const isRecent = ({ atNs }: Skip): boolean => atNs >= fromNs;
    return { gaps: gaps.filter(isRecent), jumps: jumps.filter(isRecent) };
  }

  /** Records one `next` of the first client, also after stop(). Resolves with the number or the error. */
  async next(uid: bigint, timeoutMs: number): Promise<bigint | thisClient.SeqError> {
    const watched = this.#clients[0]!;
    const [answer] = await this.#record({ name: 'probe', watched }, [uid], { call: 'next', count: 1 }, async () => [
      rangeOf(await callsOn(watched.client, uid).next({ timeoutMs })),
    ]);
    return 'first' in answer! ? answer.first : (answer as thisClient.SeqError);
  }

  /** Records one number for each of these uids, which the first client takes with `nextMany`. */
  async sweep(uids: readonly bigint[]): Promise<void> {
    for (let from = 0; from < uids.length; from += SWEEP_BATCH)
      await this.#nextMany({ name: 'sweep', watched: this.#clients[0]! }, uids.slice(from, from + SWEEP_BATCH));
  }

  /**
   * Pauses the callers and runs `act` once no call is in flight. Otherwise, blocking work would make calls time out.
   */
  async whileResting<Value>(act: () => Promise<Value>): Promise<Value> {
    this.#isResting = true;
    try {
      await until('no call is in flight', REST_LIMIT_MS, () => this.#options.history.openCount === 0 || undefined);
      return await act();
    } finally {
      this.#isResting = false;
    }
  }

  /** Resolves once every caller has ended its call. The clients stay open. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#running);
  }

  /** Stops the callers and closes their clients. Safe to repeat. */
  async close(): Promise<void> {
    try {
      await this.stop();
    } finally {
      await Promise.all(this.#clients.map(({ client }) => client.close()));
    }
  }

  async #run(caller: Caller): Promise<void> {
    while (!this.#isStopping) {
      const answers = this.#isResting ? [] : await this.#callAtRandom(caller);
      await pause(answers.some((answer) => answer instanceof Error) ? FAILED_PAUSE_MS : this.#options.pattern.paceMs);
    }
  }

  #callAtRandom(caller: Caller): Promise<Answer[]> {
    const { uids, random } = caller;
    const { next, range, many } = this.#options.pattern.percent;
    const uid = random.pick(uids);
    if (random.below(100) < (this.#options.advancePercent ?? 0)) return this.#advance(caller, uid);
    const draw = random.below(100);
    if (draw < next) return this.#next(caller, uid);
    if (draw < next + range) return this.#nextRange(caller, uid);
    if (draw >= next + range + many) return this.#current(caller, uid);
    const batch = Array.from({ length: 2 + random.below(MANY_MAX - 1) }, () => random.pick(uids));
    return this.#nextMany(caller, batch);
  }

  #next(caller: Caller, uid: bigint): Promise<Answer[]> {
    // Applications mostly pass no options, and older clients take another path for such a call.
    const options = caller.random.below(100) < (this.#options.strictPercent ?? 0) ? { strict: true } : undefined;
    return this.#record(caller, [uid], { call: 'next', count: 1 }, async () => [
      rangeOf(await callsOn(caller.watched.client, uid).next(options)),
    ]);
  }

  #nextRange(caller: Caller, uid: bigint): Promise<Answer[]> {
    const count = 2 + caller.random.below(RANGE_MAX - 1);
    return this.#record(caller, [uid], { call: 'next', count }, async () => [
      await callsOn(caller.watched.client, uid).nextRange(count),
    ]);
  }

  #nextMany(caller: Pick<Caller, 'name' | 'watched'>, uids: readonly bigint[]): Promise<Answer[]> {
    return this.#record(caller, uids, { call: 'next', count: 1 }, async () => {
      const items = await caller.watched.client.nextMany(uids);
      return items.map((item) => (typeof item === 'bigint' ? rangeOf(item) : item));
    });
  }

  #current(caller: Caller, uid: bigint): Promise<Answer[]> {
    return this.#record(caller, [uid], { call: 'current', count: 0 }, async () => {
      const { seq, exact } = await callsOn(caller.watched.client, uid).current();
      return [{ seq, exact: exact && this.#checksExact }];
    });
  }

  /** Advances the counter a little beyond its last known number. */
  #advance(caller: Caller, uid: bigint): Promise<Answer[]> {
    const known = this.#options.history.operations.findLast(
      (operation) => operation.uid === uid && operation.outcome.type === 'numbers',
    )?.outcome;
    const to = (known?.type === 'numbers' ? known.last : 0n) + BigInt(1 + caller.random.below(ADVANCE_MAX));
    return this.#record(caller, [uid], { call: 'advance', count: 0, to }, async () => [
      { seq: await caller.watched.client.advance(uid, to), exact: false },
    ]);
  }

  /**
   * Records a call as one operation for each uid. Rethrows any error other than a SeqError, because that is a client
   * bug.
   */
  async #record(
    { name, watched }: Pick<Caller, 'name' | 'watched'>,
    uids: readonly bigint[],
    call: { readonly call: 'next' | 'current' | 'advance'; readonly count: number; readonly to?: bigint },
    send: () => Promise<Answer[]>,
  ): Promise<Answer[]> {
    const { history } = this.#options;
    const invokedNs = history.nowNs();
    const pending = uids.map((uid) => history.begin({ client: name, uid, ...call }));
    const timeoutCount = watched.countTimeouts();
    const answers = await send().catch((error: unknown) => {
      if (watched.isSeqError(error)) return uids.map(() => error);
      for (const operation of pending) operation.failed(error);
      throw error;
    });
    for (const [at, operation] of pending.entries()) end(operation, answers[at]!);
    const numberCount = timeoutCount() * call.count;
    if (numberCount > 0)
      for (const uid of uids) this.#timedOut.push({ uid, invokedNs, returnedNs: history.nowNs(), numberCount });
    return answers;
  }
}

/** The name, in a history, of the client that calls through the gateway at this index. */
export function gatewayWorkerOf(index: number): string {
  return `grpc-at-gateway-${index + 1}`;
}

/** Returns placeholder uids for `count` keys, which can be listed among the uids of a load. */
export function keysAsUids(count: number): bigint[] {
  return Array.from({ length: count }, (_, at) => KEY_BASE + BigInt(at));
}

/** Returns the key for a placeholder uid from keysAsUids(). */
export function keyOf(standIn: bigint): string {
  return `key-${standIn - KEY_BASE}`;
}

/** Returns the calls for a uid or key. It avoids `client.uid()`, which release 0.1.0 lacks. */
function callsOn(
  client: thisClient.SeqClient,
  uid: bigint,
): Pick<thisClient.Counter, 'next' | 'nextRange' | 'current'> {
  if (uid >= KEY_BASE) return client.key(keyOf(uid));
  return {
    next: (options) => client.next(uid, options),
    nextRange: (count) => client.nextRange(uid, count),
    current: () => client.current(uid),
  };
}

function rangeOf(seq: bigint): Answer {
  return { first: seq, last: seq };
}

function end(operation: Pending, answer: Answer): void {
  if (answer instanceof Error) operation.failed(answer);
  else if ('first' in answer) operation.numbers(answer.first, answer.last);
  else operation.value(answer.seq, answer.exact);
}
