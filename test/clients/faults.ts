import { messageOf } from '../../src/base/errors.ts';
import type { TestCluster } from '../harness/cluster/cluster.ts';
import { untilReady } from '../harness/cluster/fronted-clusters.ts';
import type { History } from '../harness/history/history.ts';
import { pause } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { type Driver, LibraryError } from './driver.ts';
import type { Example } from './example.ts';

const PACE_MS = 20;
const PIPELINE_ROUNDS = 3;
const RECOVERY_LIMIT_MS = 60_000;
/** HAProxy checks a gateway every second. */
const NOTICED_MS = 2_000;

export const NODE_FAULTS = ['restart', 'kill -9', 'freeze'] as const;

/** Ends a fault, and resolves once the node can be used again. */
export type Heal = () => Promise<void>;

/** Takes a gateway or an AllocSvr out of service. */
export async function strikeNode(
  cluster: TestCluster,
  { fault, node }: { readonly fault: (typeof NODE_FAULTS)[number]; readonly node: string },
): Promise<Heal> {
  if (fault === 'freeze') cluster.signal(node, 'SIGSTOP');
  else await (fault === 'restart' ? cluster.stop(node) : cluster.kill(node));
  return async () => {
    if (fault === 'freeze') cluster.signal(node, 'SIGCONT');
    else await cluster.start(node);
    await untilReady(cluster.addressOf(node, 'redisListen'));
    await pause(NOTICED_MS);
  };
}

/** Something that works in steps until a fault is over. */
export interface Worker {
  /** Resolves with false if the library reported an error. */
  step(): Promise<boolean>;
}

/**
 * Keeps every worker busy while `strike` runs, and until each has completed a step that began after it. Returns the
 * error of each worker that failed or did not recover.
 */
export async function workThrough(
  workers: readonly Worker[],
  strike: () => Promise<void>,
): Promise<ReadonlyMap<Worker, unknown>> {
  const failures = new Map<Worker, unknown>();
  const attempt = (worker: Worker, work: () => Promise<unknown>) =>
    work().catch((error: unknown) => failures.set(worker, error));
  await Promise.all(workers.map((worker) => attempt(worker, () => worker.step())));
  let struckMs = Infinity;
  const work = async (worker: Worker): Promise<void> => {
    for (;;) {
      const beganMs = performance.now();
      if ((await worker.step()) && beganMs > struckMs) return;
      if (beganMs > struckMs + RECOVERY_LIMIT_MS) throw new Error(`it did not recover within ${RECOVERY_LIMIT_MS} ms`);
      await pause(PACE_MS);
    }
  };
  const working = workers.map((worker) => attempt(worker, () => work(worker)));
  await strike().finally(() => (struckMs = performance.now()));
  await Promise.all(working);
  return failures;
}

/** Sends single and pipelined INCRs through one library, and records them. */
export class Caller implements Worker {
  /** The errors that the library gave, with how long it had waited. */
  readonly errors: { readonly message: string; readonly afterMs: number }[] = [];
  readonly #options: {
    readonly name: string;
    readonly driver: Driver;
    readonly keys: readonly string[];
    readonly history: History;
  };

  constructor(options: {
    readonly name: string;
    readonly driver: Driver;
    readonly keys: readonly string[];
    readonly history: History;
  }) {
    this.#options = options;
  }

  async step(): Promise<boolean> {
    const { driver, keys } = this.#options;
    const pipelined = Array.from({ length: PIPELINE_ROUNDS }, () => keys).flat();
    const [key = ''] = keys;
    return (
      (await this.#record(pipelined, () => driver.incrAll('pipeline', pipelined))) &&
      this.#record([key], async () => [await driver.incr(key)])
    );
  }

  async #record(keys: readonly string[], send: () => Promise<bigint[]>): Promise<boolean> {
    const { name, history } = this.#options;
    const pending = keys.map((key) => history.begin({ client: name, call: 'next', key, count: 1 }));
    const beganMs = performance.now();
    try {
      const numbers = await send();
      checkOrder(keys, numbers);
      for (const [at, seq] of numbers.entries()) pending[at]?.numbers(seq, seq);
      return true;
    } catch (error) {
      if (!(error instanceof LibraryError)) throw error;
      for (const one of pending) one.failed(error);
      this.errors.push({ message: messageOf(error), afterMs: performance.now() - beganMs });
      return false;
    }
  }
}

/** Gives an example one message after another, and expects each from its follower. */
export function senderOf(example: Example): Worker {
  let count = 0;
  return {
    step: async () => {
      count += 1;
      example.write(`message ${count}`);
      await example.receive(`message ${count}`);
      return true;
    },
  };
}

/** Throws unless the replies for each key increase. */
export function checkOrder(keys: readonly string[], numbers: readonly bigint[]): void {
  const last = new Map<string | undefined, bigint>();
  for (const [at, seq] of numbers.entries()) {
    const previous = last.get(keys[at]) ?? 0n;
    if (seq <= previous) throw new Error(violation(`reply ${at} gave ${keys[at]} the number ${seq} after ${previous}`));
    last.set(keys[at], seq);
  }
}
