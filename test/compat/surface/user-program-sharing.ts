// A program written for release 0.9.0, which shares and closes feeds. It is never changed to suit a later release.
import { AsyncLocalStorage } from 'node:async_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import { SeqClient as SameClient } from 'seqsvr';
import { type Feed, type RowsRequest, SeqClient, SeqError } from 'seqsvr/client';
import { MemorySeqServer } from 'seqsvr/testing';

interface Message {
  readonly seq: number;
}

const DEVICE_COUNT = 50;

await using server = await MemorySeqServer.start();
await using client = await SeqClient.connect({ endpoints: [server.address] });
const table = new Map<string, Message[]>();
let readCount = 0;

await share();
await pollWhileIdle();
await readCutAnswers();
await nameArguments();
await close();
await useDoubles();
console.log(`same class: ${SameClient === SeqClient}`);

async function share(): Promise<void> {
  const caller = new AsyncLocalStorage<number>();
  const callers = new Set<number | undefined>();
  const readSlowly = async (id: string, after: bigint, limit: number) => {
    callers.add(caller.getStore());
    await sleep(200);
    return read(id, after, limit);
  };
  const readMany = (requests: RowsRequest[]) => requests.map(({ id, after, limit }) => readSlowly(id, after, limit));
  await send('channel');
  for (const feed of [
    client.feed({ trustSettles: true, read: readSlowly, shared: true }),
    client.feed({ trustSettles: true, readMany, shared: true }),
  ]) {
    readCount = 0;
    const visit = (user: number) => caller.run(user, () => feed.sync('channel'));
    const pages = await Promise.all(Array.from({ length: DEVICE_COUNT }, (_unused, user) => visit(user)));
    show('shared', [...new Set(pages.map((page) => JSON.stringify(page)))]);
    show('own lists', new Set(pages.map(({ rows }) => rows)).size);
    show('fewer reads than devices', readCount < DEVICE_COUNT);
  }
  show('callers of the reads', [...callers]);
}

async function pollWhileIdle(): Promise<void> {
  const feed = client.feed({ trustSettles: true, read });
  await send('idle');
  readCount = 0;
  for (let count = 0; count < 5; count++) show('idle', await feed.sync('idle', '1'));
  show('reads of idle polls', readCount);
}

async function readCutAnswers(): Promise<void> {
  for (let count = 0; count < 3; count++) await send('cut');
  show('cut answers', await client.feed({ trustSettles: true, read: (id, after) => read(id, after, 1) }).sync('cut'));
}

async function nameArguments(): Promise<void> {
  const feed = client.feed({ trustSettles: true, read });
  show('wrong cursor', await failureOf(feed.sync('wrong', 'x')));
  show('wrong id', await failureOf(feed.sync('', '0')));
  show(
    'wrong query',
    await failureOf(client.feed({ trustSettles: true, read: () => [{ seq: 2 }, { seq: 1 }] }).sync('wrong')),
  );
}

async function close(): Promise<void> {
  const feed = client.feed<Message>({ read, shared: true });
  await send('closed');
  const waiting = failureOf(feed.sync('closed', '1', { waitMs: 60_000 }));
  const follow = async (): Promise<void> => {
    for await (const page of feed.follow('closed')) {
      show('before the close', page);
      feed.close();
    }
  };
  show('follow', await failureOf(follow()));
  feed.close();
  show('long poll', await waiting);
  show('later poll', await failureOf(feed.sync('closed')));
  await send('closed');
  show('another feed', await client.feed({ trustSettles: true, read }).sync('closed', '1'));
}

/** An application's test doubles have only the methods that it knows. */
async function useDoubles(): Promise<void> {
  const page = { rows: [{ seq: 1 }], cursor: '1', resume: 'r1', more: false };
  const plain: Pick<Feed<Message>, 'sync' | 'follow'> = {
    sync: () => Promise.resolve(page),
    async *follow() {
      yield page;
    },
  };
  const closable = { ...plain, close: () => show('double', 'closed') };
  show('double', await closable.sync('any'));
  closable.close();
}

function failureOf(call: Promise<unknown>): Promise<unknown> {
  return call.catch((error: unknown) => (SeqError.is(error) ? [error.code, error.argument] : String(error)));
}

function read(id: string, after: bigint, limit: number): Message[] {
  readCount += 1;
  return (table.get(id) ?? []).filter(({ seq }) => seq > after).slice(0, limit);
}

function send(id: string): Promise<bigint> {
  return client.key(id).write((seq) => table.set(id, [...(table.get(id) ?? []), { seq: Number(seq) }]));
}

function show(what: string, value: unknown): void {
  console.log(`${what}: ${JSON.stringify(value)}`);
}
