// This file brings a device up to date, keeps it so, and loads older messages for a new device.
import type { IdPage } from 'seqsvr/client';
import { client, db, type Entry } from './db.ts';

/** A page for a device. Its `id` is the counter to which the rows belong. */
export type Update = IdPage<Entry>;

const SEQ_MAX = String(2n ** 63n - 1n);
const SELECT = 'SELECT * FROM entries WHERE counter = $1 AND seq > $2 ORDER BY seq LIMIT $3';

export const source = {
  shared: true, // Remove this option under row-level security, because devices then must not share a query.
  read: async (counter: string, after: bigint, limit: number) =>
    (await db.query<Entry>(SELECT, [counter, after, limit])).rows,
  // Before a cursor moves, the feed raises the mark, so that the table's trigger rejects any write behind the cursor.
  raiseMarks: async (batch: string): Promise<string> =>
    (await db.query('CALL seqsvr_mark.try_raise_entries($1)', [batch])).rows[0].marks,
};
export const feed = client.feed(source);

/**
 * Pushes updates to a connected device until the signal is aborted. `saved` has the device's `resume` for its inbox and
 * for each of its channels. Check that the user may read each of these counters before you call this function, and
 * again in `push` before each page.
 *
 * If the call rejects, disconnect the device. After OUT_OF_RANGE, the device must discard its rows and start again.
 */
export async function serve(saved: Record<string, string>, push: (update: Update) => unknown, signal: AbortSignal) {
  // First catch up with syncMany, which makes no query for a counter without new rows. Starting with `follow` would
  // query every counter whose cursor is behind, all at once.
  const resumes = new Map(Object.entries(saved));
  for (let more = true; more;) {
    const result = await feed.syncMany(resumes, { signal });
    for (const page of result.pages) {
      await push(page);
      resumes.set(page.id, page.resume);
    }
    // The calls of `follow` below try the failed counters again, and reject if the device sent a wrong cursor.
    for (const { error, argument } of result.errors) if (!argument) console.error(error);
    more = result.more;
  }

  // Then follow every counter. If one `follow` fails, the others end too.
  const ended = new AbortController();
  const either = AbortSignal.any([signal, ended.signal]);
  const following = Array.from(resumes, async ([id, resume]) => {
    for await (const page of feed.follow(id, resume, { signal: either })) await push({ id, ...page });
  });
  await Promise.all(following).finally(() => ended.abort());
}

/**
 * Returns a `resume` at the present for each counter of a new device. The device must get these before it loads older
 * messages, or it would miss the changes that commit between the two steps.
 */
export async function presentOf(counters: string[]): Promise<Record<string, string>> {
  return Object.fromEntries(await Promise.all(counters.map(async (counter) => [counter, await feed.present(counter)])));
}

/**
 * Returns the last 20 messages of a conversation. As the user scrolls up, the device passes the lowest `first_seq` that
 * it has got from this function as `before`.
 */
export async function olderMessages(counter: string, conversation: string, before = SEQ_MAX): Promise<Entry[]> {
  const select = `SELECT * FROM entries WHERE counter = $1 AND conversation = $2 AND first_seq < $3 AND body IS NOT NULL
    ORDER BY first_seq DESC LIMIT 20`;
  return (await db.query<Entry>(select, [counter, conversation, before])).rows;
}
