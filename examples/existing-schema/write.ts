// Every change takes a new number from its workspace's counter. Updates set `seq` with GREATEST, which keeps the higher
// number if two changes commit in the opposite order.
import type { Pool, PoolClient } from 'pg';
import { atHome, client, hasCode, shards } from './databases.ts';

const FOREIGN_KEY_VIOLATION = '23503';

export function renameIssue(workspace: string, id: string, title: string) {
  const update = 'UPDATE issues SET seq = GREATEST(seq, $2), title = $4 WHERE workspace = $1 AND id = $3';
  return change(workspace, update, id, title);
}

/** Adds a comment unless its issue is deleted. It locks the issue, so no comment appears after the issue's deletion. */
export function addComment(workspace: string, id: string, issue: string, body: string) {
  const insert = `INSERT INTO comments (workspace, seq, id, issue, body) SELECT workspace, $2, $3, id, $5
    FROM issues WHERE workspace = $1 AND id = $4 AND NOT is_deleted FOR SHARE`;
  return change(workspace, insert, id, issue, body);
}

/**
 * Runs a statement in the workspace's home, and returns how many rows it changed. The statement gets the workspace as
 * $1, a new number as $2, and `values` from $3 on.
 */
export function change(workspace: string, statement: string, ...values: unknown[]): Promise<number> {
  return atHome(workspace, (home) => changeIn(shards[home], workspace, statement, ...values));
}

/**
 * Does the same in a given database.
 *
 * After a move, the old database has none of the workspace's rows, so a statement can end before the mark's trigger
 * runs: an update finds no row, or an insert finds no parent. In both cases, this function asks whether the workspace
 * has moved. Otherwise a process with an outdated home would drop the change.
 */
export async function changeIn(pool: Pool, workspace: string, statement: string, ...values: unknown[]) {
  async function work(db: PoolClient): Promise<number> {
    let count = 0;
    await client.key(workspace).write(async (seq) => {
      count = (await db.query(statement, [workspace, seq, ...values])).rowCount!;
    });
    if (count === 0) await requireHome(db, workspace);
    return count;
  }

  try {
    return await client.transaction(pool, work, { repeatable: true, hasMark: true });
  } catch (error) {
    if (hasCode(error, FOREIGN_KEY_VIOLATION)) await requireHome(pool, workspace);
    throw error;
  }
}

/** Rejects with the SQLSTATE 55000 if the workspace has left this database. */
function requireHome(db: Pool | PoolClient, workspace: string) {
  return db.query('SELECT seqsvr_mark.serves_workspaces($1)', [workspace]);
}
