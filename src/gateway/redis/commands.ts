import { SeqError, show } from '../../base/errors.js';
import { COUNTER_COMMANDS } from './counter-commands.js';
import type { Words } from './parser.js';
import { RECORD_COMMANDS } from './record-commands.js';
import { array, bulk, bulkBytes, errorLine, integer, OK, type Reply } from './reply.js';
import type { Command, Session } from './session.js';

/** Clients choose their handshake by this version. It is the first with RESP3 and CLIENT SETINFO. */
const REDIS_VERSION = '7.2.0';
const NAME_BYTES_MAX = 256;
/** The libraries that read an integer reply into a JavaScript number, by the name that they send. */
const ROUNDING_LIBRARIES = /^(ioredis|iovalkey|node-redis)/;
const WRONG_TOKEN = errorLine('WRONGPASS UNAUTHENTICATED: the password must be a token that is known here');

/** What clients send when they connect or check their connection. None of it needs credentials. */
const HANDSHAKE_COMMANDS: Readonly<Record<string, Command>> = {
  PING: { usage: '[message]', arity: [0, 1], run: ping },
  ECHO: { usage: 'message', arity: [1, 1], run: (words) => bulkBytes(words.text(1)) },
  HELLO: { usage: '[2|3 [AUTH user token] [SETNAME name]]', arity: [0, 6], run: hello },
  AUTH: {
    usage: '[user] token',
    arity: [1, 2],
    run: (words, session) => (session.authenticate(words.text(words.count - 1)) ? OK : WRONG_TOKEN),
  },
  SELECT: {
    usage: '0',
    arity: [1, 1],
    run: (words) =>
      words.text(1) === '0'
        ? OK
        : errorLine('ERR there is only database 0: keep counters apart with a prefix in their keys'),
  },
  CLIENT: { usage: 'ID|GETNAME|SETNAME|SETINFO ...', arity: [1, Infinity], run: client },
  INFO: { usage: '[section ...]', arity: [0, Infinity], run: (_words, { host }) => info(host.backend === undefined) },
  COMMAND: {
    usage: '...',
    arity: [0, Infinity],
    run: (words, session) => (words.keyword(1) === 'DOCS' ? map(session, {}) : array([])),
  },
  CONFIG: {
    usage: 'GET parameter',
    arity: [1, Infinity],
    run: (words, session) => (words.keyword(1) === 'GET' ? map(session, {}) : unknown(words)),
  },
};

/** All commands, by their name in upper case. The connection itself handles MULTI, EXEC, DISCARD, RESET and QUIT. */
export const COMMANDS: ReadonlyMap<string, Command> = new Map(
  Object.entries({ ...HANDSHAKE_COMMANDS, ...COUNTER_COMMANDS, ...RECORD_COMMANDS }),
);

/** The commands of Redis that callers may expect of a counter, with the reason why it cannot work and the cure. */
const REFUSALS: ReadonlyMap<string, string> = new Map(
  Object.entries({
    'GET MGET':
      'a sequence has gaps, so its value is neither a count nor a safe cursor; ' +
      'use SEQ.CURRENT for an upper bound, or SEQ.STABLE to read',
    'SET MSET SETEX PSETEX GETSET': 'a sequence never goes back; use SEQ.ADVANCE KEY name number to move it forward',
    'DEL UNLINK GETDEL RENAME FLUSHDB FLUSHALL':
      'a sequence never starts again, because its numbers would repeat; use INCR on a new key',
    'DECR DECRBY INCRBYFLOAT':
      'a sequence only moves forward, by whole numbers; use INCR or INCRBY, and keep counts in Redis',
    'EXPIRE PEXPIRE EXPIREAT PEXPIREAT PERSIST TTL PTTL GETEX':
      'a key never expires, and an unused one costs nothing; use INCR alone, and keep rate limiters in Redis',
    'EXISTS TYPE KEYS SCAN DBSIZE':
      'keys are not stored, so every key has a counter; use SEQ.ADVANCE to seed one, which is safe to repeat',
    'HINCRBY HGET HSET': 'there are no hashes; use INCR on a key that joins the name and the field',
    'EVAL EVALSHA SCRIPT FCALL FUNCTION':
      'there are no scripts; use INCRBY for a range, SEQ.ADVANCE to seed a key, and SEQ.RESERVE to write',
    WATCH: 'counters have different owners and share no transaction; use INCR, which is atomic, or SEQ.ADVANCE',
    'CLUSTER SENTINEL':
      'any gateway serves every key; use a standalone client, with a sidecar or a balancer as its address',
    'PSUBSCRIBE SSUBSCRIBE': 'keys are not stored, so no pattern can match them; use SUBSCRIBE stable:key:NAME',
    'PUBLISH SPUBLISH': 'a channel tells the stable number of its counter; use SEQ.RESERVE and SEQ.SETTLE to move that',
  }).flatMap(([names, reason]) => names.split(' ').map((name) => [name, reason] as const)),
);

/** Returns the error for a command that cannot run whatever its arguments mean, or `undefined`. */
export function rejectionOf(command: Command | undefined, words: Words): Reply | undefined {
  if (command !== undefined && words.count > command.arity[0] && words.count <= command.arity[1] + 1) return undefined;
  const name = words.keyword(0);
  const reason = REFUSALS.get(name);
  if (reason !== undefined) return errorLine(`ERR ${name} is not supported: ${reason}`);
  return command === undefined
    ? unknown(words)
    : errorLine(`ERR wrong number of arguments for '${name.toLowerCase()}' command: ${name} ${command.usage}`);
}

/** Clients recognise a missing feature by the first three words. */
function unknown(words: Words): Reply {
  const name = words.count > 1 && COMMANDS.has(words.keyword(0)) ? `${words.text(0)} ${words.text(1)}` : words.text(0);
  return errorLine(`ERR unknown command ${show(name)}: this is seqsvr, which has INCR, INCRBY and SEQ.* commands`);
}

function ping(words: Words, { version, channels }: Session): Reply {
  if (version === 2 && channels.isSubscribed) return array([bulk('pong'), bulkBytes(words.text(1))]);
  return words.count === 1 ? '+PONG\r\n' : bulkBytes(words.text(1));
}

/** Changes nothing unless the whole command is valid. */
function hello(words: Words, session: Session): Reply {
  const version = words.count === 1 ? session.version : Number(words.text(1));
  if (version !== 2 && version !== 3) return errorLine('NOPROTO unsupported protocol version');
  let { name } = session;
  let token: string | undefined;
  let at = 2;
  while (at < words.count) {
    const option = words.keyword(at);
    if (option === 'AUTH' && at + 2 < words.count) {
      token = words.text(at + 2);
      at += 3;
    } else if (option === 'SETNAME' && at + 1 < words.count) {
      name = nameAt(words, at + 1);
      at += 2;
    } else
      throw new SeqError(
        'INVALID_ARGUMENT',
        `HELLO takes AUTH user token and SETNAME name, but not its argument ${at}`,
      );
  }
  if (token !== undefined && !session.authenticate(token)) return WRONG_TOKEN;
  session.name = name;
  session.version = version;
  const server = {
    server: bulk('redis'),
    version: bulk(REDIS_VERSION),
    proto: integer(version),
    id: integer(session.id),
  };
  return map(session, { ...server, mode: bulk('standalone'), role: bulk('master'), modules: array([]) });
}

function client(words: Words, session: Session): Reply {
  switch (words.keyword(1)) {
    case 'ID':
      return integer(session.id);
    case 'GETNAME':
      return session.name === '' ? session.nil : bulkBytes(session.name);
    case 'SETNAME':
      session.name = nameAt(words, 2);
      return OK;
    case 'SETINFO':
      if (words.keyword(2) === 'LIB-NAME') session.roundsIntegers = ROUNDING_LIBRARIES.test(words.text(3));
      return OK;
    default:
      return unknown(words);
  }
}

function info(isLoading: boolean): Reply {
  const server = ['# Server', `redis_version:${REDIS_VERSION}`, 'redis_mode:standalone', 'server_name:seqsvr'];
  return bulk(
    [...server, '', '# Persistence', `loading:${Number(isLoading)}`, '', '# Replication', 'role:master', ''].join(
      '\r\n',
    ),
  );
}

function nameAt(words: Words, index: number): string {
  const name = words.text(index);
  if (name.length > NAME_BYTES_MAX)
    throw new SeqError('INVALID_ARGUMENT', `a client's name has at most ${NAME_BYTES_MAX} bytes, got ${name.length}`);
  return name;
}

/** RESP2 has no maps, and lists their keys and values instead. */
function map({ version }: Session, entries: Readonly<Record<string, Reply>>): Reply {
  const items = Object.entries(entries).flatMap(([key, value]) => [bulk(key), value]);
  return version === 2 ? array(items) : `%${items.length / 2}\r\n${items.join('')}`;
}
