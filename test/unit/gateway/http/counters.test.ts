import { expect } from 'chai';
import { systemClock as clock } from '../../../../src/base/clock.ts';
import { MemorySeqServer } from '../../../../src/client/testing.ts';
import type { Backend } from '../../../../src/gateway/backend.ts';
import type { GatewayLimits } from '../../../../src/gateway/http/limits.ts';
import { parseUid } from '../../../../src/model/ids.ts';
import { HttpGateway } from '../../../../src/gateway/http/server.ts';
import type { Cost } from '../../../../src/model/operation.ts';
import { backendTo, fakeBackend } from '../../../harness/fixtures/backend.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { untilTrue } from '../../../harness/until.ts';
import { ask, RawConnection, type Reply } from './client.ts';

const LONG_POLL = { after: '0', waitMs: 60_000 };

describe('keys and readers over HTTP', () => {
  let memory: MemorySeqServer;
  let gateway: HttpGateway;
  let costs: Cost[];
  const bugs: unknown[] = [];
  const opened: { readonly server: HttpGateway; readonly backend: Backend }[] = [];

  /** Each gateway has a client of its own, as it does on a node. */
  async function start(limits: Partial<GatewayLimits> = {}): Promise<HttpGateway> {
    const backend = backendTo(memory.address, { charge: (_caller, cost) => costs.push(cost) });
    const server = await HttpGateway.start({
      address: '127.0.0.1:0',
      clock,
      limits,
      observe: () => undefined,
      onBug: (bug) => bugs.push(bug),
    });
    server.serve(backend);
    opened.push({ server, backend });
    return server;
  }

  const post = (path: string, body: object, to = gateway): Promise<Reply> =>
    ask(to.address, { method: 'POST', path: `/v1/${path}`, body, headers: { 'content-type': 'application/json' } });

  async function untilWaiting(count: number): Promise<void> {
    await untilTrue(() => gateway.underWay['longPolls'] === count);
  }

  async function write(): Promise<void> {
    for (const verb of ['reserve', 'settle']) expect((await post(`uids/42:${verb}`, { id: 'a' })).status).to.equal(200);
  }

  beforeEach(async () => {
    costs = [];
    memory = await MemorySeqServer.start();
    gateway = await start();
  });
  afterEach(async () => {
    for (const { server, backend } of opened.splice(0)) {
      await server.stop();
      await backend.close();
    }
    await memory.close();
    expect(bugs.splice(0)).to.deep.equal([]);
  });

  it('charges each item of a batch, and names the item that is invalid', async () => {
    const items = [
      { uid: '1', id: 'a' },
      { key: 'b', id: 'a' },
    ];
    await post('counters:reserveMany', { items });
    expect(costs).to.deep.equal([{ opCount: 2, numberCount: 2 }]);
    for (const [item, rule] of [
      [{ id: 'a' }, 'either uid or key'],
      [{ uid: '1', key: 'b', id: 'a' }, 'either uid or key'],
      [{ key: 'b' }, 'id must be'],
      [{ key: 'b', id: 'a', strict: true }, "unknown key 'strict'"],
    ] as const) {
      const { status, json } = await post('counters:settleMany', { items: [...items, item] });
      expect(status).to.equal(400);
      expect(json.error?.['message']).to.include('items[2]: ').and.to.include(rule);
    }
  });

  it('forwards a settle even if its caller has aborted', async () => {
    await post('uids/1:reserve', { id: 'a' });
    const call = { holder: { name: 'a' }, timeoutMs: 10_000, strict: false, signal: AbortSignal.abort() };
    const settled = await opened[0]!.backend.perform({ type: 'settle', counter: parseUid(1), id: 'a' }, call);
    expect(settled).to.include({ outcome: 'inTime' });
  });

  it('counts each spelling of a key separately, and apart from the uid', async () => {
    await post('uids/42:next', {});
    for (const key of ['42', '042', ' 42', '\ufeff42', '\u00e9', 'e\u0301', '\0', '__proto__', '\u{1f600}'.repeat(128)])
      expect((await post('keys:next', { key })).json).to.deep.equal({ key, seq: '1', first: '1', last: '1' });
  });

  for (const [what, path, body, rule] of [
    ['a number as key', 'keys:next', { key: 42 }, 'a key must be a string, got 42'],
    ['a key of 513 bytes', 'keys:current', { key: '\u20ac'.repeat(171) }, '1 to 512 bytes of UTF-8, got 513'],
    ['a lone surrogate in a key', 'keys:nextMany', { keys: ['a', '\ud800'] }, 'keys[1]: a key must be well-formed'],
    ['ill-formed UTF-8', 'keys:next', Buffer.from('{"key":"caf\xe9"}', 'latin1'), 'not JSON in UTF-8'],
    ['a lone surrogate in an id', 'uids/42:reserve', { id: '\udc00' }, 'id must be well-formed text'],
    ['an id of 129 bytes', 'uids/42:settle', { id: '\u20ac'.repeat(43) }, '1 to 128 bytes'],
    ['a key beside a uid', 'uids/42:stable', { key: 'a' }, "unknown key 'key'"],
    ['a cursor of 2^63', 'uids/42:stable', { after: '9223372036854775808' }, 'after must be in [0, '],
    ['too long a wait', 'uids/42:stable', { waitMs: 60_001 }, 'waitMs must be a whole number in [0, 60000], got 60001'],
  ] as const) {
    it(`refuses ${what} before it charges the quota`, async () => {
      const { status, json } = await post(path, body);
      expect([status, costs]).to.deep.equal([400, []]);
      expect(json.error?.['message']).to.include(rule);
      await expectIdle(write, gateway);
    });
  }

  it("charges each endpoint's operation count and number count to the quota", async () => {
    await post('keys:next', { key: 'a', count: 7 });
    await post('keys:nextMany', { keys: ['a', 'b'] });
    await post('keys:advance', { key: 'a', to: '99' });
    await write();
    await post('keys:stable', { key: 'a' });
    expect(costs.map(({ opCount, numberCount }) => `${opCount}/${numberCount}`)).to.deep.equal([
      '1/7',
      '2/2',
      '1/0',
      '1/1',
      '1/0',
      '1/0',
    ]);
  });

  for (const [path, name] of [
    ['uids/42', {}],
    ['keys', { key: 'inbox/ada' }],
  ] as const) {
    it(`holds the stable number below a reservation until another gateway settles it: ${path}`, async () => {
      const other = await start();
      const call = async (verb: string, body: object, to = gateway) =>
        (await post(`${path}:${verb}`, { ...name, ...body }, to)).json;
      expect(await call('reserve', { id: 'slow' })).to.include({ id: 'slow', seq: '1' });
      expect(await call('reserve', { id: 'fast' })).to.include({ seq: '2' });
      expect(await call('reserve', { id: 'slow' }), 'a retry').to.include({ seq: '1' });
      expect(await call('settle', { id: 'fast' }, other)).to.deep.equal({ outcome: 'inTime' });
      expect(await call('stable', {})).to.include({ stable: '0', latest: '2' });
      const poll = call('stable', LONG_POLL);
      await untilWaiting(1);
      expect(await call('settle', { id: 'slow', seq: '1' }, other)).to.deep.equal({ outcome: 'inTime' });
      expect(await poll).to.include({ stable: '2', latest: '2', latestStableInMs: 0 });
    });
  }

  it("returns the outcome 'unknown' for a settle with an unknown id or a different seq", async () => {
    await post('uids/42:reserve', { id: 'a' });
    for (const body of [{ id: 'b' }, { id: 'a', seq: '9' }])
      expect((await post('uids/42:settle', body)).json).to.deep.equal({ outcome: 'unknown' });
  });

  it('omits stable from the response when the owner reports none', async () => {
    gateway.serve(fakeBackend({ perform: () => Promise.resolve({ latest: 102n, latestStableInMs: 9_799.5 }) }));
    expect((await post('uids/42:stable', { after: '100' })).json).to.deep.equal({
      uid: '42',
      latest: '102',
      latestStableInMs: 9_800,
    });
  });

  it('serves writers while more long polls wait than requests may be in flight', async () => {
    gateway = await start({ inFlightMax: 2, bodyBytesInFlightMax: 128 });
    const polls: Promise<Reply>[] = [];
    while (polls.length < 5) {
      polls.push(post('uids/42:stable', LONG_POLL));
      await untilWaiting(polls.length);
      expect(gateway.underWay).to.include({ startedRequests: 0, bodyBytes: 0 });
    }
    await write();
    for (const { json } of await Promise.all(polls)) expect(json).to.include({ stable: '1' });
    await expectIdle(gateway);
  });

  it('refuses a long poll above longPollsMax, but not a request that does not wait', async () => {
    gateway = await start({ longPollsMax: 1 });
    const poll = post('uids/42:stable', LONG_POLL);
    await untilWaiting(1);
    const { status, headers } = await post('uids/42:stable', { waitMs: 1 });
    expect([status, headers['retry-after']]).to.deep.equal([429, '1']);
    expect((await post('uids/42:stable', {})).status).to.equal(200);
    await expectIdle(write, () => poll, gateway);
  });

  it('ends the long poll of a reader that disconnects', async () => {
    const body = JSON.stringify(LONG_POLL);
    const head =
      'POST /v1/uids/42:stable HTTP/1.1\r\nhost: localhost\r\n' +
      `content-type: application/json\r\ncontent-length: ${body.length}`;
    const reader = new RawConnection(gateway.address, `${head}\r\n\r\n${body}`);
    await untilWaiting(1);
    reader.socket.destroy();
    await untilTrue(() => opened.at(-1)!.backend.underWay['listeners'] === 0);
    await expectIdle(gateway);
    await expectIdle(write, gateway);
  });

  it('answers its long polls when it stops', async () => {
    const poll = post('uids/42:stable', LONG_POLL);
    await untilWaiting(1);
    const [{ json }] = await Promise.all([poll, gateway.stop()]);
    expect(json).to.include({ uid: '42', stable: '0', latest: '0', latestStableInMs: 0 });
    await expectIdle(gateway);
  });
});
