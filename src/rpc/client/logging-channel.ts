import type { ClientDuplexStream, ClientReadableStream, MethodDefinition } from '@grpc/grpc-js';
import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import type { Observer } from '../../base/observer.ts';
import type { UnderWay } from '../../base/under-way.ts';
import type { Transport } from '../transport.ts';
import type { ChannelCallOptions, Channel, StreamError } from './channel.ts';

/** A completed call or an opened stream. */
export interface LoggedCall {
  readonly address: string;
  /** The gRPC path. */
  readonly method: string;
  /** 'OK', an error code, or 'opened' for a stream. */
  readonly outcome: string;
  readonly tookMs: number;
}

/** Wraps a transport so that every call is reported to `log`. */
export function withCallLogging(transport: Transport, log: Observer<LoggedCall>): Transport {
  return { ...transport, channel: (options) => new LoggingChannel(transport.channel(options), options.clock, log) };
}

class LoggingChannel implements Channel {
  readonly address: string;
  readonly #channel: Channel;
  readonly #clock: Clock;
  readonly #log: Observer<LoggedCall>;

  constructor(channel: Channel, clock: Clock, log: Observer<LoggedCall>) {
    this.address = channel.address;
    this.#channel = channel;
    this.#clock = clock;
    this.#log = log;
  }

  async call<Request, Response>(
    method: MethodDefinition<Request, Response>,
    request: Request,
    options: ChannelCallOptions,
  ): Promise<Response> {
    const startedMs = this.#clock.nowMs();
    let outcome = 'OK';
    try {
      return await this.#channel.call(method, request, options);
    } catch (error) {
      outcome = SeqError.is(error) ? error.code : 'bug';
      throw error;
    } finally {
      this.#log({ address: this.address, method: method.path, outcome, tookMs: this.#clock.nowMs() - startedMs });
    }
  }

  serverStream<Request, Response>(
    method: MethodDefinition<Request, Response>,
    request: Request,
  ): ClientReadableStream<Response> {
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
    this.#log({ address: this.address, method, outcome: 'opened', tookMs: 0 });
  }
}
