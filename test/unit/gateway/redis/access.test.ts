import { connect } from 'node:tls';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import type { Backend } from '../../../../src/gateway/backend.ts';
import { REDIS_LIMITS } from '../../../../src/gateway/redis/limits.ts';
import type { Cost } from '../../../../src/model/operation.ts';
import type { Principal } from '../../../../src/rpc/auth/access.ts';
import { Authenticator } from '../../../../src/rpc/auth/authenticator.ts';
import { TlsIdentity } from '../../../../src/rpc/auth/tls.ts';
import { fakeBackend } from '../../../harness/fixtures/backend.ts';
import { ca, leaf, nowMs } from '../../../harness/fixtures/certificates.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { redisFixture } from './fixture.ts';
import { encode, plain, RespClient } from '../../../harness/interfaces/resp.ts';

const own = await leaf({ role: 'alloc', name: 'a1' });
const alice = await leaf({ role: 'client', name: 'alice' }, { isServer: false });

/** Each command that reaches a counter, and what it costs. */
const CALLS: readonly (readonly [string, opCount: number, numberCount: number])[] = [
  ['INCR a', 1, 1],
  ['INCRBY a 7', 1, 7],
  ['SETNX a 7', 1, 0],
  ['SET a 0 NX', 1, 0],
  ['SEQ.NEXT UID 1 COUNT 3', 1, 3],
  ['SEQ.NEXT UID 1 STRICT', 1, 1],
  ['SEQ.CURRENT UID 1', 1, 0],
  ['SEQ.ADVANCE UID 1 7', 1, 0],
  ['SEQ.RESERVE KEY a b a', 2, 2],
  ['SEQ.SETTLE x.1:1.u1:1.u2 0', 2, 0],
  ['SEQ.CANCEL x.1:1.u1', 1, 0],
  ['SEQ.STABLE KEY a 0 b 0', 2, 0],
];

describe('the Redis port with TLS', () => {
  const { start } = redisFixture();

  /** Every call that is authorized ends at the quota, so its reply begins with TRYAGAIN. */
  async function startSecure() {
    const clock = new VirtualClock();
    clock.jumpWall(nowMs - clock.wallMs());
    const tokens = new Map<string, Principal>([
      ['token-of-bob', { role: 'client', name: 'bob' }],
      ['token-of-a-scraper', { role: 'monitor', name: 'scraper' }],
    ]);
    const charged: [string, Cost][] = [];
    const charge: Backend['charge'] = (caller, cost) => {
      charged.push([caller, cost]);
      throw new SeqError('RESOURCE_EXHAUSTED', 'over the quota');
    };
    const identity = new TlsIdentity({ ca: ca.cert, ...own });
    const security = {
      identity,
      isCertificateRequired: true,
      authenticator: new Authenticator((token) => tokens.get(token)),
    };
    const { gateway } = await start(fakeBackend({}, { charge }), { clock, security });
    const dial = (certificate = {}) =>
      new RespClient(
        connect({ host: '127.0.0.1', port: Number(gateway.address.split(':')[1]), ca: ca.cert, ...certificate }),
      );
    return { clock, tokens, charged, dial };
  }

  const prefixesOf = async (redis: RespClient, commands: readonly string[]): Promise<string[]> =>
    (await Promise.all(redis.pipeline(commands))).map((reply) =>
      typeof reply === 'string' ? reply.replace(/ .*/, '') : 'a list',
    );

  for (const [who, greeting, certificate, prefix, caller] of [
    ['no credentials', 'PING', {}, '-NOAUTH', undefined],
    ['the token of a monitor', 'AUTH token-of-a-scraper', {}, '-NOPERM', undefined],
    ['a token in AUTH', 'AUTH any token-of-bob', {}, '-TRYAGAIN', "client 'bob'"],
    ['a token in HELLO', 'HELLO 3 AUTH default token-of-bob', {}, '-TRYAGAIN', "client 'bob'"],
    ['a certificate', 'PING', alice, '-TRYAGAIN', "client 'alice'"],
  ] as const) {
    it(`applies authorization and the quota to every command of a caller with ${who}`, async () => {
      const { charged, dial } = await startSecure();
      const [, ...prefixes] = await prefixesOf(dial(certificate), [greeting, ...CALLS.map(([command]) => command)]);
      expect(prefixes).to.deep.equal(CALLS.map(() => prefix));
      expect(charged).to.deep.equal(
        caller === undefined ? [] : CALLS.map(([, opCount, numberCount]) => [caller, { opCount, numberCount }]),
      );
    });

    it(`applies them to each call in a batch of a caller with ${who}`, async () => {
      const { charged, dial } = await startSecure();
      const [redis, calls] = [dial(certificate), CALLS.filter(([command]) => command.startsWith('SEQ.'))];
      await redis.say(greeting);
      const replies = [await redis.batch(calls.map(([command]) => command))].flat() as string[];
      expect(replies.map((reply) => reply.split(' ')[0])).to.deep.equal(
        prefix === '-NOAUTH' ? [prefix] : calls.map(() => prefix.replace('-', '!')),
      );
      expect(charged).to.deep.equal(
        caller === undefined ? [] : calls.map(([, opCount, numberCount]) => [caller, { opCount, numberCount }]),
      );
    });
  }

  it('rejects an unknown token without echoing it, and clears authentication on RESET', async () => {
    const redis = (await startSecure()).dial();
    expect(await redis.say('AUTH secret')).to.match(/^-WRONGPASS (?!.*secret)/);
    const commands = ['HELLO 3 AUTH default secret', 'INCR a', 'AUTH token-of-bob', 'INCR a', 'RESET', 'INCR a'];
    expect(await prefixesOf(redis, commands)).to.deep.equal([
      '-WRONGPASS',
      '-NOAUTH',
      'OK',
      '-TRYAGAIN',
      'RESET',
      '-NOAUTH',
    ]);
  });

  it('stops serving an open connection whose token was revoked', async () => {
    const { clock, tokens, dial } = await startSecure();
    const redis = dial();
    expect(await prefixesOf(redis, ['AUTH token-of-bob', 'INCR a'])).to.deep.equal(['OK', '-TRYAGAIN']);
    tokens.delete('token-of-bob');
    clock.advance(REDIS_LIMITS.lateCheckEveryMs);
    expect(await prefixesOf(redis, ['INCR a'])).to.deep.equal(['-NOAUTH']);
  });

  it('closes an idle connection whose token was revoked, unless it presents another', async () => {
    const { clock, tokens, dial } = await startSecure();
    const [idle, renewing] = [dial(), dial()];
    const tokenCheckMs = REDIS_LIMITS.checksPerTokenCheck * REDIS_LIMITS.lateCheckEveryMs;
    for (const redis of [idle, renewing]) await redis.say('AUTH token-of-bob');
    tokens.delete('token-of-bob');
    clock.advance(tokenCheckMs);
    await renewing.say('AUTH token-of-a-scraper');
    clock.advance(tokenCheckMs);
    await idle.closed;
    expect(await renewing.say('PING')).to.equal('PONG');
  });

  it('lets only a caller with a role subscribe, and closes its connection once its token is revoked', async () => {
    const { clock, tokens, dial } = await startSecure();
    const redis = dial();
    expect(await prefixesOf(redis, ['SUBSCRIBE stable:key:a', 'AUTH token-of-bob'])).to.deep.equal(['-NOAUTH', 'OK']);
    expect(await redis.say('SUBSCRIBE stable:key:a')).to.deep.equal(['subscribe', 'stable:key:a', 1n]);
    tokens.delete('token-of-bob');
    clock.advance(REDIS_LIMITS.lateCheckEveryMs);
    await redis.closed;
  });

  it('returns NOAUTH and disconnects when an unauthenticated caller sends a large command', async () => {
    const redis = (await startSecure()).dial();
    const partial = encode('ECHO', 'x'.repeat(100_000)).subarray(0, REDIS_LIMITS.freeBytesPerConnection + 1);
    expect(plain(await redis.send(partial))).to.match(/^-NOAUTH .* needs AUTH first/);
    await redis.closed;
  });
});
