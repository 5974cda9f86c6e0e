import type { Clock } from './clock.ts';

/**
 * How much work one turn of the event loop may do: a number of tasks, or a time. The first task of a turn always runs.
 */
export type TurnBudget = { readonly tasksPerTurn: number } | { readonly msPerTurn: number };

/**
 * Watching for the next turn costs as much as a small task. A time budget therefore ignores the tasks that start this
 * soon after the start of an earlier turn, which proves that the present turn is still short.
 */
export const UNCHARGED_MS = 0.25;

/**
 * Spreads work over turns of the event loop, so that timers and other connections are served in between.
 *
 * Tasks of one flow (such as a remote address) run in order, and flows are served round-robin. A quiet caller
 * therefore waits for one task of each other flow, not for a thousand tasks of a busy one.
 * The owner of the queue bounds its length by checking `waitingCount` or by limiting its callers.
 */
export class FairQueue {
  readonly #clock: Pick<Clock, 'nowMs' | 'defer'>;
  readonly #tasksPerTurn: number;
  readonly #msPerTurn: number | undefined;
  #tasks = new RoundRobin<() => void>();
  #waitingCount = 0;
  /** Tasks that were started in this turn. */
  #startedCount = 0;
  /** When the first task of this turn started. */
  #turnStartMs = Number.NEGATIVE_INFINITY;
  #isScheduled = false;

  constructor(clock: Pick<Clock, 'nowMs' | 'defer'>, budget: TurnBudget) {
    this.#clock = clock;
    this.#tasksPerTurn = 'tasksPerTurn' in budget ? budget.tasksPerTurn : Infinity;
    this.#msPerTurn = 'msPerTurn' in budget ? budget.msPerTurn : undefined;
  }

  get waitingCount(): number {
    return this.#waitingCount;
  }

  /** Whether no task was charged to this turn, and none waits. */
  get isIdle(): boolean {
    return !this.#isScheduled;
  }

  /**
   * Charges one task to this turn and returns true if the budget allows it. Otherwise the caller should `enqueue` the
   * task. A caller that has just read the clock passes `nowMs` to save another reading.
   */
  tryStart(nowMs?: number): boolean {
    if (this.isIdle && nowMs !== undefined && nowMs - this.#turnStartMs < UNCHARGED_MS) return true;
    this.#schedule();
    return this.#charge(nowMs);
  }

  /** Runs `task` in a later turn. A small task counts only as the share `cost` of one, in (0, 1]. */
  enqueue(task: () => void, flow = '', cost = 1): void {
    this.#waitingCount += 1;
    this.#tasks.push(cost === 1 ? task : () => this.#runSmall(task, cost), flow);
    this.#schedule();
  }

  /** Runs `task` now if the budget allows it, otherwise in a later turn. */
  run(task: () => void): void {
    if (this.tryStart()) task();
    else this.enqueue(task);
  }

  /** Resolves in a later turn. */
  yield(cost = 1): Promise<void> {
    return new Promise((resolve) => this.enqueue(resolve, '', cost));
  }

  /** Returns `undefined` if the caller may go on in this turn, otherwise a promise that resolves when it may. */
  admit(): Promise<void> | undefined {
    return this.tryStart() ? undefined : this.yield();
  }

  /** Settles as `result` does, within the budget: one event may end the waits of thousands of callers at once. */
  async paced<Result>(result: Promise<Result>): Promise<Result> {
    try {
      return await result;
    } finally {
      await this.admit();
    }
  }

  /** Drops all waiting tasks. Promises that wait in the queue never settle. */
  clear(): void {
    this.#tasks = new RoundRobin();
    this.#waitingCount = 0;
  }

  #charge(nowMs?: number): boolean {
    if (this.#startedCount >= this.#tasksPerTurn) return false;
    if (this.#msPerTurn !== undefined) {
      const atMs = nowMs ?? this.#clock.nowMs();
      if (this.#startedCount === 0) this.#turnStartMs = atMs;
      if (atMs - this.#turnStartMs > this.#msPerTurn) return false;
    }
    this.#startedCount += 1;
    return true;
  }

  #runSmall(task: () => void, cost: number): void {
    this.#startedCount -= 1 - cost;
    task();
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.#clock.defer(this.#beginTurn);
  }

  /** Only the event loop renews the budget. If time renewed it, tasks longer than the budget would run back to back. */
  readonly #beginTurn = (): void => {
    this.#startedCount = 0;
    try {
      while (this.#waitingCount > 0 && this.#charge()) this.#dequeue()?.();
    } finally {
      this.#isScheduled = false;
      if (this.#startedCount > 0) this.#schedule();
    }
  };

  #dequeue(): (() => void) | undefined {
    this.#waitingCount -= 1;
    return this.#tasks.shift();
  }
}

/** A queue whose flows take turns. The items of one flow keep their order. */
export class RoundRobin<Item> {
  readonly #flows = new Map<string, Item[]>();

  get isEmpty(): boolean {
    return this.#flows.size === 0;
  }

  push(item: Item, flow: string): void {
    this.#flows.getOrInsert(flow, []).push(item);
  }

  /** Takes the oldest item of the first flow and moves that flow to the end. */
  shift(): Item | undefined {
    const [first] = this.#flows;
    if (first === undefined) return undefined;
    const [flow, items] = first;
    this.#flows.delete(flow);
    if (items.length > 1) this.#flows.set(flow, items);
    return items.shift();
  }
}
