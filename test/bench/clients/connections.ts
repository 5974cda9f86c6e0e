import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import http2 from 'node:http2';
import net from 'node:net';
import type { Duplex } from 'node:stream';
import { Redis } from 'ioredis';
import { unreachable } from '../../../src/base/assert.ts';
import { readCertificate } from '../../harness/cluster/init-certificates.ts';
import { portOf } from '../../harness/ports.ts';
import { projectRoot } from '../../harness/project-root.ts';
import { clientOf } from '../../harness/releases/released.ts';
import type { Target } from '../servers/server.ts';
import { openExchange } from '../wire/exchange-client.ts';

/** About the size of a frame with one key. */
const ECHO_MESSAGE = Buffer.alloc(64);

/** One client, as an application has it. */
export interface Connection {
  /** Takes a number of the counter with this index. */
  call(index: number): Promise<unknown>;
  close(): unknown;
}

export interface ClientOptions {
  readonly target: Target;
  /** How many calls the client has in flight. */
  readonly callers: number;
  /** What our client calls. The default is `next` of a key. */
  readonly method?: 'key write' | 'uid write' | undefined;
  /** The checkout whose client is used. The default is this one. */
  readonly root?: string | undefined;
}

export async function connect(options: ClientOptions): Promise<Connection> {
  const { protocol, addresses } = options.target;
  const [address = '', second = ''] = addresses;
  switch (protocol) {
    case 'seqsvr':
      return connectSeqsvr(options);
    case 'exchange':
      return openExchange([address, second]);
    case 'redis':
    case 'redis-wait':
      return connectRedis(options);
    case 'http2': {
      const session = http2.connect(`http://${address}`);
      return { call: echoOver(session.request({ ':method': 'POST', ':path': '/' })), close: () => session.destroy() };
    }
    case 'socket': {
      const socket = net.connect({ host: '127.0.0.1', port: portOf(address), noDelay: true });
      return { call: echoOver(socket), close: () => socket.destroy() };
    }
    case 'http':
      throw new Error('the client for HTTP is wrk');
    default:
      return unreachable(protocol);
  }
}

/** The key and its counter are built for every call, as a request handler does. */
async function connectSeqsvr({ target, method, root = projectRoot }: ClientOptions): Promise<Connection> {
  const { addresses, tls, certificate } = target;
  const { SeqClient } = await clientOf({ root });
  const client = await SeqClient.connect({
    endpoints: addresses,
    ...(tls && { tls: { ca: readFileSync(tls.caFile, 'utf8') }, token: tls.token }),
    ...(certificate && { tls: readCertificate(certificate) }),
  });
  const store = (): void => undefined;
  const calls = {
    next: (index: number) => client.key(`user/${index}`).next(),
    'key write': (index: number) => client.key(`inbox/${index}`).write(store),
    'uid write': (index: number) => client.uid(index).write(store),
  };
  return { call: calls[method ?? 'next'], close: () => client.close() };
}

/** ioredis as it is fastest: auto-pipelining helps concurrent callers and delays a lone one. */
async function connectRedis({
  target: { protocol, addresses, tls, certificate },
  callers,
}: ClientOptions): Promise<Connection> {
  const redis = new Redis({
    host: '127.0.0.1',
    port: portOf(addresses[0] ?? ''),
    enableAutoPipelining: callers > 1,
    ...(tls && { tls: { ca: readFileSync(tls.caFile) }, password: tls.token }),
    ...(certificate && { tls: readCertificate(certificate) }),
  });
  await once(redis, 'ready');
  const incr = (index: number) => redis.incr(`user/${index}`);
  // One WAIT covers all earlier writes of its connection, so the callers of a turn share it.
  let turnsWait: Promise<unknown> | undefined;
  const waitAfterTurn = async (): Promise<unknown> => {
    await new Promise((resolve) => setImmediate(resolve));
    turnsWait = undefined;
    return redis.wait(1, 0);
  };
  const wait = () => (callers > 1 ? (turnsWait ??= waitAfterTurn()) : redis.wait(1, 0));
  const incrAndWait = (index: number) => Promise.all([incr(index), wait()]);
  return { call: protocol === 'redis' ? incr : incrAndWait, close: () => redis.disconnect() };
}

/** Serves one caller, so each chunk is the answer to the one message in flight. */
function echoOver(stream: Duplex): Connection['call'] {
  let answer = (): void => undefined;
  stream.on('data', () => answer());
  return () =>
    new Promise<void>((resolve) => {
      answer = resolve;
      stream.write(ECHO_MESSAGE);
    });
}
