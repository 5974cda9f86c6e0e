import { invalid, show } from '../../base/errors.ts';
import type { Target } from '../../client/routing/table.ts';
import { parseSeq, parseUid } from '../../model/ids.ts';
import { BATCH_ITEMS_MAX } from '../../model/operation.ts';
import { keyOf } from './arguments.ts';

const ID = /^[\w-]{1,128}$/;
/** A writer begins an id with this if the commands of its reservation need no order among its other commands. */
const UNORDERED_PREFIX = 'unordered-';
const HEAD = /^([\w-]{1,128})\.(\d{1,10})$/;
const COUNTER = /^(\d{1,19})\.(?:u(\d{1,20})|k([\w-]+))$/;

/** Everything that is needed to end the reservations of one SEQ.RESERVE. The writer keeps it, so gateways need not. */
export interface Ticket {
  readonly id: string;
  /** The least time that the writer has for any of its records. */
  readonly lastsMs: number;
  readonly seqs: ReadonlyMap<Target, bigint>;
}

/** Returns `ID.LASTS:SEQ.uUID:SEQ.kKEY`, with keys in base64url, so that it passes through any client and any shell. */
export function formatTicket({ id, lastsMs, seqs }: Ticket): string {
  let text = `${id}.${Math.floor(lastsMs)}`;
  for (const [target, seq] of seqs)
    text += typeof target === 'string' ? `:${seq}.k${Buffer.from(target).toString('base64url')}` : `:${seq}.u${target}`;
  return text;
}

/** Throws INVALID_ARGUMENT unless formatTicket() could have returned the text. */
export function parseTicket(text: string): Ticket {
  const [head = '', ...counters] = text.split(':', BATCH_ITEMS_MAX + 2);
  const [, id, lastsMs] = HEAD.exec(head) ?? [];
  if (id === undefined || counters.length === 0 || counters.length > BATCH_ITEMS_MAX) throw notATicket(text);
  const seqs = new Map<Target, bigint>();
  for (const counter of counters) {
    const [, seq, uid, key = ''] = COUNTER.exec(counter) ?? [];
    if (seq === undefined) throw notATicket(text);
    seqs.set(uid === undefined ? keyOf(Buffer.from(key, 'base64url')) : parseUid(uid), parseSeq(BigInt(seq)));
  }
  return { id, lastsMs: Number(lastsMs), seqs };
}

/** Throws INVALID_ARGUMENT unless a ticket can hold the id. */
export function parseId(text: string): string {
  if (ID.test(text)) return text;
  throw invalid(`a reservation's id must have 1 to 128 letters, digits, '_' and '-', got ${show(text)}`);
}

/** Returns the id if it marks its reservation as independent. */
export function ifUnordered(id: string | undefined): string | undefined {
  return id?.startsWith(UNORDERED_PREFIX) === true ? id : undefined;
}

function notATicket(text: string): Error {
  return invalid(`a ticket must be the first item of a reply to SEQ.RESERVE, got ${show(text)}`);
}
