import type { Argv } from 'yargs';
import { type Clock, isoTime, sleep, systemClock } from '../../base/clock.js';
import { parseDurationMs } from '../../base/duration.js';
import { SeqError } from '../../base/errors.js';
import { type CurrentSeq, SeqClient } from '../../client/client.js';
import { EXIT, headline } from '../../daemon/exit.js';
import { parseCount, parseUid } from '../../model/ids.js';
import { RANGE_COUNT_MAX } from '../../rpc/limits.js';
import { quietGrpc } from '../../rpc/server/server.js';
import { asLeaf, type Choose, needOf } from '../command-tree.js';
import { CONNECTION_OPTIONS, type ConnectionArgs, parseConnection, parseWhole } from '../connection.js';
import { wireOf } from '../dial.js';
import { knock } from '../inspect.js';
import { type Format, isForPeople, type Output, print, printOneOfMany } from '../output.js';
import type { Voices } from '../terminal.js';

/** Often enough for people; a call each. */
const LOOK_EVERY_MIN_MS = 50;
const UID = { type: 'string', demandOption: true, describe: 'the user key, a whole number in [0, 2^64)' } as const;

/** `seqctl seq ...` */
export function addSeq(program: Argv, { output }: Voices, choose: Choose): void {
  program.command('seq', 'take and read numbers', (group) =>
    group
      .options(CONNECTION_OPTIONS)
      .demandCommand(1, needOf('seq'))
      .command(
        'next <uid>',
        'take the next number of a uid, or a range of them',
        (leaf) =>
          asLeaf(leaf)
            .positional('uid', UID)
            .option('count', { alias: 'n', type: 'string', describe: 'how many neighbouring numbers', requiresArg: true })
            .example('$0 seq next 42', 'prints one number')
            .example('$0 seq next 42 -n 100 -o json', 'takes a hundred; JSON has "first" and "last"'),
        (args) => choose(async () => seqNext({ ...parseConnection(args), uid: args.uid, count: args.count }, output)),
      )
      .command(
        'current <uid>',
        'read the last number handed out for a uid',
        (leaf) => asLeaf(leaf).positional('uid', UID).example('$0 seq current 42', 'hands nothing out'),
        (args) => choose(async () => seqCurrent({ ...parseConnection(args), uid: args.uid }, output)),
      )
      .command(
        'tail <uid>',
        'follow a uid: its last number now, and each time it is seen to have grown, until Ctrl-C or --timeout',
        (leaf) =>
          asLeaf(leaf)
            .positional('uid', UID)
            .option('every', {
              type: 'string',
              default: '500ms',
              describe: 'how often to look; what comes between two looks is one step',
              requiresArg: true,
            })
            .option('count', { alias: 'n', type: 'string', describe: 'end after so many lines', requiresArg: true })
            .example('$0 seq tail 42', 'hands nothing out')
            .example('$0 seq tail 42 -n 10 --timeout 1m -o json', 'one object a line, at most ten of them, for a minute at most'),
        (args) =>
          choose(async () => {
            const everyMs = parseDurationMs(args.every);
            if (everyMs < LOOK_EVERY_MIN_MS)
              throw new SeqError('INVALID_ARGUMENT', `--every must be at least ${LOOK_EVERY_MIN_MS}ms, got ${args.every}`);
            const count = args.count === undefined ? undefined : parseWhole('--count', args.count);
            if (count !== undefined && count < 1) throw new SeqError('INVALID_ARGUMENT', `--count must be at least 1, got ${count}`);
            return seqTail({ ...parseConnection(args), uid: args.uid, everyMs, count }, output);
          }),
      )
      .example('$0 seq next 42', 'take a number for uid 42'),
  );
}

/** `seqctl seq next UID [-n N]`: prints a number, or `first..last`. In JSON `seq` is the last number handed out. */
export async function seqNext(args: ConnectionArgs & { readonly uid: string; readonly count: string | undefined }, output: Output): Promise<number> {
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

/** `seqctl seq current UID`: the last number handed out, without handing one out. */
export async function seqCurrent(args: ConnectionArgs & { readonly uid: string }, output: Output): Promise<number> {
  const uid = parseUid(args.uid);
  await using client = await connect(args);
  const { seq, exact } = await client.current(uid);
  print(output, args.output, { kind: 'CurrentSequence', body: { uid, seq, exact }, table: `${seq}\n` });
  if (!exact && isForPeople(args.output)) output.talk('an upper bound: nothing was handed out for this uid since its section changed hands');
  return EXIT.ok;
}

/** A client for one command. */
export async function connect(args: ConnectionArgs): Promise<SeqClient> {
  quietGrpc();
  await knock(args, systemClock);
  return SeqClient.connect({ endpoints: args.endpoints, timeoutMs: args.timeoutMs, wire: wireOf(args) });
}

function parseCountText(text: string): number {
  return parseCount(/^-?\d{1,15}$/.test(text) ? Number(text) : text, RANGE_COUNT_MAX);
}

/** One look may take so long, in ms, and no longer than what is left of the command's time. */
const LOOK_LIMIT_MS = 5_000;

export interface TailOptions {
  readonly everyMs: number;
  /** Lines to print at most. Undefined: no limit. */
  readonly count: number | undefined;
  /** By the clock's nowMs(). Infinity: until the process is ended. */
  readonly endMs: number;
  readonly format: Format;
}

/** `seqctl seq tail UID`: without --timeout, until Ctrl-C. */
export async function seqTail(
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

/** Prints the last number, and again each time it has grown. An outage is told once, and waited out. */
export async function tail(
  uid: bigint,
  world: { readonly current: (timeoutMs: number) => Promise<CurrentSeq>; readonly clock: Clock; readonly output: Output },
  { everyMs, count = Number.POSITIVE_INFINITY, endMs, format }: TailOptions,
): Promise<number> {
  const { clock, output } = world;
  let printed = 0;
  let last: bigint | undefined;
  let lastWord = '';
  while (printed < count) {
    try {
      const { seq, exact } = await world.current(Math.max(1, Math.min(LOOK_LIMIT_MS, endMs - clock.nowMs())));
      lastWord = '';
      if (last === undefined || seq > last) {
        last = seq;
        printed += 1;
        const time = isoTime(clock.wallMs());
        const wide = `${time}   ${seq}${exact ? '' : '   (an upper bound)'}\n`;
        printOneOfMany(output, format, { kind: 'CurrentSequence', body: { uid, seq, exact, time }, table: format === 'wide' ? wide : `${seq}\n` });
      }
    } catch (error) {
      if (!SeqError.is(error) || !error.retryable) throw error;
      if (error.code !== lastWord) output.talk(`${headline(error)}; still looking`);
      lastWord = error.code;
    }
    if (printed >= count || clock.nowMs() + everyMs >= endMs) break;
    await sleep(clock, everyMs);
  }
  return last === undefined ? EXIT.unreachable : EXIT.ok;
}
