import { once } from 'node:events';
import type { ServerResponse } from 'node:http';
import { SeqError } from 'seqsvr/client';
import { toJson } from './device.ts';
import { cursorIn, type Page } from './inbox.ts';

const RECONNECT_AFTER_MS = 1_000;
/** Pings keep proxies from closing an idle stream, and let the page notice a dead one. */
export const PING_EVERY_MS = 15_000;

interface Stream {
  /** The `resume` as the browser sent it. */
  readonly lastId: string;
  readonly databaseId: string;
  readonly push: (after: string) => AsyncIterable<Page>;
  /** Aborted when the connection closes. */
  readonly signal: AbortSignal;
}

/** Streams pages to a browser's EventSource. It cannot read a status, so resets and failures are events too. */
export async function serveEventSource(
  response: ServerResponse,
  { lastId, databaseId, push, signal }: Stream,
): Promise<void> {
  const isWellFormed = cursorIn(lastId) !== undefined;
  let resume = isWellFormed ? lastId : '0';

  /** The browser resumes from the id, so that is the page's `resume` and NEVER the number of a message. */
  function send(event: 'database' | 'message' | 'reset' | 'ping' | 'failure', data: object = {}): boolean {
    return response.write(`event: ${event}\nid: ${resume}\ndata: ${toJson(data)}\n\n`);
  }

  async function sendPages(): Promise<void> {
    for await (const page of push(resume)) {
      resume = page.resume;
      if (!send('message', page)) await once(response, 'drain', { signal });
    }
  }

  response.writeHead(200, { 'content-type': 'text/event-stream', 'cache-control': 'no-store' });
  response.write(`retry: ${RECONNECT_AFTER_MS}\n`);
  send('database', { databaseId });
  if (!isWellFormed) send('reset');
  const pings = setInterval(() => send('ping'), PING_EVERY_MS);
  try {
    await sendPages().catch((error: unknown) => {
      if (!SeqError.is(error, 'OUT_OF_RANGE')) throw error;
      resume = '0';
      send('reset');
      return sendPages();
    });
  } catch (error) {
    send('failure', { error: String(error) });
  } finally {
    clearInterval(pings);
    response.end();
  }
}
