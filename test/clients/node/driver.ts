import { EventEmitter, on, once } from 'node:events';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { Redis } from 'ioredis';
import { messageOf } from '../../../src/base/errors.ts';

/**
 * Runs the requests of ../driver.ts. The arguments are the library, and the folder in which node-redis is installed.
 */
const [libraryName, folder = ''] = process.argv.slice(2);

interface Library {
  readonly opened: Promise<unknown>;
  incr(key: string): Promise<unknown>;
  incrBy(key: string, count: number): Promise<unknown>;
  get(key: string): Promise<unknown>;
  incrAll(keys: readonly string[], kind: 'pipeline' | 'multi'): Promise<unknown>;
  readonly call: (words: readonly string[]) => Promise<unknown>;
  /** Resolves with a function that unsubscribes. */
  subscribe(channel: string): Promise<() => Promise<unknown>>;
  close(): void;
}

/** The part of node-redis that is used here. Its own types are not installed when this file compiles. */
interface NodeRedis extends Pick<Library, 'incr' | 'incrBy' | 'get'> {
  readonly isOpen: boolean;
  on(event: 'error', listener: (error: unknown) => void): void;
  connect(): Promise<unknown>;
  multi(): { incr(key: string): unknown; exec(): Promise<unknown>; execAsPipeline(): Promise<unknown> };
  sendCommand(words: readonly string[]): Promise<unknown>;
  duplicate(): NodeRedis;
  subscribe(channel: string, listener: (text: string, channel: string) => void): Promise<unknown>;
  unsubscribe(): Promise<unknown>;
  destroy(): void;
}

const subscriber = new EventEmitter();
const messages = on(subscriber, 'message');
let unsubscribe: (() => Promise<unknown>) | undefined;
let library: Library | undefined;
for await (const line of createInterface({ input: process.stdin })) {
  const [verb = '', ...args] = line.split(' ');
  console.log(await run(verb, args).then((reply) => ['ok', reply].flat(Infinity).join(' '), showError));
}
library?.close();

async function run(verb: string, args: readonly string[]): Promise<unknown> {
  const [first = '', second = ''] = args;
  if (verb === 'connect') {
    library?.close();
    return connect(first, second === 'resp2');
  }
  if (library === undefined) throw new Error('connect first');
  if (verb === 'subscribe') return void (unsubscribe = await library.subscribe(first));
  if (verb === 'message') return (await messages.next()).value;
  if (verb === 'unsubscribe') return unsubscribe?.();
  if (verb === 'incr') return library.incr(first);
  if (verb === 'incrby') return library.incrBy(first, Number(second));
  if (verb === 'get') return library.get(first);
  return verb === 'pipeline' || verb === 'multi' ? library.incrAll(args, verb) : library.call(args);
}

/** Both libraries reconnect for ever, and report a refused handshake as an event. */
function connect(url: string, isResp2: boolean): Promise<unknown> {
  return new Promise((resolve, reject) => {
    library = (libraryName === 'ioredis' ? openIoredis : openNodeRedis)(url, isResp2, reject);
    const { opened, call } = library;
    opened.then(() => call(['ECHO', 'connected'])).then(resolve, reject);
  });
}

function openIoredis(url: string, isResp2: boolean, onError: (error: unknown) => void): Library {
  const client = new Redis(url, isResp2 ? { protocol: 2 } : {}).on('error', onError);
  return {
    opened: once(client, 'ready'),
    incr: (key) => client.incr(key),
    incrBy: (key, count) => client.incrby(key, count),
    get: (key) => client.get(key),
    incrAll: async (keys, kind) => {
      const batch = kind === 'multi' ? client.multi() : client.pipeline();
      for (const key of keys) batch.incr(key);
      return (await batch.exec())?.map(([error, reply]) => {
        if (error !== null) throw error;
        return reply;
      });
    },
    call: ([name = '', ...args]) => client.call(name, ...args),
    subscribe: async (channel) => {
      const own = client.duplicate().on('message', (...message) => subscriber.emit('message', ...message));
      await own.subscribe(channel);
      return () => own.unsubscribe().then(() => own.quit());
    },
    close: () => client.disconnect(),
  };
}

function openNodeRedis(url: string, isResp2: boolean, onError: (error: unknown) => void): Library {
  const { createClient } = createRequire(join(folder, 'package.json'))('redis') as {
    createClient: (options: object) => NodeRedis;
  };
  const client = createClient({ url, ...(isResp2 && { RESP: 2 }) });
  client.on('error', onError);
  return {
    opened: client.connect(),
    incr: (key) => client.incr(key),
    incrBy: (key, count) => client.incrBy(key, count),
    get: (key) => client.get(key),
    incrAll: (keys, kind) => {
      const batch = client.multi();
      for (const key of keys) batch.incr(key);
      return kind === 'multi' ? batch.exec() : batch.execAsPipeline();
    },
    call: (words) => client.sendCommand(words),
    subscribe: async (channel) => {
      const own = client.duplicate();
      await own.connect();
      await own.subscribe(channel, (text, name) => subscriber.emit('message', name, text));
      return () => own.unsubscribe().then(() => own.destroy());
    },
    close: () => client.isOpen && client.destroy(),
  };
}

function showError(error: unknown): string {
  return `error ${messageOf(error).replaceAll('\n', ' ')}`;
}
