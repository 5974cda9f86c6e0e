import type { Log } from './log.ts';

const PAGE_SIZE = 500;

/**
 * Empties the texts of deleted messages. A deletion leaves the message's earlier rows in the log, and a new device
 * would download them. The rows keep their numbers, because every device that has a text also gets the deletion.
 *
 * Run this regularly for inboxes with deletions, because a late write can bring a text back. The old texts stay in your
 * backups, and in Cassandra's files until they are compacted.
 */
export async function eraseDeletedTexts(log: Log, inbox: string): Promise<void> {
  const deleted = new Set<string>();
  for await (const { id, kind } of changesOf(log, inbox)) if (kind === 'delete') deleted.add(id);
  // Appending a change under the number that it already has overwrites its row.
  for await (const change of changesOf(log, inbox))
    if (deleted.has(change.id) && change.body !== '') await log.append(inbox, { ...change, body: '' });
}

async function* changesOf(log: Log, inbox: string) {
  let page = await log.read(inbox, 0n, PAGE_SIZE);
  while (page.length > 0) {
    yield* page;
    page = await log.read(inbox, BigInt(page.at(-1)!.seq), PAGE_SIZE);
  }
}
