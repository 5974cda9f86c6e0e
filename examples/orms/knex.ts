import knex, { type Knex } from 'knex';
import type { Work } from 'seqsvr/client';
import { client } from './seq.ts';

export const db = knex({ client: 'pg', connection: process.env['DATABASE_URL'] });

/** Call this wherever you called `db.transaction(work)`. */
export const transaction = <T>(work: Work<Knex.Transaction, T>) =>
  client.transaction((run) => db.transaction(run), work);
