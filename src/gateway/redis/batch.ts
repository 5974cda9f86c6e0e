import type { Instant } from '../../base/clock.ts';
import { invalid, show } from '../../base/errors.ts';
import type { Target } from '../../client/routing/table.ts';
import { requireBackend } from '../port.ts';
import { admitIncrement, COUNTER_COMMANDS } from './counter-commands.ts';
import type { PendingCall } from './parked-calls.ts';
import type { GeneralCall, Increment, RedisCall } from './pipeline.ts';
import { RECORD_COMMANDS } from './record-commands.ts';
import { array, bulk, type Reply } from './reply.ts';
import type { RedisCommand, Session } from './session.ts';
import { Words } from './words.ts';

export const BATCH_CALLS_MAX = 1_000;
/** The words of all calls together. They bound the counters that one turn of the event loop has to serve. */
export const BATCH_WORDS_MAX = 16_384;

/** Neither byte occurs in UTF-8, so no key needs an escape. */
const [WORD_END, CALL_END] = [0xfe, 0xff];
const QUESTION_MARK = 0x3f;
const RECEIPT = /^\?[\w-]{1,64}$/;

const BATCHED_COMMANDS = Object.entries({ ...COUNTER_COMMANDS, ...RECORD_COMMANDS })
  .filter(([name]) => name.startsWith('SEQ.'))
  .map(([name, command]) => ({ name, command }));

/**
 * Runs many SEQ.* commands in any order, each through its own handler, and replies with an array. A call that is
 * still unfinished after `batchWaitMs` gets a receipt instead of its reply, so one slow owner delays no other call.
 */
export const BATCH_COMMAND: RedisCommand = { usage: 'calls', arity: [1, 1], run: runBatch };

/** A call's encoded reply, or the number that it has taken. */
type CallResult = Reply | number | bigint;

/** A call of a batch that could not be answered at once. */
interface UnansweredCall {
  /** Its place among the replies. */
  readonly at: number;
  /** The receipt that the client has sent with it. */
  readonly receipt: string | undefined;
  readonly call: RedisCall | PendingCall;
}

function runBatch(batch: Words, session: Session, now: Instant): Reply | RedisCall {
  // Missing credentials concern the connection, so they fail the whole command.
  session.requireCredentials();
  const words = new PackedCalls(batch);
  const replies: CallResult[] = [];
  const waiting: UnansweredCall[] = [];
  // A connection with unfinished commands must keep their order for each counter, which the handlers do.
  const local = session.pipeline.depth === 0 ? session.host.backend?.local : undefined;
  const keys = new PlainKeys(words.bytes);
  while (words.next()) {
    try {
      if (local !== undefined && isPlainNext(words)) {
        admitIncrement(words, session, { at: 2, count: 1 });
        keys.add(words, replies.push('') - 1);
        continue;
      }
      const receipt = words.takeReceipt();
      const parked = receipt === undefined ? undefined : session.host.parked.take(receipt);
      // A receipt may reach another node through a balancer. Every command is safe to repeat there.
      const call = parked ?? callOf(words, session, now);
      if (typeof call !== 'string') waiting.push({ at: replies.length, receipt, call });
      replies.push(typeof call === 'string' ? call : '');
    } catch (error) {
      replies.push(failureOf(error, session));
    }
  }
  const lasts = keys.count === 0 ? [] : (local?.takeKeys(keys, now) ?? []);
  for (let index = 0; index < keys.count; index++) {
    const [at, last] = [keys.places[index] as number, lasts[index]];
    if (last !== undefined) replies[at] = last;
    else waiting.push({ at, receipt: undefined, call: { target: keys.text(index), count: 1, encode: bulk } });
  }
  session.connection.onBatch(replies.length);
  if (waiting.length === 0) return replyOf(replies);
  // A draining node must not take a caller that only collects its replies for an idle one.
  session.callCount += 1;
  const targets = waiting.flatMap(({ call }) => targetsOf(call));
  return { targets, isPoll: true, run: () => awaitReplies(replies, waiting, session) };
}

/** An owner serves such calls together. */
function isPlainNext(words: Words): boolean {
  return words.count === 3 && words.is(0, 'SEQ.NEXT') && words.isKeyword(1, 'KEY');
}

/** Joins consecutive numbers into one item, which costs a client far less to parse than an item for each. */
function replyOf(results: readonly CallResult[]): Reply {
  const items: Reply[] = [];
  for (let at = 0; at < results.length;) {
    const from = at;
    while (at < results.length && typeof results[at] !== 'string') at += 1;
    items.push(at === from ? (results[at++] as Reply) : `+=${results.slice(from, at).join(' ')}\r\n`);
  }
  return array(items);
}

function callOf(words: Words, session: Session, now: Instant): Reply | RedisCall {
  const { name, command } = commandOf(words);
  if (words.count <= command.arity[0] || words.count > command.arity[1] + 1)
    throw invalid(`wrong number of arguments for ${name} ${command.usage}`);
  const call = command.run(words, session, now);
  if (typeof call !== 'string' && (call as GeneralCall).isBlocking === true)
    throw invalid('a call in SEQ.BATCH must not block: send it as a command of its own');
  return call;
}

function commandOf(words: Words): (typeof BATCHED_COMMANDS)[number] {
  for (const it of BATCHED_COMMANDS) if (words.is(0, it.name)) return it;
  const found = BATCHED_COMMANDS.find(({ name }) => name === words.keyword(0));
  if (found === undefined) throw invalid(`a call in SEQ.BATCH must be a SEQ.* command, got ${show(words.text(0))}`);
  return found;
}

/** Returns an error as a simple string, because some clients stop reading an array at an error in it. */
function failureOf(error: unknown, { connection }: Session): Reply {
  return `+!${connection.replyTo(error).slice(1)}`;
}

function targetsOf(call: RedisCall | PendingCall): readonly Target[] {
  return 'target' in call ? [call.target] : call.targets;
}

async function awaitReplies(
  replies: CallResult[],
  waiting: readonly UnansweredCall[],
  session: Session,
): Promise<Reply> {
  const { clock, drain, limits, parked } = session.host;
  const { holder } = session.call;
  const calls = waiting.map(({ call }) => ('onReply' in call ? call : start(call, session)));
  await untilAnswered(calls, (end) => clock.after(limits.batchWaitMs, end));
  const unanswered = calls.filter(({ reply }) => reply === undefined);
  // A client could not bring its receipts back to a node that stops, and would skip their numbers.
  if (drain.isDraining || !parked.hasRoomFor(unanswered, holder)) await untilAnswered(unanswered);
  for (const [index, { at, receipt }] of waiting.entries()) {
    const call = calls[index] as PendingCall;
    replies[at] = call.reply ?? `+${parked.add(call, { holder, receipt: receipt ?? newReceipt(session) })}\r\n`;
  }
  return replyOf(replies);
}

function start(call: RedisCall, session: Session): PendingCall {
  const pending: PendingCall = { targets: targetsOf(call), reply: undefined, onReply: undefined };
  const end = (result: Reply | { readonly last: bigint }): void => {
    pending.reply = typeof result === 'string' ? result : (call as Increment).encode(result.last);
    pending.onReply?.();
  };
  const outcome = 'target' in call ? session.connection.take(call.target, call.count) : call.run();
  outcome.then(end, (error: unknown) => end(failureOf(error, session)));
  return pending;
}

/** `limit` starts a timer that ends the wait, and returns the function that cancels it. */
function untilAnswered(calls: readonly PendingCall[], limit?: (end: () => void) => () => void): Promise<void> {
  const unanswered = calls.filter(({ reply }) => reply === undefined);
  if (unanswered.length === 0) return Promise.resolve();
  const { promise, resolve } = Promise.withResolvers<void>();
  const cancelTimer = limit?.(resolve);
  let leftCount = unanswered.length;
  const onReply = (): void => {
    leftCount -= 1;
    if (leftCount > 0) return;
    cancelTimer?.();
    resolve();
  };
  for (const call of unanswered) call.onReply = onReply;
  return promise;
}

function newReceipt({ host }: Session): string {
  return `?${requireBackend(host.backend, host).core.config.random.id128()}`;
}

/** The keys of a batch's plain calls of SEQ.NEXT, in place. */
class PlainKeys {
  readonly bytes: Buffer;
  /** The place of each call among the replies. */
  readonly places: number[] = [];
  readonly #bounds: number[] = [];

  constructor(bytes: Buffer) {
    this.bytes = bytes;
  }

  get count(): number {
    return this.places.length;
  }

  add(call: Words, place: number): void {
    this.places.push(place);
    this.#bounds.push(call.from(2), call.to(2));
  }

  from(index: number): number {
    return this.#bounds[2 * index] as number;
  }

  to(index: number): number {
    return this.#bounds[2 * index + 1] as number;
  }

  text(index: number): string {
    return this.bytes.toString('utf8', this.from(index), this.to(index));
  }
}

/** The words of one call after another, read in place. */
class PackedCalls extends Words {
  /** Where each word of the batch ends. The first entry is the place before the first word. */
  readonly #ends: number[];
  /** The index in `#ends` of the place before the current call. */
  #first = 0;

  /** Throws INVALID_ARGUMENT unless the batch is whole and within its limits, so that none of a broken one runs. */
  constructor(batch: Words) {
    super();
    const { bytes } = batch;
    const [from, to] = [batch.from(1), batch.to(1)];
    if (to === from || bytes[to - 1] !== CALL_END) throw invalid('each call in SEQ.BATCH must end with the byte 0xff');
    const ends = [from - 1];
    let callCount = 0;
    for (let at = from; at < to; at++) {
      const byte = bytes[at] as number;
      if (byte < WORD_END) continue;
      if (byte === CALL_END) callCount += 1;
      if (ends.push(at) > BATCH_WORDS_MAX + 1 || callCount > BATCH_CALLS_MAX)
        throw invalid(`SEQ.BATCH must have at most ${BATCH_CALLS_MAX} calls and ${BATCH_WORDS_MAX} words: split it`);
    }
    this.bytes = bytes;
    this.#ends = ends;
  }

  from(index: number): number {
    return index < this.count ? (this.#ends[this.#first + index] as number) + 1 : 0;
  }

  to(index: number): number {
    return index < this.count ? (this.#ends[this.#first + index + 1] as number) : 0;
  }

  /** Moves to the next call. Returns false after the last. */
  next(): boolean {
    this.#first += this.count;
    if (this.#first === this.#ends.length - 1) return false;
    this.count = 1;
    while (this.bytes[this.to(this.count - 1)] === WORD_END) this.count += 1;
    return true;
  }

  /** Removes and returns the receipt with which the call begins, if it has one. */
  takeReceipt(): string | undefined {
    if (this.bytes[this.from(0)] !== QUESTION_MARK) return undefined;
    const receipt = this.text(0);
    if (!RECEIPT.test(receipt)) throw invalid(`a receipt must come from a reply to SEQ.BATCH, got ${show(receipt)}`);
    this.#first += 1;
    this.count -= 1;
    return receipt;
  }
}
