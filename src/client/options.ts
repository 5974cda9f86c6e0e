import type { CancelSignal } from '../base/cancellation.ts';
import { type Clock, systemClock } from '../base/clock.ts';
import { invalid, messageOf, show } from '../base/errors.ts';
import { type Random, systemRandom } from '../base/random.ts';
import type { Span } from '../base/tracing.ts';
import { ENDPOINTS_MAX, splitAddress } from '../model/address.ts';
import { parseFloor, parseSeq, parseUid, SEQ_MAX, type Uid } from '../model/ids.ts';
import { parseKey } from '../model/keys.ts';
import { BATCH_ITEMS_MAX, RESERVATION_ID_BYTES_MAX } from '../model/operation.ts';
import { TlsIdentity } from '../rpc/auth/tls.ts';
import { type Dialer, grpcDialer } from '../rpc/client/channel-pool.ts';
import type { WatchCountersRequest } from '../rpc/gen/seqsvr/v1/seq.ts';
import type { CallerEnd } from '../rpc/local-stream.ts';
import type { Transport } from '../rpc/transport.ts';
import type { Scope } from './writing/scope.ts';

/** How often and how soon a call is retried within its timeout. Times are in ms. */
export interface RetryOptions {
  /** Maximum attempts per call, including the first and excluding redirects; in [1, 1000]. Default 32. */
  readonly maxAttempts?: number;
  /** Upper bound of the first backoff, in [1, 60000]. It doubles with each retry (full jitter). Default 10. */
  readonly baseMs?: number;
  /** Upper bound of any backoff, in [baseMs, 60000]. Default 500. */
  readonly maxMs?: number;
}

/** Certificates and the private key, as PEM text. */
export interface ClientTls {
  /** The CA certificates used to verify servers. */
  readonly ca: string;
  /** The client's certificate chain; requires `key`. Its URI, `seqsvr://ROLE/NAME`, identifies the caller. */
  readonly cert?: string;
  readonly key?: string;
}

/** The options that an application's client shares with that of a gateway. */
export interface ClientCoreOptions {
  /** The addresses (`host:port`) of 1 to 64 AllocSvrs and StoreSvrs, or of gateways. One reachable node is enough. */
  readonly endpoints: readonly string[];
  /**
   * The expected cluster id: 32 hex digits, as shown by `seqctl cluster info`. Nodes of other clusters are treated as
   * unreachable. Default: the cluster of the endpoints. If they belong to several, it needs a majority of them.
   */
  readonly cluster?: string;
  /** The timeout of a whole call, including routing, backoff and retries; in [1, 600000]. Default 5000. */
  readonly timeoutMs?: number;
  readonly retry?: RetryOptions;
  /**
   * Makes a quorum of StoreSvrs confirm ownership after each request arrives, so that ordering does not depend on
   * clocks. Costs a round trip from the AllocSvr to the StoreSvrs, which concurrent calls share. Default false.
   */
  readonly strict?: boolean;
  /** Certificates as PEM text. Default: plaintext connections. */
  readonly tls?: ClientTls;
  /** A bearer token that identifies the caller instead of a client certificate. Requires `tls`. */
  readonly token?: string;
  /**
   * How many uids, sampled by hash, are checked for out-of-order numbers (event `monotonicityViolation`); in [0,
   * 65536]. Each takes about 300 bytes, and 0 disables the check. Default 256.
   */
  readonly auditedUids?: number;
  /**
   * Lets writes and feeds use a key that contains a UUID with capital letters. A database takes both spellings for one
   * id, but as keys they are two counters, so set it only if each such key is ALWAYS spelled the same. Default false.
   */
  readonly allowCapitalUuids?: boolean;
  /**
   * Called once if the endpoints fail for half a second before the client has ever reached the cluster. Calls
   * keep trying meanwhile. Also called once a minute while a server has no room for a watch, or a watch reaches only
   * other clusters. A write that outlives its scope, a late record, a held mark and a long wait for a feed's slot each
   * give at most one warning a minute.
   * Default: process.emitWarning(), or nothing if `wire` is set.
   */
  readonly onWarning?: (message: string) => void;
  /** For tests. Default: the system clock. */
  readonly clock?: Clock;
  /** For tests. Default: Math.random. */
  readonly random?: Random;
  /** For tests. Default: gRPC. */
  readonly wire?: Transport;
}

/** The options of every call. */
export interface CallOptions {
  /** Ends the call with ABORTED; `cause` is the signal's reason. */
  readonly signal?: AbortSignal;
  /** Replaces the client's `timeoutMs` for this call. */
  readonly timeoutMs?: number;
  /** Replaces the client's `strict` for this call. */
  readonly strict?: boolean;
}

/** The options of advance(). */
export interface AdvanceOptions extends CallOptions {
  /**
   * On whose behalf you ask. The audit line of a large advance shows its first 200 characters beside your own identity.
   */
  readonly requestedBy?: string | undefined;
}

/** The options of a call for one counter. */
export interface UidCallOptions extends CallOptions {
  /**
   * The highest number that the caller has seen for the uid, for example in its database. The call either returns a
   * larger number (for `current`, at least this one) or fails. Numbers that this client remembers always apply too.
   */
  readonly floor?: bigint;
}

/** Selects the scope around a write or a nested scope. Default: the scope whose function started the calling code. */
export interface ScopeOptions {
  /** Replaces the inherited scope, which may be missing or wrong in the callback of a pool, a queue or a batch. */
  readonly scope?: Scope | undefined;
  /** True if the work commits by itself, so that it belongs to no scope around it. Excludes `scope`. */
  readonly independent?: boolean | undefined;
}

/** The options of SeqClient.transaction(). */
export interface TransactionOptions extends ScopeOptions {
  /**
   * Declares that `work` has no effect outside its transaction. The outermost transaction then runs up to five times,
   * while it is certainly rolled back by Expired, a serialization failure, a deadlock or the mark. Default false.
   */
  readonly repeatable?: boolean | undefined;
  /** Declares that every table with numbers that `work` writes has the mark, so no commit is late. Default false. */
  readonly hasMark?: boolean | undefined;
}

/** What the options of Counter.write() and SeqClient.writeMany() share. */
export interface SaveOptions extends ScopeOptions {
  /**
   * Declares that `save` is safe to run again, as an upsert by the record's own id is. A record that was committed
   * late is then stored again under a higher number, and the write fails only after five late rounds. Default false.
   */
  readonly repeatable?: boolean | undefined;
}

/** The options of Counter.write(). */
export interface WriteOptions extends UidCallOptions, SaveOptions {}

/** The options of SeqClient.writeMany(). */
export interface WriteManyOptions extends CallOptions, SaveOptions {}

/** A cursor as databases return it: a bigint, a safe integer or a decimal string, in [0, 2^63-1]. */
export type SeqLike = bigint | number | string;

/** The options of Counter.reserve(). */
export interface ReserveOptions extends UidCallOptions {
  /** Names the reservation: 1 to 128 bytes that no other write uses. Default: a new unique id. */
  readonly id?: string | undefined;
}

/** The options of Counter.settle(). */
export interface SettleOptions extends CallOptions {
  /**
   * The number that reserve() returned. If the owner has reserved another, that stays open and the outcome is
   * `unknown`.
   */
  readonly seq?: bigint | undefined;
  /**
   * True if no record was or will be stored under the id. NEVER cancel an id that another attempt may still be using.
   */
  readonly cancel?: boolean | undefined;
}

/** The options of Counter.stable(). */
export interface StableOptions extends CallOptions {
  /** The reader's cursor: a stable number that this reader got earlier, or 0. NEVER the highest number it has read. */
  readonly after: SeqLike;
  /** How long to wait for a stable number above `after`, in [0, 600000]. It does not count towards `timeoutMs`. */
  readonly waitMs?: number | undefined;
}

/** The options of Counter.stability(). */
export interface StabilityOptions extends Partial<StableOptions> {
  /**
   * The `token` of an earlier answer. The wait then also ends when a record above the cursor may have been committed.
   */
  readonly token?: bigint | undefined;
}

/** The options of Counter.follow(). */
export interface FollowOptions {
  /** If true, a range has `showUpTo`, and also comes when a record above the stable number may have been committed. */
  readonly early?: boolean | undefined;
  /** Ends the iteration without an error. */
  readonly signal?: AbortSignal | undefined;
}

/** ClientCoreOptions after validation, with defaults filled in. */
export interface ClientConfig {
  readonly endpoints: readonly string[];
  /** `undefined` lets the endpoints decide. */
  readonly cluster: string | undefined;
  readonly timeoutMs: number;
  readonly retry: Required<RetryOptions>;
  readonly strict: boolean;
  readonly auditedUids: number;
  readonly allowCapitalUuids: boolean;
  readonly onWarning: ((message: string) => void) | undefined;
  readonly clock: Clock;
  readonly random: Random;
  readonly wire: Dialer;
  /** The client's certificate and trusted CAs; `undefined` without TLS. */
  readonly identity: TlsIdentity | undefined;
  /**
   * Set for a gateway, whose client serves strangers. The gateway limits each of them, so the client limits none, and
   * it does not keep retrying a floor that a quorum has confirmed as too high.
   */
  readonly isShared?: boolean;
  readonly watchLocally?: LocalWatchOpener | undefined;
}

/** Opens a Watch stream without gRPC, or returns `undefined` unless the AllocSvr at `address` is in this process. */
export type LocalWatchOpener = (address: string) => CallerEnd<WatchCountersRequest> | undefined;

/** The conditions of a call or of one of its attempts: UidCallOptions after validation, with defaults filled in. */
export interface CallTerms {
  readonly timeoutMs: number;
  readonly signal: CancelSignal | undefined;
  readonly strict: boolean;
  /** `undefined` if the caller passed none. */
  readonly floor: bigint | undefined;
  /** For the audit line of an advance. */
  readonly requestedBy?: string | undefined;
  /** The span of a traced attempt. */
  readonly span?: Span | undefined;
  readonly onWait?: WaitListener | undefined;
}

/**
 * Called when a call begins to wait for an unavailable owner, so that a gateway can give the call's room to others. The
 * function that it returns is called before the call ends.
 */
export type WaitListener = () => (() => void) | undefined;

/** A validated uid or key. A uid may stay a safe integer, because creating a bigint costs a tenth of a call. */
export type LooseTarget = Uid | number | string;

/** The maximum number of calls in flight per client. Further calls are rejected. */
export const CALLS_IN_FLIGHT_MAX = 40_000;
/** The maximum number of calls in flight per set, so that an unavailable set leaves capacity for the others. */
export const SET_CALLS_IN_FLIGHT_MAX = 20_000;
/** The maximum number of calls per set that wait for an unavailable owner. They count towards neither limit above. */
export const SET_CALLS_WAITING_MAX = 20_000;
/** The maximum number of uids in one `nextMany`. */
export const NEXT_MANY_UIDS_MAX = 1_000_000;

/** A decimal string of at most 15 digits converts to a `number` exactly. */
const SAFE_DIGITS = /^\d{1,15}$/;
export const TIMEOUT_MAX_MS = 600_000;
const AUDITED_UIDS_DEFAULT = 256;
export const AUDITED_UIDS_MAX = 65_536;
const CLIENT_KEYS: ReadonlySet<string> = new Set([
  'endpoints',
  'cluster',
  'timeoutMs',
  'retry',
  'strict',
  'auditedUids',
  'allowCapitalUuids',
  'tls',
  'token',
  'onWarning',
  'isVisible',
  'clock',
  'random',
  'wire',
]);
const TLS_KEYS: ReadonlySet<string> = new Set(['ca', 'cert', 'key']);
const RETRY_KEYS: ReadonlySet<string> = new Set(['maxAttempts', 'baseMs', 'maxMs']);
const CALL_KEYS: ReadonlySet<string> = new Set(['signal', 'timeoutMs', 'strict']);
const UID_CALL_KEYS: ReadonlySet<string> = new Set(['floor', ...CALL_KEYS]);
const SCOPE_KEYS: ReadonlySet<string> = new Set(['scope', 'independent']);
const TRANSACTION_KEYS: ReadonlySet<string> = new Set([...SCOPE_KEYS, 'repeatable', 'hasMark']);
const RESERVE_KEYS: ReadonlySet<string> = new Set(['id', ...UID_CALL_KEYS]);
const SETTLE_KEYS: ReadonlySet<string> = new Set(['seq', 'cancel', ...CALL_KEYS]);
const STABLE_KEYS: ReadonlySet<string> = new Set(['after', 'waitMs', ...CALL_KEYS]);
const STABILITY_KEYS: ReadonlySet<string> = new Set(['token', ...STABLE_KEYS]);
const WAIT_KEYS: ReadonlySet<string> = new Set(['waitMs', ...CALL_KEYS]);
const QUERY_KEYS: ReadonlySet<string> = new Set(['counter', 'after', 'token']);
const FOLLOW_KEYS: ReadonlySet<string> = new Set(['early', 'signal']);
const WATCH_KEYS: ReadonlySet<string> = new Set(['onError', 'onCursorAhead', ...FOLLOW_KEYS]);

/** Validates the options and fills in defaults. Throws INVALID_ARGUMENT with the offending value and the rule. */
export function parseClientOptions(options: ClientCoreOptions): ClientConfig {
  checkObject(options, 'options', CLIENT_KEYS);
  return {
    endpoints: parseEndpoints(options.endpoints),
    cluster: parseCluster(options.cluster),
    timeoutMs: parseInteger(options.timeoutMs ?? 5_000, { what: 'timeoutMs', min: 1, max: TIMEOUT_MAX_MS }),
    retry: parseRetry(options.retry ?? {}),
    strict: parseBoolean(options.strict ?? false, 'strict'),
    auditedUids: parseInteger(options.auditedUids ?? AUDITED_UIDS_DEFAULT, {
      what: 'auditedUids',
      min: 0,
      max: AUDITED_UIDS_MAX,
    }),
    allowCapitalUuids: parseBoolean(options.allowCapitalUuids ?? false, 'allowCapitalUuids'),
    onWarning: parseOnWarning(options),
    clock: options.clock ?? systemClock,
    random: options.random ?? systemRandom,
    ...(options.wire === undefined ? parseTransport(options) : { wire: options.wire, identity: undefined }),
  };
}

/** Throws INVALID_ARGUMENT unless the options are as documented. */
export function parseCallOptions(
  options: UidCallOptions,
  defaults: Pick<CallTerms, 'timeoutMs' | 'strict'>,
  keys = CALL_KEYS,
): CallTerms {
  checkObject(options, 'call options', keys);
  const { signal, timeoutMs, strict, floor } = options;
  checkSignal(signal);
  if (floor !== undefined && (typeof floor !== 'bigint' || floor < 0n))
    throw invalid(`floor must be a bigint in [0, ${SEQ_MAX}], got ${show(floor)}`);
  return {
    timeoutMs: parseInteger(timeoutMs ?? defaults.timeoutMs, { what: 'timeoutMs', min: 1, max: TIMEOUT_MAX_MS }),
    signal,
    strict: parseBoolean(strict ?? defaults.strict, 'strict'),
    floor: floor === undefined ? undefined : parseFloor(floor),
  };
}

/** Separates `requestedBy` from the options that every call has. Throws INVALID_ARGUMENT unless it is text. */
export function splitAdvanceOptions(
  options: AdvanceOptions | undefined,
): [requestedBy: string | undefined, others: CallOptions | undefined] {
  if (typeof options !== 'object' || options === null || !('requestedBy' in options)) return [undefined, options];
  const { requestedBy, ...others } = options;
  if (requestedBy !== undefined && typeof requestedBy !== 'string')
    throw invalid(`requestedBy must be a string, got ${show(requestedBy)}`);
  return [requestedBy, others];
}

/** Returns `undefined` for the inherited scope. Throws INVALID_ARGUMENT. */
export function parseScopeOptions(options: ScopeOptions): Scope | 'independent' | undefined {
  checkObject(options, 'options of scope', SCOPE_KEYS);
  if (options.scope !== undefined && typeof options.scope !== 'object')
    throw invalid(`scope must be an object, got ${show(options.scope)}`);
  if (!parseBoolean(options.independent ?? false, 'independent')) return options.scope;
  if (options.scope !== undefined) throw invalid('scope and independent must not be given together');
  return 'independent';
}

/** Throws INVALID_ARGUMENT. */
export function parseTransactionOptions(options: TransactionOptions): {
  readonly choice: Scope | 'independent' | undefined;
  readonly isRepeatable: boolean;
  readonly hasMark: boolean;
} {
  checkObject(options, 'options of transaction', TRANSACTION_KEYS);
  const { repeatable = false, hasMark = false, ...others } = options;
  const isRepeatable = parseBoolean(repeatable, 'repeatable');
  return { choice: parseScopeOptions(others), isRepeatable, hasMark: parseBoolean(hasMark, 'hasMark') };
}

/** Separates the SaveOptions from the options that every call has. Throws INVALID_ARGUMENT. */
export function splitWriteOptions(options: WriteOptions | undefined): {
  readonly choice?: Scope | 'independent' | undefined;
  readonly isRepeatable?: boolean;
  readonly others: UidCallOptions | undefined;
} {
  if (typeof options !== 'object' || options === null) return { others: options };
  const { scope, independent, repeatable = false, ...others } = options;
  const isRepeatable = parseBoolean(repeatable, 'repeatable');
  return { choice: parseScopeOptions({ scope, independent }), isRepeatable, others };
}

/** Does what parseCallOptions() does, and also accepts a floor. */
export function parseUidCallOptions(options: UidCallOptions, defaults: CallTerms): CallTerms {
  return parseCallOptions(options, defaults, UID_CALL_KEYS);
}

/** Throws INVALID_ARGUMENT unless the value is a uid. See LooseTarget for the result. */
export function parseLooseUid(value: unknown): Uid | number {
  if (typeof value === 'number' && Number.isSafeInteger(value) && value >= 0) return value;
  return typeof value === 'string' && SAFE_DIGITS.test(value) ? Number(value) : parseUid(value);
}

/** Throws INVALID_ARGUMENT unless `values` is an array of at most NEXT_MANY_UIDS_MAX valid uids. */
export function parseUids(values: readonly unknown[]): (Uid | number)[] {
  if (!Array.isArray(values)) throw invalid(`uids must be an array, got ${show(values)}`);
  if (values.length > NEXT_MANY_UIDS_MAX)
    throw invalid(`nextMany must be given at most ${NEXT_MANY_UIDS_MAX} uids, got ${values.length}`);
  const uids = values.slice();
  for (let index = 0; index < uids.length; index++) uids[index] = parseLooseUid(uids[index]);
  return uids;
}

/** Throws INVALID_ARGUMENT unless `values` is an array of at most NEXT_MANY_UIDS_MAX valid keys. */
export function parseKeys(values: readonly unknown[]): string[] {
  if (!Array.isArray(values)) throw invalid(`keys must be an array, got ${show(values)}`);
  if (values.length > NEXT_MANY_UIDS_MAX)
    throw invalid(`nextManyKeys must be given at most ${NEXT_MANY_UIDS_MAX} keys, got ${values.length}`);
  return Array.from(values, parseKey);
}

/** Separates the id from the other options. Throws INVALID_ARGUMENT. */
export function parseReserveOptions(options: ReserveOptions): {
  readonly id: string | undefined;
  readonly others: UidCallOptions;
} {
  checkObject(options, 'options of reserve', RESERVE_KEYS);
  const { id, ...others } = options;
  return { id: id === undefined ? undefined : parseReservationId(id), others };
}

/** Separates `seq` and `cancel` from the other options. Throws INVALID_ARGUMENT. */
export function parseSettleOptions(options: SettleOptions): {
  readonly seq: bigint | undefined;
  readonly cancel: boolean;
  readonly others: CallOptions;
} {
  checkObject(options, 'options of settle', SETTLE_KEYS);
  const { seq, cancel = false, ...others } = options;
  return { seq: seq === undefined ? undefined : parseSeq(seq), cancel: parseBoolean(cancel, 'cancel'), others };
}

/** Throws INVALID_ARGUMENT unless the id is well-formed text of 1 to 128 bytes. */
export function parseReservationId(id: unknown): string {
  if (
    typeof id !== 'string' ||
    id === '' ||
    Buffer.byteLength(id) > RESERVATION_ID_BYTES_MAX ||
    /\p{Surrogate}/u.test(id)
  )
    throw invalid(
      `a reservation id must be 1 to ${RESERVATION_ID_BYTES_MAX} bytes of well-formed text, got ${show(id)}`,
    );
  return id;
}

/** StableOptions after validation. */
export interface StableQuery {
  readonly after: bigint;
  readonly token: bigint | undefined;
  readonly waitMs: number | undefined;
  readonly others: CallOptions;
}

/** Throws INVALID_ARGUMENT unless the options are as documented. `after` is required unless it has a default. */
export function parseStableOptions(options: StabilityOptions, defaultAfter?: bigint): StableQuery {
  checkObject(options, 'options of stable', defaultAfter === undefined ? STABLE_KEYS : STABILITY_KEYS);
  const { after = defaultAfter, token, waitMs, ...others } = options;
  if (token !== undefined && (typeof token !== 'bigint' || token < 1n))
    throw invalid(`token must be that of an earlier answer, got ${show(token)}`);
  if (waitMs !== undefined) parseInteger(waitMs, { what: 'waitMs', min: 0, max: TIMEOUT_MAX_MS });
  return { after: parseCursor(after), token, waitMs, others };
}

/** Throws INVALID_ARGUMENT unless the arguments of stabilityMany() have the documented shape. */
export function checkStabilityQueries(queries: readonly object[], options: object): void {
  checkObject(options, 'options of stabilityMany', WAIT_KEYS);
  if (!Array.isArray(queries)) throw invalid(`queries must be an array, got ${show(queries)}`);
  if (queries.length < 1 || queries.length > BATCH_ITEMS_MAX)
    throw invalid(`stabilityMany must be given 1 to ${BATCH_ITEMS_MAX} queries, got ${queries.length}`);
  for (const query of queries) checkObject(query, 'a query of stabilityMany', QUERY_KEYS);
}

/** Throws INVALID_ARGUMENT unless the value is a SeqLike. */
export function parseCursor(value: unknown, what = 'after'): bigint {
  const cursor = cursorOf(value);
  if (cursor === undefined)
    throw invalid(`${what} must be a whole number in [0, ${SEQ_MAX}], and 0 for a new reader, got ${show(value)}`);
  return cursor;
}

/** Returns `undefined` unless the value is a SeqLike. */
export function cursorOf(value: unknown): bigint | undefined {
  const isInteger =
    typeof value === 'bigint' ||
    (typeof value === 'number' && Number.isSafeInteger(value)) ||
    (typeof value === 'string' && /^\d{1,19}$/.test(value));
  const cursor = isInteger ? BigInt(value) : -1n;
  return cursor < 0n || cursor > SEQ_MAX ? undefined : cursor;
}

/** Throws INVALID_ARGUMENT unless the options of a follow are as documented. */
export function checkFollowOptions(options: FollowOptions): void {
  checkObject(options, 'options of follow', FOLLOW_KEYS);
  checkSignal(options.signal);
  parseBoolean(options.early ?? false, 'early');
}

/** Throws INVALID_ARGUMENT unless the options of a watch are as documented. */
export function checkWatchOptions(
  options: FollowOptions & { readonly onError?: unknown; readonly onCursorAhead?: unknown },
): void {
  checkObject(options, 'options of watch', WATCH_KEYS);
  checkSignal(options.signal);
  parseBoolean(options.early ?? false, 'early');
  for (const name of ['onError', 'onCursorAhead'] as const)
    if (options[name] !== undefined) checkFunction(options[name], name);
}

/** Throws INVALID_ARGUMENT unless the value is a function. */
export function checkFunction(value: unknown, what: string): void {
  if (typeof value !== 'function') throw invalid(`${what} must be a function, got ${show(value)}`);
  const kind: unknown = Reflect.get(value, Symbol.toStringTag);
  if (kind === 'GeneratorFunction' || kind === 'AsyncGeneratorFunction')
    throw invalid(`${what} must do its work when it is called, got a generator function`);
}

export function checkSignal(signal: unknown): void {
  if (signal === undefined || signal instanceof AbortSignal) return;
  // Under jsdom, Node's own signals are no instances of the global class.
  if (Object.prototype.toString.call(signal) !== '[object AbortSignal]')
    throw invalid(`signal must be an AbortSignal, got ${show(signal)}`);
}

function parseOnWarning({ onWarning, wire }: ClientCoreOptions): ClientConfig['onWarning'] {
  if (onWarning === undefined)
    return wire === undefined ? (message) => process.emitWarning(message, 'SeqsvrWarning') : undefined;
  checkFunction(onWarning, 'onWarning');
  return (message) => {
    try {
      onWarning(message);
    } catch (error) {
      // Warnings come from loops over all readers, which an exception would leave half done.
      process.emitWarning(`${message} (onWarning threw: ${messageOf(error)})`, 'SeqsvrWarning');
    }
  };
}

function parseCluster(cluster: unknown): string | undefined {
  if (cluster === undefined) return undefined;
  // Accept the upper case and the dashes that UUID tools produce.
  const id = typeof cluster === 'string' ? cluster.replaceAll('-', '').toLowerCase() : '';
  if (!/^[0-9a-f]{32}$/.test(id)) throw invalid(`cluster must be 32 hex digits, got ${show(cluster)}`);
  return id;
}

function parseEndpoints(endpoints: unknown): string[] {
  if (!Array.isArray(endpoints) || endpoints.length === 0 || endpoints.length > ENDPOINTS_MAX) {
    throw invalid(
      `endpoints must be an array of 1 to ${ENDPOINTS_MAX} host:port, ` +
        `got ${Array.isArray(endpoints) ? endpoints.length : show(endpoints)}`,
    );
  }
  for (const endpoint of endpoints as unknown[]) {
    if (typeof endpoint !== 'string') throw invalid(`an endpoint must be a string, host:port, got ${show(endpoint)}`);
    if (splitAddress(endpoint).port === 0)
      throw invalid(`an endpoint must have a port in [1, 65535], got ${show(endpoint)}`);
  }
  return [...new Set(endpoints as string[])];
}

/** Throws INVALID_ARGUMENT if the certificates are invalid or the client does not use TLS. */
export function replaceTls({ identity }: ClientConfig, tls: ClientTls): void {
  if (identity === undefined) throw invalid('cannot replace certificates: this client was created without tls');
  checkTls(tls);
  identity.replace(tls);
}

function checkTls(tls: ClientTls): void {
  checkObject(tls, 'tls', TLS_KEYS);
  for (const key of ['ca', 'cert', 'key'] as const) {
    if ((key === 'ca' || tls[key] !== undefined) && typeof tls[key] !== 'string')
      throw invalid(`tls.${key} must be PEM text`);
  }
}

function parseTransport({ tls, token }: ClientCoreOptions): Pick<ClientConfig, 'wire' | 'identity'> {
  if (token !== undefined && (typeof token !== 'string' || !/^[A-Za-z0-9._~+/-]{1,256}=*$/.test(token))) {
    // The message omits the value, because even a malformed token must not reach a log.
    throw invalid('token must be 1 to 256 of [A-Za-z0-9._~+/-], and may end with =');
  }
  if (tls === undefined) {
    if (token !== undefined) throw invalid('token needs tls: it is never sent in plaintext');
    return { wire: grpcDialer(), identity: undefined };
  }
  checkTls(tls);
  const identity = new TlsIdentity(tls);
  return { wire: grpcDialer({ identity, token }), identity };
}

function parseRetry(retry: RetryOptions): Required<RetryOptions> {
  checkObject(retry, 'retry', RETRY_KEYS);
  const baseMs = parseInteger(retry.baseMs ?? 10, { what: 'retry.baseMs', min: 1, max: 60_000 });
  return {
    maxAttempts: parseInteger(retry.maxAttempts ?? 32, { what: 'retry.maxAttempts', min: 1, max: 1_000 }),
    baseMs,
    maxMs: parseInteger(retry.maxMs ?? Math.max(500, baseMs), { what: 'retry.maxMs', min: baseMs, max: 60_000 }),
  };
}

export function parseBoolean(value: unknown, what: string): boolean {
  if (typeof value !== 'boolean') throw invalid(`${what} must be true or false, got ${show(value)}`);
  return value;
}

export function parseInteger(
  value: unknown,
  rule: { readonly what: string; readonly min: number; readonly max: number },
): number {
  if (typeof value !== 'number' || !Number.isInteger(value) || value < rule.min || value > rule.max) {
    throw invalid(`${rule.what} must be a whole number in [${rule.min}, ${rule.max}], got ${show(value)}`);
  }
  return value;
}

/** Rejects unknown keys, so that a misspelt option is not silently ignored. */
export function checkObject(value: unknown, what: string, keys: ReadonlySet<string>): void {
  if (typeof value !== 'object' || value === null || Array.isArray(value))
    throw invalid(`${what} must be an object, got ${show(value)}`);
  for (const key of Object.keys(value)) {
    if (!keys.has(key)) throw invalid(`${what} has an unknown key '${key}'; known are ${[...keys].join(', ')}`);
  }
}
