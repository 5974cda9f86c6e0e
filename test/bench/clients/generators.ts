import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { portOf } from '../../harness/ports.ts';
import { Child } from '../child.ts';
import type { Target } from '../servers/server.ts';
import type { Stage } from '../stage.ts';
import type { ClientOptions } from './connections.ts';
import type { ClosedOrder } from './main.ts';

export const CLIENT_SCRIPT = new URL('./main.ts', import.meta.url);
const KEY_COUNT = 100_000;
const CLIENT_PROCESSES = 4;
/** The connections of redis-benchmark and wrk. */
const CONNECTIONS = 50;
/** The length of redis-benchmark's first run, in pipelines for each connection. */
const TRIAL_PIPELINES = 100;
const RUN_LIMIT_MS = 120_000;

/** A load on one server. */
export interface Generator {
  /** Returns the number of calls. Rejects if any call fails. */
  run(seconds: number): Promise<number>;
  /** The client processes, if they outlive a run. */
  readonly pids: readonly number[];
}

export interface Shape extends Omit<ClientOptions, 'target'> {
  readonly clientCount: number;
}

/**
 * Node processes that share the clients of a load. All loads use the same ones, which are started when first needed.
 */
export class Fleet {
  readonly #stage: Stage;
  readonly #children: Promise<Child<ClosedOrder, number>>[] = [];

  constructor(stage: Stage) {
    this.#stage = stage;
  }

  async generator({ protocol, addresses, tls, certificate }: Target, shape: Shape): Promise<Generator> {
    const processCount = Math.min(CLIENT_PROCESSES, shape.clientCount);
    while (this.#children.length < processCount) this.#children.push(this.#stage.keep(new Child(CLIENT_SCRIPT)));
    const children = await Promise.all(this.#children.slice(0, processCount));
    const order = {
      ...shape,
      target: { protocol, addresses, certificate, ...(tls && { tls }) },
      counterCount: KEY_COUNT,
    };
    const run = async (seconds: number): Promise<number> => {
      const counts = children.map((child, at) =>
        child.ask({ ...order, seconds, clientCount: Math.ceil((shape.clientCount - at) / processCount) }),
      );
      return (await Promise.all(counts)).reduce((sum, count) => sum + count);
    };
    return { run, pids: children.map(({ pid }) => pid) };
  }
}

/**
 * INCR by Redis' own C client, which fails at the first error reply. It takes a count and no duration, so the last rate
 * sizes each run.
 */
export function redisBenchmark(stage: Stage, { addresses, tls }: Target, pipeline: number): Generator {
  const program = stage.program('redis-benchmark');
  const flags = [
    '-h',
    '127.0.0.1',
    '-p',
    portOf(addresses[0] ?? ''),
    '-c',
    CONNECTIONS,
    '-P',
    pipeline,
    '-r',
    KEY_COUNT,
    '-q',
  ].map(String);
  if (tls !== undefined) flags.push('--tls', '--cacert', tls.caFile, '-a', tls.token);
  let callsPerSecond = 0;
  const run = async (seconds: number): Promise<number> => {
    const callCount =
      pipeline * Math.max(CONNECTIONS * TRIAL_PIPELINES, Math.round((callsPerSecond * seconds) / pipeline));
    const startMs = performance.now();
    await promisify(execFile)(program, [...flags, '-n', String(callCount), 'incr', 'user/__rand_int__'], {
      timeout: RUN_LIMIT_MS,
    });
    callsPerSecond = (callCount * 1_000) / (performance.now() - startMs);
    return callCount;
  };
  return { run, pids: [] };
}

/** `POST /v1/keys:next` by wrk, which runs for whole seconds. */
export function wrk(stage: Stage, { addresses, tls }: Target): Generator {
  const [program, script] = [stage.program('wrk'), join(stage.folder, 'next-key.lua')];
  writeFileSync(
    script,
    'request = function() return wrk.format("POST", nil, nil, ' +
      `'{"key":"user/' .. math.random(${KEY_COUNT}) .. '"}') end`,
  );
  const headers = [
    'content-type: application/json',
    ...(tls === undefined ? [] : [`authorization: Bearer ${tls.token}`]),
  ];
  const flags = ['-t', '1', '-c', String(CONNECTIONS), '-s', script, ...headers.flatMap((header) => ['-H', header])];
  const url = `${tls === undefined ? 'http' : 'https'}://${addresses[0]}/v1/keys:next`;
  const run = async (seconds: number): Promise<number> => {
    const { stdout } = await promisify(execFile)(program, [...flags, '-d', `${Math.ceil(seconds)}s`, url], {
      timeout: RUN_LIMIT_MS,
    });
    return parseWrk(stdout);
  };
  return { run, pids: [] };
}

/** Returns the number of requests. Throws if any failed, because wrk exits with 0 even then. */
export function parseWrk(text: string): number {
  const count = Number(/(\d+) requests in/.exec(text)?.[1] ?? 0);
  if (count === 0 || /Non-2xx|Socket errors/.test(text))
    throw new Error(`wrk did not get a number for every request: ${text}`);
  return count;
}
