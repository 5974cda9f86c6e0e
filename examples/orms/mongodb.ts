// Use this recipe only if a message must commit together with other documents. Messages alone need no transaction, as
// ../databases/mongodb.ts shows. That file also has the rules for reads and edits, which apply here too.
import type { ClientSession } from 'mongodb';
import type { Work } from 'seqsvr/client';
import { mongo } from './mongodb-queries.ts';
import { client } from './seq.ts';

/** The driver may run `work` again after a conflict, so `work` must have no effect outside the transaction. */
export const transaction = <T>(work: Work<ClientSession, T>) =>
  client.transaction((run) => mongo.withSession((session) => session.withTransaction(run)), work);
