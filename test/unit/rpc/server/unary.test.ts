import { once } from 'node:events';
import { type ClientHttp2Session, type ClientHttp2Stream, connect, constants } from 'node:http2';
import { connect as dial } from 'node:net';
import { type Metadata, status } from '@grpc/grpc-js';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import {
  type GetRouteRequest,
  type GetRouteResponse,
  RouteServiceService,
} from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { GrpcServer } from '../../../../src/rpc/server/server.ts';
import { type HandlerCall, Handlers } from '../../../../src/rpc/server/service.ts';
import { DISCARD_MAX_BYTES, DISCARD_MAX_MS } from '../../../../src/rpc/server/call-limiter.ts';
import { callHeaders, FLAGS, frame, PREFACE, TYPES } from '../../../harness/network/raw-http2.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { untilTrue } from '../../../harness/until.ts';
import type { Answer } from '../fixture.ts';

const EMPTY: GetRouteResponse = {
  routing: undefined,
  routingDelta: undefined,
  sets: undefined,
  unconfirmed: undefined,
};
const PATH = RouteServiceService.getRoute.path;

describe('UnaryFastPath', () => {
  let clock: VirtualClock;
  let server: GrpcServer;
  let session: ClientHttp2Session;
  let answer: Answer;
  let bugs: unknown[];
  let metadata: Metadata | undefined;

  beforeEach(async () => {
    clock = new VirtualClock();
    answer = () => EMPTY;
    bugs = [];
    const handlers = new Handlers({ clock, onBug: (error) => bugs.push(error) });
    const handle = handlers.unary<GetRouteRequest, GetRouteResponse>((request, context) => answer(request, context));
    const getRoute = (call: HandlerCall<GetRouteRequest>, callback: Parameters<typeof handle>[1]): void => {
      metadata = call.metadata;
      handle(call, callback);
    };
    server = await GrpcServer.start({
      address: '127.0.0.1:0',
      services: [{ definition: RouteServiceService, implementation: { getRoute } }],
      clock,
    });
    session = connect(`http://${server.address}`).on('error', () => undefined);
  });

  afterEach(() => {
    session.destroy();
    server.cut();
  });

  function begin(headers: Record<string, string | string[]> = {}, options = { endStream: false }): ClientHttp2Stream {
    const call = { ':method': 'POST', ':path': PATH, 'content-type': 'application/grpc', te: 'trailers', ...headers };
    return session.request(call, options).on('error', () => undefined);
  }

  /** The status of a call, wherever it stands. */
  async function statusOf(
    stream: ClientHttp2Stream,
  ): Promise<{ code: number; details: string; trailers: Record<string, unknown> }> {
    let trailers: Record<string, unknown> = {};
    const take = (found: Record<string, unknown>): void => {
      if ('grpc-status' in found) trailers = found;
    };
    stream.on('response', take).on('trailers', take).resume();
    await once(stream, 'end');
    return { code: Number(trailers['grpc-status']), details: decodeURI(String(trailers['grpc-message'])), trailers };
  }

  const EMPTY_REQUEST = Buffer.alloc(5);
  const ask = (headers: Record<string, string | string[]> = {}): ClientHttp2Stream => {
    const stream = begin(headers);
    stream.end(EMPTY_REQUEST);
    return stream;
  };
  const countOf = (code: status): number | undefined =>
    server.stats.methods.find(({ method }) => method === 'GetRoute')?.codeCounts[code];

  it('resets the stream of a rejected call after DISCARD_MAX_MS if the client keeps it open', async () => {
    const stream = begin();
    stream.write(Buffer.of(1, 0, 0, 0, 0, 0, 0, 0, 0, 0));
    expect((await statusOf(stream)).code).to.equal(status.UNIMPLEMENTED);
    clock.advance(DISCARD_MAX_MS - 1);
    expect(stream.closed).to.equal(false);
    const closed = once(stream, 'close');
    clock.advance(1);
    await closed;
    expect(stream.rstCode).to.equal(constants.NGHTTP2_NO_ERROR);
  });

  it('stops reading a rejected call after DISCARD_MAX_BYTES, and serves others until it is reset', async () => {
    const stream = begin();
    stream.write(Buffer.concat([Buffer.of(0, 0xff, 0xff, 0xff, 0xff), Buffer.alloc(8 * DISCARD_MAX_BYTES)]));
    expect((await statusOf(stream)).code).to.equal(status.RESOURCE_EXHAUSTED);
    // Each round trip would let another window of the rejected call in.
    for (let count = 0; count < 200; count++) expect((await statusOf(ask())).code).to.equal(status.OK);
    expect(session.socket.bytesWritten).to.be.within(DISCARD_MAX_BYTES, 1.5 * DISCARD_MAX_BYTES);
    clock.advance(DISCARD_MAX_MS);
    await untilTrue(() => stream.closed);
  });

  it('keeps serving a connection after a rejected call sends 640 kB more data', async () => {
    // As a client that has not heard yet: ten times what a connection may have under way.
    const socket = dial(Number(server.address.split(':')[1]), '127.0.0.1');
    const headers = frame({ type: TYPES.headers, flags: FLAGS.endHeaders, stream: 1, payload: callHeaders(PATH) });
    socket.write(
      Buffer.concat([
        PREFACE,
        frame({ type: TYPES.settings }),
        headers,
        frame({ type: TYPES.data, stream: 1, payload: Buffer.alloc(11) }),
      ]),
    );
    await untilTrue(() => countOf(status.UNIMPLEMENTED) === 1);
    const more = frame({ type: TYPES.data, stream: 1, payload: Buffer.alloc(16_000) });
    for (let count = 0; count < 40; count += 1) {
      await new Promise((resolve) => socket.write(more, resolve));
    }
    const next = frame({ type: TYPES.headers, flags: FLAGS.endHeaders, stream: 3, payload: callHeaders(PATH) });
    socket
      .resume()
      .write(
        Buffer.concat([next, frame({ type: TYPES.data, flags: FLAGS.endStream, stream: 3, payload: EMPTY_REQUEST })]),
      );
    await untilTrue(() => countOf(status.OK) === 1);
    socket.destroy();
  });

  it('counts an undecodable request as INTERNAL, not as CANCELLED', async () => {
    const stream = begin();
    stream.end(Buffer.of(0, 0, 0, 0, 1, 0xff));
    expect((await statusOf(stream)).code).to.equal(status.INTERNAL);
    expect([countOf(status.INTERNAL), countOf(status.CANCELLED)]).to.deep.equal([1, 0]);
  });

  it('returns and counts RESOURCE_EXHAUSTED for an oversized response', async () => {
    answer = () => ({ ...EMPTY, sets: { version: 0n, home: 'x'.repeat(16 * 1024 * 1024), sets: [] } });
    expect((await statusOf(ask())).code).to.equal(status.RESOURCE_EXHAUSTED);
    expect([countOf(status.RESOURCE_EXHAUSTED), countOf(status.OK)]).to.deep.equal([1, 0]);
  });

  for (const when of ['synchronously', 'later']) {
    it(`returns INTERNAL and calls onBug for an unencodable response returned ${when}`, async () => {
      const none = { sets: { version: 'no number', sets: 3 } } as unknown as GetRouteResponse;
      answer = () => (when === 'later' ? Promise.resolve(none) : none);
      expect((await statusOf(ask())).code).to.equal(status.INTERNAL);
      expect(bugs).to.have.length(1);
    });
  }

  it('encodes an error message with a lone surrogate, %, non-ASCII text and a newline', async () => {
    answer = () => {
      throw new SeqError('INVALID_ARGUMENT', 'half of a pair: \ud83d, 100 %, ü\n');
    };
    const { code, details } = await statusOf(ask());
    expect([code, details]).to.deep.equal([status.INVALID_ARGUMENT, 'half of a pair: \ufffd, 100 %, ü\n']);
  });

  it('delivers the status of an error whose message has a million characters', async () => {
    answer = () => {
      throw new SeqError('INVALID_ARGUMENT', 'ü'.repeat(1_000_000));
    };
    expect((await statusOf(ask())).code).to.equal(status.INVALID_ARGUMENT);
  });

  it('does not call the handler for a request that is reset before its end', async () => {
    let count = 0;
    answer = () => {
      count += 1;
      return EMPTY;
    };
    const socket = dial(Number(server.address.split(':')[1]), '127.0.0.1').resume();
    const headers = frame({ type: TYPES.headers, flags: FLAGS.endHeaders, stream: 1, payload: callHeaders(PATH) });
    socket.write(
      Buffer.concat([
        PREFACE,
        frame({ type: TYPES.settings }),
        headers,
        frame({ type: TYPES.data, stream: 1, payload: EMPTY_REQUEST }),
      ]),
    );
    await untilTrue(() => server.stats.calls.openCount === 1);
    socket.write(frame({ type: TYPES.rstStream, stream: 1, payload: Buffer.alloc(4) }));
    await untilTrue(() => server.stats.calls.openCount === 0);
    socket.destroy();
    expect(count).to.equal(0);
  });

  it('returns UNIMPLEMENTED for a call that has only headers', async () => {
    expect((await statusOf(begin({}, { endStream: true }))).code).to.equal(status.UNIMPLEMENTED);
  });

  it('keeps timer delays below 2^31 ms for a very large grpc-timeout', async () => {
    let late: ((response: GetRouteResponse) => void) | undefined;
    answer = () => new Promise((resolve) => (late = resolve));
    const delays: number[] = [];
    const after = clock.after.bind(clock);
    clock.after = (delayMs, fire) => {
      delays.push(delayMs);
      return after(delayMs, fire);
    };
    const stream = ask({ 'grpc-timeout': '99999999H' });
    await untilTrue(() => late !== undefined);
    late?.(EMPTY);
    expect((await statusOf(stream)).code).to.equal(status.OK);
    expect(Math.max(...delays)).to.be.below(2 ** 31);
  });

  it('passes metadata to the handler with case-insensitive names and decoded binary values', async () => {
    await statusOf(
      ask({
        'x-name': 'one',
        'x-trace-bin': `${Buffer.of(1, 2).toString('base64')},${Buffer.of(3).toString('base64')}`,
      }),
    );
    expect(metadata?.get('X-Name')).to.deep.equal(['one']);
    expect(metadata?.get('x-trace-bin')).to.deep.equal([Buffer.of(1, 2), Buffer.of(3)]);
    expect(metadata?.get('x-none')).to.deep.equal([]);
  });

  it('answers a call in flight when the server closes', async () => {
    let late: ((response: GetRouteResponse) => void) | undefined;
    answer = () => new Promise((resolve) => (late = resolve));
    const outcome = statusOf(ask());
    await untilTrue(() => late !== undefined);
    const closed = server.close();
    late?.(EMPTY);
    expect((await outcome).code).to.equal(status.OK);
    await closed;
  });

  it('keeps a call open until a paused client has read its large response', async () => {
    answer = () => ({ ...EMPTY, sets: { version: 0n, home: 'x'.repeat(5_000_000), sets: [] } });
    const stream = ask();
    stream.pause();
    await once(stream, 'response');
    expect(server.stats.calls.openCount).to.equal(1);
    let bytes = 0;
    stream.on('data', (chunk: Buffer) => (bytes += chunk.length));
    expect((await statusOf(stream)).code).to.equal(status.OK);
    expect(bytes).to.be.above(5_000_000);
    await untilTrue(() => server.stats.calls.openCount === 0);
  });
});
