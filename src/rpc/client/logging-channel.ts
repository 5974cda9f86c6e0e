import type { ClientDuplexStream, ClientReadableStream, MethodDefinition } from '@grpc/grpc-js';
import type { Clock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import type { Observer } from '../../base/observer.js';
import type { UnderWay } from '../../base/under-way.js';
import type { Wire } from '../transport.js';
import type { CallOptions, Channel, StreamError } from './channel.js';

/** A call that is over, or a stream that was opened. */
export interface ToldCall {
  readonly address: string;
  /** Its path on the wire. */
  readonly method: string;
  /** 'OK', 'opened' for a stream, or the code of its error. */
  readonly outcome: string;
  readonly tookMs: number;
}

/** The same wire, and somebody hears of every call that is made through it. */
export function toldWire(wire: Wire, tell: Observer<ToldCall>): Wire {
  return { ...wire, channel: (options) => new ToldChannel(wire.channel(options), options.clock, tell) };
}

class ToldChannel implements Channel {
  readonly address: string;
  readonly #channel: Channel;
  readonly #clock: Clock;
  readonly #tell: Observer<ToldCall>;

  constructor(channel: Channel, clock: Clock, tell: Observer<ToldCall>) {
    this.address = channel.address;
    this.#channel = channel;
    this.#clock = clock;
    this.#tell = tell;
  }

  async call<Request, Response>(method: MethodDefinition<Request, Response>, request: Request, options: CallOptions): Promise<Response> {
    const begunMs = this.#clock.nowMs();
    let outcome = 'OK';
    try {
      return await this.#channel.call(method, request, options);
    } catch (error) {
      outcome = SeqError.is(error) ? error.code : 'bug';
      throw error;
    } finally {
      this.#tell({ address: this.address, method: method.path, outcome, tookMs: this.#clock.nowMs() - begunMs });
    }
  }

  serverStream<Request, Response>(method: MethodDefinition<Request, Response>, request: Request): ClientReadableStream<Response> {
    this.#opened(method.path);
    return this.#channel.serverStream(method, request);
  }

  duplexStream<Request, Response>(method: MethodDefinition<Request, Response>): ClientDuplexStream<Request, Response> {
    this.#opened(method.path);
    return this.#channel.duplexStream(method);
  }

  errorOf(error: StreamError): SeqError {
    return this.#channel.errorOf(error);
  }

  unanswered(sentMs: number, dueMs: number): void {
    this.#channel.unanswered(sentMs, dueMs);
  }

  get underWay(): UnderWay {
    return this.#channel.underWay ?? {};
  }

  close(): void {
    this.#channel.close();
  }

  #opened(method: string): void {
    this.#tell({ address: this.address, method, outcome: 'opened', tookMs: 0 });
  }
}
