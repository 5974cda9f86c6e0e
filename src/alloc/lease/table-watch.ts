import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { EventThrottle, type Observer } from '../../base/observer.ts';
import { backoffMs, type Random } from '../../base/random.ts';
import type { Assignment, WatchHandlers } from '../../store/client/client.ts';
import type { AllocEvent } from '../events.ts';

const REOPEN_BASE_MS = 50;
const REOPEN_MAX_MS = 1_000;

interface TableWatchOptions {
  readonly clock: Clock;
  readonly random: Random;
  readonly observe: Observer<AllocEvent>;
  /** Opens one stream. The returned function closes it without calling `onEnd`. */
  readonly open: (handlers: WatchHandlers) => () => void;
  /** Adopts a pushed table, which never extends the lease. A thrown SeqError closes the stream. */
  readonly adopt: (assignment: Assignment) => void;
  readonly onError: (error: SeqError) => void;
}

/** Keeps a stream of table updates open. It only reduces latency: the next renewal delivers any missed table. */
export class TableWatch {
  readonly #options: TableWatchOptions;
  readonly #ends: EventThrottle;
  #cancel: () => void = () => {};
  #failureCount = 0;
  #isStopped = false;

  constructor(options: TableWatchOptions) {
    this.#options = options;
    this.#ends = new EventThrottle({ clock: options.clock });
  }

  start(): void {
    if (this.#isStopped) return;
    this.#cancel = this.#options.open({
      onAssignment: (assignment) => this.#adopt(assignment),
      onEnd: (error) => this.#ended(error),
    });
  }

  stop(): void {
    this.#isStopped = true;
    this.#cancel();
  }

  #adopt(assignment: Assignment): void {
    if (this.#isStopped) return;
    try {
      this.#options.adopt(assignment);
      this.#failureCount = 0;
      this.#ends.reset();
    } catch (error) {
      if (!SeqError.is(error)) throw error;
      this.#cancel();
      this.#ended(error);
    }
  }

  #ended(error: SeqError): void {
    if (this.#isStopped) return;
    const { clock, random } = this.#options;
    const delayMs = backoffMs(random, { attempt: this.#failureCount, baseMs: REOPEN_BASE_MS, maxMs: REOPEN_MAX_MS });
    this.#failureCount += 1;
    this.#cancel = clock.after(delayMs, () => this.start());
    this.#ends.emit((leftOutCount) => this.#options.observe({ type: 'watchEnded', error, leftOutCount }));
    this.#options.onError(error);
  }
}
