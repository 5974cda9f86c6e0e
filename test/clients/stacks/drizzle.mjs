import { db, messages } from './db.js';

export { save, transaction } from './db.js';
export const unscoped = (work) => db.transaction(work);
export const insert = (tx, row) => tx.insert(messages).values(row);
export const prepare = insert;
