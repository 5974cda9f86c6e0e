import { closeSync, openSync, writeFileSync } from 'node:fs';
import { every, isoTime, systemClock as clock } from '../../base/clock.ts';
import { formatDuration } from '../../base/duration.ts';
import { invalid, messageOf, SeqError } from '../../base/errors.ts';
import { systemRandom as random } from '../../base/random.ts';
import { EXIT } from '../../daemon/exit.ts';
import { listenForShutdown } from '../../daemon/signals.ts';
import { type Fault, faultLine, type KeyOperation, operationToLine } from '../../verify/history.ts';
import { IncidentLog } from '../../verify/incidents.ts';
import { defineCommand } from '../command.ts';
import { type ConnectionArgs, LONG_RUNNING_OPTIONS, parseLongRunning } from '../connect/connection.ts';
import { parseInRange, parseTime } from '../connect/ranges.ts';
import { type ClusterSession, withSession } from '../connect/session.ts';
import type { Streams } from '../print/terminal.ts';
import { verify } from './command.ts';
import { recordCalls } from './recorder.ts';
import { checkKey, checkKeysOf } from './check-keys.ts';
import { fetchTable } from '../../admin/cluster-search.ts';

/** The final check holds the whole history in memory, at about 500 bytes for each call. */
const CALLS_MAX = 500_000;
const RATE_DEFAULT = 100;
const RATE_MAX = 2_000;
/** A log needs fewer lines than a terminal. */
const PROGRESS_EVERY_MS = { watched: 1_000, logged: 10_000 };

/** `seqctl check guarantees` */
export const guaranteesCommand = defineCommand({
  usage: 'guarantees',
  summary: 'Take numbers while you inject faults, and check that they are unique and in order',
  options: {
    ...LONG_RUNNING_OPTIONS,
    duration: {
      type: 'string',
      default: '1m',
      describe: 'Time to take numbers; Ctrl-C ends it early',
      requiresArg: true,
    },
    rate: {
      type: 'string',
      describe: `Calls per second (default ${RATE_DEFAULT}, or fewer, so that a run has at most ${CALLS_MAX} calls)`,
      requiresArg: true,
    },
    history: {
      type: 'string',
      describe:
        'New file for the recording of the calls (default history-TIME.jsonl); a timeline is written beside it, ' +
        'as FILE.html',
      requiresArg: true,
    },
    strict: { type: 'boolean', default: false, describe: 'Confirm ownership with a quorum for each call' },
  },
  examples: {
    '$0 check guarantees --duration 5m': 'Check for 5 minutes (exit code 1 for a violation)',
  },
  isChange: true,
  run(args, streams) {
    const durationMs = parseTime('--duration', args.duration, 1);
    const rateMax = Math.floor((1_000 * CALLS_MAX) / durationMs);
    const rate =
      args.rate === undefined ? Math.min(RATE_DEFAULT, rateMax) : parseInRange('--rate', args.rate, 1, RATE_MAX);
    if (rate > rateMax)
      throw invalid(
        `a run has at most ${CALLS_MAX} calls, so --rate must be at most ${rateMax} for ${args.duration}, got ${rate}`,
      );
    const history = args.history ?? `history-${isoTime(clock.wallMs()).replaceAll(/[-:]|\.\d+/g, '')}.jsonl`;
    return checkGuarantees({ ...parseLongRunning(args), durationMs, rate, history, strict: args.strict }, streams);
  },
});

interface GuaranteesArgs extends ConnectionArgs {
  readonly durationMs: number;
  readonly rate: number;
  readonly history: string;
  readonly strict: boolean;
}

/** Records a history, and ends as `seqctl verify` does. A run without a violation exits with 130 after Ctrl-C. */
async function checkGuarantees(args: GuaranteesArgs, streams: Streams): Promise<number> {
  const { history, output } = args;
  const { faults, isInterrupted } = await withSession(args, async (session) => {
    // A cluster that is down, has no keys or denies this caller is an error, and no verdict.
    const client = await session.newClient({ strict: args.strict });
    await client.key(checkKey(0)).next();
    await client.close();
    const keys = checkKeysOf(await fetchTable(args.endpoints, { ...args, pool: session.pool, clock }));
    return record(session, { ...args, keys }, streams);
  });
  if (faults.length === 0) streams.output.talk('no call was slow or failed, and no counter jumped');
  for (const fault of faults) streams.output.talk(faultLine(fault));
  const timeline = `${history.replace(/\.jsonl$/, '')}.html`;
  const code = await verify({ history, timeline, isTimelineRequired: true, output }, streams.output);
  return code === EXIT.ok && isInterrupted ? EXIT.interrupted : code;
}

async function record(
  { endpoints, wire }: ClusterSession,
  { durationMs, rate, history, strict, timeoutMs, keys }: GuaranteesArgs & { readonly keys: readonly string[] },
  { output, terminal }: Streams,
): Promise<{ readonly faults: readonly Fault[]; readonly isInterrupted: boolean }> {
  const { SeqClient } = await import('../../client/client.ts');
  using cleanups = new DisposableStack();
  const file = cleanups.adopt(
    writing(history, () => openSync(history, 'wx')),
    closeSync,
  );
  // Each line is written at once, so that a run which is killed leaves a history too.
  const append = (entry: KeyOperation | Fault): void =>
    writing(history, () => writeFileSync(file, `${operationToLine(entry)}\n`));
  const [incidents, stop, startMs] = [new IncidentLog(), new AbortController(), clock.nowMs()];
  const counts = { answered: 0, failed: 0 };
  let isInterrupted = false;
  const signals = cleanups.use(listenForShutdown({ clock, onSecondSignal: () => process.exit(EXIT.interrupted) }));
  void signals.requested.then(() => {
    isInterrupted = true;
    stop.abort();
  });
  cleanups.defer(clock.after(durationMs, () => stop.abort()));
  const showProgress = (): void =>
    output.talk(
      `${Math.round((clock.nowMs() - startMs) / 1_000)} s: ${counts.answered} calls answered, ${counts.failed} failed`,
    );
  cleanups.defer(every(clock, PROGRESS_EVERY_MS[terminal.isWatched ? 'watched' : 'logged'], showProgress));
  output.talk(
    `recording ${rate} calls a second in ${history} for ${formatDuration(durationMs)}; inject your faults now`,
  );
  await recordCalls({
    clock,
    random,
    keys,
    rate,
    signal: stop.signal,
    newClient: () => SeqClient.lazy({ endpoints, timeoutMs, strict, wire, onWarning: () => undefined }),
    onOperation: (operation) => {
      append(operation);
      const hasFailed = 'error' in operation.outcome;
      incidents.note(operation, { isCutShort: hasFailed && stop.signal.aborted });
      counts[hasFailed ? 'failed' : 'answered'] += 1;
    },
  });
  const { faults } = incidents;
  faults.forEach(append);
  return { faults, isInterrupted };
}

function writing<Result>(path: string, step: () => Result): Result {
  try {
    return step();
  } catch (cause) {
    const message = `--history must be a new file that can be written, got '${path}': ${messageOf(cause)}`;
    throw new SeqError('INVALID_ARGUMENT', message, { cause });
  }
}
