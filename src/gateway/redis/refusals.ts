import { show } from '../../base/errors.ts';
import { setsExpiry } from './counter-commands.ts';
import type { Words } from './words.ts';
import { errorLine, REFUSED, type Reply } from './reply.ts';
import type { RedisCommand } from './session.ts';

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
    'EXPIRE PEXPIRE EXPIREAT PEXPIREAT PERSIST TTL PTTL EXPIRETIME PEXPIRETIME GETEX':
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

/** How the names of Redis' other commands on data begin. */
const DATA_COMMANDS = [
  'APPEND BIT BL BR BZ COPY DEL DUMP GEO GET INCR MIGRATE MOVE MSET OBJECT PF RANDOMKEY RENAME RESTORE RPOP RPUSH',
  'HDEL HEXISTS HEXPIRE HGET HINCR HKEYS HLEN HM HP HRAND HS HTTL HVALS LCS LI LLEN LM LP LR LS LT',
  'SADD SCARD SDIFF SET SINTER SIS SM SORT SPOP SRAND SREM SSCAN STRLEN SUBSTR SUNION SWAPDB TOUCH X Z',
  'EVAL FCALL JSON. SEQ.',
].flatMap((line) => line.split(' '));

/** Clients send these when they connect, and go on only if the error begins with ERR. */
const PROBES = new Set(['CLUSTER', 'SENTINEL']);

/** Returns the error for a command that cannot run whatever its arguments mean, or `undefined`. */
export function rejectionOf(
  command: RedisCommand | undefined,
  words: Words,
  expireSetting = 'redisIgnoreExpire: true',
): Reply | undefined {
  if (command !== undefined && words.count > command.arity[0] && words.count <= command.arity[1] + 1) return undefined;
  const name = words.keyword(0);
  const reason = REFUSALS.get(name);
  const isOnData = reason === undefined ? DATA_COMMANDS.some((start) => name.startsWith(start)) : !PROBES.has(name);
  const prefix = isOnData ? REFUSED : 'ERR';
  if (command !== undefined)
    return errorLine(
      `${prefix} wrong number of arguments for '${name.toLowerCase()}' command: ${name} ${command.usage}`,
    );
  if (reason === undefined) return unknown(words.text(0), prefix);
  const advice =
    `. If keys expire only to clean up, set ${expireSetting} on this node; ` +
    'it is off because it would lock a rate limiter permanently';
  return errorLine(`${prefix} ${name} is not supported: ${reason}${setsExpiry(name, words) ? advice : ''}`);
}

/** Clients recognise a missing feature by the words `ERR unknown command`. */
export function unknown(name: string, prefix = 'ERR'): Reply {
  return errorLine(
    `${prefix} unknown command ${show(name)}: this is seqsvr, which has INCR, INCRBY and SEQ.* commands`,
  );
}
