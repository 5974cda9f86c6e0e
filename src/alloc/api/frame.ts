import type { Instant } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { type NumericGeometry, offsetIn, toNumericGeometry } from '../../model/geometry.ts';
import type { SectionId, Slot } from '../../model/ids.ts';
import { checkKeyBytes, servedKeySlotsOf } from '../../model/keys.ts';
import { OP_KIND, type OpsFrame } from '../../rpc/codec/exchange.ts';
import { type TextColumn } from '../../rpc/codec/protobuf.ts';
import { OPS_PER_FRAME_MAX } from '../../rpc/limits.ts';
import { ReplyBuilder } from '../../service/reply-builder.ts';
import type { HotCounters } from '../counters/hot-counters.ts';
import type { AllocNode } from '../node.ts';
import type { CallOrigin, Confirmed } from '../types.ts';
import { operationAt } from '../../service/codec.ts';
import { countersAt, locateKeys, prefetch, SECTIONS, SLOTS } from './columns.ts';
import { FREE_COUNT_MAX } from './limits.ts';
import { PENDING_OPS_MAX, roomOf, SLOW_OPS_PER_TURN, SlowPath, type WaitingOp } from './pending-operations.ts';

const TWO_32 = 2 ** 32;
/** Stands for a missing floor. It is below every counter. */
const NO_FLOOR = -1;
/**
 * A reserve, settle or stable that succeeds costs this fraction of another slow operation, which may build an error.
 */
const STABILITY_OP_COST = 1 / 8;
const NONE_WAITING: readonly WaitingOp[] = [];

const UID_WORDS = new Uint32Array(2 * OPS_PER_FRAME_MAX);

interface FrameServeOptions {
  readonly now: Instant;
  readonly confirmed?: Confirmed | undefined;
  readonly origin?: CallOrigin | undefined;
  readonly from?: number;
}

/**
 * Answers the operations of a frame that need no wait. The fast path is one loop over the frame's columns and allocates
 * no object or bigint per operation. Everything else goes to a SlowPath.
 */
export class FrameServer {
  readonly #node: AllocNode;
  readonly #hotCounters: readonly (HotCounters | undefined)[];
  /** Encode it right after serve(), because the next frame overwrites it. */
  readonly reply = new ReplyBuilder();
  /** The index at which the last serve() stopped. It equals the frame's length if the frame was fully served. */
  stoppedAt = 0;
  /** `undefined` until the first frame is served. */
  #grid: NumericGeometry | undefined;
  #pendingCount = 0;

  constructor(node: AllocNode) {
    this.#node = node;
    this.#hotCounters = node.sections.hotCounters;
  }

  /**
   * Checks the lease at `now`, writes the immediate answers to `reply` and returns the operations that must wait. It
   * starts at index `from` and may stop early (see `stoppedAt`). A STRICT frame passes `confirmed`.
   */
  serve(frame: OpsFrame, { now, confirmed, origin, from = 0 }: FrameServeOptions): readonly WaitingOp[] {
    const refusal = this.#node.guard.refusalAt(now);
    if (refusal !== undefined) return this.refuse(frame, refusal, from);
    this.reply.begin();
    // The guard requires a table, and a table implies registration, so the geometry is known.
    this.#grid ??= toNumericGeometry(this.#node.geometry);
    if (frame.keys === undefined) this.#locateUids(frame, this.#grid, from);
    else this.#locateKeys(frame.keys, from);
    prefetch(this.#hotCounters, from, frame.opCount);
    const waiting = this.#serveOperations(frame, { now, confirmed, origin, from });
    this.#pendingCount += roomOf(waiting);
    return waiting;
  }

  /** Returns the frame's sections, skipping invalid uids and keys. Throws UNAVAILABLE before registration. */
  sectionsOf(frame: OpsFrame): ReadonlySet<SectionId> {
    const grid = toNumericGeometry(this.#node.geometry);
    const sections = new Set<SectionId>();
    for (let index = 0; index < frame.opCount; index++) {
      const offset = frame.keys === undefined ? offsetIn(grid, frame.uids.low(index), frame.uids.high(index)) : -1;
      if (offset >= 0) sections.add(Math.floor(offset / grid.uidsPerSection) as SectionId);
      // The operation has a key, or a uid that is outside the set or whose offset is too large for a number.
      else if (frame.keys !== undefined || grid.offsetMax === Number.MAX_SAFE_INTEGER) {
        const operation = operationAt(this.#node, frame, index);
        if (!(operation instanceof SeqError)) sections.add(operation.counter.section);
      }
    }
    return sections;
  }

  /** Counts operations that wait for a table or a confirmation. Returns false if too many are already waiting. */
  tryAddPending(opCount: number): boolean {
    if (this.#pendingCount + opCount > PENDING_OPS_MAX) return false;
    this.#pendingCount += opCount;
    return true;
  }

  /** Number of waiting operations over all streams. */
  get pendingCount(): number {
    return this.#pendingCount;
  }

  /** Stops counting operations that tryAddPending() or serve() counted as waiting. */
  removePending(opCount: number): void {
    this.#pendingCount -= opCount;
  }

  /** Fails all operations from index `from` with one error. */
  refuse(frame: Pick<OpsFrame, 'opCount'>, error: SeqError, from = 0): readonly WaitingOp[] {
    this.reply.begin();
    this.stoppedAt = frame.opCount;
    for (let index = from; index < frame.opCount; index++) this.reply.addError(index, error, this.#node.table?.version);
    return NONE_WAITING;
  }

  #locateUids({ opCount, uids }: OpsFrame, grid: NumericGeometry, from: number): void {
    const { uidsPerSection } = grid;
    uids.copyTo(UID_WORDS);
    for (let index = from; index < opCount; index++) {
      const offset = offsetIn(grid, UID_WORDS[2 * index] ?? 0, UID_WORDS[2 * index + 1] ?? 0);
      const section = Math.floor(offset / uidsPerSection);
      SECTIONS[index] = section;
      SLOTS[index] = offset - section * uidsPerSection;
    }
  }

  /** All operations from the first invalid key on get no section, and so take the slow path. */
  #locateKeys(keys: TextColumn, from: number): void {
    const { table } = this.#node.routing;
    const keySlots = table && servedKeySlotsOf(table);
    for (let index = from; index < keys.ends.length; index++) SECTIONS[index] = -1;
    if (table === undefined || keySlots === undefined) return;
    const end = firstInvalidKey(keys, from);
    locateKeys({ geometry: table.geometry, keySlots }, keys, { from, end });
  }

  /** Alternates between runs of the fast path and single operations of the slow path. */
  #serveOperations(frame: OpsFrame, { now, confirmed, origin, from = 0 }: FrameServeOptions): readonly WaitingOp[] {
    const node = this.#node;
    let slowPath: SlowPath | undefined;
    let slowCount = 0;
    let index = from;
    while (index < frame.opCount && slowCount < SLOW_OPS_PER_TURN) {
      if (isPlain(frame, index)) index = this.#serveFast(frame, index, confirmed);
      if (index === frame.opCount) break;
      const section = (SECTIONS[index] ?? -1) as SectionId;
      const slot = (SLOTS[index] ?? 0) as Slot;
      const located = section < 0 ? undefined : { section, slot, key: frame.keys?.latin1At(index) };
      slowPath ??= new SlowPath({ node, now, confirmed, origin, waitingMax: PENDING_OPS_MAX - this.#pendingCount });
      const outcome = slowPath.serve(index, operationAt(node, frame, index, located));
      slowCount +=
        outcome === undefined || outcome instanceof SeqError || isPlain(frame, index) ? 1 : STABILITY_OP_COST;
      if (outcome !== undefined) this.reply.add(index, outcome, node.table?.version);
      index += 1;
    }
    this.stoppedAt = index;
    return slowPath?.waiting ?? NONE_WAITING;
  }

  /** Answers operations from the index `from` on, and returns the index of the first that needs the slow path. */
  #serveFast(frame: OpsFrame, from: number, confirmed: Confirmed | undefined): number {
    const { opCount, counts, floors } = frame;
    const { reply } = this;
    const hot = this.#hotCounters;
    let takenCount = 0;
    let index = from;
    // A cursor over the floors, which are sorted by operation index.
    let floorAt = floors === undefined ? 0 : floors.countBefore(from);
    let floorIndex = floors === undefined ? opCount : floors.operationAt(floorAt);
    for (; index < opCount && isPlain(frame, index); index++) {
      const count = counts === undefined ? 1 : counts.low(index);
      const section = (SECTIONS[index] ?? -1) as SectionId;
      const slot = (SLOTS[index] ?? 0) as Slot;
      const counters = countersAt(hot, section);
      if (
        counters === undefined ||
        count > FREE_COUNT_MAX ||
        (confirmed !== undefined && !this.#isConfirmed(confirmed, section))
      )
        break;
      const { defaultLow, defaultHigh } = counters;
      let floor = NO_FLOOR;
      if (floorIndex === index && floors !== undefined) {
        // The result loses precision only when it is far from any 4-byte counter, so the comparison stays correct.
        floor = (floors.values.high(floorAt) - defaultHigh) * TWO_32 + (floors.values.low(floorAt) - defaultLow);
        floorAt += 1;
        floorIndex = floors.operationAt(floorAt);
      }
      const last = count === 0 ? counters.current(slot, floor) : counters.take(slot, count, floor);
      if (last < 0) break;
      takenCount += count;
      if (count === 0 && frame.keys !== undefined) reply.markInexact(index);
      const low = defaultLow + (count === 0 ? last : last - count + 1);
      reply.addNumber(index, low, low < TWO_32 ? defaultHigh : defaultHigh + 1, counters.epoch);
    }
    this.#node.executor.handedOutCount += takenCount;
    this.#stamp(frame, from, index);
    return index;
  }

  /** Stamps the counters of the operations [from, end), in a short loop that overlaps the cache misses. */
  #stamp({ counts }: OpsFrame, from: number, end: number): void {
    const { stability } = this.#node;
    for (let index = from; index < end; index++) {
      if (counts?.low(index) !== 0) stability.stamp((SECTIONS[index] ?? 0) as SectionId, (SLOTS[index] ?? 0) as Slot);
    }
  }

  /** A STRICT operation may use only the allocator that was confirmed (allocation rule 30). */
  #isConfirmed(confirmed: Confirmed, section: SectionId): boolean {
    return confirmed.get(section) === this.#node.sections.at(section);
  }
}

function isPlain({ kinds }: OpsFrame, index: number): boolean {
  return kinds === undefined || kinds.low(index) === OP_KIND.plain;
}

/** Returns the index of the first invalid key from `from` on, or the number of keys if all are valid. */
function firstInvalidKey(keys: TextColumn, from: number): number {
  let index = from;
  try {
    for (; index < keys.ends.length; index++) checkKeyBytes(keys.bytes, keys.from(index), keys.to(index));
  } catch (error) {
    // The slow path reports the error.
    if (!(error instanceof SeqError)) throw error;
  }
  return index;
}
