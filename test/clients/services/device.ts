import { get } from 'node:http';
import { createInterface } from 'node:readline';
import { expect } from 'chai';
import { openWebsocket } from '../applications/streams.ts';
import type { RunningService } from './running-service.ts';
import type { ServicePage } from './routes.ts';

/** A device's copy of one user's messages. */
export class Device {
  readonly messages = new Map<string, string>();
  /** The id of every row that has arrived, with repeats. */
  readonly arrivals: string[] = [];
  cursor = '0';
  resume = '0';
  readonly #running: RunningService;
  readonly #user: string;

  constructor(running: RunningService, user: string) {
    this.#running = running;
    this.#user = user;
  }

  receive({ rows, cursor, resume }: ServicePage): void {
    for (const { id, body } of rows) {
      this.arrivals.push(id);
      if (body === undefined) this.messages.delete(id);
      else this.messages.set(id, body);
    }
    this.cursor = cursor;
    this.resume = resume;
  }

  /** Makes one long poll, and returns its status. */
  async poll(signal?: AbortSignal): Promise<number> {
    const { routes } = this.#running;
    const { status, text } = await this.#running.get(routes.poll(this.#user, this.resume), signal);
    if (status === 200) this.receive(routes.parse(text));
    return status;
  }

  /** Polls until the signal is aborted. Rejects at any answer but a page or a 503. */
  async pollUntil(signal: AbortSignal): Promise<void> {
    try {
      for (;;) expect(await this.poll(signal)).to.be.oneOf([200, 503]);
    } catch (error) {
      if (!signal.aborted) throw error;
    }
  }

  /** Opens a stream from the cursor. A browser's EventSource keeps its first URL, and sends `lastEventId`. */
  connect({ lastEventId, ignoresPages }: { lastEventId?: string | undefined; ignoresPages?: boolean } = {}): Stream {
    const { routes, service, url } = this.#running;
    const address = `${url}${routes.stream(this.#user, lastEventId === undefined ? this.resume : '0')}`;
    const stream = new Stream((text) => ignoresPages || this.receive(routes.parse(text)));
    if (service.stream === 'websocket') stream.openWebsocket(address);
    else stream.openHttp(address, { isEvents: service.stream === 'events', lastEventId });
    return stream;
  }
}

/** Server-sent events, lines of JSON, or a websocket. */
export class Stream {
  /** A websocket that is accepted has 101. */
  status: number | undefined;
  cacheControl: string | undefined;
  lastEventId: string | undefined;
  /** When anything last arrived, be it a page, a comment or a ping. */
  heardAtMs = 0;
  /** The lines of an HTTP stream, or the reason for which a websocket was closed. */
  text = '';
  hasEnded = false;
  close: () => void = () => undefined;
  readonly #onPage: (text: string) => void;

  constructor(onPage: (text: string) => void) {
    this.#onPage = onPage;
  }

  openWebsocket(url: string): void {
    const socket = openWebsocket(url);
    socket.on('open', () => (this.status = 101));
    socket.on('unexpected-response', (_request, response) => (this.status = response.statusCode));
    socket.on('ping', this.#hear).on('message', (bytes) => (this.#hear(), this.#onPage(String(bytes))));
    socket.on('error', this.#end).on('close', this.#end);
    socket.on('close', (_code, reason) => (this.text = String(reason)));
    this.close = () => socket.terminate();
  }

  openHttp(url: string, { isEvents, lastEventId }: { isEvents: boolean; lastEventId: string | undefined }): void {
    const headers = {
      ...(isEvents && { accept: 'text/event-stream' }),
      ...(lastEventId && { 'last-event-id': lastEventId }),
    };
    const sent = get(url, { agent: false, headers }, (response) => {
      [this.status, this.cacheControl] = [response.statusCode, response.headers['cache-control']];
      let event = 'message';
      const onEventLine = (line: string) => {
        const [, field, value = ''] = /^(\w*): ?(.*)/.exec(line) ?? [];
        if (line === '' || field === 'event') event = value || 'message';
        if (field === 'id') this.lastEventId = value;
        if (field === 'data' && event === 'message') this.#onPage(value);
      };
      const lines = createInterface({ input: response }).on('line', this.#hear);
      lines.on('line', (line) => (this.text += `${line}\n`));
      if (response.statusCode === 200) lines.on('line', isEvents ? onEventLine : this.#onPage);
      lines.on('error', this.#end).on('close', this.#end);
    });
    sent.on('error', this.#end);
    this.close = () => sent.destroy();
  }

  readonly #hear = (): void => void (this.heardAtMs = performance.now());
  readonly #end = (): void => void (this.hasEnded = true);
}
