// At most 10,000 rows may share a number, because a page of a feed cannot end between them. Large changes therefore go
// in steps, each with its own number. If one of these functions fails, run it again.
import { TABLES } from './databases.ts';
import { change } from './write.ts';

const ROWS_PER_STEP = 500;

/** Numbers the rows that are older than the column `seq`, so that devices receive them. Run it for each workspace. */
export async function backfill(workspace: string): Promise<void> {
  for (const table of TABLES) await inSteps(workspace, table, 'id = id', 'seq IS NULL');
}

/**
 * Deletes an issue and its comments. The rows stay as tombstones, because a device cannot read a row that is gone.
 * The issue goes first, so that `addComment` adds no further comments while the existing ones are being deleted.
 */
export async function deleteIssue(workspace: string, id: string): Promise<void> {
  const update = 'UPDATE issues SET seq = GREATEST(seq, $2), is_deleted = true WHERE workspace = $1 AND id = $3';
  await change(workspace, update, id);
  await inSteps(workspace, 'comments', "is_deleted = true, body = ''", 'issue = $3 AND NOT is_deleted', id);
}

/** Updates the rows that meet `condition` until none does. The three strings become SQL, so never pass users' text. */
async function inSteps(workspace: string, table: string, assignment: string, condition: string, ...values: unknown[]) {
  const update = `UPDATE ${table} SET seq = GREATEST(seq, $2), ${assignment} WHERE workspace = $1
    AND id = ANY (ARRAY(SELECT id FROM ${table} WHERE workspace = $1 AND ${condition} LIMIT ${ROWS_PER_STEP}))`;
  while ((await change(workspace, update, ...values)) > 0);
}
