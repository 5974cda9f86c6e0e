import { connect } from 'node:tls';
import { ReplyError, RespClient, type Value } from '../../harness/interfaces/resp.ts';
import type { Port } from './cluster.ts';

/**
 * One conversation, in this order. `$key` and `$uid` are counters that take plain numbers, `$inbox`, `$chat` and
 * `$user` are counters that have readers, and `$ticket` is the ticket that was given last.
 */
export const COMMANDS: readonly string[] = [
  'ROLE',
  'SEQ.RESERVE ID first_write-1 KEY $chat',
  'SEQ.RESERVE ID first_write-1 KEY $chat',
  'SEQ.SETTLE $ticket 1',
  'SEQ.STABLE BLOCK 30000 KEY $chat 0',
  `SEQ.RESERVE ID ${'a'.repeat(128)} KEY $chat`,
  'SEQ.CANCEL $ticket',
  'SEQ.RESERVE ID a.b KEY $chat',
  'UNSUBSCRIBE',
  'SEQ.RESERVE ID given-up KEY $chat',
  'SEQ.CANCEL ID given-up KEY $chat',
  'SEQ.STABLE BLOCK 30000 KEY $chat 2',
  'SEQ.CANCEL ID never-sent KEY $chat',
  'PING',
  'PING hello',
  'ECHO hello',
  'SELECT 0',
  // The caller's certificate comes before any token.
  'AUTH nonsense',
  'INFO',
  'COMMAND',
  'CONFIG GET save',
  'CLIENT ID',
  'CLIENT GETNAME',
  'CLIENT SETNAME shop',
  'CLIENT GETNAME',
  'INCR $key',
  'incr $key',
  'INCRBY $key 100',
  'SEQ.NEXT KEY $key',
  'SEQ.NEXT UID $uid',
  'SEQ.NEXT UID $uid COUNT 5 FLOOR 1 STRICT',
  'SEQ.CURRENT UID $uid',
  'SEQ.CURRENT KEY $key FLOOR 1 STRICT',
  'SEQ.ADVANCE UID $uid 50',
  'SEQ.ADVANCE KEY $key 7',
  'SETNX $key 200',
  'SET $key 300 NX',
  'INCR $key',
  'GET __Booksleeve_TieBreak',
  'MULTI',
  'INCR $key',
  'SEQ.NEXT UID $uid',
  'EXEC',
  'MULTI',
  'INCR $key',
  'DISCARD',
  'SEQ.RESERVE KEY $inbox $inbox',
  'SEQ.SETTLE $ticket 1',
  'SEQ.STABLE BLOCK 30000 KEY $inbox 0',
  'SEQ.STABLE KEY $inbox 1',
  'SEQ.STABLE WITHRECENT KEY $inbox 1',
  'SEQ.STABLE KEY $inbox 1000000',
  'SEQ.RESERVE UID $user',
  'SEQ.CANCEL $ticket',
  'SEQ.STABLE BLOCK 30000 UID $user 0',
  // The second number stays open, so the third may only be shown.
  'SEQ.RESERVE UID $user',
  'SEQ.RESERVE UID $user',
  'SEQ.SETTLE $ticket 1',
  'SEQ.STABLE BLOCK 30000 EARLY UID $user 1 0',
  'INCRBY $key 0',
  'INCRBY $key 1000001',
  'SEQ.NEXT UID x',
  'SEQ.NEXT UID 18446744073709551615',
  'SEQ.ADVANCE UID $uid 9223372036854775807',
  'SEQ.SETTLE nonsense 1',
  'HELLO 3',
  'CLIENT SETINFO LIB-NAME ioredis',
  'CONFIG GET save',
  'SET $key 1 NX',
  'INCR $key',
  'SEQ.CURRENT UID $uid',
  'RESET',
  'CLIENT GETNAME',
  'QUIT',
];

/** Commands that must stay errors, whatever their words: each would repeat numbers or mislead its caller. */
export const REFUSED: readonly string[] = [
  'GET a',
  'SET a 1',
  'GETSET a 1',
  'DEL a',
  'FLUSHDB',
  'DECR a',
  'INCRBYFLOAT a 1.5',
  'EXPIRE a 1',
  'TTL a',
  'EXISTS a',
  'KEYS *',
  'SCAN 0',
  'HINCRBY a b 1',
  'EVAL return 0',
  'WATCH a',
  'PUBLISH a 1',
  'PSUBSCRIBE *',
  'SUBSCRIBE news',
  'SELECT 1',
  'HELLO 4',
  'INCR',
];

/** The lines of INFO by which clients choose their mode. */
const INFO_LINES = /^(?:redis_mode|loading|role):.*/gm;
const ERROR_CODE = /\b(?:INVALID_ARGUMENT|OUT_OF_RANGE)\b/;

export function connectRedis({ host, port, tls }: Port): RespClient {
  return new RespClient(connect({ host, port, ...tls }));
}

/**
 * Sends commands on counters that are unused and begin at `firstUid`. Returns each command with its reply, in a form
 * that depends neither on those counters nor on chance.
 */
export async function converse(
  port: Port,
  commands: readonly string[],
  firstUid: number,
): Promise<(readonly [string, unknown])[]> {
  const names = new Map([
    ['$key', `orders/${firstUid}`],
    ['$inbox', `inbox/${firstUid}`],
    ['$chat', `chat/${firstUid}`],
    ['$uid', String(firstUid)],
    ['$user', String(firstUid + 1)],
  ]);
  const client = connectRedis(port);
  const replies: (readonly [string, unknown])[] = [];
  for (const command of commands) {
    const reply = await client.call(...command.split(' ').map((word) => names.get(word) ?? word));
    if (command.startsWith('SEQ.RESERVE') && Array.isArray(reply)) names.set('$ticket', String(reply[0]));
    replies.push([command, promisedOf(command, withPlaceholders(reply, names))]);
  }
  await client.closed;
  return replies;
}

/** An error keeps only its code, because its other words may change. */
function withPlaceholders(reply: Value, names: ReadonlyMap<string, string>): Value {
  if (reply instanceof ReplyError) return `error ${ERROR_CODE.exec(reply.message)?.[0] ?? reply.message}`;
  if (Array.isArray(reply)) return reply.map((item: Value) => withPlaceholders(item, names));
  return [...names].find(([, name]) => name === reply)?.[0] ?? reply;
}

/** Leaves out ids and tokens, which differ from run to run, and what a later release may add. */
function promisedOf(command: string, reply: Value): unknown {
  if (command === 'CLIENT ID') return typeof reply;
  if (command === 'INFO' && typeof reply === 'string') return reply.match(INFO_LINES);
  if (command === 'HELLO 3') {
    const { server, proto, mode, role } = reply as Readonly<Record<string, Value>>;
    return { server, proto, mode, role };
  }
  if (command.includes(' EARLY ') && Array.isArray(reply))
    return reply.map(([name, upTo, showUpTo, token]: Value[]) => [name, upTo, showUpTo, typeof token]);
  return reply;
}
