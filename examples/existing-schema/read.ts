// A device has one cursor for all tables of a workspace, so one query reads them all. Each database has its own feed.
import type { Pool } from 'pg';
import { atHome, client, shards, TABLES } from './databases.ts';

export interface Change {
  table: string;
  id: string;
  seq: string;
  is_deleted: boolean;
  /** Every column except `seq`. If some columns are private, name the others in the query instead. */
  fields: object;
}

const feeds = {
  east: client.feed(sourceOf(shards.east, TABLES)),
  west: client.feed(sourceOf(shards.west, TABLES)),
};

/** Returns the options of a feed that reads these tables in one database. */
export function sourceOf(pool: Pool, tables: string[]) {
  const parts = tables.map(
    (table) => `(SELECT '${table}' AS "table", id, seq, is_deleted, to_jsonb(${table}.*) - 'seq' AS fields
      FROM ${table} WHERE workspace = $1 AND seq > $2 ORDER BY seq LIMIT $3)`,
  );
  // Keep serves_workspaces in this query. It fails in a database that the workspace has left. Without it, a read just
  // after a move would find no rows there, and the cursor would pass the rows that are now in the new database.
  const select = `SELECT * FROM (${parts.join(' UNION ALL ')}) AS changes
    WHERE seqsvr_mark.serves_workspaces($1) ORDER BY seq LIMIT $3`;
  return {
    read: async (workspace: string, after: bigint, limit: number) =>
      (await pool.query<Change>(select, [workspace, after, limit])).rows,
    raiseMarks: async (batch: string): Promise<string> =>
      (await pool.query('CALL seqsvr_mark.try_raise_workspaces($1)', [batch])).rows[0].marks,
  };
}

/** Answers a device's long poll from the workspace's home. The device's `resume` stays valid through a move. */
export function syncWorkspace(workspace: string, resume: string, waitMs = 20_000) {
  return atHome(workspace, (home) => feeds[home].sync(workspace, resume, { waitMs }));
}

/** Applies a page on the device. A child can arrive before its parent, so the device must not enforce foreign keys. */
export function applyChanges(copy: Map<string, object>, rows: readonly Change[]): void {
  for (const { table, id, is_deleted, fields } of rows) {
    if (is_deleted) copy.delete(`${table}/${id}`);
    else copy.set(`${table}/${id}`, fields);
  }
}
