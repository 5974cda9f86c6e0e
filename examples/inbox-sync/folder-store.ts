import { randomUUID } from 'node:crypto';
import { existsSync, linkSync, readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { RolledBack } from 'seqsvr/client';
import { type Draft, IdConflict, type Message, type Store } from './store.js';

/** One transaction. `seqs` has the number for each uid. */
interface Commit extends Draft {
  readonly seqs: Readonly<Record<string, string>>;
}

/**
 * Lets the demo run without a database. A transaction is one file, which a rename commits. A hard link for each
 * recipient marks the first attempt. It survives kill -9, but not a power cut, because nothing is synced.
 */
export function openFolder(root: string): Store {
  const commits = new Map<string, Commit>();
  const load = (name: string): Commit => {
    const commit = commits.get(name) ?? (JSON.parse(readFileSync(join(root, name), 'utf8')) as Commit);
    commits.set(name, commit);
    return commit;
  };
  return {
    put(draft, { uids, seqs }) {
      const firsts = uids.map((uid) => `${uid}.${draft.id}.first`);
      const stored = firsts.filter((name) => existsSync(join(root, name))).map(load);
      if (stored.some(({ type, text }) => type !== draft.type || text !== draft.text))
        return Promise.reject(new RolledBack(new IdConflict(`another message has the id ${draft.id}`)));
      const path = join(root, randomUUID());
      writeFileSync(
        path,
        JSON.stringify({ ...draft, seqs: Object.fromEntries(uids.map((uid, at) => [uid, String(seqs[at])])) }),
      );
      for (const name of firsts) linkUnlessExists(path, join(root, name));
      renameSync(path, `${path}.commit`);
      return Promise.resolve();
    },
    read(uid, { after, upTo, limit }) {
      const seqIn = ({ seqs }: Commit): bigint => BigInt(seqs[String(uid)] ?? 0);
      const all = readdirSync(root).filter((name) => name.endsWith('.commit'));
      const found = all.map(load).filter((commit) => seqIn(commit) > after && seqIn(commit) <= upTo);
      const messages = found.map((commit): Message => {
        const first = load(`${uid}.${commit.id}.first`);
        return { id: first.id, type: first.type, text: first.text, seq: seqIn(commit), place: seqIn(first) };
      });
      return Promise.resolve(messages.sort((one, other) => Number(one.seq - other.seq)).slice(0, limit));
    },
    close: () => Promise.resolve(),
  };
}

function linkUnlessExists(path: string, link: string): void {
  try {
    linkSync(path, link);
  } catch (error) {
    if (!existsSync(link)) throw error;
  }
}
