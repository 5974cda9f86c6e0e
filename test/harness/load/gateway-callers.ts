import { randomUUID } from 'node:crypto';
import { Agent, request } from 'node:http';
import { messageOf } from '../../../src/base/errors.ts';
import { SeqClient } from '../../../src/client/client.ts';
import { ReplyError, RespClient, type Value, type Word } from '../interfaces/resp.ts';
import { pause, until } from '../until.ts';
import { violation } from '../violation.ts';

export const PROTOCOLS = ['grpc', 'http', 'redis'] as const;
export type Protocol = (typeof PROTOCOLS)[number];
/** The `host:port` of a gateway or a balancer for each protocol. */
export type Addresses = Readonly<Record<Protocol, string>>;

const POLL_MS = 1_000;
/**
 * Callers without retries poll this briefly, because a draining gateway closes its connections after a second without a
 * new call.
 */
const SHORT_POLL_MS = 200;
const CALL_EVERY_MS = 10;
/**
 * This limit exceeds the write timeout, because another key in the same slot may hold back the stable number that long.
 */
const CATCH_UP_LIMIT_MS = 30_000;
/** How often a Redis command is sent on a new connection after the old one has closed, as most libraries do. */
const RESENDS_MAX = 3;
/**
 * Connections are replaced at this age. It is longer than a balancer needs to mark a node as down, and shorter than a
 * drain.
 */
export const CONNECTION_AGE_MS = 5_000;

/** The calls that an application makes, implemented for one protocol. Each method rejects for any error. */
interface Caller {
  next(key: string): Promise<bigint>;
  /** Reserves a number, stores a record under it and settles it. */
  write(key: string, save: (seq: bigint) => void): Promise<void>;
  /** Waits briefly for a stable number above the cursor, and returns the new cursor. */
  stable(key: string, after: bigint, waitMs: number): Promise<bigint>;
  close(): unknown;
}

/** The results that well-behaved callers got from a gateway. */
export interface CallerReport {
  readonly errors: string[];
  /** Numbers that were not above the one before. */
  readonly disorders: string[];
  /** Numbers that were more than one above the one before. */
  readonly skips: string[];
  /** Records that a reader passed without seeing them. */
  readonly misses: string[];
  readonly recordCounts: Record<Protocol, number>;
  /** The durations of the calls for plain numbers, in ms. */
  readonly latenciesMs: Record<Protocol, number[]>;
}

/** The keys that the callers use. */
export function keysOfCallers(prefix: string): { readonly counters: string[]; readonly inboxes: string[] } {
  const named = (what: string): string[] => PROTOCOLS.map((protocol) => `${prefix}/${what}/${protocol}`);
  return { counters: named('counter'), inboxes: named('inbox') };
}

/**
 * Takes numbers, writes records and follows them in every protocol while `work` runs. Without `mayRetry`, every call is
 * sent once, and connections are replaced between calls after CONNECTION_AGE_MS, as a pool does.
 */
export async function callDuring(
  addresses: Addresses,
  prefix: string,
  work: () => Promise<unknown>,
  { mayRetry = true, protocols = PROTOCOLS }: { mayRetry?: boolean; protocols?: readonly Protocol[] } = {},
): Promise<CallerReport> {
  const report: CallerReport = {
    errors: [],
    disorders: [],
    skips: [],
    misses: [],
    recordCounts: { grpc: 0, http: 0, redis: 0 },
    latenciesMs: { grpc: [], http: [], redis: [] },
  };
  const { counters, inboxes } = keysOfCallers(prefix);
  const ending = new AbortController();
  const runs = PROTOCOLS.flatMap((protocol, at) => {
    if (!protocols.includes(protocol)) return [];
    const open = () => OPENERS[protocol](addresses[protocol], mayRetry);
    const run = { protocol, report, signal: ending.signal, open, mayRetry };
    return [takeNumbers(counters[at]!, run), writeAndFollow(inboxes[at]!, run)];
  });
  await Promise.all([work().finally(() => ending.abort()), ...runs]);
  return report;
}

interface Run {
  readonly protocol: Protocol;
  readonly report: CallerReport;
  readonly signal: AbortSignal;
  readonly open: () => Caller;
  readonly mayRetry: boolean;
}

/** Repeats `step` on a separate Caller until `isOver` returns true, and adds any errors to the report. */
async function repeat(run: Run, isOver: () => boolean, step: (caller: Caller) => Promise<unknown>): Promise<void> {
  const ageMaxMs = run.mayRetry ? Infinity : CONNECTION_AGE_MS;
  while (!isOver()) {
    const caller = run.open();
    for (const endMs = performance.now() + ageMaxMs; !isOver() && performance.now() < endMs;) {
      await step(caller).catch((error: unknown) => run.report.errors.push(`${run.protocol}: ${messageOf(error)}`));
      await pause(CALL_EVERY_MS);
    }
    await caller.close();
  }
}

function takeNumbers(key: string, run: Run): Promise<void> {
  const { protocol, report, signal } = run;
  let last: bigint | undefined;
  return repeat(
    run,
    () => signal.aborted,
    async (caller) => {
      const fromMs = performance.now();
      const seq = await caller.next(key);
      report.latenciesMs[protocol].push(performance.now() - fromMs);
      if (last !== undefined && seq <= last) report.disorders.push(violation(`${key}: ${seq} after ${last}`));
      if (last !== undefined && seq > last + 1n) report.skips.push(`${key}: ${seq} after ${last}`);
      last = seq;
    },
  );
}

async function writeAndFollow(key: string, run: Run): Promise<void> {
  const { protocol, report, signal } = run;
  const unread = new Set<bigint>();
  let cursor = 0n;
  let isOver = false;
  const save = (seq: bigint): void => {
    if (seq <= cursor) report.misses.push(violation(`${key}: ${seq} was stored behind the cursor ${cursor}`));
    else unread.add(seq);
    report.recordCounts[protocol] += 1;
  };
  const reading = repeat(
    run,
    () => isOver,
    async (caller) => {
      cursor = await caller.stable(key, cursor, run.mayRetry ? POLL_MS : SHORT_POLL_MS);
      for (const seq of unread) if (seq <= cursor) unread.delete(seq);
    },
  );
  await repeat(
    run,
    () => signal.aborted,
    (caller) => caller.write(key, save),
  );
  await until('the reader has caught up', CATCH_UP_LIMIT_MS, () => unread.size === 0 || undefined).catch(() =>
    report.misses.push(`${key}: ${unread.size} records never became stable`),
  );
  isOver = true;
  await reading;
}

const OPENERS: Readonly<Record<Protocol, (address: string, mayRetry: boolean) => Caller>> = {
  grpc: (address, mayRetry) => {
    const retry = mayRetry ? {} : { maxAttempts: 1 };
    const client = SeqClient.lazy({ endpoints: [address], retry, onWarning: () => undefined });
    return {
      next: (key) => client.key(key).next(),
      write: async (key, save) => void (await client.key(key).write((seq) => pause(1).then(() => save(seq)))),
      stable: (key, after, waitMs) => client.key(key).stable({ after, waitMs }),
      close: () => client.close(),
    };
  },
  http: (address) => {
    const agent = new Agent({ keepAlive: true });
    const call = async (type: string, body: object): Promise<Record<string, string>> => {
      const { status, text } = await post(address, `/v1/keys:${type}`, body, agent).answered;
      if (status !== 200) throw new Error(`${type}: ${status} ${text}`);
      return JSON.parse(text) as Record<string, string>;
    };
    return {
      next: async (key) => BigInt((await call('next', { key }))['seq']!),
      write: async (key, save) => {
        const id = randomUUID();
        const { seq } = await call('reserve', { key, id });
        await pause(1);
        save(BigInt(seq!));
        const { outcome } = await call('settle', { key, id, seq });
        if (outcome === 'late') throw new Error(`${seq} was late`);
      },
      stable: async (key, after, waitMs) =>
        BigInt((await call('stable', { key, after: String(after), waitMs }))['stable'] ?? after),
      close: () => agent.destroy(),
    };
  },
  redis: (address, mayRetry) => {
    let connection = new RespClient(address);
    const call = async (...words: Word[]): Promise<Value> => {
      for (let resendCount = 0; ; resendCount++) {
        const reply = await connection.call(...words);
        if (!(reply instanceof ReplyError)) return reply;
        if (!mayRetry || reply.message !== 'closed' || resendCount === RESENDS_MAX) throw reply;
        connection = new RespClient(address);
      }
    };
    return {
      next: async (key) => (await call('INCR', key)) as bigint,
      write: async (key, save) => {
        const fromMs = performance.now();
        const [ticket, seq] = (await call('SEQ.RESERVE', 'KEY', key)) as [string, string];
        await pause(1);
        save(BigInt(seq));
        const late = (await call('SEQ.SETTLE', ticket, Math.ceil(performance.now() - fromMs))) as Value[];
        if (late.length > 0) throw new Error(`${seq} was late`);
      },
      stable: async (key, after, waitMs) => {
        const [row] = (await call('SEQ.STABLE', 'BLOCK', waitMs, 'KEY', key, after)) as [string, Value][];
        if (row?.[1] instanceof ReplyError) throw row[1];
        return BigInt((row?.[1] as string | undefined) ?? after);
      },
      close: () => connection.socket.destroy(),
    };
  },
};

/** Posts JSON. `answered` rejects if the connection fails, and `hangUp` closes it. */
export function post(address: string, path: string, body: object, agent: Agent | false = false) {
  const sent = request(`http://${address}${path}`, {
    method: 'POST',
    agent,
    headers: { 'content-type': 'application/json' },
  });
  const answered = new Promise<{ status: number; text: string }>((resolve, reject) => {
    sent.on('error', reject).on('response', (response) => {
      response.toArray().then((chunks) => resolve({ status: response.statusCode ?? 0, text: chunks.join('') }), reject);
    });
  });
  sent.end(JSON.stringify(body, (_key, value: unknown) => (typeof value === 'bigint' ? String(value) : value)));
  return { answered, hangUp: () => void sent.destroy() };
}
