import { db, messages } from './drizzle.js';

export { save, transaction } from './drizzle.js';
export const unscoped = (work) => db.transaction(work);
export const insert = (tx, row) => tx.insert(messages).values(row);
export const prepare = insert;
