import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Pool } from 'pg';
import type { Feed, Page, SeqClient } from '../../src/client/client.ts';
import { blocksOf } from '../harness/blocks.ts';
import { projectRoot } from '../harness/project-root.ts';

const blocksIn = (page: string) => blocksOf(readFileSync(join(projectRoot, 'docs', page), 'utf8'));
const OWN_BLOCKS = blocksIn('existing-schema.md');

/** The page's module, which continues the first recipe of docs/readers.md. */
export const CODE_BLOCKS = [
  blocksIn('readers.md').find(({ text }) => text.includes('function openPool'))!,
  ...OWN_BLOCKS.filter(({ language }) => language === 'ts'),
];
/** The statements that prepare the table `issues`. */
export const SQL_STATEMENTS = OWN_BLOCKS.filter(({ language }) => language === 'sql').flatMap(({ text }) =>
  text.split('\n'),
);

export interface Change {
  readonly table: string;
  readonly id: string;
  readonly seq: string;
}

/** The exports of docs/existing-schema.md. */
export interface SchemaRecipes {
  readonly client: SeqClient;
  readonly primary: Pool;
  readonly shards: Record<string, Pool>;
  readonly TABLES: string[];
  change(workspace: string, statement: string, ...values: unknown[]): Promise<number>;
  changeIn(pool: Pool, workspace: string, statement: string, ...values: unknown[]): Promise<number>;
  renameIssue(workspace: string, id: string, title: string): Promise<number>;
  addComment(workspace: string, id: string, issue: string, body: string): Promise<number>;
  deleteIssue(workspace: string, id: string): Promise<void>;
  backfill(workspace: string): Promise<void>;
  sourceOf(pool: Pool, tables: string[]): { read(id: string, after: bigint, limit: number): Promise<Change[]> };
  feedOver(...sources: object[]): Feed<Change>;
  syncWorkspace(workspace: string, cursor: string, waitMs?: number): Promise<Page<Change>>;
  applyChanges(copy: Map<string, object>, rows: Change[]): void;
  move(workspace: string, from: string, to: string): Promise<void>;
}
