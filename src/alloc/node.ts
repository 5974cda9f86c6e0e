import { type Clock, type Instant } from '../base/clock.js';
import { SeqError } from '../base/errors.js';
import { EventThrottle } from '../base/observer.js';
import type { UnderWay } from '../base/under-way.js';
import type { Geometry } from '../model/geometry.js';
import { type AllocId, type Incarnation, type SectionId, type Seq, toSeq } from '../model/ids.js';
import { keysNotServedError, locateKey } from '../model/keys.js';
import type { RoutingTable } from '../model/routing.js';
import { isNewer, type Version } from '../model/version.js';
import type { Assignment, Registration } from '../store/client/client.js';
import { AdvanceLimiter, type AdvanceLimits, DEFAULT_ADVANCE_LIMITS, FREE_COUNT_MAX } from './api/limits.js';
import type { OwnedSections } from './counters/owned-sections.js';
import { SectionAllocator } from './counters/section-allocator.js';
import { residentUidCountOf, type SectionStats, sectionStatsOf } from './counters/section-stats.js';
import { INSTALL_LIMIT_MS } from './handoff/receiver.js';
import type { HandoffSender } from './handoff/sender.js';
import type { ServingGuard } from './lease/serving-guard.js';
import { Ownership, type OwnershipOptions } from './ownership.js';
import type { StabilityStats, StabilityTracker } from './readers/stability.js';
import type { RoutingState } from './routing-state.js';
import type {
  Allocation,
  AllocationRequest,
  Confirmed,
  CounterLocation,
  Current,
  ReservationRef,
  Reserved,
  RoutingUpdatesSent,
  Settled,
  Stability,
  WaitContext,
} from './types.js';

/** Maximum number of waiting calls over all sections. */
const WAITERS_MAX = 20_000;
/** Retry hint while this node is starting. */
const STARTING_RETRY_AFTER_MS = 200;
/** The default retry hint: about one renewal. */
const RETRY_AFTER_MS = 100;
/** Retry hint when the section is moving: about one commit. */
const MOVING_RETRY_AFTER_MS = 20;
/** The longest that a call waits for a moving section. It slightly exceeds the wait for the section's counters. */
const MOVE_WAIT_MAX_MS = INSTALL_LIMIT_MS + 200;

type CurrentRequest = Omit<AllocationRequest, 'count'>;
type AdvanceRequest = CounterLocation & { readonly to: bigint };
type ReserveRequest = CurrentRequest & ReservationRef;

/** An operation on a counter that could not be answered immediately. */
interface BlockedOperation<Answer> {
  readonly section: SectionId;
  /** Checks the lease, the epoch and the seal, and answers. Returns `undefined` to keep waiting; throws to reject. */
  readonly attempt: () => Answer | undefined;
  /** Waits until the window may be large enough. Absent if the operation needs no window. */
  readonly waitForRaise?: (allocator: SectionAllocator) => Promise<void>;
}

/**
 * One incarnation of an AllocSvr. It hands out numbers from the sections that it owns while it holds a valid lease.
 *
 * A call is always rejected before a number is taken, so every error is definite: UNAVAILABLE (no lease, no owner, a
 * moving section, a floor above the counter), NOT_OWNER with a redirect, OUT_OF_RANGE, RESOURCE_EXHAUSTED, and TIMEOUT
 * if maxSeq was not raised in time.
 */
export class AllocNode {
  readonly id: AllocId;
  readonly incarnation: Incarnation;
  readonly guard: ServingGuard;
  /** Serve from these only in the turn in which `guard` allowed it. */
  readonly sections: OwnedSections;
  readonly routing: RoutingState;
  readonly sender: HandoffSender;
  readonly stability: StabilityTracker;
  /** Called after each settle, which may have raised the counter's stable number. */
  onSettled: (counter: CounterLocation) => void = () => undefined;
  /** Numbers handed out since the process started. FrameServer adds those of the fast path. */
  handedOutCount = 0;
  readonly #clock: Clock;
  readonly #observe: OwnershipOptions['observe'];
  readonly #ownership: Ownership;
  readonly #advanceLimiter: AdvanceLimiter;
  /** These throttles span all sections, because a caller can trigger either event with every call. */
  readonly #emptyWindows: EventThrottle;
  readonly #floorAlarms: EventThrottle;
  #waiterCount = 0;

  constructor(options: OwnershipOptions & { readonly limits?: AdvanceLimits }) {
    this.id = options.id;
    this.#clock = options.clock;
    this.#observe = options.observe;
    this.#emptyWindows = new EventThrottle(options);
    this.#floorAlarms = new EventThrottle(options);
    this.#ownership = new Ownership(options);
    this.incarnation = this.#ownership.incarnation;
    this.guard = this.#ownership.guard;
    this.sections = this.#ownership.sections;
    this.routing = this.#ownership.routing;
    this.stability = this.#ownership.stability;
    this.sender = this.#ownership.handoffs.sender;
    this.#advanceLimiter = new AdvanceLimiter(options.clock, options.limits ?? DEFAULT_ADVANCE_LIMITS);
  }

  /** Registers with the store and resolves with the first lease. See Ownership.start() for the errors. */
  start(options: { readonly address: string }): Promise<void> {
    return this.#ownership.start(options);
  }

  /** Hands off or releases all sections. Resolves when that is complete, or after `withinMs`. */
  drain(options: { readonly withinMs: number }): Promise<void> {
    return this.#ownership.drain(options);
  }

  /** Stops immediately without releasing any section. */
  stop(): void {
    this.#ownership.stop();
  }

  /** Adopts a table and its windows unless they are stale. Throws PROTOCOL if they are inconsistent. */
  adopt(assignment: Assignment): void {
    this.#ownership.adopt(assignment);
  }

  /** Hands out numbers. Returns a promise only if the call must wait for a raise or for a moving section. */
  next(request: AllocationRequest, context: WaitContext, confirmed?: Confirmed): Allocation | Promise<Allocation> {
    return (
      this.tryNext(request, this.#clock.now(), confirmed) ??
      this.#waitAndRetry(context, {
        section: request.section,
        attempt: () => this.tryNext(request, this.#clock.now(), confirmed),
        waitForRaise: (allocator) => this.#waitForWindow(allocator, request, context),
      })
    );
  }

  /** Hands out numbers, or returns `undefined` if the call must wait. Read `now` AFTER the request has arrived. */
  tryNext({ section, slot, count, floor }: AllocationRequest, now: Instant, confirmed?: Confirmed): Allocation | undefined {
    const allocator = this.#allocatorFor(section, now, confirmed);
    if (allocator === undefined) return undefined;
    const first = this.#take(allocator, { slot, count, floor });
    if (first === undefined) return undefined;
    this.stability.stamp(section, slot);
    return { first, last: toSeq(first + BigInt(count - 1)), epoch: allocator.epoch };
  }

  /** Returns the last number handed out for a uid. Returns a promise only if the section is moving. */
  current(request: CurrentRequest, context: WaitContext, confirmed?: Confirmed): Current | Promise<Current> {
    const attempt = (): Current | undefined => this.tryCurrent(request, this.#clock.now(), confirmed);
    return attempt() ?? this.#waitAndRetry(context, { section: request.section, attempt });
  }

  /** Returns the last number, or `undefined` if the section is moving. Read `now` AFTER the request has arrived. */
  tryCurrent({ section, slot, floor }: CurrentRequest, now: Instant, confirmed?: Confirmed): Current | undefined {
    const allocator = this.#allocatorFor(section, now, confirmed);
    if (allocator === undefined) return undefined;
    const { seq, exact } = allocator.current(slot);
    this.#checkFloor({ allocator, floor, current: seq });
    // The last number of a key slot may belong to another key.
    return { seq, exact: exact && !allocator.isKeySection, epoch: allocator.epoch };
  }

  /**
   * Advances a uid's counter to `to`, never backwards, and returns its value. The next number is above it. Fails like
   * next(), and with INVALID_ARGUMENT if the step is too large.
   */
  advance({ section, slot, to }: AdvanceRequest, context: WaitContext, confirmed?: Confirmed): Current | Promise<Current> {
    const attempt = (): Current | undefined => {
      const allocator = this.#allocatorFor(section, this.#clock.now(), confirmed);
      if (allocator === undefined) return undefined;
      const seq = this.#advanceLimiter.advance(allocator, slot, to);
      if (seq === undefined) return undefined;
      // An import may still be storing records under the numbers that it skipped.
      this.stability.stamp(section, slot);
      return { seq, exact: true, epoch: allocator.epoch };
    };
    const waitForRaise = (allocator: SectionAllocator): Promise<void> => allocator.waitForAdvance({ slot, to, deadlineMs: context.deadlineMs });
    return attempt() ?? this.#waitAndRetry(context, { section, attempt, waitForRaise });
  }

  /** Hands out one number and holds the stable number below it. A repeated id gets the same number. Waits like next(). */
  reserve(request: ReserveRequest, context: WaitContext, confirmed?: Confirmed): Reserved | Promise<Reserved> {
    const attempt = (): Reserved | undefined => this.tryReserve(request, this.#clock.now(), confirmed);
    const waitForRaise = (allocator: SectionAllocator): Promise<void> => this.#waitForWindow(allocator, { slot: request.slot, count: 1 }, context);
    return attempt() ?? this.#waitAndRetry(context, { section: request.section, attempt, waitForRaise });
  }

  /** Returns `undefined` if the call must wait. Read `now` AFTER the request has arrived. */
  tryReserve(request: ReserveRequest, now: Instant, confirmed?: Confirmed): Reserved | undefined {
    const allocator = this.#allocatorFor(request.section, now, confirmed);
    const { slot, floor } = request;
    return allocator && this.stability.reserve(allocator, request, now, () => this.#take(allocator, { slot, count: 1, floor }));
  }

  /** Ends a reservation and says whether it was in time. Returns a promise only if the section is moving. */
  settle(request: ReservationRef, context: WaitContext, confirmed?: Confirmed): Settled | Promise<Settled> {
    const attempt = (): Settled | undefined => this.trySettle(request, this.#clock.now(), confirmed);
    return attempt() ?? this.#waitAndRetry(context, { section: request.section, attempt });
  }

  /** Returns `undefined` if the section is moving. Read `now` AFTER the request has arrived. */
  trySettle(request: ReservationRef, now: Instant, confirmed?: Confirmed): Settled | undefined {
    const allocator = this.#allocatorFor(request.section, now, confirmed);
    if (allocator === undefined) return undefined;
    const settled = this.stability.settle(allocator, request, now);
    this.onSettled(request);
    return settled;
  }

  /** Returns how far readers of a counter may go. Returns a promise only if the section is moving. */
  stable(counter: CounterLocation, context: WaitContext, confirmed?: Confirmed): Stability | Promise<Stability> {
    const attempt = (): Stability | undefined => this.tryStable(counter, this.#clock.now(), confirmed);
    return attempt() ?? this.#waitAndRetry(context, { section: counter.section, attempt });
  }

  /** Returns `undefined` if the section is moving. Read `now` AFTER the request has arrived. */
  tryStable({ section, slot }: CounterLocation, now: Instant, confirmed?: Confirmed): Stability | undefined {
    const allocator = this.#allocatorFor(section, now, confirmed);
    return allocator && this.stability.stabilityOf(allocator, slot, now);
  }

  /**
   * Finds the counter of a key. Throws INVALID_ARGUMENT for a bad key or if the set serves no keys, but UNAVAILABLE if
   * key slots may be about to arrive with `known`, the version of the caller's table.
   */
  locateKey(key: Uint8Array, known: Version): CounterLocation {
    const { table } = this.routing;
    if (table === undefined || (table.keySlots === undefined && isNewer(known, table.version)))
      throw starting('this AllocSvr has no routing table with key slots yet');
    return locateKey(table, key);
  }

  /**
   * Confirms the sections of a STRICT call in a round that starts after this call (allocation rule 29). Pass the result
   * to the operation. Rejects like OwnershipConfirmer.confirm(); an error of a single section is part of the result.
   */
  confirm(sections: ReadonlySet<SectionId>, context: WaitContext): Promise<Confirmed> {
    return this.#asWaiter(context, async (moveDeadlineMs) => {
      const found = new Map<SectionId, SectionAllocator | SeqError>();
      for (const section of sections) found.set(section, await this.#allocatorAfterMove(section, moveDeadlineMs));
      const claims = [...found.values()].filter((claim) => claim instanceof SectionAllocator);
      const owned = claims.length === 0 ? new Set<object>() : await this.#ownership.confirmer.confirm(claims, context);
      for (const claim of claims) {
        if (!owned.has(claim)) found.set(claim.section, unavailable(`section ${claim.section} is not ours any more`, MOVING_RETRY_AFTER_MS));
      }
      return found;
    });
  }

  /** `undefined` until the store has answered. */
  get registration(): Registration | undefined {
    return this.#ownership.registration;
  }

  /** The newest routing table, or `undefined` before the first. */
  get table(): RoutingTable | undefined {
    return this.routing.table;
  }

  get routingUpdatesSent(): RoutingUpdatesSent {
    return this.routing.updatesSent;
  }

  /** The geometry of the set. Throws UNAVAILABLE until the node is registered. */
  get geometry(): Geometry {
    const { registration } = this.#ownership;
    if (registration === undefined) throw starting('this AllocSvr has not reached its StoreSvrs yet');
    return registration.geometry;
  }

  isServingAt(now: Instant): boolean {
    return this.guard.isServingAt(now);
  }

  leaseLeftMsAt(now: Instant): number {
    return this.#ownership.lease.leftMsAt(now);
  }

  get sectionCount(): number {
    return this.sections.count;
  }

  /** The opened allocators, including sealed ones. For inspection only: never serve from them. */
  get opened(): Iterable<SectionAllocator> {
    return this.sections.values();
  }

  get residentUidCount(): number {
    return residentUidCountOf(this.opened);
  }

  sectionStats(): Promise<SectionStats> {
    return sectionStatsOf(this.opened);
  }

  get stabilityStats(): StabilityStats {
    return this.stability.statsAt(this.#clock.now());
  }

  get underWay(): UnderWay {
    return { waiters: this.#waiterCount, ...this.#ownership.underWay };
  }

  /** Number of calls that the AdvanceLimiter rejected. */
  get burnRefusedCount(): number {
    return this.#advanceLimiter.refusedCount;
  }

  /** Returns the first of `count` numbers, or `undefined` if the window is too small. */
  #take(allocator: SectionAllocator, { slot, count, floor }: Omit<AllocationRequest, 'section'>): Seq | undefined {
    if (floor > 0n) this.#checkFloor({ allocator, floor, current: allocator.current(slot).seq });
    const first = count > FREE_COUNT_MAX ? this.#advanceLimiter.take(allocator, slot, count) : allocator.take(slot, count);
    if (first !== undefined) this.handedOutCount += count;
    return first;
  }

  #waitForWindow(allocator: SectionAllocator, { slot, count }: Pick<AllocationRequest, 'slot' | 'count'>, context: WaitContext): Promise<void> {
    const { section, epoch } = allocator;
    this.#emptyWindows.emit((leftOutCount) => this.#observe({ type: 'windowEmpty', section, epoch, leftOutCount }));
    return allocator.waitForWindow({ slot, count, deadlineMs: context.deadlineMs });
  }

  /** The one loop in which operations wait. Call it synchronously after an attempt has returned `undefined`. */
  #waitAndRetry<Answer>(context: WaitContext, { section, attempt, waitForRaise }: BlockedOperation<Answer>): Promise<Answer> {
    return this.#asWaiter(context, async (moveDeadlineMs) => {
      for (;;) {
        const allocator = this.sections.at(section);
        if (allocator?.isOpen && waitForRaise !== undefined) await waitForRaise(allocator);
        else await this.#waitWhileMoving(section, moveDeadlineMs);
        if (context.isCancelled()) throw cancelled();
        const answer = attempt();
        if (answer !== undefined) return answer;
      }
    });
  }

  /** Runs `wait` as one of at most WAITERS_MAX waiting calls, and passes it the deadline for moving sections. */
  async #asWaiter<Answer>(context: WaitContext, wait: (moveDeadlineMs: number) => Promise<Answer>): Promise<Answer> {
    if (this.#waiterCount >= WAITERS_MAX) {
      throw new SeqError('RESOURCE_EXHAUSTED', `${WAITERS_MAX} calls are already waiting`, { retryAfterMs: RETRY_AFTER_MS });
    }
    this.#waiterCount += 1;
    try {
      return await wait(Math.min(this.#clock.nowMs() + MOVE_WAIT_MAX_MS, context.deadlineMs));
    } finally {
      this.#waiterCount -= 1;
    }
  }

  /** Waits while the section moves to or from this node. Throws UNAVAILABLE at the deadline. */
  async #waitWhileMoving(section: SectionId, deadlineMs: number): Promise<void> {
    while (this.#ownership.isMoving(section)) {
      const leftMs = deadlineMs - this.#clock.nowMs();
      if (leftMs <= 0) throw moving(section);
      await this.#ownership.waitForMove(section, leftMs);
    }
  }

  /** Returns the section's open allocator once any move is over, or the reason why there is none. */
  async #allocatorAfterMove(section: SectionId, deadlineMs: number): Promise<SectionAllocator | SeqError> {
    try {
      await this.#waitWhileMoving(section, deadlineMs);
      return this.#allocatorFor(section, this.#clock.now()) ?? moving(section);
    } catch (error) {
      return refusalOf(error);
    }
  }

  /**
   * Returns the section's open allocator, or `undefined` while the section is moving. Throws if this node may not serve
   * the section at `now`.
   */
  #allocatorFor(section: SectionId, now: Instant, confirmed?: Confirmed): SectionAllocator | undefined {
    const refusal = this.guard.refusalAt(now);
    if (refusal !== undefined) throw refusal;
    const allocator = this.sections.get(section);
    // The set may have retired its key slots while the call was waiting.
    if (allocator?.isKeySection && this.table?.keySlots?.isRetired) throw keysNotServedError(this.table);
    if (confirmed !== undefined) return confirmedAllocator(confirmed, section, allocator);
    if (allocator?.isOpen) return allocator;
    if (this.#ownership.isMoving(section)) return undefined;
    throw this.#notOwner(section);
  }

  #notOwner(section: SectionId): SeqError {
    const { alloc } = this.routing.ownerOf(section);
    // Our own name without a window denotes a previous incarnation whose epoch is not retired yet.
    if (alloc === undefined || alloc.id === this.id) return unavailable(`section ${section} currently has no owner`, RETRY_AFTER_MS);
    const redirect = { id: alloc.id, address: alloc.address };
    return new SeqError('NOT_OWNER', `section ${section} belongs to '${alloc.id}' at ${alloc.address}`, { redirect });
  }

  /**
   * Rejects a call whose floor is above the counter. The section stays in service, because the caller may be wrong
   * (allocation rule 25).
   */
  #checkFloor({ allocator, floor, current }: { readonly allocator: SectionAllocator; readonly floor: bigint; readonly current: Seq }): void {
    if (floor <= current) return;
    const { section, epoch } = allocator;
    this.#floorAlarms.emit((leftOutCount) => this.#observe({ type: 'floorAboveCurrent', section, epoch, floor, current, leftOutCount }));
    this.#ownership.fence.suspect(allocator);
    throw unavailable(
      `the caller has seen ${floor}, but section ${section} stands at ${current} for this ${allocator.isKeySection ? 'key' : 'uid'}`,
      RETRY_AFTER_MS,
    );
  }
}

/** A STRICT call may use only the allocator that was confirmed, and only while it is open (allocation rule 30). */
function confirmedAllocator(confirmed: Confirmed, section: SectionId, allocator: SectionAllocator | undefined): SectionAllocator {
  const claim = confirmed.get(section);
  // The key slots may have arrived after the call named its sections.
  if (claim === undefined) throw unavailable(`section ${section} is newer than the confirmation`, MOVING_RETRY_AFTER_MS);
  if (claim instanceof SeqError) throw claim;
  if (claim === allocator && allocator.isOpen) return allocator;
  throw unavailable(`section ${section} moved after its ownership was confirmed`, MOVING_RETRY_AFTER_MS);
}

/** Returns a caught SeqError as a value. Any other error is a bug and is rethrown. */
export function refusalOf(error: unknown): SeqError {
  if (SeqError.is(error)) return error;
  throw error;
}

export function cancelled(): SeqError {
  return new SeqError('ABORTED', 'the caller cancelled while the call was waiting', { definite: true });
}

/** The error for a call that arrives before this node is ready. */
export function starting(message: string): SeqError {
  return unavailable(message, STARTING_RETRY_AFTER_MS);
}

function moving(section: SectionId): SeqError {
  return unavailable(`section ${section} is moving to a new owner`, MOVING_RETRY_AFTER_MS);
}

function unavailable(message: string, retryAfterMs: number): SeqError {
  return new SeqError('UNAVAILABLE', message, { definite: true, retryAfterMs });
}
