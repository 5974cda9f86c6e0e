import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import type { Subscriber } from '../../../../src/client/transport/watched-owner.ts';
import type { BackendOptions } from '../../../../src/gateway/backend.ts';
import type { RedisGatewayOptions } from '../../../../src/gateway/redis/server.ts';
import { ENDED_PER_TURN, LINGER_MS, OUTAGE_MS } from '../../../../src/gateway/watches.ts';
import { toEpoch } from '../../../../src/model/ids.ts';
import { fakeBackend } from '../../../harness/fixtures/backend.ts';
import { encode, plain, type RespClient, type Value } from '../../../harness/interfaces/resp.ts';
import { nextTurn, untilTrue } from '../../../harness/until.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { redisFixture } from './fixture.ts';

const OFTEN = { limits: { lateCheckEveryMs: 5, lateChecksMax: 2 } };
/** The virtual clock is too slow for thousands of timers, and real ones would report an outage on a slow machine. */
const WITHOUT_TIMERS = { ...systemClock, after: () => () => undefined };

const lineOf = (value: Value): string => ([plain(value)].flat() as string[]).join(' ');

describe('subscriptions on the Redis port', () => {
  const { start } = redisFixture();
  /** The watches at the owners. */
  let watches: Map<unknown, Subscriber>;
  let clock: VirtualClock;

  async function open(options: Partial<BackendOptions> = {}, portOptions: Partial<RedisGatewayOptions> = {}) {
    [watches, clock] = [new Map(), new VirtualClock()];
    const subscribe = (subscriber: Subscriber) => {
      watches.set(subscriber.target, subscriber);
      return () => void watches.delete(subscriber.target);
    };
    const backend = fakeBackend({ subscribe, perform: () => Promise.resolve({ last: 1n }) }, { clock, ...options });
    const { gateway, connect } = await start(backend, portOptions);
    return { gateway, connect, backend, redis: connect() };
  }

  function tell(counter: unknown, stable: bigint | undefined, latest = stable ?? 0n, token = 1n): void {
    const state = { type: 'stability', stable, latest, token, latestStableInMs: 60_000, epoch: toEpoch(1) } as const;
    watches.get(counter)!.onStability({ ...state, recent: [] });
  }

  /** Sends commands, and returns what has arrived up to the answer to a PING, each item joined by spaces. */
  async function heard(redis: RespClient, ...commands: string[]): Promise<string[]> {
    const lines = () => redis.unasked.map(lineOf);
    redis.socket.write(Buffer.concat(commands.map((command) => encode(...command.split(' ')))));
    // Messages follow the replies of their turn, so only the second PING comes after them.
    for (const mark of ['first-mark', 'second-mark']) {
      redis.socket.write(encode('PING', mark));
      await untilTrue(() => [plain(redis.unasked.findLast(isMark) ?? '')].flat().includes(mark));
    }
    const all = lines().filter((line) => !line.endsWith('-mark'));
    redis.unasked.length = 0;
    return all;
  }
  const isMark = (value: unknown): boolean => String(value).endsWith('-mark');

  it('adds the recent numbers on request, with the time that is left', async () => {
    const { redis } = await open();
    const state = { type: 'stability', stable: 5n, latest: 6n, latestStableInMs: 60_000, epoch: toEpoch(1) } as const;
    await heard(redis, 'SUBSCRIBE early+recent:uid:7');
    const recent = [
      { first: 1n, last: 2n, leftMs: 100 },
      { first: 4n, last: 6n, leftMs: 900 },
    ];
    watches.get(7n)!.onStability({ ...state, recent });
    expect(await heard(redis)).to.deep.equal(['message early+recent:uid:7 5 6 1 2 100 4 6 900']);
    clock.advance(300);
    expect(await heard(redis, 'SUBSCRIBE stable+recent:uid:7')).to.include('message stable+recent:uid:7 5 6 4 6 600');
  });

  it('publishes the stable number once it is known, on each increase and on each SUBSCRIBE', async () => {
    const { redis } = await open();
    expect(await heard(redis, 'SUBSCRIBE stable:key:é stable:uid:7')).to.deep.equal([
      'subscribe stable:key:é 1',
      'subscribe stable:uid:7 2',
    ]);
    tell('é', undefined, 5n);
    tell(7n, 0n);
    expect(await heard(redis)).to.deep.equal(['message stable:uid:7 0']);
    tell('é', 5n);
    tell(7n, 0n, 2n, 2n);
    expect(await heard(redis)).to.deep.equal(['message stable:key:é 5']);
    expect(await heard(redis, 'SUBSCRIBE stable:key:é')).to.deep.equal([
      'subscribe stable:key:é 2',
      'message stable:key:é 5',
    ]);
  });

  it('publishes on an early channel whenever the token changes, even if the message is the same', async () => {
    const { redis } = await open();
    await heard(redis, 'SUBSCRIBE early:key:a');
    const seen: string[] = [];
    for (const [stable, latest, token] of [
      [undefined, 99n, 1n],
      [99n, 102n, 2n],
      [99n, 102n, 3n],
      [99n, 103n, 3n],
    ] as const) {
      tell('a', stable, latest, token);
      seen.push(...(await heard(redis)));
    }
    expect(seen).to.deep.equal(['0 99', '99 102', '99 102'].map((text) => `message early:key:a ${text}`));
  });

  it('shares one watch per counter, and releases it when the last subscriber leaves', async () => {
    const { redis, connect, backend, gateway } = await open();
    const other = connect();
    await heard(redis, 'SUBSCRIBE stable:key:a stable:key:b');
    await heard(other, 'SUBSCRIBE early:key:a');
    expect([watches.size, gateway.stats.channelCount]).to.deep.equal([2, 3]);
    expect(await heard(redis, 'UNSUBSCRIBE stable:key:b nothing', 'UNSUBSCRIBE', 'UNSUBSCRIBE')).to.deep.equal([
      'unsubscribe stable:key:b 1',
      'unsubscribe nothing 1',
      'unsubscribe stable:key:a 0',
      'unsubscribe  0',
    ]);
    other.socket.destroy();
    await untilTrue(() => gateway.stats.channelCount === 0);
    expect(backend.underWay).to.include({ watches: 0, listeners: 0 });
  });

  it('publishes an error only on the failing channel, and keeps serving the others', async () => {
    const { redis } = await open();
    expect((await heard(redis, 'SUBSCRIBE stable:uid:x stable:uid:1 stable:key:a')).at(-1)).to.match(
      /^message stable:uid:x error INVALID_ARGUMENT /,
    );
    watches.get(1n)!.onError(new SeqError('INVALID_ARGUMENT', 'no set has uid 1'));
    tell('a', 3n);
    expect(await heard(redis)).to.deep.equal([
      'message stable:uid:1 error INVALID_ARGUMENT no set has uid 1',
      'message stable:key:a 3',
    ]);
  });

  it('publishes an outage after OUTAGE_MS, also to new subscribers, and the state on recovery', async () => {
    const { redis, connect } = await open();
    await heard(redis, 'SUBSCRIBE stable:key:a');
    tell('a', 3n);
    await heard(redis);
    watches.get('a')!.onRetry!(new SeqError('UNAVAILABLE', 'killed'));
    await clock.elapse(OUTAGE_MS - 1);
    expect(await heard(redis)).to.deep.equal([]);
    await clock.elapse(2);
    const outage = /^message stable:key:a error UNAVAILABLE /;
    expect((await heard(redis)).join()).to.match(outage);
    const [, state, error] = await heard(connect(), 'SUBSCRIBE stable:key:a');
    expect(state).to.equal('message stable:key:a 3');
    expect(error).to.match(outage);
    tell('a', 3n);
    expect(await heard(redis)).to.deep.equal(['message stable:key:a 3']);
  });

  // Checks rule 46.
  it('repeats the outage error after a timer raises the stable number, and the state on recovery', async () => {
    const { redis } = await open();
    await heard(redis, 'SUBSCRIBE stable:key:a');
    tell('a', 3n, 5n);
    watches.get('a')!.onRetry!(new SeqError('UNAVAILABLE', 'killed'));
    await clock.elapse(OUTAGE_MS + 1);
    await heard(redis);
    await clock.elapse(60_000);
    expect((await heard(redis)).join()).to.match(/^message stable:key:a 5,message stable:key:a error UNAVAILABLE /);
    tell('a', 5n);
    expect(await heard(redis)).to.deep.equal(['message stable:key:a 5']);
  });

  // Checks rule 46.
  it('sends the error of a channel although the last other channel is unsubscribed first', async () => {
    const { redis } = await open();
    const lines = await heard(redis, 'SUBSCRIBE stable:key:a stable:uid:x', 'UNSUBSCRIBE stable:key:a');
    expect(lines[2]).to.equal('unsubscribe stable:key:a 1');
    expect(lines[3]).to.match(/^message stable:uid:x error INVALID_ARGUMENT /);
  });

  for (const verb of ['subscribe', 'unsubscribe']) {
    it(`holds states and errors back until a long ${verb} is confirmed, and loses neither`, async () => {
      const { redis } = await open();
      await heard(redis, 'SUBSCRIBE stable:key:a');
      const command = encode(verb, ...Array<string>(2_500).fill('stable:key:b'));
      redis.socket.write(command.subarray(0, -5));
      await untilTrue(() => redis.unasked.length >= 2_000);
      await clock.elapse(OUTAGE_MS + 1);
      tell('a', 2n);
      tell('a', 3n);
      await nextTurn();
      redis.socket.write(command.subarray(-5));
      const lines = await heard(redis);
      expect(lines.findIndex((line) => !line.startsWith(verb))).to.equal(2_500);
      expect(lines[2_500]).to.match(/^message stable:key:a error UNAVAILABLE /);
      expect(lines[2_501]).to.equal('message stable:key:a 3');
    });
  }

  // Checks rule 46.
  it('sends the known states of 5,000 channels after the last confirmation of their SUBSCRIBE', async () => {
    const { redis, connect, backend } = await open({ clock: WITHOUT_TIMERS });
    const names = Array.from({ length: 5_000 }, (_, at) => `stable:uid:${at}`);
    await heard(connect(), `SUBSCRIBE ${names.join(' ')}`);
    for (const counter of watches.keys()) tell(counter, 1n);
    redis.socket.write(encode('SUBSCRIBE', ...names));
    await untilTrue(() => redis.unasked.length === 10_000);
    await backend.close();
    expect(redis.unasked.findIndex((it) => lineOf(it).startsWith('message'))).to.equal(5_000);
  });

  it('confirms every channel of a long SUBSCRIBE before a cut-off node closes the connection', async () => {
    const limits = { lateCheckEveryMs: 5, lateChecksMax: 10_000 };
    const { redis, connect, backend } = await open({ clock: WITHOUT_TIMERS, isCutOff: () => true }, { limits });
    const command = encode('SUBSCRIBE', ...Array.from({ length: 1_001 }, (_, at) => `stable:uid:${at}`));
    redis.socket.write(command.subarray(0, -5));
    await untilTrue(() => redis.unasked.length === 1_000);
    // Once another subscriber has been closed, this one has been checked too.
    const other = connect();
    other.socket.write(encode('SUBSCRIBE', 'stable:uid:0'));
    await other.closed;
    redis.socket.write(command.subarray(-5));
    await redis.closed;
    await backend.close();
    expect(redis.unasked.length).to.equal(1_001);
  });

  it('closes a connection when errors buffered during a SUBSCRIBE exceed bytesPerConnectionMax', async () => {
    const { redis } = await open({}, { limits: { bytesPerConnectionMax: 100_000 } });
    const names = Array.from({ length: 2_001 }, (_, at) => `stable:uid:x${at}`);
    redis.socket.write(encode('SUBSCRIBE', ...names).subarray(0, -5));
    await redis.closed;
    expect(lineOf(redis.unasked.at(-1)!)).to.match(/^-TRYAGAIN RESOURCE_EXHAUSTED/);
  });

  it('publishes RESOURCE_EXHAUSTED on channels above the quota or the share of watchesMax', async () => {
    let leftCount = 9;
    const charge = (): void => {
      if (leftCount-- <= 0) throw new SeqError('RESOURCE_EXHAUSTED', 'over quota', { retryAfterMs: 50 });
    };
    const { redis, gateway } = await open({ charge, limits: { watchesMax: 10 } });
    const names = Array.from({ length: 10 }, (_, at) => `stable:uid:${at}`);
    const errors = (await heard(redis, `SUBSCRIBE ${names.join(' ')}`)).slice(names.length);
    expect(errors[0]).to.match(/error RESOURCE_EXHAUSTED .* its share of the 10 watched counters/);
    expect(errors.at(-1)).to.equal('message stable:uid:9 error RESOURCE_EXHAUSTED over quota (retry in 50 ms)');
    expect(gateway.stats.failedCounts.get('RESOURCE_EXHAUSTED')).to.equal(names.length - watches.size);
    // The channels that were admitted keep working.
    expect(watches.size).to.be.above(0);
    for (const counter of watches.keys()) tell(counter, 7n);
    expect(await heard(redis)).to.deep.equal(names.slice(0, watches.size).map((name) => `message ${name} 7`));
  });

  it('subscribes to 50,000 channels in one command, and publishes on each', async () => {
    const { redis, gateway, backend } = await open({ clock: WITHOUT_TIMERS });
    const names = Array.from({ length: 50_000 }, (_, at) => `stable:key:inbox/${at}`);
    const confirmations = await heard(redis, `SUBSCRIBE ${names.join(' ')}`);
    expect([confirmations.length, confirmations.at(-1)]).to.deep.equal([50_000, `subscribe ${names.at(-1)} 50000`]);
    for (const counter of watches.keys()) tell(counter, 1n);
    await untilTrue(() => redis.unasked.length === 50_000);
    await heard(redis, `UNSUBSCRIBE ${names.slice(1).join(' ')}`);
    expect(gateway.stats.channelCount).to.equal(1);
    await backend.close();
  });

  it('keeps only the newest message per channel for a stalled subscriber, without disconnecting', async () => {
    const { redis, gateway } = await open({}, OFTEN);
    const keys = Array.from({ length: 500 }, (_, at) => `${at}`.padEnd(500, 'k'));
    for (const key of keys) redis.socket.write(encode('SUBSCRIBE', `stable:key:${key}`));
    await heard(redis);
    redis.socket.pause();
    let seq = 0n;
    const raiseAll = async (): Promise<void> => {
      seq += 1n;
      for (const key of keys) tell(key, seq);
      await nextTurn();
    };
    while (gateway.underWay['heldBytes'] === 0) await raiseAll();
    for (let round = 0; round < 200; round++) await raiseAll();
    expect(gateway.underWay['heldBytes']).to.be.below(1_000_000);
    redis.socket.resume();
    await untilTrue(
      () => keys.length === redis.unasked.slice(-500).filter((it) => lineOf(it).endsWith(` ${seq}`)).length,
    );
    expect(gateway.stats.lateCount).to.equal(0);
  });

  it('allows only the commands of a subscriber in RESP2, until RESET', async () => {
    const { redis } = await open();
    const lines = await heard(redis, 'SUBSCRIBE stable:key:a', 'INCR a', 'PING', 'RESET', 'INCR a');
    expect(lines[1]).to.match(/^-ERR Can't execute 'incr'/);
    expect(lines.slice(2)).to.deep.equal(['pong ', 'RESET', '1']);
  });

  it('sends RESP3 push messages between replies, but never inside the reply to EXEC', async () => {
    const { redis } = await open();
    const chunks: Buffer[] = [];
    redis.socket.on('data', (chunk: Buffer) => chunks.push(chunk));
    await heard(redis, 'HELLO 3', 'SUBSCRIBE stable:key:a');
    let seq = 0n;
    redis.socket.write(Buffer.concat([encode('MULTI'), ...Array(5_000).fill(encode('ECHO', 'x')), encode('EXEC')]));
    const isExec = (value: unknown): boolean => Array.isArray(value) && value.length === 5_000;
    await untilTrue(() => (tell('a', ++seq), redis.unasked.some(isExec)));
    expect([...new Set(redis.unasked.find(isExec) as string[])]).to.deep.equal(['x']);
    expect(Buffer.concat(chunks).toString()).to.include('>3\r\n$7\r\nmessage\r\n$12\r\nstable:key:a\r\n');
  });

  for (const [command, error] of [
    ['SUBSCRIBE stable:key:a news', /a channel must be stable:key:NAME.* got 'news'/],
    ['PSUBSCRIBE stable:*', /PSUBSCRIBE is not supported/],
    ['PUBLISH stable:key:a 5', /PUBLISH is not supported/],
  ] as const) {
    it(`replies with an error and starts no watch for the unsupported command '${command}'`, async () => {
      const { redis } = await open();
      expect(await redis.say(command)).to.match(error);
      expect(watches.size).to.equal(0);
    });
  }

  it('rejects SUBSCRIBE in MULTI, and closes the connection after a long invalid SUBSCRIBE', async () => {
    const { redis } = await open();
    expect((await heard(redis, 'MULTI', 'SUBSCRIBE stable:key:a', 'EXEC')).join()).to.match(/not allowed.*EXECABORT/);
    expect(await redis.say(`SUBSCRIBE${' wrong'.repeat(3_000)}`)).to.include("got 'wrong'");
    await redis.closed;
    expect(redis.unasked).to.deep.equal([]);
  });

  it("confirms StackExchange.Redis' own channel, and does not count its connection as subscribed", async () => {
    const { redis } = await open();
    expect(await heard(redis, 'SUBSCRIBE __Booksleeve_MasterChanged', 'INCR a')).to.deep.equal([
      'subscribe __Booksleeve_MasterChanged 1',
      '1',
    ]);
  });

  for (const reason of ['is cut off', 'drains']) {
    it(`closes only subscriber connections when the gateway ${reason}`, async () => {
      let isCutOff = false;
      const { redis, connect, gateway } = await open({ isCutOff: () => isCutOff }, OFTEN);
      const writer = connect();
      await Promise.all([heard(redis, 'SUBSCRIBE stable:key:a'), writer.say('INCR a')]);
      if (reason === 'drains') gateway.drain();
      else isCutOff = true;
      if (reason === 'drains') await gateway.untilQuiet();
      await redis.closed;
      expect(await writer.say('INCR a')).to.equal(1n);
    });
  }

  for (const [handoffMs, pauseMs] of [
    [2_000, 3_000],
    [11_000, 1_000],
  ] as const)
    it(`serves subscribers through a handoff of ${handoffMs} ms, then closes them ${pauseMs} ms apart`, async () => {
      let isCutOff = false;
      const time = new VirtualClock();
      const options = { clock: time, limits: { releaseMsPerChannel: 3_000 } };
      const { redis, connect, gateway } = await open({ isCutOff: () => isCutOff }, options);
      await heard(redis, 'SUBSCRIBE stable:key:a');
      const second = connect();
      await heard(second, 'SUBSCRIBE stable:key:a');
      gateway.drain();
      await time.elapse(handoffMs);
      const quiet = gateway.untilQuiet();
      isCutOff = true;
      await redis.closed;
      await time.elapse(pauseMs - 1);
      tell('a', 5n);
      expect(await heard(second)).to.deep.equal(['message stable:key:a 5']);
      await Promise.all([time.elapse(1), second.closed, quiet]);
      await untilTrue(() => watches.size === 0);
    });

  it('ends the many channels of a connection over several turns, without sending their messages', async () => {
    const { redis, backend } = await open();
    const names = Array.from({ length: 3 * ENDED_PER_TURN }, (_, at) => `stable:uid:${at}`);
    await heard(redis, `SUBSCRIBE ${names.join(' ')}`, 'RESET');
    expect(backend.watches.underWay['listeners']).to.be.above(ENDED_PER_TURN);
    tell(BigInt(names.length - 1), 5n);
    expect(await heard(redis)).to.deep.equal([]);
    await clock.elapse(LINGER_MS + 100);
    expect(watches.size).to.equal(0);
  });

  for (const count of [2_000, 2_500])
    it(`confirms an UNSUBSCRIBE without names for ${count} channels over several turns`, async () => {
      const { redis, backend } = await open({ clock: WITHOUT_TIMERS }, { limits: { msPerTurn: 0 } });
      const names = Array.from({ length: count }, (_, at) => `stable:uid:${at}`);
      await heard(redis, `SUBSCRIBE ${names.join(' ')}`);
      const seen = new Set<number | undefined>();
      const answer = heard(redis, 'UNSUBSCRIBE', 'SUBSCRIBE stable:key:a');
      for (; seen.add(backend.watches.underWay['listeners']).size < 2; await nextTurn());
      expect(Math.min(...(seen as Set<number>))).to.equal(count - 1_000);
      tell(BigInt(count - 1), 5n);
      const confirmations = names.map((name, at) => `unsubscribe ${name} ${count - 1 - at}`);
      expect(await answer).to.deep.equal([...confirmations, 'subscribe stable:key:a 1']);
    });

  it('closes a connection that subscribed while the gateway was starting', async () => {
    const { gateway, connect } = await start(undefined, { limits: { lateCheckEveryMs: 200 } });
    const redis = connect();
    expect(await redis.say('SUBSCRIBE stable:key:a')).to.deep.equal(['subscribe', 'stable:key:a', 1n]);
    gateway.serve(fakeBackend({}));
    await redis.closed;
    expect(redis.unasked.map(lineOf).join()).to.include('error UNAVAILABLE this node is starting');
  });
});
