import { SeqError } from '../../src/base/errors.ts';
import type { SeqClient } from '../../src/client/client.ts';
import type { AdvanceRequest, NextManyRequest, NextRequest } from '../../src/rpc/gen/seqsvr/v1/seq.ts';
import type { AnyOperation, RecordedOperation, RecordedOutcome } from '../../src/verify/history.ts';
import type { SimCluster } from './cluster.ts';
import { counterAt, counterField, type CounterId, KEYS } from './counter-id.ts';
import type { SimOptions } from './options.ts';
import { MachineClock, SimProcess } from './process.ts';
import type { UnheardOp } from './unheard-frames.ts';
import type { World } from './world.ts';

/** A floor that is higher than any counter gets in a simulation. */
export const FALSE_FLOOR = 2n ** 60n;
const FALSE_FLOOR_TIMEOUT_MS = 100;
/** The share of calls that use keys, in a run that has keys. Until keys are enabled, the share is a tenth of this. */
const KEY_SHARE = 0.25;
/** The mean pause between two calls while the simulation waits for some counters to be served. */
const EAGER_MS = 300;
const MANY_UIDS = 5;
const RANGE_MAX = 40;
/** The largest steps of `advance` calls: within a window, past one window, and past several. */
const LIFTS = [3, 700, 30_000] as const;

/**
 * How far a large or busy key jumps at once, as a multiple of raiseBy. The first value is just past the limit above
 * which a key gets its own ceiling, and the second is far past it.
 */
const FAR_LIFTS = [15, 1_000] as const;
/** The online check remembers every number of a range, so longer ones would take most of a run's time. */
const FAR_RANGE_MAX = 3_000;

/**
 * Records the clients' operations with simulated timestamps. Simultaneous events get increasing timestamps in the order
 * in which they occur.
 */
export class Recorder {
  readonly operations: AnyOperation[] = [];
  readonly #world: World;
  readonly #listener: (operation: AnyOperation) => void;
  #lastNs = 0;

  constructor(world: World, listener: (operation: AnyOperation) => void) {
    this.#world = world;
    this.#listener = listener;
  }

  stamp(): number {
    this.#lastNs = Math.max(this.#lastNs + 1, Math.floor(this.#world.nowMs * 1e6));
    return this.#lastNs;
  }

  /** Records a call that the server executed but whose reply never reached the client. It may have used up numbers. */
  unheard(sentMs: number, path: string, request: unknown): void {
    const of = (uid: bigint, count: number): void => this.mayHaveHappened(sentMs, uid, { call: 'next', count });
    if (path.endsWith('SeqService/Next')) of((request as NextRequest).uid, (request as NextRequest).count);
    else if (path.endsWith('SeqService/Advance')) {
      const { uid, to } = request as AdvanceRequest;
      this.mayHaveHappened(sentMs, uid, { call: 'advance', count: 0, to });
    } else if (path.endsWith('SeqService/Exchange'))
      for (const { uid, count } of request as readonly UnheardOp[]) of(uid, count);
    else if (path.endsWith('SeqService/NextMany')) for (const uid of (request as NextManyRequest).uids) of(uid, 1);
  }

  mayHaveHappened(sentMs: number, counter: CounterId, what: Pick<RecordedOperation, 'call' | 'count' | 'to'>): void {
    const outcome = { type: 'unknown', error: 'UNHEARD' } as const;
    this.record(counter, { client: 'nobody', ...what, invokedNs: Math.floor(sentMs * 1e6), outcome }, this.stamp());
  }

  record(
    counter: CounterId,
    operation: Omit<RecordedOperation, 'id' | 'uid' | 'key' | 'returnedNs'>,
    returnedNs: number,
  ): void {
    const whole: AnyOperation = { id: this.operations.length, ...counterField(counter), ...operation, returnedNs };
    this.operations.push(whole);
    this.#listener(whole);
  }
}

/** A simulated machine with a client that makes calls continuously. */
export class ClientHost {
  readonly name: string;
  readonly process: SimProcess;
  readonly #client: SeqClient;
  readonly #options: SimOptions;
  readonly #uids: readonly bigint[];
  readonly #recorder: Recorder;
  readonly #cluster: SimCluster;
  /** Half of the calls go to these counters. A successful `next` removes its counter from the set. */
  readonly #wanted: Set<CounterId>;
  /** The highest number that this client has received for each counter. */
  readonly #highest = new Map<CounterId, bigint>();
  #isStopped = false;
  isCalling = false;

  constructor(name: string, cluster: SimCluster) {
    const { world } = cluster;
    this.name = name;
    this.#cluster = cluster;
    this.#options = cluster.options;
    this.#uids = cluster.uids;
    this.#wanted = cluster.wanted;
    this.#recorder = cluster.recorder;
    this.process = new SimProcess({
      name,
      host: name,
      world,
      machine: new MachineClock(world, { rate: 1, wallOffMs: 0 }),
    });
    this.#client = cluster.newClient(this.process);
    this.#again();
  }

  /** Makes a call that must be refused, because its floor is above the counter. */
  sendFalseFloor(uid: bigint): void {
    this.process.input(0, 'false floor', () => {
      this.#client.next(uid, { floor: FALSE_FLOOR, timeoutMs: FALSE_FLOOR_TIMEOUT_MS }).then(
        (seq) =>
          this.#cluster.onBug(this.name, new Error(`uid ${uid} got ${seq} in spite of the floor ${FALSE_FLOOR}`)),
        (error: unknown) => {
          if (!(error instanceof SeqError)) this.#cluster.onBug(this.name, error);
        },
      );
    });
  }

  /** Stops the client from starting new calls. */
  stop(): void {
    this.#isStopped = true;
  }

  #again(): void {
    this.isCalling = false;
    const { random, clock } = this.process;
    const meanMs = this.#wanted.size > 0 ? EAGER_MS : 1_000 / this.#options.callsPerSecond;
    const pauseMs = -Math.log(1 - random.below(1_000_000) / 1_000_000) * meanMs;
    clock.after(pauseMs, () => {
      if (this.#isStopped) return;
      this.isCalling = true;
      this.#call().then(
        () => this.#again(),
        (error: unknown) => this.#cluster.onBug(this.name, error),
      );
    });
  }

  async #call(): Promise<void> {
    const { random } = this.process;
    const { strictShare, currentShare, rangeShare, manyShare, advanceShare = 0 } = this.#options;
    const strict = random.chance(strictShare);
    const isWanted = this.#wanted.size > 0 && random.chance(0.5);
    const isKey =
      this.#options.keys !== undefined && random.chance(this.#cluster.hasKeySlots ? KEY_SHARE : KEY_SHARE / 10);
    const counters: readonly CounterId[] = isKey ? KEYS : this.#uids;
    const id = random.pick(isWanted ? [...this.#wanted] : counters);
    if (!isWanted && random.chance(currentShare)) return this.#current(id, strict);
    if (!isWanted && random.chance(manyShare)) return this.#many(counters, strict);
    if (!isWanted && advanceShare > 0 && random.chance(advanceShare)) return this.#advance(id, random.pick(LIFTS));
    const farShare = typeof id === 'string' && !isWanted ? (this.#options.keys?.farShare ?? 0) : 0;
    const farBy = farShare > 0 && random.chance(farShare) ? this.#options.raiseBy * random.pick(FAR_LIFTS) : 0;
    if (farBy > 0 && random.chance(0.5)) return this.#advance(id, farBy);
    const count =
      farBy > 0 || random.chance(rangeShare) ? 1 + random.below(Math.min(farBy || RANGE_MAX, FAR_RANGE_MAX)) : 1;
    const invokedNs = this.#recorder.stamp();
    const outcome = await outcomeOf(async () => {
      const { first, last } = await counterAt(this.#client, id).nextRange(count, { strict });
      return { type: 'numbers', first, last };
    });
    this.#record(id, { call: 'next', count, invokedNs, outcome, strict });
  }

  async #current(id: CounterId, strict: boolean): Promise<void> {
    const invokedNs = this.#recorder.stamp();
    const outcome = await outcomeOf(async () => ({
      type: 'value',
      ...(await counterAt(this.#client, id).current({ strict })),
    }));
    this.#record(id, { call: 'current', count: 0, invokedNs, outcome, strict });
  }

  async #advance(id: CounterId, byMax: number): Promise<void> {
    const { random } = this.process;
    const to = (this.#highest.get(id) ?? 0n) + BigInt(1 + random.below(byMax));
    const invokedNs = this.#recorder.stamp();
    const outcome = await outcomeOf(async () => ({
      type: 'value',
      seq: await counterAt(this.#client, id).advance(to),
      exact: true,
    }));
    this.#record(id, { call: 'advance', count: 0, to, invokedNs, outcome, strict: false });
  }

  /** `counters` are all uids or all keys. */
  async #many(counters: readonly CounterId[], strict: boolean): Promise<void> {
    const { random } = this.process;
    const ids = Array.from({ length: 1 + random.below(MANY_UIDS) }, () => random.pick(counters));
    const invokedNs = this.#recorder.stamp();
    let items: readonly (bigint | SeqError)[];
    try {
      items = await (ids.every((id) => typeof id === 'string')
        ? this.#client.nextManyKeys(ids, { strict })
        : this.#client.nextMany(ids, { strict }));
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      items = ids.map(() => error);
    }
    const returnedNs = this.#recorder.stamp();
    for (const [at, id] of ids.entries()) {
      const item = items[at] as bigint | SeqError;
      const outcome: RecordedOutcome =
        item instanceof SeqError ? failure(item) : { type: 'numbers', first: item, last: item };
      this.#record(id, { call: 'next', count: 1, invokedNs, outcome, strict }, returnedNs);
    }
  }

  #record(
    id: CounterId,
    {
      strict,
      ...operation
    }: Pick<RecordedOperation, 'call' | 'count' | 'to' | 'invokedNs' | 'outcome'> & { readonly strict: boolean },
    returnedNs = this.#recorder.stamp(),
  ): void {
    if (operation.outcome.type === 'numbers') {
      this.#cluster.onServed(id);
      this.#highest.set(id, operation.outcome.last);
      // Any plain number may belong to a writer whose clock is as slow as the drift bound allows.
      const dueMs = operation.invokedNs / 1e6 + this.#cluster.firstWriteTimeoutMs / (1 - this.#options.driftPpm / 1e6);
      this.#cluster.reading.hold({ counter: id, seq: operation.outcome.first, writer: this.name, dueMs });
    }
    this.#recorder.record(id, { client: strict ? `${this.name}!` : this.name, ...operation }, returnedNs);
  }
}

async function outcomeOf(call: () => Promise<RecordedOutcome>): Promise<RecordedOutcome> {
  try {
    return await call();
  } catch (error) {
    if (!(error instanceof SeqError)) throw error;
    return failure(error);
  }
}

function failure(error: SeqError): RecordedOutcome {
  return { type: error.definite ? 'refused' : 'unknown', error: error.code };
}
