import { ok } from 'node:assert';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { Agent, type IncomingMessage, request } from 'node:http';
import { json } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { credentials } from '@grpc/grpc-js';
import { SeqServiceClient } from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { type Feature, LARGE_SIZE } from './loads.ts';
import { type Call, type Prepare, sliceAt } from './workload.ts';

type Method = 'next' | 'nextMany' | `${'reserve' | 'settle' | 'stable'}${'' | 'Many'}`;

/** The fields of a request, as the HTTP port names them. */
interface Fields {
  readonly key?: string;
  readonly keys?: readonly string[];
  readonly count?: number;
  readonly id?: string;
  readonly seq?: unknown;
  readonly after?: unknown;
  readonly items?: readonly Fields[];
}

interface Answer {
  readonly seq?: unknown;
  readonly error?: unknown;
  readonly items?: readonly Answer[];
}

type Port = (method: Method, fields: Fields) => Promise<Answer>;

/** The features as requests, for callers without a library. */
export function portCalls(port: Port): Prepare {
  const ask: Port = async (method, fields) => {
    const answer = await port(method, fields);
    const { error } = [answer, ...(answer.items ?? [])].find((each) => each.error) ?? {};
    ok(!error, JSON.stringify(error));
    return answer;
  };
  const writeMany = async (keys: readonly string[]): Promise<readonly Answer[]> => {
    const id = randomUUID();
    const { items = [] } = await ask('reserveMany', { items: keys.map((key) => ({ key, id })) });
    await ask('settleMany', { items: keys.map((key, at) => ({ key, id, seq: items[at]!.seq })) });
    return items;
  };
  return async ({ feature, size, keys }) => {
    const written: Answer[] = [];
    while (feature.startsWith('sync') && written.length < keys.length)
      written.push(...(await writeMany(keys.slice(written.length, written.length + LARGE_SIZE))));
    const cursors = written.map(({ seq }, at) => ({ key: keys[at]!, after: seq }));
    const calls: Readonly<Partial<Record<Feature, Call>>> = {
      next: (at) => ask('next', { key: keys[at]!, count: 1 }),
      nextRange: (at) => ask('next', { key: keys[at]!, count: size }),
      nextMany: (at) => ask('nextMany', { keys: sliceAt(keys, at, size) }),
      write: async (at) => {
        const [key, id] = [keys[at]!, randomUUID()];
        await ask('settle', { key, id, seq: (await ask('reserve', { key, id })).seq });
      },
      writeMany: (at) => writeMany(sliceAt(keys, at, size)),
      sync: (at) => ask('stable', cursors[at]!),
      syncMany: (at) => ask('stableMany', { items: sliceAt(cursors, at, size) }),
    };
    return calls[feature]!;
  };
}

export function httpPort(address: string): Port {
  const options = {
    agent: new Agent({ keepAlive: true }),
    method: 'POST',
    headers: { 'content-type': 'application/json' },
  };
  return async (method, fields) => {
    const sent = request(`http://${address}/v1/${fields.items ? 'counters' : 'keys'}:${method}`, options);
    const [response] = (await once(sent.end(JSON.stringify(fields)), 'response')) as [IncomingMessage];
    return (await json(response)) as Answer;
  };
}

export function grpcPort(address: string): Port {
  const stub = new SeqServiceClient(address, credentials.createInsecure());
  const messageOf = ({ key, items, ...fields }: Fields): object => ({
    floor: 0n,
    floors: [],
    strict: false,
    cancel: false,
    waitMs: 0,
    token: 0n,
    key,
    counter: { $case: 'key', value: key },
    items: items?.map(messageOf),
    ...fields,
  });
  return (method, fields) => {
    const name = method === 'next' ? 'nextKey' : method === 'nextMany' ? 'nextManyKeys' : method;
    const send = stub[name].bind(stub) as (message: object, done: (error: unknown, answer: Answer) => void) => void;
    return promisify(send)(messageOf(fields));
  };
}
