// Use this file if your protocol has no field for a cursor, so that a device sends the highest number that it has.
// In both functions, `highest` is the highest `seq` of the device's rows, and not their highest `first_seq`.
import { client, db, type Entry } from './db.ts';
import { source } from './sync.ts';
import type { Position } from './unread.ts';

export const inOrder = client.feed({
  ...source,
  // A device that got row 102 while 101 was still being saved would never ask for 101, so rows must come in order.
  early: false,
  // An edit leaves its message's old number without a row, and a feed would wait at that gap in case the row is only
  // late. This option skips the wait. It is safe here, because the table has the mark and `read` queries the primary.
  trustSettles: true,
});

/**
 * Waits for the rows above `highest`. An empty page does not mean that nothing is coming, because rows wait for slower
 * writers. This long poll therefore returns an empty list only after `waitMs`, and the device must then ask again.
 */
export async function rowsAfter(counter: string, highest: string, waitMs = 20_000): Promise<readonly Entry[]> {
  for await (const { rows } of inOrder.follow(counter, highest, { signal: AbortSignal.timeout(waitMs) }))
    if (rows.length > 0) return rows;
  return [];
}

/**
 * Returns the device's read position, for `markRead`. An edit may have moved an old message above `highest` before the
 * device received it. The position therefore ends below such a message, and lists the later ones that the device has.
 */
export async function positionAt(counter: string, conversation: string, highest: string): Promise<Position> {
  const select = `WITH message AS NOT MATERIALIZED (
      SELECT * FROM entries WHERE counter = $1 AND conversation = $2 AND read_up_to IS NULL)
    SELECT up_to AS "upTo", ARRAY(SELECT first_seq FROM message WHERE first_seq > up_to AND seq <= $3) AS early
    FROM (SELECT LEAST($3, min(first_seq) - 1) AS up_to FROM message WHERE seq > $3) AS position`;
  return (await db.query(select, [counter, conversation, highest])).rows[0];
}
