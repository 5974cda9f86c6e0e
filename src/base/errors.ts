/**
 * Every error code that a caller can receive. The set is stable, and shared by the client, the wire and the CLI.
 * - `definite`: the code alone guarantees that the operation did not happen. An error with another code can still be
 * marked definite where it is created; the server sends that mark in its trailer.
 * - `retryable`: the same call may succeed later or on another node.
 */
export const ERRORS = {
  INVALID_ARGUMENT: {
    definite: true,
    retryable: false,
    doc: 'The request is invalid and cannot succeed. The message states the value and the rule.',
  },
  OUT_OF_RANGE: {
    definite: true,
    retryable: false,
    doc: "The counter has reached its maximum (2^63-1) and never wraps, or a reader's cursor is above the counter.",
  },
  NOT_OWNER: {
    definite: true,
    retryable: true,
    doc:
      'Another AllocSvr serves this counter. The client repeats the call there, ' +
      'so an application never sees this code.',
  },
  NOT_LEADER: {
    definite: true,
    retryable: true,
    doc:
      'This store is not the Raft leader. The client repeats the call at the leader, ' +
      'so an application never sees this code.',
  },
  UNAVAILABLE: {
    definite: false,
    retryable: true,
    doc:
      'No node could serve the call, because the counter has no owner with a valid lease, ' +
      'the stores have no leader, or no node is reachable.',
  },
  TIMEOUT: {
    definite: false,
    retryable: true,
    doc:
      'The deadline of the call expired. ' +
      'A number may have been allocated and lost, which leaves a gap but never a duplicate.',
  },
  ABORTED: {
    definite: false,
    retryable: false,
    doc: 'The caller cancelled the call through its AbortSignal. The `cause` is the reason that the signal gave.',
  },
  RESOURCE_EXHAUSTED: {
    definite: true,
    retryable: true,
    doc: 'A queue is full, or the caller has exceeded a rate limit. Try again after the `retryAfterMs` of the error.',
  },
  UNAUTHENTICATED: { definite: true, retryable: false, doc: 'The server could not authenticate the caller.' },
  PERMISSION_DENIED: {
    definite: true,
    retryable: false,
    doc: 'The caller is authenticated but is not allowed to make this call.',
  },
  PROTOCOL: {
    definite: false,
    retryable: false,
    doc: 'The peer uses another protocol version, or violated the protocol.',
  },
  WOULD_LOSE_QUORUM: {
    definite: true,
    retryable: false,
    doc:
      'The change was refused, because too few active stores would remain to form a quorum. ' +
      'The message gives the counts.',
  },
  CLOSED: { definite: true, retryable: false, doc: 'This client, server or node was closed.' },
} as const satisfies Record<string, { definite: boolean; retryable: boolean; doc: string }>;

/** The kind of a SeqError. docs/reference/errors.md says what each means, and whether a retry can help. */
export type ErrorCode = keyof typeof ERRORS;

/** The node to call instead: the section's owner for NOT_OWNER, or the Raft leader for NOT_LEADER. */
export interface Redirect {
  readonly id: string;
  /** `host:port`, ready to dial. */
  readonly address: string;
}

/** The routing table version that a server reported with an error. */
export interface SeenVersion {
  readonly generation: number;
  readonly value: number;
}

/** The details of a new SeqError, which become its fields of the same names. */
export interface SeqErrorOptions {
  readonly cause?: unknown;
  /** Overrides the code's default when it is known whether the operation may have happened. */
  readonly definite?: boolean;
  readonly retryAfterMs?: number;
  readonly redirect?: Redirect;
  /** The version of the responding node's routing table. */
  readonly seenVersion?: SeenVersion;
  readonly endpoint?: string;
  readonly attempts?: number;
  /** Set if the call reached a different cluster or node than intended. */
  readonly misdirected?: Misdirection;
  readonly argument?: FeedArgument;
  /**
   * True with NOT_OWNER if the calling AllocSvr's incarnation is over, and not just its ownership of a section.
   * Internal.
   */
  readonly superseded?: boolean;
  /** True with UNAVAILABLE if the caller's floor is above the counter. Internal. */
  readonly floorRefused?: boolean;
  /** True with UNAVAILABLE if the owner's unexpired lease needs one renewal after a clock jump. Internal. */
  readonly leaseSuspended?: boolean;
  /** How this process's own connection failed. It is never sent to another process. Internal. */
  readonly connectionFault?: ConnectionFault;
}

/**
 * - `refused`: nothing listens on the port.
 * - `notTls`: the peer did not respond to a TLS handshake with TLS.
 * - `closed`: the peer reset the connection, or did not complete the HTTP/2 handshake.
 */
export type ConnectionFault = 'refused' | 'notTls' | 'closed';

/** Whether the dialled address now belongs to another cluster, or to another node of the same cluster. */
export type Misdirection = 'cluster' | 'node';

/** What a device passes to a feed. */
export type FeedArgument = 'id' | 'cursor';

let hasStacks = true;

/**
 * Stops capturing stack traces for SeqErrors in this process. Servers call it because remote callers never see the
 * stack, and capturing it costs several times as much as the rest of a rejection. Bugs use other error classes and keep
 * their stacks.
 */
export function omitStackTraces(isOmitted = true): void {
  hasStacks = !isOmitted;
}

/** An outcome the caller is expected to handle. A bug throws InvariantError instead. */
export class SeqError extends Error {
  override readonly name = 'SeqError';
  readonly code: ErrorCode;
  /** True if the operation certainly did not happen. If false, it may or may not have happened. */
  readonly definite: boolean;
  /** How long to wait before retrying, in ms, if the server suggested a delay. */
  readonly retryAfterMs: number | undefined;
  readonly redirect: Redirect | undefined;
  /** Set if the call reached a different cluster or node than intended. */
  readonly misdirected: Misdirection | undefined;
  /**
   * Set if a feed has rejected this argument of sync() or follow(), which deserves a 4xx. An INVALID_ARGUMENT without
   * it is the application's own mistake, such as a wrong query.
   */
  declare readonly argument?: FeedArgument;
  /** True with NOT_OWNER if the calling AllocSvr's incarnation is over. Internal: a client never receives it. */
  declare readonly superseded?: true;
  /** True with UNAVAILABLE if the caller's floor is above the counter. Internal. */
  declare readonly floorRefused?: true;
  /** True with UNAVAILABLE if the owner's unexpired lease needs one renewal after a stall or clock jump. Internal. */
  declare readonly leaseSuspended?: true;
  /** How this process's own connection failed, if that is known. Internal. */
  declare readonly connectionFault?: ConnectionFault;
  /** The version of the responding node's routing table, if the node reported it. */
  readonly seenVersion: SeenVersion | undefined;
  /** The last server that was called, if any. */
  readonly endpoint: string | undefined;
  /** The number of attempts that were sent, which may be 0. */
  readonly attempts: number;

  constructor(code: ErrorCode, message: string, options: SeqErrorOptions = {}) {
    const { stackTraceLimit } = Error;
    if (!hasStacks) Error.stackTraceLimit = 0;
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    Error.stackTraceLimit = stackTraceLimit;
    this.code = code;
    this.definite = options.definite ?? ERRORS[code].definite;
    this.retryAfterMs = options.retryAfterMs;
    this.redirect = options.redirect;
    this.misdirected = options.misdirected;
    if (options.argument !== undefined) this.argument = options.argument;
    if (options.superseded === true) this.superseded = true;
    if (options.floorRefused === true) this.floorRefused = true;
    if (options.leaseSuspended === true) this.leaseSuspended = true;
    if (options.connectionFault !== undefined) this.connectionFault = options.connectionFault;
    this.seenVersion = options.seenVersion;
    this.endpoint = options.endpoint;
    this.attempts = options.attempts ?? 0;
  }

  /** True if the same call may succeed later or on another node. */
  get retryable(): boolean {
    return ERRORS[this.code].retryable;
  }

  /** True if a number may have been allocated and lost in transit. It leaves a gap and is never reused. */
  get maybeAllocated(): boolean {
    return !this.definite;
  }

  /**
   * Checks that `error` is a SeqError, and that it has `code` if one is given: `SeqError.is(e, 'TIMEOUT')`. Unlike
   * `instanceof`, it also recognises the errors of other copies of this package, which bundlers make.
   */
  static is(error: unknown, code?: ErrorCode): error is SeqError {
    if (typeof error !== 'object' || error === null || !('maybeAllocated' in error && 'name' in error)) return false;
    return (error instanceof SeqError || error.name === 'SeqError') && (code === undefined || hasCode(error, code));
  }

  /** Returns a copy of this error with the given fields replaced. */
  with(options: SeqErrorOptions & { readonly message?: string }): SeqError {
    const merged: SeqErrorOptions = {
      cause: options.cause ?? this.cause,
      definite: options.definite ?? this.definite,
      attempts: options.attempts ?? this.attempts,
      ...optional('retryAfterMs', options.retryAfterMs ?? this.retryAfterMs),
      ...optional('redirect', options.redirect ?? this.redirect),
      ...optional('seenVersion', options.seenVersion ?? this.seenVersion),
      ...optional('misdirected', options.misdirected ?? this.misdirected),
      ...optional('argument', options.argument ?? this.argument),
      ...optional('superseded', options.superseded ?? this.superseded),
      ...optional('floorRefused', options.floorRefused ?? this.floorRefused),
      ...optional('leaseSuspended', options.leaseSuspended ?? this.leaseSuspended),
      ...optional('connectionFault', options.connectionFault ?? this.connectionFault),
      ...optional('endpoint', options.endpoint ?? this.endpoint),
    };
    return new SeqError(this.code, options.message ?? this.message, merged);
  }
}

/** Returns an INVALID_ARGUMENT error. The message should state the rule and the value that breaks it. */
export function invalid(message: string): SeqError {
  return new SeqError('INVALID_ARGUMENT', message);
}

/** Returns `{ [key]: value }`, or `{}` if `value` is undefined, as exactOptionalPropertyTypes requires. */
export function optional<Key extends string, Value>(key: Key, value: Value | undefined): { [K in Key]?: Value } {
  return value === undefined ? {} : ({ [key]: value } as { [K in Key]?: Value });
}

/** Returns a caught SeqError as a value. Any other error is a bug and is rethrown. */
export function refusalOf(error: unknown): SeqError {
  if (SeqError.is(error)) return error;
  throw error;
}

/** Returns the message of any thrown value. */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** True for a system or Node error with one of these codes ('ENOENT', 'EEXIST', ...). */
export function hasCode(error: unknown, ...codes: readonly string[]): boolean {
  // Under Jest, the errors of Node are not instances of the test's Error.
  return typeof error === 'object' && error !== null && 'code' in error && codes.some((code) => code === error.code);
}

const ESCAPES: Readonly<Record<string, string>> = { '\n': '\\n', '\r': '\\r', '\t': '\\t' };

/** Formats a value for an error message: truncated, with control and invisible characters escaped. Never throws. */
export function show(value: unknown): string {
  const text =
    typeof value === 'string'
      ? `'${value}'`
      : typeof value === 'object' && value !== null
        ? 'an object'
        : String(value);
  const visible = text
    .slice(0, 81)
    .replaceAll(/\p{C}/gu, (char) => ESCAPES[char] ?? `\\u{${char.codePointAt(0)?.toString(16)}}`);
  return visible.length > 80 ? `${visible.slice(0, 77)}...` : visible;
}

/**
 * Runs a best-effort file operation. Returns `undefined` if a system call fails, as on a full disk or deleted folder.
 */
export function ignoreSystemErrors<Value>(use: () => Value): Value | undefined {
  try {
    return use();
  } catch (error) {
    if (error instanceof Error && 'syscall' in error) return undefined;
    throw error;
  }
}
