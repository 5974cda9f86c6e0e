// Use this file if one workspace has rows in several databases at once, for example its attachments in a second one.
//
// Protect the tables in every database, and read only primaries. To change two databases, call `changeIn` for one after
// the other, and never nest the calls. Each change then has its own transaction and number, so a device may receive one
// change without the other.
import { client } from './databases.ts';
import type { sourceOf } from './read.ts';

/** Returns one feed over several databases, as in `feedOver(sourceOf(main, TABLES), sourceOf(files, ['files']))`. */
export function feedOver(...sources: ReturnType<typeof sourceOf>[]) {
  return client.feed({
    async read(workspace, after, limit) {
      const rows = (await Promise.all(sources.map(({ read }) => read(workspace, after, limit)))).flat();
      return rows.sort((one, other) => Number(BigInt(one.seq) - BigInt(other.seq))).slice(0, limit);
    },

    // Each database answers with one mark for each counter of the batch. A cursor may pass a number only when no
    // database accepts that number any more, so the lowest mark of each counter counts.
    async raiseMarks(batch) {
      const answers = await Promise.all(sources.map(({ raiseMarks }) => raiseMarks(batch)));
      return answers
        .map((answer) => answer.split(',').map(BigInt))
        .reduce((lowest, marks) => lowest.map((mark, at) => (marks[at]! < mark ? marks[at]! : mark)))
        .join();
    },
  });
}
