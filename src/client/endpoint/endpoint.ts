import type { IncomingMessage, ServerResponse } from 'node:http';
import { type EndpointFeed, type EventSink, Exchange, type HttpAnswer } from './exchange.ts';
import { type Access, checkEndpointOptions, type EndpointOptions } from './options.ts';
import type { SyncRequest } from './protocol.ts';

/** A request of `node:http`, Express or Fastify. */
export type NodeRequest = Partial<Pick<IncomingMessage, 'method' | 'url'>> & Pick<IncomingMessage, 'headers'>;

/**
 * Serves the devices of a feed; see Feed.endpoint(). It is a Fetch handler if `authorize` takes a Request, and a
 * handler of `node:http` and Express if that takes one of their requests. It never rejects.
 */
export type SyncEndpoint<Given = Request> = [Given] extends [Request]
  ? (request: Given) => Promise<Response>
  : (request: Given, response: ServerResponse) => Promise<void>;

type Answerer = (head: SyncRequest, signal: AbortSignal) => Promise<HttpAnswer>;

/** Does Feed.endpoint(). */
export function endpointOf<Row, Id, Given, Granted extends Access<Id>>(
  feed: EndpointFeed<Row, Id>,
  given: EndpointOptions<Row, Given, Granted>,
): SyncEndpoint<Given> {
  checkEndpointOptions(given);
  const options = { ...given };
  // Frameworks pass a second argument of their own to a Fetch handler.
  const endpoint = (request: Given, response?: ServerResponse): Promise<Response | void> => {
    const answer: Answerer = (head, signal) => new Exchange(feed, options, { request, signal }).answer(head);
    return typeof response?.writeHead === 'function'
      ? serveNode(answer, request as NodeRequest, response)
      : serveFetch(answer, request as Request);
  };
  return endpoint as SyncEndpoint<Given>;
}

async function serveFetch(answer: Answerer, { method, url, headers: given, signal }: Request): Promise<Response> {
  const gone = new AbortController();
  const head = { method, url, accept: given.get('accept') ?? '', lastEventId: given.get('last-event-id') ?? '' };
  const { status, headers, body } = await answer(head, AbortSignal.any([signal, gone.signal]));
  return new Response(typeof body === 'string' ? body : streamOf(body, gone), { status, headers });
}

function streamOf(sendEvents: (sink: EventSink) => Promise<void>, gone: AbortController): ReadableStream<Uint8Array> {
  let pulled = Promise.withResolvers<void>();
  const start = (controller: ReadableStreamDefaultController<Uint8Array>): void =>
    void sendEvents({
      send(text) {
        pulled = Promise.withResolvers();
        if (!gone.signal.aborted) controller.enqueue(Buffer.from(text));
        return pulled.promise;
      },
      end(text) {
        if (gone.signal.aborted) return;
        controller.enqueue(Buffer.from(text));
        controller.close();
      },
      cut: () => controller.error(new Error('a stream was cut, because its device had not taken the last event')),
    });
  return new ReadableStream({ start, pull: () => pulled.resolve(), cancel: () => gone.abort() }, { highWaterMark: 0 });
}

async function serveNode(answer: Answerer, request: NodeRequest, response: ServerResponse): Promise<void> {
  const gone = new AbortController();
  if (response.closed) return;
  response.once('close', () => gone.abort());
  const { method, url = '', headers: given } = request;
  const head = { method, url, accept: given.accept ?? '', lastEventId: String(given['last-event-id'] ?? '') };
  const { status, headers, body } = await answer(head, gone.signal);
  response.writeHead(status, headers);
  if (typeof body === 'string') return void response.end(body);
  let drained = Promise.withResolvers<void>();
  response.on('drain', () => drained.resolve());
  await body({
    send(text) {
      drained = Promise.withResolvers();
      return response.write(text) ? Promise.resolve() : drained.promise;
    },
    end: (text) => void response.end(text),
    cut: () => void response.destroy(),
  });
}
