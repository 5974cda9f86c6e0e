import { type Clock, inMicrotask } from '../base/clock.js';
import { FairQueue } from '../base/scheduler.js';

/** The calls or subscriptions that failed for one cause, least recently added first. */
export interface Backlog<Waiter, Cause = unknown> {
  readonly cause: Cause;
  readonly waiters: Set<Waiter>;
}

interface BacklogsOptions<Waiter> {
  readonly clock: Clock;
  readonly resumedPerTurn: number;
  readonly resume: (waiter: Waiter) => void;
}

/**
 * Keeps the cost of an outage independent of the amount of work that waits for its end. The user of this class retries
 * only a few waiters of each backlog, the probes. The others cost nothing until they resume, in slices.
 */
export class Backlogs<Waiter, Group extends Backlog<Waiter>> {
  readonly #options: BacklogsOptions<Waiter>;
  readonly #turns: FairQueue;
  readonly #byCause = new Map<Group['cause'], Group>();
  readonly #byWaiter = new Map<Waiter, Group>();
  /** The open backlogs. A backlog closes when its last waiter is removed. */
  readonly byCause: ReadonlyMap<Group['cause'], Group> = this.#byCause;
  readonly byWaiter: ReadonlyMap<Waiter, Group> = this.#byWaiter;
  /** The waiters that resume in a coming slice. Delete one to cancel that. */
  readonly due = new Set<Waiter>();
  #isResuming = false;

  constructor(options: BacklogsOptions<Waiter>) {
    this.#options = options;
    this.#turns = new FairQueue(options.clock, { tasksPerTurn: options.resumedPerTurn });
  }

  /** The waiter must be in no other backlog. */
  add(waiter: Waiter, backlog: Group): void {
    backlog.waiters.add(waiter);
    this.#byCause.set(backlog.cause, backlog);
    this.#byWaiter.set(waiter, backlog);
  }

  /** Returns false if the waiter was in no backlog. */
  remove(waiter: Waiter): boolean {
    const backlog = this.#byWaiter.get(waiter);
    backlog?.waiters.delete(waiter);
    if (backlog?.waiters.size === 0) this.close(backlog);
    return this.#byWaiter.delete(waiter);
  }

  /** Lets the next failure with this cause begin a new backlog. Returns false if it was closed already. */
  close(backlog: Group): boolean {
    return this.#byCause.get(backlog.cause) === backlog && this.#byCause.delete(backlog.cause);
  }

  clear(): void {
    for (const collection of [this.#byCause, this.#byWaiter, this.due]) collection.clear();
  }

  /** Resumes each waiter once, asynchronously, and lets other work run in between. Does not remove them. */
  resumeSoon(waiters: Iterable<Waiter>): void {
    for (const waiter of waiters) this.due.add(waiter);
    if (this.#isResuming) return;
    this.#isResuming = true;
    inMicrotask(() => this.#resumeSlice());
  }

  #resumeSlice(): void {
    for (const waiter of this.due) {
      if (!this.#turns.tryStart()) break;
      this.due.delete(waiter);
      this.#options.resume(waiter);
    }
    this.#isResuming = this.due.size > 0;
    if (this.#isResuming) this.#options.clock.defer(() => this.#resumeSlice());
  }
}
