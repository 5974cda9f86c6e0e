// Answers the requests of feed-cost.suite.ts with the Node client. It needs --expose-gc.
import { createInterface } from 'node:readline';
import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import { type Page, SeqClient } from '../../../src/client/client.ts';

const CALLER_COUNT = 64;
const SELECT = 'SELECT seq, sent FROM messages WHERE inbox = $1 AND seq > $2 ORDER BY seq LIMIT $3';
const SELECT_MANY = `SELECT place, found.*
  FROM unnest($1::text[], $2::bigint[]) WITH ORDINALITY AS polls (id, after, place),
  LATERAL (SELECT seq, sent FROM messages WHERE inbox = id AND seq > after ORDER BY seq LIMIT 500) found`;

const pool = new pg.Pool({ max: 10, idleTimeoutMillis: 0 });
const client = SeqClient.lazy({ endpoints: [process.env['SEQSVR_ENDPOINTS']!] });
const feed = client.feed<{ seq: string; sent: number }>({
  shared: true,
  read,
  raiseMarks: async (batch) => (await query('raise', 'CALL seqsvr_mark.try_raise_inboxes($1)', [batch]))[0].marks,
});
const POLLS: Record<string, (inbox: string, last: Page<unknown>) => Promise<unknown>> = {
  feed: (inbox, { resume }) => feed.sync(inbox, resume),
  sql: (inbox, { cursor }) => read(inbox, cursor, 500),
  batches: (inbox, { cursor }) => readInBatch(inbox, cursor),
};
let pages: Page<unknown>[];
let statementCount = 0;
let delaysMs: number[] = [];
let batch: { inboxes: string[]; afters: string[]; rows: Promise<{ place: string }[]> } | undefined;

async function query(name: string, text: string, values: unknown[]) {
  statementCount += 1;
  return (await pool.query({ name, text, values })).rows;
}

function read(inbox: string, after: bigint | string, limit: number) {
  return query('read', SELECT, [inbox, after, limit]);
}

/** Polls that begin in one turn share a query, as a feed's polls share a frame. */
async function readInBatch(inbox: string, after: string) {
  const send = async () => {
    await nextTurn();
    const { inboxes, afters } = batch!;
    batch = undefined;
    return query('read many', SELECT_MANY, [inboxes, afters]);
  };
  batch ??= { inboxes: [], afters: [], rows: send() };
  batch.afters.push(after);
  const place = String(batch.inboxes.push(inbox));
  return (await batch.rows).filter((row) => row.place === place);
}

async function follow(inbox: string): Promise<void> {
  let last = 0;
  for await (const { rows } of feed.follow(inbox))
    for (const { seq, sent } of rows) {
      if (Number(seq) > last) delaysMs.push(performance.timeOrigin + performance.now() - sent);
      last = Math.max(last, Number(seq));
    }
}

async function collect(count: number): Promise<number[]> {
  while (delaysMs.length < count) await pause(10);
  const [sorted, made] = [delaysMs.sort((one, other) => one - other), statementCount];
  [delaysMs, statementCount] = [[], 0];
  return [made, sorted[count >> 1]!, sorted[Math.floor(0.99 * count)]!];
}

async function poll(way: string, prefix: string, inboxCount: number, forMs: number): Promise<number[]> {
  pages ??= await Promise.all(Array.from({ length: inboxCount }, (_, at) => feed.sync(prefix + at)));
  const startMs = performance.now();
  let pollCount = 0;
  statementCount = 0;
  const pollInTurn = async () => {
    while (performance.now() < startMs + forMs) {
      const at = pollCount++ % inboxCount;
      await POLLS[way]!(prefix + at, pages[at]!);
    }
  };
  await Promise.all(Array.from({ length: CALLER_COUNT }, pollInTurn));
  return [pollCount, statementCount, performance.now() - startMs];
}

async function rush(prefix: string, syncCount: number): Promise<number[]> {
  const syncs = Array.from({ length: syncCount }, (_, count) => {
    const at = count % pages.length;
    return feed.sync(prefix + at, pages[at]!.resume).then(() => performance.now());
  });
  const startMs = performance.now();
  await client.key('other').write(() => undefined);
  const sendMs = performance.now() - startMs;
  return [sendMs, (await Promise.all(syncs)).sort((one, other) => one - other)[syncCount >> 1]! - startMs];
}

async function answer([verb, ...args]: string[]): Promise<number[]> {
  if (verb === 'collect') return collect(Number(args[0]));
  if (verb === 'poll') return poll(args[0]!, args[1]!, Number(args[2]), Number(args[3]));
  if (verb === 'rush') return rush(args[0]!, Number(args[1]));
  if (verb === 'memory') {
    gc!();
    return [process.memoryUsage().heapUsed];
  }
  for (let at = 0; at < Number(args[1]); at++) void follow(args[0]! + (at % Number(args[2])));
  return [0];
}

for await (const line of createInterface({ input: process.stdin }))
  console.log((await answer(line.split(' '))).join(' '));
process.exit(0);
