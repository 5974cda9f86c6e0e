import { inspect } from 'node:util';
import type { CancelSignal } from '../base/cancellation.ts';
import type { Clock } from '../base/clock.ts';
import { type FeedArgument, optional, SeqError } from '../base/errors.ts';
import { isDialable } from '../model/address.ts';

/** The retry delay suggested to a caller when too many calls are in flight. */
const BUSY_RETRY_AFTER_MS = 100;
/** How long the endpoints may fail at the start without a warning. Another endpoint usually responds within it. */
const WARN_AFTER_MS = 500;

/** Marks a RolledBack in every copy of this package. A name would also match an application's own class. */
const ROLLED_BACK = Symbol.for('seqsvr.RolledBack');
const EXPIRED = Symbol.for('seqsvr.Expired');

/**
 * Thrown by the `save` of a write to say that nothing was or will be committed. The write frees its numbers, so that
 * readers need not wait, and rejects with `cause`. Throw it ONLY after your own ROLLBACK has succeeded, or before the
 * transaction began. A timeout or a lost connection during COMMIT is no rollback: readers could miss the record.
 */
export class RolledBack extends Error {
  override readonly name = 'RolledBack';

  constructor(cause: unknown) {
    super('the transaction was rolled back', { cause });
    Object.defineProperty(this, ROLLED_BACK, { value: true });
  }

  /** Unlike `instanceof`, this also recognises the errors of other copies of this package, which bundlers make. */
  static is(error: unknown): error is RolledBack {
    return typeof error === 'object' && error !== null && ROLLED_BACK in error;
  }
}

/** The TIMEOUT of a transaction that was too slow to commit in time. It did not commit, so it may be repeated. */
export class Expired extends SeqError {
  constructor({ name, lastsMs }: { readonly name: string; readonly lastsMs: number }) {
    const rule = `a record of ${name} must be committed within ${lastsMs} ms`;
    super('TIMEOUT', `${rule}, and too little of that time is left: repeat the transaction`, { definite: true });
    Object.defineProperty(this, EXPIRED, { value: true });
  }

  /** Unlike `instanceof`, this also recognises the errors of other copies of this package, which bundlers make. */
  static override is(error: unknown): error is Expired {
    return typeof error === 'object' && error !== null && EXPIRED in error;
  }
}

/** An error that follows the commit of the application's records. */
export class ErrorAfterCommit extends SeqError {
  /** Always false, because a retry would commit the transaction twice. */
  override get retryable(): boolean {
    return false;
  }
}

/** Unwraps a RolledBack, which says nothing about the scopes that it would pass on its way out. */
export function causeOf(error: unknown): unknown {
  return RolledBack.is(error) ? causeOf(error.cause) : error;
}

/** Translates an error from a server or the network into what it means for the client. */
export function asRemote(error: SeqError): SeqError {
  // CLOSED refers to the server here, and another server may be available.
  return error.code === 'CLOSED'
    ? new SeqError('UNAVAILABLE', error.message, { definite: error.definite, cause: error.cause })
    : error;
}

/** Attributes an error to one attempt at `address`. Drops a redirect to an invalid address. */
export function atAddress(error: SeqError, address: string): SeqError {
  const { code, message, definite, cause, retryAfterMs, redirect, seenVersion, misdirected } = error;
  return new SeqError(code, message, {
    definite,
    cause,
    endpoint: address,
    attempts: 1,
    ...optional('retryAfterMs', retryAfterMs),
    ...optional('seenVersion', seenVersion),
    ...optional('misdirected', misdirected),
    ...optional('floorRefused', error.floorRefused),
    ...optional('leaseSuspended', error.leaseSuspended),
    ...optional('connectionFault', error.connectionFault),
    ...optional('redirect', redirect !== undefined && isDialable(redirect.address) ? redirect : undefined),
  });
}

/** Whether the node did not respond, violated the protocol or is the wrong node. A rejection is a valid response. */
export function isNodeFailure(error: SeqError): boolean {
  if (error.misdirected !== undefined) return true;
  return !error.definite && (error.code === 'UNAVAILABLE' || error.code === 'TIMEOUT' || error.code === 'PROTOCOL');
}

export function protocolError(what: string): SeqError {
  return new SeqError('PROTOCOL', `the server broke the protocol: ${what}`);
}

export function busyError(message: string): SeqError {
  return new SeqError('RESOURCE_EXHAUSTED', message, { retryAfterMs: BUSY_RETRY_AFTER_MS });
}

export function abortedError(signal: CancelSignal | undefined): SeqError {
  return new SeqError('ABORTED', 'the call was aborted by its signal', optional('cause', signal?.reason));
}

export function closedError(): SeqError {
  return new SeqError('CLOSED', 'the client was closed');
}

/**
 * Returns a copy that prints as its message, for a client that has never reached the cluster. The stack traces of such
 * an error and its causes show only library code. All properties remain readable.
 */
export function asOneSentence(error: SeqError): SeqError {
  const brief = error.with({});
  const sentence = `${error.name}: ${error.message}`;
  for (const [name, value] of Object.entries(brief))
    if (value === undefined) Object.defineProperty(brief, name, { enumerable: false });
  brief.stack = sentence;
  // Node ignores inspect.custom for an uncaught error, but it does not expand a getter.
  return Object.defineProperties(brief, {
    cause: { get: () => error.cause },
    [inspect.custom]: { value: () => `${sentence} (${error.code})` },
  });
}

/** Warns once if a new client cannot reach the cluster, because its calls stay silent until their timeout. */
export class StartupWarning {
  readonly #clock: Clock;
  #warn: ((message: string) => void) | undefined;
  #cancelTimer: (() => void) | undefined;

  constructor(clock: Clock, warn: ((message: string) => void) | undefined) {
    this.#clock = clock;
    this.#warn = warn;
  }

  onFailure({ message }: SeqError): void {
    const warn = this.#warn;
    if (warn === undefined) return;
    this.#warn = undefined;
    this.#cancelTimer = this.#clock.after(WARN_AFTER_MS, () =>
      warn(`cannot reach seqsvr yet, calls keep trying until their timeout: ${message}`),
    );
  }

  /** Called when the client has a routing table or is closed. */
  cancel(): void {
    this.#warn = undefined;
    this.#cancelTimer?.();
  }
}

/** Names the device's argument in an error that came from checking it, or from asking about its counter. */
export function withArgument(error: unknown, argument: FeedArgument = 'id'): unknown {
  if (SeqError.is(error, 'OUT_OF_RANGE')) return error.with({ argument: 'cursor' });
  return SeqError.is(error, 'INVALID_ARGUMENT') ? error.with({ argument }) : error;
}
