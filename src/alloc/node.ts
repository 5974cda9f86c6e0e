import { type Clock, type Instant } from '../base/clock.ts';
import { refusalOf, SeqError } from '../base/errors.ts';
import { EventThrottle } from '../base/observer.ts';
import { TokenBucket } from '../base/token-bucket.ts';
import { inSlices } from '../base/slices.ts';
import type { UnderWay } from '../base/under-way.ts';
import { type Geometry, locate } from '../model/geometry.ts';
import { type AllocId, type Incarnation, parseUid, type SectionId } from '../model/ids.ts';
import { keysNotServedError, locateKey, publicNameOf } from '../model/keys.ts';
import { costOf, type OperationOf, type OperationType, type Result, type Results } from '../model/operation.ts';
import type { RoutingTable } from '../model/routing.ts';
import { isNewer, type Version } from '../model/version.ts';
import type { Locator } from '../service/codec.ts';
import type { Assignment, Registration } from '../store/client/client.ts';
import type { AdvanceLimits } from './api/limits.ts';
import type { OwnedSections } from './counters/owned-sections.ts';
import { SectionAllocator } from './counters/section-allocator.ts';
import { type SectionStats, sectionStatsOf } from './counters/section-stats.ts';
import { Executor, type LargeAdvance } from './executor.ts';
import { INSTALL_LIMIT_MS } from './handoff/receiver.ts';
import type { HandoffSender } from './handoff/sender.ts';
import type { ServingGuard } from './lease/serving-guard.ts';
import { Ownership, type OwnershipOptions } from './ownership.ts';
import type { EndedReservation } from './readers/delay-log.ts';
import type { HoldExplanation, StabilityStats, StabilityTracker } from './readers/stability.ts';
import type { RoutingState } from './routing-state.ts';
import type {
  CallOrigin,
  Confirmed,
  CounterLocation,
  LocatedOperation,
  RoutingUpdatesSent,
  WaitContext,
} from './types.ts';
import { describeCaller } from '../base/caller.ts';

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
/** The audit lines for large advances that stay below the highest counter of their section. */
const LOWER_ADVANCE_LINES = { perSecond: 10, burst: 1_000 };

/**
 * One incarnation of an AllocSvr. It hands out numbers from the sections that it owns while it holds a valid lease.
 *
 * A call is always rejected before a number is taken, so every error is definite: UNAVAILABLE (no lease, no owner, a
 * moving section, a floor above the counter), NOT_OWNER with a redirect, OUT_OF_RANGE, RESOURCE_EXHAUSTED, and TIMEOUT
 * if maxSeq was not raised in time.
 */
export class AllocNode implements Locator<CounterLocation> {
  readonly id: AllocId;
  readonly incarnation: Incarnation;
  readonly guard: ServingGuard;
  /** Serve from these only in the turn in which `guard` allowed it. */
  readonly sections: OwnedSections;
  readonly routing: RoutingState;
  readonly sender: HandoffSender;
  readonly stability: StabilityTracker;
  readonly executor: Executor;
  readonly #clock: Clock;
  readonly #observe: OwnershipOptions['observe'];
  readonly #ownership: Ownership;
  /** These throttles span all sections, because a caller can trigger each event with every call. */
  readonly #emptyWindows: EventThrottle;
  readonly #floorAlarms: EventThrottle;
  readonly #expiries: EventThrottle;
  readonly #lateSettles: EventThrottle;
  #waiterCount = 0;

  constructor(options: OwnershipOptions & { readonly limits?: AdvanceLimits }) {
    this.id = options.id;
    this.#clock = options.clock;
    this.#observe = options.observe;
    this.#emptyWindows = new EventThrottle(options);
    this.#floorAlarms = new EventThrottle(options);
    this.#expiries = new EventThrottle(options);
    this.#lateSettles = new EventThrottle(options);
    this.#ownership = new Ownership(options, () => this.executor.handedOutCount + this.executor.executedCount);
    this.incarnation = this.#ownership.incarnation;
    this.guard = this.#ownership.guard;
    this.sections = this.#ownership.sections;
    this.routing = this.#ownership.routing;
    this.stability = this.#ownership.stability;
    this.stability.onOverdue = (counter, overdue) => this.#reportOverdue(counter, overdue);
    this.sender = this.#ownership.handoffs.sender;
    this.executor = new Executor({
      clock: options.clock,
      stability: this.stability,
      limits: options.limits,
      onLargeAdvance: advanceAuditor(options, () => this.table),
      onFloorAbove: ({ allocator, floor, current }) => {
        const { section, epoch } = allocator;
        this.#floorAlarms.emit((leftOutCount) =>
          this.#observe({ type: 'floorAboveCurrent', section, epoch, floor, current, leftOutCount }),
        );
        this.#ownership.fence.suspect(allocator);
      },
    });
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

  /** Serves an operation. Returns a promise only if it must wait for a raise or for a moving section. */
  serve<Type extends OperationType>(
    operation: OperationOf<Type, CounterLocation>,
    context: WaitContext,
    confirmed?: Confirmed,
  ): Results[Type] | Promise<Results[Type]> {
    return (
      this.tryServe(operation, this.#clock.now(), confirmed, context) ??
      (this.#waitAndRetry(operation, context, confirmed) as Promise<Results[Type]>)
    );
  }

  /** Serves an operation, or returns `undefined` if it must wait. Read `now` AFTER the request has arrived. */
  tryServe<Type extends OperationType>(
    operation: OperationOf<Type, CounterLocation>,
    now: Instant,
    confirmed?: Confirmed,
    from?: CallOrigin,
  ): Results[Type] | undefined {
    const allocator = this.#allocatorFor(operation.counter.section, now, confirmed);
    return allocator && (this.executor.execute(allocator, operation, now, from) as Results[Type] | undefined);
  }

  /** Says what holds a counter back. Throws like tryServe(), and UNAVAILABLE while the section is moving. */
  explain({ section, slot }: CounterLocation, now: Instant): HoldExplanation {
    const allocator = this.#allocatorFor(section, now);
    if (allocator === undefined) throw moving(section);
    return this.stability.explain(allocator, slot, now);
  }

  locate(name: bigint | Buffer, known: Version): CounterLocation {
    if (typeof name === 'bigint') return locate(this.geometry, parseUid(name));
    const { table } = this.routing;
    // Key slots may be about to arrive with the caller's table.
    if (table === undefined || (table.keySlots === undefined && isNewer(known, table.version)))
      throw starting('this AllocSvr has no routing table with key slots yet');
    const { section, slot } = locateKey(table, name);
    return { section, slot, key: name.toString('latin1') };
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
        if (!owned.has(claim))
          found.set(claim.section, unavailable(`section ${claim.section} is not ours any more`, MOVING_RETRY_AFTER_MS));
      }
      return found;
    });
  }

  /** Resolves with whether the table now has every change that was committed before this call. */
  catchUp(): Promise<boolean> {
    return this.#ownership.lease.catchUp();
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

  /** Whether the stores have not answered for a whole lease. A lease suspended by a clock jump has not expired. */
  get hasLeaseExpired(): boolean {
    return this.#ownership.lease.hasExpiredAt(this.#clock.now());
  }

  /** Whether callers should prefer this node. After a restart, the table may still name it for its predecessor. */
  get isActive(): boolean {
    return this.sectionCount > 0 && !this.hasLeaseExpired && this.routing.activeAllocs.includes(this.id);
  }

  /** The name of an AllocSvr that owns sections, and to which this one cannot connect. */
  get unreachedOwner(): string | undefined {
    const { allocs = [], runs = [] } = this.table ?? {};
    const isOwner = (at: number): boolean => runs.some(({ alloc }) => alloc === at);
    return allocs.find(({ address }, at) => this.#ownership.prober?.isFailing(address) && isOwner(at))?.id;
  }

  get sectionCount(): number {
    return this.sections.count;
  }

  /** The opened allocators, including sealed ones. For inspection only: never serve from them. */
  get opened(): Iterable<SectionAllocator> {
    return this.sections.values();
  }

  /** Lists up to `countMax` sections. */
  sectionStats(countMax = 0): Promise<SectionStats> {
    return new Promise((resolve) => inSlices(sectionStatsOf(this.opened, countMax), this.#clock, resolve));
  }

  get stabilityStats(): StabilityStats {
    return this.stability.statsAt(this.#clock.now());
  }

  get waiterCount(): number {
    return this.#waiterCount;
  }

  /** Visits every section. */
  get underWay(): UnderWay {
    return { waiters: this.#waiterCount, ...this.#ownership.underWay };
  }

  /** Numbers handed out since the process started. */
  get handedOutCount(): number {
    return this.executor.handedOutCount;
  }

  /** Number of calls that the AdvanceLimiter rejected. */
  get burnRefusedCount(): number {
    return this.executor.advanceLimiter.refusedCount;
  }

  #reportOverdue(counter: CounterLocation, { reservation, settledAfterMs: tookMs }: EndedReservation): void {
    const { seq, caller } = reservation;
    (tookMs === undefined ? this.#expiries : this.#lateSettles).emit((leftOutCount) => {
      const fields = {
        ...(this.table && publicNameOf(this.table, counter)),
        seq,
        caller: caller && describeCaller(caller),
        leftOutCount,
      };
      if (tookMs === undefined) this.#observe({ type: 'reservationExpired', ...fields });
      else this.#observe({ type: 'reservationLate', ...fields, tookMs });
    });
  }

  /** The one loop in which operations wait. Call it synchronously after tryServe() has returned `undefined`. */
  #waitAndRetry(operation: LocatedOperation, context: WaitContext, confirmed: Confirmed | undefined): Promise<Result> {
    const { section } = operation.counter;
    return this.#asWaiter(context, async (moveDeadlineMs) => {
      for (;;) {
        const allocator = this.sections.at(section);
        if (allocator?.isOpen) await this.#waitForRaise(allocator, operation, context);
        else await this.#waitWhileMoving(section, moveDeadlineMs);
        if (context.isCancelled()) throw cancelled();
        const result = this.tryServe(operation, this.#clock.now(), confirmed, context);
        if (result !== undefined) return result;
      }
    });
  }

  /** Waits until the window may be large enough. An open section delays an operation for no other reason. */
  #waitForRaise(allocator: SectionAllocator, operation: LocatedOperation, { deadlineMs }: WaitContext): Promise<void> {
    const { section, epoch } = allocator;
    const { slot } = operation.counter;
    if (operation.type === 'advance') return allocator.waitForAdvance({ slot, to: operation.to, deadlineMs });
    this.#emptyWindows.emit((leftOutCount) => this.#observe({ type: 'windowEmpty', section, epoch, leftOutCount }));
    return allocator.waitForWindow({ slot, count: costOf(operation).numberCount, deadlineMs });
  }

  /** Runs `wait` as one of at most WAITERS_MAX waiting calls, and passes it the deadline for moving sections. */
  async #asWaiter<Answer>(context: WaitContext, wait: (moveDeadlineMs: number) => Promise<Answer>): Promise<Answer> {
    if (this.#waiterCount >= WAITERS_MAX) {
      throw new SeqError('RESOURCE_EXHAUSTED', `${WAITERS_MAX} calls are already waiting`, {
        retryAfterMs: RETRY_AFTER_MS,
      });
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
    if (alloc === undefined || alloc.id === this.id)
      return unavailable(`section ${section} currently has no owner`, RETRY_AFTER_MS);
    const redirect = { id: alloc.id, address: alloc.address };
    return new SeqError('NOT_OWNER', `section ${section} belongs to '${alloc.id}' at ${alloc.address}`, { redirect });
  }
}

/**
 * Reports large advances. An import makes millions below the highest counter, which lift no other, so those are
 * limited.
 */
function advanceAuditor(
  { clock, observe }: Pick<OwnershipOptions, 'clock' | 'observe'>,
  tableOf: () => RoutingTable | undefined,
): (advance: LargeAdvance) => void {
  const lines = new TokenBucket(LOWER_ADVANCE_LINES, clock.nowMs());
  let leftOutCount = 0;
  return ({ isHighest, counter, ...advance }) => {
    if (!isHighest && lines.waitMs(clock.nowMs()) > 0) {
      leftOutCount += 1;
      return;
    }
    if (!isHighest) lines.take(1);
    const table = tableOf();
    observe({ type: 'largeAdvance', ...(table && publicNameOf(table, counter)), ...advance, leftOutCount });
    leftOutCount = 0;
  };
}

/** A STRICT call may use only the allocator that was confirmed, and only while it is open (allocation rule 30). */
function confirmedAllocator(
  confirmed: Confirmed,
  section: SectionId,
  allocator: SectionAllocator | undefined,
): SectionAllocator {
  const claim = confirmed.get(section);
  // The key slots may have arrived after the call named its sections.
  if (claim === undefined)
    throw unavailable(`section ${section} is newer than the confirmation`, MOVING_RETRY_AFTER_MS);
  if (claim instanceof SeqError) throw claim;
  if (claim === allocator && allocator.isOpen) return allocator;
  throw unavailable(`section ${section} moved after its ownership was confirmed`, MOVING_RETRY_AFTER_MS);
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
