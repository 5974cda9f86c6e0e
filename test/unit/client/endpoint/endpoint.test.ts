import { AsyncLocalStorage } from 'node:async_hooks';
import { expect } from 'chai';
import type { Access, EndpointOptions, FeedOptions } from '../../../../src/client/client.ts';
import type { Scene } from '../../../harness/feed/scene.ts';
import { VirtualOwner } from '../feed/virtual-owner.ts';

interface Row {
  readonly seq: bigint;
  readonly secret: string;
}

const STREAM = { accept: 'text/event-stream' };

describe('client/endpoint as a Fetch handler', () => {
  let owner: VirtualOwner;
  let scene: Scene;
  let rows: Row[];
  let access: (Access & { role?: string }) | undefined;
  let [checkCount, readCount] = [0, 0];

  const scenario = (title: string, run: () => Promise<void>) => it(title, () => owner.run(run()));

  beforeEach(() => {
    owner = new VirtualOwner();
    [scene, rows, access, checkCount, readCount] = [
      owner.newScene(),
      [],
      { user: 'adé', id: 'a', version: 'v1' },
      0,
      0,
    ];
  });

  function open(
    options: Partial<EndpointOptions<Row, Request, NonNullable<typeof access>>> = {},
    ofFeed: Partial<FeedOptions<Row>> = {},
  ) {
    const read = (_id: string, after: bigint) => (readCount++, rows.filter(({ seq }) => seq > after));
    const feed = owner.client.feed({ counter: owner.counterOf, read, ...ofFeed });
    const endpoint = feed.endpoint({ authorize: () => (checkCount++, access), toJson: ({ seq }) => seq, ...options });
    const get = (query = '', init: RequestInit = {}) => endpoint(new Request(`http://service/sync?${query}`, init));
    const page = async (query = '') =>
      (await (await get(query)).json()) as { rows: []; resume: string; reset: boolean };
    const stream = async (query = '') => {
      const reader = (await get(query, { headers: STREAM })).body!.getReader();
      return { reader, next: async () => Buffer.from((await reader.read()).value ?? []).toString() };
    };
    return { feed, get, page, stream };
  }

  async function write(): Promise<void> {
    const { seq, settle } = await scene.reserve('a');
    rows.push({ seq, secret: 'hidden' });
    await settle();
  }

  scenario('sends only what toJson returns, with a bigint as a string and the suffix of all libraries', async () => {
    await write();
    expect(await open().page()).to.deep.equal({
      rows: ['1'],
      resume: 'r1~e8b7be43~u9177a414',
      more: false,
      reset: true,
    });
  });

  scenario('resets the next user of a shared id, and after a change of version', async () => {
    await write();
    const { page } = open();
    const { resume } = await page();
    const resets = [];
    for (const change of [{}, { user: 'bob' }, { version: 2 }]) {
      access = { user: 'adé', id: 'a', version: 'v1', ...change };
      resets.push((await page(`wait=0&resume=${resume}`)).reset);
    }
    expect(resets).to.deep.equal([false, true, true]);
  });

  scenario('waits 20 s by default, checks again only before rows, and gives toJson the newer access', async () => {
    const { page } = open({ toJson: (_row, { role }) => role });
    const { resume } = await page();
    const startMs = scene.nowMs();
    await page(`resume=${resume}`);
    expect([Math.round((scene.nowMs() - startMs) / 1_000), checkCount]).to.deep.equal([20, 2]);
    const waiting = page(`resume=${resume}`);
    await scene.pause(500);
    access = { ...access!, role: 'guest' };
    await write();
    expect([(await waiting).rows, checkCount]).to.deep.equal([['guest'], 4]);
  });

  scenario("answers the application's mistakes with 500, and reports them instead of sending them", async () => {
    await write();
    const errors: string[] = [];
    for (const toJson of [() => undefined, async () => 1, () => expect.fail('hidden')]) {
      const response = await open({ toJson }, { onError: (error) => void errors.push(String(error)) }).get();
      expect([response.status, await response.text()]).to.deep.equal([
        500,
        '{"error":"the sync failed, so try again"}',
      ]);
    }
    expect(errors.map((text) => /toJson \w+/.exec(text)?.[0])).to.deep.equal([
      'toJson must',
      'toJson must',
      'toJson failed',
    ]);
    for (const wrong of [true, 'ada', { id: 'a' }, { user: '', id: 'a' }, { user: 'ada' }, { ...access, version: {} }])
      expect((await open({ authorize: () => wrong as never }).get()).status, JSON.stringify(wrong)).to.equal(500);
    expect(owner.warnings[0]).to.include('authorize must return { user, id } or undefined');
  });

  scenario('has no default for authorize or toJson', async () => {
    for (const name of ['authorize', 'toJson']) expect(() => open({ [name]: undefined })).to.throw(`${name} must be`);
  });

  scenario('answers 503 if authorize throws or hangs, and for a stream 200 with an event', async () => {
    for (const authorize of [() => Promise.reject(new Error('hidden')), () => new Promise<never>(() => undefined)]) {
      const { get } = open({ authorize });
      const [poll, stream] = [await get(), await get('', { headers: STREAM })];
      expect([poll.status, poll.headers.get('retry-after'), stream.status]).to.deep.equal([503, '1', 200]);
      expect(await stream.text()).to.equal('retry: 1000\n\nevent: failure\ndata: {"status":503}\n\n');
    }
  });

  scenario('checks a quiet stream at each heartbeat, and ends it when its access has ended', async () => {
    const { next } = await open().stream();
    expect([await next(), await next(), await next()].map((text) => text.split(/[:\n]/)[0])).to.deep.equal([
      'retry',
      'id',
      'event',
    ]);
    access = undefined;
    expect([await next(), await next()]).to.deep.equal(['event: failure\ndata: {"status":503}\n\n', '']);
  });

  scenario('reads nothing for a stream that is not read, and cuts it after 30 s or when the feed closes', async () => {
    for (const isClosed of [false, true]) {
      const { stream, feed } = open();
      const { next, reader } = await stream();
      await next().then(next);
      const [before, startMs] = [readCount, scene.nowMs()];
      await write();
      if (isClosed) feed.close();
      expect(await reader.closed.catch(String)).to.include('a stream was cut');
      expect([readCount, Math.round((scene.nowMs() - startMs) / 1_000)]).to.deep.equal([before, isClosed ? 0 : 30]);
    }
  });

  scenario('ends the wait of a device that has gone, without a warning', async () => {
    const { get, page, stream } = open();
    const [{ resume }, gone] = [await page(), new AbortController()];
    const poll = get(`resume=${resume}`, { signal: gone.signal });
    const { next, reader } = await stream(`resume=${resume}`);
    const pending = next().then(next);
    await scene.pause(500);
    gone.abort();
    await reader.cancel();
    const before = checkCount;
    await scene.pause(60_000);
    expect([(await poll).status, await pending, checkCount, owner.warnings]).to.deep.equal([503, '', before, []]);
  });

  scenario('sends waiting devices elsewhere when the feed closes', async () => {
    const { get, page, feed } = open();
    const poll = get(`resume=${(await page()).resume}`);
    await scene.pause(500);
    feed.close();
    for (const { status, headers } of [await poll, await get()])
      expect([status, headers.get('connection')]).to.deep.equal([503, 'close']);
  });

  scenario("reads every page of a stream in its request's context", async () => {
    const [tenants, seen] = [new AsyncLocalStorage<string>(), new Set()];
    const { stream } = open(
      {},
      { read: (_id, after) => (seen.add(tenants.getStore()), rows.filter(({ seq }) => seq > after)) },
    );
    const { next, reader } = await tenants.run('acme', stream);
    await tenants.run('other', () => next().then(next).then(write).then(next));
    await reader.cancel();
    expect([...seen]).to.deep.equal(['acme']);
  });
});
