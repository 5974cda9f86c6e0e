import type { Instant } from '../../base/clock.js';
import { type ErrorCode, ERRORS, SeqError } from '../../base/errors.js';
import { highOf, lowOf } from '../../base/uint64.js';
import { locate, type NumericGeometry, offsetIn, sectionCountOf, toNumericGeometry } from '../../model/geometry.js';
import { parseCount, parseFloor, parseUid, type SectionId, type Slot } from '../../model/ids.js';
import { checkKeyBytes, keySlotOf, servedKeySlotsOf } from '../../model/keys.js';
import { isNewer, type Version } from '../../model/version.js';
import { encodeOpsReply, OP_KIND, type OperationError, type OpsFrame, RESULT_KIND } from '../../rpc/codec/exchange.js';
import { deltaToWire, tableToWire } from '../../rpc/codec/model.js';
import { ColumnBuffer, type TextColumn } from '../../rpc/codec/protobuf.js';
import type * as common from '../../rpc/gen/seqsvr/v1/common.js';
import { OPS_PER_FRAME_MAX, RANGE_COUNT_MAX, RESERVATION_ID_BYTES_MAX } from '../../rpc/limits.js';
import { errorToDetail } from '../../rpc/status.js';
import type { HotCounters } from '../counters/hot-counters.js';
import { type AllocNode, refusalOf } from '../node.js';
import { STAMP_MASK, STAMP_STRIDE } from '../readers/stability.js';
import type { RoutingState } from '../routing-state.js';
import type { Confirmed, CounterLocation, Operation, Reserved, Settled, Stability } from '../types.js';
import { FREE_COUNT_MAX } from './limits.js';
import { PENDING_OPS_MAX, type Outcome, SLOW_OPS_PER_TURN, SlowPath, type WaitingOp } from './pending-operations.js';

const TWO_32 = 2 ** 32;
/** Stands for a missing floor. It is below every counter. */
const NO_FLOOR = -1;
/** A reserve, settle or stable that succeeds costs this fraction of another slow operation, which may build an error. */
const STABILITY_OP_COST = 1 / 8;
const OP_TYPES = new Map<number, 'reserve' | 'settle' | 'stable'>([
  [OP_KIND.reserve, 'reserve'],
  [OP_KIND.settle, 'settle'],
  [OP_KIND.stable, 'stable'],
]);
const NONE_WAITING: readonly WaitingOp[] = [];
const NO_FAILURES = Object.fromEntries(Object.keys(ERRORS).map((code) => [code, 0])) as Record<ErrorCode, number>;

interface ServeOptions {
  readonly now: Instant;
  readonly confirmed?: Confirmed | undefined;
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
  /** The section (negative if none) and the slot of each operation. #prefetch() fills them for #serveOperations(). */
  readonly #sections = new Int32Array(OPS_PER_FRAME_MAX);
  readonly #slots = new Uint32Array(OPS_PER_FRAME_MAX);
  /** Never read. Writing it keeps V8 from removing the reads in #prefetch(). */
  prefetchSink = 0;

  constructor(node: AllocNode) {
    this.#node = node;
    this.#hotCounters = node.sections.hotCounters;
  }

  /**
   * Checks the lease at `now`, writes the immediate answers to `reply` and returns the operations that must wait. It
   * starts at index `from` and may stop early (see `stoppedAt`). A STRICT frame passes `confirmed`.
   */
  serve(frame: OpsFrame, { now, confirmed, from = 0 }: ServeOptions): readonly WaitingOp[] {
    const refusal = this.#node.guard.refusalAt(now);
    if (refusal !== undefined) return this.refuse(frame, refusal, from);
    this.reply.begin();
    // The guard requires a table, and a table implies registration, so the geometry is known.
    this.#grid ??= toNumericGeometry(this.#node.geometry);
    if (frame.keys === undefined) this.#prefetch(frame, this.#grid, from);
    else this.#prefetchKeys(frame.keys, from);
    const waiting = this.#serveOperations(frame, { now, confirmed, from });
    this.#pendingCount += waiting.length;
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
        const request = requestAt(this.#node, frame, index);
        if (!(request instanceof SeqError)) sections.add(request.section);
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
  refuse(frame: OpsFrame, error: SeqError, from = 0): readonly WaitingOp[] {
    this.reply.begin();
    this.stoppedAt = frame.opCount;
    for (let index = from; index < frame.opCount; index++) this.reply.addError(index, error, this.#node.table?.version);
    return NONE_WAITING;
  }

  /**
   * Locates every operation and reads its counter into the CPU cache. With thousands of sections most reads miss the
   * cache. The CPU overlaps the misses in this tight loop, whereas the main loop would pay for them one at a time.
   */
  #prefetch({ opCount, uids }: OpsFrame, grid: NumericGeometry, from: number): void {
    const { uidsPerSection } = grid;
    const [sections, slots] = [this.#sections, this.#slots];
    let sink = 0;
    for (let index = from; index < opCount; index++) {
      const offset = offsetIn(grid, uids.low(index), uids.high(index));
      const section = Math.floor(offset / uidsPerSection);
      const slot = offset - section * uidsPerSection;
      sections[index] = section;
      slots[index] = slot;
      const counters = this.#hotCountersAt(section);
      if (counters !== undefined) sink ^= counters.peek(slot as Slot);
    }
    this.prefetchSink ^= sink;
  }

  /** Does for keys what #prefetch() does for uids. All operations from the first invalid key on take the slow path. */
  #prefetchKeys(keys: TextColumn, from: number): void {
    const { table } = this.#node.routing;
    const keySlots = table && servedKeySlotsOf(table);
    const [sections, slots] = [this.#sections, this.#slots];
    sections.fill(-1, from, keys.ends.length);
    if (table === undefined || keySlots === undefined) return;
    const firstSection = sectionCountOf(table.geometry);
    const end = firstInvalidKey(keys, from);
    for (let index = from; index < end; index++) {
      const keySlot = keySlotOf(keySlots, keys.bytes, keys.from(index), keys.to(index));
      sections[index] = firstSection + Math.floor(keySlot / keySlots.slotsPerSection);
      slots[index] = keySlot % keySlots.slotsPerSection;
    }
    for (let index = from; index < end; index++)
      this.prefetchSink ^= this.#hotCountersAt(sections[index] ?? -1)?.peek((slots[index] ?? 0) as Slot) ?? 0;
  }

  #serveOperations(frame: OpsFrame, { now, confirmed, from = 0 }: ServeOptions): readonly WaitingOp[] {
    const { opCount, counts, floors, kinds } = frame;
    const { reply } = this;
    const node = this.#node;
    const [sections, slots] = [this.#sections, this.#slots];
    const { stamps } = node.stability;
    const bucket = node.stability.timeline.current;
    let slowPath: SlowPath | undefined;
    let slowCount = 0;
    let takenCount = 0;
    let index = from;
    // A cursor over the floors, which are sorted by operation index.
    let floorAt = 0;
    let floorIndex = floors === undefined ? opCount : floors.operationAt(0);
    for (; index < opCount && slowCount < SLOW_OPS_PER_TURN; index++) {
      while (floorIndex < index) floorIndex = floors?.operationAt(++floorAt) ?? opCount;
      const count = counts === undefined ? 1 : counts.low(index);
      const section = (sections[index] ?? -1) as SectionId;
      const slot = (slots[index] ?? 0) as Slot;
      const counters = kinds === undefined || kinds.low(index) === OP_KIND.plain ? this.#hotCountersAt(section) : undefined;
      if (counters !== undefined && count <= FREE_COUNT_MAX && (confirmed === undefined || this.#isConfirmed(confirmed, section))) {
        const { defaultLow, defaultHigh } = counters;
        // The result loses precision only when it is far from any 4-byte counter, so the comparison stays correct.
        const floor =
          floors === undefined || floorIndex !== index
            ? NO_FLOOR
            : (floors.values.high(floorAt) - defaultHigh) * TWO_32 + (floors.values.low(floorAt) - defaultLow);
        const last = count === 0 ? counters.current(slot, floor) : counters.take(slot, count, floor);
        if (last >= 0) {
          takenCount += count;
          // This is StabilityTracker.stamp(), inlined.
          if (count > 0) stamps[(Math.imul(section, STAMP_STRIDE) + slot) & STAMP_MASK] = bucket;
          else if (frame.keys !== undefined) reply.markInexact(index);
          const low = defaultLow + (count === 0 ? last : last - count + 1);
          reply.addNumber(index, low, low < TWO_32 ? defaultHigh : defaultHigh + 1, counters.epoch);
          continue;
        }
      }
      slowPath ??= new SlowPath({ node, now, confirmed, waitingMax: PENDING_OPS_MAX - this.#pendingCount });
      const outcome = slowPath.serve(index, requestAt(node, frame, index, section < 0 ? undefined : { section, slot }));
      slowCount += outcome !== undefined && 'type' in outcome ? STABILITY_OP_COST : 1;
      if (outcome !== undefined) reply.add(index, outcome, node.table?.version);
    }
    this.stoppedAt = index;
    node.handedOutCount += takenCount;
    return slowPath?.waiting ?? NONE_WAITING;
  }

  /** The bounds are checked first, because V8 deoptimises a read outside an array. */
  #hotCountersAt(section: number): HotCounters | undefined {
    return section >= 0 && section < this.#hotCounters.length ? this.#hotCounters[section] : undefined;
  }

  /** A STRICT operation may use only the allocator that was confirmed (allocation rule 30). */
  #isConfirmed(confirmed: Confirmed, section: SectionId): boolean {
    return confirmed.get(section) === this.#node.sections.at(section);
  }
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

/** Parses one operation of a frame, whose counter may be `located` already. Returns the error if it is invalid. */
function requestAt(node: AllocNode, frame: OpsFrame, index: number, located?: CounterLocation): Operation | SeqError {
  const { uids, keys, counts, floors, kinds, reservationIds } = frame;
  try {
    const count = counts === undefined ? 1 : counts.low(index);
    if (count !== 0) parseCount(count, RANGE_COUNT_MAX);
    // No spread here: V8 would give each object its own shape, which costs ten times as much.
    const { section, slot } =
      located ?? (keys === undefined ? locate(node.geometry, parseUid(uids.big(index))) : node.locateKey(keys.at(index), frame.routingVersion));
    const floor = floors === undefined ? 0n : parseFloor(floors.bigFor(index));
    const kind = kinds?.low(index) ?? OP_KIND.plain;
    if (kind === OP_KIND.plain) return { section, slot, count, floor };
    const type = OP_TYPES.get(kind);
    if (type === undefined || count !== (type === 'reserve' ? 1 : 0))
      throw new SeqError('INVALID_ARGUMENT', `kind 1 needs a count of 1, and kinds 2 and 3 a count of 0: got kind ${kind} with a count of ${count}`);
    const id = type === 'stable' ? '' : parseReservationId({ id: reservationIds?.latin1At(index) ?? '', key: keys?.latin1At(index) });
    return { type, section, slot, count, floor, id };
  } catch (error) {
    return refusalOf(error);
  }
}

/**
 * Returns what identifies a reservation within its counter. It includes the key, because keys that share a slot must
 * not settle each other's reservations. Both texts have one character per byte. Throws INVALID_ARGUMENT for a bad id.
 */
export function parseReservationId({ id, key }: { readonly id: string; readonly key: string | undefined }): string {
  if (id.length < 1 || id.length > RESERVATION_ID_BYTES_MAX)
    throw new SeqError('INVALID_ARGUMENT', `a reservation id must have 1 to ${RESERVATION_ID_BYTES_MAX} bytes, got ${id.length}`);
  // The byte 0xff never occurs in UTF-8.
  return key === undefined ? id : `${key}\xff${id}`;
}

/** Builds a reply from answers added in index order and omits redundant columns. All frames reuse one instance. */
class ReplyBuilder {
  readonly #seqs = new ColumnBuffer({ width: 8, lengthMax: OPS_PER_FRAME_MAX });
  readonly #indexes = new ColumnBuffer({ width: 4, lengthMax: OPS_PER_FRAME_MAX });
  readonly #epochs = new ColumnBuffer({ width: 8, lengthMax: OPS_PER_FRAME_MAX });
  readonly #details = {
    kinds: new ColumnBuffer({ width: 4, lengthMax: OPS_PER_FRAME_MAX }),
    durationsMs: new ColumnBuffer({ width: 4, lengthMax: OPS_PER_FRAME_MAX }),
    stables: new ColumnBuffer({ width: 8, lengthMax: OPS_PER_FRAME_MAX }),
  };
  /** While this is false, #details holds only zeros. Plain answers therefore need not write to it. */
  #hasDetails = false;
  /** Failed operations since the process started, by code. */
  readonly failedCounts: Record<ErrorCode, number> = { ...NO_FAILURES };
  #answerCount = 0;
  /** The reply skips some operations, so it needs the index column. */
  #isPartial = false;
  /** The epoch that all answers so far share, or 0 before the first number. */
  #epoch = 0;
  #isMixed = false;
  #inexact: number[] = [];
  #errors: OperationError[] = [];
  /** Error details by message. Operations often fail for the same reason, which is then encoded only once. */
  readonly #reasons = new Map<string, OperationError['error']>();
  #lastError: SeqError | undefined;
  #lastDetail: OperationError['error'] | undefined;

  get answerCount(): number {
    return this.#answerCount;
  }

  begin(): void {
    if (this.#hasDetails) for (const column of Object.values(this.#details)) column.first(this.#answerCount).fill(0);
    this.#hasDetails = false;
    this.#answerCount = 0;
    this.#isPartial = false;
    this.#epoch = 0;
    this.#isMixed = false;
    if (this.#inexact.length > 0) this.#inexact = [];
    if (this.#errors.length === 0) return;
    this.#errors = [];
    this.#reasons.clear();
    this.#lastError = undefined;
  }

  /** Adds a number, or the first of a range, as two 32-bit parts. */
  addNumber(index: number, low: number, high: number, epoch: number): void {
    const at = this.#append(index);
    if (epoch !== this.#epoch && !this.#isMixed) this.#changeEpoch(at, epoch);
    if (this.#isMixed) this.#putEpoch(at, epoch);
    this.#seqs.put(at, low, high);
  }

  /** Adds an outcome of the slow path. An error carries `version`, the version of our routing table. */
  add(index: number, outcome: Outcome, version: Version | undefined): void {
    if (outcome instanceof SeqError) return this.addError(index, outcome, version);
    if ('type' in outcome) return this.#addDetailed(index, outcome);
    const seq = 'first' in outcome ? outcome.first : outcome.seq;
    this.addNumber(index, Number(seq & 0xffff_ffffn), Number(seq >> 32n), outcome.epoch);
    if ('exact' in outcome && !outcome.exact) this.#inexact.push(index);
  }

  /** Marks the number of an operation as only an upper bound. */
  markInexact(index: number): void {
    this.#inexact.push(index);
  }

  addError(index: number, error: SeqError, version: Version | undefined): void {
    const at = this.#append(index);
    this.failedCounts[error.code] += 1;
    if (this.#isMixed) this.#putEpoch(at, 0);
    this.#seqs.put(at, 0, 0);
    if (error !== this.#lastError) {
      this.#lastError = error;
      this.#lastDetail = this.#detailOf(error, version);
    }
    if (this.#lastDetail !== undefined) this.#errors.push({ place: index, error: this.#lastDetail });
  }

  /** `opCount` is the number of operations in the request frame. */
  encode({
    id,
    opCount,
    route = NO_ROUTING_UPDATE,
  }: {
    readonly id: number;
    readonly opCount: number;
    readonly route?: RoutingUpdate | undefined;
  }): Buffer {
    if (this.#answerCount < opCount && !this.#isPartial) this.#startIndexColumn(this.#answerCount);
    return encodeOpsReply({
      id,
      opCount: this.#answerCount,
      places: this.#isPartial ? this.#indexes : undefined,
      epoch: this.#isMixed ? 0 : this.#epoch,
      epochs: this.#isMixed ? this.#epochs : undefined,
      seqs: this.#seqs,
      details: this.#hasDetails ? this.#details : undefined,
      inexact: this.#inexact,
      errors: this.#errors,
      routing: route.routing,
      routingDelta: route.routingDelta,
    });
  }

  #addDetailed(index: number, outcome: Reserved | Settled | Stability): void {
    const { kinds, durationsMs, stables } = this.#details;
    const at = this.#answerCount;
    const seq = outcome.type === 'stability' ? outcome.latest : outcome.seq;
    this.addNumber(index, lowOf(seq), highOf(seq), outcome.epoch);
    this.#hasDetails = true;
    if (outcome.type === 'settled') return kinds.put(at, RESULT_KIND[outcome.outcome]);
    if (outcome.type === 'reserved') {
      kinds.put(at, RESULT_KIND.reserved);
      return durationsMs.put(at, outcome.lastsMs);
    }
    const { stable } = outcome;
    kinds.put(at, stable === undefined ? RESULT_KIND.stableUnknown : RESULT_KIND.stable);
    durationsMs.put(at, outcome.latestStableInMs);
    if (stable !== undefined) stables.put(at, lowOf(stable), highOf(stable));
  }

  /** Errors with the same message are interchangeable, because a message names the value, the rule and the section. */
  #detailOf(error: SeqError, version: Version | undefined): OperationError['error'] {
    const known = this.#reasons.get(error.message);
    if (known?.code === error.code && known.definite === error.definite) return known;
    const detail = errorToDetail(error, version);
    this.#reasons.set(error.message, detail);
    return detail;
  }

  #append(index: number): number {
    const at = this.#answerCount++;
    if (index !== at && !this.#isPartial) this.#startIndexColumn(at);
    if (this.#isPartial) this.#indexes.put(at, index);
    return at;
  }

  /** Starts the index column and fills it in for the earlier answers, whose indexes are 0, 1, 2 and so on. */
  #startIndexColumn(answerCount: number): void {
    this.#isPartial = true;
    for (let at = 0; at < answerCount; at++) this.#indexes.put(at, at);
  }

  /** Handles a change of epoch. Failed answers have no epoch, so the first number's epoch also covers them. */
  #changeEpoch(at: number, epoch: number): void {
    if (this.#epoch === 0) {
      this.#epoch = epoch;
      return;
    }
    this.#isMixed = true;
    for (let before = 0; before < at; before++) this.#putEpoch(before, this.#epoch);
  }

  #putEpoch(at: number, epoch: number): void {
    this.#epochs.put(at, epoch % TWO_32, Math.floor(epoch / TWO_32));
  }
}

/** The routing fields of a reply. */
export interface RoutingUpdate {
  readonly routing: common.RoutingTable | undefined;
  readonly routingDelta: common.RoutingDelta | undefined;
}

/** For a caller whose table is up to date. */
export const NO_ROUTING_UPDATE: RoutingUpdate = { routing: undefined, routingDelta: undefined };

/** Returns a delta if one is available and shorter, else the full table, or `undefined` if `known` is up to date. */
export function routingUpdateFor(routing: RoutingState, known: Version): RoutingUpdate | undefined {
  const { table, updatesSent } = routing;
  if (table === undefined || !isNewer(table.version, known)) return undefined;
  const delta = routing.deltaFrom(known);
  if (delta === undefined) {
    updatesSent.wholeCount += 1;
    return { routing: tableToWire(table), routingDelta: undefined };
  }
  updatesSent.deltaCount += 1;
  return { routing: undefined, routingDelta: deltaToWire(delta) };
}
