import type { MethodDefinition } from '@grpc/grpc-js';
import { unreachable } from '../../../src/base/assert.ts';
import { systemClock as clock, sleep } from '../../../src/base/clock.ts';
import { type ErrorCode, SeqError } from '../../../src/base/errors.ts';
import { runProgram } from '../../../src/cli/program.ts';
import { SeqClient } from '../../../src/client/client.ts';
import type { Local } from '../../../src/gateway/backend.ts';
import { HttpGateway } from '../../../src/gateway/http/server.ts';
import { type ManyType, type Operation, type OperationOf, OPERATIONS } from '../../../src/model/operation.ts';
import { GrpcChannel } from '../../../src/rpc/client/channel.ts';
import { SeqServiceService, SettleOutcome } from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { backendTo } from '../../harness/fixtures/backend.ts';
import { ask } from '../gateway/http/client.ts';
import { redis } from './redis.ts';

/** A uid or a key. */
export type Name = bigint | string;
/** The fields of an answer, under the names that HTTP gives them. A number may be a bigint or a decimal string. */
export type Answer = Readonly<Record<string, unknown>>;

/** One way to reach a server. A call that fails rejects with a SeqError. */
export interface Protocol {
  /** Set if the gateway names reservations itself, and gives the caller a ticket. */
  readonly hasTickets?: true;
  perform(operation: Operation<Name>): Promise<Answer>;
  /** Returns the number or the error code for each name, as text. The names are all uids or all keys. */
  nextMany(names: readonly Name[]): Promise<string[]>;
  /**
   * Sends operations of one type in one request. An item that fails has an `error`. Absent if the protocol has no such
   * request.
   */
  performMany?(operations: readonly OperationOf<ManyType, Name>[], waitMs?: number): Promise<Answer[]>;
  close(): unknown;
}

/** A protocol that is added here runs the whole contract against every server. */
export const PROTOCOLS: Readonly<Record<string, (address: string, local?: Local) => Protocol | Promise<Protocol>>> = {
  'the Node client': nodeClient,
  'unary gRPC': unaryGrpc,
  HTTP: http,
  "Redis' protocol, at the owner": redis,
  "Redis' protocol, forwarded": (address) => redis(address),
  'seqctl seq': seqctl,
};

const TIMEOUT_MS = 15_000;
const OUTCOMES = new Map<SettleOutcome, string>([
  [SettleOutcome.SETTLE_OUTCOME_IN_TIME, 'inTime'],
  [SettleOutcome.SETTLE_OUTCOME_LATE, 'late'],
  [SettleOutcome.SETTLE_OUTCOME_UNKNOWN, 'unknown'],
]);

function nodeClient(address: string): Protocol {
  const client = SeqClient.lazy({ endpoints: [address], timeoutMs: TIMEOUT_MS });
  return {
    async perform(operation) {
      const counter =
        typeof operation.counter === 'bigint' ? client.uid(operation.counter) : client.key(operation.counter);
      switch (operation.type) {
        case 'next':
          return { ...(await counter.nextRange(operation.count, { floor: operation.floor })) };
        case 'current':
          return { ...(await counter.current({ floor: operation.floor })) };
        case 'advance':
          return { seq: await counter.advance(operation.to) };
        case 'reserve':
          return { ...(await counter.reserve({ id: operation.id, floor: operation.floor })) };
        case 'settle':
          return { outcome: await counter.settle(operation.id, { seq: operation.seq, cancel: operation.cancel }) };
        case 'stable':
          return {
            ...(await counter.stability({ after: operation.after, waitMs: operation.waitMs, token: operation.token })),
          };
        default:
          return unreachable(operation);
      }
    },
    async nextMany(names) {
      const items = await (kindOf(names[0]) === 'uid'
        ? client.nextMany(names)
        : client.nextManyKeys(names.map(String)));
      return items.map((item) => (typeof item === 'bigint' ? String(item) : item.code));
    },
    close: () => client.close(),
  };
}

function unaryGrpc(address: string): Protocol {
  const channel = new GrpcChannel({ address, clock });
  const methods = Object.values(SeqServiceService) as unknown as MethodDefinition<object, Answer>[];
  const methodOf = (name: string) => methods.find(({ path }) => path.endsWith(`/${name}`))!;
  const call = async (name: string, fields: object): Promise<Answer> => {
    const method = methodOf(name);
    try {
      return await channel.call(
        method,
        { ...method.requestDeserialize(Buffer.alloc(0)), ...fields },
        { timeoutMs: TIMEOUT_MS },
      );
    } catch (error) {
      // An AllocSvr pauses after its event loop has stalled, as it may on a busy machine. The other protocols retry
      // too.
      if (!SeqError.is(error, 'UNAVAILABLE') || !error.message.includes('lease')) throw error;
      await sleep(clock, 10);
      return call(name, fields);
    }
  };
  return {
    async perform({ type, counter, ...fields }) {
      const kind = kindOf(counter);
      const answer = await call(OPERATIONS[type].methods[kind], {
        ...fields,
        [kind]: counter,
        counter: { $case: kind, value: counter },
      });
      return { ...answer, outcome: OUTCOMES.get(answer['outcome'] as SettleOutcome) };
    },
    async nextMany(names) {
      const { items } = await (kindOf(names[0]) === 'uid'
        ? call('NextMany', { uids: names })
        : call('NextManyKeys', { keys: names }));
      return (items as Item[]).map(textOf);
    },
    async performMany(operations, waitMs = 0) {
      const { methods: names } = OPERATIONS[operations[0]!.type];
      const blank = methodOf(names.uid).requestDeserialize(Buffer.alloc(0));
      const items = operations.map((operation) => ({
        ...blank,
        ...operation,
        counter: { $case: kindOf(operation.counter), value: operation.counter },
      }));
      const answers = (await call(names.many!, { items, waitMs }))['items'] as Answer[];
      // See call(): the refusal of a paused AllocSvr is in the items.
      if (answers.some(({ error }) => (error as Item['error'])?.code === 'UNAVAILABLE'))
        return sleep(clock, 10).then(() => this.performMany!(operations, waitMs));
      return answers.map((answer) => ({ ...answer, outcome: OUTCOMES.get(answer['outcome'] as SettleOutcome) }));
    },
    close: () => channel.close(),
  };
}

async function http(address: string): Promise<Protocol> {
  const backend = backendTo(address);
  const gateway = await HttpGateway.start({
    address: '127.0.0.1:0',
    clock,
    observe: () => undefined,
    onBug: (error) => console.error(error),
  });
  gateway.serve(backend);
  const send = async (path: string, fields?: object): Promise<Answer> => {
    const body = JSON.stringify(fields, (_key, value: unknown) => (typeof value === 'bigint' ? String(value) : value));
    const post = fields === undefined ? {} : { method: 'POST', body };
    const headers = { 'content-type': 'application/json', 'seqsvr-timeout': `${TIMEOUT_MS}ms` };
    const { json } = await ask(gateway.address, { path: `/v1/${path}`, headers, ...post });
    if (json.error !== undefined) throw new SeqError(json.error['code'] as ErrorCode, String(json.error['message']));
    return json;
  };
  return {
    perform(operation) {
      const { type, counter, ...fields } = operation;
      if (typeof counter === 'string') return send(`keys:${type}`, { key: counter, ...fields });
      return operation.type === 'current'
        ? send(`uids/${counter}?floor=${operation.floor}`)
        : send(`uids/${counter}:${type}`, fields);
    },
    async nextMany(names) {
      const plural = `${kindOf(names[0])}s`;
      return ((await send(`${plural}:nextMany`, { [plural]: names }))['items'] as Item[]).map(textOf);
    },
    async performMany(operations, waitMs) {
      const items = operations.map(({ counter, ...fields }) => ({
        [kindOf(counter)]: counter,
        ...fields,
        type: undefined,
        waitMs: undefined,
      }));
      return (await send(`counters:${operations[0]!.type}Many`, { items, waitMs }))['items'] as Answer[];
    },
    close: () => gateway.stop().then(() => backend.close()),
  };
}

function seqctl(address: string): Protocol {
  const run = async (words: readonly string[]): Promise<Answer> => {
    let [printed, told] = ['', ''];
    const output = { out: (text: string) => void (printed += text), talk: (line: string) => void (told += line) };
    await runProgram(['seq', ...words, '--endpoints', address, '--timeout', `${TIMEOUT_MS}ms`, '-o', 'json'], {
      name: 'seqctl',
      output,
    });
    if (printed === '') throw new SeqError(/^error ([A-Z_]+)/.exec(told)?.[1] as ErrorCode, told);
    return JSON.parse(printed) as Answer;
  };
  return {
    perform({ type, counter, ...fields }) {
      const flags = Object.entries(fields).map(([name, value]) =>
        name === 'waitMs' ? `--wait=${value}ms` : `--${name === 'token' ? 'after-token' : name}=${value}`,
      );
      return run([type, typeof counter === 'bigint' ? String(counter) : `--key=${counter}`, ...flags]);
    },
    async nextMany(names) {
      const { items } = await run([
        'next-many',
        ...names.map(String),
        ...(kindOf(names[0]) === 'key' ? ['--keys'] : []),
      ]);
      return (items as { readonly seq?: string; readonly error?: string }[]).map(({ seq, error }) => error ?? seq!);
    },
    close: () => undefined,
  };
}

interface Item {
  readonly seq?: bigint | string;
  readonly error?: { readonly code: string };
}

function textOf({ seq, error }: Item): string {
  return error?.code ?? String(seq);
}

function kindOf(name: Name | undefined): 'uid' | 'key' {
  return typeof name === 'bigint' ? 'uid' : 'key';
}
