import { assert } from '../../base/assert.js';
import type { Clock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import type { FairQueue } from '../../base/scheduler.js';
import type { SectionId } from '../../model/ids.js';
import type { AllocNode } from '../node.js';
import type { Ask, Confirmed, Current, Patience, Taken } from '../types.js';
import { type ReplyDraft, SLOW_OPS_PER_TURN, type WaitingOp } from './frame.js';

type Outcome = Taken | Current | SeqError;

interface Settled {
  readonly op: WaitingOp;
  readonly outcome: Outcome;
}

export interface LateAnswersOptions {
  readonly node: Pick<AllocNode, 'next' | 'current' | 'table'>;
  readonly turns: FairQueue;
  readonly waiting: readonly WaitingOp[];
  readonly patience: Patience;
  /** For a STRICT frame. */
  readonly confirmed: Confirmed | undefined;
  /** Sends a reply with what `write` puts into the draft, in this very turn. */
  readonly flush: (write: (draft: ReplyDraft) => void) => void;
}

/**
 * The operations of a frame that must wait. Those of one section wait one after another, so that a large frame never takes more than one
 * place a section in the queue, and repeated uids keep their order. What settles in one turn travels in one reply. What is waited for ends the wait of many
 * frames at once, so that they go on one by one, each in a turn of its own.
 */
export class LateAnswers {
  readonly #options: LateAnswersOptions;
  #settled: Settled[] = [];
  /** Since its last turn. */
  #askedCount = 0;

  constructor(options: LateAnswersOptions) {
    this.#options = options;
  }

  /** Resolves once each of them was answered, or the caller went away. Rejects with a bug only. */
  async run(): Promise<void> {
    const bySection = new Map<SectionId, WaitingOp[]>();
    for (const op of this.#options.waiting) {
      const others = bySection.get(op.ask.section);
      if (others === undefined) bySection.set(op.ask.section, [op]);
      else others.push(op);
    }
    await Promise.all([...bySection.values()].map((ops) => this.#each(ops)));
    // What settled last has its turn before this one.
    if (this.#settled.length > 0) await this.#options.turns.yield();
  }

  async #each(ops: readonly WaitingOp[]): Promise<void> {
    let timeout: SeqError | undefined;
    for (const op of ops) {
      // Nothing more is taken for who went away.
      if (this.#options.patience.isCancelled()) return;
      if (this.#askedCount >= SLOW_OPS_PER_TURN) await this.#turn();
      const asked = timeout ?? this.#ask(op);
      let outcome: Outcome;
      if (asked instanceof Promise) {
        outcome = await asked;
        await this.#turn();
      } else outcome = asked;
      // All have the same deadline.
      if (SeqError.is(outcome, 'TIMEOUT')) timeout = outcome;
      else this.#askedCount += 1;
      this.#settle({ op, outcome });
    }
  }

  async #turn(): Promise<void> {
    await this.#options.turns.yield();
    this.#askedCount = 0;
  }

  #ask({ ask }: WaitingOp): Outcome | Promise<Outcome> {
    const { node, patience, confirmed } = this.#options;
    try {
      const answer = ask.count === 0 ? node.current(ask, patience, confirmed) : node.next(ask, patience, confirmed);
      return answer instanceof Promise ? answer.catch(refusalOf) : answer;
    } catch (error) {
      return refusalOf(error);
    }
  }

  /** What settles while one reply of the store is taken in travels together. */
  #settle(settled: Settled): void {
    if (this.#settled.push(settled) === 1) this.#options.turns.enqueue(() => this.#flush());
  }

  #flush(): void {
    if (this.#settled.length === 0) return;
    const settled = this.#settled.sort((one, other) => one.op.place - other.op.place);
    this.#settled = [];
    this.#options.flush((draft) => {
      for (const { op, outcome } of settled) write(draft, op.place, outcome, this.#options.node.table?.version);
    });
  }
}

function refusalOf(error: unknown): SeqError {
  if (SeqError.is(error)) return error;
  throw error;
}

function write(draft: ReplyDraft, place: number, outcome: Outcome, version: Parameters<ReplyDraft['failed']>[2]): void {
  if (outcome instanceof SeqError) draft.failed(place, outcome, version);
  else if ('first' in outcome) draft.seq(place, outcome.first, outcome.epoch);
  else if (outcome.exact) draft.seq(place, outcome.seq, outcome.epoch);
  else draft.bound(place, outcome.seq, outcome.epoch);
}

export type Item = Taken | SeqError;

/** Uids of one batch that are served in one turn, a ms at most; the rest in the next ones, so that others get their turn between them. */
export const BATCH_UIDS_PER_TURN = 500;

/**
 * One number for each ask, in the order asked; a refused one is its error. One reading of the clock serves all that are
 * answered at once. Where a window is empty the asks of one section wait one after another, so that a large batch never
 * takes more than one place a section in the queue, and repeated uids keep their order.
 */
export function nextMany(options: {
  readonly node: AllocNode;
  readonly clock: Clock;
  readonly asks: readonly (Ask | SeqError)[];
  readonly patience: Patience;
  /** For a STRICT call. */
  readonly confirmed?: Confirmed | undefined;
}): Item[] | Promise<Item[]> {
  const { node, clock, asks, patience, confirmed } = options;
  const now = clock.now();
  const refusal = node.refusalAt(now);
  const items: (Item | undefined)[] = [];
  const waiting = new Map<SectionId, number[]>();
  // A section that is not ours refuses all its uids for one reason: one error is enough, and errors cost much.
  const refusals = new Map<SectionId, SeqError>();
  for (const [index, ask] of asks.entries()) {
    const item = ask instanceof SeqError ? ask : (refusal ?? refusals.get(ask.section) ?? outcomeOf(() => node.tryNext(ask, now, confirmed)));
    items.push(item);
    if (ask instanceof SeqError) continue;
    if (item === undefined) pushTo(waiting, ask.section, index);
    // Only an open section looks at a counter, and may refuse one uid and serve the next.
    else if (item instanceof SeqError && node.at(ask.section)?.isOpen !== true) refusals.set(ask.section, item);
  }
  if (waiting.size === 0) return items.map(settled);
  return Promise.all([...waiting.values()].map((indexes) => waitForEach({ node, asks, patience, confirmed, indexes, items }))).then(() =>
    items.map(settled),
  );
}

/**
 * The same for a batch of any size, a piece of it in a turn: each by its own reading of the clock, one after the other. Nothing is made of a piece before
 * its turn, and only its `partOf` is kept, so that a batch leaves little behind in memory. Throws ABORTED when its caller is gone.
 */
export async function nextManyInTurns<Part>({
  turns,
  uidCount,
  asksOf,
  partOf,
  ...options
}: Omit<Parameters<typeof nextMany>[0], 'asks'> & {
  readonly turns: FairQueue;
  readonly uidCount: number;
  /** From one place in the batch up to another. */
  readonly asksOf: (from: number, to: number) => readonly (Ask | SeqError)[];
  readonly partOf: (items: readonly Item[]) => Part;
}): Promise<Part[]> {
  const parts: Part[] = [];
  for (let from = 0; from < uidCount; from += BATCH_UIDS_PER_TURN) {
    if (from > 0) await turns.yield();
    if (options.patience.isCancelled()) throw new SeqError('ABORTED', `the caller went away after ${from} of ${uidCount} uids`, { definite: false });
    const asks = asksOf(from, Math.min(uidCount, from + BATCH_UIDS_PER_TURN));
    parts.push(partOf(await nextMany({ ...options, asks })));
  }
  return parts;
}

async function waitForEach(options: {
  readonly node: AllocNode;
  readonly asks: readonly (Ask | SeqError)[];
  readonly patience: Patience;
  readonly confirmed: Confirmed | undefined;
  readonly indexes: readonly number[];
  readonly items: (Item | undefined)[];
}): Promise<void> {
  const { node, asks, patience, confirmed, indexes, items } = options;
  for (const index of indexes) {
    const ask = asks[index];
    if (ask === undefined || ask instanceof SeqError) continue;
    try {
      items[index] = await node.next(ask, patience, confirmed);
    } catch (error) {
      if (!SeqError.is(error)) throw error;
      items[index] = error;
    }
  }
}

function outcomeOf(take: () => Taken | undefined): Item | undefined {
  try {
    return take();
  } catch (error) {
    if (SeqError.is(error)) return error;
    throw error;
  }
}

function pushTo(lists: Map<SectionId, number[]>, section: SectionId, index: number): void {
  const list = lists.get(section);
  if (list === undefined) lists.set(section, [index]);
  else list.push(index);
}

function settled(item: Item | undefined): Item {
  assert(item !== undefined, 'every ask of a batch has an outcome');
  return item;
}
