import type { Page } from './inbox.js';
import type { Message } from './store.js';

/** One device of a user. Each device has a cursor of its own, which is all that it needs for the next sync. */
export class Device {
  readonly name: string;
  /** By id, because a message comes again after a resend, and while it is above the cursor. */
  readonly #messages = new Map<string, Message>();
  readonly #readIds = new Set<string>();
  #cursor = 0n;

  constructor(name: string) {
    this.name = name;
  }

  /** The conversation, in the same order on all devices of the user. */
  get messages(): readonly Message[] {
    return [...this.#messages.values()].sort((one, other) => Number(one.place - other.place));
  }

  /** Count these. Numbers have gaps, so the difference of two is no count. */
  get unread(): readonly Message[] {
    return this.messages.filter(({ id }) => !this.#readIds.has(id));
  }

  get cursor(): bigint {
    return this.#cursor;
  }

  /** Fetches one page by a long poll. */
  async sync(inboxUrl: string, signal: AbortSignal): Promise<void> {
    const response = await this.#get(`${inboxUrl}/messages`, signal);
    this.receive(parsePage(await response.text()));
  }

  /** Receives pages as server-sent events until the connection ends. */
  async listen(inboxUrl: string, signal: AbortSignal): Promise<void> {
    const { body } = await this.#get(`${inboxUrl}/events`, signal);
    let partial = '';
    for await (const text of body?.pipeThrough(new TextDecoderStream()) ?? []) {
      const events = (partial + text).split('\n\n');
      partial = events.pop() ?? '';
      for (const event of events) this.receive(parsePage(event.slice('data: '.length)));
    }
  }

  receive({ messages, cursor }: Page): void {
    for (const message of messages) {
      if (message.type === 'text') this.#messages.set(message.id, message);
      else for (const id of message.text.split(',')) this.#readIds.add(id);
    }
    this.#cursor = cursor;
  }

  async #get(url: string, signal: AbortSignal): Promise<Response> {
    const response = await fetch(`${url}?after=${this.#cursor}`, { signal });
    // The cursor is above the counter, so it is not from this inbox. The next attempt syncs everything.
    if (response.status === 410) this.#cursor = 0n;
    if (!response.ok) throw new Error(`${url} answered ${response.status}: ${await response.text()}`);
    return response;
  }
}

function parsePage(json: string): Page {
  return JSON.parse(json, (name, value: string) =>
    ['seq', 'place', 'cursor'].includes(name) ? BigInt(value) : value,
  ) as Page;
}
