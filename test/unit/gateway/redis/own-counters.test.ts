import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import type { Backend, BackendOptions } from '../../../../src/gateway/backend.ts';
import { backendTo } from '../../../harness/fixtures/backend.ts';
import { plain } from '../../../harness/interfaces/resp.ts';
import { untilTrue } from '../../../harness/until.ts';
import { SERVERS, type Server } from '../../contract/servers.ts';
import { redisFixture } from './fixture.ts';

describe('writers and readers on the Redis port of the owner', () => {
  const { start } = redisFixture();
  let server: Server;
  let backend: Backend;

  beforeEach(async () => {
    server = await SERVERS['an AllocSvr']!();
  });
  afterEach(async () => {
    await backend.close();
    server.close();
  });

  /** `forwarded` lists the operations that the gateway has sent over gRPC. Each waits for `gate` first. */
  async function open(options: Partial<BackendOptions> = {}) {
    backend = backendTo(server.address, { local: server.local, ...options });
    const forwarded: string[] = [];
    const gate = { opened: Promise.resolve() };
    const perform = backend.core.perform.bind(backend.core);
    backend.core.perform = (operation, terms) => {
      forwarded.push(`${operation.type} ${operation.counter}`);
      return gate.opened.then(() => perform(operation, terms));
    };
    const { gateway, connect } = await start(backend, { limits: { holdMs: 15_000 } });
    const redis = connect();
    const reserve = async (words: string) => (await redis.say(`SEQ.RESERVE ${words}`)) as [string, ...string[]];
    return { gateway, redis, reserve, forwarded, gate };
  }

  it('answers reserve, settle, cancel and stable for one counter without the backend', async () => {
    const { redis, reserve, forwarded } = await open();
    backend.performAll = backend.reserveAll = () => expect.fail('the command became a call');
    const [ticket, seq] = await reserve('id one key é');
    expect([seq, await redis.say(`SEQ.SETTLE ${ticket} 1`)]).to.deep.equal(['1', []]);
    const [cancelled] = await reserve('KEY é');
    expect(await redis.say(`SEQ.CANCEL ${cancelled}`)).to.equal('OK');
    expect(await redis.say(`SEQ.SETTLE ${cancelled} 1`)).to.deep.equal(['é']);
    await reserve('ID three KEY é');
    expect(await redis.say('SEQ.CANCEL ID three KEY é')).to.equal('OK');
    expect(await redis.say('SEQ.STABLE KEY é 0')).to.deep.equal([['é', '3']]);
    expect(await redis.say('SEQ.STABLE early KEY é 3 0')).to.deep.equal([]);
    expect(forwarded).to.deep.equal([]);
  });

  it('gives each reserve without an id a random one', async () => {
    const { reserve } = await open();
    const replies = [await reserve('UID 7'), await reserve('UID 7')];
    expect(replies.map(([, seq]) => seq)).to.deep.equal(['1', '2']);
    for (const [ticket] of replies) expect(ticket).to.match(/^[\da-f]{32}\./);
  });

  it('forwards only those counters of a batch that have an open number or a cursor that is too high', async () => {
    const { redis, reserve, forwarded } = await open();
    await redis.say(`SEQ.SETTLE ${(await reserve('ID a KEY settled open'))[0]} 1`);
    await reserve('ID b KEY open');
    const ahead = 2n ** 53n + 1n;
    const rows = (await redis.say(`SEQ.STABLE KEY settled 0 open 0 ahead ${ahead} idle 0`)) as string[][];
    expect(rows.slice(0, 2)).to.deep.equal([
      ['settled', '1'],
      ['open', '1'],
    ]);
    expect(String(rows.slice(2))).to.match(new RegExp(`^ahead,-REFUSED OUT_OF_RANGE: the cursor ${ahead} `));
    expect(forwarded).to.deep.equal(['stable open', 'stable ahead']);
  });

  it('waits in a SEQ.STABLE with BLOCK, although the counter is idle', async () => {
    const { redis } = await open();
    const waiting = redis.say('SEQ.STABLE BLOCK 60000 KEY a 0');
    await untilTrue(() => backend.watches.underWay['listeners'] === 1);
    server.local?.tryServe({ type: 'reserve', counter: 'a', id: 'a', floor: 0n });
    server.local?.tryServe({ type: 'settle', counter: 'a', id: 'a' });
    expect(await waiting).to.deep.equal([['a', '1']]);
  });

  it('does not let a reserve, settle, cancel or stable overtake a forwarded command on its counter', async () => {
    const { gateway, redis, reserve, gate } = await open();
    const [ticket] = await reserve('ID first KEY settled');
    let release = (): void => undefined;
    gate.opened = new Promise((resolve) => (release = resolve));
    const keys = ['reserved', 'settled', 'cancelled', 'polled'];
    const replies = redis.pipeline([
      ...keys.map((key) => `SEQ.ADVANCE KEY ${key} 5`),
      'SEQ.RESERVE ID a KEY reserved',
      `SEQ.SETTLE ${ticket} 1`,
      'SEQ.CANCEL ID b KEY cancelled',
      'SEQ.STABLE KEY polled 0',
    ]);
    await untilTrue(() => gateway.stats.commandCount === 9);
    expect(gateway.underWay).to.include({ operations: 8 });
    release();
    const [reserved] = (await Promise.all(replies)).slice(keys.length).map(plain);
    expect(reserved).to.have.property('1', '6');
  });

  it('charges each command to its quota before it serves it', async () => {
    let isSpent = false;
    const charge = (): void => {
      if (isSpent) throw new SeqError('RESOURCE_EXHAUSTED', 'over quota');
    };
    const { redis, reserve } = await open({ charge });
    const [ticket] = await reserve('ID a KEY a');
    isSpent = true;
    for (const command of ['RESERVE ID b KEY a', `SETTLE ${ticket} 1`, `CANCEL ${ticket}`, 'STABLE KEY b 0'])
      expect(await redis.say(`SEQ.${command}`)).to.match(/^-TRYAGAIN RESOURCE_EXHAUSTED/);
    isSpent = false;
    expect([await redis.say('SEQ.STABLE KEY a 0'), await redis.say('INCR a')]).to.deep.equal([[], 2n]);
  });
});
