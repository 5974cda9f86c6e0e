import { assert } from '../../base/assert.ts';
import type { Clock } from '../../base/clock.ts';
import type { Observer } from '../../base/observer.ts';
import type { AppendWork } from '../ready.ts';
import type { ConfState, Entry, HardState, Index } from '../types.ts';
import type { InstallBatch, RaftEvent, RaftStorage, StateMachine, StorageBatch } from './ports.ts';
import type { ProposalSpans } from './tracing.ts';

/** When this many applied entries are unsaved, the state is written without waiting for an append. */
const UNSAVED_APPLIES_MAX = 1_000;

interface LogWriterOptions {
  readonly storage: RaftStorage;
  readonly machine: Pick<StateMachine<unknown>, 'takeWrites' | 'parseSnapshot'>;
  readonly clock: Clock;
  readonly observe: Observer<RaftEvent>;
  readonly appliedIndex: Index;
  /** `undefined` if tracing is disabled. */
  readonly spans?: ProposalSpans | undefined;
  /** Called in push order once `works` are on disk. An item with a snapshot is always reported alone. */
  readonly onWritten: (works: readonly AppendWork[]) => void;
  readonly onFatal: (error: unknown) => void;
}

/** How far the in-memory state machine has applied the log. */
interface AppliedState {
  readonly index: Index;
  readonly confState: ConfState;
}

/**
 * Serializes all disk writes. Work that arrives during one write is merged into the next (group commit). The applied
 * state is piggybacked on other writes. It needs no sync of its own, because the log can be replayed.
 */
export class LogWriter {
  readonly #options: LogWriterOptions;
  #queue: AppendWork[] = [];
  /** A hard state that only advances the commit index. It is newer than any queued one and joins the next write. */
  #lazyHardState: HardState | undefined;
  #applied: AppliedState | undefined;
  #savedAppliedIndex: Index;
  /** The applied state must be saved without waiting for an append. */
  #isUrgent = false;
  #isSavingMembers = false;
  #compactTo: Index | undefined;
  #isWriting = false;
  /** When the write in progress started. */
  #sinceMs: number | undefined;
  #isStopping = false;
  #isHalted = false;
  #onIdle: () => void = () => undefined;

  constructor(options: LogWriterOptions) {
    this.#options = options;
    this.#savedAppliedIndex = options.appliedIndex;
  }

  push(work: AppendWork): void {
    if (!work.mustSync && work.replies.length === 0 && work.ack === undefined) {
      this.#lazyHardState = work.hardState;
      return;
    }
    if (work.hardState !== undefined) this.#lazyHardState = undefined;
    this.#queue.push(work);
  }

  /**
   * Records the applied index. `isUrgent` forces a write, which a membership change needs. A restarted node counts
   * votes by the configuration on its disk, and the removed members may be gone by then.
   */
  applied(applied: AppliedState, { isUrgent = false } = {}): void {
    this.#applied = applied;
    this.#isUrgent ||= isUrgent;
    this.#isSavingMembers ||= isUrgent;
  }

  /** Makes the next write compact the log up to `index`, which must be at most `savedAppliedIndex`. */
  compact(index: Index): void {
    this.#compactTo = index;
  }

  /** The applied index of the state on disk. */
  get savedAppliedIndex(): Index {
    return this.#savedAppliedIndex;
  }

  /** Whether a membership change has been applied, but is not on disk yet. */
  get isSavingMembers(): boolean {
    return this.#isSavingMembers;
  }

  get isWriting(): boolean {
    return this.#isWriting;
  }

  /** The age of the write in progress, or 0 if there is none. */
  get stalledMs(): number {
    return this.#sinceMs === undefined ? 0 : this.#options.clock.nowMs() - this.#sinceMs;
  }

  /** Starts a write if one is due and none is in progress. */
  kick(): void {
    if (this.isDue && !this.#isWriting && !this.#isStopping) void this.#writeLoop();
  }

  /** Prevents all further writes after a fatal error, including the final write of `stop`. */
  halt(): void {
    this.#isStopping = true;
    this.#isHalted = true;
  }

  /** Waits for the write in progress, then saves the applied state. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    if (this.#isWriting) await new Promise<void>((resolve) => (this.#onIdle = resolve));
    if (this.#isHalted) return;
    if (this.#unsavedApplies > 0 || this.#lazyHardState !== undefined)
      await this.#options.storage.write(this.#batchOf([]));
  }

  /** There is something to write. */
  get isDue(): boolean {
    return this.#queue.length > 0 || this.#mustSave;
  }

  /** Whether the applied state must be saved even if there is nothing to append. */
  get #mustSave(): boolean {
    return this.#unsavedApplies >= UNSAVED_APPLIES_MAX || this.#isUrgent || this.#compactTo !== undefined;
  }

  get #unsavedApplies(): number {
    return this.#applied === undefined ? 0 : this.#applied.index - this.#savedAppliedIndex;
  }

  async #writeLoop(): Promise<void> {
    this.#isWriting = true;
    try {
      while (this.isDue) {
        const works = this.#takeWorks();
        if (works[0]?.snapshot !== undefined) await this.#install(works[0], works[0].snapshot);
        else if (this.#needsDisk(works)) await this.#write(this.#batchOf(works));
        // No write is in progress, so everything that these replies acknowledge is already on disk.
        else this.#lazyHardState ??= works.findLast((work) => work.hardState !== undefined)?.hardState;
        this.#isSavingMembers = this.#isUrgent;
        this.#options.onWritten(works);
        if (this.#isStopping) break;
      }
    } catch (error) {
      // Never retry, because a disk that failed once may acknowledge data that it lost (Raft hazard 38).
      this.halt();
      this.#options.onFatal(error);
    }
    this.#isWriting = false;
    this.#onIdle();
  }

  /** Takes the queued work up to the next snapshot. A snapshot replaces all earlier data, so it is taken alone. */
  #takeWorks(): readonly AppendWork[] {
    const at = this.#queue.findIndex(({ snapshot }) => snapshot !== undefined);
    const count = at === -1 ? this.#queue.length : Math.max(at, 1);
    return this.#queue.splice(0, count);
  }

  async #write(batch: StorageBatch): Promise<void> {
    await this.#timed(batch.entries.length, () => this.#options.storage.write(batch));
  }

  async #install(
    work: AppendWork,
    { index, term, confState, data }: NonNullable<AppendWork['snapshot']>,
  ): Promise<void> {
    const state = this.#options.machine.parseSnapshot(data);
    const { hardState } = work;
    assert(state !== undefined, 'a snapshot is validated before it is accepted');
    assert(hardState !== undefined && hardState.commitIndex >= index, 'a snapshot contains only committed entries');
    const batch: InstallBatch = { index, term, confState, state, hardState: { ...hardState, commitIndex: index } };
    await this.#timed(0, () => this.#options.storage.install(batch));
    // The snapshot replaced the state that these fields describe.
    this.#applied = undefined;
    this.#savedAppliedIndex = index;
    this.#compactTo = undefined;
    this.#isUrgent = false;
    if (work.entries.length > 0) await this.#write(this.#batchOf([work]));
  }

  async #timed(entryCount: number, write: () => Promise<void>): Promise<void> {
    const { clock, observe, spans } = this.#options;
    const startMs = clock.nowMs();
    this.#sinceMs = startMs;
    await (spans === undefined ? write() : spans.write(entryCount, write));
    this.#sinceMs = undefined;
    observe({ type: 'written', entryCount, tookMs: clock.nowMs() - startMs });
  }

  #needsDisk(works: readonly AppendWork[]): boolean {
    return works.some(({ mustSync }) => mustSync) || this.#mustSave;
  }

  #batchOf(works: readonly AppendWork[]): StorageBatch {
    const hardState = this.#lazyHardState ?? works.findLast((work) => work.hardState !== undefined)?.hardState;
    this.#lazyHardState = undefined;
    const compactTo = this.#compactTo;
    this.#compactTo = undefined;
    this.#isUrgent = false;
    const applied = this.#unsavedApplies > 0 ? this.#applied : undefined;
    if (applied !== undefined) this.#savedAppliedIndex = applied.index;
    return {
      entries: mergeEntries(works),
      hardState,
      applied: applied && { ...applied, writes: this.#options.machine.takeWrites() },
      compactTo,
    };
  }
}

/** Merges several appends into one contiguous list. A later append may replace the tail of an earlier one. */
function mergeEntries(works: readonly AppendWork[]): readonly Entry[] {
  let all: Entry[] = [];
  for (const { entries } of works) {
    const first = entries[0];
    if (first === undefined) continue;
    const start = all[0]?.index ?? first.index;
    assert(first.index <= start + all.length, 'appends are contiguous');
    all = first.index <= start ? [...entries] : [...all.slice(0, first.index - start), ...entries];
  }
  return all;
}
