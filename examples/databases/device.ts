// This code runs on a device that syncs a log of changes from log.ts.
import type { Change } from './log.ts';

/** A deletion beats every edit, an edit with a higher number beats one with a lower, and any edit beats the send. */
const rankOf = ({ kind, seq }: Change) => ({ send: 0n, edit: BigInt(seq), delete: 2n ** 63n })[kind];

/**
 * Keeps the change with the highest rank for each message. Keeping the last change would be wrong: a repeated or late
 * send can have a higher number than the message's deletion, and would restore the message. For the same reason,
 * deletions stay in the map, so hide them when you show the messages.
 */
export function applyOnDevice(messages: Map<string, Change>, rows: Change[]): void {
  for (const row of rows) {
    const known = messages.get(row.id);
    if (known === undefined || rankOf(row) > rankOf(known)) messages.set(row.id, row);
  }
}
