import { once } from 'node:events';
import { type ClientHttp2Session, type ClientHttp2Stream, connect as connectHttp2, constants } from 'node:http2';
import { connect, type Socket } from 'node:net';
import type { Readable } from 'node:stream';
import { gzipSync } from 'node:zlib';
import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import { GrpcChannel } from '../../../../src/rpc/client/channel.ts';
import { type GetRouteRequest, RouteServiceService, SeqServiceService } from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { FAULT_DECAY_PER_SECOND, FAULTS_MAX } from '../../../../src/rpc/server/abuse-tracker.ts';
import { CALLS_PER_ADDRESS_MAX, REQUEST_MAX_MS, UNFINISHED_MAX } from '../../../../src/rpc/server/call-limiter.ts';
import { EXPIRY_CHECK_EVERY_MS, MAX_CONNECTION_AGE_MS } from '../../../../src/rpc/server/connection-age.ts';
import { PACED_CONNECTION_MS, PACED_OFFENCE_MS } from '../../../../src/rpc/server/listener.ts';
import { PREFACE_TIMEOUT_MS } from '../../../../src/rpc/server/preface.ts';
import {
  ADDED_CALLS_REVIEW_MS,
  CALLS_PER_CONNECTION_MAX,
  CONTROL_FRAMES_PER_TURN_MAX,
  HEADER_FIELDS_MAX,
} from '../../../../src/rpc/server/http2-layer.ts';
import {
  FULL_CONNECTIONS_PER_ADDRESS_MAX,
  HEADERS_MAX_BYTES,
  REDUCED_CALLS_MAX,
} from '../../../../src/rpc/server/http2-layer.ts';
import { RECEIVE_BUDGET_BYTES } from '../../../../src/rpc/message-reader.ts';
import { RESET_RATE } from '../../../../src/rpc/server/resets.ts';
import { GrpcServer, type ServeOptions } from '../../../../src/rpc/server/server.ts';
import { Handlers } from '../../../../src/rpc/server/service.ts';
import {
  callHeaders,
  FLAGS,
  frame,
  headerFrames,
  PREFACE as PREFACE_BYTES,
  TYPES,
} from '../../../harness/network/raw-http2.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { untilTrue } from '../../../harness/until.ts';

const PREFACE = 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n';
const RESOURCE_EXHAUSTED = '8';
/** How a client begins. */
const GREETING = Buffer.concat([PREFACE_BYTES, frame({ type: TYPES.settings })]);
const UNIMPLEMENTED = '12';

describe('limiters of a gRPC server', () => {
  let clock: VirtualClock;
  let server: GrpcServer;
  let port: number;
  const sockets: Socket[] = [];
  const sessions: ClientHttp2Session[] = [];
  let blocked: string[];
  let floods: string[];

  beforeEach(() => start());

  async function start(options: Partial<ServeOptions> = {}): Promise<void> {
    clock = new VirtualClock();
    [blocked, floods] = [[], []];
    const handlers = new Handlers({ clock, onBug: (error) => expect.fail(String(error)) });
    const implementation = {
      getRoute: handlers.unary(({ setsVersion }: GetRouteRequest) => {
        if (setsVersion === 666n) throw new SeqError('INVALID_ARGUMENT', 'a version that is none');
        return {};
      }),
    };
    // These calls never end.
    const waiting = {
      stable: handlers.unary(() => new Promise(() => undefined)),
      watch: (stream: Readable) => void stream.resume(),
    };
    const services = [
      { definition: RouteServiceService, implementation },
      { definition: SeqServiceService, implementation: waiting },
    ];
    server = await GrpcServer.start({
      address: '127.0.0.1:0',
      services,
      clock,
      onBlocked: (address) => blocked.push(address),
      onResetFlood: (address) => floods.push(address),
      ...options,
    });
    port = Number(server.address.split(':')[1]);
  }

  afterEach(() => {
    for (const socket of sockets.splice(0)) socket.destroy();
    for (const session of sessions.splice(0)) session.destroy();
    server.cut();
  });

  /** An open connection that says `text`. */
  async function dial(text = ''): Promise<Socket> {
    const socket = connect(port, '127.0.0.1');
    sockets.push(socket.on('error', () => undefined));
    await once(socket, 'connect');
    if (text !== '') socket.write(text);
    return socket.resume();
  }

  /** A call whose headers are sent and whose request is not. */
  function halfCall(session: ClientHttp2Session, path: string = RouteServiceService.getRoute.path): ClientHttp2Stream {
    const headers = { ':method': 'POST', ':path': path, 'content-type': 'application/grpc', te: 'trailers' };
    return session.request(headers, { endStream: false }).on('error', () => undefined);
  }

  async function http2(): Promise<ClientHttp2Session> {
    const session = connectHttp2(`http://127.0.0.1:${port}`).on('error', () => undefined);
    sessions.push(session);
    await once(session, 'connect');
    return session;
  }

  /** Resolves once the other side has cut it, with a reset or without. */
  const cut = (socket: Socket): Promise<void> => new Promise((resolve) => socket.once('close', () => resolve()));
  const connections = () => server.stats.connections;

  it('closes a connection with a missing or partial preface after PREFACE_TIMEOUT_MS', async () => {
    const silent = await dial();
    const half = await dial(PREFACE.slice(0, 10));
    await untilTrue(() => connections().openCount === 2);
    clock.advance(PREFACE_TIMEOUT_MS - 1);
    expect(connections()).to.include({ openCount: 2, silentCount: 0 });
    const ends = [cut(silent), cut(half)];
    clock.advance(1);
    await Promise.all(ends);
    await untilTrue(() => connections().openCount === 0);
    expect(connections().silentCount).to.equal(2);
  });

  for (const { what, text, faultyCount } of [
    { what: 'does not block an address for silent connections', text: '', faultyCount: 0 },
    { what: 'blocks an address for unfinished prefaces', text: PREFACE.slice(0, 8), faultyCount: 1 },
  ]) {
    it(what, async () => {
      await Promise.all(Array.from({ length: FAULTS_MAX }, () => dial(text)));
      await untilTrue(() => connections().openCount === FAULTS_MAX);
      clock.advance(PREFACE_TIMEOUT_MS);
      await untilTrue(() => connections().openCount === 0);
      await dial();
      await untilTrue(() => connections().openCount + connections().faultyCount > 0);
      expect(connections()).to.include({ silentCount: FAULTS_MAX, faultyCount });
    });
  }

  it('reads a preface that arrived while the process was stalled before it times out', async () => {
    const socket = await dial();
    await untilTrue(() => connections().openCount === 1);
    socket.write(GREETING);
    // The bytes are in the kernel, and the server has not read them yet.
    clock.advance(PREFACE_TIMEOUT_MS);
    await untilTrue(() => socket.bytesRead > 0 || socket.destroyed);
    expect(connections()).to.include({ openCount: 1, silentCount: 0 });
  });

  it('immediately closes a connection that uses another protocol', async () => {
    await cut(await dial('EHLO example.com\r\n'));
    expect(connections()).to.include({ wrongProtocolCount: 1, silentCount: 0 });
  });

  it('answers an HTTP/1.x request with 400 and a hint about gRPC, and closes the connection', async () => {
    for (const says of ['GET /v1/uids/42 HTTP/1.1\r\n\r\n', 'POST /v1/uids/42:next HTTP/1.0\r\n\r\n']) {
      const socket = await dial();
      let heard = '';
      socket.on('data', (chunk: Buffer) => (heard += chunk.toString()));
      const end = cut(socket);
      socket.write(says);
      await end;
      expect(heard)
        .to.match(/^HTTP\/1\.1 400 /)
        .and.to.include('this port speaks gRPC');
    }
    expect(connections()).to.include({ wrongProtocolCount: 2, silentCount: 0 });
  });

  it('accepts a preface split into chunks, and keeps serving calls', async () => {
    const socket = await dial(PREFACE.slice(0, 3));
    await untilTrue(() => connections().openCount === 1);
    const answered = once(socket, 'data');
    socket.write(PREFACE.slice(3));
    // An empty SETTINGS frame; the server answers with its own.
    socket.write(Buffer.from([0, 0, 0, 4, 0, 0, 0, 0, 0]));
    await answered;
    clock.advance(PREFACE_TIMEOUT_MS);
    expect(connections()).to.include({ openCount: 1, silentCount: 0 });
    const channel = new GrpcChannel({ address: server.address, clock: systemClock });
    await channel.call(RouteServiceService.getRoute, { setsVersion: 0n }, { timeoutMs: 5_000 });
    channel.close();
  });

  it('reduces maxConcurrentStreams for connections above FULL_CONNECTIONS_PER_ADDRESS_MAX', async () => {
    const limits: (number | undefined)[] = [];
    for (let count = 0; count <= FULL_CONNECTIONS_PER_ADDRESS_MAX; count++) {
      const session = await http2();
      const [settings] = (await once(session, 'remoteSettings')) as [{ readonly maxConcurrentStreams?: number }];
      limits.push(settings.maxConcurrentStreams);
      if (count < FULL_CONNECTIONS_PER_ADDRESS_MAX) continue;
      await untilTrue(() => session.remoteSettings.maxConcurrentStreams === REDUCED_CALLS_MAX);
    }
    expect(limits.slice(0, -1)).to.deep.equal(limits.slice(0, -1).fill(100));
  });

  for (const { method, count, otherCount } of [
    { method: 'stable', count: CALLS_PER_ADDRESS_MAX, otherCount: 0 },
    { method: 'stable', count: 150, otherCount: FULL_CONNECTIONS_PER_ADDRESS_MAX },
  ] as const) {
    it(`serves a call beside ${count} open ${method} calls on connection ${otherCount + 1} of an address`, async () => {
      for (let opened = 0; opened < otherCount; opened++) await http2();
      await untilTrue(() => connections().openCount === otherCount);
      const session = await http2();
      await untilTrue(
        () => session.remoteSettings.maxConcurrentStreams === (otherCount === 0 ? 100 : REDUCED_CALLS_MAX),
      );
      for (let opened = 0; opened < count; opened++)
        halfCall(session, SeqServiceService[method].path).end(Buffer.alloc(5));
      const [trailers] = await once(halfCall(session).end(Buffer.alloc(5)).resume(), 'trailers');
      expect(trailers).to.include({ 'grpc-status': '0' });
      expect(server.stats.calls).to.include({ openCount: count, refusedCount: 0, unfinishedCount: 0 });
    });
  }

  it('sends GOAWAY between 90% and 100% of MAX_CONNECTION_AGE_MS', async () => {
    const session = await http2();
    const goaway = once(session, 'goaway');
    const call = halfCall(session).resume();
    call.end(Buffer.alloc(5));
    await once(call, 'end');
    clock.advance(0.9 * MAX_CONNECTION_AGE_MS - EXPIRY_CHECK_EVERY_MS);
    expect(connections()).to.include({ openCount: 1, expiredCount: 0 });
    clock.advance(0.1 * MAX_CONNECTION_AGE_MS + EXPIRY_CHECK_EVERY_MS);
    expect(connections().expiredCount).to.equal(1);
    await goaway;
    await untilTrue(() => connections().openCount === 0);
  });

  it('ends a call with RESOURCE_EXHAUSTED when no request arrives within REQUEST_MAX_MS', async () => {
    const stream = halfCall(await http2());
    await untilTrue(() => server.stats.calls.openCount === 1);
    const answer = once(stream, 'response') as Promise<[Record<string, string>]>;
    clock.advance(REQUEST_MAX_MS - 1);
    expect(server.stats.calls.unfinishedCount).to.equal(0);
    clock.advance(2_000);
    const [headers] = await answer;
    expect(headers['grpc-status']).to.equal(RESOURCE_EXHAUSTED);
    expect(decodeURI(headers['grpc-message'] ?? '')).to.equal(`the request did not arrive within ${REQUEST_MAX_MS} ms`);
    await untilTrue(() => server.stats.calls.openCount === 0);
    expect(countedOf('GetRoute')).to.deep.equal({
      startedCount: 1,
      handled: [[Number(RESOURCE_EXHAUSTED), 1]],
      tookMs: REQUEST_MAX_MS,
    });
  });

  it('keeps a stream open that has sent nothing yet, but not one with half a first message', async () => {
    const session = await http2();
    halfCall(session, SeqServiceService.watch.path);
    const half = halfCall(session, SeqServiceService.watch.path);
    half.write(Buffer.of(0, 0, 0, 0, 9, 1));
    await untilTrue(() => (server.underWay['requestBytes'] ?? 0) > 0);
    clock.advance(REQUEST_MAX_MS + 2_000);
    expect(await statusOf(half)).to.equal(RESOURCE_EXHAUSTED);
    expect(server.stats.calls.unfinishedCount).to.equal(1);
  });

  it('lowers the limit of a connection after its long polls have ended, and raises it again', async () => {
    const session = await http2();
    for (let round = 0; round < 2; round++) {
      const polls = Array.from({ length: 2 * CALLS_PER_CONNECTION_MAX }, () =>
        halfCall(session, SeqServiceService.stable.path).end(Buffer.alloc(5)),
      );
      await untilTrue(
        () => server.stats.calls.openCount === polls.length && server.underWay['unfinishedRequests'] === 0,
      );
      // The server stops reading after a burst of resets, so the last one arrives only once that pause is over.
      for (const poll of polls.slice(1)) poll.close(constants.NGHTTP2_CANCEL);
      await untilTrue(() => server.stats.calls.openCount < CALLS_PER_CONNECTION_MAX / 2);
      polls[0]!.close(constants.NGHTTP2_CANCEL);
      await untilTrue(() => {
        clock.advance(ADDED_CALLS_REVIEW_MS);
        const { maxConcurrentStreams } = session.remoteSettings;
        return server.stats.calls.openCount === 0 && maxConcurrentStreams === CALLS_PER_CONNECTION_MAX;
      });
    }
    expect(countedOf('Stable').startedCount).to.equal(4 * CALLS_PER_CONNECTION_MAX);
  });

  it('serves a burst in which the headers of all calls arrive before their requests', async () => {
    const calls: ClientHttp2Stream[] = [];
    for (let count = 0; count < FULL_CONNECTIONS_PER_ADDRESS_MAX; count++) {
      const session = await http2();
      calls.push(...Array.from({ length: 100 }, () => halfCall(session).resume()));
    }
    await untilTrue(() => countedOf('GetRoute').startedCount === calls.length);
    await Promise.all(calls.map((call) => once(call.end(Buffer.alloc(5)), 'close')));
    expect(countedOf('GetRoute').handled).to.deep.equal([[0, calls.length]]);
  });

  it('ends the oldest call without a request above UNFINISHED_MAX, and keeps serving others', async () => {
    const one = await http2();
    const other = await http2();
    const oldest = halfCall(one);
    await untilTrue(() => server.stats.calls.openCount === 1);
    const answer = once(oldest, 'response') as Promise<[Record<string, string>]>;
    // One connection has room for so many calls only if they are long polls.
    for (let count = 0; count < UNFINISHED_MAX; count += 1) halfCall(other, SeqServiceService.stable.path);
    const [headers] = await answer;
    expect(headers['grpc-status']).to.equal(RESOURCE_EXHAUSTED);
    expect(server.stats.calls).to.include({ openCount: UNFINISHED_MAX, unfinishedCount: 1 });
    const channel = new GrpcChannel({ address: server.address, clock: systemClock });
    await channel.call(RouteServiceService.getRoute, { setsVersion: 0n }, { timeoutMs: 5_000 });
    channel.close();
  });

  for (const [what, missing] of Object.entries({ 'are incomplete': 1, 'are complete, on streams left open,': 0 })) {
    it(`ends the oldest call when requests that ${what} exceed RECEIVE_BUDGET_BYTES`, async () => {
      // Node's own client sends no more than one of them on a connection.
      const part = Buffer.alloc(4 * 1024 * 1024 - 1);
      part.writeUInt32BE(part.length - 5 + missing, 1);
      const first = halfCall(await http2());
      const answer = statusOf(first);
      first.write(part);
      for (let heldBytes = part.length; heldBytes <= RECEIVE_BUDGET_BYTES; heldBytes += part.length)
        halfCall(await http2()).write(part);
      expect(await answer).to.equal(RESOURCE_EXHAUSTED);
      const channel = new GrpcChannel({ address: server.address, clock: systemClock });
      await channel.call(RouteServiceService.getRoute, { setsVersion: 0n }, { timeoutMs: 5_000 });
      channel.close();
    });
  }

  /** What a call is answered with, by a server that never saw its request whole or did not want it. */
  async function statusOf(stream: ClientHttp2Stream): Promise<string | undefined> {
    const [headers] = (await once(stream, 'response')) as [Record<string, string>];
    return headers['grpc-status'];
  }

  it('rejects a compressed request with UNIMPLEMENTED', async () => {
    const session = await http2();
    const stream = session
      .request({
        ':method': 'POST',
        ':path': '/seqsvr.v1.RouteService/GetRoute',
        'content-type': 'application/grpc',
        te: 'trailers',
        'grpc-encoding': 'gzip',
      })
      .on('error', () => undefined);
    stream.end(Buffer.concat([Buffer.from([1, 0, 0, 0, 20]), gzipSync(Buffer.alloc(1))]));
    const [headers] = (await once(stream, 'response')) as [Record<string, string>];
    expect(headers).to.include({ 'grpc-status': UNIMPLEMENTED, 'grpc-accept-encoding': 'identity' });
    expect(server.stats.calls.compressedCount).to.equal(1);
  });

  it('advertises HEADERS_MAX_BYTES and rejects a call with larger headers', async () => {
    const session = await http2();
    if (session.remoteSettings.maxHeaderListSize !== HEADERS_MAX_BYTES) await once(session, 'remoteSettings');
    expect(session.remoteSettings.maxHeaderListSize).to.equal(HEADERS_MAX_BYTES);
    // By hand, for node's own client keeps to what the server says.
    const socket = await dial();
    const greeted = once(socket, 'data');
    socket.write(GREETING);
    await greeted;
    // The bound holds once it is acknowledged; who does not do that is bounded by what a server forgives.
    const acknowledged = frame({ type: TYPES.settings, flags: FLAGS.acknowledge });
    const callWith = (fillerBytes: number, stream: number): Buffer =>
      headerFrames(callHeaders('/seqsvr.v1.RouteService/GetRoute', [['x-filler', 'x'.repeat(fillerBytes)]]), stream);
    socket.write(Buffer.concat([acknowledged, callWith(HEADERS_MAX_BYTES, 1), callWith(HEADERS_MAX_BYTES / 2, 3)]));
    await untilTrue(() => server.stats.calls.openCount > 0);
    expect(server.stats.calls.openCount).to.equal(1);
  });

  it('rejects a call with too many header fields, even if the client never acknowledged the limit', async () => {
    const socket = await dial();
    const callWith = (fieldCount: number, stream: number): Buffer => {
      const more = Array.from({ length: fieldCount }, (_, at) => [`x-more-${at}`, 'm'] as const);
      return headerFrames(callHeaders('/seqsvr.v1.RouteService/GetRoute', more), stream);
    };
    socket.write(Buffer.concat([GREETING, callWith(HEADER_FIELDS_MAX, 1), callWith(HEADER_FIELDS_MAX / 2, 3)]));
    await untilTrue(() => server.stats.calls.openCount > 0);
    expect(server.stats.calls.openCount).to.equal(1);
  });

  const oversizedHeaders: Record<string, (readonly [string, string])[]> = {
    'too many header fields': Array.from({ length: HEADER_FIELDS_MAX }, (_, at) => [`x-more-${at}`, 'm']),
    'too long a header': [['x-more', 'm'.repeat(HEADERS_MAX_BYTES)]],
    // Node drops all but the first value of this field from the object of headers.
    'too long a repeated header': Array.from({ length: 16 }, () => ['user-agent', 'm'.repeat(HEADERS_MAX_BYTES / 16)]),
  };
  for (const [what, more] of Object.entries(oversizedHeaders))
    it(`blocks an address that keeps sending calls with ${what}`, async () => {
      const block = callHeaders('/seqsvr.v1.RouteService/GetRoute', more);
      const socket = await dial();
      const end = cut(socket);
      const answerTo = async (bytes: Buffer): Promise<void> => {
        await Promise.race([end, new Promise((resolve) => socket.once('data', resolve).write(bytes))]);
        clock.flushDeferred();
      };
      await answerTo(GREETING);
      let count = 0;
      for (; count < 2 * FAULTS_MAX && !socket.destroyed; count += 1)
        await answerTo(headerFrames(block, 1 + 2 * count));
      expect(connections()).to.include({ blockedCount: 1, faultyCount: 1 });
      expect(count).to.be.at.least(FAULTS_MAX);
    });

  it('blocks an address whose connections keep opening far more calls than their limit', async () => {
    const block = callHeaders('/seqsvr.v1.RouteService/GetRoute');
    const calls = Array.from({ length: 20 * CALLS_PER_CONNECTION_MAX }, (_, at) => headerFrames(block, 1 + 2 * at));
    for (let count = 0; count < FAULTS_MAX / 8 && connections().blockedCount === 0; count += 1) {
      const socket = await dial();
      await cut(socket.resume().end(Buffer.concat([GREETING, ...calls])));
      clock.flushDeferred();
    }
    expect(connections().blockedCount).to.equal(1);
  });

  it('temporarily blocks an address that repeatedly floods header frames', async () => {
    // Headers without an end (CVE-2024-27316).
    const flood = Array.from({ length: 300 }, (_, at) => [`x-more-${at}`, 'm'.repeat(1_000)] as const);
    const nonsense = headerFrames(callHeaders('/', flood), 1);
    for (let count = 0; connections().faultyCount === 0; count += 1) {
      expect(count).to.be.below(FAULTS_MAX);
      const socket = await dial();
      const end = cut(socket);
      socket.write(Buffer.concat([GREETING, nonsense]));
      await end;
    }
    clock.advance((FAULTS_MAX / FAULT_DECAY_PER_SECOND) * 1_000);
    await http2();
  });

  const pings = (count: number): Buffer =>
    Buffer.concat(Array.from({ length: count }, () => frame({ type: TYPES.ping, payload: Buffer.alloc(8) })));

  it('with isShared closes a connection that floods PING frames, but blocks no address', async () => {
    server.cut();
    await start({ isShared: true });
    const offender = await dial();
    const end = cut(offender);
    offender.write(Buffer.concat([GREETING, pings(CONTROL_FRAMES_PER_TURN_MAX + 1)]));
    await end;
    expect([connections().faultyCount, connections().blockedCount, blocked]).to.deep.equal([1, 0, []]);
  });

  it('closes a connection that floods PING frames, and temporarily blocks its address', async () => {
    const honest = await dial();
    honest.write(Buffer.concat([GREETING, pings(CONTROL_FRAMES_PER_TURN_MAX / 2)]));
    await once(honest, 'data');
    const end = cut(honest);
    honest.write(pings(CONTROL_FRAMES_PER_TURN_MAX + 1));
    await end;
    expect(connections().faultyCount).to.equal(1);
    await cut(await dial());
    expect([connections().faultyCount, connections().blockedCount, blocked]).to.deep.equal([2, 1, ['127.0.0.1']]);
    clock.advance((FAULTS_MAX / FAULT_DECAY_PER_SECOND) * 1_000);
    await http2();
  });

  /**
   * Sends rounds of calls that are reset in the read that opens them, until the server has read all or closes the
   * connection. The answer to a PING shows that a round was read. `stride` leaves out ids, as Node does with the
   * streams that it refuses.
   */
  async function resetCalls(socket: Socket, { count, stride = 1 }: { count: number; stride?: number }) {
    const perRound = 64;
    const [headers, mark] = [callHeaders(RouteServiceService.getRoute.path), Buffer.from('all read')];
    socket.write(GREETING);
    for (let first = 0; first < count && !socket.destroyed; first += perRound * stride) {
      const calls = Array.from({ length: perRound }, (_, at) => 2 * (first + at * stride) + 1).flatMap((stream) => [
        headerFrames(headers, stream),
        frame({ type: TYPES.rstStream, stream, payload: Buffer.of(0, 0, 0, constants.NGHTTP2_CANCEL) }),
      ]);
      const isRead = Promise.withResolvers<void>();
      const onData = (chunk: Buffer) => chunk.includes(mark) && isRead.resolve();
      socket.on('data', onData).on('close', isRead.resolve);
      socket.write(Buffer.concat([...calls, frame({ type: TYPES.ping, payload: mark })]));
      await isRead.promise;
      socket.off('data', onData).off('close', isRead.resolve);
      clock.advance(0);
    }
  }

  it('keeps a connection that resets as many calls as an address may have open', async () => {
    const socket = await dial();
    await resetCalls(socket, { count: CALLS_PER_ADDRESS_MAX });
    expect([socket.destroyed, connections().faultyCount, blocked, floods]).to.deep.equal([false, 0, [], []]);
  });

  for (const [what, stride] of Object.entries({ 'sees each': 1, 'sees only some': 100 })) {
    it(`closes a connection for a flood of resets of which it ${what}, and reports that`, async () => {
      const socket = await dial();
      await resetCalls(socket, { count: 2 * RESET_RATE.burst, stride });
      expect([socket.destroyed, connections().faultyCount, floods]).to.deep.equal([true, 1, ['127.0.0.1']]);
      await untilTrue(() => server.stats.calls.openCount === 0);
    });
  }

  it('with isShared closes an abusive connection and throttles new ones instead of blocking', async () => {
    server.cut();
    await start({ isShared: true });
    const bystander = await dial();
    bystander.write(GREETING);
    const offender = await dial();
    await Promise.all([resetCalls(offender, { count: 2 * RESET_RATE.burst }), cut(offender)]);
    const newcomers = [await dial(), await dial()];
    for (const socket of newcomers) socket.write(GREETING);
    await untilTrue(() => connections().openCount === 3);
    // Three PINGs of the bystander take longer than the greeting of a newcomer would.
    for (let count = 0; count < 3; count++) {
      const { bytesRead } = bystander;
      bystander.write(Buffer.from([0, 0, 8, 6, 0, 0, 0, 0, 0, ...Buffer.alloc(8)]));
      await untilTrue(() => bystander.bytesRead > bytesRead);
    }
    expect(newcomers.map(({ bytesRead }) => bytesRead)).to.deep.equal([0, 0]);
    clock.advance(PACED_OFFENCE_MS + PACED_CONNECTION_MS);
    await untilTrue(() => newcomers[0]!.bytesRead > 0);
    expect(newcomers[1]!.bytesRead).to.equal(0);
    clock.advance(PACED_CONNECTION_MS);
    await untilTrue(() => newcomers[1]!.bytesRead > 0);
    expect([bystander.destroyed, connections().faultyCount, blocked]).to.deep.equal([false, 1, []]);
  });

  it('closes a connection after too many undecodable requests', async () => {
    const session = await http2();
    const end = new Promise((resolve) => session.once('close', resolve));
    const unreadable = Buffer.concat([Buffer.from([0, 0, 0, 0, 1]), Buffer.of(0xff)]);
    for (let count = 0; count < FAULTS_MAX && !session.destroyed; count += 1) {
      const stream = halfCall(session);
      stream.end(unreadable);
      await new Promise((resolve) => stream.once('close', resolve).resume());
    }
    await end;
    expect(connections().faultyCount).to.equal(1);
  });

  it('does not penalize a connection for repeated INVALID_ARGUMENT responses', async () => {
    const channel = new GrpcChannel({ address: server.address, clock: systemClock });
    for (let count = 0; count <= FAULTS_MAX; count += 1) {
      const refused = await channel
        .call(RouteServiceService.getRoute, { setsVersion: 666n }, { timeoutMs: 5_000 })
        .catch((error: unknown) => error);
      expect(refused).to.include({ code: 'INVALID_ARGUMENT' });
    }
    expect(connections().faultyCount).to.equal(0);
    channel.close();
  });

  it('does not count immediately reset calls as open', async () => {
    const socket = await dial(PREFACE);
    const payload = callHeaders('/seqsvr.v1.RouteService/GetRoute');
    const takenBack = Array.from({ length: 100 }, (_, at) => 1 + 2 * at).flatMap((stream) => [
      frame({ type: TYPES.headers, flags: FLAGS.endHeaders, stream, payload }),
      frame({ type: TYPES.rstStream, stream, payload: Buffer.from([0, 0, 0, constants.NGHTTP2_CANCEL]) }),
    ]);
    socket.write(Buffer.concat([frame({ type: TYPES.settings }), ...takenBack]));
    // This stream stays open. Its arrival proves that the reset ones arrived.
    socket.write(frame({ type: TYPES.headers, flags: FLAGS.endHeaders, stream: 201, payload }));
    await untilTrue(() => server.stats.calls.openCount === 1 && socket.bytesRead > 0);
    expect(server.stats.calls).to.include({ openCount: 1, refusedCount: 0, unfinishedCount: 0 });
  });

  for (const [what, ending] of Object.entries({
    'a reset with an error code': frame({
      type: TYPES.rstStream,
      stream: 1,
      payload: Buffer.of(0, 0, 0, constants.NGHTTP2_INTERNAL_ERROR),
    }),
    'a violation of HTTP/2': frame({ type: TYPES.continuation, stream: 1 }),
  }))
    it(`survives a call that arrives in one read with ${what}`, async () => {
      const socket = await dial();
      const end = cut(socket);
      socket.end(Buffer.concat([GREETING, headerFrames(callHeaders(RouteServiceService.getRoute.path), 1), ending]));
      await end;
      const channel = new GrpcChannel({ address: server.address, clock: systemClock });
      await channel.call(RouteServiceService.getRoute, { setsVersion: 0n }, { timeoutMs: 5_000 });
      channel.close();
      expect(server.stats.calls).to.include({ openCount: 0, unfinishedCount: 0 });
    });

  it('counts a call that the client resets as CANCELLED and no longer open', async () => {
    // Node's own client ends its stream before it takes it back.
    const socket = await dial();
    const payload = callHeaders('/seqsvr.v1.RouteService/GetRoute');
    socket.write(
      Buffer.concat([GREETING, frame({ type: TYPES.headers, flags: FLAGS.endHeaders, stream: 1, payload })]),
    );
    await untilTrue(() => server.stats.calls.openCount === 1);
    socket.write(frame({ type: TYPES.rstStream, stream: 1, payload: Buffer.of(0, 0, 0, constants.NGHTTP2_CANCEL) }));
    await untilTrue(() => server.stats.calls.openCount === 0);
    expect(server.stats.calls).to.include({ refusedCount: 0, unfinishedCount: 0 });
    expect(countedOf('GetRoute')).to.deep.equal({ startedCount: 1, handled: [[1, 1]], tookMs: 0 });
  });

  it('counts started and handled calls per method', async () => {
    const channel = new GrpcChannel({ address: server.address, clock: systemClock });
    for (let round = 0; round < 3; round += 1)
      await channel.call(RouteServiceService.getRoute, { setsVersion: 0n }, { timeoutMs: 5_000 });
    channel.close();
    expect(countedOf('GetRoute')).to.deep.equal({ startedCount: 3, handled: [[0, 3]], tookMs: 0 });
  });

  /** By the clock of the server. */
  function countedOf(method: string) {
    const found = server.stats.methods.find((counts) => counts.method === method);
    const handled = [...(found?.codeCounts ?? [])].flatMap((count, code) => (count > 0 ? [[code, count]] : []));
    return { startedCount: found?.startedCount, handled, tookMs: found?.durationSumMs };
  }
});
