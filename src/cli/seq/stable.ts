import { type Clock, isoTime, sleep, systemClock, wallMsOf } from '../../base/clock.ts';
import { formatDuration } from '../../base/duration.ts';
import { invalid, SeqError, show } from '../../base/errors.ts';
import type { Counter } from '../../client/client.ts';
import { CounterHandle } from '../../client/counter.ts';
import { EXIT } from '../../daemon/exit.ts';
import { parseKey } from '../../model/keys.ts';
import { DELAYS_KEPT_MS } from '../../model/stable.ts';
import type { CounterArgs } from '../connect/connection.ts';
import { type ClusterSession, withSession } from '../connect/session.ts';
import { isHumanReadable, type Output, print } from '../print/output.ts';
import { fetchExplanations } from './explanation.ts';
import { judge, SENT_TOLERANCE_MS, verdictLines, verdictOf } from './verdict.ts';

/** The longest that the verdict may take. Before a wait, it gets at most half of the time that the wait leaves. */
const VERDICT_LIMIT_MS = 3_000;

interface StableArgs extends CounterArgs {
  readonly after: bigint;
  readonly waitMs: number;
  readonly token: bigint | undefined;
  /** When the late message was sent, in ms since 1970. */
  readonly sentAtMs: number | undefined;
}

/** `seqctl seq stable UID` prints the stable number, and says why readers wait or have last waited. */
export async function seqStable(args: StableArgs, output: Output): Promise<number> {
  const { waitMs, timeoutMs } = args;
  if (args.isTimeoutGiven && waitMs >= timeoutMs)
    throw invalid(
      `--wait must be shorter than the timeout of ${formatDuration(timeoutMs)}, got ${formatDuration(waitMs)}`,
    );
  try {
    await withSession(args, (session) => printStable(session, args, output));
    return EXIT.ok;
  } catch (error) {
    const isDown = SeqError.is(error, 'UNAVAILABLE') || SeqError.is(error, 'TIMEOUT');
    if (isDown && !(error instanceof NotKnownInTime) && isHumanReadable(args.output))
      for (const line of verdictLines(verdictOf('serviceDown'))) output.talk(line);
    throw error;
  }
}

/** People get the verdict before any wait. Programs get it afterwards, so that it fits the numbers beside it. */
async function printStable(session: ClusterSession, args: StableArgs, output: Output): Promise<void> {
  const { counter, after, waitMs, token, sentAtMs, isTimeoutGiven } = args;
  const isHuman = isHumanReadable(args.output);
  const endMs = isTimeoutGiven ? systemClock.nowMs() + session.leftMs : Number.POSITIVE_INFINITY;
  const core = await session.newClientCore();
  // Without --timeout, waits take their own time.
  const spareMs = (): number => Math.max(1, session.leftMs - (isTimeoutGiven ? waitMs : 0));
  const diagnose = async (latest: bigint | undefined, limitMs = endMs - systemClock.nowMs()) => {
    const timeoutMs = Math.min(VERDICT_LIMIT_MS, limitMs);
    const found = await fetchExplanations(counter, { core, pool: session.pool, timeoutMs });
    if (found instanceof SeqError) {
      output.talk(`no verdict: ${found.message}`);
      return undefined;
    }
    const sentAgoMs = sentAtMs === undefined ? undefined : Math.max(0, systemClock.now().wallMs - sentAtMs);
    const verdict = judge(counter, found, { latest, sentAgoMs });
    if (isHuman) for (const line of verdictLines(verdict)) output.talk(line);
    return { explanation: found.present, verdict };
  };
  const early = isHuman && waitMs > 0 ? await diagnose(undefined, spareMs() / 2) : undefined;
  const handle = new CounterHandle(core, counter.key === undefined ? counter.uid : parseKey(counter.key));
  const answer = await handle.stability({ after, waitMs, token, timeoutMs: spareMs() });
  if (isHuman && early === undefined) await diagnose(answer.latest);
  const numbers = await untilKnown(answer, { after, endMs, clock: systemClock, output });
  const { stable, latest, latestStableInMs } = numbers;
  print(output, args.output, {
    kind: 'StableSequence',
    body: { ...counter, ...numbers, token: answer.token, ...(!isHuman && (await diagnose(latest))) },
    table: `${stable}\n`,
  });
  if (latest > stable && isHuman)
    output.talk(`the latest number is ${latest}; it is stable in ${formatDuration(latestStableInMs)} at most`);
}

/** Parses `--sent` into ms since 1970. Throws INVALID_ARGUMENT unless the owner can still know that time. */
export function parseSentAtMs(text: string, nowWallMs: number): number {
  const sentAtMs = wallMsOf(text);
  if (sentAtMs >= nowWallMs - DELAYS_KEPT_MS && sentAtMs <= nowWallMs + SENT_TOLERANCE_MS) return sentAtMs;
  throw invalid(
    `--sent must be a date and time within the last ${formatDuration(DELAYS_KEPT_MS)}, such as ` +
      `${isoTime(nowWallMs)}, got ${show(text)}`,
  );
}

/** A timeout although the owner has answered. */
class NotKnownInTime extends SeqError {}

/**
 * A new owner does not know the stable number yet, so this waits until its `latest` has become stable by time alone.
 * Throws TIMEOUT at once if that would be after `endMs`.
 */
export async function untilKnown(
  { stable, latest, latestStableInMs }: Awaited<ReturnType<Counter['stability']>>,
  {
    after,
    endMs,
    clock,
    output,
  }: { readonly after: bigint; readonly endMs: number; readonly clock: Clock; readonly output: Output },
): Promise<{ readonly stable: bigint; readonly latest: bigint; readonly latestStableInMs: number }> {
  const leftMs = Math.ceil(latestStableInMs);
  if (stable !== undefined) return { stable, latest, latestStableInMs: leftMs };
  const status = `the stable number is not known yet; ${latest} will be stable in ${formatDuration(leftMs)}`;
  if (clock.nowMs() + leftMs > endMs)
    throw new NotKnownInTime('TIMEOUT', `${status}, which is after --timeout`, { definite: true });
  output.talk(`${status}; waiting`);
  await sleep(clock, leftMs);
  return { stable: latest > after ? latest : after, latest, latestStableInMs: 0 };
}
