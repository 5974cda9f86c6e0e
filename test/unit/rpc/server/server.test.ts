import { once } from 'node:events';
import { type ClientHttp2Stream, connect } from 'node:http2';
import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { type Channel, GrpcChannel } from '../../../../src/rpc/client/channel.ts';
import {
  HealthCheckResponse_ServingStatus as Serving,
  HealthService,
} from '../../../../src/rpc/gen/grpc/health/v1/health.ts';
import { RouteServiceService } from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { GrpcHealth, type HealthSource } from '../../../../src/rpc/server/health.ts';
import { GrpcServer } from '../../../../src/rpc/server/server.ts';
import { quietGrpc } from '../../../../src/rpc/transport.ts';
import { Handlers } from '../../../../src/rpc/server/service.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { nextTurn, pause, untilTrue } from '../../../harness/until.ts';
import { type Answer, errorOf, startServer } from '../fixture.ts';

const toEnd: (() => unknown)[] = [];
/** Whatever a test opened ends with it, also when it fails: an open socket would keep the process. */
const endAll = async (): Promise<void> => {
  for (const end of toEnd.splice(0).reverse()) await end();
};

describe('GrpcServer', () => {
  afterEach(endAll);

  it('fails to start with INVALID_ARGUMENT and the port number if the port is in use', async () => {
    const server = await serve(() => ({}));
    const error = await errorOf(startServer(() => ({}), { address: server.address }));
    expect(error.code).to.equal('INVALID_ARGUMENT');
    expect(error.message).to.match(/^cannot listen on 127\.0\.0\.1:\d+: port \d+ is in use by another process/);
  });

  it('passes an unexpected handler error to onBug, and hides its message from the caller', async () => {
    const bugs: unknown[] = [];
    const bug = new TypeError('secret');
    for (const answer of [
      () => {
        throw bug;
      },
      () => Promise.reject(bug),
    ]) {
      const server = await serve(answer, (error) => bugs.push(error));
      const channel = channelTo(server.address);
      const error = await errorOf(getRoute(channel, 5_000));
      expect(error).to.include({ code: 'PROTOCOL', definite: false });
      expect(error.message).not.to.contain('secret');
    }
    expect(bugs).to.deep.equal([bug, bug]);
  });

  it("passes the caller's deadline to the handler as deadlineMs on the server's clock", async () => {
    const seen: { deadlineMs: number; isCancelled: boolean }[] = [];
    const startMs = systemClock.nowMs();
    const server = await serve((_, context) => {
      seen.push({ deadlineMs: context.deadlineMs, isCancelled: context.isCancelled() });
      return {};
    });
    await getRoute(channelTo(server.address), 5_000);
    expect(seen[0]?.deadlineMs).to.be.within(startMs + 4_000, systemClock.nowMs() + 5_100);
    expect(seen[0]?.isCancelled).to.equal(false);
  });

  for (const [name, leftMs, expectedMs] of [
    ['of one minute as one minute', 60_000, 60_000],
    ['of 30 days as ten minutes', 30 * 24 * 3_600_000, 600_000],
    ['that is missing as ten seconds', Number.POSITIVE_INFINITY, 10_000],
  ] as const) {
    it(`treats a deadline ${name}`, () => {
      const clock = new VirtualClock();
      const handlers = new Handlers({ clock, onBug: (error) => expect.fail(String(error)) });
      let deadlineMs = 0;
      const handle = handlers.unary<object, object>((_, context) => {
        ({ deadlineMs } = context);
        return {};
      });
      const call = { request: {}, getDeadline: () => clock.now().wallMs + leftMs };
      handle(call as Parameters<typeof handle>[0], () => {});
      expect(deadlineMs - clock.nowMs()).to.equal(expectedMs);
    });
  }

  it('makes isCancelled return true after the caller aborts', async () => {
    const abort = new AbortController();
    const isCancelled = await new Promise<() => boolean>((resolve, reject) => {
      serve((_, context) => {
        setImmediate(() => resolve(() => context.isCancelled()));
        return new Promise<never>(() => undefined);
      })
        .then((server) => errorOf(getRoute(channelTo(server.address), 5_000, abort.signal)))
        .catch(reject);
    });
    expect(isCancelled()).to.equal(false);
    abort.abort();
    for (let turn = 0; turn < 1_000 && !isCancelled(); turn++) await nextTurn();
    expect(isCancelled()).to.equal(true);
  });
});

describe('Health', () => {
  afterEach(endAll);

  it('reports NOT_SERVING until set(true), and rejects an unknown service', async () => {
    const { health, channel } = await startHealth();
    expect(await check(channel, '')).to.equal(Serving.NOT_SERVING);
    health.set(true);
    expect(await check(channel, '')).to.equal(Serving.SERVING);
    expect(await check(channel, 'seqsvr.v1.SeqService')).to.equal(Serving.SERVING);
    const error = await check(channel, 'other').catch((reason: unknown) => reason);
    expect(error).to.have.property('message').that.includes("no service 'other' here");
  });

  it('sends each status change to a watcher once, and ends the stream on close', async () => {
    const { health, channel } = await startHealth();
    const stream = channel.serverStream(HealthService.watch, { service: '' });
    const seen: Serving[] = [];
    const ended = new Promise<void>((resolve) => void stream.on('end', resolve));
    const first = new Promise<void>((resolve) => void stream.once('data', () => resolve()));
    stream.on('data', ({ status }: { status: Serving }) => seen.push(status));
    await first;
    for (const isServing of [true, true, false, true]) health.set(isServing);
    health.close();
    await ended;
    expect(seen).to.deep.equal([
      Serving.NOT_SERVING,
      Serving.SERVING,
      Serving.NOT_SERVING,
      Serving.SERVING,
      Serving.NOT_SERVING,
    ]);
  });

  it('reads its source on each Check, and polls it only while a Watch is open', async () => {
    const clock = new VirtualClock();
    let isServing = true;
    const { channel } = await startHealth({ clock, isServing: () => isServing });
    expect(await check(channel, '')).to.equal(Serving.SERVING);
    expect(clock.timerCount).to.equal(0);
    const stream = channel.serverStream(HealthService.watch, { service: '' });
    stream.on('error', () => undefined);
    await once(stream, 'data');
    isServing = false;
    const next = once(stream, 'data') as Promise<[{ status: Serving }]>;
    clock.advance(100);
    expect((await next)[0].status).to.equal(Serving.NOT_SERVING);
    stream.cancel();
    await untilTrue(() => clock.timerCount === 0);
  });

  it('reports NOT_SERVING after close, even after set(true)', async () => {
    const { health, channel } = await startHealth();
    health.set(true);
    health.close();
    health.set(true);
    expect(await check(channel, '')).to.equal(Serving.NOT_SERVING);
  });

  it('reports NOT_SERVING after close, even if its source is still serving', async () => {
    const clock = new VirtualClock();
    const { health, channel } = await startHealth({ clock, isServing: () => true });
    expect(await check(channel, '')).to.equal(Serving.SERVING);
    health.close();
    expect(await check(channel, '')).to.equal(Serving.NOT_SERVING);
    const stream = channel.serverStream(HealthService.watch, { service: '' });
    const ended = once(stream, 'end');
    const [{ status }] = (await once(stream, 'data')) as [{ status: Serving }];
    await ended;
    expect([status, clock.timerCount]).to.deep.equal([Serving.NOT_SERVING, 0]);
  });

  it('sends SERVICE_UNKNOWN to a watcher of an unknown service', async () => {
    const { channel } = await startHealth();
    const stream = channel.serverStream(HealthService.watch, { service: 'other' });
    stream.on('error', () => undefined);
    const [{ status }] = (await once(stream, 'data')) as [{ status: Serving }];
    stream.cancel();
    expect(status).to.equal(Serving.SERVICE_UNKNOWN);
  });

  /** A stream as any HTTP/2 client opens it. */
  function watchRaw(address: string, headers: Readonly<Record<string, string>> = {}): ClientHttp2Stream {
    const session = connect(`http://${address}`);
    toEnd.push(() => session.destroy());
    const call = {
      ':method': 'POST',
      ':path': HealthService.watch.path,
      'content-type': 'application/grpc',
      te: 'trailers',
      ...headers,
    };
    const stream = session.request(call);
    stream.end(Buffer.alloc(5));
    return stream;
  }

  it('sends grpc-accept-encoding: identity in the headers of a stream', async () => {
    const { server } = await startHealth();
    const [headers] = (await once(watchRaw(server.address).resume(), 'response')) as [Record<string, string>];
    expect(headers['grpc-accept-encoding']).to.equal('identity');
  });

  for (const timeout of ['720H', '99999999H', '2147484S']) {
    it(`keeps a stream open whose grpc-timeout is ${timeout}`, async () => {
      const { server, health } = await startHealth();
      const stream = watchRaw(server.address, { 'grpc-timeout': timeout });
      let isOver = false;
      const end = once(stream, 'end').then(() => (isOver = true));
      // Each message takes longer than the timer of a deadline that is over.
      for (const isServing of [true, false, true, false, true]) {
        await Promise.race([once(stream, 'data'), end]);
        await pause(2);
        health.set(isServing);
      }
      expect(isOver).to.equal(false);
    });
  }

  it('releases a cancelled Watch, and counts it as CANCELLED', async () => {
    const { server, channel, health } = await startHealth();
    const stream = channel.serverStream(HealthService.watch, { service: '' });
    stream.on('error', () => undefined);
    await once(stream, 'data');
    const watch = server.stats.methods.find(({ method }) => method === 'Watch');
    expect([watch?.startedCount, watch?.codeCounts[1]]).to.deep.equal([1, 0]);
    stream.cancel();
    await untilTrue(() => server.stats.calls.openCount === 0);
    expect([
      watch?.startedCount,
      [...(watch?.codeCounts ?? [])].reduce((sum, count) => sum + count, 0),
      watch?.codeCounts[1],
    ]).to.deep.equal([1, 1, 1]);
    health.set(true);
  });
});

async function startHealth(source?: HealthSource) {
  const health = new GrpcHealth(['seqsvr.v1.SeqService'], source);
  const handlers = new Handlers({ clock: systemClock, onBug: () => undefined });
  const server = await GrpcServer.start({
    address: '127.0.0.1:0',
    services: [health.service(handlers)],
    clock: systemClock,
  });
  toEnd.push(() => server.cut());
  return { server, health, channel: channelTo(server.address) };
}

async function serve(answer: Answer, onBug: (error: unknown) => void = () => undefined): Promise<GrpcServer> {
  const server = await startServer(answer, { onBug });
  toEnd.push(() => server.cut());
  return server;
}

function channelTo(address: string): Channel {
  const channel = new GrpcChannel({ address, clock: systemClock });
  toEnd.push(() => channel.close());
  return channel;
}

async function check(channel: Channel, service: string): Promise<Serving> {
  return (await channel.call(HealthService.check, { service }, { timeoutMs: 5_000 })).status;
}

function getRoute(channel: Channel, timeoutMs: number, signal?: AbortSignal) {
  return channel.call(
    RouteServiceService.getRoute,
    { routingVersion: undefined, setsVersion: 0n },
    { timeoutMs, signal },
  );
}

describe('quietGrpc', () => {
  it('suppresses the console output of grpc-js when a server fails to start', async () => {
    const server = await GrpcServer.start({ address: '127.0.0.1:0', services: [], clock: systemClock });
    const realError = console.error;
    let talk = '';
    console.error = (...words: unknown[]) => void (talk += `${words.join(' ')}\n`);
    try {
      quietGrpc();
      const refused = await errorOf(GrpcServer.start({ address: server.address, services: [], clock: systemClock }));
      expect([refused.code, talk]).to.deep.equal(['INVALID_ARGUMENT', '']);
    } finally {
      console.error = realError;
      await server.close();
    }
  });
});
