import { db } from './prisma.js';

export { transaction } from './prisma.js';
export const unscoped = (work) => db.$transaction(work);
export const insert = (tx, data) => tx.messages.create({ data });
export const prepare = insert;
