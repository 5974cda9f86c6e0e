import type { Instant } from '../../base/clock.ts';
import type { SeqError } from '../../base/errors.ts';
import type { StabilityResult } from '../../model/operation.ts';
import type { Target } from '../routing/table.ts';
import { type CursorAhead, cursorAheadError, type CursorChecks } from './cursor-checks.ts';
import { higherOf, isHint, StableTracker, track, type TrackSource } from './stable-tracker.ts';

/** An owner's answer, and when it arrived. */
export interface HeardAnswer {
  readonly answer: StabilityResult;
  readonly at: Instant;
}

/** One reader of a counter. Its callbacks must not throw. */
export interface WatchReader {
  /** Called when the stable number has passed the cursor, and with `early` when a record may have been committed. */
  onNews(upTo: bigint, heard: HeardAnswer): void;
  /** Reports a cursor above the counter, or an error that no retry can cure. The reader must then leave. */
  onError(error: SeqError): void;
}

interface WatchMember {
  readonly reader: WatchReader;
  /** The reader's first cursor, or the last stable number that it was told. */
  cursor: bigint;
  /** True while the cursor is being checked. */
  isSuspect: boolean;
}

interface JointWatch {
  readonly target: Target;
  readonly tracker: StableTracker;
  readonly members: Set<WatchMember>;
  /** The owner's last answer. */
  heard: HeardAnswer | undefined;
  stop: (() => void) | undefined;
}

interface SharedWatchesOptions {
  readonly source: TrackSource;
  readonly early: boolean;
  readonly cursorChecks: CursorChecks;
  readonly onCursorAhead: (ahead: CursorAhead) => void;
}

/**
 * Keeps one watch at the owner for all readers of a counter, so that they hear its news in the same turn. A watch asks
 * from 0, so no reader's cursor affects what the others are told.
 */
export class SharedWatches {
  readonly #options: SharedWatchesOptions;
  readonly #watches = new Map<Target, JointWatch>();

  constructor(options: SharedWatchesOptions) {
    this.#options = options;
  }

  /**
   * Adds a reader until the returned function is called. Known news is told BEFORE this returns. `isChecked` says that
   * the owner has just accepted the cursor. Throws RESOURCE_EXHAUSTED if the client watches too many counters.
   */
  join(target: Target, reader: WatchReader, { cursor, isChecked }: { cursor: bigint; isChecked: boolean }): () => void {
    const watch = this.#watches.get(target) ?? this.#open(target);
    const member = { reader, cursor, isSuspect: false };
    watch.members.add(member);
    if (!isChecked) this.#checkCursor(watch, member);
    tell(watch, member, this.#options.early);
    return () => {
      if (!watch.members.delete(member) || watch.members.size > 0) return;
      watch.stop?.();
      this.#watches.delete(target);
    };
  }

  #open(target: Target): JointWatch {
    const { source, early } = this.#options;
    const tracker = new StableTracker();
    const watch: JointWatch = { target, tracker, members: new Set(), heard: undefined, stop: undefined };
    watch.stop = track(source, {
      target,
      after: 0n,
      early,
      tracker,
      onChange: (answer, at) => this.#onChange(watch, answer && { answer, at }),
      onError: (error) => watch.members.forEach(({ reader }) => reader.onError(error)),
    });
    this.#watches.set(target, watch);
    return watch;
  }

  #onChange(watch: JointWatch, heard: HeardAnswer | undefined): void {
    const hasHint = this.#options.early && heard !== undefined && isHint(watch.heard?.answer, heard.answer);
    watch.heard = heard ?? watch.heard;
    for (const member of watch.members) {
      if (heard !== undefined) this.#checkCursor(watch, member);
      tell(watch, member, hasHint);
    }
  }

  /** After a failed check, the counter's next event starts another. No record is skipped without an event. */
  #checkCursor({ target, members, heard }: JointWatch, member: WatchMember): void {
    const { cursor: after } = member;
    if (heard === undefined || heard.answer.latest >= after || member.isSuspect) return;
    member.isSuspect = true;
    this.#options.cursorChecks.add({
      target,
      isWanted: () => members.has(member),
      onLatest: (latest) => {
        member.isSuspect = false;
        if (latest === undefined || latest >= after) return;
        this.#options.onCursorAhead({ target, after, latest });
        member.reader.onError(cursorAheadError({ target, after, latest }));
      },
    });
  }
}

function tell({ tracker: { stable }, heard }: JointWatch, member: WatchMember, hasHint: boolean): void {
  if (heard === undefined || (stable <= member.cursor && !(hasHint && heard.answer.latest > member.cursor))) return;
  member.cursor = higherOf(member.cursor, stable);
  member.reader.onNews(member.cursor, heard);
}
