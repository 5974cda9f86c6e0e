import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text as readText } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { SeqClient, SeqError } from 'seqsvr/client';
import { openFolder } from './folder-database.ts';
import { type Inboxes, inboxesOf, plainInboxesOf } from './inbox.ts';
import { type Draft, IdConflict, openPostgres, type Database, UnknownMessage, Unstorable } from './database.ts';

/** Longer than the takeover of a dead AllocSvr's sections. */
const CALL_TIMEOUT_MS = 10_000;
/** How long a stop waits for answers to leave. A device that does not read would hold its stream open. */
const STOP_WITHIN_MS = 2_000;
const TEXT_BYTES_MAX = 65_536;
const isInDemo = process.send !== undefined;
/** The demo delays each insert by up to this long, as in a busy database, so that writers overtake each other. */
const INSERT_DELAY_MAX_MS = 30;
const SEND = /^(\w+) \/inboxes\/(\d{1,20}(?:,\d{1,20})*)\/(messages|receipts)\/([\w-]{1,64})$/;
const DRAFT_TYPES: Readonly<Record<string, Draft['type']>> = {
  'PUT messages': 'text',
  'PUT receipts': 'receipt',
  'PATCH messages': 'edit',
  'DELETE messages': 'tombstone',
};

/** The demo sends these as its first message, and gets the server's URL. Otherwise they come from the environment. */
export interface ServerSettings {
  readonly endpoints: string[];
  readonly location: { readonly postgres: string } | { readonly folder: string };
  readonly isPlain: boolean;
  readonly hasMark: boolean;
  readonly port?: number;
  /** Change it after the database has lost commits, so that all devices start again. */
  readonly version?: string;
}

async function serve({
  endpoints,
  location,
  isPlain,
  hasMark,
  port = 0,
  version = '',
}: ServerSettings): Promise<string> {
  const client = await SeqClient.connect({ endpoints, timeoutMs: CALL_TIMEOUT_MS });
  const opened =
    'postgres' in location ? await openPostgres(location.postgres, { hasMark, version }) : openFolder(location.folder);
  const database = isInDemo ? delayed(opened) : opened;
  const inboxes = (isPlain ? plainInboxesOf : inboxesOf)(client, database);
  const server = createServer((request, response) => {
    const answering = request.url?.startsWith('/sync/')
      ? inboxes.sync(request, response)
      : send(request, response, inboxes);
    answering.catch((error: unknown) => {
      const status = statusOf(error);
      if (status === 503) console.error(String(error));
      reply(response, status, { error: status === 503 ? 'send it again' : (error as Error).message });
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

async function send(request: IncomingMessage, response: ServerResponse, inboxes: Inboxes): Promise<void> {
  const [, method, recipients = '', collection, id = ''] = SEND.exec(`${request.method} ${request.url}`) ?? [];
  const type = DRAFT_TYPES[`${method} ${collection}`];
  if (type === undefined) return reply(response, 404, { error: 'no such route' });
  const hasText = type !== 'tombstone';
  const sizeBytes = hasText ? Number(request.headers['content-length'] ?? Number.POSITIVE_INFINITY) : 0;
  if (sizeBytes > TEXT_BYTES_MAX)
    return reply(response, 413, { error: `Content-Length must be at most ${TEXT_BYTES_MAX}` });
  const named = request.headers['edit-version'];
  const version = named === undefined ? undefined : Number(named);
  if (version !== undefined && !Number.isSafeInteger(version))
    return reply(response, 400, { error: `Edit-Version must be an integer, got ${JSON.stringify(named)}` });
  const uids = [...new Set(recipients.split(',').map(BigInt))];
  const [seq] = await inboxes.send(uids, { id, type, version, text: hasText ? await readText(request) : '' });
  reply(response, 200, { seq: String(seq) });
}

function statusOf(error: unknown): number {
  if (error instanceof IdConflict) return 409;
  if (error instanceof UnknownMessage) return 404;
  if (error instanceof Unstorable) return 422;
  // The recipients are the only input of a send that seqsvr can reject.
  return SeqError.is(error, 'INVALID_ARGUMENT') ? 400 : 503;
}

function reply(response: ServerResponse, status: number, body: object): void {
  if (status === 503) response.setHeader('retry-after', 1);
  response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body));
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
  const {
    SEQSVR_ENDPOINTS = '127.0.0.1:7070',
    DATABASE_URL = '',
    DATABASE_VERSION = '',
    MARK,
    PORT = '8080',
  } = process.env;
  const settings = { endpoints: SEQSVR_ENDPOINTS.split(','), location: { postgres: DATABASE_URL }, port: Number(PORT) };
  console.log(
    `serving ${await serve({ ...settings, isPlain: false, hasMark: Boolean(MARK), version: DATABASE_VERSION })}`,
  );
}
