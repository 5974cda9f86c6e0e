import type { Counter, SeqClient } from '../../src/client/client.ts';
import type { KeySlots } from '../../src/model/keys.ts';
import { SeededRandom } from '../harness/seeded-random.ts';
import type { SimOptions } from './options.ts';

/** A uid or a key. */
export type CounterId = bigint | string;

/**
 * Edge cases: a key that looks like a uid, a key and its prefix, both Unicode forms of one letter, and a key of the
 * maximum length.
 */
export const KEYS = ['0', 'inbox/ada', 'inbox/ad', '\u00e9', 'e\u0301', '\u{1f511}'.repeat(128)] as const;

export function counterAt(client: SeqClient, id: CounterId): Counter {
  return typeof id === 'string' ? client.key(id) : client.uid(id);
}

/** The field that names the counter in an operation of a history. */
export function counterField(id: CounterId): { readonly uid: bigint } | { readonly key: string } {
  return typeof id === 'string' ? { key: id } : { uid: id };
}

export function showCounter(id: CounterId): string {
  return typeof id === 'string' ? `key ${JSON.stringify(id)}` : `uid ${id}`;
}

/** Returns the key slots that the run's cluster has from the start or gets later. */
export function keySlotsOf({ keys, seed }: SimOptions): KeySlots | undefined {
  if (keys === undefined) return undefined;
  const { slotCount, slotsPerSection } = keys;
  return { slotCount, slotsPerSection, secret: Uint8Array.from(Buffer.from(new SeededRandom(seed).id128(), 'hex')) };
}
