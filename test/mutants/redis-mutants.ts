import { type Mutant, mutant } from './mutant.js';

const PIPELINE = 'gateway/redis/pipeline.test.ts';
const COMMANDS = 'gateway/redis/commands.test.ts';
const RECORDS = 'gateway/redis/records.test.ts';
const ACCESS = 'gateway/redis/access.test.ts';

/** Seeded bugs in src/gateway/redis, and in its path to the local owner. */
export const REDIS_MUTANTS: readonly Mutant[] = [
  mutant('redis-two-requests-for-a-key', {
    rule: 'a connection has one request in flight for each counter',
    file: 'gateway/redis/pipeline.ts',
    from: 'earlier === undefined || earlier === task',
    to: 'true',
    test: [PIPELINE, 'keeps one request in flight for each key'],
  }),
  mutant('redis-merge-into-started', {
    rule: 'an increment joins only a range that has not been requested yet',
    file: 'gateway/redis/pipeline.ts',
    from: 'task.waitCount === 0 || ',
    to: '',
    test: [PIPELINE, 'keeps one request in flight for each key'],
  }),
  mutant('redis-merged-share-a-number', {
    rule: 'merged increments get different numbers',
    file: 'gateway/redis/pipeline.ts',
    from: 'result.last - BigInt(leftCount)',
    to: 'result.last',
    test: [PIPELINE, 'keeps one request in flight for each key'],
  }),
  mutant('redis-local-overtakes', {
    rule: 'the local owner serves no key that has a forwarded command in flight',
    file: 'gateway/redis/pipeline.ts',
    from: 'this.#lastTasks?.has(target) === true',
    to: 'false',
    test: [PIPELINE, 'does not let a command overtake'],
  }),
  mutant('redis-pipeline-unbounded', {
    rule: 'a deep pipeline is slowed',
    file: 'gateway/redis/connection.ts',
    from: 'depth >= limits.pipelineDepthMax',
    to: 'false',
    test: [PIPELINE, 'slows a pipeline that is deeper'],
  }),
  mutant('redis-memory-unbounded', {
    rule: 'all connections together hold a bounded number of bytes',
    file: 'gateway/redis/connection.ts',
    from: 'usage.bytes.allows(',
    to: 'Boolean(',
    test: [PIPELINE, 'rejects a large command while others'],
  }),
  mutant('redis-line-break-in-error', {
    rule: 'an error cannot add a reply',
    file: 'gateway/redis/reply.ts',
    from: "text.replaceAll(/[\\r\\n]/g, ' ')",
    to: 'text',
    test: [PIPELINE, 'holds a command for 4.5 s'],
  }),
  mutant('redis-http-line-skipped', {
    rule: 'an HTTP request executes nothing',
    file: 'gateway/redis/parser.ts',
    from: 'const line = INLINE_LINES.find((known) => text.startsWith(known));',
    to: 'const line = text.slice(0, 1);',
    test: [COMMANDS, 'runs nothing of an HTTP request'],
  }),
  mutant('redis-lenient-key', {
    rule: 'bytes that are not UTF-8 name no counter',
    file: 'gateway/redis/arguments.ts',
    from: 'checkKeyBytes(words.bytes, words.from(index), words.to(index));',
    to: '',
    test: [COMMANDS, 'rejects a key that is not UTF-8'],
  }),
  mutant('redis-seed-ignored', {
    rule: 'a seed advances its counter',
    file: 'gateway/redis/counter-commands.ts',
    from: 'if (to > 0n)',
    to: 'if (false)',
    test: [COMMANDS, 'as a seed'],
  }),
  mutant('redis-rounded-integer', {
    rule: 'a client that rounds large integers gets a string',
    file: 'gateway/redis/session.ts',
    from: 'seq >= ROUNDED_FROM',
    to: 'false',
    test: [COMMANDS, 'sends a number above 2^53 as a string'],
  }),
  mutant('redis-local-unstamped', {
    rule: 'readers wait for a number that the local owner hands out',
    file: 'alloc/api/local.ts',
    from: 'node.stability.stamp(section, slot);',
    to: '',
    test: [COMMANDS, 'and holds its readers'],
  }),
  mutant('redis-local-without-lease', {
    rule: 'the local owner checks its lease for every number',
    file: 'alloc/api/local.ts',
    from: ' || !node.isServingAt(now)',
    to: '',
    test: [COMMANDS, 'takes no number at the owner after its lease'],
  }),
  mutant('redis-unknown-is-in-time', {
    rule: "without a verdict, a record is in time only by its writer's clock",
    file: 'gateway/redis/record-commands.ts',
    from: '< ticket.lastsMs',
    to: '< Infinity',
    test: [RECORDS, 'judges each counter alone'],
  }),
  mutant('redis-late-overruled', {
    rule: "an owner's verdict 'late' stands",
    file: 'gateway/redis/record-commands.ts',
    from: "outcomes[at] === 'late' || ",
    to: '',
    test: [RECORDS, 'judges each counter alone'],
  }),
  mutant('redis-settle-without-number', {
    rule: 'a ticket frees only its own numbers',
    file: 'gateway/redis/record-commands.ts',
    from: 'counter, id, seq, cancel',
    to: 'counter, id, cancel',
    test: [RECORDS, 'frees no other number'],
  }),
  mutant('redis-hint-as-cursor', {
    rule: 'a hint never becomes a cursor',
    file: 'gateway/redis/record-commands.ts',
    from: 'bulk(upTo)',
    to: 'bulk(latest)',
    test: [RECORDS, 'shows a record early'],
  }),
  mutant('redis-unauthorized', {
    rule: 'every call is authorized',
    file: 'gateway/redis/session.ts',
    from: 'authenticator !== undefined)',
    to: 'false)',
    test: [ACCESS, 'with no credentials'],
  }),
  mutant('redis-revoked-token-works', {
    rule: 'an open connection notices that its token was revoked',
    file: 'gateway/redis/connection.ts',
    from: 'this.#session.forgetCaller();',
    to: '',
    test: [ACCESS, 'whose token was revoked'],
  }),
];
