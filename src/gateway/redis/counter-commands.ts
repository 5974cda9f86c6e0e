import type { Instant } from '../../base/clock.ts';
import { invalid, show } from '../../base/errors.ts';
import type { Target } from '../../client/routing/table.ts';
import {
  checked,
  costOf,
  type OperationOf,
  type OperationType,
  RANGE_COUNT_MAX,
  type Results,
} from '../../model/operation.ts';
import type { Backend } from '../backend.ts';
import { checkKeyAt, keyAt, targetAt, wholeAt } from './arguments.ts';
import type { Words } from './words.ts';
import type { RedisCall } from './pipeline.ts';
import { array, bulk, integer, type Reply } from './reply.ts';
import type { RedisCommand, Session, SessionHost } from './session.ts';

const COUNT_RANGE = { min: 1n, max: BigInt(RANGE_COUNT_MAX) };

interface KeyIncrement {
  /** The index of the key among the words. */
  readonly at: number;
  readonly count: number;
  readonly encode: (last: number | bigint) => Reply;
  readonly now: Instant;
}

/** The commands on one counter. SEQ.* replies hold numbers as strings, which no client rounds. */
export const COUNTER_COMMANDS: Readonly<Record<string, RedisCommand>> = {
  INCR: {
    usage: 'key',
    arity: [1, 1],
    run: (words, session, now) => increment(words, session, { at: 1, count: 1, encode: session.encodeInteger, now }),
  },
  INCRBY: {
    usage: 'key count',
    arity: [2, 2],
    run: (words, session, now) =>
      increment(words, session, { at: 1, count: countAt(words, 2), encode: session.encodeInteger, now }),
  },
  SETNX: { usage: 'key number', arity: [2, 2], run: (words, session) => seed(words, session, integer(0)) },
  'SEQ.NEXT': { usage: 'KEY|UID name [COUNT count] [FLOOR number] [STRICT]', arity: [2, 7], run: next },
  'SEQ.CURRENT': {
    usage: 'KEY|UID name [FLOOR number] [STRICT]',
    arity: [2, 5],
    run: (words, session) => {
      const { floor, strict } = optionsOf(words, ['FLOOR', 'STRICT']);
      const encode = ({ seq, exact }: Results['current']): Reply =>
        array([bulk(seq), bulk(exact ? 'exact' : 'upperBound')]);
      return callOf({ type: 'current', counter: targetAt(words, 1), floor }, session, { encode, strict });
    },
  },
  'SEQ.ADVANCE': {
    usage: 'KEY|UID name number',
    arity: [3, 3],
    run: (words, session) => {
      const to = wholeAt(words, 3, 'the target of an advance', { min: 1n });
      return callOf({ type: 'advance', counter: targetAt(words, 1), to }, session, { encode: ({ seq }) => bulk(seq) });
    },
  },
};

/** What these commands answer if expiry is ignored: it "was set", and a key has none. */
const EXPIRY_COMMANDS: ReadonlyMap<string, RedisCommand> = new Map([
  ...answering(1, 'EXPIRE PEXPIRE EXPIREAT PEXPIREAT', { usage: 'key time [NX|XX|GT|LT]', arity: [2, 4] }),
  ...answering(-1, 'TTL PTTL EXPIRETIME PEXPIRETIME', { usage: 'key', arity: [1, 1] }),
  ...answering(0, 'PERSIST', { usage: 'key', arity: [1, 1] }),
]);
/** The options of a SET that seeds a key and gives it an expiry, in either order. */
const EXPIRING_SEED = /^NX (?:[EP]X(?:AT)? \d+|KEEPTTL)$|^(?:[EP]X(?:AT)? \d+|KEEPTTL) NX$/;

/** The forms of refused commands that can work after all. `undefined` leaves the refusal. */
export function exceptionOf(name: string, words: Words, { ignoresExpire }: SessionHost): RedisCommand | undefined {
  if (name === 'SET' && words.count === 4 && words.keyword(3) === 'NX') return SET_IF_ABSENT;
  if (ignoresExpire && setsExpiry(name, words)) return EXPIRY_COMMANDS.get(name) ?? SET_IF_ABSENT;
  return name === 'GET' && words.text(1) === '__Booksleeve_TieBreak' ? GET_TIE_BREAKER : undefined;
}

/** Whether a command is refused only because keys never expire. */
export function setsExpiry(name: string, words: Words): boolean {
  if (name !== 'SET') return EXPIRY_COMMANDS.has(name);
  return (
    words.count <= 6 &&
    EXPIRING_SEED.test(
      [3, 4, 5]
        .map((at) => words.keyword(at))
        .join(' ')
        .trimEnd(),
    )
  );
}

const SET_IF_ABSENT: RedisCommand = {
  usage: 'key number NX',
  arity: [3, 5],
  run: (words, session) => seed(words, session, session.nil),
};
/** StackExchange.Redis reads this key when it connects. */
const GET_TIE_BREAKER: RedisCommand = { usage: 'key', arity: [1, 1], run: (_words, session) => session.nil };

/** Commands that do nothing but give one answer to a caller who may take numbers. */
function answering(answer: number, names: string, syntax: Omit<RedisCommand, 'run'>): [string, RedisCommand][] {
  const run: RedisCommand['run'] = (words, session) => {
    checkKeyAt(words, 1);
    session.authorize('next');
    return integer(answer);
  };
  return names.split(' ').map((name) => [name, { ...syntax, run }]);
}

/** On the key's owner, this creates no string for the key, no bigint and no promise. */
function increment(words: Words, session: Session, { at, count, encode, now }: KeyIncrement): Reply | RedisCall {
  const { local } = admitIncrement(words, session, { at, count });
  const { pipeline } = session;
  const key = pipeline.depth === 0 ? undefined : keyAt(words, at);
  const isBusy = key !== undefined && pipeline.isBusy(key);
  const last = isBusy
    ? undefined
    : local?.takeKey({ bytes: words.bytes, from: words.from(at), to: words.to(at) }, count, now);
  return last === undefined ? { target: key ?? keyAt(words, at), count, encode } : encode(last);
}

/** Checks the key of a `next`, and authorizes and charges the call. */
export function admitIncrement(
  words: Words,
  session: Session,
  { at, count }: Pick<KeyIncrement, 'at' | 'count'>,
): Backend {
  checkKeyAt(words, at);
  return session.admit('next', costOf({ type: 'next', count }), () => [keyAt(words, at)]);
}

function next(words: Words, session: Session, now: Instant): Reply | RedisCall {
  const { count, floor, strict } = optionsOf(words, ['COUNT', 'FLOOR', 'STRICT']);
  if (!strict && floor === 0n && words.isKeyword(1, 'KEY'))
    return increment(words, session, { at: 2, count, encode: bulk, now });
  const target = targetAt(words, 1);
  const operation = { type: 'next', counter: target, count, floor } as const;
  if (strict || floor > 0n) return callOf(operation, session, { encode: ({ last }) => bulk(last), strict });
  session.admit('next', costOf(operation), () => [target]);
  const range = session.tryServe(operation, now);
  return range === undefined ? { target, count, encode: bulk } : bulk(range.last);
}

/**
 * Callers seed a counter with "set if absent". Ignoring the seed would repeat their old numbers, and the answer "set"
 * would grant a lock to every caller. So the counter advances, and the answer is "not set".
 */
function seed(words: Words, session: Session, notSet: Reply): Reply | RedisCall {
  const counter = keyAt(words, 1);
  const to = wholeAt(words, 2, 'a key holds no other value than its sequence, so a seed');
  if (to > 0n) return callOf({ type: 'advance', counter, to }, session, { encode: () => notSet });
  session.admit('advance', costOf({ type: 'advance' }), () => []);
  return notSet;
}

function callOf<Type extends OperationType>(
  operation: OperationOf<Type, Target>,
  session: Session,
  { encode, strict = false }: { readonly encode: (result: Results[Type]) => Reply; readonly strict?: boolean },
): RedisCall {
  const backend = session.admit(operation.type, costOf(checked(operation)), () => [operation.counter]);
  const call = strict ? { ...session.call, strict } : session.call;
  return { targets: [operation.counter], run: async () => encode(await backend.perform(operation, call)) };
}

/** Reads the options after the name of a counter. */
function optionsOf(words: Words, allowed: readonly string[]): { count: number; floor: bigint; strict: boolean } {
  const options = { count: 1, floor: 0n, strict: false };
  let at = 3;
  while (at < words.count) {
    const option = words.keyword(at);
    if (!allowed.includes(option))
      throw invalid(`an option must be one of ${allowed.join(', ')}, got ${show(words.text(at))}`);
    if (option === 'COUNT') options.count = countAt(words, at + 1);
    else if (option === 'FLOOR') options.floor = wholeAt(words, at + 1, 'a floor');
    else options.strict = true;
    at += option === 'STRICT' ? 1 : 2;
  }
  return options;
}

function countAt(words: Words, index: number): number {
  // Several clients send every INCR as INCRBY 1.
  return words.is(index, '1')
    ? 1
    : Number(wholeAt(words, index, 'a sequence only moves forward, so a count', COUNT_RANGE));
}
