// On MongoDB, let seq.ts and late-commit.ts import this file in place of queries.ts.
import { MongoClient } from 'mongodb';
import type { Counter } from 'seqsvr/client';

// A failover rolls back the writes that only the old primary had, so every write waits for a majority.
export const mongo = new MongoClient(process.env['DATABASE_URL']!, { w: 'majority' });
export const messages = mongo.db().collection('messages');

/** Tells whether the record is visible outside its session. A concurrent edit may already have raised its number. */
export async function isVisible({ key }: Counter, seq: bigint) {
  return (await messages.findOne({ inbox: key, seq: { $gte: seq } })) !== null;
}

/** Gives a record a new number, unless it already has a higher one. */
export function renumber({ key }: Counter, id: string, seq: bigint) {
  return messages.updateOne({ inbox: key, id }, { $max: { seq } });
}
