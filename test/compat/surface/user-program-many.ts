// A program written for release 0.10.0, which syncs many ids in one call. It is never changed to suit a later release.
import { SeqClient as SameClient } from 'seqsvr';
import { type FeedCursors, type IdFailure, type IdPage, SeqClient, type SyncManyResult } from 'seqsvr/client';
import { MemorySeqServer } from 'seqsvr/testing';

interface Message {
  readonly seq: number;
}

await using server = await MemorySeqServer.start();
await using client = await SeqClient.connect({ endpoints: [server.address] });
const table = new Map<string, Message[]>();

await failIndividually();
await pageThrough();
await useDouble();
console.log(`same class: ${SameClient === SeqClient}`);

async function failIndividually(): Promise<void> {
  for (const id of ['news', 'idle', 'broken']) await send(id);
  const feed = client.feed<Message>({ read });
  const asObject = { news: '0', idle: '1', empty: 0, wrong: 'x', broken: 0n };
  const forms: FeedCursors[] = [asObject, new Map(Object.entries(asObject)), Object.entries(asObject)];
  for (const cursors of forms) {
    const result: SyncManyResult<Message> = await feed.syncMany(cursors, { signal: new AbortController().signal });
    const pages: IdPage<Message>[] = result.pages;
    const errors: IdFailure[] = result.errors.toSorted((one, other) => one.id.localeCompare(other.id));
    show('result', { pages, errors, more: result.more });
    show('cause', String(errors[0]?.error));
  }
}

async function pageThrough(): Promise<void> {
  const cursors = new Map(['a', 'b', 'c'].map((id) => [id, '0']));
  for (let count = 0; count < 3; count++) for (const id of cursors.keys()) await send(id);
  const feed = client.feed({ read, pageSize: 2 });
  const received = new Set<string>();
  for (let more = true; more;) {
    const result = await feed.syncMany(cursors);
    for (const { id, rows, cursor } of result.pages) {
      cursors.set(id, cursor);
      for (const { seq } of rows) received.add(`${id}${seq}`);
    }
    ({ more } = result);
  }
  show('received', [...received].toSorted());
  show('cursors', [...cursors]);
}

/** An application's test double has only the methods that it knows. */
async function useDouble(): Promise<void> {
  const page = { rows: [{ seq: 1 }], cursor: '1', resume: 'r1', more: false };
  const double: Pick<ReturnType<typeof SeqClient.prototype.feed<Message>>, 'sync' | 'syncMany' | 'follow' | 'close'> = {
    sync: () => Promise.resolve(page),
    syncMany: () => Promise.resolve({ pages: [{ id: 'any', ...page }], errors: [], more: false, partial: false }),
    async *follow() {
      yield page;
    },
    close: () => undefined,
  };
  show('double', await double.syncMany({ any: '0' }));
}

function read(id: string, after: bigint, limit: number): Message[] {
  if (id === 'broken') throw new Error('a private message of the database');
  return (table.get(id) ?? []).filter(({ seq }) => seq > after).slice(0, limit);
}

function send(id: string): Promise<bigint> {
  return client.key(id).write((seq) => table.set(id, [...(table.get(id) ?? []), { seq: Number(seq) }]));
}

function show(what: string, value: unknown): void {
  console.log(`${what}: ${JSON.stringify(value)}`);
}
