import { logVerbosity, setLogVerbosity } from '@grpc/grpc-js';
import { assert } from '../base/assert.ts';
import { Canceller, onAbort } from '../base/cancellation.ts';
import { sleep } from '../base/clock.ts';
import { SeqError } from '../base/errors.ts';
import type { Observer } from '../base/observer.ts';
import type { AuditEvent } from './auth/audit.ts';
import { type Channel, type DialOptions, type DialSecurity, GrpcChannel } from './client/channel.ts';
import { processHosts } from './client/host-cache.ts';
import { acceptsConnection } from './client/tcp-probe.ts';
import { GrpcServer, type RpcServer, type ServeOptions, type ServerSecurity } from './server/server.ts';

/**
 * Carries all calls and streams between processes. Production uses gRPC. The simulator supplies its own network and
 * runs the code above it unchanged.
 */
export interface Transport {
  channel(options: DialOptions): Channel;
  /** Binds and serves. Throws INVALID_ARGUMENT if the address is in use or not local. */
  serve(options: ServeOptions): Promise<RpcServer>;
  /** See acceptsConnection(). An AllocSvr whose transport lacks it takes no part in probing. */
  readonly probe?: typeof acceptsConnection | undefined;
}

export const grpcTransport: Transport = {
  channel: (options) => new GrpcChannel(options),
  serve: (options) => GrpcServer.start(options),
  probe: acceptsConnection,
};

/** The gRPC transport of a node, with an audit trail. It uses TLS unless `dial` and `serve` are omitted. */
export function nodeTransport(options: {
  readonly dial?: DialSecurity | undefined;
  readonly serve?: ServerSecurity | undefined;
  /** Where to connect for the advertised address of each node in this process. */
  readonly localRoutes?: ReadonlyMap<string, string> | undefined;
  readonly audit: Observer<AuditEvent>;
  readonly onBlocked?: (address: string) => void;
  readonly onResetFlood?: (address: string) => void;
  readonly onPassword?: () => void;
}): Transport {
  const { dial, serve, audit, onBlocked, onResetFlood, onPassword } = options;
  assert(
    (dial === undefined) === (serve === undefined),
    'a node must use TLS for both dialing and serving, or for neither',
  );
  return {
    channel: (given) => new GrpcChannel({ via: options.localRoutes?.get(given.address), ...given, security: dial }),
    serve: (given) => GrpcServer.start({ ...given, security: serve, audit, onBlocked, onResetFlood, onPassword }),
    probe: acceptsConnection,
  };
}

/** Marks all calls as exempt from quotas, for a gateway that has already charged its own callers. */
export function withoutQuota(transport: Transport, forwarder: string): Transport {
  return {
    channel: (given) => transport.channel({ ...given, forwarder }),
    serve: (given) => transport.serve(given),
  };
}

/**
 * A gRPC transport that cannot serve. `security` is `undefined` for plaintext. `request` is the request id that the
 * audit trail records for every call.
 */
export function clientTransport(options: {
  readonly security?: DialSecurity | undefined;
  readonly request?: string | undefined;
}): Transport {
  return {
    channel: (given) => new GrpcChannel({ ...given, ...options }),
    serve: () => Promise.reject(new SeqError('CLOSED', 'a client transport cannot serve')),
  };
}

/**
 * Starts the timeout of a call only after the first lookup of its host name, or at the monotonic time `untilMs`. A
 * command knows no address when it starts, and makes many of its calls only once.
 */
export function withLookupWait(transport: Transport, untilMs: number): Transport {
  const channel = (given: DialOptions): Channel => {
    const inner = transport.channel(given);
    const call = inner.call.bind(inner);
    inner.call = async (method, request, options) => {
      const waiting = new Canceller();
      const stop = (): void => waiting.abort(undefined);
      const detach = onAbort([options.signal], stop);
      void processHosts.preload([given.address]).then(stop);
      if (!options.signal?.aborted) await sleep(given.clock, Math.max(0, untilMs - given.clock.nowMs()), waiting);
      detach();
      return call(method, request, options);
    };
    return inner;
  };
  return { channel, serve: (given) => transport.serve(given) };
}

/**
 * Stops grpc-js from logging to stderr, unless its environment variables ask for it. Only programs may call this; the
 * client library must not, because the process belongs to its user.
 */
export function quietGrpc(): void {
  const verbosity = process.env['GRPC_VERBOSITY'] ?? process.env['GRPC_NODE_VERBOSITY'];
  if (verbosity === undefined) setLogVerbosity(logVerbosity.NONE);
}
