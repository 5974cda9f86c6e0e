import type { WatchedNode } from '../alloc/api/watchers.ts';
import { SectionAllocator } from '../alloc/counters/section-allocator.ts';
import { Executor } from '../alloc/executor.ts';
import { addressOf } from '../alloc/readers/reservation-name.ts';
import { StabilityTracker } from '../alloc/readers/stability.ts';
import type { CounterLocation } from '../alloc/types.ts';
import { assert } from '../base/assert.ts';
import type { Clock, Instant } from '../base/clock.ts';
import { contains, outsideRangeError, UIDS_PER_SECTION_MAX } from '../model/geometry.ts';
import {
  NO_SEQ,
  parseUid,
  type SectionId,
  type Seq,
  SEQ_MAX,
  type Slot,
  toEpoch,
  toSectionId,
  toSeq,
  type Uid,
} from '../model/ids.ts';
import { locateKey } from '../model/keys.ts';
import type { OperationOf, OperationType, Results } from '../model/operation.ts';
import type { RoutingTable } from '../model/routing.ts';
import { writeTimeoutMsOf } from '../model/stable.ts';
import type { Locator } from '../service/codec.ts';

const UID_SECTION = toSectionId(0);
const KEY_SECTION = toSectionId(1);
/** A bucket of the timeline ends this part of the write timeout after its first operation. */
const BUCKET_SHARE = 1 / 200;

/**
 * The node of a MemorySeqServer: the counters, limits and stable numbers of an AllocSvr, without leases and stores. Its
 * windows reach the largest number, so no operation waits.
 *
 * A test may replace the routing table by any other, so a counter's location does not depend on it. One section holds
 * all uids and one all key slots, in the order of their first use.
 */
export class MemoryNode implements Locator<CounterLocation>, WatchedNode {
  readonly stability = new StabilityTracker();
  readonly executor: Executor;
  readonly guard = { refusalAt: () => undefined, isServingAt: () => true };
  readonly sections = { at: (section: SectionId) => (section === KEY_SECTION ? this.#keys : this.#uids) };
  readonly #clock: Clock;
  readonly #uids: SectionAllocator;
  readonly #keys: SectionAllocator;
  /** The slot of each uid, which is a bigint, and of each key slot, which is a number. */
  readonly #slots = new Map<Uid | number, Slot>();
  /** A counter never goes back, so one that a test has set gets an allocator of its own. Keyed by addressOf(). */
  readonly #replaced = new Map<number, SectionAllocator>();
  #table: RoutingTable;
  /** The time that skipWriteTimeout() has added to the clock. */
  #skippedMs = 0;
  /** Set while a tick is scheduled. */
  #cancelTick: (() => void) | undefined;

  constructor(table: RoutingTable, clock: Clock) {
    this.#clock = clock;
    this.#table = table;
    this.executor = new Executor({ clock, stability: this.stability });
    this.#uids = this.#open(UID_SECTION, NO_SEQ);
    this.#keys = this.#open(KEY_SECTION, NO_SEQ);
    this.adopt(table);
  }

  get table(): RoutingTable {
    return this.#table;
  }

  adopt(table: RoutingTable): void {
    this.#table = table;
    // A test and its server share a clock, so readers need not wait for drift.
    this.stability.timeline.adopt({ writeTimeoutMs: table.writeTimeoutMs, driftPpm: 0, marginMs: 0 }, [], this.#now());
  }

  locate(name: bigint | Buffer): CounterLocation {
    if (typeof name !== 'bigint')
      return {
        section: KEY_SECTION,
        slot: this.#slotOf(locateKey(this.#table, name).keySlot),
        key: name.toString('latin1'),
      };
    const uid = parseUid(name);
    if (!contains(this.#table.geometry, uid)) throw outsideRangeError(this.#table.geometry, uid);
    return this.locateAny(uid);
  }

  /** Finds the counter of a uid, also of one outside the set. */
  locateAny(uid: Uid): CounterLocation {
    return { section: UID_SECTION, slot: this.#slotOf(uid) };
  }

  /** Serves an operation at once. Throws a SeqError to reject it. */
  tryServe<Type extends OperationType>(operation: OperationOf<Type, CounterLocation>): Results[Type] {
    const allocator = this.#allocatorOf(operation.counter);
    const now = this.#now();
    const result = this.executor.execute(allocator, operation, now);
    assert(result !== undefined, 'the window reaches the largest number');
    if (operation.type !== 'stable') this.#scheduleTick();
    return result as Results[Type];
  }

  lastSeqOf(counter: CounterLocation): bigint {
    return this.#allocatorOf(counter).current(counter.slot).seq;
  }

  setLastSeq(counter: CounterLocation, seq: Seq): void {
    // The last number is taken, because a counter at its base is only an upper bound.
    const allocator = this.#open(counter.section, toSeq(seq > 0n ? seq - 1n : 0n), counter.slot + 1);
    if (seq > 0n) allocator.take(counter.slot, 1);
    this.#replaced.set(addressOf(counter), allocator);
    // Readers wait for the skipped numbers, as they do after an advance.
    this.stability.stamp(counter.section, counter.slot);
    this.#scheduleTick();
  }

  skipWriteTimeout(): void {
    // The first tick ends the current bucket, and the second expires it.
    for (let count = 0; count < 2; count++) {
      this.#skippedMs += writeTimeoutMsOf(this.#table) + 1;
      this.stability.tick(this.#now());
    }
  }

  close(): void {
    this.#cancelTick?.();
    // A non-empty value keeps late calls from starting another timer.
    this.#cancelTick = () => undefined;
  }

  /** An idle server has no timer, so that a test can run its fake timers to the end. */
  #scheduleTick(): void {
    this.#cancelTick ??= this.#clock.after(Math.ceil(writeTimeoutMsOf(this.#table) * BUCKET_SHARE) + 1, () => {
      this.#cancelTick = undefined;
      const bucket = this.stability.timeline.current;
      this.stability.tick(this.#now());
      // A skip or a longer timeout has made the bucket too young to end.
      if (this.stability.timeline.current === bucket) this.#scheduleTick();
    });
  }

  #now(): Instant {
    const monoMs = this.#clock.nowMs() + this.#skippedMs;
    return { monoMs, wallMs: monoMs, uptimeMs: monoMs };
  }

  #slotOf(id: Uid | number): Slot {
    const slot = this.#slots.get(id) ?? (this.#slots.size as Slot);
    assert(slot < UIDS_PER_SECTION_MAX, 'a MemorySeqServer has at most ten million counters');
    this.#slots.set(id, slot);
    return slot;
  }

  #allocatorOf(counter: CounterLocation): SectionAllocator {
    return this.#replaced.get(addressOf(counter)) ?? this.sections.at(counter.section);
  }

  #open(section: SectionId, base: Seq, uidCount = UIDS_PER_SECTION_MAX): SectionAllocator {
    const raiser = { due: () => undefined, active: () => undefined };
    const isKeySection = section === KEY_SECTION;
    return new SectionAllocator({
      section,
      epoch: toEpoch(1),
      uidCount,
      isKeySection,
      base,
      maxSeq: SEQ_MAX,
      raiseBy: 1n,
      clock: this.#clock,
      raiser,
    });
  }
}
