// A program as somebody wrote it for release 0.1.0: it uses the whole interface of the package. It is never changed to
// suit a later release; where it does not compile or prints something else, that release breaks the programs of others.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { SeqClient as SameClient } from 'seqsvr';
import {
  type CallMethod,
  type CallOptions,
  type ClientTls,
  type Clock,
  type CurrentSeq,
  type ErrorCode,
  type Given,
  type MonotonicityViolation,
  type Random,
  type RetryOptions,
  SeqClient,
  type SeqClientEventName,
  type SeqClientEvents,
  type SeqClientMetrics,
  type SeqClientOptions,
  type SeqClientStatus,
  SeqError,
  type SeqErrorOptions,
  type SeqRange,
  type UidCallOptions,
  type UidLike,
  type Version,
} from 'seqsvr/client';
import {
  type MemorySeqFault,
  type MemorySeqInjection,
  type MemorySeqMethod,
  MemorySeqServer,
  type MemorySeqServerOptions,
  type SetEntry,
  type SetMap,
} from 'seqsvr/testing';

const clock: Clock = {
  nowMs: () => performance.now(),
  now: () => ({ monoMs: performance.now(), wallMs: Date.now(), uptimeMs: process.uptime() * 1_000 }),
  wallMs: () => Date.now(),
  after: (delayMs, fire) => {
    const timer = setTimeout(fire, delayMs);
    return () => clearTimeout(timer);
  },
  defer: (fire) => void setImmediate(fire),
};
const random: Random = { below: () => 0, id128: () => '0123456789abcdef'.repeat(2) };
const retry: RetryOptions = { maxAttempts: 8, baseMs: 1, maxMs: 5 };

/** Every code, so that this does not compile when one is missing from the list, or is new in it. */
const ADVICE: Readonly<Record<ErrorCode, string>> = {
  INVALID_ARGUMENT: 'mend the call',
  OUT_OF_RANGE: 'use another uid',
  NOT_OWNER: 'never seen',
  NOT_LEADER: 'never seen',
  UNAVAILABLE: 'try again',
  TIMEOUT: 'try again, for longer',
  ABORTED: 'as asked',
  RESOURCE_EXHAUSTED: 'wait',
  UNAUTHENTICATED: 'show a certificate',
  PERMISSION_DENIED: 'ask an operator',
  PROTOCOL: 'update',
  WOULD_LOSE_QUORUM: 'bring stores up',
  CLOSED: 'make another client',
};

function say(what: string, value: unknown): void {
  console.log(
    `${what}: ${JSON.stringify(value, (_key, part: unknown) => (typeof part === 'bigint' ? `${part}n` : part))}`,
  );
}

async function failureOf(call: Promise<unknown>): Promise<SeqError> {
  try {
    await call;
  } catch (error) {
    if (SeqError.is(error)) return error;
    throw error;
  }
  throw new Error('it did not fail');
}

/** Ports differ from run to run, so they are not shown. */
function sayError(what: string, error: SeqError): void {
  const { name, code, definite, retryAfterMs, redirect, attempts, retryable, maybeAllocated } = error;
  const generation: number | undefined = error.seenVersion?.generation;
  const endpoint: string | undefined = error.endpoint;
  say(what, {
    name,
    code,
    advice: ADVICE[code],
    definite,
    retryAfterMs,
    redirect,
    attempts,
    retryable,
    maybeAllocated,
    generation,
  });
  say(`${what}, asked somebody`, endpoint !== undefined);
}

async function takeNumbers(client: SeqClient): Promise<void> {
  const one: UidLike = 42n;
  const first: bigint = await client.next(one);
  const options: UidCallOptions = {
    floor: first,
    timeoutMs: 4_000,
    strict: false,
    signal: new AbortController().signal,
  };
  const second: bigint = await client.next('42', options);
  const range: SeqRange = await client.nextRange(42, 10, options);
  const others: CallOptions = { timeoutMs: 4_000, strict: false, signal: new AbortController().signal };
  const many: (bigint | SeqError)[] = await client.nextMany([7n, 8, '7', 2n ** 63n], others);
  const current: CurrentSeq = await client.current(42n, options);
  const lifted: bigint = await client.advance(9n, 1_000n, others);
  say('numbers', { first, second, from: range.first, to: range.last, seq: current.seq, exact: current.exact, lifted });
  say(
    'many',
    many.map((item) => (typeof item === 'bigint' ? item : item.code)),
  );
}

async function meetFaults(client: SeqClient, server: MemorySeqServer): Promise<void> {
  const faults: readonly MemorySeqFault[] = [
    { type: 'error', code: 'RESOURCE_EXHAUSTED', retryAfterMs: 1 },
    { type: 'error', code: 'NOT_OWNER', redirect: { id: 'memory', address: server.address } },
    { type: 'delay', delayMs: 1 },
    { type: 'dropReply' },
  ];
  for (const fault of faults) {
    const injection: MemorySeqInjection = { method: 'next', fault, times: 1 };
    server.inject(injection);
    say(`after ${fault.type}`, await client.next(50n));
  }
  server.inject({
    method: 'next',
    fault: { type: 'error', code: 'PERMISSION_DENIED' },
    times: Number.POSITIVE_INFINITY,
  });
  sayError('denied', await failureOf(client.next(50n)));
  server.heal();
  server.setLastSeq(51n, 2n ** 63n - 1n);
  sayError('at the end', await failureOf(client.next(51n)));
  sayError('no uid', await failureOf(client.next('x')));
  sayError('given up', await failureOf(client.next(52n, { signal: AbortSignal.abort(new Error('enough')) })));
}

function lookAtErrors(): void {
  const options: SeqErrorOptions = {
    cause: new Error('why'),
    definite: true,
    retryAfterMs: 5,
    redirect: { id: 'alloc-1', address: '127.0.0.1:1' },
    seenVersion: { generation: 3, value: 4 },
    endpoint: '127.0.0.1:2',
    attempts: 2,
  };
  const error = new SeqError('UNAVAILABLE', 'nobody is there', options).with({
    message: 'nobody is there yet',
    attempts: 3,
  });
  sayError('made by hand', error);
  say('its kind', [
    SeqError.is(error),
    SeqError.is(error, 'TIMEOUT'),
    SeqError.is('no error'),
    error instanceof Error,
    error.message,
  ]);
}

function lookAtStatus(client: SeqClient): void {
  const status: SeqClientStatus = client.status();
  const version: Version | undefined = status.routingVersion;
  const allocs = status.allocs.map(({ id, address, zone, isFailing }) => ({
    id,
    hasAddress: address.includes(':'),
    zone,
    isFailing,
  }));
  const sets = status.sets.map(({ name, uids }) => ({ name, first: uids.first, last: uids.last }));
  const { isClosed, endpoints, uids, inFlightCount } = status;
  say('status', {
    isClosed,
    endpoints: endpoints.length,
    first: uids?.first,
    last: uids?.last,
    inFlightCount,
    allocs,
    sets,
  });
  say('version', [version?.generation, version?.value]);
  const owner = client.owner(42n);
  say('owner', { id: owner?.id, hasAddress: owner?.address.includes(':'), epoch: owner?.epoch });
}

function lookAtMetrics(client: SeqClient): void {
  const metrics: SeqClientMetrics = client.metrics();
  const titles: Readonly<Record<CallMethod, string>> = {
    next: 'N',
    nextRange: 'R',
    nextMany: 'M',
    current: 'C',
    advance: 'A',
  };
  say(
    'requests',
    metrics.requests.map(({ method, code, count }) => `${titles[method]} ${code} ${count}`),
  );
  const whole = metrics.durations.filter(({ le }) => le === Number.POSITIVE_INFINITY);
  say(
    'durations',
    whole.map(({ method, count }) => `${titles[method]} ${count}`),
  );
  say(
    'sums',
    metrics.durationSums.map(({ method, seconds }) => `${titles[method]} ${seconds >= 0}`),
  );
  say(
    'retries',
    metrics.retries.map(({ reason, count }) => `${reason} ${count}`),
  );
  const { routeRefreshes, inFlight, monotonicityViolations } = metrics;
  say('others', {
    refreshed: routeRefreshes > 0,
    inFlight,
    monotonicityViolations,
    up: metrics.endpoints.map(({ address, isUp }) => [address !== '', isUp]),
  });
}

function listen(client: SeqClient, heard: Set<string>): readonly (() => void)[] {
  const onViolation = ({ uid, seq, epoch, endpoint, earlier }: MonotonicityViolation): void => {
    const before: Given = earlier;
    heard.add(
      `violation of ${uid} by ${endpoint}: ` +
        `${seq} in ${epoch} after ${before.seq} in ${before.epoch} by ${before.endpoint}`,
    );
  };
  const onEndpoint = ({ address, state, error }: SeqClientEvents['endpoint']): void => {
    heard.add(`endpoint ${address === '' ? 'nowhere' : 'somewhere'} is ${state}: ${error?.code}`);
  };
  const names: readonly SeqClientEventName[] = ['route', 'endpoint', 'monotonicityViolation', 'closed'];
  return [
    client.on('route', ({ version, previous }) =>
      heard.add(`route ${version.generation}/${version.value} after ${previous.value}`),
    ),
    client.on('endpoint', onEndpoint),
    client.on('monotonicityViolation', onViolation),
    client.on('closed', ({ callsCutCount }) => heard.add(`closed with ${callsCutCount} calls`)),
    ...names.map((name) => client.on(name, () => heard.add(`heard ${name}`))),
  ];
}

function lookAtServer(server: MemorySeqServer): void {
  const { version, geometry, allocs, stores, runs } = server.table;
  const counts: Readonly<Record<MemorySeqMethod, number>> = server.callCounts;
  say('table', { version, geometry, stores, allocs: allocs.map(({ id, zone }) => [id, zone]), runs });
  say('served', [
    counts.next > 0,
    counts.nextMany > 0,
    counts.current > 0,
    counts.advance > 0,
    counts.getRoute > 0,
    server.lastSeqOf(42),
  ]);
}

async function useSets(home: MemorySeqServer): Promise<void> {
  await using far = await MemorySeqServer.start({ firstUid: 2n ** 32n });
  const [near, other] = [home, far].map(({ address, table: { geometry } }, at): SetEntry => {
    const { firstUid, lastUid } = geometry;
    return { name: `set-${at}`, firstUid, lastUid, seeds: [address], clusterId: String(at).repeat(32) };
  });
  const sets: SetMap = {
    version: 1,
    home: 'set-0',
    sets: near === undefined || other === undefined ? [] : [near, other],
  };
  home.setSets(sets);
  await using client = await SameClient.connect({ endpoints: [home.address] });
  say('in another set', await client.next(2n ** 32n + 1n));
  lookAtStatus(client);
}

/** The folder has the files of a client: `seqctl cert create-client` made them. */
async function useCertificates(folder: string): Promise<void> {
  const [ca = '', cert = '', key = ''] = ['ca.crt', 'client.crt', 'client.key'].map((file) =>
    readFileSync(join(folder, file), 'utf8'),
  );
  const tls: ClientTls = { ca, cert, key };
  const client = SeqClient.lazy({ endpoints: ['127.0.0.1:1'], tls: { ca }, token: 'secret', timeoutMs: 50 });
  client.replaceTls(tls);
  const { code } = await failureOf(client.next(1n));
  say('nobody there', code);
  await client.close();
}

/** Files of the package that programs in other languages are made with. */
function lookAtFiles(): void {
  const read = (path: string): string => readFileSync(new URL(import.meta.resolve(path)), 'utf8');
  say('proto', read('seqsvr/proto/seqsvr/v1/seq.proto').includes('service SeqService'));
  say('package', (JSON.parse(read('seqsvr/package.json')) as { readonly name: string }).name);
}

async function main(): Promise<void> {
  const faults: readonly MemorySeqInjection[] = [{ method: 'getRoute', fault: { type: 'error', code: 'UNAVAILABLE' } }];
  const serverOptions: MemorySeqServerOptions = { faults, firstUid: 0n, lastUid: 2n ** 32n - 1n, clock };
  await using server = await MemorySeqServer.start(serverOptions);
  const options: SeqClientOptions = {
    endpoints: [server.address],
    timeoutMs: 5_000,
    retry,
    strict: false,
    auditedUids: 16,
    clock,
    random,
  };
  const client = await SeqClient.connect(options);
  const heard = new Set<string>();
  const stops = listen(client, heard);
  await takeNumbers(client);
  await meetFaults(client, server);
  server.setTable({ ...server.table, version: { generation: 1, value: 2 } });
  await client.next(42n);
  lookAtStatus(client);
  lookAtMetrics(client);
  lookAtServer(server);
  await useSets(server);
  await client.close();
  await new Promise((resolve) => setImmediate(resolve));
  say('heard', [...heard].sort());
  for (const stop of stops) stop();
  sayError('closed', await failureOf(client.next(42n)));
  lookAtErrors();
  lookAtFiles();
  await useCertificates(process.argv[2] ?? '.');
  say('same class', SameClient === SeqClient);
}

await main();
