// The text of the protocol in docs/sync-protocol.md.
import { crc32 } from 'node:zlib';
import { invalid, SeqError } from '../../base/errors.ts';
import type { Access } from './options.ts';

const WAIT_DEFAULT_S = 20;
const WAIT_MAX_S = 60;
const RESUME_LENGTH_MAX = 8_192;
/** How long a stream stays quiet. Proxies commonly close a connection after 30 or 60 s. */
const HEARTBEAT_S = 15;

export const STREAM_OPENING = 'retry: 1000\n\n';
export const PING_EVENT = 'event: ping\ndata: {}\n\n';

/** What the endpoint reads of a request. */
export interface SyncRequest {
  readonly method: string | undefined;
  readonly url: string;
  readonly accept: string;
  readonly lastEventId: string;
}

/** What a device asks for. */
export interface DeviceQuery {
  readonly resume: string;
  readonly waitMs: number;
  readonly startsAtPresent: boolean;
  readonly isStream: boolean;
}

/** A page for a device, before it becomes text. */
export interface DevicePage {
  readonly rows: readonly unknown[];
  readonly resume: string;
  readonly more: boolean;
  readonly reset: boolean;
}

/** Returns the query, or the rule that it breaks. */
export function parseQuery({ url, accept, lastEventId }: SyncRequest): DeviceQuery | string {
  const query = new URLSearchParams(/\?(.*)/.exec(url)?.[1]);
  // An EventSource reconnects to its first URL, so the header is newer.
  const resume = lastEventId || (query.get('resume') ?? '');
  const wait = query.get('wait') ?? String(WAIT_DEFAULT_S);
  const start = query.get('start');
  if (resume.length > RESUME_LENGTH_MAX) return `resume must have at most ${RESUME_LENGTH_MAX} characters`;
  if (!/^\d{1,2}$/.test(wait) || Number(wait) > WAIT_MAX_S) return `wait must be 0 to ${WAIT_MAX_S} whole seconds`;
  if (start !== null && start !== 'present') return 'start must be present, or be left out';
  const isStream = accept.includes('text/event-stream');
  return { resume, waitMs: (isStream ? HEARTBEAT_S : Number(wait)) * 1_000, startsAtPresent: start !== null, isStream };
}

/** Returns the end of a `resume`, which binds it to a user, an id and a version. */
export function suffixOf({ user, id, version = '' }: Access<unknown>): string {
  const idBytes = ArrayBuffer.isView(id) ? (id as Uint8Array) : String(id);
  const checksum = crc32(`\0${version}`, crc32(idBytes, crc32(`${user}\0`)));
  return `~u${checksum.toString(16).padStart(8, '0')}`;
}

/** Throws INVALID_ARGUMENT for a row that JSON cannot hold. */
export function jsonOf(page: DevicePage): string {
  const wrong = page.rows.findIndex((row) => row === undefined || row instanceof Promise);
  if (wrong >= 0)
    throw invalid(`toJson must return a value at once, got ${page.rows[wrong] ? 'a promise' : 'undefined'}`);
  return JSON.stringify(page, (_, value: unknown) => (typeof value === 'bigint' ? String(value) : value));
}

export function pageEventOf(resume: string, json: string): string {
  return `id: ${resume}\ndata: ${json}\n\n`;
}

export function failureEventOf(status: number): string {
  return `event: failure\ndata: {"status":${status}}\n\n`;
}

/** 500 is a mistake of the application, and 503 may pass by itself. */
export function statusOf(error: unknown): number {
  return SeqError.is(error, 'INVALID_ARGUMENT') || (SeqError.is(error) && error.argument === 'id') ? 500 : 503;
}
