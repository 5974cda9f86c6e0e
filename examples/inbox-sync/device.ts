import type { Page } from './inbox.ts';
import type { Message } from './database.ts';

/** One device of a user, in Node or in a browser tab. It needs only its own `resume` for the next sync. */
export class Device {
  readonly name: string;
  /** By id, because a message comes again after a resend or a change, and while it is above the cursor. */
  readonly #messages = new Map<string, Message>();
  #cursor = 0n;
  #resume = '0';

  constructor(name: string) {
    this.name = name;
  }

  /** The conversation, in the same order on all devices of the user. */
  get messages(): readonly Message[] {
    return this.#ofType('text').sort((one, other) => Number(one.place - other.place));
  }

  /** Count these. Numbers have gaps, so the difference of two is no count. */
  get unread(): readonly Message[] {
    const readIds = new Set(this.#ofType('receipt').flatMap(({ text }) => text.split(',')));
    return this.messages.filter(({ id }) => !readIds.has(id));
  }

  get cursor(): bigint {
    return this.#cursor;
  }

  get resume(): string {
    return this.#resume;
  }

  /** What the device must save, in one step. receive() restores it. */
  get state(): Page {
    return { messages: [...this.#messages.values()], cursor: this.#cursor, resume: this.#resume };
  }

  /** Also finds a deleted message. */
  find(id: string): Message | undefined {
    return this.#messages.get(id);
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

  receive({ messages, cursor, resume }: Page): void {
    // Replace even if `seq` is the same: the later of two concurrent edits may have had the lower number.
    for (const message of messages) this.#messages.set(message.id, message);
    this.#cursor = cursor;
    this.#resume = resume;
  }

  /** Forgets the messages as well as the cursor, because the server may have no tombstones for them. */
  reset(): void {
    this.#messages.clear();
    this.#cursor = 0n;
    this.#resume = '0';
  }

  #ofType(wanted: Message['type']): Message[] {
    return [...this.#messages.values()].filter(({ type }) => type === wanted);
  }

  async #get(url: string, signal: AbortSignal): Promise<Response> {
    const response = await fetch(`${url}?after=${this.#resume}`, { signal });
    // The cursor is above the counter, so it is not from this inbox. The next attempt syncs everything.
    if (response.status === 410) this.reset();
    if (!response.ok) throw new Error(`${url} answered ${response.status}: ${await response.text()}`);
    return response;
  }
}

/** Numbers travel as strings, because a JSON number loses digits above 2^53. */
export function toJson(body: object): string {
  return JSON.stringify(body, (_, value: unknown) => (typeof value === 'bigint' ? String(value) : value));
}

export function parsePage(json: string): Page {
  return JSON.parse(json, (name, value: string) =>
    ['seq', 'place', 'cursor'].includes(name) ? BigInt(value) : value,
  ) as Page;
}
