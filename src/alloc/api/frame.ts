import type { Instant } from '../../base/clock.js';
import { type ErrorCode, ERRORS, SeqError } from '../../base/errors.js';
import { type Grid, gridOf, locate, offsetIn } from '../../model/geometry.js';
import { parseCount, parseFloor, parseUid, type SectionId, type Slot } from '../../model/ids.js';
import { isNewer, type Version } from '../../model/version.js';
import { encodeOpsReply, type OpsFrame, type PlacedError } from '../../rpc/codec/exchange.js';
import { deltaToWire, tableToWire } from '../../rpc/codec/model.js';
import { ColumnRoom } from '../../rpc/codec/protobuf.js';
import type * as common from '../../rpc/gen/seqsvr/v1/common.js';
import { OPS_PER_FRAME_MAX, RANGE_COUNT_MAX } from '../../rpc/limits.js';
import { errorToDetail } from '../../rpc/status.js';
import type { AllocNode } from '../node.js';
import type { Ask, Confirmed, Taken } from '../types.js';
import { FREE_COUNT_MAX } from './limits.js';

const TWO_32 = 2 ** 32;
/** Below every counter: no floor was given. */
const NO_FLOOR = -1;

/** Operations of frames that may wait in this AllocSvr at the same time; more are told to come back. */
export const LATE_OPS_MAX = 100_000;
/** Operations of one frame that go the slow way in one turn, about a ms: the rest of the frame is served in the next one, so that others get their turn. */
export const SLOW_OPS_PER_TURN = 64;
/** What the turned-away are told to wait, in ms: a few commits. */
const FULL_RETRY_AFTER_MS = 50;

/** An operation that must wait: for a raise, or for a section on the move. `count` 0: it asks for the last number handed out. */
export interface WaitingOp {
  readonly place: number;
  readonly ask: Ask;
}

/**
 * Answers the operations of a frame that can be answered at once, in one loop over its columns: no object and no bigint for any of them.
 * What stands in the way of an operation is left to the slow way, which says why.
 */
export class FrameServer {
  readonly #node: AllocNode;
  /** Read by encode() right after serve(); the next frame writes over it. */
  readonly draft = new ReplyDraft();
  /** Up to here serve() has come; the frame's length, when it was served whole. */
  stoppedAt = 0;
  /** Of the set, once it is known. */
  #grid: Grid | undefined;
  #lateCount = 0;
  /** By place in the frame: its section, negative when it has none, and its slot there. Of #find(), for the loop right after it. */
  readonly #sections = new Int32Array(OPS_PER_FRAME_MAX);
  readonly #slots = new Uint32Array(OPS_PER_FRAME_MAX);
  /** Of no meaning: while it is written, the compiler can't leave out the counters that #find() reads. */
  seen = 0;

  constructor(node: AllocNode) {
    this.#node = node;
  }

  /**
   * Answers into the draft what can be answered at once, by the lease at `now`, and returns what must wait. Begins at `from`, and may stop before
   * the end. `confirmed`: of a STRICT frame.
   */
  serve(
    frame: OpsFrame,
    { now, confirmed, from = 0 }: { readonly now: Instant; readonly confirmed?: Confirmed | undefined; readonly from?: number },
  ): readonly WaitingOp[] {
    this.draft.begin();
    const refusal = this.#node.refusalAt(now);
    if (refusal !== undefined) return this.refuse(frame, refusal, from);
    if (this.#grid === undefined && this.#node.registration !== undefined) this.#grid = gridOf(this.#node.registration.geometry);
    const slow = new SlowWay({ node: this.#node, frame, now, confirmed, draft: this.draft, room: LATE_OPS_MAX - this.#lateCount });
    if (this.#grid !== undefined) this.#loop(frame, this.#grid, slow, from);
    else this.#loopSlowly(frame, slow, from);
    this.#lateCount += slow.waiting.length;
    return slow.waiting;
  }

  /** What a frame asks about. An operation without a section fails alone later. Throws UNAVAILABLE while the set is not known. */
  sectionsOf(frame: OpsFrame): ReadonlySet<SectionId> {
    const grid = gridOf(this.#node.geometry);
    const sections = new Set<SectionId>();
    for (let place = 0; place < frame.opCount; place++) {
      const offset = offsetIn(grid, frame.uids.low(place), frame.uids.high(place));
      if (offset >= 0) sections.add(Math.floor(offset / grid.uidsPerSection) as SectionId);
      // Too far from the first uid for numbers, or outside of the set.
      else if (grid.offsetMax === Number.MAX_SAFE_INTEGER) {
        const ask = orError(() => askAt(this.#node, frame, place));
        if (!(ask instanceof SeqError)) sections.add(ask.section);
      }
    }
    return sections;
  }

  /** So many operations wait from here until left(): for a table, or for a confirmation. False: too many wait already. */
  entered(opCount: number): boolean {
    if (this.#lateCount + opCount > LATE_OPS_MAX) return false;
    this.#lateCount += opCount;
    return true;
  }

  /** Operations that wait, of all streams. */
  get lateCount(): number {
    return this.#lateCount;
  }

  /** So many of those that waited, by entered() or by serve(), do not any more. */
  left(opCount: number): void {
    this.#lateCount -= opCount;
  }

  /** Every operation from there on fails for one reason. */
  refuse(frame: OpsFrame, error: SeqError, from = 0): readonly WaitingOp[] {
    this.draft.begin();
    this.stoppedAt = frame.opCount;
    for (let place = from; place < frame.opCount; place++) this.draft.failed(place, error, this.#node.table?.version);
    return NOTHING;
  }

  /**
   * Finds the section and the slot of every operation, and reads its counter, before the loop takes from the first. The processor waits for many of these
   * reads at once; in the loop, which does so much more for each, it would wait for one after the other, and with thousands of sections each comes from far.
   */
  #find({ opCount, uids }: OpsFrame, grid: Grid, from: number): void {
    const { uidsPerSection } = grid;
    const [sections, slots] = [this.#sections, this.#slots];
    let seen = 0;
    for (let place = from; place < opCount; place++) {
      const offset = offsetIn(grid, uids.low(place), uids.high(place));
      const section = Math.floor(offset / uidsPerSection);
      const slot = offset - section * uidsPerSection;
      sections[place] = section;
      slots[place] = slot;
      const counters = section < 0 ? undefined : this.#node.nearAt(section as SectionId);
      if (counters !== undefined) seen ^= counters.peek(slot as Slot);
    }
    this.seen ^= seen;
  }

  #loop(frame: OpsFrame, grid: Grid, slow: SlowWay, from: number): void {
    this.#find(frame, grid, from);
    const { opCount, counts, floors } = frame;
    const { draft } = this;
    const [sections, slots] = [this.#sections, this.#slots];
    let takenCount = 0;
    const { confirmed } = slow;
    let place = from;
    // The next floor, and the operation that it is for: both columns ascend.
    let floorAt = 0;
    let floorPlace = floors === undefined ? opCount : floors.place(0);
    for (; place < opCount && !slow.isTired; place++) {
      while (floorPlace < place) floorPlace = floors?.place(++floorAt) ?? opCount;
      const count = counts === undefined ? 1 : counts.low(place);
      const section = (sections[place] ?? -1) as SectionId;
      const counters = section < 0 ? undefined : this.#node.nearAt(section);
      if (counters === undefined || count > FREE_COUNT_MAX || (confirmed !== undefined && !this.#isConfirmed(confirmed, section))) {
        slow.serve(place);
        continue;
      }
      const { defaultLow, defaultHigh } = counters;
      // Far from exact only where it is far from every counter of a page that the fast way knows.
      const floor =
        floors === undefined || floorPlace !== place
          ? NO_FLOOR
          : (floors.values.high(floorAt) - defaultHigh) * TWO_32 + (floors.values.low(floorAt) - defaultLow);
      const slot = (slots[place] ?? 0) as Slot;
      const last = count === 0 ? counters.current(slot, floor) : counters.take(slot, count, floor);
      if (last < 0) {
        slow.serve(place);
        continue;
      }
      takenCount += count;
      const low = defaultLow + (count === 0 ? last : last - count + 1);
      draft.number(place, low, low < TWO_32 ? defaultHigh : defaultHigh + 1, counters.epoch);
    }
    this.stoppedAt = place;
    if (takenCount > 0) this.#node.tookAtOnce(takenCount);
  }

  /** A STRICT operation takes from the very counters that were confirmed. */
  #isConfirmed(confirmed: Confirmed, section: SectionId): boolean {
    return confirmed.get(section) === this.#node.at(section);
  }

  #loopSlowly({ opCount }: OpsFrame, slow: SlowWay, from: number): void {
    let place = from;
    for (; place < opCount && !slow.isTired; place++) slow.serve(place);
    this.stoppedAt = place;
  }
}

const NOTHING: readonly WaitingOp[] = [];

interface SlowParts {
  readonly node: AllocNode;
  readonly frame: OpsFrame;
  readonly now: Instant;
  readonly confirmed: Confirmed | undefined;
  readonly draft: ReplyDraft;
  /** How many may wait. */
  readonly room: number;
}

/** The operations of one frame that need more than the loop knows; one by one, as unary calls are served. */
class SlowWay {
  readonly #parts: SlowParts;
  /** A section that is not served refuses all its uids for one reason: one error is enough, and errors cost much. */
  #refusals: Map<SectionId, SeqError> | undefined;
  #waiting: WaitingOp[] | undefined;
  /** One for all that it turns away. */
  #tooMany: SeqError | undefined;
  #servedCount = 0;

  constructor(parts: SlowParts) {
    this.#parts = parts;
  }

  get confirmed(): Confirmed | undefined {
    return this.#parts.confirmed;
  }

  /** It has served as many as one turn is good for. */
  get isTired(): boolean {
    return this.#servedCount >= SLOW_OPS_PER_TURN;
  }

  get waiting(): readonly WaitingOp[] {
    return this.#waiting ?? NOTHING;
  }

  serve(place: number): void {
    const { node, draft, frame } = this.#parts;
    this.#servedCount += 1;
    let section: SectionId | undefined;
    try {
      const ask = askAt(node, frame, place);
      section = ask.section;
      const known = this.#refusals?.get(section);
      if (known !== undefined) draft.failed(place, known, node.table?.version);
      else if (!this.#answer(place, ask)) this.#wait({ place, ask });
    } catch (error) {
      if (!SeqError.is(error)) throw error;
      // Only an open section looks at a counter, and may refuse one uid and serve the next.
      if (section !== undefined && node.at(section)?.isOpen !== true) (this.#refusals ??= new Map()).set(section, error);
      draft.failed(place, error, node.table?.version);
    }
  }

  #wait(op: WaitingOp): void {
    this.#waiting ??= [];
    if (this.#waiting.length >= this.#parts.room) throw (this.#tooMany ??= tooManyWait());
    this.#waiting.push(op);
  }

  /** False: it must wait. */
  #answer(place: number, ask: Ask): boolean {
    const { node, now, confirmed, draft } = this.#parts;
    if (ask.count === 0) {
      const current = node.tryCurrent(ask, now, confirmed);
      if (current === undefined) return false;
      if (current.exact) draft.seq(place, current.seq, current.epoch);
      else draft.bound(place, current.seq, current.epoch);
      return true;
    }
    const taken: Taken | undefined = node.tryNext(ask, now, confirmed);
    if (taken === undefined) return false;
    draft.seq(place, taken.first, taken.epoch);
    return true;
  }
}

export function tooManyWait(): SeqError {
  return new SeqError('RESOURCE_EXHAUSTED', `${LATE_OPS_MAX} operations of frames wait already`, { retryAfterMs: FULL_RETRY_AFTER_MS });
}

function orError<Value>(run: () => Value): Value | SeqError {
  try {
    return run();
  } catch (error) {
    if (SeqError.is(error)) return error;
    throw error;
  }
}

/** One operation, checked. Throws INVALID_ARGUMENT, or UNAVAILABLE while the set is not known. */
export function askAt(node: AllocNode, { uids, counts, floors }: OpsFrame, place: number): Ask {
  const uid = parseUid(uids.big(place));
  const count = counts === undefined ? 1 : counts.low(place);
  if (count !== 0) parseCount(count, RANGE_COUNT_MAX);
  // Field by field: a spread makes objects of which each is a shape of its own to V8, and costs ten times as much.
  const { section, slot } = locate(node.geometry, uid);
  return { section, slot, count, floor: floors === undefined ? 0n : parseFloor(floors.bigFor(place)) };
}

const NO_FAILURES = Object.fromEntries(Object.keys(ERRORS).map((code) => [code, 0])) as Record<ErrorCode, number>;

/** A reply that is being written, answer by answer in the order of their places; one is used for all frames. Columns that say nothing are left out. */
export class ReplyDraft {
  readonly #seqs = new ColumnRoom({ width: 8, lengthMax: OPS_PER_FRAME_MAX });
  readonly #places = new ColumnRoom({ width: 4, lengthMax: OPS_PER_FRAME_MAX });
  readonly #epochs = new ColumnRoom({ width: 8, lengthMax: OPS_PER_FRAME_MAX });
  /** Of all replies since the start, by code. */
  readonly failedCounts: Record<ErrorCode, number> = { ...NO_FAILURES };
  #answerCount = 0;
  /** An operation before some answer is not among them. */
  #isPartial = false;
  /** Of all answers until now; 0: no number was given yet. */
  #epoch = 0;
  #isMixed = false;
  #inexact: number[] = [];
  #errors: PlacedError[] = [];
  /** Why answers failed. What fails next mostly does for the same reason, and the same words travel once. */
  readonly #reasons = new Map<string, PlacedError['error']>();
  #lastError: SeqError | undefined;
  #lastDetail: PlacedError['error'] | undefined;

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

  /** The number, or the first of several, in halves of 32 bits. */
  number(place: number, low: number, high: number, epoch: number): void {
    const at = this.#next(place);
    if (epoch !== this.#epoch && !this.#isMixed) this.#meetEpoch(at, epoch);
    if (this.#isMixed) this.#putEpoch(at, epoch);
    this.#seqs.put(at, low, high);
  }

  /** As number(). */
  seq(place: number, seq: bigint, epoch: number): void {
    this.number(place, Number(seq & 0xffff_ffffn), Number(seq >> 32n), epoch);
  }

  /** What was handed out before is at most `seq`. */
  bound(place: number, seq: bigint, epoch: number): void {
    this.seq(place, seq, epoch);
    this.#inexact.push(place);
  }

  failed(place: number, error: SeqError, version: Version | undefined): void {
    const at = this.#next(place);
    this.failedCounts[error.code] += 1;
    if (this.#isMixed) this.#putEpoch(at, 0);
    this.#seqs.put(at, 0, 0);
    if (error !== this.#lastError) {
      this.#lastError = error;
      this.#lastDetail = this.#detailOf(error, version);
    }
    if (this.#lastDetail !== undefined) this.#errors.push({ place, error: this.#lastDetail });
  }

  /** `opCount`: of the frame. */
  encode({ id, opCount, route = NO_ROUTE }: { readonly id: number; readonly opCount: number; readonly route?: RouteReply | undefined }): Buffer {
    if (this.#answerCount < opCount && !this.#isPartial) this.#leaveOut(this.#answerCount);
    return encodeOpsReply({
      id,
      opCount: this.#answerCount,
      places: this.#isPartial ? this.#places : undefined,
      epoch: this.#isMixed ? 0 : this.#epoch,
      epochs: this.#isMixed ? this.#epochs : undefined,
      seqs: this.#seqs,
      inexact: this.#inexact,
      errors: this.#errors,
      routing: route.routing,
      routingDelta: route.routingDelta,
    });
  }

  /** Two errors with one sentence say the same: it names the value, the rule and the section. */
  #detailOf(error: SeqError, version: Version | undefined): PlacedError['error'] {
    const known = this.#reasons.get(error.message);
    if (known?.code === error.code && known.definite === error.definite) return known;
    const detail = errorToDetail(error, version);
    this.#reasons.set(error.message, detail);
    return detail;
  }

  #next(place: number): number {
    const at = this.#answerCount++;
    if (place !== at && !this.#isPartial) this.#leaveOut(at);
    if (this.#isPartial) this.#places.put(at, place);
    return at;
  }

  /** The first answers had the places 0, 1, 2 and so on. */
  #leaveOut(answerCount: number): void {
    this.#isPartial = true;
    for (let at = 0; at < answerCount; at++) this.#places.put(at, at);
  }

  /** Answers without a number have no epoch, so the first one with a number speaks for those before it, too. */
  #meetEpoch(at: number, epoch: number): void {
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

/** What a reply says of the route. */
export interface RouteReply {
  readonly routing: common.RoutingTable | undefined;
  readonly routingDelta: common.RoutingDelta | undefined;
}

/** The caller's table is as new. */
export const NO_ROUTE: RouteReply = { routing: undefined, routingDelta: undefined };

/** The newest table, but only for a caller whose own is older; what changed since, when that is known and shorter. */
export function routeFor(node: Pick<AllocNode, 'table' | 'deltaFrom' | 'routesTold'>, known: Version): RouteReply | undefined {
  const { table, routesTold } = node;
  if (table === undefined || !isNewer(table.version, known)) return undefined;
  const delta = node.deltaFrom(known);
  if (delta === undefined) {
    routesTold.wholeCount += 1;
    return { routing: tableToWire(table), routingDelta: undefined };
  }
  routesTold.deltaCount += 1;
  return { routing: undefined, routingDelta: deltaToWire(delta) };
}
