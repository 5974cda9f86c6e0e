import { expect } from 'chai';
import { systemClock as clock } from '../../../../src/base/clock.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import type { ClientCore } from '../../../../src/client/core.ts';
import { MemorySeqServer } from '../../../../src/client/testing.ts';
import { sharedCore } from '../../../../src/gateway/backend.ts';
import { GATEWAY_LIMITS } from '../../../../src/gateway/http/limits.ts';
import { type GatewayEvent, type GatewayOptions, HttpGateway } from '../../../../src/gateway/http/server.ts';
import { backendTo, fakeBackend } from '../../../harness/fixtures/backend.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { pause, untilTrue } from '../../../harness/until.ts';
import { ask, RawConnection, type TestRequest, type Reply } from './client.ts';

const JSON_TYPE = { 'content-type': 'application/json' };

describe('HttpGateway', () => {
  let memory: MemorySeqServer;
  let core: ClientCore;
  let gateway: HttpGateway;
  let bugs: unknown[];
  let events: GatewayEvent[];
  const others: HttpGateway[] = [];

  const start = async (change: Partial<GatewayOptions> = {}): Promise<HttpGateway> => {
    const server = await HttpGateway.start({
      address: '127.0.0.1:0',
      clock,
      observe: (event) => events.push(event),
      onBug: (error) => bugs.push(error),
      ...change,
    });
    server.serve(backendTo(memory.address, { core, table: () => memory.table }));
    others.push(server);
    return server;
  };
  const post = (path: string, body?: TestRequest['body'], headers?: TestRequest['headers']): Promise<Reply> =>
    ask(gateway.address, {
      method: 'POST',
      path,
      ...(body === undefined ? {} : { body }),
      ...(headers === undefined ? {} : { headers }),
    });
  const get = (path: string, headers: TestRequest['headers'] = {}): Promise<Reply> =>
    ask(gateway.address, { path, headers });

  /** Checks that the gateway still serves, and that no request or call is left behind. */
  const expectRecovered = async (server: HttpGateway): Promise<void> => {
    memory.heal();
    server.serve(backendTo(memory.address, { core, table: () => memory.table }));
    // A small gateway has room for the call only once it has noticed the disconnects.
    await expectIdle(server);
    await expectIdle(
      async () =>
        expect((await ask(server.address, { method: 'POST', path: '/v1/uids/77:next' })).status).to.equal(200),
      server,
    );
    expect(core.calls.inFlightCount).to.equal(0);
  };

  beforeEach(async () => {
    bugs = [];
    events = [];
    memory = await MemorySeqServer.start({ lastUid: 2n ** 40n });
    core = sharedCore({ endpoints: [memory.address] });
    gateway = await start();
  });
  afterEach(async function () {
    try {
      if (this.currentTest?.state === 'passed') for (const server of others) await expectRecovered(server);
    } finally {
      for (const server of others.splice(0)) await server.stop();
      await core.close();
      await memory.close();
    }
    expect(bugs).to.deep.equal([]);
  });

  it('allocates the next number and returns it as a decimal string', async () => {
    memory.setLastSeq(42, 2n ** 62n);
    const { status, headers, json } = await post('/v1/uids/42:next');
    expect([status, json]).to.deep.equal([
      200,
      { uid: '42', seq: '4611686018427387905', first: '4611686018427387905', last: '4611686018427387905' },
    ]);
    expect(headers).to.include({
      'content-type': 'application/json; charset=utf-8',
      'cache-control': 'no-store',
      'x-content-type-options': 'nosniff',
    });
    expect(headers).to.not.have.property('access-control-allow-origin');
  });

  it('allocates count consecutive numbers, and fails if floor is above the counter', async () => {
    expect((await post('/v1/uids/7:next', { count: 5 })).json).to.deep.equal({
      uid: '7',
      seq: '5',
      first: '1',
      last: '5',
    });
    expect((await post('/v1/uids/7:next', { floor: '5', strict: false })).json).to.include({ seq: '6' });
    const above = await post('/v1/uids/7:next?timeout=50ms', { floor: '9' });
    expect(above.status).to.be.oneOf([503, 504]);
    expect(above.json.error).to.include({ retryable: true });
  });

  it('returns the current number on GET without allocating', async () => {
    await post('/v1/uids/7:next', { count: 3 });
    expect((await get('/v1/uids/7')).json).to.deep.equal({ uid: '7', seq: '3', exact: true });
    expect((await get('/v1/uids/7?floor=3&strict=true&timeout=2s')).json).to.deep.equal({
      uid: '7',
      seq: '3',
      exact: true,
    });
    expect(memory.lastSeqOf(7)).to.equal(3n);
  });

  it('accepts a percent-encoded colon in the path', async () => {
    expect((await post('/v1/uids/7%3Anext')).json).to.include({ seq: '1' });
  });

  const wrong: readonly [string, TestRequest, number, readonly string[]][] = [
    ['a non-numeric uid', { path: '/v1/uids/x:next', method: 'POST' }, 400, ['uid', 'decimal', "'x'"]],
    ['a uid without digits', { path: '/v1/uids/:next', method: 'POST' }, 400, ['uid', "''"]],
    ['a negative uid', { path: '/v1/uids/-1' }, 400, ['uid must be in [0, 18446744073709551615]', '-1']],
    [
      'a uid of 2^64',
      { path: '/v1/uids/18446744073709551616' },
      400,
      ['uid must be in [0, 18446744073709551615]', '18446744073709551616'],
    ],
    ['a uid outside the cluster', { path: '/v1/uids/1099511627777' }, 400, ['1099511627777']],
    ['count 0', next({ count: 0 }), 400, ['count must be a whole number in [1, 1000000], got 0']],
    ['count 2^32', next({ count: 2 ** 32 }), 400, ['[1, 1000000]', '4294967296']],
    ['a count that is a fraction', next({ count: 1.5 }), 400, ['count', '1.5']],
    ['a count that is text', next({ count: '5' }), 400, ['count', "'5'"]],
    ['a floor that is a bare number', next({ floor: 5 }), 400, ['floor must be a decimal number as text', '5']],
    ['a negative floor', next({ floor: '-1' }), 400, ['floor must be in [0, 9223372036854775807]', '-1']],
    ['a floor of 2^63', next({ floor: '9223372036854775808' }), 400, ['9223372036854775807', '9223372036854775808']],
    ['a non-boolean strict in the body', next({ strict: 1 }), 400, ['strict must be true or false, got 1']],
    [
      'a non-boolean strict in the query',
      { path: '/v1/uids/1?strict=1' },
      400,
      ["strict must be true or false, got '1'"],
    ],
    ['an unknown key', next({ cuont: 5 }), 400, ["the body has an unknown key 'cuont'", 'count, floor, strict']],
    ['a __proto__ key', next('{"__proto__":{"count":5}}', JSON_TYPE), 400, ["unknown key '__proto__'"]],
    [
      'an unknown parameter',
      { path: '/v1/uids/1?flor=5' },
      400,
      ["the query has an unknown key 'flor'", 'floor, strict'],
    ],
    ['a __proto__ parameter', { path: '/v1/uids/1?__proto__=5' }, 400, ["unknown key '__proto__'"]],
    ['a parameter twice', { path: '/v1/uids/1?floor=5&floor=6' }, 400, ["'floor' twice"]],
    ['a body that is not JSON', next('{', JSON_TYPE), 400, ['is not JSON']],
    ['a body that is not UTF-8', next(Buffer.of(0x22, 0xff, 0x22), JSON_TYPE), 400, ['is not JSON']],
    ['a body that is an array', next('[]', JSON_TYPE), 400, ['must be a JSON object, got an array']],
    ['a body that is null', next('null', JSON_TYPE), 400, ['must be a JSON object, got null']],
    ['a body without a content type', next('{"count":5}'), 415, ['application/json', 'none']],
    [
      'a form-encoded body',
      next('{"count":5}', { 'content-type': 'application/x-www-form-urlencoded' }),
      415,
      ['application/json', 'x-www-form-urlencoded'],
    ],
    ['another charset', next('{}', { 'content-type': 'application/json; charset=latin1' }), 415, ['latin1']],
    ['a compressed body', next('{}', { ...JSON_TYPE, 'content-encoding': 'gzip' }), 415, ['gzip']],
    ['a body that is too long', next(`{"floor":"${'1'.repeat(70_000)}"}`, JSON_TYPE), 413, ['at most 65536 bytes']],
    [
      'an oversized chunked body',
      next('x'.repeat(70_000), { ...JSON_TYPE, 'transfer-encoding': 'chunked' }),
      413,
      ['at most 65536 bytes'],
    ],
    [
      'a GET with a body',
      { path: '/v1/uids/1', body: '{}', headers: { 'content-length': '2' } },
      400,
      ['GET /v1/uids/{uid} takes no body'],
    ],
    ['a unitless timeout', { path: '/v1/uids/1?timeout=500' }, 400, ['timeout must be 1ms to 30s', "'500'"]],
    ['a timeout of 0s', { path: '/v1/uids/1?timeout=0s' }, 400, ['1ms to 30s', "'0s'"]],
    ['a timeout above 30s', { path: '/v1/uids/1', headers: { 'seqsvr-timeout': '31s' } }, 400, ['1ms to 30s', "'31s'"]],
    [
      'a timeout in both the query and a header',
      { path: '/v1/uids/1?timeout=1s', headers: { 'seqsvr-timeout': '1s' } },
      400,
      ['not with both'],
    ],
    ['an unknown path', { path: '/v2/uids/1' }, 404, ["unknown path '/v2/uids/1'", '/openapi.json']],
    ['a path with a .. segment', { path: '/v1/uids/../uids/1' }, 404, ['unknown path']],
    ['an encoded path', { path: '/v1/uids/%31' }, 400, ["'%31'"]],
    ['an absolute URL with a foreign host', { path: 'http://other/v1/uids/1' }, 403, ['localhost', 'other']],
    ['an unknown absolute URL', { path: 'http://localhost/v2/uids/1' }, 404, ["unknown path '/v2/uids/1'"]],
    ['an unsupported Expect header', next('', { expect: 'a wonder' }), 417, ['100-continue', "'a wonder'"]],
    ['GET on a POST endpoint', { path: '/v1/uids/1:next' }, 405, ['takes POST', 'GET']],
    ['a method of WebDAV', { path: '/v1/uids/1', method: 'PROPFIND' }, 405, ['takes GET', 'PROPFIND']],
    ['an OPTIONS preflight request', { path: '/v1/uids/1:next', method: 'OPTIONS' }, 405, ['takes POST']],
    [
      'a cross-origin POST from a browser',
      { path: '/v1/uids/1:next', method: 'POST', headers: { origin: 'http://evil.example' } },
      403,
      ['browser', 'evil'],
    ],
    [
      'a cross-site GET from a browser',
      { path: '/v1/uids/1', headers: { 'sec-fetch-site': 'cross-site' } },
      403,
      ['browser', 'cross-site'],
    ],
    [
      'a foreign Host header (DNS rebinding)',
      { path: '/v1/uids/1', headers: { host: 'evil.example:80' } },
      403,
      ['localhost', 'evil.example'],
    ],
  ];
  for (const [what, question, status, words] of wrong) {
    it(`rejects ${what} with ${status} and the reason`, async () => {
      const reply = await ask(gateway.address, question);
      expect(reply.status, reply.text).to.equal(status);
      expect(reply.json.error).to.include({
        code: status === 403 ? 'PERMISSION_DENIED' : 'INVALID_ARGUMENT',
        retryable: false,
        definite: true,
      });
      for (const word of words) expect(reply.json.error?.['message']).to.include(word);
      expect(memory.callCounts.next).to.equal(0);
    });
  }

  it('sets the Allow header when the method is not allowed', async () => {
    expect((await get('/v1/uids/1:next')).headers['allow']).to.equal('POST');
    expect((await post('/v1/uids/1')).headers['allow']).to.equal('GET, HEAD');
  });

  it('answers HEAD as GET, without the body', async () => {
    const whole = new RawConnection(
      gateway.address,
      'GET /v1/uids/7 HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n',
    );
    const head = new RawConnection(
      gateway.address,
      'HEAD /v1/uids/7 HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n',
    );
    await Promise.all([whole.closed, head.closed]);
    const [headers = '', body = ''] = whole.received.replace(/date: .*\r\n/i, '').split('\r\n\r\n');
    expect([headers.includes('200'), body]).to.deep.equal([true, '{"uid":"7","seq":"0","exact":true}\n']);
    expect(head.received.replace(/date: .*\r\n/i, '')).to.equal(`${headers}\r\n\r\n`);
    const post = new RawConnection(
      gateway.address,
      'HEAD /v1/uids/7:next HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n',
    );
    await post.closed;
    expect(post.received).to.include('HTTP/1.1 405');
  });

  it('accepts an absolute URL as target, and prefers its host to the Host header', async () => {
    const [, port] = gateway.address.split(':');
    for (const start of [`http://localhost:${port}`, 'HTTP://LocalHost', 'https://127.0.0.1:1']) {
      const { status, json } = await get(`${start}/v1/uids/7?floor=0`, { host: 'proxy.example' });
      expect([status, json]).to.deep.equal([200, { uid: '7', seq: '0', exact: true }]);
    }
    expect((await get('http://evil.example/v1/uids/7', { host: 'localhost' })).status).to.equal(403);
  });

  it('ignores an h2c Upgrade header and serves the request, with its body, over HTTP/1.1', async () => {
    const offer = 'connection: Upgrade, HTTP2-Settings\r\nupgrade: h2c\r\nhttp2-settings: AAMAAABkAAQAAP__\r\n';
    const connection = new RawConnection(
      gateway.address,
      'POST /v1/uids/7:next HTTP/1.1\r\nhost: localhost\r\n' +
        `${offer}content-type: application/json\r\ncontent-length: 11\r\n\r\n{"count":5}`,
    );
    await connection.answers();
    connection.socket.destroy();
    expect(connection.received).to.include('HTTP/1.1 200').and.to.include('"last":"5"');
  });

  describe('with many headers', () => {
    const withHeaders = (count: number): string => {
      const filler = Array.from({ length: count - 3 }, (_, at) => `x-${at}: y\r\n`).join('');
      return (
        'POST /v1/uids/7:next HTTP/1.1\r\nhost: localhost\r\n' +
        `${filler}content-type: application/json\r\ncontent-length: 13\r\n\r\n{"floor":"9"}`
      );
    };

    it('reads all of headerCountMax headers, including a final Content-Length', async () => {
      memory.setLastSeq(7, 20n);
      const connection = new RawConnection(gateway.address, withHeaders(GATEWAY_LIMITS.headerCountMax));
      await connection.answers();
      connection.socket.destroy();
      expect(connection.received).to.include('HTTP/1.1 200').and.to.include('"seq":"21"');
      // A body that is not read has nothing wrong in it.
      const wrong = new RawConnection(
        gateway.address,
        withHeaders(GATEWAY_LIMITS.headerCountMax).replace('"9"', 'xyz'),
      );
      await wrong.answers();
      wrong.socket.destroy();
      expect(wrong.received).to.include('HTTP/1.1 400');
    });

    it('returns 431 above headerCountMax, and allocates nothing', async () => {
      const connection = new RawConnection(gateway.address, withHeaders(GATEWAY_LIMITS.headerCountMax + 1));
      await connection.answers();
      connection.socket.destroy();
      expect(connection.received)
        .to.include('HTTP/1.1 431')
        .and.to.include('a request must have at most 64 headers, got 65');
      expect(memory.callCounts.next).to.equal(0);
    });
  });

  it('returns 400 without a Host header in HTTP/1.1, but not in HTTP/1.0', async () => {
    const connection = new RawConnection(gateway.address, 'GET /v1/uids/7 HTTP/1.1\r\nconnection: close\r\n\r\n');
    await connection.closed;
    expect(connection.received).to.include('HTTP/1.1 400').and.to.include('an HTTP/1.1 request requires a host header');
    const old = new RawConnection(gateway.address, 'GET /v1/uids/7 HTTP/1.0\r\n\r\n');
    await old.closed;
    expect(old.received).to.include('HTTP/1.1 200');
  });

  it('accepts localhost and loopback addresses in the Host header', async () => {
    for (const host of ['localhost', 'localhost:80', '127.0.0.1:1', '[::1]', '[::1]:80']) {
      expect((await get('/v1/uids/1', { host })).status, host).to.equal(200);
    }
  });

  it('maps errors from the cluster to their HTTP statuses', async () => {
    memory.setLastSeq(9, 2n ** 63n - 1n);
    const end = await post('/v1/uids/9:next');
    expect([end.status, end.json.error?.['code']]).to.deep.equal([409, 'OUT_OF_RANGE']);
    memory.inject({ method: 'next', fault: { type: 'error', code: 'PERMISSION_DENIED' } });
    expect((await post('/v1/uids/1:next')).status).to.equal(403);
    memory.inject({ method: 'next', fault: { type: 'error', code: 'RESOURCE_EXHAUSTED', retryAfterMs: 60_000 } });
    const busy = await post('/v1/uids/1:next?timeout=20ms');
    expect(busy.status).to.be.oneOf([429, 504]);
  });

  it("returns 504 with definite: false when the seqsvr-timeout header's time expires", async () => {
    memory.inject({ method: 'next', fault: { type: 'delay', delayMs: 60_000 } });
    const { status, json } = await post('/v1/uids/1:next', '', { 'seqsvr-timeout': '300ms' });
    expect(status).to.equal(504);
    expect(json.error).to.include({ code: 'TIMEOUT', definite: false, retryable: true });
  });

  it('returns 503 UNAVAILABLE until serve is called', async () => {
    const early = await HttpGateway.start({
      address: '127.0.0.1:0',
      clock,
      observe: () => undefined,
      onBug: () => undefined,
    });
    others.push(early);
    const { status, headers, json } = await ask(early.address, { path: '/v1/uids/1' });
    expect([status, headers['retry-after'], json.error?.['code'], json.error?.['definite']]).to.deep.equal([
      503,
      '1',
      'UNAVAILABLE',
      true,
    ]);
    early.serve(backendTo(memory.address, { core, table: () => memory.table }));
    expect((await ask(early.address, { path: '/v1/uids/1' })).status).to.equal(200);
  });

  it('reports the status and duration of each response to observe', async () => {
    await post('/v1/uids/1:next');
    await get('/nowhere');
    expect(events.map(({ status }) => status)).to.deep.equal([200, 404]);
    expect(events.every(({ tookMs }) => tookMs >= 0)).to.equal(true);
  });

  it('returns 500 for an unexpected error, hides its message and calls onBug', async () => {
    const bug = new Error('the secret');
    const fail = (): Promise<never> => Promise.reject(bug);
    gateway.serve(fakeBackend({ perform: fail }));
    const { status, text } = await get('/v1/uids/1');
    expect([status, text.includes('secret')]).to.deep.equal([500, false]);
    expect(bugs.splice(0)).to.deep.equal([bug]);
  });

  it('fails to start with INVALID_ARGUMENT if the port is in use, and leaves no timer', async () => {
    const stopped = new VirtualClock();
    const error = await start({ address: gateway.address, clock: stopped }).catch((reason: unknown) => reason);
    expect(stopped.timerCount).to.equal(0);
    expect(SeqError.is(error, 'INVALID_ARGUMENT'), String(error)).to.equal(true);
    expect(String(error)).to.include('is in use by another process');
  });

  describe('with many clients behind one address', () => {
    const NEXT = 'POST /v1/uids/1:next HTTP/1.1\r\nhost: localhost\r\n\r\n';

    it('serves 5,000 keep-alive clients that call concurrently', async function () {
      this.timeout(120_000);
      // The clients share this process with the gateway, so they may be slow to send their first request.
      const shared = await start({ limits: { headersMaxMs: 60_000, requestMaxMs: 60_000, timeoutDefaultMs: 30_000 } });
      const connections: RawConnection[] = [];
      while (connections.length < 5_000) {
        const batch = Array.from({ length: 250 }, () => new RawConnection(shared.address, NEXT));
        connections.push(...batch);
        for (const connection of batch) await connection.answers();
      }
      for (const connection of connections) connection.socket.write(NEXT);
      for (const connection of connections) await connection.answers(2);
      for (const connection of connections) connection.socket.destroy();
      expect(connections.filter(({ received }) => received.match(/HTTP\/1\.1 200/g)?.length === 2).length).to.equal(
        5_000,
      );
    });

    for (const { what, count, body } of [
      { what: 'small chunked bodies', count: 64, body: 'transfer-encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n' },
      { what: 'bodies of the maximum size', count: 16, body: `content-length: 65536\r\n\r\n${'{}'.padEnd(65_536)}` },
    ]) {
      it(`serves ${count} callers that send ${what} concurrently`, async () => {
        memory.inject({ method: 'next', fault: { type: 'delay', delayMs: 20 }, times: count });
        const text = `POST /v1/uids/1:next HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n${body}`;
        const connections = Array.from({ length: count }, () => new RawConnection(gateway.address, text));
        for (const connection of connections) await connection.answers();
        expect(new Set(connections.map(({ received }) => received.slice(0, 12)))).to.deep.equal(
          new Set(['HTTP/1.1 200']),
        );
      });
    }

    it('serves a client that pipelines 16 requests', async () => {
      const connection = new RawConnection(gateway.address, NEXT.repeat(16));
      await connection.answers(16);
      expect(connection.received.match(/HTTP\/1\.1 200/g)).to.have.length(16);
    });

    it('keeps serving other clients when one exceeds the pipeline depth', async () => {
      const greedy = new RawConnection(gateway.address, NEXT.repeat(500));
      await greedy.closed;
      expect((await get('/v1/uids/1')).status).to.equal(200);
    });

    it('evicts a connection that never sent a request when it is full, but not a new or a used one', async () => {
      for (const limits of [{ connectionsMax: 2 }, { connectionsPerAddressMax: 2 }]) {
        let nowMs = 0;
        const small = await start({ limits, clock: { ...clock, nowMs: () => nowMs } });
        const used = new RawConnection(small.address, NEXT);
        await used.answers();
        const silent = new RawConnection(small.address);
        await untilTrue(() => small.stats.openCount >= 2);
        const early = new RawConnection(small.address, NEXT);
        await early.answers();
        nowMs = 1_000;
        expect((await ask(small.address, { path: '/v1/uids/1' })).status).to.equal(200);
        await silent.closed;
        expect([early.received, silent.received, used.socket.closed]).to.deep.equal(['', '', false]);
        used.socket.destroy();
      }
    });
  });

  describe('against abuse', () => {
    const NEXT = 'POST /v1/uids/1:next HTTP/1.1\r\nhost: localhost\r\n';
    const FLOOD = 'GET /readyz HTTP/1.1\r\nhost: localhost\r\n\r\n'.repeat(500);

    it('returns 408 and disconnects a client that sends nothing, partial headers or a partial body', async () => {
      const slow = await start({ limits: { headersMaxMs: 40, requestMaxMs: 60, lateCheckEveryMs: 10 } });
      const connections = [
        '',
        'POST /v1/uids/1:next HTTP/1.1\r\nx: ',
        `${NEXT}content-type: application/json\r\ncontent-length: 20\r\n\r\n{`,
      ].map((initialData) => new RawConnection(slow.address, initialData));
      for (const connection of connections) await connection.closed;
      for (const { received } of connections)
        expect(received).to.include('HTTP/1.1 408').and.to.include('"code":"TIMEOUT"');
      await untilTrue(() => slow.stats.openCount === 0);
      expect(slow.stats).to.include({ lateCount: 3 });
      expect(memory.callCounts.next).to.equal(0);
    });

    it('closes an idle connection after keepAliveMs', async () => {
      const brief = await start({ limits: { keepAliveMs: 20 } });
      const connection = new RawConnection(brief.address, `${NEXT}\r\n`);
      await connection.closed;
      expect(connection.received).to.include('HTTP/1.1 200');
    });

    it('disconnects a client that does not read its responses', async () => {
      const minute = 60_000;
      const others = { headersMaxMs: minute, requestMaxMs: minute, pipelineDepthMax: minute, startsPerTurnMax: minute };
      const strict = await start({ limits: { ...others, lateCheckEveryMs: 5, lateChecksMax: 2 } });
      const connection = new RawConnection(strict.address);
      connection.socket.pause();
      // Answers that no buffer of the system holds all of.
      const question = `GET /openapi.json HTTP/1.1\r\nhost: localhost\r\n\r\n`;
      const push = (): void => {
        while (!connection.socket.destroyed && connection.socket.write(question.repeat(16)));
      };
      connection.socket.on('drain', push);
      push();
      await untilTrue(() => strict.stats.unreadCount > 0);
      connection.socket.destroy();
      expect(strict.stats).to.include({ unreadCount: 1, lateCount: 0 });
    });

    it('sends 100 Continue for an acceptable Content-Length, and 413 for an oversized one', async () => {
      const head = (lengthBytes: number): string =>
        `${NEXT}content-type: application/json\r\nexpect: 100-continue\r\ncontent-length: ${lengthBytes}\r\n\r\n`;
      const long = new RawConnection(gateway.address, head(70_000));
      await long.closed;
      expect(long.received).to.match(/^HTTP\/1\.1 413/);
      const fine = new RawConnection(gateway.address, head(2));
      await fine.answers();
      expect(fine.received).to.equal('HTTP/1.1 100 Continue\r\n\r\n');
      fine.socket.write('{}');
      await fine.answers(2);
      expect(fine.received).to.include('HTTP/1.1 200');
      fine.socket.destroy();
    });

    it('returns 431 for oversized headers and 400 for an HTTP/2 preface', async () => {
      const long = new RawConnection(gateway.address, `${NEXT}x: ${'y'.repeat(9_000)}\r\n\r\n`);
      await long.closed;
      expect(long.received).to.include('HTTP/1.1 431').and.to.include('at most 8192 bytes');
      const strange = new RawConnection(gateway.address, 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
      await strange.closed;
      expect(strange.received).to.include('HTTP/1.1 400').and.to.include('INVALID_ARGUMENT');
      expect(gateway.stats.brokenCount).to.equal(2);
    });

    it('returns 400 for both Content-Length and Transfer-Encoding (request smuggling)', async () => {
      const connection = new RawConnection(
        gateway.address,
        `${NEXT}content-length: 4\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n${NEXT}\r\n`,
      );
      await connection.closed;
      expect(connection.received).to.include('HTTP/1.1 400');
      expect(memory.callCounts.next).to.equal(0);
    });

    it('refuses connections above the total or per-address limit until one closes', async () => {
      for (const limits of [{ connectionsMax: 2 }, { connectionsPerAddressMax: 2 }]) {
        const small = await start({ limits });
        const two = [0, 1].map(() => new RawConnection(small.address, `${NEXT}\r\n`));
        for (const connection of two) await connection.answers();
        const third = new RawConnection(small.address, `${NEXT}\r\n`);
        await third.answers();
        expect(third.received).to.equal('');
        expect(small.stats).to.include({ openCount: 2, refusedCount: 1 });
        two[0]?.socket.destroy();
        await two[0]?.closed;
        // The gateway hears of it a little later.
        let again = new RawConnection(small.address, `${NEXT}\r\n`);
        for (let tries = 0; tries < 100; tries += 1) {
          await again.answers();
          if (again.received !== '') break;
          await pause(1);
          again = new RawConnection(small.address, `${NEXT}\r\n`);
        }
        expect(again.received).to.include('HTTP/1.1 200');
        for (const connection of [...two, again]) connection.socket.destroy();
      }
    });

    it("returns 429 for pipelined requests above a caller's share of inFlightMax", async () => {
      const small = await start({ limits: { inFlightMax: 3 } });
      memory.inject({ method: 'next', fault: { type: 'delay', delayMs: 100 }, times: 2 });
      const connection = new RawConnection(small.address, `${NEXT}\r\n`.repeat(3));
      await connection.answers(3);
      expect(connection.received.match(/HTTP\/1\.1 \d+/g)).to.deep.equal([
        'HTTP/1.1 200',
        'HTTP/1.1 200',
        'HTTP/1.1 429',
      ]);
      expect(connection.received).to.include('retry-after: 1').and.to.include('"retryAfterMs":100');
      expect((await ask(small.address, { path: '/v1/uids/1' })).status).to.equal(200);
    });

    it('closes a connection above pipelineDepthMax and drops its requests, but blocks no address', async () => {
      const small = await start({ limits: { pipelineDepthMax: 2 } });
      const bystander = new RawConnection(small.address, 'GET /v1/uids/1 HTTP/1.1\r\nhost: localhost\r\n\r\n');
      await bystander.answers();
      memory.inject({ method: 'next', fault: { type: 'delay', delayMs: 60_000 }, times: 2 });
      const fine = new RawConnection(small.address, `${NEXT}\r\n`.repeat(2));
      await untilTrue(() => memory.callCounts.next >= 2);
      fine.socket.write(`${NEXT}\r\n`.repeat(500));
      await fine.closed;
      expect(fine.received).to.equal('');
      expect(memory.callCounts.next).to.equal(2);
      // Each flood costs 16.5 faults, which would block the address of any other port.
      for (let floods = 1; floods < 16; floods += 1) await new RawConnection(small.address, FLOOD).closed;
      const again = new RawConnection(small.address, `${NEXT}\r\n`);
      await again.answers();
      expect(again.received).to.include('HTTP/1.1 200');
      expect(small.stats.refusedCount).to.equal(16);
      again.socket.destroy();
      bystander.socket.write('GET /v1/uids/1 HTTP/1.1\r\nhost: localhost\r\n\r\n');
      await bystander.answers(2);
      expect(bystander.received.match(/HTTP\/1\.1 200/g)).to.have.length(2);
      bystander.socket.destroy();
    });

    it('closes only the flooding connections, even if many share one address', async () => {
      const flooded = await start({ limits: { pipelineDepthMax: 8 } });
      const connections = Array.from({ length: 30 }, () => new RawConnection(flooded.address, `${NEXT}\r\n`));
      for (const connection of connections) await connection.answers();
      for (const connection of connections.splice(0, 20)) {
        connection.socket.write(FLOOD);
        await connection.closed;
      }
      for (const connection of connections) {
        connection.socket.write(`${NEXT}\r\n`);
        await connection.answers(2);
        expect(connection.received.match(/HTTP\/1\.1 200/g)).to.have.length(2);
        connection.socket.destroy();
      }
      expect(flooded.stats.refusedCount).to.equal(20);
    });

    it('returns 429 for the first request of a connection while inFlightMax is reached', async () => {
      const small = await start({ limits: { inFlightMax: 1 } });
      memory.inject({ method: 'next', fault: { type: 'delay', delayMs: 60_000 } });
      const slow = new RawConnection(small.address, `${NEXT}\r\n`);
      await untilTrue(() => memory.callCounts.next > 0);
      expect((await ask(small.address, { path: '/v1/uids/1' })).status).to.equal(429);
      slow.socket.destroy();
    });

    it('does not count a request that waits for an unavailable owner toward inFlightMax', async () => {
      const small = await start({ limits: { inFlightMax: 1 } });
      let callCount = 0;
      small.serve(
        fakeBackend({
          perform: (_operation, { onWait }) =>
            callCount++ === 0 ? new Promise(() => onWait?.()) : Promise.resolve({ type: 'current', seq: 1n }),
        }),
      );
      const waiting = new RawConnection(small.address, `${NEXT}\r\n`);
      await untilTrue(() => callCount > 0);
      expect((await ask(small.address, { path: '/v1/uids/1' })).status).to.equal(200);
      waiting.socket.destroy();
    });

    it('releases pipelined requests when their client disconnects', async () => {
      memory.inject({ method: 'next', fault: { type: 'delay', delayMs: 60_000 }, times: 3 });
      const connection = new RawConnection(
        gateway.address,
        `${NEXT}content-type: application/json\r\ncontent-length: 2\r\n\r\n{}`.repeat(3),
      );
      await untilTrue(() => memory.callCounts.next >= 3);
      connection.socket.destroy();
      await expectRecovered(gateway);
    });

    it('queues a body above bodyBytesInFlightMax until space is free, or returns 429 at timeout', async () => {
      const small = await start({ limits: { bodyBytesInFlightMax: 148 } });
      memory.inject({ method: 'next', fault: { type: 'delay', delayMs: 60_000 } });
      const json = `${NEXT}content-type: application/json\r\n`;
      const bodyOf = (sizeBytes: number): string => `content-length: ${sizeBytes}\r\n\r\n${'{}'.padEnd(sizeBytes)}`;
      const statusOf = async (request: string): Promise<string> => {
        const connection = new RawConnection(small.address, request);
        await connection.answers();
        connection.socket.destroy();
        return connection.received.slice(9, 12);
      };
      const first = new RawConnection(small.address, `${json}${bodyOf(90)}`);
      await untilTrue(() => memory.callCounts.next > 0);
      const hurried = json.replace(':next', ':next?timeout=200ms');
      const chunked = `transfer-encoding: chunked\r\n\r\n20\r\n${'{}'.padEnd(32)}\r\n0\r\n\r\n`;
      for (const body of [bodyOf(32), chunked]) expect(await statusOf(`${hurried}${body}`)).to.equal('429');
      expect(await statusOf(`${json}${bodyOf(11)}`)).to.equal('200');
      const waiting = statusOf(`${json}${bodyOf(90)}`);
      await untilTrue(() => small.underWay['bodyBytes'] === 180);
      first.socket.destroy();
      expect(await waiting).to.equal('200');
    });

    it('aborts the call of a disconnected client, reports 499 and frees its slot', async () => {
      const small = await start({ limits: { inFlightMax: 1 } });
      memory.inject({ method: 'next', fault: { type: 'delay', delayMs: 60_000 } });
      const connection = new RawConnection(small.address, `${NEXT}\r\n`);
      await untilTrue(() => memory.callCounts.next > 0);
      connection.socket.destroy();
      await untilTrue(() => core.calls.inFlightCount === 0);
      expect((await ask(small.address, { path: '/v1/uids/1' })).status).to.equal(200);
      expect(events.map(({ status }) => status)).to.deep.equal([499, 200]);
    });
  });

  describe('when it drains', () => {
    it('reports that it is not ready, and closes each connection after its next answer', async () => {
      const kept = new RawConnection(gateway.address, 'GET /readyz HTTP/1.1\r\nhost: localhost\r\n\r\n');
      await kept.answers();
      expect(kept.received).to.include('HTTP/1.1 200').and.to.include('{"ready":true}');
      gateway.drain();
      const ready = await get('/readyz');
      expect([ready.status, ready.json.error?.['code']]).to.deep.equal([503, 'UNAVAILABLE']);
      const { status, headers } = await post('/v1/uids/1:next');
      expect([status, headers['connection']]).to.deep.equal([200, 'close']);
      kept.socket.write('GET /v1/uids/1 HTTP/1.1\r\nhost: localhost\r\n\r\n');
      await kept.closed;
      expect(kept.received).to.include('"seq":"1"');
    });

    it('untilQuiet resolves immediately if idle, after quietMs without calls, or at quietWaitMaxMs', async () => {
      const time = new VirtualClock();
      const asked = await start({ clock: time, limits: { quietMs: 100, quietWaitMaxMs: 500 } });
      asked.drain();
      await asked.untilQuiet();
      let isQuiet = false;
      const wait = (): void => void asked.untilQuiet().then(() => (isQuiet = true));
      const askAndWait = async (ms: number): Promise<void> => {
        expect((await ask(asked.address, { path: '/v1/uids/1' })).status).to.equal(200);
        await time.elapse(ms);
      };
      await askAndWait(0);
      wait();
      await askAndWait(99);
      await askAndWait(50);
      // Probes come for ever.
      for (const path of ['/readyz', '/openapi.json']) await ask(asked.address, { path });
      await time.elapse(49);
      expect(isQuiet).to.equal(false);
      await time.elapse(1);
      expect(isQuiet).to.equal(true);
      isQuiet = false;
      await askAndWait(0);
      wait();
      // 199 ms are over.
      for (let count = 0; count < 6; count += 1) await askAndWait(50);
      expect(isQuiet).to.equal(false);
      await askAndWait(1);
      expect(isQuiet).to.equal(true);
    });
  });

  describe('when it stops', () => {
    it('answers requests in flight with Connection: close, and refuses new connections', async () => {
      memory.inject({ method: 'next', fault: { type: 'delay', delayMs: 50 } });
      const underWay = new RawConnection(gateway.address, 'POST /v1/uids/1:next HTTP/1.1\r\nhost: localhost\r\n\r\n');
      await untilTrue(() => memory.callCounts.next > 0);
      const idle = new RawConnection(gateway.address, 'GET /v1/uids/1 HTTP/1.1\r\nhost: localhost\r\n\r\n');
      await idle.answers();
      const stopped = gateway.stop();
      await underWay.answers();
      expect(underWay.received)
        .to.include('HTTP/1.1 200')
        .and.to.match(/connection: close/i);
      await underWay.closed;
      await idle.closed;
      await stopped;
      others.splice(0);
      const error = await get('/v1/uids/1').catch((reason: unknown) => reason);
      expect(String(error)).to.include('ECONNREFUSED');
    });

    it('closes a connection whose request outlasts drainMs', async () => {
      const impatient = await start({ limits: { drainMs: 10 } });
      memory.inject({ method: 'next', fault: { type: 'delay', delayMs: 60_000 } });
      const connection = new RawConnection(
        impatient.address,
        'POST /v1/uids/1:next HTTP/1.1\r\nhost: localhost\r\n\r\n',
      );
      await untilTrue(() => memory.callCounts.next > 0);
      others.pop();
      await impatient.stop();
      await connection.closed;
      expect(connection.received).to.equal('');
    });
  });
});

function next(body: TestRequest['body'], headers?: TestRequest['headers']): TestRequest {
  return {
    method: 'POST',
    path: '/v1/uids/1:next',
    ...(body === undefined ? {} : { body }),
    ...(headers === undefined ? {} : { headers }),
  };
}
