import { unreachable } from '../../../src/base/assert.ts';
import { systemClock as clock } from '../../../src/base/clock.ts';
import { type ErrorCode, SeqError } from '../../../src/base/errors.ts';
import type { Target } from '../../../src/client/routing/table.ts';
import type { Local } from '../../../src/gateway/backend.ts';
import { RedisGateway } from '../../../src/gateway/redis/server.ts';
import { formatTicket, parseTicket, type Ticket } from '../../../src/gateway/redis/ticket.ts';
import type { OperationOf } from '../../../src/model/operation.ts';
import { backendTo } from '../../harness/fixtures/backend.ts';
import { ReplyError, RespClient, type Word } from '../../harness/interfaces/resp.ts';
import type { Answer, Name, Protocol } from './protocols.ts';

const HOLD_MS = 15_000;

/** The contract through the Redis port. The id of an operation stands for the ticket that its reserve returned. */
export async function redis(address: string, local?: Local): Promise<Protocol> {
  const backend = backendTo(address, { local });
  const gateway = await RedisGateway.start({
    address: '127.0.0.1:0',
    clock,
    onBug: (error) => console.error(error),
    limits: { holdMs: HOLD_MS },
  });
  gateway.serve(backend);
  // A blocking read holds its connection, as in Redis.
  const [main, reader] = [new RespClient(gateway.address), new RespClient(gateway.address)];
  const tickets = new Map<string, Ticket>();

  const callOn = async <Reply>(connection: RespClient, words: readonly Word[]): Promise<Reply> => {
    const reply = await connection.call(...words);
    if (reply instanceof ReplyError)
      throw new SeqError(/^\w+ (\w+):/.exec(reply.message)?.[1] as ErrorCode, reply.message);
    return reply as Reply;
  };
  const call = <Reply = string>(...words: readonly Word[]): Promise<Reply> => callOn(main, words);
  const take = (name: Name, count: number, floor = 0n): Promise<string | bigint> =>
    typeof name === 'string' && floor === 0n
      ? call('INCRBY', name, count)
      : call('SEQ.NEXT', ...wordsOf(name), 'COUNT', count, 'FLOOR', floor);

  /** A record is late whatever time it took, in time whatever time it took, or unknown to the owner. */
  async function settle({ counter, id, seq, cancel }: OperationOf<'settle', Name>): Promise<Answer> {
    const known = tickets.get(`${wordsOf(counter).join(' ')} ${id}`) ?? {
      id,
      lastsMs: 1,
      seqs: new Map([[counter as Target, 1n]]),
    };
    const ticket = formatTicket(seq === undefined ? known : { ...known, seqs: new Map([[counter as Target, seq]]) });
    if (cancel === true) await call('SEQ.CANCEL', ticket);
    const [ifQuick, ifSlow] = [
      await call<string[]>('SEQ.SETTLE', ticket, 0),
      await call<string[]>('SEQ.SETTLE', ticket, 3_600_000),
    ];
    return { outcome: ['inTime', 'unknown', 'late'][ifQuick.length + ifSlow.length] };
  }

  return {
    hasTickets: true,
    async perform(operation) {
      const counter = wordsOf(operation.counter);
      switch (operation.type) {
        case 'next': {
          const last = BigInt(await take(operation.counter, operation.count, operation.floor));
          return { first: last - BigInt(operation.count - 1), last };
        }
        case 'current': {
          const [seq, kind] = await call<string[]>('SEQ.CURRENT', ...counter, 'FLOOR', operation.floor);
          return { seq, exact: kind === 'exact' };
        }
        case 'advance':
          return { seq: await call('SEQ.ADVANCE', ...counter, operation.to) };
        case 'reserve': {
          const [ticket = '', seq] = await call<string[]>('SEQ.RESERVE', ...counter);
          tickets.set(`${counter.join(' ')} ${operation.id}`, parseTicket(ticket));
          return { seq };
        }
        case 'settle':
          return settle(operation);
        case 'stable': {
          const { after, waitMs, token: known } = operation;
          const query = known === undefined ? [...counter, after] : ['EARLY', ...counter, after, known];
          if (waitMs > 0) await callOn(reader, ['SEQ.STABLE', 'BLOCK', waitMs, ...query]);
          // A counter without a row has no number above the cursor.
          const [[, stable, latest, token] = ['', after, after]] = await callOn<string[][]>(reader, [
            'SEQ.STABLE',
            'EARLY',
            ...counter,
            after,
            0,
          ]);
          return { stable, latest, token };
        }
        default:
          return unreachable(operation);
      }
    },
    nextMany: (names) =>
      Promise.all(names.map((name) => take(name, 1).then(String, (error: unknown) => (error as SeqError).code))),
    close: () => gateway.stop().then(() => backend.close()),
  };
}

function wordsOf(name: Name): Word[] {
  return [typeof name === 'bigint' ? 'UID' : 'KEY', name];
}
