import { db } from './knex.js';

export { transaction } from './knex.js';
export const unscoped = (work) => db.transaction(work);
export const insert = (tx, row) => tx('messages').insert(row);
export const prepare = insert;
