import { db } from './db.js';

export { transaction } from './db.js';
export const unscoped = (work) => db.$transaction(work);
export const insert = (tx, data) => tx.messages.create({ data });
export const prepare = insert;
