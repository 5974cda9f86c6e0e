import { budgetOf, type Clock, sleep, systemClock } from '../../base/clock.ts';
import { parseDurationMs } from '../../base/duration.ts';
import { SeqError } from '../../base/errors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.ts';
import { leaderAmong, type QueryOptions } from '../../admin/cluster-health.ts';
import { tokensIn, tokenWarnings } from '../../admin/token-warnings.ts';
import { type ConnectionArgs, TIMEOUT_DEFAULT } from '../connect/connection.ts';
import { inspectHistories } from '../../admin/inspection.ts';
import { withSession } from '../connect/session.ts';
import { print, printIfMachineReadable } from '../print/output.ts';
import { checkStop, type StopFacts, type StopVerdict } from '../../admin/stop-check.ts';
import type { Streams } from '../print/terminal.ts';

const POLL_EVERY_MS = 250;

/** `seqctl cluster can-stop NAME...`. Exits with 0 if the nodes may stop, and with 5 if not. */
export async function clusterCanStop(
  args: ConnectionArgs & { readonly names: readonly string[]; readonly waits: boolean },
  { output }: Streams,
): Promise<number> {
  const clock = systemClock;
  let warnings: string[] = [];
  const verdict = await withSession({ ...args, skipsProbe: args.waits }, ({ pool }) => {
    const check = async (timeoutMs: number): Promise<StopVerdict> => {
      const facts = await fetchFacts(args.endpoints, { pool, clock, timeoutMs });
      warnings = tokenWarnings(tokensIn(facts.answers));
      return checkStop(args.names, facts);
    };
    if (!args.waits) return check(args.timeoutMs);
    return waitForStop(check, { clock, timeoutMs: args.timeoutMs, onWait: (why) => output.talk(`waiting: ${why}`) });
  }).catch((error: unknown) => {
    if (SeqError.is(error) && error.retryable) {
      const obstacles = [{ kind: 'noLeader', message: error.message }] as const;
      const refusal: StopVerdict = { names: args.names, canStop: false, isLeader: false, obstacles };
      printIfMachineReadable(output, args.output, { kind: 'CanStop', body: { ...refusal, warnings: [] } });
    }
    throw error;
  });
  print(output, args.output, { kind: 'CanStop', body: { ...verdict, warnings }, table: verdictText(verdict) });
  for (const warning of warnings) output.talk(`warning: ${warning}`);
  return verdict.canStop ? EXIT.ok : EXIT.unsafe;
}

/**
 * Repeats `check` until it allows the stop, also through an outage. At the timeout it returns the last verdict or
 * throws the last error. `onWait` is called when the first obstacle changes.
 */
export async function waitForStop(
  check: (timeoutMs: number) => Promise<StopVerdict>,
  {
    clock,
    timeoutMs,
    onWait,
  }: { readonly clock: Clock; readonly timeoutMs: number; readonly onWait: (why: string) => void },
): Promise<StopVerdict> {
  const leftMs = budgetOf(timeoutMs, clock);
  for (let told = ''; ; await sleep(clock, POLL_EVERY_MS)) {
    const startMs = clock.nowMs();
    const result = await check(Math.min(parseDurationMs(TIMEOUT_DEFAULT), leftMs())).catch((error: unknown) => {
      if (SeqError.is(error) && error.retryable) return error;
      throw error;
    });
    // A check that is cut short would blame the nodes that it had no time to ask.
    const isLast = leftMs() < 2 * POLL_EVERY_MS + (clock.nowMs() - startMs);
    if (SeqError.is(result) && isLast) throw result;
    if (!SeqError.is(result) && (result.canStop || isLast)) return result;
    const obstacle = SeqError.is(result)
      ? { kind: result.code, node: '', message: result.message }
      : result.obstacles[0];
    const subject = `${obstacle?.kind} ${obstacle?.node}`;
    if (obstacle !== undefined && subject !== told) onWait(obstacle.message);
    told = subject;
  }
}

async function fetchFacts(endpoints: readonly string[], options: QueryOptions): Promise<StopFacts> {
  const leftMs = budgetOf(options.timeoutMs, options.clock);
  const inspection = await inspectHistories(endpoints, options);
  const leader = leaderAmong(inspection.answers);
  const leaderless = { ...inspection, arbiter: undefined, removed: new Set<string>() };
  if (leader === undefined) return leaderless;
  const channel = options.pool.to(leader.address);
  try {
    const arbiter = await channel.call(Placement.getArbiter, {}, { timeoutMs: leftMs() });
    const removed = leader.allocs.filter(
      ({ id, isRemoved }) => isRemoved && arbiter.allocs.some((alloc) => alloc.id === id && alloc.state === 'gone'),
    );
    return { ...inspection, arbiter, removed: new Set(removed.map(({ id }) => id)) };
  } catch (error) {
    if (SeqError.is(error) && error.retryable) return leaderless;
    throw error;
  }
}

function verdictText({ names, canStop, isLeader, obstacles }: StopVerdict): string {
  if (!canStop)
    return `${names.join(', ')} must not stop now:\n${obstacles.map(({ message }) => `  ${message}\n`).join('')}`;
  const hint = "; if the leader runs in a separate process, run 'seqctl leader transfer' first to avoid an election";
  return `${names.join(', ')} can stop${isLeader ? hint : ''}\n`;
}
