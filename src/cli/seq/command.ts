import { type Clock, isoTime, sleep, systemClock } from '../../base/clock.ts';
import { formatDuration, parseDurationMs } from '../../base/duration.ts';
import { SeqError, show } from '../../base/errors.ts';
import type { Counter, CurrentSeq } from '../../client/client.ts';
import { EXIT, headline } from '../../daemon/exit.ts';
import { parseCount, SEQ_MAX } from '../../model/ids.ts';
import { RANGE_COUNT_MAX, STABLE_WAIT_MAX_MS } from '../../model/operation.ts';
import { SAMPLE_MAX_MS } from '../../service/call-sampler.ts';
import { defineCommand, defineNoun } from '../command.ts';
import {
  CONNECTION_OPTIONS,
  type ConnectionFlags,
  COUNTER_OPTIONS,
  type CounterArgs,
  type CounterName,
  parseConnection,
  parseCounterArgs,
  parseDecodedKey,
  parseUidArgument,
  parseInteger,
} from '../connect/connection.ts';
import { type Format, isHumanReadable, type Output, print, printOutage, printStreamed } from '../print/output.ts';
import { counterOf, withSession } from '../connect/session.ts';

/** Each poll costs a call, and a reader gains nothing from faster updates. */
const POLL_EVERY_MIN_MS = 50;
const UID = { type: 'string', describe: 'User ID, an integer in [0, 2^64)' } as const;
const FLOOR = {
  type: 'string',
  default: '0',
  requiresArg: true,
  describe: 'Highest number seen so far; the call fails if the counter is below it',
} as const;
const ID = {
  type: 'string',
  demandOption: true,
  requiresArg: true,
  describe: 'Name of the reservation: 1 to 128 bytes that no other write uses',
} as const;

/** The timeout for one poll, unless the command has less time left. */
const POLL_LIMIT_MS = 5_000;

/** `seqctl seq ...` */
export const seqCommand = defineNoun({
  options: { ...CONNECTION_OPTIONS, ...COUNTER_OPTIONS },
  examples: { '$0 seq next 42': 'Allocate a number for uid 42' },
  seeAlso: ['route show', 'bench'],
  commands: [
    defineCommand({
      usage: 'next [uid]',
      summary: 'Allocate the next number, or a range of numbers, for a uid or key',
      positionals: { uid: UID },
      options: {
        floor: FLOOR,
        count: {
          alias: 'n',
          type: 'string',
          describe: 'How many consecutive numbers to allocate',
          requiresArg: true,
        },
      },
      examples: {
        '$0 seq next 42': 'Allocate one number',
        '$0 seq next --key order-2026': 'Allocate one number for a key',
        '$0 seq next 42 -n 100 -o json': 'Allocate 100 numbers and print "first" and "last" as JSON',
      },
      isChange: true,
      run: (args, { output }) => seqNext({ ...withFloor(args), count: args.count }, output),
    }),
    defineCommand({
      usage: 'current [uid]',
      summary: 'Show the last number allocated for a uid or key',
      positionals: { uid: UID },
      options: { floor: FLOOR },
      examples: { '$0 seq current 42': 'Read the last number of uid 42 without allocating one' },
      run: (args, { output }) => seqCurrent(withFloor(args), output),
    }),
    defineCommand({
      usage: 'advance [uid]',
      summary: 'Move a counter forward, so that its next number is above --to; this cannot be undone',
      positionals: { uid: UID },
      options: {
        to: {
          type: 'string',
          demandOption: true,
          requiresArg: true,
          describe: 'New value, by default at most 2^40 above the current one',
        },
      },
      examples: { '$0 seq advance --key order-2026 --to 5000': 'Make the next number of a key at least 5001' },
      isChange: true,
      run: (args, { output }) => seqAdvance({ ...parseCounterArgs(args), to: parseSeqText('--to', args.to) }, output),
    }),
    defineCommand({
      usage: 'reserve [uid]',
      summary: 'Allocate a number for a record, and keep readers below it until it is settled or expires',
      positionals: { uid: UID },
      options: { id: ID, floor: FLOOR },
      examples: { '$0 seq reserve 42 --id order-1017': 'Reserve a number; the same id returns it again' },
      isChange: true,
      run: (args, { output }) => seqReserve({ ...withFloor(args), id: args.id }, output),
    }),
    defineCommand({
      usage: 'settle [uid]',
      summary: 'End a reservation whose record is certainly committed, or certainly never will be',
      positionals: { uid: UID },
      options: {
        id: ID,
        seq: { type: 'string', requiresArg: true, describe: 'Settle the reservation only if it holds this number' },
        cancel: {
          type: 'boolean',
          default: false,
          describe: 'No record was or will be stored under this id',
        },
      },
      examples: {
        '$0 seq settle 42 --id order-1017 --seq 5': 'Print inTime, late or unknown',
        '$0 seq settle 42 --id order-1018 --seq 6 --cancel': 'Free the number after a rollback',
      },
      isChange: true,
      run(args, { output }) {
        const seq = args.seq === undefined ? undefined : parseSeqText('--seq', args.seq);
        return seqSettle({ ...parseCounterArgs(args), id: args.id, seq, cancel: args.cancel }, output);
      },
    }),
    defineCommand({
      usage: 'stable [uid]',
      summary: 'Show how far a reader may read, and why readers wait or have waited in the last ten minutes',
      positionals: { uid: UID },
      options: {
        sent: {
          type: 'string',
          describe:
            'When the late message was sent, as in 2026-01-31T12:00:00Z; ' +
            'the verdict then explains the delay at that time',
          requiresArg: true,
        },
        after: {
          type: 'string',
          default: '0',
          describe: 'Stable number that the reader got earlier',
          requiresArg: true,
        },
        wait: {
          type: 'string',
          default: '0s',
          describe: 'Time to wait for a number above --after, at most 1m',
          requiresArg: true,
        },
        'after-token': {
          type: 'string',
          describe: "The 'token' from earlier JSON output; the wait also ends when the counter's token changes",
          requiresArg: true,
        },
      },
      examples: {
        '$0 seq stable 42': 'Print the stable number of uid 42',
        '$0 seq stable --key inbox/ada --after 100 --wait 30s': 'Wait until it is above 100',
      },
      async run(args, { output }) {
        const waitMs = parseDurationMs(args.wait);
        if (waitMs > STABLE_WAIT_MAX_MS)
          throw new SeqError(
            'INVALID_ARGUMENT',
            `--wait must be at most ${formatDuration(STABLE_WAIT_MAX_MS)}, got ${args.wait}`,
          );
        const token = args.afterToken === undefined ? undefined : parseSeqText('--after-token', args.afterToken);
        const { parseSentAtMs, seqStable } = await import('./stable.ts');
        const sentAtMs = args.sent === undefined ? undefined : parseSentAtMs(args.sent, systemClock.now().wallMs);
        return seqStable(
          { ...parseCounterArgs(args), after: parseSeqText('--after', args.after), waitMs, token, sentAtMs },
          output,
        );
      },
    }),
    defineCommand({
      usage: 'busiest [uid]',
      summary: 'Sample the calls at all nodes, and list the busiest counters with their callers and plain numbers',
      positionals: { uid: { ...UID, describe: 'Sample only this uid' } },
      options: {
        for: { type: 'string', default: '3s', describe: 'Time to sample, at most 1m', requiresArg: true },
        count: { alias: 'n', type: 'string', default: '10', describe: 'Counters to list', requiresArg: true },
      },
      examples: {
        '$0 seq busiest': 'Find a hot key, and who calls it',
        '$0 seq busiest --key inbox/ada --for 15s': 'List all callers of one key, and who takes plain numbers',
      },
      async run(args, { output }) {
        const flags: ConnectionFlags & { readonly uid?: string | undefined; readonly 'tls-key'?: string | undefined } =
          args;
        const forMs = parseDurationMs(args.for);
        if (forMs < 1 || forMs > SAMPLE_MAX_MS)
          throw new SeqError('INVALID_ARGUMENT', `--for must be between 1ms and 1m, got ${args.for}`);
        const connection =
          flags.uid === undefined && flags.key === undefined
            ? { ...parseConnection({ ...flags, key: flags['tls-key'] }), counter: undefined }
            : parseCounterArgs(flags);
        const { seqBusiest } = await import('./busiest.ts');
        return seqBusiest({ ...connection, forMs, count: parseLineCount(args.count) }, output);
      },
    }),
    defineCommand({
      usage: 'next-many <names..>',
      summary: 'Allocate one number for each of many uids or keys',
      positionals: {
        names: {
          type: 'string',
          array: true,
          demandOption: true,
          describe: 'User IDs, or keys with --keys',
        },
      },
      options: { keys: { type: 'boolean', default: false, describe: 'The names are keys' } },
      repeatable: ['names'],
      examples: {
        '$0 seq next-many 7 8 7': 'Print three numbers, one on each line',
        '$0 seq next-many --keys inbox/ada inbox/bob': 'Allocate a number for each of two keys',
      },
      isChange: true,
      run: (args, { output }) => seqNextMany(args, output),
    }),
    defineCommand({
      usage: 'tail [uid]',
      summary: 'Print the last number of a uid or key whenever it grows, until Ctrl-C or --timeout',
      positionals: { uid: UID },
      options: {
        every: {
          type: 'string',
          default: '500ms',
          describe: 'Polling interval; values between two polls are not shown',
          requiresArg: true,
        },
        count: { alias: 'n', type: 'string', describe: 'Exit after this many lines', requiresArg: true },
      },
      examples: {
        '$0 seq tail 42': 'Follow uid 42 without allocating numbers',
        '$0 seq tail 42 -n 10 --timeout 1m -o json': 'Print up to 10 JSON lines within one minute',
      },
      run(args, { output }) {
        const everyMs = parseDurationMs(args.every);
        if (everyMs < POLL_EVERY_MIN_MS)
          throw new SeqError('INVALID_ARGUMENT', `--every must be at least ${POLL_EVERY_MIN_MS}ms, got ${args.every}`);
        const count = args.count === undefined ? undefined : parseLineCount(args.count);
        return seqTail({ ...parseCounterArgs(args), everyMs, count }, output);
      },
    }),
  ],
});

type FloorArgs = CounterArgs & { readonly floor: bigint };

function withFloor(flags: ConnectionFlags & { readonly floor: string }): FloorArgs {
  return { ...parseCounterArgs(flags), floor: parseSeqText('--floor', flags.floor) };
}

/** `work` must pass `limit` to its call. It has the part of the command's timeout that connecting has left. */
function withCounter<Result>(
  args: CounterArgs,
  work: (counter: Counter, limit: { readonly timeoutMs: number }) => Promise<Result>,
): Promise<Result> {
  return withSession(args, async (session) => {
    const counter = counterOf(await session.newClient(), args.counter);
    return work(counter, { timeoutMs: session.leftMs });
  });
}

/** `seqctl seq next UID [-n N]` prints a number or `first..last`. In JSON, `seq` is the last number allocated. */
async function seqNext(args: FloorArgs & { readonly count: string | undefined }, output: Output): Promise<number> {
  const { counter, floor } = args;
  const count = args.count === undefined ? undefined : parseCountText(args.count);
  if (count === undefined) {
    const seq = await withCounter(args, (handle, limit) => handle.next({ floor, ...limit }));
    print(output, args.output, { kind: 'Sequence', body: { ...counter, seq }, table: `${seq}\n` });
  } else {
    const { first, last } = await withCounter(args, (handle, limit) => handle.nextRange(count, { floor, ...limit }));
    print(output, args.output, {
      kind: 'Sequence',
      body: { ...counter, seq: last, first, last },
      table: `${first}..${last}\n`,
    });
  }
  return EXIT.ok;
}

/** `seqctl seq next-many UID...` prints a number or an error code on each line, and fails if any item failed. */
async function seqNextMany(
  flags: ConnectionFlags & {
    readonly names: readonly string[];
    readonly keys: boolean;
    readonly 'tls-key'?: string | undefined;
  },
  output: Output,
): Promise<number> {
  const args = parseConnection({ ...flags, key: flags['tls-key'] ?? flags.key });
  const counters = flags.names.map((name) =>
    flags.keys ? { key: parseDecodedKey(name) } : { uid: parseUidArgument(name, '--keys') },
  );
  const results = await withSession(args, async (session) => {
    const client = await session.newClient();
    const limit = { timeoutMs: session.leftMs };
    return flags.keys ? client.nextManyKeys(flags.names, limit) : client.nextMany(flags.names, limit);
  });
  const items = results.map((result, at) => ({
    ...counters[at],
    ...(typeof result === 'bigint' ? { seq: result } : { error: result.code }),
  }));
  const table = results.map((result) => `${typeof result === 'bigint' ? result : result.code}\n`).join('');
  print(output, args.output, { kind: 'SequenceBatch', body: { items }, table });
  const failure = results.find((result) => typeof result !== 'bigint');
  if (failure !== undefined) throw failure;
  return EXIT.ok;
}

/** `seqctl seq current UID` prints the last allocated number without allocating one. */
async function seqCurrent(args: FloorArgs, output: Output): Promise<number> {
  const { counter } = args;
  const { seq, exact } = await withCounter(args, (handle, limit) => handle.current({ floor: args.floor, ...limit }));
  print(output, args.output, { kind: 'CurrentSequence', body: { ...counter, seq, exact }, table: `${seq}\n` });
  if (!exact && isHumanReadable(args.output)) {
    const why =
      counter.key === undefined
        ? 'nothing was allocated for this uid since its section changed owner'
        : 'keys may share a counter';
    output.talk(`an upper bound: ${why}`);
  }
  return EXIT.ok;
}

/** `seqctl seq advance UID --to N` prints the resulting value of the counter. */
async function seqAdvance(args: CounterArgs & { readonly to: bigint }, output: Output): Promise<number> {
  const seq = await withCounter(args, (handle, limit) => handle.advance(args.to, limit));
  print(output, args.output, { kind: 'AdvancedSequence', body: { ...args.counter, seq }, table: `${seq}\n` });
  return EXIT.ok;
}

/** `seqctl seq reserve UID --id ID` prints the reserved number. */
async function seqReserve(args: FloorArgs & { readonly id: string }, output: Output): Promise<number> {
  const { seq, id, lastsMs } = await withCounter(args, (handle, limit) =>
    handle.reserve({ id: args.id, floor: args.floor, ...limit }),
  );
  print(output, args.output, { kind: 'Reservation', body: { ...args.counter, id, seq, lastsMs }, table: `${seq}\n` });
  const advice =
    lastsMs === 0
      ? 'this reservation has ended; store nothing, and use a new id'
      : `commit the record within ${formatDuration(lastsMs)}`;
  if (isHumanReadable(args.output)) output.talk(advice);
  return EXIT.ok;
}

/** `seqctl seq settle UID --id ID` prints the owner's verdict. */
async function seqSettle(
  args: CounterArgs & { readonly id: string; readonly seq: bigint | undefined; readonly cancel: boolean },
  output: Output,
): Promise<number> {
  const outcome = await withCounter(args, (handle, limit) =>
    handle.settle(args.id, { seq: args.seq, cancel: args.cancel, ...limit }),
  );
  print(output, args.output, {
    kind: 'Settlement',
    body: { ...args.counter, id: args.id, outcome },
    table: `${outcome}\n`,
  });
  return EXIT.ok;
}

function parseSeqText(flag: string, text: string): bigint {
  if (/^\d{1,19}$/.test(text) && BigInt(text) <= SEQ_MAX) return BigInt(text);
  throw new SeqError('INVALID_ARGUMENT', `${flag} must be a whole number in [0, 2^63), got ${show(text)}`);
}

function parseLineCount(text: string): number {
  const count = parseInteger('--count', text);
  if (count < 1) throw new SeqError('INVALID_ARGUMENT', `--count must be at least 1, got ${count}`);
  return count;
}

function parseCountText(text: string): number {
  return parseCount(/^-?\d{1,15}$/.test(text) ? Number(text) : text, RANGE_COUNT_MAX);
}

interface TailOptions {
  readonly everyMs: number;
  /** The maximum number of lines to print. `undefined` if there is no limit. */
  readonly count: number | undefined;
  /** The deadline in terms of clock.nowMs(), or Infinity. */
  readonly endMs: number;
  readonly format: Format;
}

/** `seqctl seq tail UID` runs until --timeout or Ctrl-C. */
function seqTail(
  args: CounterArgs & { readonly everyMs: number; readonly count: number | undefined },
  output: Output,
): Promise<number> {
  return withCounter(args, (handle, limit) => {
    const endMs = args.isTimeoutGiven ? systemClock.nowMs() + limit.timeoutMs : Number.POSITIVE_INFINITY;
    const current = (timeoutMs: number): Promise<CurrentSeq> => handle.current({ timeoutMs });
    return tail(args.counter, { current, clock: systemClock, output }, { ...args, endMs, format: args.output });
  });
}

/** Prints the last number whenever it grows. Reports an outage once and keeps polling. */
export async function tail(
  counter: CounterName,
  dependencies: {
    readonly current: (timeoutMs: number) => Promise<CurrentSeq>;
    readonly clock: Clock;
    readonly output: Output;
  },
  { everyMs, count = Number.POSITIVE_INFINITY, endMs, format }: TailOptions,
): Promise<number> {
  const { clock, output } = dependencies;
  let printed = 0;
  let last: bigint | undefined;
  let lastError: SeqError | undefined;
  while (printed < count) {
    try {
      const { seq, exact } = await dependencies.current(
        Math.max(1, Math.min(POLL_LIMIT_MS, Math.ceil(endMs - clock.nowMs()))),
      );
      lastError = undefined;
      if (last === undefined || seq > last) {
        last = seq;
        printed += 1;
        const time = isoTime(clock.wallMs());
        const wide = `${time}   ${seq}${exact ? '' : '   (an upper bound)'}\n`;
        printStreamed(output, format, {
          kind: 'CurrentSequence',
          body: { ...counter, seq, exact, time },
          table: format === 'wide' ? wide : `${seq}\n`,
        });
      }
    } catch (error) {
      if (!SeqError.is(error) || !error.retryable) throw error;
      if (error.code !== lastError?.code) output.talk(`${headline(error)}; retrying`);
      lastError = error;
    }
    if (printed >= count || clock.nowMs() + everyMs >= endMs) break;
    await sleep(clock, everyMs);
  }
  if (last !== undefined) return EXIT.ok;
  if (lastError !== undefined) printOutage(output, format, lastError);
  return EXIT.unreachable;
}
