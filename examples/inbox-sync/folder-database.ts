import { randomUUID } from 'node:crypto';
import { existsSync, linkSync, readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { RolledBack } from 'seqsvr/client';
import { type Draft, IdConflict, type Message, type Database, UnknownMessage } from './database.ts';

/** One transaction. `seqs` has the number for each uid. */
interface Commit extends Draft {
  readonly seqs: Readonly<Record<string, string>>;
}

type Content = Pick<Message, 'type' | 'text' | 'version'>;

/**
 * Lets the demo run without a database. A transaction is one file, which a rename commits. A hard link for each
 * recipient marks the first attempt. It survives kill -9, but not a power cut, because nothing is synced.
 */
export function openFolder(root: string): Database {
  const commits = new Map<string, Commit>();
  const load = (name: string): Commit => {
    const commit = commits.get(name) ?? (JSON.parse(readFileSync(join(root, name), 'utf8')) as Commit);
    commits.set(name, commit);
    return commit;
  };
  return {
    version: basename(root),
    inboxOf: (uid) => Promise.resolve(uid),
    put(draft, { uids, seqs }) {
      const firsts = uids.map((uid) => `${uid}.${draft.id}.first`);
      const stored = firsts.filter((name) => existsSync(join(root, name))).map(load);
      const refusal = refusalOf(draft, stored, uids.length);
      if (refusal !== undefined) return Promise.reject(new RolledBack(refusal));
      const path = join(root, randomUUID());
      writeFileSync(
        path,
        JSON.stringify({ ...draft, seqs: Object.fromEntries(uids.map((uid, at) => [uid, String(seqs[at])])) }),
      );
      for (const name of firsts) linkUnlessExists(path, join(root, name));
      renameSync(path, `${path}.commit`);
      return Promise.resolve();
    },
    read(uid, { after, limit }) {
      const seqIn = ({ seqs }: Commit): bigint => BigInt(seqs[String(uid)] ?? 0);
      const all = readdirSync(root)
        .filter((name) => name.endsWith('.commit'))
        .map(load);
      const changedIds = new Set(all.filter((commit) => seqIn(commit) > after).map(({ id }) => id));
      const history = all.filter((commit) => changedIds.has(commit.id) && seqIn(commit) > 0n);
      const messages = new Map<string, Message>();
      for (const commit of history.sort((one, other) => Number(seqIn(one) - seqIn(other)))) {
        const { id } = commit;
        const first = load(`${uid}.${id}.first`);
        const content = contentAfter(commit, messages.get(id) ?? ({ type: first.type, text: first.text } as Content));
        messages.set(id, { id, ...content, seq: seqIn(commit), place: seqIn(first) });
      }
      return Promise.resolve([...messages.values()].sort((one, other) => Number(one.seq - other.seq)).slice(0, limit));
    },
    close: () => Promise.resolve(),
  };
}

/** `stored` has the first attempt of each recipient that knows the draft's id. */
function refusalOf({ id, type, text }: Draft, stored: readonly Draft[], recipientCount: number): Error | undefined {
  if (type === 'edit' || type === 'tombstone') {
    const isKnown = stored.filter((first) => first.type === 'text').length === recipientCount;
    return isKnown ? undefined : new UnknownMessage(`no message has the id ${id}`);
  }
  const isSame = stored.every((first) => first.type === type && first.text === text);
  return isSame ? undefined : new IdConflict(`another message has the id ${id}`);
}

/** A resend keeps an edit, and a deletion is final. */
function contentAfter(change: Draft, { type, text, version = 0 }: Content): Content {
  if (type === 'tombstone' || change.type === 'tombstone') return { type: 'tombstone', text: '' };
  const isNewer = change.type === 'edit' && (change.version === undefined || change.version > version);
  return isNewer ? { type, text: change.text, version: change.version ?? version } : { type, text, version };
}

function linkUnlessExists(path: string, link: string): void {
  try {
    linkSync(path, link);
  } catch (error) {
    if (!existsSync(link)) throw error;
  }
}
