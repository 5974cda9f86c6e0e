import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text as readText } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { SeqClient, SeqError } from 'seqsvr/client';
import { type Inbox, inboxOf, plainInboxOf } from './inbox.js';
import { openStore, type Store } from './store.js';

/** Longer than the takeover of a dead AllocSvr's sections. */
const CALL_TIMEOUT_MS = 10_000;
const TEXT_BYTES_MAX = 65_536;
/** Each insert is delayed by up to this long, as in a busy database, so that writers overtake each other. */
const INSERT_DELAY_MAX_MS = 30;
const PATH = /^\/inboxes\/(\d{1,20})\/(?:messages\/([\w-]{1,64})|(messages|events)(?:\?after=(\d{1,19}))?)$/;

/** The first message from the parent process. The server answers with its URL. */
export interface ServerSettings {
  readonly endpoints: string[];
  readonly location: string;
  readonly isPlain: boolean;
}

async function serve({ endpoints, location, isPlain }: ServerSettings): Promise<string> {
  const client = await SeqClient.connect({ endpoints, timeoutMs: CALL_TIMEOUT_MS });
  const store = delayed(await openStore(location));
  const open = (uid: bigint): Inbox => (isPlain ? plainInboxOf : inboxOf)({ client, store, uid });
  const server = createServer((request, response) => {
    handle(request, response, open).catch((error: unknown) => {
      if (response.headersSent) response.destroy();
      else reply(response, error instanceof SeqError && error.code === 'INVALID_ARGUMENT' ? 400 : 503, { error: String(error) });
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

async function handle(request: IncomingMessage, response: ServerResponse, open: (uid: bigint) => Inbox): Promise<void> {
  const [, uid, id, resource, after = '0'] = PATH.exec(request.url ?? '') ?? [];
  if (uid === undefined || request.method !== (id === undefined ? 'GET' : 'PUT')) return reply(response, 404, { error: 'no such route' });
  const inbox = open(BigInt(uid));
  if (id !== undefined) {
    const sizeBytes = Number(request.headers['content-length'] ?? Number.POSITIVE_INFINITY);
    if (sizeBytes > TEXT_BYTES_MAX) return reply(response, 413, { error: `Content-Length must be at most ${TEXT_BYTES_MAX}` });
    return reply(response, 200, { seq: await inbox.send({ id, text: await readText(request) }) });
  }
  const closed = new AbortController();
  const { signal } = closed;
  response.on('close', () => closed.abort());
  if (resource === 'messages') return reply(response, 200, await inbox.sync(BigInt(after), signal));
  response.writeHead(200, { 'content-type': 'text/event-stream' }).flushHeaders();
  for await (const page of inbox.push(BigInt(after), signal)) {
    if (!response.write(`data: ${toJson(page)}\n\n`)) await once(response, 'drain', { signal });
  }
  response.end();
}

function reply(response: ServerResponse, status: number, body: object): void {
  response.writeHead(status, { 'content-type': 'application/json' }).end(toJson(body));
}

/** Numbers travel as strings, because a JSON number loses digits above 2^53. */
function toJson(body: object): string {
  return JSON.stringify(body, (_, value: unknown) => (typeof value === 'bigint' ? String(value) : value));
}

function delayed(store: Store): Store {
  return { ...store, put: (uid, message) => sleep(Math.random() * INSERT_DELAY_MAX_MS).then(() => store.put(uid, message)) };
}

process.on('disconnect', () => process.exit());
const [settings] = (await once(process, 'message')) as [ServerSettings];
process.send?.(await serve(settings));
