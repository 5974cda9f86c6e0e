import type { Argv } from 'yargs';
import { type Clock, isoTime, sleep, systemClock } from '../../base/clock.js';
import { parseDurationMs } from '../../base/duration.js';
import { SeqError } from '../../base/errors.js';
import { type CurrentSeq, SeqClient } from '../../client/client.js';
import { EXIT, headline } from '../../daemon/exit.js';
import { parseCount, parseUid } from '../../model/ids.js';
import { RANGE_COUNT_MAX } from '../../rpc/limits.js';
import { quietGrpc } from '../../rpc/server/server.js';
import { asLeaf, type Choose, type Command, defineCommand } from '../command.js';
import { CONNECTION_OPTIONS, type ConnectionArgs, type ConnectionFlags, parseConnection, parseInteger } from '../connection.js';
import { transportOf } from '../dial.js';
import { probe } from '../inspect.js';
import { type Format, isHumanReadable, type Output, print, printStreamed } from '../output.js';
import type { Streams } from '../terminal.js';

/** Each poll costs a call, and a reader gains nothing from faster updates. */
const POLL_EVERY_MIN_MS = 50;
const UID = { type: 'string', demandOption: true, describe: 'User ID, an integer in [0, 2^64)' } as const;

/** The timeout for one poll, unless the command has less time left. */
const POLL_LIMIT_MS = 5_000;

/** `seqctl seq ...` */
export function seqCommand(streams: Streams, choose: Choose): Command {
  return defineCommand((command) => {
    const group = command.options(CONNECTION_OPTIONS);
    for (const add of [addNext, addCurrent, addTail]) add(group, streams, choose);
    return group.example('$0 seq next 42', 'Allocate a number for uid 42');
  });
}

function addNext(group: Argv<ConnectionFlags>, { output }: Streams, choose: Choose): void {
  group.command(
    'next <uid>',
    'Allocate the next number, or a range of numbers, for a uid',
    (leaf) =>
      asLeaf(leaf)
        .positional('uid', UID)
        .option('count', { alias: 'n', type: 'string', describe: 'How many consecutive numbers to allocate', requiresArg: true })
        .example('$0 seq next 42', 'Allocate one number')
        .example('$0 seq next 42 -n 100 -o json', 'Allocate 100 numbers and print "first" and "last" as JSON'),
    (args) => choose(async () => seqNext({ ...parseConnection(args), uid: args.uid, count: args.count }, output)),
  );
}

function addCurrent(group: Argv<ConnectionFlags>, { output }: Streams, choose: Choose): void {
  group.command(
    'current <uid>',
    'Show the last number allocated for a uid',
    (leaf) => asLeaf(leaf).positional('uid', UID).example('$0 seq current 42', 'Read the last number of uid 42 without allocating one'),
    (args) => choose(async () => seqCurrent({ ...parseConnection(args), uid: args.uid }, output)),
  );
}

function addTail(group: Argv<ConnectionFlags>, { output }: Streams, choose: Choose): void {
  group.command(
    'tail <uid>',
    'Print the last number of a uid whenever it grows, until Ctrl-C or --timeout',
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
        return seqTail({ ...parseConnection(args), uid: args.uid, everyMs, count }, output);
      }),
  );
}

/** `seqctl seq next UID [-n N]` prints a number or `first..last`. In JSON, `seq` is the last number allocated. */
async function seqNext(args: ConnectionArgs & { readonly uid: string; readonly count: string | undefined }, output: Output): Promise<number> {
  const uid = parseUid(args.uid);
  const count = args.count === undefined ? undefined : parseCountText(args.count);
  await using client = await connect(args);
  if (count === undefined) {
    const seq = await client.next(uid);
    print(output, args.output, { kind: 'Sequence', body: { uid, seq }, table: `${seq}\n` });
  } else {
    const { first, last } = await client.nextRange(uid, count);
    print(output, args.output, { kind: 'Sequence', body: { uid, seq: last, first, last }, table: `${first}..${last}\n` });
  }
  return EXIT.ok;
}

/** `seqctl seq current UID` prints the last allocated number without allocating one. */
async function seqCurrent(args: ConnectionArgs & { readonly uid: string }, output: Output): Promise<number> {
  const uid = parseUid(args.uid);
  await using client = await connect(args);
  const { seq, exact } = await client.current(uid);
  print(output, args.output, { kind: 'CurrentSequence', body: { uid, seq, exact }, table: `${seq}\n` });
  if (!exact && isHumanReadable(args.output)) output.talk('an upper bound: nothing was handed out for this uid since its section changed hands');
  return EXIT.ok;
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
async function seqTail(
  args: ConnectionArgs & { readonly uid: string; readonly everyMs: number; readonly count: number | undefined },
  output: Output,
): Promise<number> {
  const uid = parseUid(args.uid);
  await using client = await connect(args);
  const endMs = args.isTimeoutGiven ? systemClock.nowMs() + args.timeoutMs : Number.POSITIVE_INFINITY;
  return await tail(
    uid,
    { current: (timeoutMs) => client.current(uid, { timeoutMs }), clock: systemClock, output },
    { ...args, endMs, format: args.output },
  );
}

/** Prints the last number whenever it grows. Reports an outage once and keeps polling. */
export async function tail(
  uid: bigint,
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
        printStreamed(output, format, { kind: 'CurrentSequence', body: { uid, seq, exact, time }, table: format === 'wide' ? wide : `${seq}\n` });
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
