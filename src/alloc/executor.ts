import { unreachable } from '../base/assert.ts';
import type { Clock, Instant } from '../base/clock.ts';
import { type Seq, type Slot, toSeq } from '../model/ids.ts';
import { floorRefusal, type Result } from '../model/operation.ts';
import { AdvanceLimiter, type AdvanceLimits, DEFAULT_ADVANCE_LIMITS, FREE_COUNT_MAX } from './api/limits.ts';
import type { SectionAllocator } from './counters/section-allocator.ts';
import type { StabilityTracker } from './readers/stability.ts';
import type { AdvanceOrigin, CallOrigin, CounterLocation, LocatedOperation } from './types.ts';
import type { CallSource } from '../base/caller.ts';

/** An advance that skips more numbers than this leaves an audit line. */
const LARGE_ADVANCE = 1_000_000n;

/** `isHighest` says that the counter has passed all that share its section's ceiling. */
export interface LargeAdvance extends AdvanceOrigin {
  readonly counter: CounterLocation;
  readonly before: Seq;
  readonly after: Seq;
  readonly isHighest: boolean;
}

interface FloorAlarm {
  readonly allocator: SectionAllocator;
  readonly floor: bigint;
  readonly current: Seq;
}

interface ExecutorOptions {
  readonly clock: Pick<Clock, 'nowMs'>;
  readonly stability: StabilityTracker;
  /** Defaults to DEFAULT_ADVANCE_LIMITS. */
  readonly limits?: AdvanceLimits | undefined;
  /** Called before an operation is rejected because its caller has seen a number above the counter. */
  readonly onFloorAbove?: (alarm: FloorAlarm) => void;
  readonly onLargeAdvance?: (advance: LargeAdvance) => void;
}

/** Defines what each operation does to a counter. It never waits, and it knows nothing of leases and owners. */
export class Executor {
  /** Numbers handed out since the process started. FrameServer adds those of the fast path. */
  handedOutCount = 0;
  /**
   * Operations that did not take a fast path, which show that callers reach this node. `stable` does not count, because
   * a watch repeats it even after its caller was cut off.
   */
  executedCount = 0;
  /** Called for each reserve and each settle, which may be news to the counter's readers. */
  onReservation: (counter: CounterLocation) => void = () => undefined;
  readonly advanceLimiter: AdvanceLimiter;
  readonly #stability: StabilityTracker;
  readonly #onFloorAbove: ExecutorOptions['onFloorAbove'];
  readonly #onLargeAdvance: ExecutorOptions['onLargeAdvance'];

  constructor({ clock, stability, limits = DEFAULT_ADVANCE_LIMITS, onFloorAbove, onLargeAdvance }: ExecutorOptions) {
    this.advanceLimiter = new AdvanceLimiter(clock, limits);
    this.#stability = stability;
    this.#onFloorAbove = onFloorAbove;
    this.#onLargeAdvance = onLargeAdvance;
  }

  /**
   * Applies an operation to the open allocator of its section. Returns `undefined` and changes nothing if maxSeq must
   * be raised first. Throws a definite SeqError to reject the operation.
   */
  execute(
    allocator: SectionAllocator,
    operation: LocatedOperation,
    now: Instant,
    from?: CallOrigin,
  ): Result | undefined {
    const { section, slot } = operation.counter;
    const { epoch } = allocator;
    if (operation.type !== 'stable') this.executedCount += 1;
    switch (operation.type) {
      case 'next': {
        const first = this.#take(allocator, slot, operation);
        if (first === undefined) return undefined;
        this.#stability.stamp(section, slot);
        return { type: 'allocation', first, last: toSeq(first + BigInt(operation.count - 1)), epoch };
      }
      case 'current': {
        const { seq, exact } = allocator.current(slot);
        this.#checkFloor({ allocator, floor: operation.floor, current: seq });
        // The last number of a key slot may belong to another key.
        return { type: 'current', seq, exact: exact && !allocator.isKeySection, epoch };
      }
      case 'advance': {
        const [before, sharedMax] = [allocator.current(slot).seq, allocator.sharedMax];
        const seq = this.advanceLimiter.advance(allocator, slot, operation.to);
        if (seq === undefined) return undefined;
        const { origin } = operation.counter;
        if (origin !== undefined && seq - before > LARGE_ADVANCE)
          this.#onLargeAdvance?.({
            ...origin,
            counter: { section, slot },
            before,
            after: seq,
            isHighest: seq > sharedMax,
          });
        // An import may still be storing records under the numbers that it skipped.
        this.#stability.stamp(section, slot);
        return { type: 'current', seq, exact: true, epoch };
      }
      case 'reserve':
        this.onReservation(operation.counter);
        return this.#stability.reserve(allocator, claimOf(operation, from?.caller), now, () =>
          this.#take(allocator, slot, { count: 1, floor: operation.floor }),
        );
      case 'settle': {
        const { id } = claimOf(operation);
        const settled = this.#stability.settle(
          allocator,
          { slot, id, seq: operation.seq, cancel: operation.cancel },
          now,
        );
        this.onReservation(operation.counter);
        return settled;
      }
      case 'stable': {
        // A spread would cost several times as much as the rest of the operation.
        const { type, stable, latest, latestStableInMs } = this.#stability.stabilityOf(allocator, slot, now);
        return {
          type,
          stable,
          latest,
          latestStableInMs,
          recent: this.#stability.recentOf(operation.counter, latest, now),
          epoch,
          token: tokenOf(epoch, this.#stability.signalOf(operation.counter)),
        };
      }
      default:
        return unreachable(operation);
    }
  }

  /** Returns the first of `count` numbers, or `undefined` if the window is too small. */
  #take(
    allocator: SectionAllocator,
    slot: Slot,
    { count, floor }: { readonly count: number; readonly floor: bigint },
  ): Seq | undefined {
    if (floor > 0n) this.#checkFloor({ allocator, floor, current: allocator.current(slot).seq });
    const first =
      count > FREE_COUNT_MAX ? this.advanceLimiter.take(allocator, slot, count) : allocator.take(slot, count);
    if (first !== undefined) this.handedOutCount += count;
    return first;
  }

  /**
   * Rejects a call whose floor is above the counter. The section stays in service, because the caller may be wrong
   * (allocation rule 25).
   */
  #checkFloor({ allocator, floor, current }: FloorAlarm): void {
    if (floor <= current) return;
    this.#onFloorAbove?.({ allocator, floor, current });
    const noun = allocator.isKeySection ? 'key' : 'uid';
    throw floorRefusal(floor, `section ${allocator.section} stands at ${current} for this ${noun}`);
  }
}

/** Returns a value in [1, 2^63-1] that changes with the owner and with each settle. */
function tokenOf(epoch: number, signal: number): bigint {
  return BigInt((epoch % 2 ** 20) * 2 ** 32 + (signal % 2 ** 32) + 1);
}

/** A reservation's name includes its key, because keys that share a slot must not settle each other's reservations. */
function claimOf(
  { counter: { slot, key }, id }: { readonly counter: CounterLocation; readonly id: string },
  caller?: CallSource,
) {
  // The byte 0xff never occurs in UTF-8.
  return { slot, id: key === undefined ? id : `${key}\xff${id}`, caller };
}

/** Returns the parts of a reservation's name as text. */
export function splitClaim(name: string, { hasKey }: { readonly hasKey: boolean }): { id: string; key?: string } {
  const bytes = Buffer.from(name, 'latin1');
  const end = hasKey ? bytes.indexOf(0xff) : -1;
  return { id: bytes.toString('utf8', end + 1), ...(hasKey && { key: bytes.toString('utf8', 0, end) }) };
}
