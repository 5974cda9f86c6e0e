import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import { BATCH_CALLS_MAX, BATCH_WORDS_MAX } from '../../../../src/gateway/redis/batch.ts';
import { REDIS_LIMITS, type RedisLimits } from '../../../../src/gateway/redis/limits.ts';
import { backendTo } from '../../../harness/fixtures/backend.ts';
import { packBatch, plain, type RespClient } from '../../../harness/interfaces/resp.ts';
import { untilTrue } from '../../../harness/until.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { SERVERS } from '../../contract/servers.ts';
import { manualBackend, redisFixture } from './fixture.ts';

const { batchWaitMs, parkedKeptMs, lateCheckEveryMs } = REDIS_LIMITS;

describe('SEQ.BATCH', () => {
  const { start } = redisFixture();

  for (const isOwner of [true, false])
    it(`gives each call its own reply or error at ${isOwner ? 'the owner' : 'a gateway'}`, async () => {
      const server = await SERVERS['an AllocSvr']!();
      const backend = backendTo(server.address, isOwner ? { local: server.local } : {});
      try {
        const { gateway, connect } = await start(backend, { limits: { holdMs: 15_000, batchWaitMs: 15_000 } });
        const redis = connect();
        const calls = [
          ['SEQ.NEXT KEY é\r\n', /^1$/],
          ['seq.next uid 1 count 5', /^5$/],
          ['SEQ.NEXT KEY ', /^!REFUSED INVALID_ARGUMENT: a key must have 1 to 512 bytes/],
          ['SEQ.RESERVE ID one UID 2', /^one\.\d+:1\.u2,1$/],
          ['SEQ.RESERVE ID two UID 3', /^two\.\d+:1\.u3,1$/],
          ['SEQ.ADVANCE UID 4 70', /^70$/],
          ['SEQ.NEXT UID', /^!REFUSED INVALID_ARGUMENT: wrong number of arguments/],
          ['SEQ.STABLE BLOCK 1 UID 2 0', /^!REFUSED INVALID_ARGUMENT: .* must not block/],
          ['SEQ.BATCH x', /^!REFUSED INVALID_ARGUMENT: .* must be a SEQ\.\* command/],
          ['AUTH x', /^!REFUSED INVALID_ARGUMENT: .* must be a SEQ\.\* command/],
          ['?unknown', /^!REFUSED INVALID_ARGUMENT: .* must be a SEQ\.\* command/],
          ['?a.b SEQ.NEXT UID 5', /^!REFUSED INVALID_ARGUMENT: a receipt must/],
          ['?unknown SEQ.NEXT UID 5', /^1$/],
        ] as const;
        const replies = (await redis.batch(calls.map(([call]) => call))) as (string | bigint | string[])[];
        for (const [at, [call, reply]] of calls.entries()) expect(String(replies[at]), call).to.match(reply);
        expect(gateway.stats.commandCount).to.equal(calls.length);
        expect([...gateway.stats.failedCounts]).to.deep.equal([['INVALID_ARGUMENT', 7]]);

        const [ticket] = replies[3] as string[];
        expect(await redis.batch([`SEQ.SETTLE ${ticket} 1`, 'SEQ.CANCEL ID two UID 3'])).to.deep.equal([[], 'OK']);
        const polls = ['SEQ.STABLE UID 2 0', 'SEQ.STABLE EARLY WITHRECENT UID 3 1 0'];
        expect(await redis.batch(polls)).to.deep.equal([[['2', '1']], []]);
      } finally {
        await backend.close();
        server.close();
      }
    });

  it('joins the numbers of consecutive keys, and holds their readers as INCR does', async () => {
    const server = await SERVERS['an AllocSvr']!();
    const backend = backendTo(server.address, { local: server.local });
    try {
      const redis = (await start(backend, { limits: { holdMs: 15_000, batchWaitMs: 15_000 } })).connect();
      for (const key of ['a', 'b', 'c']) await redis.say(`SEQ.SETTLE ${await ticketOf(redis, key)} 1`);
      const calls = ['a', 'b', 'a', '', 'a'].map((key) => ['SEQ.NEXT', 'KEY', key]);
      const [first, refusal, last] = plain(await redis.call('SEQ.BATCH', packBatch(calls))) as string[];
      expect([first, refusal?.[0], last]).to.deep.equal(['=2 2 3', '!', '=4']);
      // A record may still appear under a plain number, so no cursor passes it yet.
      expect(await redis.say('SEQ.STABLE KEY b 1')).to.deep.equal([]);
      expect(await redis.say('SEQ.STABLE KEY c 0')).to.deep.equal([['c', '1']]);

      const keys = { bytes: Buffer.from('a'), count: 1, from: () => 0, to: () => 1 };
      const { monoMs, wallMs, uptimeMs } = systemClock.now();
      const late = { monoMs: monoMs + 3_600_000, wallMs: wallMs + 3_600_000, uptimeMs: uptimeMs + 3_600_000 };
      expect(server.local!.takeKeys(keys, late), 'after the lease').to.deep.equal([]);
    } finally {
      await backend.close();
      server.close();
    }
  });

  async function ticketOf(redis: RespClient, key: string): Promise<string> {
    return ((await redis.say(`SEQ.RESERVE KEY ${key}`)) as string[])[0]!;
  }

  it('runs nothing of a batch that is cut off or too large', async () => {
    const { backend, requests } = manualBackend();
    const redis = (await start(backend)).connect();
    const tooMany = Array.from({ length: BATCH_CALLS_MAX + 1 }, () => 'SEQ.NEXT KEY a');
    const tooLong = ['SEQ.NEXT KEY a', `SEQ.RESERVE KEY${' a'.repeat(BATCH_WORDS_MAX)}`];
    for (const calls of [tooMany, tooLong]) expect(await redis.batch(calls)).to.match(/^-REFUSED .* at most/);
    for (const text of ['', 'SEQ.NEXT\xfeKEY\xfea\xffSEQ.NEXT'])
      expect(plain(await redis.call('SEQ.BATCH', Buffer.from(text, 'latin1')))).to.match(/^-REFUSED .* must end/);
    expect(requests).to.deep.equal([]);
  });

  /** Sends calls for the counters `quick` and `slow`, of which only the first has ended after `batchWaitMs`. */
  async function withSlowOwner(limits: Partial<RedisLimits> = {}, { isDraining = false } = {}) {
    const [clock, { backend, requests }] = [new VirtualClock(), manualBackend()];
    const { gateway, connect } = await start(backend, { clock, limits });
    if (isDraining) gateway.drain();
    const first = connect().batch(['SEQ.NEXT KEY quick', 'SEQ.NEXT KEY slow COUNT 7']) as Promise<string[]>;
    await untilTrue(() => requests.length === 2);
    requests[0]!.finish();
    await connect().say('PING');
    clock.advance(batchWaitMs);
    await connect().say('PING');
    const collect = (redis: RespClient, receipt: string) => redis.batch([`${receipt} SEQ.NEXT KEY slow COUNT 7`]);
    return { clock, requests, gateway, connect, first, collect };
  }

  it('answers the other calls of a slow one, which a receipt collects on any connection without a gap', async () => {
    const { clock, requests, gateway, connect, first, collect } = await withSlowOwner();
    const [quick, receipt = ''] = await first;
    expect([quick, receipt[0]]).to.deep.equal(['1', '?']);
    const second = collect(connect(), receipt);
    await untilTrue(() => gateway.underWay['operations'] === 1);
    clock.advance(batchWaitMs);
    expect(await second).to.deep.equal([receipt]);
    requests[1]!.finish();
    expect([await collect(connect(), receipt), requests.length]).to.deep.equal([['7'], 2]);
  });

  it('gives a number to only one of two batches with the same receipt', async () => {
    const { requests, connect, first, collect } = await withSlowOwner();
    const [, receipt = ''] = await first;
    const both = [collect(connect(), receipt), collect(connect(), receipt)];
    await untilTrue(() => requests.length === 3);
    for (const request of requests.slice(1)) request.finish();
    expect((await Promise.all(both)).flat()).to.have.members(['7', '14']);
  });

  it('keeps the error of a slow call for its receipt', async () => {
    const { requests, connect, first, collect } = await withSlowOwner();
    const [, receipt = ''] = await first;
    requests[1]!.fail(new SeqError('UNAVAILABLE', 'no owner'));
    expect(await collect(connect(), receipt)).to.match(/^!LOADING UNAVAILABLE/);
  });

  it('forgets a reply that nobody collects', async () => {
    const { clock, requests, connect, first, collect } = await withSlowOwner();
    const [, receipt = ''] = await first;
    requests[1]!.finish();
    clock.advance(parkedKeptMs + lateCheckEveryMs);
    const again = collect(connect(), receipt);
    await untilTrue(() => requests.length === 3);
    requests[2]!.finish();
    expect(await again).to.deep.equal(['14']);
  });

  for (const [when, limits, isDraining] of [
    ['while the node drains', {}, true],
    ['without room for a receipt', { parkedMax: 0 }, false],
  ] as const)
    it(`waits for a slow call ${when}`, async () => {
      const { requests, first } = await withSlowOwner(limits, { isDraining });
      requests[1]!.finish();
      expect(await first).to.deep.equal(['1', '7']);
    });
});
