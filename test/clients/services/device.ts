import { get, type IncomingMessage } from 'node:http';
import { createInterface } from 'node:readline';
import { expect } from 'chai';
import { pause } from '../../harness/until.ts';
import type { RunningService } from './running-service.ts';
import { syncPath } from './routes.ts';

/** A device's copy of one user's messages. It follows docs/sync-protocol.md without the library for devices. */
export class Device {
  readonly messages = new Map<string, string>();
  /** The id of every row that has arrived, with repeats. */
  readonly arrivals: string[] = [];
  resume = '';
  resetCount = 0;
  receivedAtMs = 0;
  readonly #running: RunningService;
  readonly #user: string;

  constructor(running: RunningService, user: string) {
    this.#running = running;
    this.#user = user;
  }

  get cursor(): string {
    return /^r(\d+)/.exec(this.resume)?.[1] ?? '0';
  }

  /** Makes one long poll, and returns its status. */
  async poll(signal?: AbortSignal, query = ''): Promise<number> {
    const { status, text } = await this.#running.get(syncPath(this.#user, this.resume) + query, signal);
    if (status === 200) this.#receive(text);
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

  /** Opens a stream. A browser's EventSource keeps its first URL, and sends `lastEventId`. */
  connect({ lastEventId }: { lastEventId?: string | undefined } = {}): Stream {
    const path = syncPath(this.#user, lastEventId === undefined ? this.resume : 'stale');
    return new Stream(`${this.#running.url}${path}`, lastEventId, (text) => this.#receive(text));
  }

  #receive(text: string): void {
    const page = JSON.parse(text) as { rows: never[]; resume: string; reset: boolean };
    expect(page).to.have.all.keys('rows', 'resume', 'more', 'reset');
    if (page.reset) this.messages.clear();
    for (const { id, body } of page.rows.map(this.#running.routes.rowOf)) {
      this.arrivals.push(id);
      if (body === undefined) this.messages.delete(id);
      else this.messages.set(id, body);
    }
    this.resume = page.resume;
    this.receivedAtMs = performance.now();
    this.resetCount += Number(page.reset);
  }
}

/** Server-sent events on one connection. */
export class Stream {
  response: IncomingMessage | undefined;
  lastEventId: string | undefined;
  /** The names of the events so far. */
  readonly events: string[] = [];
  /** The text without the pages. */
  text = '';
  hasEnded = false;
  readonly close: () => void;

  constructor(url: string, lastEventId: string | undefined, onPage: (text: string) => void) {
    const headers = { accept: 'text/event-stream', ...(lastEventId && { 'last-event-id': lastEventId }) };
    const end = (): void => void (this.hasEnded = true);
    const sent = get(url, { agent: false, headers }, (response) => {
      this.response = response;
      let fields: Record<string, string> = {};
      const onLine = (line: string): void => {
        const [, name = '', value = ''] = /^(\w*): ?(.*)/s.exec(line) ?? [];
        if (name !== 'data' || 'event' in fields) this.text += `${line}\n`;
        if (line !== '') return void (fields[name] = value);
        const { event = 'message', id, data } = fields;
        fields = {};
        this.lastEventId = id ?? this.lastEventId;
        if (data !== undefined) this.events.push(event);
        if (data !== undefined && event === 'message') onPage(data);
      };
      createInterface({ input: response }).on('line', onLine).on('error', end).on('close', end);
    });
    sent.on('error', end);
    this.close = () => sent.destroy();
  }

  get status(): number | undefined {
    return this.response?.statusCode;
  }
}

/** Reconnects like an EventSource until the signal is aborted. */
export async function keepStreaming(device: Device, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    const stream = device.connect({ lastEventId: device.resume });
    do await pause(100);
    while (!stream.hasEnded && !signal.aborted);
    stream.close();
    expect(stream.status ?? 200, 'an EventSource gives up after another status').to.equal(200);
  }
}
