import { Metadata, type MethodDefinition, type ServiceError, status } from '@grpc/grpc-js';
import { sleep } from '../../src/base/clock.ts';
import { PROBE_TIMEOUT_MS } from '../../src/rpc/client/tcp-probe.ts';
import { SeqError } from '../../src/base/errors.ts';
import type { ChannelCallOptions, Channel } from '../../src/rpc/client/channel.ts';
import type { WatchCountersResponse } from '../../src/rpc/gen/seqsvr/v1/seq.ts';
import { type CallTarget, setTarget } from '../../src/rpc/misdirected.ts';
import type { RpcServer, ServeOptions } from '../../src/rpc/server/server.ts';
import { errorFromWire } from '../../src/rpc/status.ts';
import type { Transport } from '../../src/rpc/transport.ts';
import type { SimNet } from './net.ts';
import type { SimProcess } from './process.ts';
import { openStream } from './stream.ts';

/** An unknown protobuf field that an upgraded process appends to its messages. Receivers must ignore it. */
const FIELD_OF_LATER = Buffer.from([0xfa, 0x7d, 0x03, 0x6e, 0x65, 0x77]);

/** Describes how one process differs from the others in what it sends and understands. */
export interface Dialect {
  /** The process runs a later version of the program, whose messages have an extra field. */
  readonly isUpgraded: boolean;
  /** The process ignores the headers that name the target of a call. */
  readonly ignoresTarget?: boolean;
  /** Sees each response that the process sends on a Watch stream. */
  onWatchResponse?(response: WatchCountersResponse): void;
}

/** All listening servers, by `host:port`. */
export type Listeners = Map<string, SimServer>;

type UnaryHandler = (call: object, callback: (error: ServiceError | null, value?: unknown) => void) => void;
export type StreamHandler = (call: unknown) => void;

/**
 * Creates the transport of one process. The real code encodes and decodes the messages, and the seed determines how the
 * simulated network delivers them.
 */
export function simWire(process: SimProcess, net: SimNet, listeners: Listeners, dialect: Dialect): Transport {
  return {
    channel: ({ address, target }) => new SimChannel({ address, target, process, net, listeners, dialect }),
    serve: (options) => Promise.resolve(SimServer.start(options, { process, net, listeners, dialect })),
    // A probe succeeds even if the process is busy or paused, because a real kernel would accept the connection.
    probe: async (address, clock) => {
      const at = net.reachedAt(address);
      if (net.isOpen(process.host, hostOf(at)) && net.isOpen(hostOf(at), process.host)) return listeners.has(at);
      await sleep(clock, PROBE_TIMEOUT_MS);
      return false;
    },
  };
}

export interface Ends {
  readonly process: SimProcess;
  readonly net: SimNet;
  readonly listeners: Listeners;
  readonly dialect: Dialect;
}

export class SimServer implements RpcServer {
  readonly address: string;
  readonly ends: Ends;
  readonly #methods = new Map<
    string,
    { readonly definition: MethodDefinition<unknown, unknown>; readonly handle: unknown }
  >();
  /** One callback for each open call or stream, to notify its client if this server goes away. */
  readonly #open = new Set<() => void>();
  #isListening = true;

  private constructor(options: ServeOptions, ends: Ends) {
    this.address = options.address;
    this.ends = ends;
    for (const { definition, implementation } of options.services)
      for (const [name, method] of Object.entries(definition))
        this.#methods.set(method.path, { definition: method, handle: implementation[name] });
  }

  static start(options: ServeOptions, ends: Ends): SimServer {
    const { listeners, process } = ends;
    if (listeners.has(options.address))
      throw new SeqError('INVALID_ARGUMENT', `cannot listen on ${options.address}: in use`);
    const server = new SimServer(options, ends);
    listeners.set(options.address, server);
    process.onEnd(() => server.cut());
    return server;
  }

  methodAt(
    path: string,
  ): { readonly definition: MethodDefinition<unknown, unknown>; readonly handle: unknown } | undefined {
    return this.#methods.get(path);
  }

  /** The headers of a call as this server reads them. */
  read(metadata: Metadata): Metadata {
    return this.ends.dialect.ignoresTarget === true ? new Metadata() : metadata;
  }

  /** Registers an open call. `onCut` is called if the server ends before the returned function has been called. */
  opened(onCut: () => void): () => void {
    this.#open.add(onCut);
    return () => void this.#open.delete(onCut);
  }

  close(): Promise<void> {
    this.#unlisten();
    return new Promise((resolve) => {
      this.ends.process.due(50, 'close', false, () => {
        this.cut();
        resolve();
      });
    });
  }

  cut(): void {
    this.#unlisten();
    const open = [...this.#open];
    this.#open.clear();
    for (const onCut of open) onCut();
  }

  #unlisten(): void {
    if (!this.#isListening) return;
    this.#isListening = false;
    this.ends.listeners.delete(this.address);
  }
}

export class SimChannel implements Channel {
  readonly address: string;
  readonly ends: Ends;
  readonly #target: (() => CallTarget) | undefined;
  #isClosed = false;
  readonly #streams = new Set<{ cancel(): void }>();

  constructor(options: Ends & { readonly address: string; readonly target: (() => CallTarget) | undefined }) {
    this.address = options.address;
    this.#target = options.target;
    this.ends = options;
  }

  call<Request, Response>(
    method: MethodDefinition<Request, Response>,
    request: Request,
    options: ChannelCallOptions,
  ): Promise<Response> {
    return new Promise((resolve, reject) => {
      const { signal } = options;
      if (this.#isClosed) return reject(new SeqError('CLOSED', `the channel to ${this.address} is closed`));
      if (signal?.aborted)
        return reject(
          new SeqError('ABORTED', 'the call was aborted by its signal', { definite: true, cause: signal.reason }),
        );
      const { process } = this.ends;
      let isOver = false;
      const end = (settle: () => void): void => {
        if (isOver) return;
        isOver = true;
        cancelTimer();
        signal?.removeEventListener('abort', onAbort);
        settle();
      };
      const fail = (error: ServiceError): void => end(() => reject(errorFromWire(error, this.address)));
      const onAbort = (): void =>
        end(() =>
          reject(
            new SeqError('ABORTED', 'the call was aborted by its signal', { definite: false, cause: signal?.reason }),
          ),
        );
      const cancelTimer = process.clock.after(Math.max(1, options.timeoutMs), () =>
        fail(statusError(status.DEADLINE_EXCEEDED, 'Deadline exceeded')),
      );
      signal?.addEventListener('abort', onAbort, { once: true });
      const bytes = encode(method.requestSerialize(request), this.ends.dialect, method.path);
      this.#send(method as MethodDefinition<unknown, unknown>, bytes, process.clock.nowMs() + options.timeoutMs, {
        isOver: () => isOver,
        fail,
        answer: (answer) => end(() => resolve(method.responseDeserialize(answer))),
      });
    });
  }

  /** Does nothing, because the simulated network routes each message separately and has no connection to discard. */
  unanswered(): void {}

  /** Returns the headers for a call. */
  metadata(): Metadata {
    const metadata = new Metadata();
    if (this.#target !== undefined) setTarget(metadata, this.#target());
    return metadata;
  }

  /** Sends one request, which may be lost, delayed or executed twice. */
  #send(method: MethodDefinition<unknown, unknown>, bytes: Buffer, deadlineMs: number, caller: Caller): void {
    const { process, net } = this.ends;
    const at = net.reachedAt(this.address);
    const to = hostOf(at);
    const metadata = this.metadata();
    const copies = net.chance(net.rates.duplicate) ? 2 : 1;
    for (let copy = 0; copy < copies; copy++) {
      if (!net.isOpen(process.host, to) || net.chance(net.rates.loss)) continue;
      const sentMs = net.world.nowMs;
      net.world.after(net.delayMs(process.host, to), `${process.name}>${this.address} call`, () =>
        this.#arrive(
          at,
          method,
          { bytes, metadata },
          { sentMs, deadlineMs },
          copy === 0 ? caller : { ...caller, isOver: () => true, fail: () => undefined },
        ),
      );
    }
  }

  #arrive(
    at: string,
    method: MethodDefinition<unknown, unknown>,
    { bytes, metadata }: { bytes: Buffer; metadata: Metadata },
    times: { sentMs: number; deadlineMs: number },
    caller: Caller,
  ): void {
    const { process, net, listeners } = this.ends;
    const server = listeners.get(at);
    const back = (run: () => void): boolean => {
      const from = hostOf(at);
      if (!net.isOpen(from, process.host) || net.chance(net.rates.loss)) return false;
      process.input(net.delayMs(from, process.host), 'answer', run);
      return true;
    };
    if (server === undefined)
      return void back(() => caller.fail(statusError(status.UNAVAILABLE, `connect ECONNREFUSED ${this.address}`)));
    const found = server.methodAt(method.path);
    if (found === undefined)
      return void back(() => caller.fail(statusError(status.UNIMPLEMENTED, `no method ${method.path}`)));
    const { definition, handle } = found;
    const close = server.opened(() => void back(() => caller.fail(statusError(status.UNAVAILABLE, 'read ECONNRESET'))));
    const unheard = (): void => net.onUnheard(times.sentMs, method.path, definition.requestDeserialize(bytes));
    const serving = server.ends.process;
    serving.take(true, `call ${method.path}`, () => {
      // gRPC gives the handler the caller's deadline as a date, so the time left is added to the server's clock.
      const leftMs = times.deadlineMs - process.clock.nowMs();
      if (leftMs <= 0) return close();
      const call = {
        request: definition.requestDeserialize(bytes),
        metadata: server.read(metadata),
        getAuthContext: () => ({}),
        getPeer: () => 'a simulated caller',
        getDeadline: () => new Date(serving.clock.wallMs() + leftMs),
        get cancelled() {
          return caller.isOver();
        },
      };
      (handle as UnaryHandler)(call, (error, value) => {
        close();
        if (error !== null) return void back(() => caller.fail(error));
        if (!serving.isAlive) return unheard();
        const answer = encode(definition.responseSerialize(value), server.ends.dialect, method.path);
        const isOnItsWay = back(() => {
          if (caller.isOver()) unheard();
          else caller.answer(answer);
        });
        if (!isOnItsWay) unheard();
      });
    });
  }

  serverStream<Request, Response>(method: MethodDefinition<Request, Response>, request: Request): never {
    const stream = openStream(this, method as MethodDefinition<unknown, unknown>, request);
    this.#streams.add(stream);
    return stream as never;
  }

  duplexStream<Request, Response>(method: MethodDefinition<Request, Response>): never {
    const stream = openStream(this, method as MethodDefinition<unknown, unknown>, undefined);
    this.#streams.add(stream);
    return stream as never;
  }

  errorOf(error: ServiceError): SeqError {
    return errorFromWire(error, this.address);
  }

  close(): void {
    this.#isClosed = true;
    for (const stream of this.#streams) stream.cancel();
    this.#streams.clear();
  }
}

interface Caller {
  isOver(): boolean;
  fail(error: ServiceError): void;
  answer(bytes: Buffer): void;
}

export function hostOf(address: string): string {
  return address.slice(0, address.lastIndexOf(':'));
}

/**
 * Appends the unknown field if the sender is upgraded. Frames between StoreSvrs are left alone, because they end with a
 * checksum and their hello frame states the version.
 */
export function encode(bytes: Uint8Array, { isUpgraded }: Dialect, path: string): Buffer {
  const own = Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  return isUpgraded && !path.includes('PeerService') ? Buffer.concat([own, FIELD_OF_LATER]) : own;
}

/** Creates an error as gRPC itself reports it, without the trailer that seqsvr adds. */
export function statusError(code: status, details: string): ServiceError {
  return Object.assign(new Error(details), { code, details, metadata: new Metadata() });
}
