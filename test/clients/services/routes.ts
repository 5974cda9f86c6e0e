import { randomInt, randomUUID } from 'node:crypto';

export interface Call {
  readonly method: string;
  readonly path: string;
  /** An object is sent as JSON. */
  readonly body?: string | object;
}

/** The path of a long poll, which waits for 20 s, or of a stream. */
export function syncPath(user: string, resume = ''): string {
  return `/sync/${user}?resume=${resume}`;
}

/** How a service spells the requests of the common scenarios, and its tables. */
export interface Routes {
  /** The arguments of the mark's `protect`. */
  readonly mark: { readonly feed: string; readonly table: string; readonly counter: string };
  newUser(): string;
  /** Another spelling of the same user. */
  respell(user: string): string;
  send(user: string, id: string, body: string): Call;
  edit(user: string, id: string, body: string): Call;
  delete(user: string, id: string): Call;
  /** A deleted message has no body. */
  readonly rowOf: (row: never) => { readonly id: string; readonly body: string | undefined };
  /** Selects `id` and `body` of a user's messages that are not deleted. */
  readonly select: string;
  /** What a tombstone's row has. */
  readonly isTombstone: string;
  /** Takes a user's access away. */
  readonly block: string;
  /** The table that the access check of every request reads. */
  readonly usersTable: string;
}

const BY_NAME = { newUser: () => randomUUID(), respell: (user: string) => user.toUpperCase() };
const BY_NUMBER = { newUser: () => String(1 + randomInt(2 ** 31)), respell: (user: string) => `00${user}` };

/** Django, Flask, FastAPI and Spring Boot. */
export const INBOX_ROUTES: Routes = {
  ...BY_NAME,
  mark: { feed: 'inboxes', table: 'messages', counter: 'inbox' },
  send: (user, id, body) => ({ method: 'POST', path: `/inboxes/${user}/messages`, body: { id, body } }),
  edit: (user, id, body) => ({ method: 'PATCH', path: `/inboxes/${user}/messages/${id}`, body: { body } }),
  delete: (user, id) => ({ method: 'DELETE', path: `/inboxes/${user}/messages/${id}` }),
  rowOf: ({ id, body, deleted }: { id: string; body: string; deleted: boolean }) => ({
    id,
    body: deleted ? undefined : body,
  }),
  select: 'SELECT id, body FROM messages WHERE inbox = ? AND NOT is_deleted',
  isTombstone: 'is_deleted',
  block: 'UPDATE users SET is_active = false WHERE name = ?',
  usersTable: 'users',
};

/** Django's column `id` is its own primary key. */
export const DJANGO_ROUTES: Routes = {
  ...INBOX_ROUTES,
  select: 'SELECT message_id AS id, body FROM messages WHERE inbox = ? AND NOT is_deleted',
};

/** The recipes of docs/readers.md, behind manual-server.ts. */
export const MANUAL_ROUTES: Routes = {
  ...INBOX_ROUTES,
  rowOf: ({ id, body }: { id: string; body: string | null }) => ({ id, body: body ?? undefined }),
  select: 'SELECT id, body FROM messages WHERE inbox = ? AND body IS NOT NULL',
  isTombstone: 'body IS NULL',
};

/** examples/inbox-sync */
export const INBOX_SYNC_ROUTES: Routes = {
  ...BY_NUMBER,
  mark: { feed: 'inbox_entries', table: 'inbox_entries', counter: 'uid' },
  send: (user, id, body) => ({ method: 'PUT', path: `/inboxes/${user}/messages/${id}`, body }),
  edit: (user, id, body) => ({ method: 'PATCH', path: `/inboxes/${user}/messages/${id}`, body }),
  delete: (user, id) => ({ method: 'DELETE', path: `/inboxes/${user}/messages/${id}` }),
  rowOf: ({ id, text, type }: { id: string; text: string; type: string }) => ({
    id,
    body: type === 'tombstone' ? undefined : text,
  }),
  select: "SELECT id, COALESCE(edited_text, text) AS body FROM inbox_entries WHERE uid = ? AND type = 'text'",
  isTombstone: "type = 'tombstone'",
  block: 'UPDATE inbox_users SET is_active = false WHERE uid = ?',
  usersTable: 'inbox_users',
};

function toSelf(method: string, user: string, message: object): Call {
  return { method, path: '/messages', body: { ...message, from: Number(user), to: Number(user) } };
}

/** examples/chat */
export const CHAT_ROUTES: Routes = {
  ...BY_NUMBER,
  mark: { feed: 'inboxes', table: 'messages', counter: 'user_id' },
  send: (user, id, text) => toSelf('POST', user, { id, text }),
  edit: (user, id, text) => toSelf('PATCH', user, { id, text }),
  delete: (user, id) => toSelf('PATCH', user, { id, deleted: true }),
  rowOf: ({ id, text, deleted }: { id: string; text: string; deleted?: boolean }) => ({
    id,
    body: deleted ? undefined : text,
  }),
  select: 'SELECT id, body FROM messages WHERE user_id = ? AND NOT is_deleted',
  isTombstone: 'is_deleted',
  block: 'UPDATE users SET is_active = false WHERE id = ?',
  usersTable: 'users',
};
