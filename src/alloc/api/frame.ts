import type { Instant } from '../../base/clock.js';
import { type ErrorCode, ERRORS, SeqError } from '../../base/errors.js';
import { type NumericGeometry, toNumericGeometry, locate, offsetIn } from '../../model/geometry.js';
import { parseCount, parseFloor, parseUid, type SectionId, type Slot } from '../../model/ids.js';
import { isNewer, type Version } from '../../model/version.js';
import { encodeOpsReply, type OpsFrame, type OperationError } from '../../rpc/codec/exchange.js';
import { deltaToWire, tableToWire } from '../../rpc/codec/model.js';
import { ColumnBuffer } from '../../rpc/codec/protobuf.js';
import type * as common from '../../rpc/gen/seqsvr/v1/common.js';
import { OPS_PER_FRAME_MAX, RANGE_COUNT_MAX } from '../../rpc/limits.js';
import { errorToDetail } from '../../rpc/status.js';
import type { HotCounters } from '../counters/counters.js';
import { type AllocNode, refusalOf } from '../node.js';
import type { RoutingState } from '../routing-state.js';
import type { AllocationRequest, Confirmed } from '../types.js';
import { FREE_COUNT_MAX } from './limits.js';
import { PENDING_OPS_MAX, type Outcome, SLOW_OPS_PER_TURN, SlowPath, type WaitingOp } from './pending-operations.js';

const TWO_32 = 2 ** 32;
/** Stands for a missing floor. It is below every counter. */
const NO_FLOOR = -1;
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
    this.#prefetch(frame, this.#grid, from);
    const waiting = this.#serveOperations(frame, { now, confirmed, from });
    this.#pendingCount += waiting.length;
    return waiting;
  }

  /** Returns the frame's sections, skipping invalid uids, which fail later. Throws UNAVAILABLE before registration. */
  sectionsOf(frame: OpsFrame): ReadonlySet<SectionId> {
    const grid = toNumericGeometry(this.#node.geometry);
    const sections = new Set<SectionId>();
    for (let index = 0; index < frame.opCount; index++) {
      const offset = offsetIn(grid, frame.uids.low(index), frame.uids.high(index));
      if (offset >= 0) sections.add(Math.floor(offset / grid.uidsPerSection) as SectionId);
      // The uid is outside the set, or its offset is too large for a number.
      else if (grid.offsetMax === Number.MAX_SAFE_INTEGER) {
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

  #serveOperations(frame: OpsFrame, { now, confirmed, from = 0 }: ServeOptions): readonly WaitingOp[] {
    const { opCount, counts, floors } = frame;
    const { reply } = this;
    const node = this.#node;
    const [sections, slots] = [this.#sections, this.#slots];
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
      const counters = this.#hotCountersAt(section);
      if (counters !== undefined && count <= FREE_COUNT_MAX && (confirmed === undefined || this.#isConfirmed(confirmed, section))) {
        const { defaultLow, defaultHigh } = counters;
        // The result loses precision only when it is far from any 4-byte counter, so the comparison stays correct.
        const floor =
          floors === undefined || floorIndex !== index
            ? NO_FLOOR
            : (floors.values.high(floorAt) - defaultHigh) * TWO_32 + (floors.values.low(floorAt) - defaultLow);
        const slot = (slots[index] ?? 0) as Slot;
        const last = count === 0 ? counters.current(slot, floor) : counters.take(slot, count, floor);
        if (last >= 0) {
          takenCount += count;
          const low = defaultLow + (count === 0 ? last : last - count + 1);
          reply.addNumber(index, low, low < TWO_32 ? defaultHigh : defaultHigh + 1, counters.epoch);
          continue;
        }
      }
      slowCount += 1;
      slowPath ??= new SlowPath({ node, now, confirmed, waitingMax: PENDING_OPS_MAX - this.#pendingCount });
      const outcome = slowPath.serve(index, requestAt(node, frame, index));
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

/** Parses one operation of a frame. Returns the error if the operation is invalid. */
function requestAt(node: AllocNode, { uids, counts, floors }: OpsFrame, index: number): AllocationRequest | SeqError {
  try {
    const uid = parseUid(uids.big(index));
    const count = counts === undefined ? 1 : counts.low(index);
    if (count !== 0) parseCount(count, RANGE_COUNT_MAX);
    // No spread here: V8 would give each object its own shape, which costs ten times as much.
    const { section, slot } = locate(node.geometry, uid);
    return { section, slot, count, floor: floors === undefined ? 0n : parseFloor(floors.bigFor(index)) };
  } catch (error) {
    return refusalOf(error);
  }
}

/** Builds a reply from answers added in index order and omits redundant columns. All frames reuse one instance. */
class ReplyBuilder {
  readonly #seqs = new ColumnBuffer({ width: 8, lengthMax: OPS_PER_FRAME_MAX });
  readonly #indexes = new ColumnBuffer({ width: 4, lengthMax: OPS_PER_FRAME_MAX });
  readonly #epochs = new ColumnBuffer({ width: 8, lengthMax: OPS_PER_FRAME_MAX });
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
    const seq = 'first' in outcome ? outcome.first : outcome.seq;
    this.addNumber(index, Number(seq & 0xffff_ffffn), Number(seq >> 32n), outcome.epoch);
    if ('exact' in outcome && !outcome.exact) this.#inexact.push(index);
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
      inexact: this.#inexact,
      errors: this.#errors,
      routing: route.routing,
      routingDelta: route.routingDelta,
    });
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
