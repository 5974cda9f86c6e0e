import type { Server, ServerResponse } from 'node:http';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import type { Pool } from 'pg';
import type { SeqClient, StableRange } from '../../../src/client/client.ts';

/** The deferred constraints let a test make COMMIT fail. */
const SCHEMA = `
  CREATE TABLE messages (
    id text, inbox text, seq bigint, body text, PRIMARY KEY (inbox, id), UNIQUE (inbox, seq) INITIALLY DEFERRED);
  CREATE FUNCTION conflict() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE serialization_failure; END';
  CREATE CONSTRAINT TRIGGER conflict AFTER INSERT ON messages
    INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.body = 'conflict') EXECUTE FUNCTION conflict()`;
const READ = 'SELECT * FROM messages WHERE inbox = $1 AND seq > $2 AND seq <= $3 ORDER BY seq';

export interface Message {
  readonly id: string;
  readonly inbox: string;
  readonly body: string;
}

type Insert = (tx: unknown, row: Message & { readonly seq: bigint }) => unknown;
type Transaction = <Result>(work: (tx: unknown) => Promise<Result>) => Promise<Result>;

/** A recipe of examples/orms, and what the `.mjs` file of its library adds for the tests. */
export interface Stack {
  readonly client: SeqClient;
  /** The recipe's helper. */
  readonly transaction: Transaction;
  readonly renumberIfLate: (error: unknown, id: string) => Promise<bigint>;
  /** The library's own transaction. */
  readonly unscoped: Transaction;
  readonly insert: Insert;
  /** Builds an insert, but does not run it. */
  readonly prepare: Insert;
  /** The recipe's write with an upsert. Only Drizzle and NestJS have one. */
  readonly save: (tx: unknown, message: Message) => Promise<bigint>;
  readonly read: (inbox: string, range: StableRange) => Promise<Message[]>;
  readonly pool: Pool;
  readonly express: () => Express;
}

type Request = NodeJS.ReadableStream & { params: Record<string, string>; query: Record<string, string> };
export type Handler = (request: Request, response: ServerResponse, next: () => void) => unknown;

interface Express extends Record<'get' | 'post', (path: string, ...handlers: Handler[]) => void> {
  listen(port: number, host: string): Server;
}

/** Loads a folder that buildRecipes() has made, and creates its table in the empty database at DATABASE_URL. */
export async function loadStack(folder: string): Promise<Stack> {
  const { client } = await import(join(folder, 'seq.js'));
  const { renumberIfLate } = await import(join(folder, 'late-commit.js'));
  const { pool } = (await import(join(folder, 'queries.js'))) as { pool?: Pool };
  await pool?.query(SCHEMA);
  const read: Stack['read'] = async (inbox, { after, upTo }) => (await pool!.query(READ, [inbox, after, upTo])).rows;
  const express = (): Express => createRequire(`${folder}/`)('express')();
  const own = await import(join(folder, 'stack.mjs'));
  // The examples' upserts have the id as their key. The other recipes also store group messages.
  if ('save' in own) await pool?.query('CREATE UNIQUE INDEX ON messages (id)');
  return { client, renumberIfLate, read, pool, express, ...own };
}
