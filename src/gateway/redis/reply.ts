import { bytesOf } from '../../base/byte-text.ts';
import type { ErrorCode, SeqError } from '../../base/errors.ts';

/** An encoded reply, with one character for each byte. The forms below mean the same in RESP2 and RESP3. */
export type Reply = string;

export const OK: Reply = '+OK\r\n';

/** The first word of a refusal. For ERR, phpredis returns `false`, and its caller goes on without a seed or number. */
export const REFUSED = 'REFUSED';

/** Clients choose an exception by the first word of an error, and some retry LOADING and TRYAGAIN by themselves. */
const PREFIXES: { readonly [Code in ErrorCode]?: string } = {
  UNAVAILABLE: 'LOADING',
  TIMEOUT: 'LOADING',
  CLOSED: 'LOADING',
  RESOURCE_EXHAUSTED: 'TRYAGAIN',
  UNAUTHENTICATED: 'NOAUTH',
  PERMISSION_DENIED: 'NOPERM',
};

export function integer(value: number | bigint): Reply {
  return `:${value}\r\n`;
}

/** Encodes text as UTF-8, or a number in decimal. */
export function bulk(value: string | number | bigint): Reply {
  return bulkBytes(typeof value === 'string' ? bytesOf(value) : String(value));
}

/** `bytes` has one character for each byte. */
export function bulkBytes(bytes: string): Reply {
  return `$${bytes.length}\r\n${bytes}\r\n`;
}

export function array(items: readonly Reply[]): Reply {
  let reply = `*${items.length}\r\n`;
  for (const item of items) reply += item;
  return reply;
}

/** Encodes an error as `-PREFIX CODE: message`, followed by its retry time if it has one. */
export function errorReply(error: SeqError, prefix = PREFIXES[error.code] ?? REFUSED): Reply {
  return errorLine(`${prefix} ${error.code}: ${errorText(error)}`);
}

export function errorText({ message, retryAfterMs }: SeqError): string {
  return retryAfterMs === undefined ? message : `${message} (retry in ${Math.ceil(retryAfterMs)} ms)`;
}

/** A line break would end the error early, and the client would take the rest for the next reply. */
export function errorLine(text: string): Reply {
  return `-${bytesOf(text.replaceAll(/[\r\n]/g, ' '))}\r\n`;
}
