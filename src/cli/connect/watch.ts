import type { Options } from 'yargs';
import { type Clock, isoTime, sleep, systemClock } from '../../base/clock.ts';
import { parseDurationMs } from '../../base/duration.ts';
import { SeqError } from '../../base/errors.ts';
import { exitCodeOf, headline } from '../../daemon/exit.ts';
import { type ConnectionArgs, type ConnectionFlags, parseConnection, TIMEOUT_DEFAULT } from './connection.ts';
import { CLEAR_SCREEN, type Format, printOutage } from '../print/output.ts';
import type { Streams } from '../print/terminal.ts';

const EVERY_DEFAULT = '2s';
/** Limits the load, because every refresh queries all nodes again. */
const EVERY_MIN_MS = 100;

/** Options for read-only commands. */
export const WATCH_OPTIONS = {
  watch: {
    alias: 'w',
    type: 'boolean',
    default: false,
    describe: 'Refresh the output until Ctrl-C or --timeout',
    group: 'Output:',
  },
  every: {
    type: 'string',
    default: EVERY_DEFAULT,
    describe: 'Refresh interval for --watch',
    group: 'Output:',
    requiresArg: true,
  },
} as const satisfies Record<string, Options>;

type WatchFlags = ConnectionFlags & { readonly watch: boolean; readonly every: string };
/** Runs the command once and returns its exit code. */
type WatchStep = (args: ConnectionArgs, streams: Streams) => Promise<number>;

/** Polls once, or repeatedly with --watch. Throws INVALID_ARGUMENT for bad flags. */
export function watching(flags: WatchFlags, streams: Streams, poll: WatchStep): Promise<number> {
  const args = parseConnection(flags);
  const everyMs = parseDurationMs(flags.every);
  if (everyMs < EVERY_MIN_MS)
    throw new SeqError('INVALID_ARGUMENT', `--every must be at least ${EVERY_MIN_MS}ms, got ${flags.every}`);
  return flags.watch ? watch(args, { streams, poll, everyMs, clock: systemClock }) : poll(args, streams);
}

/** Polls until the user's timeout, or until Ctrl-C if there is none. Returns the exit code of the last poll. */
export async function watch(
  args: ConnectionArgs,
  {
    streams,
    poll,
    everyMs,
    clock,
  }: { readonly streams: Streams; readonly poll: WatchStep; readonly everyMs: number; readonly clock: Clock },
): Promise<number> {
  const endMs = args.isTimeoutGiven ? clock.nowMs() + args.timeoutMs : Number.POSITIVE_INFINITY;
  for (;;) {
    let text = '';
    // Buffer the output, because clearing the screen before the poll completes would flicker.
    const buffered: Streams = { ...streams, output: { ...streams.output, out: (part) => void (text += part) } };
    const timeoutMs = Math.max(1, Math.min(parseDurationMs(TIMEOUT_DEFAULT), endMs - clock.nowMs()));
    const code = await poll({ ...args, timeoutMs, isTimeoutGiven: false, leftMs: undefined }, buffered).catch(
      (error: unknown) => {
        // Keep watching through an outage. Only a non-retryable error ends the watch.
        if (!SeqError.is(error) || !error.retryable) throw error;
        streams.output.talk(headline(error));
        if (text === '') printOutage(buffered.output, args.output, error);
        return exitCodeOf(error);
      },
    );
    if (text !== '')
      streams.output.out(
        withSeparator(text, { format: args.output, isScreen: streams.terminal.isScreen === true, everyMs, clock }),
      );
    if (clock.nowMs() + everyMs >= endMs) return code;
    await sleep(clock, everyMs);
  }
}

/** Separates one refresh from the next. JSON objects are simply concatenated. */
function withSeparator(
  text: string,
  how: { readonly format: Format; readonly isScreen: boolean; readonly everyMs: number; readonly clock: Clock },
): string {
  if (how.format === 'json') return text;
  if (how.format === 'yaml') return `---\n${text}`;
  const head = `every ${how.everyMs}ms, ${isoTime(how.clock.wallMs())}\n\n`;
  return how.isScreen ? `${CLEAR_SCREEN}${head}${text}` : `${head}${text}\n`;
}
