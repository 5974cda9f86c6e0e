import { formatAge } from '../../base/duration.ts';
import { quote } from '../../base/quote.ts';
import { DELAYS_KEPT_MS, SLOW_WRITE_MS } from '../../model/stable.ts';
import type { ExplainCounterResponse, ExplainedReservation } from '../../rpc/gen/seqsvr/v1/inspect.ts';
import type { CounterName } from '../connect/connection.ts';
import type { Explanations } from './explanation.ts';

const PAGE = 'docs/late-messages.md';
/** How far the time of a message may lie outside a delay. */
export const SENT_TOLERANCE_MS = 5_000;

/** What `seq stable` can conclude. `anchor` names a section of PAGE. */
const CAUSES = {
  unfinishedWriter: {
    summary: 'a writer has not finished, and the owner cannot tell whether it is dead, slow or stuck in a transaction',
    next:
      "with the mark, run 'SELECT * FROM seqsvr_mark.holders(ID)' in the database (MySQL: 'CALL " +
      "seqsvr_mark_holders(ID)'): a row is a stuck transaction. Otherwise the writer's log shows if it has failed",
    anchor: 'a-writer-has-not-finished',
  },
  slowWriter: {
    summary: 'a writer was slow',
    next: "look for locks, full connection pools and transactions that hang in that caller's database",
    anchor: 'a-writer-is-slow',
  },
  plainNumber: {
    summary: 'somebody takes plain numbers, as next, INCR, advance and imports do',
    next:
      "if the calls continue, find their caller in the column PLAIN of 'seqctl seq busiest --for 1m', for the same " +
      'key or uid',
    anchor: 'somebody-takes-plain-numbers',
  },
  takeover: {
    summary: "a takeover, after the counter's node had crashed or lost its lease",
    next: "run 'seqctl cluster status' to see which node is down or has a short UPTIME",
    anchor: 'the-owner-has-crashed',
  },
  serviceDown: {
    summary: 'the service does not answer for this counter',
    next: "check the endpoints, and run 'seqctl cluster status'",
    anchor: 'the-service-is-down',
  },
  unusedCounter: {
    summary: 'this counter has no numbers yet',
    next: "check that writers and readers use this key and this cluster; 'seqctl seq busiest' lists the keys in use",
    anchor: 'the-record-never-arrives',
  },
  none: {
    summary: 'none that the owner can see',
    next: "search the application's log for this id: only the library sees the database, and it can take 20s to warn",
    anchor: 'the-owner-sees-no-cause',
  },
} as const;

/** Replaces the advice for plain numbers once their delay has ended, because a sample sees only future calls. */
const AFTER_PLAIN_NUMBERS = {
  summary: 'somebody took plain numbers, as next, INCR, advance and imports do',
  next: 'the owner does not know the caller: look for a job, script or import that used this counter at that time',
} as const;

export type DelayKind = keyof typeof CAUSES;

/** Why a counter's readers wait, or have last waited. */
export interface DelayVerdict {
  readonly cause: DelayKind;
  readonly summary: string;
  readonly next: string;
  /** The manual's page and anchor. */
  readonly section: string;
  /** The present state, and then the past delays, newest first. */
  readonly evidence: readonly string[];
}

interface Delay {
  readonly cause: DelayKind;
  /** The time since it ended. */
  readonly agoMs: number;
  /** The time since it began. A new owner cannot know when the outage before its takeover began. */
  readonly beganAgoMs: number;
  readonly text: string;
  /** Marks a write that was slow, but in time. */
  readonly isInTime?: boolean;
}

export function verdictOf(cause: DelayKind, evidence: readonly string[] = []): DelayVerdict {
  const { summary, next, anchor } = CAUSES[cause];
  return { cause, summary, next, section: `${PAGE}#${anchor}`, evidence };
}

/**
 * Blames the present hold, or else the delay that ended last. With `sentAgoMs`, it considers only the delays that a
 * message of that age has met. `latest` is `undefined` if it is not known.
 */
export function judge(
  name: CounterName,
  { present, former }: Explanations,
  { latest, sentAgoMs }: { readonly latest: bigint | undefined; readonly sentAgoMs?: number | undefined },
): DelayVerdict {
  const all = [present, ...former];
  const delays = all.flatMap((one) => delaysOf(name, one)).sort((one, other) => one.agoMs - other.agoMs);
  const evidence = [presentText(name, present), ...delays.map(({ agoMs, text }) => `${formatAge(agoMs)} ago, ${text}`)];
  const { owner, knownForMs = 0 } = present;
  if (knownForMs < DELAYS_KEPT_MS)
    evidence.push(`${owner} knows only the last ${formatAge(knownForMs)}, so earlier delays may be missing`);
  if (all.flatMap((one) => [one.reservation ?? [], one.overdue, one.slow ?? []].flat()).some(({ id }) => !id))
    evidence.push('only the role admin sees the ids and callers of reservations');
  const hold = presentDelayOf(present);
  const recent = [...(hold ? [hold] : []), ...delays.filter(({ agoMs }) => agoMs <= DELAYS_KEPT_MS)];
  const suspects = sentAgoMs === undefined ? recent : delaysMetBy(sentAgoMs, recent);
  // An unfinished writer's transaction may still be open, and later writers then queue behind the mark.
  const mayBeStuck = suspects.some(({ cause }) => cause === 'unfinishedWriter');
  const blamed = suspects.find(({ isInTime }) => !(mayBeStuck && isInTime));
  const unseen = sentAgoMs !== undefined && sentAgoMs > knownForMs ? `, before ${owner} knew this counter` : '';
  if (sentAgoMs !== undefined) evidence.push(`the message was sent ${formatAge(sentAgoMs)} ago${unseen}`);
  else if (blamed !== undefined && blamed !== hold)
    evidence.push('this verdict is on the last delay; --sent TIME gives the one for a particular message');
  const verdict = verdictOf(blamed?.cause ?? (latest === 0n ? 'unusedCounter' : 'none'), evidence);
  return blamed?.cause === 'plainNumber' && blamed.agoMs > 0 ? { ...verdict, ...AFTER_PLAIN_NUMBERS } : verdict;
}

export function verdictLines({ evidence, summary, next, section }: DelayVerdict): string[] {
  return [...evidence, `cause: ${summary}`, `next:  ${next}`, `see:   ${section}`];
}

/** A young reservation is an ordinary write. */
function presentDelayOf(explanation: ExplainCounterResponse): Delay | undefined {
  const { hold, reservation, plainBeganAgoMs = 0 } = explanation;
  const since = (cause: DelayKind, beganAgoMs: number): Delay => ({ cause, beganAgoMs, agoMs: 0, text: '' });
  if (reservation !== undefined)
    return reservation.ageMs >= SLOW_WRITE_MS ? since('unfinishedWriter', reservation.ageMs) : undefined;
  if (hold === 'takeover') return since('takeover', Number.POSITIVE_INFINITY);
  return hold === 'plain' ? since('plainNumber', plainBeganAgoMs) : undefined;
}

/** Returns the delays around that time. Those that surely include it come first, and then the shortest. */
function delaysMetBy(sentAgoMs: number, delays: readonly Delay[]): Delay[] {
  const distanceMsOf = ({ agoMs, beganAgoMs }: Delay): number => Math.max(0, agoMs - sentAgoMs, sentAgoMs - beganAgoMs);
  const lengthMsOf = ({ agoMs, beganAgoMs }: Delay): number => Math.min(beganAgoMs - agoMs, Number.MAX_SAFE_INTEGER);
  return delays
    .filter((delay) => distanceMsOf(delay) <= SENT_TOLERANCE_MS)
    .sort((one, other) => distanceMsOf(one) - distanceMsOf(other) || lengthMsOf(one) - lengthMsOf(other));
}

function presentText(name: CounterName, explanation: ExplainCounterResponse): string {
  const { owner, keySlot, hold, reservation, openCount, leftMs } = explanation;
  const what = name.key === undefined ? `uid ${name.uid}` : `key ${quote(name.key)} in key slot ${keySlot}`;
  if (hold === '') return `${what} on ${owner} is not held back now`;
  const held = `${what} on ${owner} is held back for up to ${secondsText(leftMs)} more`;
  if (reservation === undefined) return `${held}, by a ${hold === 'plain' ? 'plain number' : hold}`;
  const others = openCount > 1 ? `, and by ${openCount - 1} later ones` : '';
  return `${held}, by ${reservationText(name, reservation)}, open for ${secondsText(reservation.ageMs)}${others}`;
}

/** Leaves out the present hold. */
function delaysOf(name: CounterName, explanation: ExplainCounterResponse): Delay[] {
  const { owner, hold, overdue, slow, plainAgoMs, takeoverAgoMs } = explanation;
  const delays = [...overdue, ...(slow ? [slow] : [])].map((reservation): Delay => {
    const { settledAfterMs, isCancelled, ageMs: beganAgoMs, endedAgoMs: agoMs = beganAgoMs } = reservation;
    const what = reservationText(name, reservation);
    if (settledAfterMs === undefined) return { cause: 'unfinishedWriter', agoMs, beganAgoMs, text: `${what} expired` };
    const isInTime = reservation === slow;
    const end = `${isCancelled ? 'cancelled' : 'settled'} ${isInTime ? 'in time' : 'late'}`;
    const text = `${what} was ${end}, after ${secondsText(settledAfterMs)}`;
    return { cause: 'slowWriter', agoMs, beganAgoMs, isInTime, text };
  });
  if (plainAgoMs !== undefined && hold !== 'plain') {
    const beganAgoMs = explanation.plainBeganAgoMs ?? plainAgoMs;
    delays.push({
      cause: 'plainNumber',
      agoMs: plainAgoMs,
      beganAgoMs,
      text: 'readers last waited for a plain number',
    });
  }
  if (takeoverAgoMs !== undefined && hold !== 'takeover') {
    const text = `readers last waited for a takeover by ${owner}`;
    delays.push({ cause: 'takeover', agoMs: takeoverAgoMs, beganAgoMs: Number.POSITIVE_INFINITY, text });
  }
  return delays;
}

function reservationText(name: CounterName, { seq, id, key, caller }: ExplainedReservation): string {
  const facts = [
    ...(key === name.key || key === undefined ? [] : [`for the key ${quote(key)} in the same slot`]),
    ...(id === undefined ? [] : [`id ${quote(id)}`, caller ? `caller ${caller}` : 'made at the previous owner']),
  ];
  return `the reservation of ${seq}${facts.length === 0 ? '' : ` (${facts.join(', ')})`}`;
}

function secondsText(ms: number): string {
  return `${(ms / 1_000).toFixed(1)}s`;
}
