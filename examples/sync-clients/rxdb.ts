// Serve `pull` and `push` as the two handlers of RxDB's replication. For live updates, let the device call `reSync()`
// regularly, or send it the event 'RESYNC' for each page of `feed.follow`.
//
// Never put a checkpoint into a stream that devices share. It would move a device past rows that it has not pulled.
import { setTimeout as sleep } from 'node:timers/promises';
import { changesAfter, type Note, save } from './notes.ts';

interface Doc {
  id: string;
  body: string;
  _deleted: boolean;
}

const docOf = ({ id, body }: Note): Doc => ({ id, body: body ?? '', _deleted: body === null });
const bodyOf = (doc: Doc) => (doc._deleted ? null : doc.body);

/** RxDB stops pulling at an answer that is shorter than its batch, so this function fills the batch if it can. */
export async function pull(space: string, checkpoint: { cursor?: string } | undefined, batchSize: number) {
  const { notes, resume } = await changesAfter(space, checkpoint?.cursor, batchSize);
  // After a full batch with an unchanged checkpoint, RxDB immediately asks for the same rows again, so slow it down.
  if (resume === checkpoint?.cursor && notes.length >= batchSize) await sleep(1_000);
  return { documents: notes.map(docOf), checkpoint: { cursor: resume } };
}

/**
 * Saves a device's changes, and returns the stored documents of those that conflict. It compares contents instead of
 * numbers, because a device does not know the number of its own last push, and would conflict with it.
 */
export async function push(space: string, pushed: { newDocumentState: Doc; assumedMasterState?: Doc }[]) {
  const changes = pushed.map(({ newDocumentState: doc, assumedMasterState: assumed }) => ({
    id: doc.id,
    body: bodyOf(doc),
    conflictsWith: (stored: Note) => assumed === undefined || stored.body !== bodyOf(assumed),
  }));
  return (await save(space, changes)).map(docOf);
}
