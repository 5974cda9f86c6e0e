import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text as readText } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { SeqClient, SeqError } from 'seqsvr/client';
import { toJson } from './device.js';
import { serveEventSource } from './event-source.js';
import { openFolder } from './folder-store.js';
import { type Inboxes, inboxesOf, plainInboxesOf } from './inbox.js';
import { type Draft, IdConflict, openPostgres, type Store, UnknownMessage } from './store.js';

/** Longer than the takeover of a dead AllocSvr's sections. */
const CALL_TIMEOUT_MS = 10_000;
const TEXT_BYTES_MAX = 65_536;
/** Each insert is delayed by up to this long, as in a busy database, so that writers overtake each other. */
const INSERT_DELAY_MAX_MS = 30;
const SEND = /^(\w+) \/inboxes\/(\d{1,20}(?:,\d{1,20})*)\/(messages|receipts)\/([\w-]{1,64})$/;
const READ = /^GET \/inboxes\/(\d{1,20})\/(messages|events)(?:\?after=(\d{1,19}))?$/;
const DRAFT_TYPES: Readonly<Record<string, Draft['type']>> = {
  'PUT messages': 'text',
  'PUT receipts': 'receipt',
  'PATCH messages': 'edit',
  'DELETE messages': 'tombstone',
};
/** The compiler does not copy the page, so it is served from the sources. */
const PAGE = new URL('examples/inbox-sync/page/', import.meta.resolve('seqsvr/package.json'));
const FILES: Readonly<Record<string, { readonly url: URL; readonly type: string }>> = {
  'GET /': { url: new URL('index.html', PAGE), type: 'text/html' },
  'GET /page.mjs': { url: new URL('page.mjs', PAGE), type: 'text/javascript' },
  'GET /sync.mjs': { url: new URL('sync.mjs', PAGE), type: 'text/javascript' },
  'GET /device.js': { url: new URL('device.js', import.meta.url), type: 'text/javascript' },
};

/** The first message from the parent process. The server answers with its URL. */
export interface ServerSettings {
  readonly endpoints: string[];
  readonly location: { readonly postgres: string } | { readonly folder: string };
  readonly isPlain: boolean;
  readonly hasMark: boolean;
}

async function serve({ endpoints, location, isPlain, hasMark }: ServerSettings): Promise<string> {
  const client = await SeqClient.connect({ endpoints, timeoutMs: CALL_TIMEOUT_MS });
  const store = delayed(
    'postgres' in location ? await openPostgres(location.postgres, { hasMark }) : openFolder(location.folder),
  );
  const inboxes = (isPlain ? plainInboxesOf : inboxesOf)(client, store);
  const server = createServer((request, response) => {
    handle(request, response, inboxes).catch((error: unknown) => {
      if (response.headersSent) response.destroy();
      else reply(response, statusOf(error), { error: String(error) });
    });
  });
  const shutDown = async (): Promise<void> => {
    server.close();
    // Close the client BEFORE the database: running writes commit and settle, so that no reader waits for them.
    await client.close();
    await store.close();
    process.exit();
  };
  process.once('SIGTERM', () => void shutDown());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

async function handle(request: IncomingMessage, response: ServerResponse, inboxes: Inboxes): Promise<void> {
  const line = `${request.method} ${request.url}`;
  const file = FILES[line.replace(/\?.*/, '')];
  if (file !== undefined) return void response.setHeader('content-type', file.type).end(await readFile(file.url));
  const [, method, recipients = '', collection, id = ''] = SEND.exec(line) ?? [];
  const type = DRAFT_TYPES[`${method} ${collection}`];
  if (type !== undefined) {
    const hasText = type !== 'tombstone';
    const sizeBytes = hasText ? Number(request.headers['content-length'] ?? Number.POSITIVE_INFINITY) : 0;
    if (sizeBytes > TEXT_BYTES_MAX)
      return reply(response, 413, { error: `Content-Length must be at most ${TEXT_BYTES_MAX}` });
    const uids = [...new Set(recipients.split(',').map(BigInt))];
    const [seq] = await inboxes.send(uids, { id, type, text: hasText ? await readText(request) : '' });
    return reply(response, 200, { seq });
  }
  const [, uid, resource, after = '0'] = READ.exec(line) ?? [];
  if (uid === undefined) return reply(response, 404, { error: 'no such route' });
  const closed = new AbortController();
  const { signal } = closed;
  response.on('close', () => closed.abort());
  if (resource === 'messages') return reply(response, 200, await inboxes.sync(BigInt(uid), BigInt(after), signal));
  if (request.headers.accept?.includes('text/event-stream') === true) {
    // EventSource reconnects to its original URL, so the header is newer than `after`.
    const lastId = String(request.headers['last-event-id'] ?? after);
    return serveEventSource(response, { lastId, signal, push: (cursor) => inboxes.push(BigInt(uid), cursor, signal) });
  }
  // Other clients can read a status. The headers leave with the first page, so that a wrong cursor still gets one.
  response.setHeader('content-type', 'text/event-stream');
  for await (const page of inboxes.push(BigInt(uid), BigInt(after), signal)) {
    if (!response.write(`data: ${toJson(page)}\n\n`)) await once(response, 'drain', { signal });
  }
  response.end();
}

function statusOf(error: unknown): number {
  if (error instanceof IdConflict) return 409;
  if (error instanceof UnknownMessage) return 404;
  if (error instanceof SeqError && error.code === 'OUT_OF_RANGE') return 410;
  return error instanceof SeqError && error.code === 'INVALID_ARGUMENT' ? 400 : 503;
}

function reply(response: ServerResponse, status: number, body: object): void {
  response.writeHead(status, { 'content-type': 'application/json' }).end(toJson(body));
}

function delayed(store: Store): Store {
  return { ...store, put: (draft, to) => sleep(Math.random() * INSERT_DELAY_MAX_MS).then(() => store.put(draft, to)) };
}

process.on('disconnect', () => process.exit());
const [settings] = (await once(process, 'message')) as [ServerSettings];
process.send?.(await serve(settings));
