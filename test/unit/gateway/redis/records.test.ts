import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { SeqClient } from '../../../../src/client/client.ts';
import { MemorySeqServer } from '../../../../src/client/testing.ts';
import type { Backend } from '../../../../src/gateway/backend.ts';
import { formatTicket, parseTicket } from '../../../../src/gateway/redis/ticket.ts';
import { backendTo, fakeBackend, type FakeOwners } from '../../../harness/fixtures/backend.ts';
import { redisFixture } from './fixture.ts';
import { encode, type RespClient } from '../../../harness/interfaces/resp.ts';
import { untilTrue } from '../../../harness/until.ts';

describe('writers and readers on the Redis port', () => {
  const { start } = redisFixture();
  let server: MemorySeqServer;
  let client: SeqClient;
  let backend: Backend;

  before(async () => {
    server = await MemorySeqServer.start({ writeTimeoutMs: 600_000 });
    client = SeqClient.lazy({ endpoints: [server.address] });
    backend = backendTo(server.address);
  });
  after(async () => {
    await Promise.all([client.close(), backend.close()]);
    await server.close();
  });

  const open = async (): Promise<RespClient> => (await start(backend, { limits: { holdMs: 15_000 } })).connect();
  const reserve = async (redis: RespClient, names: string) =>
    (await redis.say(`SEQ.RESERVE ${names}`)) as [string, ...string[]];

  it('reserves several counters in one command, and settles them at another gateway', async () => {
    const [one, other] = [await open(), await open()];
    await client.key('b').write(() => undefined);
    const [ticket, ...seqs] = await reserve(one, 'KEY a b a é:.');
    expect(seqs).to.deep.equal(['1', '2', '1', '1']);
    expect(await one.say('SEQ.STABLE KEY a 0 b 1 é:. 0')).to.deep.equal([]);
    const waiting = one.say('SEQ.STABLE BLOCK 60000 KEY quiet 0 é:. 0');
    expect(await other.say(`SEQ.SETTLE ${ticket} 5`)).to.deep.equal([]);
    expect(await waiting).to.deep.equal([['é:.', '1']]);
    expect(await one.say('SEQ.STABLE KEY a 0 b 1 quiet 0')).to.deep.equal([
      ['a', '1'],
      ['b', '2'],
    ]);
  });

  it('returns the same numbers when SEQ.RESERVE is resent with the same ID after a disconnect', async () => {
    const [gone, redis] = [await open(), await open()];
    gone.socket.end(encode('SEQ.RESERVE', 'ID', 'own-1', 'KEY', 'resent/a', 'resent/b'));
    await gone.closed;
    const [ticket, ...seqs] = await reserve(redis, 'ID own-1 KEY resent/b resent/a resent/b');
    expect(seqs).to.deep.equal(['1', '1', '1']);
    expect(await redis.say('SEQ.STABLE KEY resent/a 0 resent/b 0')).to.deep.equal([]);
    expect(await redis.say(`SEQ.SETTLE ${ticket} 5`)).to.deep.equal([]);
  });

  // Checks rule 46.
  it('cancels no reservation when one counter of a SEQ.RESERVE with ID fails', async () => {
    const asked: string[] = [];
    const perform: FakeOwners['perform'] = ({ type, counter }) => {
      asked.push(type);
      return counter === 'down' ? Promise.reject(new SeqError('TIMEOUT', 'no owner')) : Promise.resolve({ seq: 1n });
    };
    const redis = (await start(fakeBackend({ perform }))).connect();
    expect(await redis.say('SEQ.RESERVE ID x KEY up down')).to.match(/^-LOADING TIMEOUT/);
    expect(asked).to.deep.equal(['reserve', 'reserve']);
  });

  // Checks rule 46.
  it('releases the remaining reservations of a failed SEQ.RESERVE on SEQ.CANCEL ID', async () => {
    const redis = await open();
    const group = `ID failed UID 71 ${2n ** 40n} 72`;
    expect(await redis.say(`SEQ.RESERVE ${group}`)).to.match(/^-REFUSED/);
    expect(await redis.say('SEQ.CANCEL ID another UID 71 72')).to.equal('OK');
    expect(await redis.say('SEQ.STABLE UID 71 0 72 0')).to.deep.equal([]);
    expect(await redis.say(`SEQ.CANCEL ${group}`)).to.equal('OK');
    expect(await redis.say('SEQ.STABLE UID 71 0 72 0')).to.deep.equal([
      ['71', '1'],
      ['72', '1'],
    ]);
  });

  it('returns a ticket that lasts 0 ms when SEQ.CANCEL ID arrived before SEQ.RESERVE', async () => {
    const redis = await open();
    await redis.say('SEQ.CANCEL ID overtaken KEY overtaken');
    expect((await reserve(redis, 'ID overtaken KEY overtaken'))[0]).to.match(/^overtaken\.0:/);
  });

  it('rejects a cancel that has neither one ticket nor an id with names', async () => {
    const redis = await open();
    for (const words of ['KEY a', 'ID x', 'ID x KEY', 'ID a.b KEY a', 'x.1:1.u1 more'])
      expect(await redis.say(`SEQ.CANCEL ${words}`)).to.match(/^-REFUSED INVALID_ARGUMENT/);
  });

  it('reports a settle as late when its ticket reuses an ID that was already settled', async () => {
    const redis = await open();
    const [first] = await reserve(redis, 'ID used KEY reused');
    expect(await redis.say(`SEQ.SETTLE ${first} 5`)).to.deep.equal([]);
    const [second] = await reserve(redis, 'ID used KEY reused');
    expect(await redis.say(`SEQ.SETTLE ${second} 5`)).to.deep.equal(['reused']);
  });

  it('rejects an ID that contains a dot or exceeds 128 characters', async () => {
    const redis = await open();
    for (const id of ['a.b', 'x'.repeat(129)])
      expect(await redis.say(`SEQ.RESERVE ID ${id} KEY a`)).to.include('1 to 128 letters');
  });

  it('releases the numbers of a cancelled ticket, and reports a later settle as late', async () => {
    const redis = await open();
    const [ticket] = await reserve(redis, 'UID 1 2');
    expect(await redis.say(`SEQ.CANCEL ${ticket}`)).to.equal('OK');
    expect(await redis.say('SEQ.STABLE UID 2 0')).to.deep.equal([['2', '1']]);
    expect(await redis.say(`SEQ.SETTLE ${ticket} 0`)).to.deep.equal(['1', '2']);
  });

  it("SEQ.SETTLE uses the owner's outcome for each counter, or else the writer's elapsed time", async () => {
    const perform: FakeOwners['perform'] = ({ counter: outcome }) =>
      outcome === 'down' ? Promise.reject(new SeqError('TIMEOUT', 'no owner')) : Promise.resolve({ outcome });
    const redis = (await start(fakeBackend({ perform }))).connect();
    const ticket = formatTicket({
      id: 'x',
      lastsMs: 1_000,
      seqs: new Map(['inTime', 'late', 'unknown', 'down'].map((key) => [key, 1n])),
    });
    expect(await redis.say(`SEQ.SETTLE ${ticket} 999`)).to.deep.equal(['late']);
    expect(await redis.say(`SEQ.SETTLE ${ticket} 1000`)).to.deep.equal(['late', 'unknown', 'down']);
  });

  it('generates ticket ids without a common prefix', async () => {
    const redis = await open();
    // A client's own ids share a prefix only within a millisecond, so these commands go in one pipeline.
    const replies = await Promise.all(Array.from({ length: 20 }, () => reserve(redis, 'KEY t')));
    expect(new Set(replies.map(([text]) => parseTicket(text).id.slice(0, 8))).size).to.equal(replies.length);
  });

  it('keeps a reservation open when the cancelled ticket has a different number', async () => {
    const redis = await open();
    const ticket = parseTicket((await reserve(redis, 'KEY c'))[0]);
    await redis.say(`SEQ.CANCEL ${formatTicket({ ...ticket, seqs: new Map([['c', 2n]]) })}`);
    expect(await redis.say('SEQ.STABLE KEY c 0')).to.deep.equal([]);
  });

  it('cancels a reservation whose writer disconnected before the reply', async () => {
    const cancels: unknown[] = [];
    let grant: ((reserved: object) => void) | undefined;
    const owners: FakeOwners = {
      perform: (operation) => Promise.resolve({ count: cancels.push(operation) }),
      reserveMany: () => new Promise((resolve) => (grant = resolve)),
    };
    const { gateway, connect } = await start(fakeBackend(owners));
    const redis = connect();
    void redis.say('SEQ.RESERVE KEY d');
    await untilTrue(() => grant !== undefined);
    redis.socket.resetAndDestroy();
    await untilTrue(() => gateway.stats.openCount === 0);
    grant?.({ id: 'x', seqs: [7n], lastsMs: 1_000 });
    await untilTrue(() => gateway.underWay['operations'] === 0);
    expect(cancels).to.deep.equal([{ type: 'settle', counter: 'd', id: 'x', seq: 7n, cancel: true }]);
  });

  it('SEQ.STABLE WITHRECENT ends each row with the ranges of recent numbers', async () => {
    const redis = await open();
    for (const ending of ['SETTLE # 1', 'CANCEL #', 'SETTLE # 1']) {
      const [ticket] = await reserve(redis, 'KEY r');
      await redis.say(`SEQ.${ending.replace('#', ticket)}`);
    }
    const [[name, upTo, ranges]] = (await redis.say('SEQ.STABLE WITHRECENT KEY r 0')) as [[string, string, string[][]]];
    expect([name, upTo, ranges.map(([first, last]) => `${first}-${last}`)]).to.deep.equal(['r', '3', ['1-1', '3-3']]);
    for (const [, , leftMs] of ranges) expect(Number(leftMs)).to.be.above(0);
  });

  it('SEQ.STABLE EARLY returns once per settle, and keeps the cursor below an open reservation', async () => {
    const [writer, reader] = [await open(), await open()];
    const [[first], [second]] = [await reserve(writer, 'KEY e'), await reserve(writer, 'KEY e')];
    const read = async (token: string, block = 60_000) =>
      ((await reader.say(`SEQ.STABLE BLOCK ${block} EARLY KEY e 0 ${token}`)) as string[][])[0] ?? [];
    const [, , , token = ''] = await read('0');
    expect(await read(token, 1)).to.deep.equal([]);
    const waiting = read(token);
    await writer.say(`SEQ.SETTLE ${second} 1`);
    const [name, upTo, showUpTo, newToken = ''] = await waiting;
    expect([name, upTo, showUpTo, newToken === token]).to.deep.equal(['e', '0', '2', false]);
    await writer.say(`SEQ.SETTLE ${first} 1`);
    expect((await read(newToken)).slice(0, 3)).to.deep.equal(['e', '2', '2']);
  });

  it('SEQ.STABLE returns OUT_OF_RANGE only in the row whose cursor is above its counter', async () => {
    await client.key('f').write(() => undefined);
    const [ahead, news] = (await (await open()).say('SEQ.STABLE BLOCK 60000 KEY g 9 f 0')) as string[][];
    expect([ahead?.[0], news]).to.deep.equal(['g', ['f', '1']]);
    expect(ahead?.[1]).to.match(/^-REFUSED OUT_OF_RANGE: .*9/);
  });

  it('SEQ.STABLE reports an outage only if no other counter has advanced', async () => {
    const perform: FakeOwners['perform'] = ({ counter }) =>
      counter === 'down' ? Promise.reject(new SeqError('TIMEOUT', 'no owner')) : Promise.resolve({ stable: 1n });
    const redis = (await start(fakeBackend({ perform }))).connect();
    expect(await redis.say('SEQ.STABLE KEY down 0 up 0')).to.deep.equal([['up', '1']]);
    expect(await redis.say('SEQ.STABLE KEY down 0 up 1')).to.equal('-LOADING TIMEOUT: no owner');
  });

  it('SEQ.STABLE WITHRECENT reports an outage in the row of its counter, unless all counters have one', async () => {
    const perform: FakeOwners['perform'] = ({ counter }) =>
      counter === 'up'
        ? Promise.resolve({ stable: 1n, recent: [] })
        : Promise.reject(new SeqError('TIMEOUT', 'no owner'));
    const redis = (await start(fakeBackend({ perform }))).connect();
    const outage = ['down', '-REFUSED TIMEOUT: no owner'];
    expect(await redis.say('SEQ.STABLE WITHRECENT KEY down 0 up 0')).to.deep.equal([outage, ['up', '1', []]]);
    expect(await redis.say('SEQ.STABLE WITHRECENT KEY down 0 up 1')).to.deep.equal([outage]);
    expect(await redis.say('SEQ.STABLE WITHRECENT KEY down 0 other 0')).to.equal('-LOADING TIMEOUT: no owner');
  });

  it('ends a blocking read when its client disconnects, and answers it when the gateway stops', async () => {
    const { gateway, connect } = await start(backend);
    const [leaving, staying] = [connect(), connect()];
    const replies = [leaving, staying].flatMap((redis, at) =>
      redis.pipeline([`SEQ.STABLE BLOCK 60000 UID ${10 + at} 0`, 'PING']),
    );
    const waitingCount = (): number => backend.underWay['listeners'] ?? -1;
    await untilTrue(() => waitingCount() === 2);
    expect(gateway.stats.commandCount).to.equal(2);
    leaving.socket.destroy();
    await untilTrue(() => waitingCount() === 1);
    await gateway.stop();
    expect((await Promise.all(replies)).slice(2)).to.deep.equal([[], 'PONG']);
  });
});
