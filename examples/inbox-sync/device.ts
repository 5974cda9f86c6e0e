import { Copy, type SavedCopy } from 'seqsvr/device';
import type { Message } from './database.ts';

/** A message as it arrives. Its numbers are strings, because a JSON number loses digits above 2^53. */
export type Received = Omit<Message, 'seq' | 'place'> & Readonly<Record<'seq' | 'place', string>>;

/** What one device of a user shows, in Node or in a browser tab. follow() keeps its copy up to date. */
export class Device {
  readonly name: string;
  readonly copy: Copy<Received>;

  constructor(name: string, saved?: SavedCopy<Received>) {
    this.name = name;
    this.copy = new Copy({ saved, isDeleted: ({ type }) => type === 'tombstone' });
  }

  /** The conversation, in the same order on all devices of the user. */
  get messages(): readonly Received[] {
    return this.#ofType('text').sort((one, other) => Number(BigInt(one.place) - BigInt(other.place)));
  }

  /** Count these. Numbers have gaps, so the difference of two is no count. */
  get unread(): readonly Received[] {
    const readIds = new Set(this.#ofType('receipt').flatMap(({ text }) => text.split(',')));
    return this.messages.filter(({ id }) => !readIds.has(id));
  }

  /** The device has every message up to this number, with which a `resume` begins. */
  get cursor(): bigint {
    return BigInt(/^r(\d+)/.exec(this.copy.resume ?? '')?.[1] ?? 0);
  }

  #ofType(wanted: Message['type']): Received[] {
    return this.copy.rows.filter(({ type }) => type === wanted);
  }
}
