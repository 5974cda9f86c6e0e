// Serve `pull` and `push` to WatermelonDB's `synchronize`. On the device, add the number column `rev` to the table, and
// pass `changes.notes` to `push`. Also set `sendCreatedAsUpdated: true`, because a device can receive a row twice.
//
// WatermelonDB's timestamp is a number, so it holds the feed's `cursor` instead of `resume`. That has three effects:
// - While the cursor waits for a slow writer, every pull repeats the rows above the cursor.
// - The timestamp is exact only below 2^53.
// - The feed cannot tell that a device has missed a purge of tombstones, so never purge them.
import { resumeAt } from 'seqsvr/client';
import { changesAfter, type Note, save } from './notes.ts';

type Raw = Pick<Note, 'id' | 'body' | 'rev'>;

/** WatermelonDB assumes that one answer has all changes so far, so this function joins all pages of the feed. */
export async function pull(space: string, lastPulledAt: number | null) {
  // A timestamp is the cursor plus 1, because WatermelonDB rejects 0.
  const { notes, cursor } = await changesAfter(space, resumeAt((lastPulledAt ?? 1) - 1));
  const updated = notes.filter(({ body }) => body !== null).map(({ id, body, rev }) => ({ id, body, rev }));
  const deleted = notes.filter(({ body }) => body === null).map(({ id }) => id);
  return { changes: { notes: { created: [], updated, deleted } }, timestamp: Number(cursor) + 1 };
}

/**
 * Saves a device's changes, and throws if any of them conflicts. It compares revisions instead of `lastPulledAt`,
 * because a feed also delivers rows above its cursor, and the device would conflict with rows that it has already seen.
 */
export async function push(space: string, pushed: { created: Raw[]; updated: Raw[]; deleted: string[] }) {
  const edits = [...pushed.created, ...pushed.updated].map(({ id, body, rev }) => ({
    id,
    body,
    conflictsWith: (stored: Note) => stored.rev !== rev,
  }));
  const deletions = pushed.deleted.map((id) => ({ id, body: null, conflictsWith: () => false }));
  const conflicts = await save(space, [...edits, ...deletions]);
  if (conflicts.length > 0) throw new Error('conflict: pull, and push again');
}
