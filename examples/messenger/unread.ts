// This file saves how far a user has read, and counts the unread messages on the server.
import { db, writeTo } from './db.ts';

/**
 * How far a user has read a conversation. The highest number that the user has seen would be wrong, because message 101
 * can commit after the user has read 102. The cursor alone would be wrong too, because it would leave 102 unread.
 */
export interface Position {
  /** The device's cursor. No message can appear at or below it later. */
  upTo: string;
  /** The `first_seq` of each message above the cursor that the device has shown. */
  early: string[];
}

/**
 * Saves a position as a row in the user's inbox, so that the user's other devices receive it like a message.
 *
 * The statement limits `upTo` to the conversation's newest message, because a higher value would hide later messages.
 * To mark a whole channel as read when a user joins it, you can therefore pass 2^63 - 1.
 * The statement also merges the new position with the stored one, so a device that was offline cannot move it back.
 */
export function markRead(user: string, conversation: string, { upTo, early }: Position) {
  const upsert = `INSERT INTO entries AS old
    SELECT counter, 'read/' || $3, $3, $4, NULL, seq, seq, LEAST($5, (
      SELECT COALESCE(max(first_seq), 0) FROM entries WHERE conversation = $3 AND read_up_to IS NULL
        AND counter = CASE WHEN $3 LIKE 'channel/%' THEN $3 ELSE taken.counter END)), $6 FROM taken
    ON CONFLICT (counter, id) DO UPDATE SET seq = GREATEST(old.seq, excluded.seq),
      read_up_to = GREATEST(old.read_up_to, excluded.read_up_to),
      read_early = ARRAY(SELECT DISTINCT number FROM unnest(old.read_early || excluded.read_early) AS number
                         WHERE number > GREATEST(old.read_up_to, excluded.read_up_to))`;
  return writeTo([`inbox/${user}`], upsert, [conversation, user, upTo, early]);
}

/**
 * Counts the unread messages of each conversation, in the same way as device.ts. Use it for push notifications, and for
 * devices that have not synced all messages.
 */
export async function badges(user: string, channels: string[]): Promise<Record<string, number>> {
  const select = `SELECT message.conversation, count(*)::int FROM entries AS message
    LEFT JOIN entries AS seen ON seen.counter = $2 AND seen.id = 'read/' || message.conversation
    WHERE message.counter = ANY($3) AND message.sender <> $1 AND message.body IS NOT NULL
      AND message.first_seq > COALESCE(seen.read_up_to, 0) AND message.first_seq <> ALL(COALESCE(seen.read_early, '{}'))
    GROUP BY 1`;
  const { rows } = await db.query(select, [user, `inbox/${user}`, [`inbox/${user}`, ...channels]]);
  return Object.fromEntries(rows.map(({ conversation, count }) => [conversation, count]));
}
