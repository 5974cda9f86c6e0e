import { SeqError } from '../../base/errors.ts';
import type { StabilityResult } from '../../model/operation.ts';
import { showTarget, type Target } from '../routing/table.ts';

/**
 * How many checks run at once. A rebuilt cluster makes all cursors suspect, and they must not crowd out other calls.
 */
export const CURSOR_CHECKS_MAX = 256;

/** A reader's cursor that is above the value of its counter. */
export interface CursorAhead {
  readonly target: Target;
  readonly after: bigint;
  readonly latest: bigint;
}

interface CursorCheck {
  readonly target: Target;
  /** False once the cursor is no longer watched. */
  readonly isWanted: () => boolean;
  /** Receives the value of the counter, or `undefined` if the read failed. */
  readonly onLatest: (latest: bigint | undefined) => void;
}

/**
 * Reads the counters whose watched cursors seem too high. The reads are STRICT, because the owner may be out of date.
 */
export class CursorChecks {
  readonly #askStrictly: (target: Target) => Promise<StabilityResult>;
  /** The last check of each queue. */
  readonly #queues: Promise<void>[] = [];
  #addedCount = 0;

  constructor(askStrictly: (target: Target) => Promise<StabilityResult>) {
    this.#askStrictly = askStrictly;
  }

  add(check: CursorCheck): void {
    const index = this.#addedCount++ % CURSOR_CHECKS_MAX;
    this.#queues[index] = (this.#queues[index] ?? Promise.resolve()).then(() => this.#run(check));
  }

  async #run({ target, isWanted, onLatest }: CursorCheck): Promise<void> {
    if (!isWanted()) return;
    const answer = await this.#askStrictly(target).catch((error: unknown) => {
      if (!(error instanceof SeqError)) throw error;
    });
    if (isWanted()) onLatest(answer?.latest);
  }
}

export function cursorAheadError({ target, after, latest }: CursorAhead): SeqError {
  return new SeqError(
    'OUT_OF_RANGE',
    `the cursor ${after} is above the counter of ${showTarget(target)}, ` +
      `which stands at ${latest}, so the reader would skip new records: ` +
      'reset the cursor, or advance the counter if records have such numbers',
  );
}
