import { messageOf, SeqError } from '../../base/errors.ts';
import type { Page } from '../feed/paging.ts';
import { type FeedParts, onStop, stopErrorOf } from '../feed/parts.ts';
import { type Access, checkAccess, type EndpointOptions } from './options.ts';
import {
  type DeviceQuery,
  failureEventOf,
  jsonOf,
  pageEventOf,
  parseQuery,
  PING_EVENT,
  type SyncRequest,
  statusOf,
  STREAM_OPENING,
  suffixOf,
} from './protocol.ts';

/** A stream is cut if its device takes no event for this long. */
const STALL_MAX_MS = 30_000;
/** The last two keep nginx and compression middleware from holding events back. */
const STREAM_HEADERS = {
  'content-type': 'text/event-stream',
  'x-accel-buffering': 'no',
  'cache-control': 'no-store, no-transform',
};

/** What an endpoint needs of its feed. */
export interface EndpointFeed<Row, Id> {
  readonly parts: FeedParts<Row, Id>;
  sync(id: Id, resume: string | undefined, options: { waitMs: number; signal: AbortSignal }): Promise<Page<Row>>;
  present(id: Id, options: { signal: AbortSignal }): Promise<string>;
  report(error: unknown, id: Id | undefined): void;
}

/** The body of a stream. */
export interface EventSink {
  /** Resolves when the connection can take more. */
  send(text: string): Promise<void>;
  /** Sends the last event. It does nothing if the device has gone. */
  end(text: string): void;
  /** Closes the connection, and drops what is unsent. */
  cut(): void;
}

export interface HttpAnswer {
  readonly status: number;
  readonly headers: Record<string, string>;
  /** The function of a stream never rejects. */
  readonly body: string | ((sink: EventSink) => Promise<void>);
}

/** A page as text. `isNews` is false if the device can do without it. */
interface EncodedPage {
  readonly resume: string;
  readonly json: string;
  readonly isNews: boolean;
}

class AccessChanged extends Error {}

/** Answers one request of a device, whatever the framework. */
export class Exchange<Row, Id, Given, Granted extends Access<Id>> {
  readonly #feed: EndpointFeed<Row, Id>;
  readonly #options: EndpointOptions<Row, Given, Granted>;
  readonly #request: Given;
  /** Aborted when the device has gone. */
  readonly #signal: AbortSignal;
  #id: Id | undefined;

  constructor(
    feed: EndpointFeed<Row, Id>,
    options: EndpointOptions<Row, Given, Granted>,
    { request, signal }: { request: Given; signal: AbortSignal },
  ) {
    this.#feed = feed;
    this.#options = options;
    this.#request = request;
    this.#signal = signal;
  }

  /** Never rejects. */
  async answer(head: SyncRequest): Promise<HttpAnswer> {
    if (head.method !== 'GET') return this.#refusal(405, 'the method must be GET', { allow: 'GET' });
    const query = parseQuery(head);
    if (typeof query === 'string') return this.#refusal(400, query);
    try {
      const access = await this.#authorize();
      if (access === undefined) return this.#refusal(403, 'this request may not sync');
      if (query.isStream) return this.#answerOf(200, (sink) => this.#sendPages(sink, access, query), STREAM_HEADERS);
      return this.#answerOf(200, (await this.#poll(access, query)).json);
    } catch (error) {
      const status = this.#noteFailure(error);
      // An EventSource gives up after any status but 200.
      if (query.isStream) return this.#answerOf(200, STREAM_OPENING + failureEventOf(status), STREAM_HEADERS);
      return this.#refusal(status, 'the sync failed, so try again', { 'retry-after': '1' });
    }
  }

  async #authorize(): Promise<Granted | undefined> {
    const { authorize } = this.#options;
    const access = await this.#within(this.#feed.parts.timeoutMs, 'authorize', async () => authorize(this.#request));
    if (!access) return undefined;
    checkAccess(access);
    this.#id = access.id;
    return access;
  }

  async #poll(first: Granted, query: DeviceQuery): Promise<EncodedPage> {
    const suffix = suffixOf(first);
    const continued = query.resume.endsWith(suffix) ? await this.#continue(first.id, query, suffix) : undefined;
    const { rows, resume: ofFeed, more } = continued ?? (await this.#begin(first.id, query));
    const access = rows.length > 0 || query.isStream ? await this.#authorize() : first;
    if (access === undefined || suffixOf(access) !== suffix) throw new AccessChanged();
    const resume = ofFeed + suffix;
    const reset = continued === undefined;
    try {
      const json = jsonOf({ rows: rows.map((row) => this.#options.toJson(row, access)), resume, more, reset });
      return { resume, json, isNews: reset || rows.length > 0 || resume !== query.resume };
    } catch (error) {
      throw SeqError.is(error)
        ? error
        : new SeqError('INVALID_ARGUMENT', `toJson failed: ${messageOf(error)}`, { cause: error });
    }
  }

  /** Returns `undefined` if the device must start again. */
  async #continue(id: Id, { resume, waitMs }: DeviceQuery, suffix: string): Promise<Page<Row> | undefined> {
    try {
      return await this.#feed.sync(id, resume.slice(0, -suffix.length), { waitMs, signal: this.#signal });
    } catch (error) {
      if (SeqError.is(error) && error.argument === 'cursor') return undefined;
      throw error;
    }
  }

  async #begin(id: Id, { startsAtPresent }: DeviceQuery): Promise<Omit<Page<Row>, 'cursor'>> {
    const signal = this.#signal;
    if (startsAtPresent) return { rows: [], resume: await this.#feed.present(id, { signal }), more: false };
    return this.#feed.sync(id, undefined, { waitMs: 0, signal });
  }

  /** Only a failure or a stop ends a stream. */
  async #sendPages(sink: EventSink, access: Granted, query: DeviceQuery): Promise<void> {
    for (let { resume } = query, event = STREAM_OPENING; ;) {
      const sent = sink.send(event);
      const [outcome] = await Promise.allSettled([this.#within(STALL_MAX_MS, 'the device', () => sent)]);
      if (outcome.status === 'rejected') return sink.cut();
      try {
        const page = await this.#poll(access, { ...query, resume });
        ({ resume } = page);
        event = page.isNews ? pageEventOf(resume, page.json) : PING_EVENT;
      } catch (error) {
        return sink.end(failureEventOf(this.#noteFailure(error)));
      }
    }
  }

  /** Also rejects when the feed closes or the device goes. */
  async #within<Value>(limitMs: number, what: string, run: () => Promise<Value>): Promise<Value> {
    const { parts } = this.#feed;
    const stopped = stopErrorOf(parts, this.#signal);
    if (stopped !== undefined) throw stopped;
    const { promise, resolve, reject } = Promise.withResolvers<Value>();
    const cancel = parts.clock.after(limitMs, () => reject(new SeqError('TIMEOUT', `${what} took over ${limitMs} ms`)));
    const detach = onStop(parts, this.#signal, () => reject(stopErrorOf(parts, this.#signal)));
    run().then(resolve, reject);
    try {
      return await promise;
    } finally {
      cancel();
      detach();
    }
  }

  /** Returns the status. */
  #noteFailure(error: unknown): number {
    const isExpected = error instanceof AccessChanged || stopErrorOf(this.#feed.parts, this.#signal) !== undefined;
    if (!isExpected) this.#feed.report(error, this.#id);
    return statusOf(error);
  }

  #refusal(status: number, error: string, headers: Record<string, string> = {}): HttpAnswer {
    return this.#answerOf(status, JSON.stringify({ error }), headers);
  }

  #answerOf(status: number, body: HttpAnswer['body'], others: Record<string, string> = {}): HttpAnswer {
    // A stopping server of Node goes on serving a connection for as long as its device retries on it.
    const closing = stopErrorOf(this.#feed.parts, undefined) !== undefined && { connection: 'close' };
    const headers = { 'content-type': 'application/json', 'cache-control': 'no-store', ...closing, ...others };
    return { status, headers, body };
  }
}
