import type { Argv } from 'yargs';
import { type Clock, isoTime, sleep, systemClock } from '../../base/clock.js';
import { formatDuration, parseDurationMs } from '../../base/duration.js';
import { SeqError, show } from '../../base/errors.js';
import { type Counter, type CurrentSeq, SeqClient } from '../../client/client.js';
import { EXIT, headline } from '../../daemon/exit.js';
import { parseCount, SEQ_MAX } from '../../model/ids.js';
import { RANGE_COUNT_MAX, STABLE_WAIT_MAX_MS } from '../../rpc/limits.js';
import { quietGrpc } from '../../rpc/transport.js';
import { asLeaf, type Choose, type Command, defineCommand } from '../command.js';
import {
  CONNECTION_OPTIONS,
  type ConnectionArgs,
  type ConnectionFlags,
  COUNTER_OPTIONS,
  type CounterArgs,
  type CounterName,
  parseCounterArgs,
  parseInteger,
} from '../connection.js';
import { transportOf } from '../dial.js';
import { probe } from '../inspect.js';
import { type Format, isHumanReadable, type Output, print, printStreamed } from '../output.js';
import type { Streams } from '../terminal.js';

/** Each poll costs a call, and a reader gains nothing from faster updates. */
const POLL_EVERY_MIN_MS = 50;
const UID = { type: 'string', describe: 'User ID, an integer in [0, 2^64)' } as const;

/** The timeout for one poll, unless the command has less time left. */
const POLL_LIMIT_MS = 5_000;

/** `seqctl seq ...` */
export function seqCommand(streams: Streams, choose: Choose): Command {
  return defineCommand((command) => {
    const group = command.options({ ...CONNECTION_OPTIONS, ...COUNTER_OPTIONS });
    for (const add of [addNext, addCurrent, addStable, addTail]) add(group, streams, choose);
    return group.example('$0 seq next 42', 'Allocate a number for uid 42');
  });
}

function addNext(group: Argv<ConnectionFlags>, { output }: Streams, choose: Choose): void {
  group.command(
    'next [uid]',
    'Allocate the next number, or a range of numbers, for a uid or key',
    (leaf) =>
      asLeaf(leaf)
        .positional('uid', UID)
        .option('count', { alias: 'n', type: 'string', describe: 'How many consecutive numbers to allocate', requiresArg: true })
        .example('$0 seq next 42', 'Allocate one number')
        .example('$0 seq next --key invoice-2026', 'Allocate one number for a key')
        .example('$0 seq next 42 -n 100 -o json', 'Allocate 100 numbers and print "first" and "last" as JSON'),
    (args) => choose(async () => seqNext({ ...parseCounterArgs(args), count: args.count }, output)),
  );
}

function addCurrent(group: Argv<ConnectionFlags>, { output }: Streams, choose: Choose): void {
  group.command(
    'current [uid]',
    'Show the last number allocated for a uid or key',
    (leaf) => asLeaf(leaf).positional('uid', UID).example('$0 seq current 42', 'Read the last number of uid 42 without allocating one'),
    (args) => choose(async () => seqCurrent(parseCounterArgs(args), output)),
  );
}

function addStable(group: Argv<ConnectionFlags>, { output }: Streams, choose: Choose): void {
  group.command(
    'stable [uid]',
    'Show how far a reader may read: no record at or below this number can still appear',
    (leaf) =>
      asLeaf(leaf)
        .positional('uid', UID)
        .option('after', { type: 'string', default: '0', describe: 'Stable number that the reader got earlier', requiresArg: true })
        .option('wait', { type: 'string', default: '0s', describe: 'Time to wait for a number above --after, at most 1m', requiresArg: true })
        .example('$0 seq stable 42', 'Print the stable number of uid 42')
        .example('$0 seq stable --key inbox/ada --after 100 --wait 30s', 'Wait until it is above 100'),
    (args) =>
      choose(async () => {
        const waitMs = parseDurationMs(args.wait);
        if (waitMs > STABLE_WAIT_MAX_MS)
          throw new SeqError('INVALID_ARGUMENT', `--wait must be at most ${formatDuration(STABLE_WAIT_MAX_MS)}, got ${args.wait}`);
        return seqStable({ ...parseCounterArgs(args), after: parseAfter(args.after), waitMs }, output);
      }),
  );
}

function addTail(group: Argv<ConnectionFlags>, { output }: Streams, choose: Choose): void {
  group.command(
    'tail [uid]',
    'Print the last number of a uid or key whenever it grows, until Ctrl-C or --timeout',
    (leaf) =>
      asLeaf(leaf)
        .positional('uid', UID)
        .option('every', {
          type: 'string',
          default: '500ms',
          describe: 'Polling interval; values between two polls are not shown',
          requiresArg: true,
        })
        .option('count', { alias: 'n', type: 'string', describe: 'Exit after this many lines', requiresArg: true })
        .example('$0 seq tail 42', 'Follow uid 42 without allocating numbers')
        .example('$0 seq tail 42 -n 10 --timeout 1m -o json', 'Print up to 10 JSON lines within one minute'),
    (args) =>
      choose(async () => {
        const everyMs = parseDurationMs(args.every);
        if (everyMs < POLL_EVERY_MIN_MS) throw new SeqError('INVALID_ARGUMENT', `--every must be at least ${POLL_EVERY_MIN_MS}ms, got ${args.every}`);
        const count = args.count === undefined ? undefined : parseInteger('--count', args.count);
        if (count !== undefined && count < 1) throw new SeqError('INVALID_ARGUMENT', `--count must be at least 1, got ${count}`);
        return seqTail({ ...parseCounterArgs(args), everyMs, count }, output);
      }),
  );
}

/** `seqctl seq next UID [-n N]` prints a number or `first..last`. In JSON, `seq` is the last number allocated. */
async function seqNext(args: CounterArgs & { readonly count: string | undefined }, output: Output): Promise<number> {
  const { counter } = args;
  const count = args.count === undefined ? undefined : parseCountText(args.count);
  await using client = await connect(args);
  if (count === undefined) {
    const seq = await counterOf(client, counter).next();
    print(output, args.output, { kind: 'Sequence', body: { ...counter, seq }, table: `${seq}\n` });
  } else {
    const { first, last } = await counterOf(client, counter).nextRange(count);
    print(output, args.output, { kind: 'Sequence', body: { ...counter, seq: last, first, last }, table: `${first}..${last}\n` });
  }
  return EXIT.ok;
}

/** `seqctl seq current UID` prints the last allocated number without allocating one. */
async function seqCurrent(args: CounterArgs, output: Output): Promise<number> {
  const { counter } = args;
  await using client = await connect(args);
  const { seq, exact } = await counterOf(client, counter).current();
  print(output, args.output, { kind: 'CurrentSequence', body: { ...counter, seq, exact }, table: `${seq}\n` });
  if (!exact && isHumanReadable(args.output)) {
    const why = counter.key === undefined ? 'nothing was handed out for this uid since its section changed hands' : 'keys may share a counter';
    output.talk(`an upper bound: ${why}`);
  }
  return EXIT.ok;
}

/** `seqctl seq stable UID` */
async function seqStable(args: CounterArgs & { readonly after: bigint; readonly waitMs: number }, output: Output): Promise<number> {
  const { counter, after, waitMs, isTimeoutGiven } = args;
  if (isTimeoutGiven && waitMs >= args.timeoutMs)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `--wait must be shorter than the timeout of ${formatDuration(args.timeoutMs)}, got ${formatDuration(waitMs)}`,
    );
  const endMs = isTimeoutGiven ? systemClock.nowMs() + args.timeoutMs : Number.POSITIVE_INFINITY;
  await using client = await connect(args);
  const answer = await counterOf(client, counter).stability({ after, waitMs, timeoutMs: args.timeoutMs - (isTimeoutGiven ? waitMs : 0) });
  const { stable, latest, latestStableInMs } = await untilKnown(answer, { after, endMs, clock: systemClock, output });
  print(output, args.output, { kind: 'StableSequence', body: { ...counter, stable, latest, latestStableInMs }, table: `${stable}\n` });
  if (latest > stable && isHumanReadable(args.output))
    output.talk(`the latest number is ${latest}; it is stable in ${formatDuration(latestStableInMs)} at most`);
  return EXIT.ok;
}

/**
 * A new owner does not know the stable number yet, so this waits until its `latest` has become stable by time alone.
 * Throws TIMEOUT at once if that would be after `endMs`.
 */
export async function untilKnown(
  { stable, latest, latestStableInMs }: Awaited<ReturnType<Counter['stability']>>,
  { after, endMs, clock, output }: { readonly after: bigint; readonly endMs: number; readonly clock: Clock; readonly output: Output },
): Promise<{ readonly stable: bigint; readonly latest: bigint; readonly latestStableInMs: number }> {
  const leftMs = Math.ceil(latestStableInMs);
  if (stable !== undefined) return { stable, latest, latestStableInMs: leftMs };
  const status = `the stable number is not known yet; ${latest} will be stable in ${formatDuration(leftMs)}`;
  if (clock.nowMs() + leftMs > endMs) throw new SeqError('TIMEOUT', `${status}, which is after --timeout`, { definite: true });
  output.talk(`${status}; waiting`);
  await sleep(clock, leftMs);
  return { stable: latest > after ? latest : after, latest, latestStableInMs: 0 };
}

function parseAfter(text: string): bigint {
  if (/^\d{1,19}$/.test(text) && BigInt(text) <= SEQ_MAX) return BigInt(text);
  throw new SeqError('INVALID_ARGUMENT', `--after must be a whole number in [0, 2^63), got ${show(text)}`);
}

export function counterOf(client: SeqClient, name: CounterName): Counter {
  return name.key === undefined ? client.uid(name.uid) : client.key(name.key);
}

/** Connects a client for the duration of one command. */
export async function connect(args: ConnectionArgs): Promise<SeqClient> {
  quietGrpc();
  await probe(args, systemClock);
  return SeqClient.connect({ endpoints: args.endpoints, timeoutMs: args.timeoutMs, wire: transportOf(args) });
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
async function seqTail(args: CounterArgs & { readonly everyMs: number; readonly count: number | undefined }, output: Output): Promise<number> {
  const { counter } = args;
  await using client = await connect(args);
  const endMs = args.isTimeoutGiven ? systemClock.nowMs() + args.timeoutMs : Number.POSITIVE_INFINITY;
  return await tail(
    counter,
    { current: (timeoutMs) => counterOf(client, counter).current({ timeoutMs }), clock: systemClock, output },
    { ...args, endMs, format: args.output },
  );
}

/** Prints the last number whenever it grows. Reports an outage once and keeps polling. */
export async function tail(
  counter: CounterName,
  dependencies: { readonly current: (timeoutMs: number) => Promise<CurrentSeq>; readonly clock: Clock; readonly output: Output },
  { everyMs, count = Number.POSITIVE_INFINITY, endMs, format }: TailOptions,
): Promise<number> {
  const { clock, output } = dependencies;
  let printed = 0;
  let last: bigint | undefined;
  let lastCode = '';
  while (printed < count) {
    try {
      const { seq, exact } = await dependencies.current(Math.max(1, Math.min(POLL_LIMIT_MS, endMs - clock.nowMs())));
      lastCode = '';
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
      if (error.code !== lastCode) output.talk(`${headline(error)}; retrying`);
      lastCode = error.code;
    }
    if (printed >= count || clock.nowMs() + everyMs >= endMs) break;
    await sleep(clock, everyMs);
  }
  return last === undefined ? EXIT.unreachable : EXIT.ok;
}
