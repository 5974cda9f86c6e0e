import { DataTypes } from 'sequelize';
import { db } from './sequelize.js';

const { TEXT, BIGINT } = DataTypes;
const columns = { id: { type: TEXT, primaryKey: true }, inbox: TEXT, seq: BIGINT, body: TEXT };
const Message = db.define('message', columns, { timestamps: false });

export { transaction } from './sequelize.js';
export const unscoped = (work) => db.transaction(work);
export const insert = (transaction, row) => Message.create(row, { transaction });
export const prepare = (_, row) => Message.build(row);
