import { systemClock } from '../../base/clock.js';
import { formatAge } from '../../base/duration.js';
import { refusalOf, SeqError } from '../../base/errors.js';
import type { Target } from '../../client/routing/table.js';
import type { Channel } from '../../rpc/client/channel.js';
import {
  type ExplainCounterResponse,
  type ExplainedReservation,
  InspectServiceService as Inspect,
  type ExplainCounterRequest,
} from '../../rpc/gen/seqsvr/v1/inspect.js';
import type { CounterArgs, CounterName } from '../connect/connection.js';
import { setOf } from '../connect/client-core.js';
import type { ClientCore } from '../../client/core.js';
import type { ChannelPool } from '../../rpc/client/channel-pool.js';

/** A dead owner may delay the command by at most this long, or by this part of its timeout. */
const EXPLAIN_LIMIT = { ms: 1_500, share: 0.3 };

/** Asks a counter's owner what holds it back. Returns the error if it gets no answer. */
export async function fetchExplanation(
  args: CounterArgs,
  { core, pool }: { readonly core: ClientCore; readonly pool: ChannelPool },
): Promise<ExplainCounterResponse | SeqError> {
  const timeoutMs = Math.ceil(Math.min(EXPLAIN_LIMIT.ms, EXPLAIN_LIMIT.share * args.timeoutMs));
  const endMs = systemClock.nowMs() + timeoutMs;
  const counter = counterToWire(args.counter);
  const ask = (channel: Channel): Promise<ExplainCounterResponse> =>
    channel.call(Inspect.explainCounter, { counter }, { timeoutMs: Math.max(1, endMs - systemClock.nowMs()) });
  try {
    const target = counter.value as Target;
    const set = await setOf(core, target, timeoutMs);
    const address = set.cache.pick(target);
    if (address === undefined) return new SeqError('UNAVAILABLE', 'the counter has no owner at the moment');
    const answer = await ask(set.channelTo(address)).catch(refusalOf);
    // A gateway and a former owner name the owner.
    return answer instanceof SeqError && answer.redirect ? await ask(pool.to(answer.redirect.address)) : answer;
  } catch (error) {
    return refusalOf(error);
  }
}

export function counterToWire({ uid, key }: CounterName): NonNullable<ExplainCounterRequest['counter']> {
  return key === undefined ? { $case: 'uid', value: uid } : { $case: 'key', value: key };
}

/** Returns one line for the present hold, and one for each reservation that expired or was late. */
export function explanationLines(name: CounterName, explanation: ExplainCounterResponse): string[] {
  const { owner, keySlot, leftMs, overdue } = explanation;
  const what = keySlot === undefined ? `uid ${name.uid}` : `key ${JSON.stringify(name.key)} in key slot ${keySlot}`;
  const counter = `${what} on ${owner}`;
  const hold = holdText(name, explanation);
  const lines = [
    hold === undefined
      ? `${counter}: no reservation or plain number holds it back now`
      : `${counter} is held back for up to ${secondsText(leftMs)} more, by ${hold}`,
  ];
  for (const { settledAfterMs, ...reservation } of overdue) {
    const end = settledAfterMs === undefined ? 'expired' : `was settled late, after ${secondsText(settledAfterMs)}`;
    lines.push(`${formatAge(reservation.ageMs)} ago, ${reservationText(name, reservation)} began, and it ${end}`);
  }
  if ([explanation.reservation ?? [], overdue].flat().some(({ id }) => id === undefined))
    lines.push('only the role admin sees the ids and callers of reservations');
  return lines;
}

function holdText(name: CounterName, { hold, reservation, openCount }: ExplainCounterResponse): string | undefined {
  if (reservation !== undefined) {
    const others = openCount > 1 ? `, and by ${openCount - 1} later ones` : '';
    return `${reservationText(name, reservation)}, open for ${secondsText(reservation.ageMs)}${others}`;
  }
  if (hold === 'takeover') return 'a takeover: the writers of the previous owner may still be running';
  if (hold !== 'plain') return hold || undefined;
  return (
    'a plain number: next or INCR, an advance, or a reservation that was dropped at a limit; ' +
    "'seqctl seq busiest' shows who takes them"
  );
}

function reservationText(name: CounterName, { seq, id, key, caller }: ExplainedReservation): string {
  const facts = [
    ...(key === name.key || key === undefined ? [] : [`for the key ${JSON.stringify(key)} in the same slot`]),
    ...(id === undefined ? [] : [`id ${JSON.stringify(id)}`, callerText(caller)]),
  ];
  return `the reservation of ${seq}${facts.length === 0 ? '' : ` (${facts.join(', ')})`}`;
}

/** A Redis client chooses its own name, which must not be able to forge a line. */
function callerText(caller: string | undefined): string {
  return caller === undefined ? 'made at the previous owner' : `caller ${caller.replaceAll(/\p{Cc}/gu, ' ')}`;
}

function secondsText(ms: number): string {
  return `${(ms / 1_000).toFixed(1)}s`;
}
