import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { Propagation, TransactionHost } from '@nestjs-cls/transactional';
import { DataSource } from 'typeorm';
import { Messages, transactions } from './nestjs.js';

const db = await new DataSource({ type: 'postgres', url: process.env.DATABASE_URL }).initialize();
const database = moduleOf({ providers: [{ provide: DataSource, useValue: db }], exports: [DataSource] });
const root = moduleOf({ imports: [transactions(database)], providers: [Messages] });
const application = await NestFactory.createApplicationContext(root, { logger: ['error'] });
const host = application.get(TransactionHost);

/** Inside another transaction, this is a savepoint. */
export const transaction = (work) => host.withTransaction(Propagation.Nested, () => work(host.tx));
export const unscoped = (work) => db.transaction(work);
export const prepare = (tx, row) => tx.createQueryBuilder().insert().into('messages', Object.keys(row)).values(row);
export const insert = (tx, row) => prepare(tx, row).execute();
export const save = (_, message) => application.get(Messages).save(message);

/** JavaScript has no decorator syntax. */
function moduleOf(metadata) {
  const module = function () {};
  Module(metadata)(module);
  return module;
}
