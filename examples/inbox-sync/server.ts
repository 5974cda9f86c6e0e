import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { stripTypeScriptTypes } from 'node:module';
import type { AddressInfo } from 'node:net';
import { text as readText } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { SeqClient, SeqError } from 'seqsvr/client';
import { toJson } from './device.ts';
import { PING_EVERY_MS, serveEventSource } from './event-source.ts';
import { openFolder } from './folder-database.ts';
import { cursorIn, type Inboxes, inboxesOf, type Page, plainInboxesOf } from './inbox.ts';
import { type Draft, IdConflict, openPostgres, type Database, UnknownMessage } from './database.ts';

/** Longer than the takeover of a dead AllocSvr's sections. */
const CALL_TIMEOUT_MS = 10_000;
/** How long a stop waits for answers to leave. A device that does not read would hold its stream open. */
const STOP_WITHIN_MS = 2_000;
const TEXT_BYTES_MAX = 65_536;
const isInDemo = process.send !== undefined;
/** The demo delays each insert by up to this long, as in a busy database, so that writers overtake each other. */
const INSERT_DELAY_MAX_MS = 30;
const SEND = /^(\w+) \/inboxes\/(\d{1,20}(?:,\d{1,20})*)\/(messages|receipts)\/([\w-]{1,64})$/;
const READ = /^GET \/inboxes\/(\d{1,20})\/(messages|events)(?:\?after=([^&]*))?$/;
const DRAFT_TYPES: Readonly<Record<string, Draft['type']>> = {
  'PUT messages': 'text',
  'PUT receipts': 'receipt',
  'PATCH messages': 'edit',
  'DELETE messages': 'tombstone',
};
const PAGE = new URL('page/', import.meta.url);
const FILES: Readonly<Record<string, { readonly url: URL; readonly type: string }>> = {
  'GET /': { url: new URL('index.html', PAGE), type: 'text/html' },
  'GET /page.mjs': { url: new URL('page.mjs', PAGE), type: 'text/javascript' },
  'GET /outbox.mjs': { url: new URL('outbox.mjs', PAGE), type: 'text/javascript' },
  'GET /sync.mjs': { url: new URL('sync.mjs', PAGE), type: 'text/javascript' },
  'GET /device.js': { url: new URL('device.ts', import.meta.url), type: 'text/javascript' },
};

/** The demo sends these as its first message, and gets the server's URL. Otherwise they come from the environment. */
export interface ServerSettings {
  readonly endpoints: string[];
  readonly location: { readonly postgres: string } | { readonly folder: string };
  readonly isPlain: boolean;
  readonly hasMark: boolean;
  readonly port?: number;
}

async function serve({ endpoints, location, isPlain, hasMark, port = 0 }: ServerSettings): Promise<string> {
  const client = await SeqClient.connect({ endpoints, timeoutMs: CALL_TIMEOUT_MS });
  const opened =
    'postgres' in location ? await openPostgres(location.postgres, { hasMark }) : openFolder(location.folder);
  const database = isInDemo ? delayed(opened) : opened;
  const inboxes = (isPlain ? plainInboxesOf : inboxesOf)(client, database);
  const server = createServer((request, response) => {
    // Without this header, a browser keeps even a 410.
    response.setHeader('cache-control', 'no-store');
    handle(request, response, { inboxes, database }).catch((error: unknown) => {
      if (statusOf(error) === 500) console.error(error);
      if (response.headersSent) response.destroy();
      else reply(response, statusOf(error), { error: String(error) });
    });
  });
  const shutDown = async (): Promise<void> => {
    server.keepAliveTimeout = 1; // A connection ends with its last answer.
    inboxes.close();
    await Promise.race([once(server.close(), 'close'), sleep(STOP_WITHIN_MS)]);
    // Close the client BEFORE the database: running writes commit and settle, so that no reader waits for them.
    await client.close();
    await database.close();
    process.exit();
  };
  process.once('SIGTERM', () => void shutDown());
  await once(server.listen(port, '127.0.0.1'), 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

const FORBIDDEN = 'this inbox may not be read';

class Forbidden extends Error {}

async function handle(
  request: IncomingMessage,
  response: ServerResponse,
  { inboxes, database }: { inboxes: Inboxes; database: Database },
): Promise<void> {
  const line = `${request.method} ${request.url}`;
  const file = FILES[line.replace(/\?.*/, '')];
  if (file !== undefined) {
    const text = await readFile(file.url, 'utf8');
    const body = file.url.pathname.endsWith('.ts') ? stripTypeScriptTypes(text) : text;
    return void response.setHeader('content-type', file.type).end(body);
  }
  const [, method, recipients = '', collection, id = ''] = SEND.exec(line) ?? [];
  const type = DRAFT_TYPES[`${method} ${collection}`];
  if (type !== undefined) {
    const hasText = type !== 'tombstone';
    const sizeBytes = hasText ? Number(request.headers['content-length'] ?? Number.POSITIVE_INFINITY) : 0;
    if (sizeBytes > TEXT_BYTES_MAX)
      return reply(response, 413, { error: `Content-Length must be at most ${TEXT_BYTES_MAX}` });
    const named = request.headers['edit-version'];
    const version = named === undefined ? undefined : Number(named);
    if (version !== undefined && !Number.isSafeInteger(version))
      return reply(response, 400, { error: `Edit-Version must be an integer, got ${JSON.stringify(named)}` });
    const uids = [...new Set(recipients.split(',').map(BigInt))];
    try {
      const [seq] = await inboxes.send(uids, { id, type, version, text: hasText ? await readText(request) : '' });
      return reply(response, 200, { seq });
    } catch (error) {
      // The recipients are the only input of a send that seqsvr can reject.
      if (SeqError.is(error, 'INVALID_ARGUMENT')) return reply(response, 400, { error: String(error) });
      throw error;
    }
  }
  const [, named, resource, after = '0'] = READ.exec(line) ?? [];
  if (named === undefined) return reply(response, 404, { error: 'no such route' });
  const closed = new AbortController();
  const { signal } = closed;
  response.on('close', () => closed.abort());
  const uid = await database.inboxOf(BigInt(named));
  if (uid === undefined) return reply(response, 403, { error: FORBIDDEN });
  // The access may end while the device waits.
  const checked = async (page: Page): Promise<Page> => {
    if (page.messages.length > 0 && (await database.inboxOf(uid)) === undefined) throw new Forbidden(FORBIDDEN);
    return page;
  };
  const push = async function* (resume: string): AsyncIterable<Page> {
    for await (const page of inboxes.push(uid, resume, signal)) yield await checked(page);
  };
  if (resource === 'events' && request.headers.accept?.includes('text/event-stream') === true) {
    // EventSource reconnects to its original URL, so the header is newer than `after`.
    const lastId = String(request.headers['last-event-id'] ?? after);
    return serveEventSource(response, { lastId, databaseId: database.id, signal, push });
  }
  const cursor = cursorIn(after);
  if (cursor === undefined) return reply(response, 400, { error: 'after must be the resume of a page' });
  if (resource === 'messages') return reply(response, 200, await inboxes.sync(uid, after, signal).then(checked));
  return streamPages(response, push(after), { cursor, resume: after, signal });
}

/** For clients that can read a status. The headers leave with the first page, so that a wrong cursor still gets one. */
async function streamPages(
  response: ServerResponse,
  pages: AsyncIterable<Page>,
  { cursor, resume, signal }: { cursor: bigint; resume: string; signal: AbortSignal },
): Promise<void> {
  const send = (page: Page): boolean => response.write(`data: ${toJson(page)}\n\n`);
  const heartbeats = setInterval(() => send({ messages: [], cursor, resume }), PING_EVERY_MS);
  response.setHeader('content-type', 'text/event-stream');
  try {
    for await (const page of pages) {
      ({ cursor, resume } = page);
      if (!send(page)) await once(response, 'drain', { signal });
    }
    response.end();
  } finally {
    clearInterval(heartbeats);
  }
}

function statusOf(error: unknown): number {
  if (error instanceof Forbidden) return 403;
  if (error instanceof IdConflict) return 409;
  if (error instanceof UnknownMessage) return 404;
  if (!SeqError.is(error)) return 503;
  if (error.argument !== undefined) return error.code === 'OUT_OF_RANGE' ? 410 : 400;
  return error.code === 'INVALID_ARGUMENT' ? 500 : 503;
}

function reply(response: ServerResponse, status: number, body: object): void {
  if (status === 503) response.setHeader('retry-after', 1);
  response.writeHead(status, { 'content-type': 'application/json' }).end(toJson(body));
}

function delayed(database: Database): Database {
  return {
    ...database,
    put: (draft, to) => sleep(Math.random() * INSERT_DELAY_MAX_MS).then(() => database.put(draft, to)),
  };
}

if (isInDemo) {
  process.on('disconnect', () => process.exit());
  const [settings] = (await once(process, 'message')) as [ServerSettings];
  process.send?.(await serve(settings));
} else {
  const { SEQSVR_ENDPOINTS = '127.0.0.1:7070', DATABASE_URL = '', MARK, PORT = '8080' } = process.env;
  const settings = { endpoints: SEQSVR_ENDPOINTS.split(','), location: { postgres: DATABASE_URL }, port: Number(PORT) };
  console.log(`serving ${await serve({ ...settings, isPlain: false, hasMark: Boolean(MARK) })}`);
}
