import type { Page } from './inbox.js';
import type { Message } from './store.js';

/** One device of a user. All that it needs for the next sync is its cursor. */
export class Device {
  readonly name: string;
  /** By id, in order of arrival. */
  readonly #messages = new Map<string, Message>();
  #cursor = 0n;

  constructor(name: string) {
    this.name = name;
  }

  get messages(): readonly Message[] {
    return [...this.#messages.values()];
  }

  get cursor(): bigint {
    return this.#cursor;
  }

  /** Fetches one page by a long poll. */
  async sync(inboxUrl: string, signal: AbortSignal): Promise<void> {
    const response = await request(`${inboxUrl}/messages?after=${this.#cursor}`, { signal });
    this.receive(parsePage(await response.text()));
  }

  /** Receives pages as server-sent events until the connection ends. */
  async listen(inboxUrl: string, signal: AbortSignal): Promise<void> {
    const { body } = await request(`${inboxUrl}/events?after=${this.#cursor}`, { signal });
    let partial = '';
    for await (const text of body?.pipeThrough(new TextDecoderStream()) ?? []) {
      const events = (partial + text).split('\n\n');
      partial = events.pop() ?? '';
      for (const event of events) this.receive(parsePage(event.slice('data: '.length)));
    }
  }

  receive({ messages, cursor }: Page): void {
    for (const message of messages) {
      // A message that was sent again or stored late returns under a higher number, and moves to its new place.
      this.#messages.delete(message.id);
      this.#messages.set(message.id, message);
    }
    this.#cursor = cursor;
  }
}

/** Returns what is wrong with a device that should hold each of the `sent` messages, in the order of their numbers. */
export function findProblems({ name, messages }: Device, sent: readonly Message[]): string[] {
  const problems: string[] = [];
  const held = new Map(messages.map((message) => [message.id, message]));
  for (const { id, seq, text } of sent) {
    if (held.get(id)?.seq !== seq || held.get(id)?.text !== text) problems.push(`${name} misses number ${seq}, '${text}'`);
  }
  for (const [index, { seq }] of messages.entries()) {
    const before = messages[index - 1];
    if (before !== undefined && seq <= before.seq) problems.push(`${name} holds ${seq} after ${before.seq}`);
  }
  return problems;
}

/** A fetch that rejects unless the status is 2xx. */
export async function request(url: string, init: RequestInit): Promise<Response> {
  const response = await fetch(url, init);
  if (!response.ok) throw new Error(`${url} answered ${response.status}: ${await response.text()}`);
  return response;
}

function parsePage(json: string): Page {
  return JSON.parse(json, (name, value: string) => (name === 'seq' || name === 'cursor' ? BigInt(value) : value)) as Page;
}
