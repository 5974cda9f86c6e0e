import { randomInt, randomUUID } from 'node:crypto';

export interface Call {
  readonly method: string;
  readonly path: string;
  /** An object is sent as JSON. */
  readonly body?: string | object;
}

/** A page of any service. A deleted message has no body. */
export interface ServicePage {
  readonly cursor: string;
  readonly resume: string;
  readonly rows: readonly { readonly id: string; readonly body: string | undefined }[];
}

/** How a service spells the requests of the common scenarios, and its tables. */
export interface Routes {
  /** The arguments of the mark's `protect`. */
  readonly mark: { readonly feed: string; readonly table: string; readonly counter: string };
  /** The status for a cursor above its counter. */
  readonly aheadStatus: number;
  newUser(): string;
  /** Another spelling of the same user. */
  respell(user: string): string;
  send(user: string, id: string, body: string): Call;
  edit(user: string, id: string, body: string): Call;
  delete(user: string, id: string): Call;
  /** The path of a long poll that waits for 20 s. */
  poll(user: string, cursor: string): string;
  stream(user: string, cursor: string): string;
  parse(text: string): ServicePage;
  /** Selects `id` and `body` of a user's messages that are not deleted. */
  readonly select: string;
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
  aheadStatus: 409,
  send: (user, id, body) => ({ method: 'POST', path: `/inboxes/${user}/messages`, body: { id, body } }),
  edit: (user, id, body) => ({ method: 'PATCH', path: `/inboxes/${user}/messages/${id}`, body: { body } }),
  delete: (user, id) => ({ method: 'DELETE', path: `/inboxes/${user}/messages/${id}` }),
  poll: (user, cursor) => `/inboxes/${user}/messages?after=${cursor}&wait=20`,
  stream: (user, cursor) => `/inboxes/${user}/stream?after=${cursor}`,
  parse(text) {
    const page = JSON.parse(text) as {
      upTo: string;
      resume: string;
      messages: { id: string; body: string; deleted: boolean }[];
    };
    const rows = page.messages.map(({ id, body, deleted }) => ({ id, body: deleted ? undefined : body }));
    return { cursor: page.upTo, resume: page.resume, rows };
  },
  select: 'SELECT id, body FROM messages WHERE inbox = ? AND NOT is_deleted',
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
  aheadStatus: 410,
  parse(text) {
    const { cursor, resume, rows } = JSON.parse(text) as {
      cursor: string;
      resume: string;
      rows: { id: string; body: string | null }[];
    };
    return { cursor, resume, rows: rows.map(({ id, body }) => ({ id, body: body ?? undefined })) };
  },
  select: 'SELECT id, body FROM messages WHERE inbox = ? AND body IS NOT NULL',
};

/** examples/inbox-sync */
export const INBOX_SYNC_ROUTES: Routes = {
  ...BY_NUMBER,
  mark: { feed: 'inbox_entries', table: 'inbox_entries', counter: 'uid' },
  aheadStatus: 410,
  send: (user, id, body) => ({ method: 'PUT', path: `/inboxes/${user}/messages/${id}`, body }),
  edit: (user, id, body) => ({ method: 'PATCH', path: `/inboxes/${user}/messages/${id}`, body }),
  delete: (user, id) => ({ method: 'DELETE', path: `/inboxes/${user}/messages/${id}` }),
  poll: (user, cursor) => `/inboxes/${user}/messages?after=${cursor}`,
  stream: (user, cursor) => `/inboxes/${user}/events?after=${cursor}`,
  parse(text) {
    const page = JSON.parse(text) as {
      cursor: string;
      resume: string;
      messages: { id: string; text: string; type: string }[];
    };
    const rows = page.messages.map((it) => ({ id: it.id, body: it.type === 'tombstone' ? undefined : it.text }));
    return { cursor: page.cursor, resume: page.resume, rows };
  },
  select: "SELECT id, COALESCE(edited_text, text) AS body FROM inbox_entries WHERE uid = ? AND type = 'text'",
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
  aheadStatus: 410,
  send: (user, id, text) => toSelf('POST', user, { id, text }),
  edit: (user, id, text) => toSelf('PATCH', user, { id, text }),
  delete: (user, id) => toSelf('PATCH', user, { id, deleted: true }),
  poll: (user, cursor) => `/users/${user}/sync?cursor=${cursor}`,
  stream: (user, cursor) => `/users/${user}/messages?cursor=${cursor}`,
  parse(text) {
    const page = JSON.parse(text) as {
      cursor: string;
      resume: string;
      messages: { id: string; text: string; deleted?: boolean }[];
    };
    return {
      cursor: page.cursor,
      resume: page.resume,
      rows: page.messages.map((it) => ({ id: it.id, body: it.deleted ? undefined : it.text })),
    };
  },
  select: 'SELECT id, body FROM messages WHERE user_id = ? AND NOT is_deleted',
  block: 'UPDATE users SET is_active = false WHERE id = ?',
  usersTable: 'users',
};
