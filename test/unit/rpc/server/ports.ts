import { connect as connectHttp2 } from 'node:http2';
import type { Socket } from 'node:net';
import { expect } from 'chai';
import { RedisGateway } from '../../../../src/gateway/redis/server.ts';
import { HttpGateway } from '../../../../src/gateway/http/server.ts';
import type { Role } from '../../../../src/rpc/auth/access.ts';
import { type FrameStream, peerMethods, peerServiceOf } from '../../../../src/rpc/codec/peer.ts';
import { RouteServiceService } from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import type { PortOptions } from '../../../../src/rpc/server/listener.ts';
import { GrpcServer, type ServerSecurity } from '../../../../src/rpc/server/server.ts';
import { Handlers } from '../../../../src/rpc/server/service.ts';
import { AdminServer } from '../../../../src/telemetry/admin-server.ts';
import { fakeBackend } from '../../../harness/fixtures/backend.ts';
import { debugParts } from '../../telemetry/debug-fixture.ts';

export type Options = PortOptions & { readonly security?: ServerSecurity | undefined };

/** A kind of port, and how a caller uses it. */
export interface Port {
  readonly name: string;
  readonly alpn: string;
  /** A role that may send the request. */
  readonly role: Role;
  /** Whether a closing server waits for the first request of a connection. */
  readonly awaitsRequests?: true;
  /** Starts a server that answers each request once `work` has resolved. */
  start(options: Options, work: () => Promise<void>): Promise<{ readonly address: string; close(): Promise<void> }>;
  /** Returns a function that sends one request on the socket, and resolves to whether it succeeded. */
  callerOn(socket: Socket): () => Promise<boolean>;
}

const onBug = (error: unknown): void => void expect.fail(String(error));

/** Add each new port here, so that listener.test.ts runs against it. */
export const PORTS: readonly Port[] = [
  {
    name: 'the gRPC port',
    alpn: 'h2',
    role: 'client',
    start(options, work) {
      const getRoute = new Handlers({ clock: options.clock, onBug }).unary(() => work().then(() => ({})));
      return GrpcServer.start({
        ...options,
        services: [{ definition: RouteServiceService, implementation: { getRoute } }],
      });
    },
    callerOn: (socket) => grpcCaller(socket, RouteServiceService.getRoute.path),
  },
  {
    name: 'the peer port',
    alpn: 'h2',
    role: 'store',
    start(options, work) {
      const deliver = (stream: FrameStream): void =>
        void stream.once('data', () => void work().then(() => stream.end()));
      return GrpcServer.start({ ...options, services: [peerServiceOf({ deliver })] });
    },
    callerOn: (socket) => grpcCaller(socket, peerMethods.deliver.path),
  },
  {
    name: 'the HTTP port',
    alpn: 'http/1.1',
    role: 'client',
    awaitsRequests: true,
    async start(options, work) {
      const gateway = await HttpGateway.start({ ...options, observe: () => undefined, onBug });
      const current = () => work().then(() => ({ seq: 0n, exact: true }));
      gateway.serve(fakeBackend({ perform: current }));
      return { address: gateway.address, close: () => gateway.stop() };
    },
    callerOn: (socket) => httpCaller(socket, '/v1/uids/1'),
  },
  {
    name: 'the Redis port',
    alpn: 'redis',
    role: 'client',
    async start(options, work) {
      const gateway = await RedisGateway.start({ ...options, onBug });
      const current = () => work().then(() => ({ seq: 0n, exact: true }));
      gateway.serve(fakeBackend({ perform: current }));
      return { address: gateway.address, close: () => gateway.stop() };
    },
    callerOn: (socket) =>
      textCaller(socket, { request: '*3\r\n$11\r\nSEQ.CURRENT\r\n$3\r\nUID\r\n$1\r\n1\r\n', success: '*2' }),
  },
  {
    name: 'the admin port',
    alpn: 'http/1.1',
    role: 'admin',
    start(options, work) {
      const metrics = { contentType: 'text/plain', render: () => work().then(() => '') };
      return AdminServer.start({ ...options, metrics, checks: [], debug: debugParts(), onBug });
    },
    callerOn: (socket) => httpCaller(socket, '/metrics'),
  },
];

function grpcCaller(socket: Socket, path: string): () => Promise<boolean> {
  const session = connectHttp2('http://localhost', { createConnection: () => socket }).on('error', () => undefined);
  return () =>
    new Promise((resolve) => {
      if (session.closed || session.destroyed) return resolve(false);
      const stream = session.request({
        ':method': 'POST',
        ':path': path,
        'content-type': 'application/grpc',
        te: 'trailers',
      });
      const onHeaders = (headers: Record<string, unknown>): void =>
        void (headers['grpc-status'] === '0' && resolve(true));
      stream.on('response', onHeaders).on('trailers', onHeaders);
      stream.on('error', () => resolve(false)).on('close', () => resolve(false));
      stream.resume().end(Buffer.alloc(5));
    });
}

function httpCaller(socket: Socket, path: string): () => Promise<boolean> {
  return textCaller(socket, { request: `GET ${path} HTTP/1.1\r\nhost: localhost\r\n\r\n`, success: 'HTTP/1.1 200' });
}

function textCaller(
  socket: Socket,
  { request, success }: { readonly request: string; readonly success: string },
): () => Promise<boolean> {
  socket.resume();
  return () =>
    new Promise((resolve) => {
      if (socket.destroyed) return resolve(false);
      socket
        .once('data', (chunk: Buffer) => resolve(chunk.toString().startsWith(success)))
        .once('close', () => resolve(false));
      socket.write(request);
    });
}
