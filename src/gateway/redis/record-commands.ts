import type { Instant } from '../../base/clock.ts';
import { invalid, SeqError, show } from '../../base/errors.ts';
import type { Target } from '../../client/routing/table.ts';
import { UID_MAX } from '../../model/ids.ts';
import {
  BATCH_ITEMS_MAX,
  costOf,
  type OperationOf,
  type Outcome,
  type SettleVerdict,
  STABLE_WAIT_MAX_MS,
  type StabilityResult,
} from '../../model/operation.ts';
import type { Poll } from '../../service/long-poll.ts';
import type { Backend, GatewayCall } from '../backend.ts';
import { GatewayPoll } from '../polls.ts';
import { targetAt, wholeAt } from './arguments.ts';
import type { Words } from './words.ts';
import type { RedisCall } from './pipeline.ts';
import { array, bulk, bulkBytes, errorReply, OK, REFUSED, type Reply } from './reply.ts';
import type { RedisCommand, Session } from './session.ts';
import { formatTicket, ifUnordered, parseId, parseTicket, type Ticket } from './ticket.ts';

/** A cancel by id follows a failed reserve, so its writer must not wait for the same dead owner a second time. */
const CANCEL_BY_ID_TIMEOUT_MS = 1_000;

/** The reservations that a settle or cancel ends. A cancel by id knows no numbers. */
interface Ending {
  readonly id: string;
  readonly seqs: ReadonlyMap<Target, bigint | undefined>;
}

/**
 * The commands of writers and readers. Those of SEQ.* keep no state, so each may go to any gateway. A command for one
 * counter is answered at once if this process can serve it. Batches go to the backend, which gives them their turns.
 */
export const RECORD_COMMANDS: Readonly<Record<string, RedisCommand>> = {
  'SEQ.RESERVE': { usage: '[ID id] KEY|UID name [name ...]', arity: [2, Infinity], run: reserve },
  'SEQ.SETTLE': { usage: 'ticket elapsedMs', arity: [2, 2], run: settle },
  'SEQ.CANCEL': { usage: 'ticket | ID id KEY|UID name [name ...]', arity: [1, Infinity], run: cancel },
  'SEQ.STABLE': {
    usage: '[BLOCK ms] [EARLY] [WITHRECENT] KEY|UID name cursor [name cursor ...]',
    arity: [3, Infinity],
    run: stable,
  },
  SUBSCRIBE: { usage: 'channel ...', arity: [1, Infinity], run: (words, { channels }) => channels.subscribe(words) },
  UNSUBSCRIBE: {
    usage: '[channel ...]',
    arity: [0, Infinity],
    run: (words, { channels }) => channels.unsubscribe(words),
  },
  // Pools send it to clean a connection that has subscribed.
  PUNSUBSCRIBE: { usage: '', arity: [0, 0], run: (_words, { channels }) => channels.unsubscribePatterns() },
};

function reserve(words: Words, session: Session, now: Instant): Reply | RedisCall {
  const ownId = words.isKeyword(1, 'ID') ? parseId(words.text(2)) : undefined;
  const targets = targetsOf(words, ownId === undefined ? 1 : 3);
  const counter = onlyOf(targets);
  const counterCount = counter === undefined ? new Set(targets).size : 1;
  const backend = session.admit('reserve', costOf({ type: 'reserve' }, counterCount), () => new Set(targets));
  const { call } = session;
  const replyOf = (ticket: Ticket): Reply =>
    array([bulkBytes(formatTicket(ticket)), ...targets.map((target) => bulk(ticket.seqs.get(target) ?? 0n))]);
  if (counter !== undefined && backend.local !== undefined && !session.isClosed) {
    const id = ownId ?? backend.core.config.random.id128();
    const reserved = session.tryServe({ type: 'reserve', counter, id, floor: 0n }, now);
    if (reserved !== undefined)
      return replyOf({ id, lastsMs: reserved.lastsMs, seqs: new Map().set(counter, reserved.seq) });
  }
  const run = async (): Promise<Reply> => {
    if (ownId !== undefined) return replyOf(await reserveWithId(backend, targets, { id: ownId, call }));
    const { id, seqs, lastsMs } = await backend.reserveAll(targets as [Target, ...Target[]], call);
    const ticket = { id, lastsMs, seqs: new Map(targets.map((target, at) => [target, seqs[at] ?? 0n])) };
    if (!session.isClosed) return replyOf(ticket);
    // The writer has left, so readers need not wait. A cancelled ticket must NEVER be sent.
    await endAll(backend, ticket, { cancel: true, call });
    throw new SeqError('ABORTED', 'the client closed its connection, so the reservation was cancelled', {
      definite: true,
    });
  };
  return { targets, unorderedId: ifUnordered(ownId), run };
}

/**
 * Reserves under the writer's own id, and rejects with the first error. It NEVER cancels, whatever fails: a resend at
 * another gateway may hold the same numbers.
 */
export async function reserveWithId(
  backend: Backend,
  targets: readonly Target[],
  { id, call }: { readonly id: string; readonly call: GatewayCall },
): Promise<Ticket> {
  const operations = [...new Set(targets)].map((counter) => ({ type: 'reserve', counter, id, floor: 0n }) as const);
  const seqs = new Map<Target, bigint>();
  let lastsMs = Number.POSITIVE_INFINITY;
  for (const [at, outcome] of (await backend.performAll<'reserve'>(operations, call)).entries()) {
    if (outcome instanceof SeqError) throw outcome.with({ definite: outcome.definite && operations.length === 1 });
    seqs.set(operations[at]?.counter as Target, outcome.seq);
    lastsMs = Math.min(lastsMs, Math.floor(outcome.lastsMs));
  }
  return { id, lastsMs, seqs };
}

function settle(words: Words, session: Session, now: Instant): Reply | RedisCall {
  const ticket = parseTicket(words.text(1));
  const elapsedMs = Number(wholeAt(words, 2, 'the elapsed time in ms'));
  const backend = session.admit('settle', costOf({ type: 'settle' }, ticket.seqs.size), () => ticket.seqs.keys());
  const outcome = tryEnd(session, ticket, { cancel: false, now });
  if (outcome !== undefined) return array(lateOf(ticket, [outcome], elapsedMs).map(bulk));
  const { call } = session;
  const run = async (): Promise<Reply> => array((await settleTicket(backend, ticket, { elapsedMs, call })).map(bulk));
  return { targets: [...ticket.seqs.keys()], unorderedId: ifUnordered(ticket.id), run };
}

/** Settles a ticket at its owners, and returns the counters whose records were late. */
export async function settleTicket(
  backend: Backend,
  ticket: Ticket,
  { elapsedMs, call }: { readonly elapsedMs: number; readonly call: GatewayCall },
): Promise<Target[]> {
  return lateOf(ticket, await endAll(backend, ticket, { cancel: false, call }), elapsedMs);
}

/** An owner that does not know the reservation, or does not answer, leaves the verdict to the writer's own time. */
function lateOf(ticket: Ticket, outcomes: readonly SettleVerdict[], elapsedMs: number): Target[] {
  // A ticket without time may be that of a finished reservation, whose owner repeats the verdict on an earlier record.
  const isLate = (at: number): boolean =>
    ticket.lastsMs === 0 || (outcomes[at] === 'unknown' ? elapsedMs >= ticket.lastsMs : outcomes[at] === 'late');
  return [...ticket.seqs.keys()].filter((_target, at) => isLate(at));
}

function cancel(words: Words, session: Session, now: Instant): Reply | RedisCall {
  const isById = words.count > 2;
  const ending = isById ? endingById(words) : parseTicket(words.text(1));
  const backend = session.admit('settle', costOf({ type: 'settle' }, ending.seqs.size), () => ending.seqs.keys());
  if (tryEnd(session, ending, { cancel: true, now }) !== undefined) return OK;
  const call = isById ? { ...session.call, timeoutMs: CANCEL_BY_ID_TIMEOUT_MS } : session.call;
  return {
    targets: [...ending.seqs.keys()],
    unorderedId: ifUnordered(ending.id),
    run: () => endAll(backend, ending, { cancel: true, call }).then(() => OK),
  };
}

/** Reads what a failed reserve has left behind. Its writer has no ticket, and promises to store nothing. */
function endingById(words: Words): Ending {
  if (!words.isKeyword(1, 'ID'))
    throw invalid(`SEQ.CANCEL must be followed by one ticket or by ID, got ${show(words.text(1))} and more`);
  return { id: parseId(words.text(2)), seqs: new Map(targetsOf(words, 3).map((target) => [target, undefined])) };
}

/** Ends the reservation of a single counter at once. Returns `undefined` if that takes endAll(). */
function tryEnd(
  session: Session,
  ending: Ending,
  { cancel, now }: { readonly cancel: boolean; readonly now: Instant },
): SettleVerdict | undefined {
  const operation = onlyOf(settlesOf(ending, cancel));
  return operation && session.tryServe(operation, now)?.outcome;
}

/** A failure counts as `unknown`: the reservation expires by itself, and the writer's transaction is already over. */
async function endAll(
  backend: Backend,
  ending: Ending,
  { cancel, call }: { readonly cancel: boolean; readonly call: GatewayCall },
): Promise<SettleVerdict[]> {
  const answers = await backend.performAll(settlesOf(ending, cancel), call);
  return answers.map((answer) => (answer instanceof SeqError ? 'unknown' : answer.outcome));
}

function settlesOf({ id, seqs }: Ending, cancel: boolean): OperationOf<'settle', Target>[] {
  const operations: OperationOf<'settle', Target>[] = [];
  for (const [counter, seq] of seqs) operations.push({ type: 'settle', counter, id, seq, cancel });
  return operations;
}

function stable(words: Words, session: Session, now: Instant): Reply | RedisCall {
  let kindAt = 1;
  let waitMs = 0;
  let isEarly = false;
  let withRecent = false;
  for (;;) {
    if (words.isKeyword(kindAt, 'EARLY')) {
      isEarly = true;
      kindAt += 1;
    } else if (words.isKeyword(kindAt, 'WITHRECENT')) {
      withRecent = true;
      kindAt += 1;
    } else if (words.isKeyword(kindAt, 'BLOCK')) {
      waitMs = Number(wholeAt(words, kindAt + 1, 'BLOCK', { max: BigInt(STABLE_WAIT_MAX_MS) }));
      kindAt += 2;
    } else break;
  }
  const columns = isEarly ? ['name', 'cursor', 'token'] : ['name', 'cursor'];
  // A new reader sends the token 0, which no owner holds.
  const polls = rowsOf(words, { kindAt, columns }).map(
    (at): Poll<Target> => ({
      type: 'stable',
      counter: targetAt(words, kindAt, at),
      after: wholeAt(words, at + 1, 'a cursor'),
      waitMs,
      token: isEarly ? wholeAt(words, at + 2, 'a token', { max: UID_MAX }) : undefined,
    }),
  );
  const targets = (): Target[] => polls.map(({ counter }) => counter);
  const backend = session.admit('stable', costOf({ type: 'stable' }, polls.length), targets);
  const poll = waitMs === 0 ? onlyOf(polls) : undefined;
  const answer = poll && session.tryServe(poll, now);
  if (answer !== undefined) return newsOf(polls, [answer], { withRecent });
  const { call, ending } = session;
  const states = () =>
    waitMs === 0
      ? backend.performAll(polls, call)
      : new GatewayPoll(backend, polls, { ...call, waitMs, ending }).known();
  const run = async (): Promise<Reply> => newsOf(polls, await states(), { withRecent });
  return { targets: targets(), isBlocking: waitMs > 0, isPoll: waitMs === 0, run };
}

/**
 * An owner that is down must not hide the news of other counters, so its error is thrown only if there is none.
 * A feed takes a counter without a row for idle, so with `withRecent` that error gets a row, unless all counters fail.
 */
function newsOf(
  polls: readonly Poll<Target>[],
  answers: readonly (Outcome<'stable'> | undefined)[],
  { withRecent }: { readonly withRecent: boolean },
): Reply {
  const rows: Reply[] = [];
  const hasOutageRows = withRecent && !answers.every((answer) => answer instanceof SeqError && answer.retryable);
  let outage: SeqError | undefined;
  for (const [at, { counter: target, after, token }] of polls.entries()) {
    const answer = answers[at];
    if (answer instanceof SeqError) {
      if (!answer.retryable) rows.push(array([bulk(target), errorReply(answer)]));
      // redis-py would raise LOADING in the middle of the reply, and leave the rest unread.
      else if (hasOutageRows) rows.push(array([bulk(target), errorReply(answer, REFUSED)]));
      else outage = answer;
    } else if (answer !== undefined) {
      // `latest` may be above open reservations, so it is only ever shown and NEVER the next cursor.
      const { stable: upTo = after, latest, token: newToken = token } = answer;
      const hint = token === undefined ? [] : [bulk(latest), bulk(newToken ?? token)];
      if (upTo > after || (token !== undefined && newToken !== token && latest > after))
        rows.push(array([bulk(target), bulk(upTo), ...hint, ...(withRecent ? [recentReply(answer)] : [])]));
    }
  }
  if (outage !== undefined && rows.length === 0) throw outage;
  return array(rows);
}

function onlyOf<Item>(items: readonly Item[]): Item | undefined {
  return items.length === 1 ? items[0] : undefined;
}

function targetsOf(words: Words, kindAt: number): Target[] {
  return rowsOf(words, { kindAt, columns: ['name'] }).map((at) => targetAt(words, kindAt, at));
}

/** Returns the index of each counter's name. After the word KEY or UID, each counter has one word for each column. */
function rowsOf(
  words: Words,
  { kindAt, columns }: { readonly kindAt: number; readonly columns: readonly string[] },
): number[] {
  const wordCount = Math.max(0, words.count - kindAt - 1);
  const count = wordCount / columns.length;
  if (!Number.isInteger(count) || count < 1 || count > BATCH_ITEMS_MAX) {
    const got = `got ${wordCount} words after ${show(words.text(kindAt))}`;
    throw invalid(`KEY or UID must be followed by 1 to ${BATCH_ITEMS_MAX} times '${columns.join(' ')}', ${got}`);
  }
  const rows: number[] = [];
  for (let at = kindAt + 1; at < words.count; at += columns.length) rows.push(at);
  return rows;
}

/** An array with `first`, `last` and `leftMs` for each range. */
function recentReply({ recent }: StabilityResult): Reply {
  return array(recent.map(({ first, last, leftMs }) => array([bulk(first), bulk(last), bulk(BigInt(leftMs))])));
}
