import { sql } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/node-postgres';
import { bigint, pgTable, text } from 'drizzle-orm/pg-core';
import type { Work } from 'seqsvr/client';
import { client } from './seq.ts';

export const db = drizzle(process.env['DATABASE_URL']!);
type Tx = Parameters<Parameters<typeof db.transaction>[0]>[0];

/** Call this wherever you called `db.transaction(work)`, as in `transaction((tx) => save(tx, message))`. */
export const transaction = <T>(work: Work<Tx, T>) => client.transaction((run) => db.transaction(run), work);

export const messages = pgTable('messages', {
  id: text().primaryKey(),
  inbox: text(),
  seq: bigint({ mode: 'bigint' }),
  body: text(),
});

/** Inserts or edits a message. `GREATEST` keeps the higher number if two edits commit in the opposite order. */
export function save(tx: Tx, { id, inbox, body }: { id: string; inbox: string; body: string }) {
  return client.key(inbox).write((seq) =>
    tx
      .insert(messages)
      .values({ id, inbox, seq, body })
      .onConflictDoUpdate({ target: messages.id, set: { body, seq: sql`GREATEST(${messages.seq}, ${seq})` } }),
  );
}
