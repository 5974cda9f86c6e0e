// For a direct or group message, pass the inboxes of all members as `counters`, including the sender's, and name the
// conversation as you like, such as ada+bob. For a channel, pass only its counter, which also names the conversation.
//
// Take `sender` from your access check, and never from the request. The sender's device chooses a UUID as the `id`, and
// repeats a send or an edit after an error. Refuse ids that begin with read/, because unread.ts uses them.
//
// Both statements lock their rows in the order of the counters, which prevents deadlocks between two group writes.
import { writeTo } from './db.ts';

interface Message {
  id: string;
  conversation: string;
  sender: string;
  body: string;
}

/** Sends a message. A repeated send only raises `seq`, so it keeps the message's place and undoes no edit. */
export function send(counters: string[], { id, conversation, sender, body }: Message) {
  const upsert = `INSERT INTO entries AS old SELECT counter, $3, $4, $5, $6, seq, seq FROM taken ORDER BY counter
    ON CONFLICT (counter, id) DO UPDATE SET seq = GREATEST(old.seq, excluded.seq)`;
  return writeTo(counters, upsert, [id, conversation, sender, body]);
}

/**
 * Replaces the text of a message. A body of null deletes the message, and no later edit restores it. Nothing changes if
 * the message is unknown, or has another sender.
 */
export function edit(counters: string[], id: string, sender: string, body: string | null) {
  const update = `UPDATE entries AS old
    SET seq = GREATEST(old.seq, taken.seq), body = CASE WHEN body IS NOT NULL THEN $5 END
    FROM (SELECT taken.* FROM taken JOIN entries USING (counter) WHERE id = $3 AND sender = $4
          ORDER BY counter FOR UPDATE OF entries) AS taken
    WHERE old.counter = taken.counter AND id = $3`;
  return writeTo(counters, update, [id, sender, body]);
}
