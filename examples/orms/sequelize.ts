import { Sequelize, type Transaction } from 'sequelize';
import type { Work } from 'seqsvr/client';
import { client } from './seq.ts';

export const db = new Sequelize(process.env['DATABASE_URL']!, { logging: false });

/** Call this wherever you called `db.transaction(work)`. */
export const transaction = <T>(work: Work<Transaction, T>) => client.transaction((run) => db.transaction(run), work);
