import type { Counter, Feed, RowsRequest, SeqClient } from '../../../src/client/client.ts';
import { tryRaise } from '../processes/mark-database.ts';
import type { SqlPool } from '../processes/sql-pool.ts';

export type Message = Record<string, unknown>;

const SELECT = 'id, seq, body FROM messages WHERE inbox = ? AND seq > ? ORDER BY seq LIMIT ?';
export const SELECT_MANY = `SELECT place - 1 AS place, found.*
  FROM unnest(?::text[], ?::bigint[], ?::int[]) WITH ORDINALITY AS wanted (inbox, after, most, place),
  LATERAL (SELECT id, seq, body FROM messages WHERE inbox = wanted.inbox AND seq > after ORDER BY seq LIMIT most) found
  ORDER BY seq`;

interface Options {
  readonly hasMark?: boolean;
  readonly isBatched?: boolean;
  readonly pageSize?: number;
  /** Only unbatched reads can use another table. */
  readonly table?: string;
  readonly counter?: (id: string) => Counter;
  readonly onError?: (error: unknown) => void;
}

/** Opens a feed on the table `messages`. By default, an error in one of its callbacks crashes the process. */
export function openFeed(
  client: SeqClient,
  pool: SqlPool,
  { hasMark = true, isBatched = false, pageSize, table, counter, onError }: Options = {},
): Feed<Message> {
  return client.feed({
    read: isBatched ? undefined : (id, after, limit) => read(pool, { id, after, limit }, table),
    readMany: isBatched ? (requests) => readMany(pool, requests) : undefined,
    raiseMarks: hasMark ? (batch) => tryRaise(pool, batch) : undefined,
    pageSize,
    counter,
    onError: onError ?? ((error) => void Promise.reject(error)),
  });
}

export function read(pool: SqlPool, { id, after, limit }: RowsRequest, table = 'messages'): Promise<Message[]> {
  return pool.query(`SELECT ${SELECT.replace('messages', table)}`, id, after, String(limit));
}

/** `selectMany` replaces the query on PostgreSQL. */
export async function readMany(
  pool: SqlPool,
  requests: readonly RowsRequest[],
  selectMany = SELECT_MANY,
): Promise<Message[][]> {
  const column = (name: keyof RowsRequest) => `{${requests.map((request) => `"${request[name]}"`).join()}}`;
  const rows = await (pool.product === 'PostgreSQL'
    ? pool.query(selectMany, column('id'), column('after'), column('limit'))
    : pool.query(
        `${requests.map((_, at) => `(SELECT ${at} AS place, ${SELECT})`).join(' UNION ALL ')} ORDER BY seq`,
        ...requests.flatMap(({ id, after, limit }) => [id, after, String(limit)]),
      ));
  const answers = requests.map((): Message[] => []);
  for (const row of rows) answers[Number(row['place'])]!.push(row);
  return answers;
}

/** Stores a message for each inbox in one correctly written transaction, and runs `work` before the commit. */
export function send(
  client: SeqClient,
  pool: SqlPool,
  { id, inboxes, work }: { id: string; inboxes: readonly string[]; work: () => Promise<unknown> },
): Promise<void> {
  const sql = `INSERT INTO messages (inbox, id, seq, body) VALUES ${inboxes.map(() => "(?, ?, ?, 'hello')").join()}`;
  const counters = inboxes.map((inbox) => client.key(inbox));
  return client.transaction(
    (run) => pool.transaction(run),
    async (db: Pick<SqlPool, 'query'>) => {
      await client.writeMany(
        counters,
        (seqs) => db.query(sql, ...inboxes.flatMap((inbox, at) => [inbox, id, seqs[at]!])),
        { repeatable: true },
      );
      await work();
    },
  );
}
