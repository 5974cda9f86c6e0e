import { expect } from 'chai';
import { type Clock, systemClock } from '../../../../src/base/clock.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import { TlsIdentity } from '../../../../src/rpc/auth/tls.ts';
import { ChannelPool } from '../../../../src/rpc/client/channel-pool.ts';
import { type Channel, GrpcChannel } from '../../../../src/rpc/client/channel.ts';
import { SILENT_MS } from '../../../../src/rpc/client/keepalive.ts';
import { HealthService } from '../../../../src/rpc/gen/grpc/health/v1/health.ts';
import { RouteServiceService } from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import type { GrpcServer } from '../../../../src/rpc/server/server.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { ca } from '../../../harness/fixtures/certificates.ts';
import { until, untilTrue } from '../../../harness/until.ts';
import { FaultyProxy } from '../../../harness/network/faulty-proxy.ts';
import { scaled } from '../../../harness/slowdown.ts';
import { errorOf, startServer } from '../fixture.ts';

const EMPTY = { routing: undefined, routingDelta: undefined, sets: undefined, unconfirmed: undefined };

describe('Channel', function () {
  this.timeout(15_000);
  const toEnd: (() => unknown)[] = [];
  afterEach(async () => {
    for (const end of toEnd.splice(0).reverse()) await end();
  });

  it('returns the response of a unary call', async () => {
    const channel = channelTo((await serve(() => ({}))).address);
    expect(await get(channel)).to.deep.equal(EMPTY);
  });

  it('preserves the code, message and redirect of a SeqError thrown by the server', async () => {
    const server = await serve(() => {
      throw new SeqError('NOT_LEADER', 'ask s2', { redirect: { id: 's2', address: 'h:2' } });
    });
    const channel = channelTo(server.address);
    const error = await errorOf(get(channel));
    expect(error).to.include({ code: 'NOT_LEADER', message: 'ask s2', definite: true, endpoint: server.address });
    expect(error.redirect).to.deep.equal({ id: 's2', address: 'h:2' });
    await expectIdle(channel, server);
  });

  it('rejects with an indefinite TIMEOUT when the server never answers the call', async () => {
    let isSilent = true;
    const server = await serve(() => (isSilent ? new Promise<never>(() => undefined) : {}));
    const channel = channelTo(server.address);
    const { error, tookMs } = await timed(errorOf(get(channel, { timeoutMs: 100 })));
    expect(error).to.include({ code: 'TIMEOUT', definite: false });
    expect(tookMs).to.be.within(90, scaled(5_000));
    isSilent = false;
    await expectIdle(() => get(channel), channel, server);
  });

  it('times out if the server accepts the connection but never responds', async () => {
    const proxy = await opened({ swallowed: Infinity });
    const channel = channelTo(proxy.address);
    const { error, tookMs } = await timed(errorOf(get(channel, { timeoutMs: 100 })));
    expect(error).to.include({ definite: false });
    expect(['TIMEOUT', 'UNAVAILABLE']).to.include(error.code);
    expect(tookMs).to.be.below(scaled(5_000));
    await expectIdle(channel);
  });

  it('replaces a connection that is stuck connecting', async () => {
    const server = await serve(() => ({}));
    const proxy = await opened({ swallowed: 1, target: server.address });
    let skewMs = 0;
    const channel = channelTo(
      proxy.address,
      steppedClock(() => skewMs),
    );
    await errorOf(get(channel, { timeoutMs: 50 }));
    await untilTrue(() => proxy.acceptedCount === 1);
    skewMs = 2_000;
    await errorOf(get(channel, { timeoutMs: 50 }));
    expect(await get(channel)).to.deep.equal(EMPTY);
    expect(proxy.acceptedCount).to.equal(2);
    await expectIdle(() => get(channel), channel, server);
  });

  it('closes a replaced, still connecting connection once its pending stream ends', async () => {
    const server = await serve(() => ({}));
    const proxy = await opened({ swallowed: 1, target: server.address });
    let skewMs = 0;
    const channel = channelTo(
      proxy.address,
      steppedClock(() => skewMs),
    );
    const stream = channel.serverStream(HealthService.watch, { service: '' }).on('error', () => undefined);
    await errorOf(get(channel, { timeoutMs: 50 }));
    await untilTrue(() => proxy.acceptedCount === 1);
    skewMs = 2_000;
    await errorOf(get(channel, { timeoutMs: 50 }));
    await get(channel);
    expect([proxy.acceptedCount, proxy.openCount]).to.deep.equal([2, 3]);
    stream.cancel();
    await expectIdle(() => get(channel), channel);
    await untilTrue(() => proxy.openCount === 2);
    expect(proxy.acceptedCount).to.equal(2);
  });

  for (const what of ['plain', 'TLS']) {
    it(`leaves no socket open after close when the server accepts but never responds (${what})`, async () => {
      const proxy = await opened({ swallowed: Infinity });
      const security = what === 'TLS' ? { identity: new TlsIdentity({ ca: ca.cert }) } : undefined;
      for (let count = 0; count < 3; count += 1) {
        const channel = new GrpcChannel({ address: proxy.address, clock: systemClock, security });
        await errorOf(get(channel, { timeoutMs: 50 }));
        await untilTrue(() => proxy.openCount === 1);
        channel.close();
        await untilTrue(() => proxy.openCount === 0);
      }
    });
  }

  it('measures the connect timeout from the start of the attempt, not from channel creation', async () => {
    const server = await serve(() => ({}));
    const proxy = await opened({ swallowed: 0, target: server.address });
    let skewMs = 0;
    const channel = channelTo(
      proxy.address,
      steppedClock(() => skewMs),
    );
    await get(channel);
    skewMs = 60_000;
    proxy.isWalled = true;
    proxy.cut();
    await untilTrue(() => proxy.openCount === 0);
    while (proxy.acceptedCount === 1) await errorOf(get(channel, { timeoutMs: 50 }));
    await errorOf(get(channel, { timeoutMs: 50 }));
    expect(proxy.acceptedCount).to.equal(2);
    proxy.isWalled = false;
    skewMs += 2_000;
    await errorOf(get(channel, { timeoutMs: 50 }));
    expect(await get(channel)).to.deep.equal(EMPTY);
    expect(proxy.acceptedCount).to.equal(3);
    await expectIdle(() => get(channel), channel, server);
  });

  it('cancels no pending or in-flight call when it replaces a stuck connection', async () => {
    const answers: (() => void)[] = [];
    const server = await serve(() => new Promise((resolve) => void answers.push(() => resolve(EMPTY))));
    const next = await serve(() => ({}));
    const proxy = await opened({ swallowed: 0, target: server.address });
    let skewMs = 0;
    const channel = channelTo(
      proxy.address,
      steppedClock(() => skewMs),
    );
    const onWire = get(channel);
    await untilTrue(() => answers.length > 0);
    // The server takes no new calls and finishes this one, so the channel connects again beside it.
    proxy.isWalled = true;
    const closed = server.close();
    while (proxy.acceptedCount === 1) await get(channel, { timeoutMs: 50 }).catch(() => undefined);
    const abort = new AbortController();
    const waiting = errorOf(get(channel, { signal: abort.signal }));
    skewMs = 2_000;
    await errorOf(get(channel, { timeoutMs: 50 }));
    proxy.isWalled = false;
    proxy.target = next.address;
    expect(await get(channel)).to.deep.equal(EMPTY);
    expect(proxy.acceptedCount).to.equal(3);
    for (const answer of answers) answer();
    expect(await onWire).to.deep.equal(EMPTY);
    await closed;
    abort.abort();
    expect(await waiting).to.include({ code: 'ABORTED' });
    await expectIdle(() => get(channel), channel, next);
  });

  it('reconnects after an established connection is unresponsive for SILENT_MS', async () => {
    const server = await serve(() => ({}));
    const proxy = await opened({ swallowed: 0, target: server.address });
    let skewMs = 0;
    const channel = channelTo(
      proxy.address,
      steppedClock(() => skewMs),
    );
    await get(channel);
    proxy.stopReading();
    expect(await errorOf(get(channel, { timeoutMs: 50 }))).to.include({ code: 'TIMEOUT' });
    expect(await errorOf(get(channel, { timeoutMs: 50 }))).to.include({ code: 'TIMEOUT' });
    expect(proxy.acceptedCount).to.equal(1);
    skewMs = SILENT_MS;
    expect(await errorOf(get(channel, { timeoutMs: 50 }))).to.include({ code: 'TIMEOUT' });
    expect(await get(channel)).to.deep.equal(EMPTY);
    expect(proxy.acceptedCount).to.equal(2);
    await expectIdle(() => get(channel), channel, server);
  });

  it('fails fast with UNAVAILABLE while the server is down, and reconnects when it is back', async () => {
    const first = await serve(() => ({}));
    const channel = channelTo(first.address);
    await get(channel);
    first.cut();
    await first.close();
    // A call that waited for this deadline would outlast the test.
    const error = await errorOf(get(channel, { timeoutMs: 3_600_000 }));
    expect(error).to.include({ code: 'UNAVAILABLE', definite: false });
    await serve(() => ({}), first.address);
    expect(await untilAnswered(channel)).to.deep.equal(EMPTY);
    await expectIdle(() => get(channel), channel);
  });

  it('rejects with ABORTED on abort: definite before the call, indefinite during it', async () => {
    let isSilent = true;
    const server = await serve(() => (isSilent ? new Promise<never>(() => undefined) : {}));
    const channel = channelTo(server.address);
    const reason = new Error('the user left');
    expect(await errorOf(get(channel, { signal: AbortSignal.abort(reason) }))).to.include({
      code: 'ABORTED',
      definite: true,
      cause: reason,
    });
    const abort = new AbortController();
    const call = errorOf(get(channel, { signal: abort.signal }));
    setImmediate(() => abort.abort(reason));
    expect(await call).to.include({ code: 'ABORTED', definite: false, cause: reason });
    isSilent = false;
    await expectIdle(() => get(channel), channel, server);
  });

  it('rejects calls with CLOSED after close', async () => {
    const channel = channelTo('127.0.0.1:1');
    channel.close();
    expect(await errorOf(get(channel))).to.include({ code: 'CLOSED', definite: true });
  });

  it('is cached per address by ChannelPool, and closed when keepOnly omits its address', async () => {
    const pool = new ChannelPool({ clock: systemClock });
    const [one, other] = [pool.to('127.0.0.1:1'), pool.to('127.0.0.1:2')];
    expect(pool.to('127.0.0.1:1')).to.equal(one);
    pool.keepOnly(new Set(['127.0.0.1:1']));
    expect(await errorOf(get(other))).to.include({ code: 'CLOSED' });
    expect(pool.to('127.0.0.1:1')).to.equal(one);
    expect(pool.to('127.0.0.1:2')).not.to.equal(other);
    pool.close();
    expect(() => pool.to('127.0.0.1:1')).to.throw(SeqError, 'closed');
  });

  async function serve(answer: Parameters<typeof startServer>[0], address?: string): Promise<GrpcServer> {
    const server = await startServer(answer, address === undefined ? {} : { address });
    toEnd.push(() => server.cut());
    return server;
  }

  async function opened(options: Parameters<typeof FaultyProxy.open>[0]): Promise<FaultyProxy> {
    const proxy = await FaultyProxy.open(options);
    toEnd.push(() => proxy.close());
    return proxy;
  }

  function channelTo(address: string, clock: Clock = systemClock): GrpcChannel {
    const channel = new GrpcChannel({ address, clock });
    toEnd.push(() => channel.close());
    return channel;
  }
});

function get(channel: Channel, options: { timeoutMs?: number; signal?: AbortSignal } = {}) {
  return channel.call(
    RouteServiceService.getRoute,
    { routingVersion: undefined, setsVersion: 0n },
    { timeoutMs: 10_000, ...options },
  );
}

/** Only `skewMs` moves its monotonic time noticeably. With real time, a late timer would prolong the timeouts. */
function steppedClock(skewMs: () => number): Clock {
  let readingCount = 0;
  return { ...systemClock, nowMs: () => skewMs() + ++readingCount / 1_000 };
}

async function timed(call: Promise<SeqError>) {
  const startMs = systemClock.nowMs();
  const error = await call;
  return { error, tookMs: systemClock.nowMs() - startMs };
}

function untilAnswered(channel: Channel) {
  return until('the channel is answered', 8_000, () => get(channel, { timeoutMs: 500 }));
}
