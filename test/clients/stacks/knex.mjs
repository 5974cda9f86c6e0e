import { db } from './db.js';

export { transaction } from './db.js';
export const unscoped = (work) => db.transaction(work);
export const insert = (tx, row) => tx('messages').insert(row);
export const prepare = insert;
