import { EventEmitter } from 'node:events';
import { inMicrotask } from '../base/clock.ts';

/** With this many undelivered messages, write() tells the sender to wait for 'drain'. */
export const UNDELIVERED_MAX = 8;

/** What both a gRPC stream and a LocalStream offer. */
export interface StreamEnd<Sent> extends Pick<EventEmitter, 'on' | 'emit'> {
  write(message: Sent): boolean;
  pause(): unknown;
  resume(): unknown;
}

export interface CallerEnd<Request> extends StreamEnd<Request> {
  cancel(): void;
}

/**
 * One end of a bidirectional stream within a process, with the events of a gRPC stream. Messages are passed as objects,
 * so neither end may change them. They arrive in order, and NEVER during write().
 */
export class LocalStream<Sent, Received> extends EventEmitter implements CallerEnd<Sent> {
  readonly peer: LocalStream<Received, Sent>;
  readonly #undelivered: Received[] = [];
  #isPaused = false;
  #owesDrain = false;
  #isClosed = false;

  /** Without an argument, it creates the caller's end. The server fails the stream by emitting 'error' on its end. */
  constructor(caller?: LocalStream<Received, Sent>) {
    super();
    this.peer = caller ?? new LocalStream(this);
    if (caller !== undefined) this.on('error', (error: unknown) => this.#close('error', error));
  }

  write(message: Sent): boolean {
    const { peer } = this;
    if (this.#isClosed) return false;
    if (peer.#undelivered.push(message) === 1) inMicrotask(() => peer.#deliver());
    peer.#owesDrain ||= peer.#undelivered.length >= UNDELIVERED_MAX;
    return !peer.#owesDrain;
  }

  pause(): void {
    this.#isPaused = true;
  }

  resume(): void {
    this.#isPaused = false;
    inMicrotask(() => this.#deliver());
  }

  cancel(): void {
    this.#close('cancelled');
  }

  #deliver(): void {
    while (this.#undelivered.length > 0) {
      if (this.#isPaused || this.#isClosed) return;
      this.emit('data', this.#undelivered.shift());
    }
    if (!this.#owesDrain) return;
    this.#owesDrain = false;
    this.peer.emit('drain');
  }

  /** Undelivered messages are lost, as on a broken connection. */
  #close(event: 'cancelled' | 'error', error?: unknown): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.peer.#isClosed = true;
    inMicrotask(() => this.peer.emit(event, error));
  }
}
