import { SeqError } from '../../base/errors.ts';
import { BATCH_COMMAND } from './batch.ts';
import { COUNTER_COMMANDS } from './counter-commands.ts';
import { info, REDIS_VERSION } from './info.ts';
import type { Words } from './words.ts';
import { RECORD_COMMANDS } from './record-commands.ts';
import { array, bulk, bulkBytes, errorLine, integer, OK, type Reply } from './reply.ts';
import { unknown } from './refusals.ts';
import type { RedisCommand, Session } from './session.ts';

const NAME_BYTES_MAX = 256;
/** The libraries that read an integer reply into a JavaScript number, by the name that they send. */
const ROUNDING_LIBRARIES = /^(ioredis|iovalkey|node-redis)/;
/** The libraries that hide a closed connection from their caller. */
const RESENDING_LIBRARIES = /^(ioredis|iovalkey|Lettuce)/;
const WRONG_TOKEN = errorLine('WRONGPASS UNAUTHENTICATED: the password must be a token that is known here');

/** What clients send when they connect or check their connection. None of it needs credentials. */
const HANDSHAKE_COMMANDS: Readonly<Record<string, RedisCommand>> = {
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
  INFO: { usage: '[section ...]', arity: [0, Infinity], run: info },
  ROLE: { usage: '', arity: [0, 0], run: () => array([bulk('master'), integer(0), array([])]) },
  UNWATCH: { usage: '', arity: [0, 0], run: () => OK },
  COMMAND: {
    usage: '...',
    arity: [0, Infinity],
    run: (words, session) => (words.keyword(1) === 'DOCS' ? map(session, {}) : array([])),
  },
  CONFIG: {
    usage: 'GET parameter',
    arity: [1, Infinity],
    run: (words, session) => (words.keyword(1) === 'GET' ? map(session, {}) : unknown(subcommandOf(words))),
  },
};

/** All commands, by their name in upper case. The connection itself handles MULTI, EXEC, DISCARD, RESET and QUIT. */
export const COMMANDS: ReadonlyMap<string, RedisCommand> = new Map(
  Object.entries({ ...HANDSHAKE_COMMANDS, ...COUNTER_COMMANDS, ...RECORD_COMMANDS, 'SEQ.BATCH': BATCH_COMMAND }),
);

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
      if (words.keyword(2) === 'LIB-NAME') noteLibrary(session, words.text(3));
      return OK;
    default:
      return unknown(subcommandOf(words));
  }
}

function noteLibrary(session: Session, name: string): void {
  session.roundsIntegers = ROUNDING_LIBRARIES.test(name);
  // Under TLS, go-redis cannot see that a pooled connection is closed, and may spend all its retries on such ones.
  const isPlainGoRedis = name.startsWith('go-redis') && session.host.authenticator === undefined;
  session.resendsCommands = RESENDING_LIBRARIES.test(name) || isPlainGoRedis;
}

function subcommandOf(words: Words): string {
  return `${words.text(0)} ${words.text(1)}`;
}

function nameAt(words: Words, index: number): string {
  const name = words.text(index);
  if (name.length > NAME_BYTES_MAX)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `a client's name must have at most ${NAME_BYTES_MAX} bytes, got ${name.length}`,
    );
  return name;
}

/** RESP2 has no maps, and lists their keys and values instead. */
function map({ version }: Session, entries: Readonly<Record<string, Reply>>): Reply {
  const items = Object.entries(entries).flatMap(([key, value]) => [bulk(key), value]);
  return version === 2 ? array(items) : `%${items.length / 2}\r\n${items.join('')}`;
}
