import { PrismaPg } from '@prisma/adapter-pg';
import type { Work } from 'seqsvr/client';
// `prisma generate` writes this module from your schema.
import { type Prisma, PrismaClient } from './generated/client.js';
import { client } from './seq.ts';

export const db = new PrismaClient({ adapter: new PrismaPg({ connectionString: process.env['DATABASE_URL'] }) });

/** Call this wherever you called `db.$transaction(work)`. */
export const transaction = <T>(work: Work<Prisma.TransactionClient, T>) =>
  client.transaction((run) => db.$transaction(run), work);
