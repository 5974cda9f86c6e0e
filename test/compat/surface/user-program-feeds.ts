// A program written for release 0.8.0, which uses feeds. It is never changed to suit a later release.
import { AsyncLocalStorage } from 'node:async_hooks';
import { SeqClient as SameClient } from 'seqsvr';
import {
  type Feed,
  type FeedId,
  type FeedOptions,
  type Page,
  type RowsRequest,
  SeqClient,
  SeqError,
  type SyncOptions,
} from 'seqsvr/client';
import { MemorySeqServer } from 'seqsvr/testing';

interface Message {
  readonly seq: number;
  body: string;
}

const LONG_POLL: SyncOptions = { waitMs: 30_000 };
const USERS = Array.from({ length: 20 }, (_unused, at) => `user-${at}`);

await using server = await MemorySeqServer.start();
await using client = await SeqClient.connect({ endpoints: [server.address] });
const table = new Map<FeedId, Message[]>();
const plain = client.feed({ trustSettles: true, read });

await pageAndWait();
await follow();
await readEarlyRows();
await raiseMarks();
await readForEachUser();
await fail();
console.log(`same class: ${SameClient === SeqClient}`);

async function pageAndWait(): Promise<void> {
  const feed: Feed<Message> = client.feed({ trustSettles: true, read, pageSize: 2, concurrency: 4, timeoutMs: 20_000 });
  show('empty', await feed.sync('paged'));
  for (const body of ['a', 'b', 'c']) await send('paged', body);
  for (const cursor of [undefined, null, 0, '2', 3n, '3']) show(`after ${cursor}`, await feed.sync('paged', cursor));
  show('no news', await feed.sync('paged', '3', { waitMs: 50 }));
  const waiting = client.feed({ trustSettles: true, read, early: false }).sync('paged', '3', LONG_POLL);
  await send('paged', 'd');
  show('long poll', await waiting);
  await client.key('paged').write(() => undefined);
  show('number without a row', await feed.sync('paged', '4'));
}

async function follow(): Promise<void> {
  const errors: string[] = [];
  const options: FeedOptions<Message> = {
    read: (...request) => (errors.length === 0 ? Promise.reject(new Error('no database')) : read(...request)),
    onError: (error, id) => errors.push(`${id}: ${String(error)}`),
    early: false,
  };
  await send('followed', 'a');
  const leaving = new AbortController();
  for await (const page of client.feed(options).follow('followed', null, { signal: leaving.signal })) {
    show('followed', page);
    if (page.cursor === '1') await send('followed', 'b');
    else leaving.abort();
  }
  show('retried', errors);
}

async function readEarlyRows(): Promise<void> {
  await client.key('early').write(async () => {
    await send('early', 'fast');
    show('early', await plain.sync('early'));
    show('in order', await client.feed({ trustSettles: true, read, early: false }).sync('early'));
  });
  show('again', await plain.sync('early'));
}

async function raiseMarks(): Promise<void> {
  const steps = new Set<string>();
  const feed = client.feed({
    trustSettles: true,
    counter: (id: FeedId) => client.key(`marked/${String(id)}`),
    read: (id, after, limit) => {
      steps.add(`read ${typeof id}`);
      return read(`marked/${String(id)}`, after, limit).map(({ seq }) => ({ position: String(seq) }));
    },
    seq: (row) => row.position,
    raiseMarks: (batch) => {
      steps.add(batch);
      return (JSON.parse(batch) as [unknown, string][]).map(([, upTo]) => upTo).join();
    },
  });
  for (const id of ['ada', 7, 8n, Uint8Array.of(255)]) {
    await send(`marked/${String(id)}`, 'a');
    steps.clear();
    show('marked', [await feed.sync(id), ...steps]);
  }
  const behind = client.feed({ trustSettles: true, read, raiseMarks: () => Promise.resolve('1') });
  for (const body of ['a', 'b']) await send('busy', body);
  show('mark of an open writer', await behind.sync('busy'));
}

/** Each read is for one caller, although all ask for the same rows at once. */
async function readForEachUser(): Promise<void> {
  await send('channel', 'hello');
  const caller = new AsyncLocalStorage<string>();
  const personal = client.feed({
    trustSettles: true,
    read: (id, after, limit) => read(id, after, limit).map((row) => ({ ...row, body: String(caller.getStore()) })),
  });
  const firstOf = async (pages: AsyncIterable<Page<Message>>) => {
    for await (const page of pages) return page;
    throw new Error('the follow ended');
  };
  const bodiesOf = async (call: (user: string) => Promise<Page<Message>>) =>
    (await Promise.all(USERS.map((user) => caller.run(user, call, user)))).map(({ rows }) => rows[0]?.body);
  show('context of sync', await bodiesOf(() => personal.sync('channel')));
  show('context of follow', await bodiesOf(() => firstOf(personal.follow('channel'))));

  const readMany = (requests: RowsRequest[]) => requests.map(({ id, after, limit }) => read(id, after, limit));
  for (const feed of [plain, client.feed({ trustSettles: true, readMany })]) {
    const edit = async (user: string) => {
      const page = await feed.sync('channel');
      for (const row of page.rows) row.body += ` ${user}`;
      return page;
    };
    show('edited', await bodiesOf(edit));
  }
}

async function fail(): Promise<void> {
  const leaving = new AbortController();
  const calls = {
    'cursor ahead': () => plain.sync('paged', '99'),
    'empty cursor': () => plain.sync('paged', ''),
    'in a scope': () => client.scope(() => plain.sync('paged')),
    'own error': () =>
      client.feed({ trustSettles: true, read: () => Promise.reject(new RangeError('no database')) }).sync('paged'),
    disorder: () => client.feed({ trustSettles: true, read: () => [{ seq: 2 }, { seq: 1 }] }).sync('paged'),
    'no reply': () =>
      client
        .feed({ trustSettles: true, read: () => new Promise<Message[]>(() => undefined), timeoutMs: 50 })
        .sync('paged'),
    aborted: () => {
      const waiting = plain.sync('idle', 0, { ...LONG_POLL, signal: leaving.signal });
      leaving.abort();
      return waiting;
    },
  };
  for (const [what, call] of Object.entries(calls))
    show(what, await call().catch((error: unknown) => (SeqError.is(error) ? error.code : String(error))));
}

function read(id: string, after: bigint, limit: number): Message[] {
  return structuredClone((table.get(id) ?? []).filter(({ seq }) => seq > after).slice(0, limit));
}

function send(id: string, body: string): Promise<bigint> {
  return client.key(id).write((seq) => table.set(id, [...(table.get(id) ?? []), { seq: Number(seq), body }]));
}

function show(what: string, value: unknown): void {
  console.log(`${what}: ${JSON.stringify(value)}`);
}
