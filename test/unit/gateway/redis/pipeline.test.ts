import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import type { BackendOptions, Local } from '../../../../src/gateway/backend.ts';
import { REDIS_LIMITS } from '../../../../src/gateway/redis/limits.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { type Forwarded, manualBackend, redisFixture } from './fixture.ts';
import { encode, plain, type RespClient } from '../../../harness/interfaces/resp.ts';
import { untilTrue } from '../../../harness/until.ts';

const KIB = 1024;

describe('the pipeline of a Redis connection', () => {
  const { start } = redisFixture();

  async function startManual(extra: Partial<BackendOptions> = {}, options: Parameters<typeof start>[1] = {}) {
    const { backend, requests } = manualBackend(extra);
    const { gateway, connect } = await start(backend, options);
    const taken = async (count: number): Promise<Forwarded[]> => {
      await untilTrue(() => requests.length >= count);
      return requests.splice(0);
    };
    return { gateway, connect, client: connect(), requests, taken };
  }

  const whatOf = (requests: readonly Forwarded[]): string[] => requests.map(({ what }) => what);

  it('runs the large commands of an EXEC in separate turns, and the next command after all of them', async () => {
    const { gateway, client } = await startManual({}, { limits: { msPerTurn: 0 } });
    const texts = Array.from({ length: 12 }, (_, at) => `${at}`.padEnd(at % 3 === 0 ? 300 * KIB : 10, 'x'));
    await Promise.all(client.pipeline(['MULTI', ...texts.map((text) => `ECHO ${text}`)]));
    const counts = new Set([gateway.stats.commandCount]);
    const replies = client.pipeline(['EXEC', 'PING']);
    await untilTrue(() => counts.add(gateway.stats.commandCount).has(13 + 14));
    expect([...counts]).to.deep.equal([13, 15, 18, 21, 24, 27]);
    expect((await Promise.all(replies)).map(plain)).to.deep.equal([texts, 'PONG']);
  });

  it('keeps one request in flight for each key, and merges the increments that wait', async () => {
    const { client, taken } = await startManual();
    const replies = client.pipeline([
      'INCR a',
      'INCR b',
      'INCR a',
      'PING',
      'INCRBY a 5',
      'SEQ.ADVANCE KEY a 100',
      'INCR a',
      'SEQ.NEXT KEY a',
    ]);
    for (const wanted of [['next a 1', 'next b 1'], ['next a 6'], ['advance a 100'], ['next a 2']]) {
      const requests = await taken(wanted.length);
      expect(whatOf(requests)).to.deep.equal(wanted);
      for (const request of requests.toReversed()) request.finish();
    }
    expect(await Promise.all(replies)).to.deep.equal([1n, 1n, 2n, 'PONG', 7n, '100', 101n, '102']);
  });

  it('forwards the increments of one read as one batch, and gives each its own outcome', async () => {
    const { backend, requests } = manualBackend();
    const batches: (readonly string[])[] = [];
    const nextOfEach = backend.core.nextOfEach.bind(backend.core);
    backend.core.nextOfEach = (keys, terms) => {
      batches.push(keys);
      return nextOfEach(keys, terms);
    };
    const client = (await start(backend)).connect();
    const replies = client.pipeline(['INCR a', 'INCR b', 'INCR a', 'INCRBY c 2', 'INCR b']);
    for (const count of [3, 2]) {
      await untilTrue(() => requests.length === count);
      for (const request of requests.splice(0))
        if (count === 3 && request.what === 'next a 1') request.fail(new SeqError('CLOSED', 'the client is closed'));
        else request.finish();
    }
    expect(await Promise.all(replies)).to.deep.equal(['-LOADING UNAVAILABLE: this node is closing', 1n, 1n, 2n, 2n]);
    expect(batches.map((keys) => keys.join())).to.deep.equal(['a,b', 'a,b']);
    expect(backend.underWay).to.include({ operations: 0 });
  });

  it('merges queued increments into requests of at most 1,000 numbers', async () => {
    const { client, taken } = await startManual();
    const replies = client.pipeline(['INCR a', 'INCRBY a 999', 'INCR a', 'INCR a']);
    for (const wanted of ['next a 1', 'next a 1000', 'next a 1']) {
      const [request] = await taken(1);
      expect(request?.what).to.equal(wanted);
      request?.finish();
    }
    expect(await Promise.all(replies)).to.deep.equal([1n, 1000n, 1001n, 1002n]);
  });

  it('does not let a command overtake a forwarded one when its own node becomes the owner', async () => {
    let isOwner = false;
    const local = {
      takeKeys: () => [],
      takeKey: () => (isOwner ? 77 : undefined),
      tryServe: () => (isOwner ? { last: 77n } : undefined),
    } as unknown as Local;
    const { gateway, client, taken } = await startManual({ local });
    const replies = client.pipeline(['INCR a']);
    const [first] = await taken(1);
    isOwner = true;
    replies.push(...client.pipeline(['INCR a', 'SEQ.NEXT KEY a', 'INCR b']));
    await untilTrue(() => gateway.stats.commandCount === 4);
    first?.finish();
    await untilTrue(() => gateway.underWay['operations'] !== 3);
    for (const request of await taken(0)) request.finish();
    expect(await Promise.all(replies)).to.deep.equal([1n, 2n, '3', 77n]);
  });

  it('forwards with a 4.5 s timeout, replies LOADING on TIMEOUT and runs the next command', async () => {
    const { client, taken } = await startManual();
    const replies = client.pipeline(['INCR a', 'INCR a']);
    const [first] = await taken(1);
    expect(first?.timeoutMs).to.equal(4_500);
    first?.fail(new SeqError('TIMEOUT', 'no\r\nowner'));
    (await taken(1))[0]?.finish();
    expect(await Promise.all(replies)).to.deep.equal(['-LOADING TIMEOUT: no  owner', 1n]);
  });

  it('applies backpressure above pipelineDepthMax, and answers every command', async () => {
    const { gateway, client, taken } = await startManual({}, { limits: { pipelineDepthMax: 4 } });
    const replies = client.pipeline(Array.from({ length: 20 }, (_command, at) => `INCR k${at}`));
    for (let round = 0; round < 5; round++) {
      const requests = await taken(4);
      expect(requests).to.have.length(4);
      for (const request of requests) request.finish();
    }
    expect(await Promise.all(replies)).to.deep.equal(Array.from(replies, () => 1n));
    expect(gateway.underWay).to.include({ operations: 0, heldBytes: 0 });
  });

  it("serves a connection one command at a time while others fill the gateway's limit", async () => {
    const { client, connect, taken } = await startManual({}, { limits: { inFlightMax: 3 } });
    const stuckReplies = client.pipeline(['INCR a', 'INCR b']);
    const stuck = await taken(2);
    const replies = connect().pipeline(['INCR c', 'INCR d']);
    for (const wanted of ['next c 1', 'next d 1']) {
      const requests = await taken(1);
      expect(whatOf(requests)).to.deep.equal([wanted]);
      requests[0]?.finish();
    }
    for (const request of stuck) request.finish();
    expect(await Promise.all([...replies, ...stuckReplies])).to.deep.equal([1n, 1n, 1n, 1n]);
  });

  it('does not count a pipeline that waits for an unavailable owner toward inFlightMax', async () => {
    const { gateway, client, connect, taken } = await startManual({}, { limits: { inFlightMax: 3 } });
    const stuckReplies = client.pipeline(['INCR a', 'INCR b']);
    const stuck = await taken(2);
    stuck[0]?.onWait?.();
    const replies = connect().pipeline(['INCR c', 'INCR d']);
    for (const request of [...(await taken(2)), ...stuck]) request.finish();
    expect(await Promise.all([...replies, ...stuckReplies])).to.deep.equal([1n, 1n, 1n, 1n]);
    expect(gateway.underWay).to.include({ operations: 0 });
  });

  it('answers the commands that have arrived when it stops, and runs no later one', async () => {
    const { gateway, client, taken, requests } = await startManual({}, { limits: { pipelineDepthMax: 1 } });
    const replies = client.pipeline(['INCR a', 'INCR b']);
    const [first] = await taken(1);
    const stopped = gateway.stop();
    replies.push(...client.pipeline(['INCR c']));
    first?.finish();
    (await taken(1))[0]?.finish();
    await stopped;
    expect([await Promise.all(replies), requests]).to.deep.equal([[1n, 1n, '-closed'], []]);
  });

  it('answers a client that has closed its side after its last command', async () => {
    const { client, connect, taken } = await startManual();
    const replies = client.pipeline(['INCR a']);
    const [request] = await taken(1);
    await new Promise<void>((resolve) => client.socket.end(resolve));
    // A round trip lets the gateway read the end first.
    expect(await connect().say('PING')).to.equal('PONG');
    request?.finish();
    expect(await Promise.all(replies)).to.deep.equal([1n]);
    await client.closed;
  });

  describe('with large messages', () => {
    const BIG = 'x'.repeat(256 * KIB);
    const LIMITS = { bytesPerConnectionMax: 512 * KIB, bytesMax: 800 * KIB };
    /** More than the kernel buffers of a connection hold. */
    const ECHO_COUNT = 96;

    function sendUnread(client: RespClient): Promise<unknown>[] {
      client.socket.pause();
      const echo = encode('ECHO', BIG);
      return Array.from({ length: ECHO_COUNT }, () => client.send(echo));
    }

    it('pauses reading from a client that does not read its replies, and resumes when it does', async () => {
      const { gateway, client } = await startManual({}, { limits: LIMITS });
      const replies = sendUnread(client);
      await untilTrue(() => (gateway.underWay['heldBytes'] ?? 0) > 500 * KIB);
      expect(gateway.underWay['heldBytes']).to.be.below(1024 * KIB);
      expect(gateway.stats.commandCount).to.be.below(ECHO_COUNT);
      client.socket.resume();
      expect((await Promise.all(replies)).every((reply) => reply === BIG)).to.equal(true);
    });

    for (const [what, stall] of [
      ['never reads its replies', sendUnread],
      ['never completes a command', (client: RespClient) => client.socket.write(encode('ECHO', BIG).subarray(0, -1))],
    ] as const) {
      it(`closes a connection that ${what}, but not an idle one`, async () => {
        const clock = new VirtualClock();
        const { gateway, client, connect } = await startManual({}, { clock, limits: LIMITS });
        const idle = connect();
        expect(await idle.say('PING')).to.equal('PONG');
        void stall(client);
        await untilTrue(() => (gateway.underWay['heldBytes'] ?? 0) > 0);
        await untilTrue(() => {
          clock.advance(REDIS_LIMITS.lateCheckEveryMs);
          return gateway.stats.lateCount > 0;
        });
        expect([await idle.say('PING'), gateway.underWay['heldBytes']]).to.deep.equal(['PONG', 0]);
      });
    }

    it('rejects a large command while others use the shared memory, and still serves small ones', async () => {
      const { gateway, client, connect } = await startManual({}, { limits: LIMITS });
      client.socket.write(encode('ECHO', BIG, BIG).subarray(0, 500 * KIB));
      await untilTrue(() => gateway.underWay['heldBytes'] === 500 * KIB - REDIS_LIMITS.freeBytesPerConnection);
      const other = connect();
      expect(plain(await other.send(encode('ECHO', BIG).subarray(0, 140 * KIB)))).to.match(
        /^-TRYAGAIN RESOURCE_EXHAUSTED: a command must take at most/,
      );
      await other.closed;
      expect(await connect().say('ECHO small')).to.equal('small');
    });

    it("aborts a MULTI whose queued commands exceed the connection's memory limit", async () => {
      const { client, requests } = await startManual({}, { limits: LIMITS });
      const replies = await Promise.all(
        client.pipeline(['MULTI', 'INCR a', `ECHO ${BIG}`, `ECHO ${BIG}`, 'INCR a', 'EXEC']),
      );
      expect(replies.map((reply) => (reply as string).split(' ')[0])).to.deep.equal([
        'OK',
        'QUEUED',
        'QUEUED',
        '-TRYAGAIN',
        'QUEUED',
        '-EXECABORT',
      ]);
      expect(requests).to.deep.equal([]);
    });
  });
});
