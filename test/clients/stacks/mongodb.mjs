import { messages, mongo } from './queries.js';

await messages.createIndexes([{ key: { inbox: 1, id: 1 }, unique: true }, { key: { inbox: 1, seq: 1 } }]);

export { transaction } from './mongodb.js';
export const unscoped = (work) => mongo.withSession((session) => session.withTransaction(work));
export const insert = (session, row) => messages.insertOne(row, { session });
export const prepare = (session, row) => messages.initializeOrderedBulkOp({ session }).insert(row);
export const read = (inbox, { after, upTo }) => messages.find({ inbox, seq: { $gt: after, $lte: upTo } }).toArray();
