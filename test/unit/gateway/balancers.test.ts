import { expect } from 'chai';
import { Balancers, BALANCERS_MAX, REPORT_LASTS_MS } from '../../../src/gateway/balancers.ts';
import { REDIS_LIMITS } from '../../../src/gateway/redis/limits.ts';
import { fakeBackend } from '../../harness/fixtures/backend.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { redisFixture } from './redis/fixture.ts';

describe('Balancers', () => {
  it('keeps a report for its own address until it expires or is withdrawn', () => {
    const clock = new VirtualClock();
    const balancers = new Balancers(clock);
    const read = () => ['10.0.0.1', '10.0.0.2', '10.0.0.3'].map((address) => balancers.prefersAnother(address));
    balancers.report('::ffff:10.0.0.1', true);
    balancers.report('10.0.0.2', true);
    balancers.report('10.0.0.2', false);
    expect(read()).to.deep.equal([true, false, false]);
    clock.advance(REPORT_LASTS_MS);
    expect(read()).to.deep.equal([false, false, false]);
  });

  it('forgets the oldest address at its limit', () => {
    const balancers = new Balancers(new VirtualClock());
    for (let at = 0; at <= BALANCERS_MAX; at++) balancers.report(`fd00::${at}`, true);
    expect([balancers.prefersAnother('fd00::0'), balancers.prefersAnother('fd00::1')]).to.deep.equal([false, true]);
  });
});

describe('the Redis port of a standby whose balancer prefers another node', () => {
  const { start } = redisFixture();
  const IOREDIS = 'CLIENT SETINFO LIB-NAME ioredis';

  for (const [title, commands, balancer, isClosed] of [
    ['closes the connection of ioredis, which resends commands', [IOREDIS, 'INCR a'], '127.0.0.1', true],
    ['closes the connection of a subscriber', ['SUBSCRIBE stable:key:a'], '127.0.0.1', true],
    ['keeps a connection that bypasses the balancer', [IOREDIS, 'INCR a'], '10.0.0.9', false],
    [
      'keeps a Jedis connection, which would not resend',
      ['CLIENT SETINFO LIB-NAME jedis', 'INCR a'],
      '127.0.0.1',
      false,
    ],
    ['keeps a subscriber that also makes calls', ['HELLO 3', 'INCR a', 'SUBSCRIBE stable:key:a'], '127.0.0.1', false],
    ['keeps a connection that only polls INFO', [IOREDIS, 'INFO'], '127.0.0.1', false],
    ['keeps a connection with an open MULTI', [IOREDIS, 'INCR a', 'MULTI'], '127.0.0.1', false],
  ] as const) {
    it(title, async () => {
      const clock = new VirtualClock();
      const balancers = new Balancers(clock);
      const owners = { subscribe: () => () => undefined, perform: () => Promise.resolve({ last: 1n }) };
      const { connect } = await start(fakeBackend(owners, { clock, balancers }), { clock });
      const redis = connect();
      for (const command of commands) await redis.say(command);
      for (let check = 0; check <= REDIS_LIMITS.checksBeforeMove; check++) {
        expect(await redis.say('PING'), `after ${check} checks`).not.to.equal('-closed');
        balancers.report(balancer, true);
        clock.advance(REDIS_LIMITS.lateCheckEveryMs);
      }
      expect((await redis.say('PING')) === '-closed').to.equal(isClosed);
    });
  }
});
