import { type Clock, inMicrotask } from '../base/clock.ts';
import { FairQueue } from '../base/scheduler.ts';

/** The calls or subscriptions that failed for one cause, least recently added first. */
export interface Backlog<Waiter, Cause = unknown> {
  readonly cause: Cause;
  readonly waiters: Set<Waiter>;
}

/** What Backlogs notes in a call or subscription. */
export interface Backlogged<Group> {
  backlog?: Group | undefined;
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
export class Backlogs<Waiter extends Backlogged<Group>, Group extends Backlog<Waiter>> {
  readonly #options: BacklogsOptions<Waiter>;
  readonly #turns: FairQueue;
  readonly #byCause = new Map<Group['cause'], Group>();
  /** The open backlogs. A backlog closes when its last waiter is removed. */
  readonly byCause: ReadonlyMap<Group['cause'], Group> = this.#byCause;
  /** The waiters that resume next, last first. */
  #resuming: Waiter[] = [];
  /** Whole collections wait here, because even marking the waiters of a large one would make a long turn. */
  readonly #due = new Set<Iterable<Waiter>>();
  /** Kept, because a new iterator would have to skip all deleted entries. It is never run to its end. */
  readonly #oldest = this.#due.values();
  #isResuming = false;

  constructor(options: BacklogsOptions<Waiter>) {
    this.#options = options;
    this.#turns = new FairQueue(options.clock, { tasksPerTurn: options.resumedPerTurn });
  }

  /** The waiter must be in no other backlog. */
  add(waiter: Waiter, backlog: Group): void {
    backlog.waiters.add(waiter);
    this.#byCause.set(backlog.cause, backlog);
    waiter.backlog = backlog;
  }

  remove(waiter: Waiter): void {
    const { backlog } = waiter;
    backlog?.waiters.delete(waiter);
    if (backlog?.waiters.size === 0) this.close(backlog);
    waiter.backlog = undefined;
  }

  /** Lets the next failure with this cause begin a new backlog. Returns false if it was closed already. */
  close(backlog: Group): boolean {
    return this.#byCause.get(backlog.cause) === backlog && this.#byCause.delete(backlog.cause);
  }

  /**
   * Resumes the waiters that the collection has when its turn comes, and lets other work run in between. It does not
   * remove them, and may resume one that has just ended.
   */
  resumeSoon(waiters: Iterable<Waiter>): void {
    this.#due.add(waiters);
    if (this.#isResuming) return;
    this.#isResuming = true;
    inMicrotask(() => this.#resumeSlice());
  }

  get #hasDue(): boolean {
    return this.#resuming.length + this.#due.size > 0;
  }

  #resumeSlice(): void {
    while (this.#hasDue && this.#turns.tryStart()) {
      if (this.#resuming.length === 0) {
        const waiters = this.#oldest.next().value ?? [];
        this.#due.delete(waiters);
        this.#resuming = [...waiters].reverse();
      }
      const waiter = this.#resuming.pop();
      if (waiter !== undefined) this.#options.resume(waiter);
    }
    this.#isResuming = this.#hasDue;
    if (this.#isResuming) this.#options.clock.defer(() => this.#resumeSlice());
  }
}
