import { EntitySchema, MikroORM } from '@mikro-orm/postgresql';
import * as recipe from './mikroorm.js';

const text = { type: 'text' };
const properties = { id: { ...text, primary: true }, inbox: text, seq: { type: 'bigint' }, body: text };
const Message = new EntitySchema({ name: 'Message', tableName: 'messages', properties });
const { em } = await MikroORM.init({ clientUrl: process.env.DATABASE_URL, entities: [Message] });

export const transaction = (work) => recipe.transaction(em.fork(), work);
export const unscoped = (work) => em.fork().transactional(work);
export const insert = (tx, row) => tx.create(Message, row);
export const prepare = (_, row) => em.fork().create(Message, row);
