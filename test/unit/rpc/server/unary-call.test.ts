import { once } from 'node:events';
import { type ClientHttp2Session, type ClientHttp2Stream, connect, constants } from 'node:http2';
import { expect } from 'chai';
import { GetRouteRequest, GetRouteResponse, RouteServiceService } from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { GrpcServer } from '../../../../src/rpc/server/server.ts';
import { type CallContext, Handlers } from '../../../../src/rpc/server/service.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { untilTrue } from '../../../harness/until.ts';
import type { Answer } from '../fixture.ts';

const REQUEST_BYTES_MAX = 1_000;
const UNIMPLEMENTED = '12';
const INTERNAL = '13';
const DEADLINE_EXCEEDED = '4';
const RESOURCE_EXHAUSTED = '8';
const EMPTY: GetRouteResponse = {
  routing: undefined,
  routingDelta: undefined,
  sets: undefined,
  unconfirmed: undefined,
};

interface Outcome {
  readonly headers: Record<string, unknown>;
  readonly body: Buffer;
  readonly trailers: Record<string, unknown>;
}

describe('a unary call from a raw HTTP/2 client', () => {
  let clock: VirtualClock;
  let server: GrpcServer;
  let session: ClientHttp2Session;
  let answer: Answer;

  beforeEach(async () => {
    clock = new VirtualClock();
    answer = ({ setsVersion }) => ({ ...EMPTY, sets: { version: setsVersion, home: '', sets: [] } });
    const handlers = new Handlers({ clock, onBug: (error) => expect.fail(String(error)) });
    const implementation = {
      getRoute: handlers.unary<GetRouteRequest, GetRouteResponse>((request, context) => answer(request, context)),
    };
    const services = [{ definition: RouteServiceService, implementation }];
    server = await GrpcServer.start({ address: '127.0.0.1:0', services, clock, maxRequestBytes: REQUEST_BYTES_MAX });
    session = connect(`http://${server.address}`).on('error', () => undefined);
  });

  afterEach(() => {
    session.destroy();
    server.cut();
  });

  function begin(headers: Record<string, string> = {}): ClientHttp2Stream {
    const path = RouteServiceService.getRoute.path;
    const call = { ':method': 'POST', ':path': path, 'content-type': 'application/grpc', te: 'trailers', ...headers };
    return session.request(call, { endStream: false }).on('error', () => undefined);
  }

  async function outcomeOf(stream: ClientHttp2Stream): Promise<Outcome> {
    const chunks: Buffer[] = [];
    let trailers: Record<string, unknown> = {};
    stream
      .on('data', (chunk: Buffer) => chunks.push(chunk))
      .on('trailers', (found: Record<string, unknown>) => (trailers = found));
    const end = once(stream, 'end');
    const [headers] = (await once(stream, 'response')) as [Record<string, unknown>];
    await end;
    return { headers, body: Buffer.concat(chunks), trailers };
  }

  const messageOf = (setsVersion = 0n): Buffer => {
    const bytes = GetRouteRequest.encode({ routingVersion: undefined, setsVersion }).finish();
    return Buffer.concat([Buffer.of(0, 0, 0, 0, bytes.length), bytes]);
  };
  const versionIn = ({ body }: Outcome): bigint | undefined => GetRouteResponse.decode(body.subarray(5)).sets?.version;

  it('is answered with headers, one message and a status trailer', async () => {
    const stream = begin();
    stream.end(messageOf(7n));
    const outcome = await outcomeOf(stream);
    expect(outcome.headers).to.include({ ':status': 200, 'content-type': 'application/grpc+proto' });
    expect([versionIn(outcome), outcome.body.readUInt32BE(1)]).to.deep.equal([7n, outcome.body.length - 5]);
    expect(outcome.trailers).to.include({ 'grpc-status': '0' });
  });

  it('is served when its request arrives byte by byte', async () => {
    const stream = begin();
    for (const byte of messageOf(300n)) await new Promise((resolve) => stream.write(Buffer.of(byte), resolve));
    stream.end();
    expect(versionIn(await outcomeOf(stream))).to.equal(300n);
  });

  const bad: Record<string, readonly [body: Buffer, code: string]> = {
    'without a message': [Buffer.alloc(0), UNIMPLEMENTED],
    'with two messages': [Buffer.concat([Buffer.alloc(5), Buffer.alloc(5)]), UNIMPLEMENTED],
    'with a truncated message': [Buffer.of(0, 0, 0, 0, 9, 1), UNIMPLEMENTED],
    'with the compressed flag set': [Buffer.of(1, 0, 0, 0, 0), INTERNAL],
    'with an undecodable message': [Buffer.of(0, 0, 0, 0, 1, 0xff), INTERNAL],
    'that is too large': [Buffer.concat([Buffer.of(0, 0, 0, 4, 0), Buffer.alloc(1_024)]), RESOURCE_EXHAUSTED],
    'with thousands of messages': [Buffer.alloc(100_000), UNIMPLEMENTED],
  };
  for (const [what, [body, code]] of Object.entries(bad)) {
    it(`${what} is rejected, and the connection stays usable`, async () => {
      const stream = begin();
      stream.end(body);
      expect((await outcomeOf(stream)).headers).to.include({ 'grpc-status': code });
      const next = begin();
      next.end(messageOf(1n));
      expect(versionIn(await outcomeOf(next))).to.equal(1n);
    });
  }

  it('ends with DEADLINE_EXCEEDED at its grpc-timeout, and a late response is discarded', async () => {
    let late: ((response: GetRouteResponse) => void) | undefined;
    answer = () => new Promise((resolve) => (late = resolve));
    const stream = begin({ 'grpc-timeout': '250m' });
    stream.end(messageOf());
    const outcome = outcomeOf(stream);
    await untilTrue(() => late !== undefined);
    clock.advance(249);
    expect(stream.closed).to.equal(false);
    clock.advance(1);
    expect((await outcome).headers).to.include({ 'grpc-status': DEADLINE_EXCEEDED });
    late?.(EMPTY);
    await untilTrue(() => server.stats.calls.openCount === 0);
  });

  it('passes deadlineMs to the handler, and sets no timer for a synchronous response', async () => {
    let leftMs: number | undefined;
    let timerCount: number | undefined;
    answer = (_request, { deadlineMs }) => {
      leftMs = deadlineMs - clock.nowMs();
      timerCount = clock.timerCount;
      return EMPTY;
    };
    const before = clock.timerCount;
    const stream = begin({ 'grpc-timeout': '3S' });
    stream.end(messageOf());
    await outcomeOf(stream);
    expect([leftMs, clock.timerCount - before <= 1, timerCount]).to.deep.equal([3_000, true, clock.timerCount]);
  });

  it('makes isCancelled return true when the client cancels the stream', async () => {
    let context: CallContext | undefined;
    answer = (_request, given) => {
      context = given;
      return new Promise(() => undefined);
    };
    const stream = begin();
    stream.end(messageOf());
    await untilTrue(() => context !== undefined);
    expect(context?.isCancelled()).to.equal(false);
    stream.close(constants.NGHTTP2_CANCEL);
    await untilTrue(() => context?.isCancelled() === true);
    await untilTrue(() => server.stats.calls.openCount === 0);
  });
});
