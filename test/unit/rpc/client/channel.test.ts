import { expect } from 'chai';
import { type Clock, systemClock } from '../../../../src/base/clock.js';
import { SeqError } from '../../../../src/base/errors.js';
import { TlsIdentity } from '../../../../src/rpc/auth/tls.js';
import { ChannelPool } from '../../../../src/rpc/client/channel-pool.js';
import { type Channel, GrpcChannel } from '../../../../src/rpc/client/channel.js';
import { SILENT_MS } from '../../../../src/rpc/client/keepalive.js';
import { HealthService } from '../../../../src/rpc/gen/grpc/health/v1/health.js';
import { RouteServiceService } from '../../../../src/rpc/gen/seqsvr/v1/seq.js';
import type { GrpcServer } from '../../../../src/rpc/server/server.js';
import { expectIdle } from '../../../harness/idle.js';
import { ca } from '../../../harness/fixtures/certificates.js';
import { until, untilTrue } from '../../../harness/until.js';
import { FaultyProxy } from '../../../harness/network/faulty-proxy.js';
import { errorOf, startServer } from '../fixture.js';

const EMPTY = { routing: undefined, routingDelta: undefined, sets: undefined, unconfirmed: undefined };

describe('Channel', function () {
  this.timeout(15_000);
  const toEnd: (() => unknown)[] = [];
  afterEach(async () => {
    for (const end of toEnd.splice(0).reverse()) await end();
  });

  it('answers', async () => {
    const channel = channelTo((await serve(() => ({}))).address);
    expect(await get(channel)).to.deep.equal(EMPTY);
  });

  it('brings a SeqError of the server along as it was thrown', async () => {
    const server = await serve(() => {
      throw new SeqError('NOT_LEADER', 'ask s2', { redirect: { id: 's2', address: 'h:2' } });
    });
    const channel = channelTo(server.address);
    const error = await errorOf(get(channel));
    expect(error).to.include({ code: 'NOT_LEADER', message: 'ask s2', definite: true, endpoint: server.address });
    expect(error.redirect).to.deep.equal({ id: 's2', address: 'h:2' });
    await expectIdle(channel, server);
  });

  it('ends at its deadline when the server takes the call and never answers, and leaves the outcome open', async () => {
    let isSilent = true;
    const server = await serve(() => (isSilent ? new Promise<never>(() => undefined) : {}));
    const channel = channelTo(server.address);
    const { error, tookMs } = await timed(errorOf(get(channel, { timeoutMs: 100 })));
    expect(error).to.include({ code: 'TIMEOUT', definite: false });
    expect(tookMs).to.be.within(90, 5_000);
    isSilent = false;
    await expectIdle(() => get(channel), channel, server);
  });

  it('times out if the server accepts the connection but never responds', async () => {
    const proxy = await opened({ swallowed: Infinity });
    const channel = channelTo(proxy.address);
    const { error, tookMs } = await timed(errorOf(get(channel, { timeoutMs: 100 })));
    expect(error).to.include({ definite: false });
    expect(['TIMEOUT', 'UNAVAILABLE']).to.include(error.code);
    expect(tookMs).to.be.below(5_000);
    await expectIdle(channel);
  });

  it('drops a connection that is stuck and makes another', async () => {
    const server = await serve(() => ({}));
    const proxy = await opened({ swallowed: 1, target: server.address });
    let skewMs = 0;
    const channel = channelTo(
      proxy.address,
      steppedClock(() => skewMs),
    );
    await errorOf(get(channel, { timeoutMs: 50 }));
    expect(proxy.acceptedCount).to.equal(1);
    skewMs = 2_000;
    await errorOf(get(channel, { timeoutMs: 50 }));
    expect(await get(channel)).to.deep.equal(EMPTY);
    expect(proxy.acceptedCount).to.equal(2);
    await expectIdle(() => get(channel), channel, server);
  });

  it('closes a connection that was given up while it connected, once its waiting stream has ended', async () => {
    const server = await serve(() => ({}));
    const proxy = await opened({ swallowed: 1, target: server.address });
    let skewMs = 0;
    const channel = channelTo(
      proxy.address,
      steppedClock(() => skewMs),
    );
    const stream = channel.serverStream(HealthService.watch, { service: '' }).on('error', () => undefined);
    await errorOf(get(channel, { timeoutMs: 50 }));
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
    it(`leaves no socket open at a process that accepts it and stands still, ${what}`, async () => {
      const proxy = await opened({ swallowed: Infinity });
      const security = what === 'TLS' ? { identity: new TlsIdentity({ ca: ca.cert }) } : undefined;
      for (let count = 0; count < 3; count += 1) {
        const channel = new GrpcChannel({ address: proxy.address, clock: systemClock, security });
        await errorOf(get(channel, { timeoutMs: 50 }));
        expect(proxy.openCount).to.equal(1);
        channel.close();
        await untilTrue(() => proxy.openCount === 0);
      }
    });
  }

  it('gives a connection its time from when it began to connect, however old the channel is', async () => {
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

  it('cuts no call when it drops a stuck connection: neither one that waits there nor one on the wire', async () => {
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

  it('leaves a connection that something on the way has forgotten, and reaches the server by a new one', async () => {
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

  it('fails at once where nobody listens, and reaches the server once it is there', async () => {
    const first = await serve(() => ({}));
    const channel = channelTo(first.address);
    await get(channel);
    first.cut();
    await first.close();
    const { error, tookMs } = await timed(errorOf(get(channel, { timeoutMs: 4_000 })));
    expect(error).to.include({ code: 'UNAVAILABLE', definite: false });
    expect(tookMs).to.be.below(4_000);
    await serve(() => ({}), first.address);
    expect(await untilAnswered(channel)).to.deep.equal(EMPTY);
    await expectIdle(() => get(channel), channel);
  });

  it('gives up for an AbortSignal: certainly not sent before, perhaps done during', async () => {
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

  it('refuses every call once it is closed', async () => {
    const channel = channelTo('127.0.0.1:1');
    channel.close();
    expect(await errorOf(get(channel))).to.include({ code: 'CLOSED', definite: true });
  });

  it('is one per address in a pool, which closes those no longer in use', async () => {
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
