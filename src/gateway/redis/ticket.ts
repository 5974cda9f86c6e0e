import { invalid, show } from '../../base/errors.ts';
import type { Target } from '../../client/routing/table.ts';
import { parseSeq, parseUid } from '../../model/ids.ts';
import { checkKeyBytes, KEY_BYTES_MAX, writeText } from '../../model/keys.ts';
import { BATCH_ITEMS_MAX } from '../../model/operation.ts';

const ID = /^[\w-]{1,128}$/;
/** A writer begins an id with this if the commands of its reservation need no order among its other commands. */
const UNORDERED_PREFIX = 'unordered-';
const HEAD = /^([\w-]{1,128})\.(\d{1,10})(?=:)/;
/** The longest key has 683 characters in base64url. */
const COUNTER = /:(\d{1,19})\.(?:u(\d{1,20})|k([\w-]{1,683}))/y;
/** All tickets convert their keys in this buffer, which is cheaper than allocating one for each. */
const keyBytes = Buffer.alloc(KEY_BYTES_MAX);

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
    text += typeof target === 'string' ? `:${seq}.k${encodeKey(target)}` : `:${seq}.u${target}`;
  return text;
}

/** Throws INVALID_ARGUMENT unless formatTicket() could have returned the text. */
export function parseTicket(text: string): Ticket {
  const head = HEAD.exec(text);
  if (head === null) throw notATicket(text);
  const seqs = new Map<Target, bigint>();
  COUNTER.lastIndex = head[0].length;
  for (let count = 0; COUNTER.lastIndex < text.length; count++) {
    const counter = COUNTER.exec(text);
    if (counter === null || count === BATCH_ITEMS_MAX) throw notATicket(text);
    const uid = counter[2];
    seqs.set(
      uid === undefined ? decodeKey(counter[3] as string) : parseUid(uid),
      parseSeq(BigInt(counter[1] as string)),
    );
  }
  return { id: head[1] as string, lastsMs: Number(head[2]), seqs };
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

function encodeKey(key: string): string {
  return keyBytes.toString('base64url', 0, writeText(key, keyBytes, 0));
}

function decodeKey(encoded: string): string {
  const sizeBytes = keyBytes.write(encoded, 'base64url');
  checkKeyBytes(keyBytes, 0, sizeBytes);
  return keyBytes.toString('utf8', 0, sizeBytes);
}

function notATicket(text: string): Error {
  return invalid(`a ticket must be the first item of a reply to SEQ.RESERVE, got ${show(text)}`);
}
