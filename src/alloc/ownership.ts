import { assert } from '../base/assert.ts';
import type { Clock } from '../base/clock.ts';
import { SeqError } from '../base/errors.ts';
import type { Observer } from '../base/observer.ts';
import type { Random } from '../base/random.ts';
import { sumUnderWay, type UnderWay } from '../base/under-way.ts';
import { type Geometry, isSameGeometry, sectionCountOf, showGeometry } from '../model/geometry.ts';
import { type AllocId, type Incarnation, parseIncarnation, type SectionId } from '../model/ids.ts';
import { counterCountOf, isSameKeySlots, type KeySlots, type SectionLayout } from '../model/keys.ts';
import { checkRenewal } from '../model/lease.ts';
import { forEachChange } from '../model/routing-delta.ts';
import { RoutingIndex, type RoutingTable } from '../model/routing.ts';
import { isNewer, showVersion, type Version } from '../model/version.ts';
import type { WindowRange } from '../model/window.ts';
import type { Assignment, Caller, Registration } from '../store/client/client.ts';
import type { CounterPages } from './counters/counters.ts';
import { OwnedSections, rangeAt, type OwnedSectionRange } from './counters/owned-sections.ts';
import { Raiser } from './counters/raiser.ts';
import { SectionAllocator } from './counters/section-allocator.ts';
import { Drain } from './drain.ts';
import type { AllocEvent } from './events.ts';
import { HandoffCoordinator, type SavedCounters } from './handoff/handoff.ts';
import { withHolds } from './handoff/holds.ts';
import type { PullCounters } from './handoff/receiver.ts';
import { type ReleaseBatch, Releaser } from './handoff/releaser.ts';
import { LeaseKeeper } from './lease/lease-keeper.ts';
import { SelfFence, OwnershipConfirmer } from './lease/ownership-check.ts';
import { type ProbeAddress, Prober, type ReachedAddresses } from './lease/prober.ts';
import { ServingGuard } from './lease/serving-guard.ts';
import { TableWatch } from './lease/table-watch.ts';
import type { StabilityLimits } from './readers/limits.ts';
import { StabilityTracker } from './readers/stability.ts';
import { type CheckName, isSuperseded, register, RetiredError, type StorePort } from './registration.ts';
import { RoutingState } from './routing-state.ts';

/** Minimum interval between unscheduled requests for the newest table. */
const REFRESH_EVERY_MS = 1_000;

export interface OwnershipOptions {
  readonly id: AllocId;
  readonly zone: string;
  /** Interval between lease renewals. */
  readonly renewEveryMs: number;
  /** Replaces `renewEveryMs` while this AllocSvr has no sections. Defaults to it. */
  readonly standbyRenewEveryMs?: number | undefined;
  /** Without it, this AllocSvr probes no other, and never loses sections for being unreachable. */
  readonly probe?: ProbeAddress | undefined;
  readonly reached?: ReachedAddresses | undefined;
  readonly checkName?: CheckName | undefined;
  /** How long one raise should last at the recent rate. Defaults to DEFAULT_RAISE_AHEAD_MS. */
  readonly raiseAheadMs?: number;
  /** Defaults to STABILITY_LIMITS. */
  readonly stabilityLimits?: StabilityLimits | undefined;
  readonly store: StorePort;
  readonly clock: Clock;
  readonly random: Random;
  readonly observe: Observer<AllocEvent>;
  /** Fetches counters from another AllocSvr. */
  readonly pull: PullCounters;
  /** Keeps the counters over a clean stop without a successor. Without it, uids skip numbers after such a stop. */
  readonly saved?: SavedCounters;
  /** Chosen by the supervisor that spawned this process. Defaults to a random one. */
  readonly incarnation?: Incarnation;
  /** Called at most once, when this incarnation must not continue. Only a new one may serve again. */
  readonly onFatal: (error: SeqError) => void;
}

/**
 * Keeps the sections of one incarnation in step with the store. It registers, renews the lease, adopts tables, seals
 * and releases sections, and ends the incarnation when the store has superseded it. It serves no calls: AllocNode and
 * FrameServer use its public parts directly.
 */
export class Ownership {
  readonly incarnation: Incarnation;
  readonly routing: RoutingState;
  readonly sections: OwnedSections;
  readonly stability: StabilityTracker;
  readonly lease: LeaseKeeper;
  readonly guard: ServingGuard;
  readonly confirmer: OwnershipConfirmer;
  readonly fence: SelfFence<SectionAllocator>;
  readonly handoffs: HandoffCoordinator;
  readonly #options: OwnershipOptions;
  readonly #clock: Clock;
  readonly #caller: Caller;
  readonly #raiser: Raiser;
  readonly #releaser: Releaser;
  readonly #watch: TableWatch;
  readonly prober: Prober | undefined;
  readonly #stopped = new AbortController();
  #registration: Registration | undefined;
  #onFirstLease: () => void = () => {};
  #refreshedAtMs = Number.NEGATIVE_INFINITY;
  /** Set when a drain has sealed all sections and begun to release them. */
  #isReleasingAll = false;
  /** The sections that were opened after the final step of a drain had begun. */
  readonly #openedLate: SectionAllocator[] = [];

  /** `callCount` grows while this AllocSvr receives calls. */
  constructor(options: OwnershipOptions, callCount: () => number) {
    const { id, clock, random, observe } = options;
    const stopped = this.#stopped.signal;
    this.incarnation = options.incarnation ?? parseIncarnation(random.id128());
    this.#options = options;
    this.#clock = clock;
    this.#caller = { allocId: id, incarnation: this.incarnation };
    this.routing = new RoutingState({ clock, stopped });
    this.sections = new OwnedSections({ open: (range, section, installed) => this.#open(range, section, installed) });
    this.stability = new StabilityTracker(options.stabilityLimits);
    this.prober = options.probe && new Prober(clock, options.probe, options.reached);
    this.lease = this.#createLeaseKeeper(callCount);
    this.guard = new ServingGuard({
      id,
      clock,
      observe,
      stopped,
      lease: this.lease,
      routing: this.routing,
      sections: this.sections,
      onTick: (now) => this.stability.tick(now),
    });
    this.confirmer = this.#createConfirmer();
    this.fence = this.#createFence();
    this.handoffs = this.#createHandoffs();
    this.#raiser = this.#createRaiser();
    this.#releaser = this.#createReleaser();
    this.#watch = this.#createWatch();
  }

  /**
   * Registers and resolves with the first lease. Retries until it succeeds, or throws CLOSED after stop(). Throws
   * INVALID_ARGUMENT if renewals are too infrequent for the set's lease, and passes on non-retryable store errors.
   */
  async start({ address }: { readonly address: string }): Promise<void> {
    const { signal } = this.#stopped;
    const registration = await register({ ...this.#options, caller: this.#caller, address, signal });
    checkRenewal({
      leaseMs: registration.lease.leaseMs,
      renewEveryMs: this.#options.renewEveryMs,
    });
    this.#registration = registration;
    this.#options.observe({ type: 'registered', clusterId: registration.clusterId, incarnation: this.incarnation });
    await this.handoffs.loadSavedCounters(registration.clusterId);
    signal.throwIfAborted();
    await new Promise<void>((resolve, reject) => {
      this.#onFirstLease = resolve;
      signal.addEventListener('abort', () => reject(signal.reason as SeqError), { once: true });
      this.guard.start(registration.lease.marginMs);
      this.lease.start();
      this.#watch.start();
    });
  }

  get registration(): Registration | undefined {
    return this.#registration;
  }

  get underWay(): UnderWay {
    const own = {
      tableWaiters: this.routing.waiterCount,
      suspects: this.fence.suspectCount,
      releases: Number(this.#releaser.isRunning),
      installs: this.handoffs.installingCount,
    };
    return sumUnderWay([
      own,
      this.confirmer.underWay,
      this.#raiser.underWay,
      ...[...this.sections.values()].map((allocator) => allocator.underWay),
    ]);
  }

  /**
   * Adopts a table and its windows. A stale table is ignored, and a higher generation ends this incarnation. Throws
   * PROTOCOL if the table, the windows and the set do not match.
   */
  adopt(assignment: Assignment): void {
    const { table, windows } = assignment;
    const before = this.#version;
    if (this.#stopped.signal.aborted || (before !== undefined && !isNewer(table.version, before))) return;
    if (before !== undefined && table.version.generation > before.generation) {
      const { generation } = table.version;
      const why = `the cluster began generation ${generation}, this incarnation belongs to ${before.generation}`;
      return this.#endWith(new RetiredError(why));
    }
    const index = new RoutingIndex(table);
    const previous = this.routing.table;
    const own = { id: this.#options.id, geometry: this.#registration?.geometry, keySlots: previous?.keySlots };
    checkAssignment({ index, windows: this.sections.check(windows) }, own);
    this.routing.update(index, assignment.sets);
    const { lostCount, refused } = this.sections.adopt(windows);
    this.stability.timeline.adopt(table, windows, this.#clock.now());
    if (lostCount > 0) this.stability.forgetLost();
    const { version } = table;
    this.#options.observe({ type: 'tableAdopted', version, lostCount, ownedCount: this.sections.count });
    if (refused !== undefined) {
      return this.#end(
        `table ${showVersion(version)} gives us section ${refused.section} ` +
          `at epoch ${refused.epoch}, whose counters we already discarded`,
      );
    }
    this.handoffs.adopted(
      assignment,
      (section) => index.rangeOf(section).epoch,
      previous && changedRanges(previous, table),
    );
    // Unused sections have no counters to hand off. They are released by range, and the same log entry grants them to
    // their next owner.
    this.#releaser.releaseIdle(this.#isReleasingAll ? this.sections.giveUpNew() : this.sections.giveUpLeaving());
    // Sections granted after the final seal of a drain are released immediately.
    const late = this.#isReleasingAll ? this.#openedLate.splice(0).filter(({ isOpen }) => isOpen) : [];
    for (const allocator of late) allocator.seal();
    this.#release(late);
    this.lease.setStandby(windows.length === 0 && assignment.incoming.length === 0);
    this.routing.wakeWaiters();
  }

  /** Whether the section's counters are still arriving, or it is sealed or given up and has no new owner yet. */
  isMoving(section: SectionId): boolean {
    if (this.handoffs.isInstalling(section)) return true;
    if (this.sections.isGivenUp(section)) return true;
    const allocator = this.sections.get(section);
    return allocator !== undefined && !allocator.isOpen;
  }

  /** Resolves when the state of a moving section may have changed, or after `limitMs`. Check everything again then. */
  waitForMove(section: SectionId, limitMs: number): Promise<void> {
    const installing = this.handoffs.installing(section);
    const adopted = this.routing.waitForUpdate(limitMs);
    return installing === undefined ? adopted : Promise.race([installing, adopted]);
  }

  /** Stops cleanly (see Drain). Resolves when the drain is complete, or after `withinMs`. */
  async drain({ withinMs }: { readonly withinMs: number }): Promise<void> {
    await this.#createDrain().run(withinMs);
  }

  /** Stops immediately without releasing any section. */
  stop(): void {
    this.#stop(new SeqError('CLOSED', `AllocSvr '${this.#options.id}' was stopped`));
  }

  get #version(): Version | undefined {
    return this.routing.table?.version;
  }

  #open(
    { epoch, base, maxSeq, ceilings }: WindowRange,
    section: SectionId,
    installed: CounterPages | undefined,
  ): SectionAllocator {
    assert(this.#registration !== undefined, 'a section is opened after registration');
    const { raiseBy } = this.#registration;
    const { raiseAheadMs } = this.#options;
    const uidCount = counterCountOf(this.#layout, section);
    const isKeySection = this.#isKeySection(section);
    const allocator = new SectionAllocator({
      clock: this.#clock,
      raiser: this.#raiser,
      section,
      epoch,
      uidCount,
      isKeySection,
      base,
      maxSeq,
      ceilings: isKeySection ? ceilings : undefined,
      raiseBy,
      raiseAheadMs,
      installed,
    });
    if (this.guard.isDraining) this.#openedLate.push(allocator);
    return allocator;
  }

  /** Key sections can appear with any table. */
  get #layout(): SectionLayout {
    assert(this.#registration !== undefined, 'a section is looked up only after registration');
    return this.routing.table ?? this.#registration;
  }

  #isKeySection(section: SectionId): boolean {
    return section >= sectionCountOf(this.#layout.geometry);
  }

  #release(sealed: readonly SectionAllocator[]): void {
    if (sealed.length === 0) return;
    this.#options.observe({ type: 'sectionsSealed', sectionCount: sealed.length });
    this.#releaser.release(sealed);
  }

  /** Seals synchronously for a handoff. The epoch never serves again, whatever the outcome of the release. */
  #seal(allocator: SectionAllocator): void {
    allocator.seal({ handsOff: true });
    const holds = this.stability.holdsOf(allocator, this.#clock.now());
    // Holds travel only with counters. An empty page serves as such, so that a move does not restart a reader's wait.
    if (allocator.residentUidCount === 0 && holds.tracked.length > 0) allocator.hot.set(0, 0);
    this.handoffs.sender.keep(withHolds(allocator.sealedCounters(), holds));
  }

  #releaseRefused(assignment: Assignment, { sealed, idle }: ReleaseBatch): void {
    this.adopt(assignment);
    // A section that is sealed but still ours can be served again only by a new incarnation (allocation rule 14).
    const stuck = sealed.find(({ section, epoch }) => rangeAt(assignment.windows, section)?.epoch === epoch);
    if (stuck !== undefined)
      return this.#end(
        `the release of section ${stuck.section} at epoch ${stuck.epoch} was refused, but the section is still ours`,
      );
    const stuckRange = idle.find((range) => this.sections.holdsGivenUp(range));
    if (stuckRange !== undefined)
      this.#end(
        `the release of section ${stuckRange.firstSection} at epoch ` +
          `${stuckRange.epoch} was refused, but the section is still ours`,
      );
  }

  /** Renews early, at most once a second. The reply reveals lost sections or a superseded incarnation. */
  #refresh(): void {
    const nowMs = this.#clock.nowMs();
    if (nowMs - this.#refreshedAtMs < REFRESH_EVERY_MS) return;
    this.#refreshedAtMs = nowMs;
    this.lease.renewNow();
  }

  #endIfSuperseded(error: SeqError): void {
    if (!isSuperseded(error)) return;
    // Before its first table, an incarnation cannot tell a jump from a successor, and assumes the jump.
    const isRetired = error.seenVersion !== undefined && error.seenVersion.generation !== this.#version?.generation;
    this.#endWith(
      isRetired ? new RetiredError(error.message) : new SeqError('NOT_OWNER', error.message, { cause: error }),
    );
  }

  #end(why: string): void {
    this.#endWith(new SeqError('NOT_OWNER', why));
  }

  #endWith(error: SeqError): void {
    if (this.#stopped.signal.aborted) return;
    this.#stop(error);
    this.#options.observe({ type: 'fatal', error });
    this.#options.onFatal(error);
  }

  #stop(reason: SeqError): void {
    this.#stopped.abort(reason);
    this.lease.stop();
    this.guard.stop();
    this.#watch.stop();
    this.prober?.stop();
    this.#raiser.stop();
    this.#releaser.stop();
    this.handoffs.stop();
    this.fence.stop();
    this.confirmer.stop();
    this.routing.wakeWaiters();
    // Sealing wakes the waiting calls, which are then rejected.
    for (const allocator of this.sections.values()) allocator.seal();
  }

  /** The options of every part that calls the store. Any store error may reveal that this incarnation is superseded. */
  get #sharedOptions() {
    const { clock, random, observe } = this.#options;
    return { clock, random, observe, onError: (error: SeqError) => this.#endIfSuperseded(error) };
  }

  #createLeaseKeeper(callCount: () => number): LeaseKeeper {
    const { store, renewEveryMs, standbyRenewEveryMs } = this.#options;
    return new LeaseKeeper({
      ...this.#sharedOptions,
      renewEveryMs,
      standbyRenewEveryMs,
      renewOnce: (call) => {
        const { loads } = this.#raiser;
        const unusedCount = this.sections.scanUnusedCount();
        const probes = this.prober && { callCount: BigInt(callCount()), results: this.prober.results };
        return store.renewOnce({ ...this.#caller, routingVersion: this.#version, loads, unusedCount, probes }, call);
      },
      adopt: ({ assignment, keepsTogether = false, probeAddresses = [], mustRelease = false }) => {
        this.prober?.setTargets(probeAddresses);
        this.routing.setKeepsTogether(keepsTogether);
        if (assignment !== undefined) this.adopt(assignment);
        // Successors pull nothing while slow stores hold up a release, and the final step of a stop seals by itself.
        this.handoffs.setMustRelease(mustRelease && !this.#releaser.isRunning && !this.guard.isDraining);
      },
      onRenewed: ({ marginMs }) => {
        this.guard.onRenewed(marginMs);
        this.#onFirstLease();
      },
    });
  }

  #createConfirmer(): OwnershipConfirmer {
    return new OwnershipConfirmer({
      ...this.#sharedOptions,
      confirm: (sections, call) => this.#options.store.confirm({ ...this.#caller, sections }, call),
      onDisowned: () => this.#refresh(),
    });
  }

  #createFence(): SelfFence<SectionAllocator> {
    return new SelfFence({
      ...this.#sharedOptions,
      confirm: (sections, call) => this.#options.store.confirm({ ...this.#caller, sections }, call),
      onDisowned: ({ section, epoch }) =>
        this.#end(`we serve section ${section} at epoch ${epoch}, and the StoreSvrs say that it is not ours`),
    });
  }

  #createHandoffs(): HandoffCoordinator {
    const { id, clock, random, observe, pull, saved } = this.#options;
    return new HandoffCoordinator({
      id,
      clock,
      random,
      observe,
      pull,
      saved,
      sections: this.sections,
      uidCountOf: (section) => counterCountOf(this.#layout, section),
      isKeySection: (section) => this.#isKeySection(section),
      seal: (allocator) => this.#seal(allocator),
      release: (sealed) => this.#release(sealed),
      installHolds: (allocator, holds) => this.stability.install(allocator, holds, clock.now()),
      waitForReleases: () => this.#releaser.room(),
    });
  }

  #createRaiser(): Raiser {
    return new Raiser({
      ...this.#sharedOptions,
      raise: (raises, call) => this.#options.store.raise({ ...this.#caller, raises }, call),
      onNotOwner: () => this.#refresh(),
    });
  }

  #createReleaser(): Releaser {
    const { store } = this.#options;
    return new Releaser({
      ...this.#sharedOptions,
      release: (releases, call) =>
        store.release({ ...this.#caller, generation: this.#version?.generation ?? 0, releases }, call),
      load: (call) => store.load(this.#caller, call),
      onReleased: () => this.lease.renewNow(),
      onRefused: (assignment, refused) => this.#releaseRefused(assignment, refused),
      isPastGrant: (range) => this.stability.timeline.isPastGrant(range),
      isGivenUp: (range) => this.sections.holdsGivenUp(range),
    });
  }

  #createWatch(): TableWatch {
    return new TableWatch({
      ...this.#sharedOptions,
      onError: (error) => {
        this.#endIfSuperseded(error);
        this.lease.hurry();
      },
      open: (handlers) => this.#options.store.watch({ ...this.#caller, routingVersion: this.#version }, handlers),
      adopt: (assignment) => this.adopt(assignment),
    });
  }

  #createDrain(): Drain {
    const { clock, observe, store, saved } = this.#options;
    return new Drain({
      clock,
      observe,
      saved,
      stopped: this.#stopped.signal,
      sections: this.sections,
      routing: this.routing,
      clusterId: () => this.#registration?.clusterId,
      drain: (call) => store.drain(this.#caller, call),
      adopt: (assignment) => this.adopt(assignment),
      stopServing: () => this.guard.markDraining(),
      seal: (allocator) => this.#seal(allocator),
      release: (sealed) => {
        this.#isReleasingAll = true;
        this.#releaser.releaseIdle(this.sections.giveUpIdle(() => true));
        this.#releaser.release(sealed);
        return this.#releaser.idle();
      },
      handoffs: this.handoffs,
    });
  }
}

function changedRanges(older: RoutingTable, newer: RoutingTable): readonly OwnedSectionRange[] {
  const ranges: OwnedSectionRange[] = [];
  forEachChange(older, newer, (range) => ranges.push(range));
  return ranges;
}

/** Throws PROTOCOL unless the table matches both its windows and the set that this AllocSvr registered for. */
function checkAssignment(
  { index, windows }: { readonly index: RoutingIndex; readonly windows: readonly WindowRange[] },
  own: { readonly id: AllocId; readonly geometry: Geometry | undefined; readonly keySlots: KeySlots | undefined },
): void {
  const { geometry } = index.table;
  if (own.geometry === undefined)
    throw new SeqError('PROTOCOL', 'received a routing table before registration completed');
  if (!isSameGeometry(geometry, own.geometry)) {
    throw new SeqError(
      'PROTOCOL',
      `the table has ${showGeometry(geometry)}, we registered for ${showGeometry(own.geometry)}`,
    );
  }
  if (own.keySlots !== undefined && !isSameKeySlots(own.keySlots, index.table.keySlots))
    throw new SeqError('PROTOCOL', 'the table has other key slots than the previous one, and key slots never change');
  let end = 0;
  for (const { firstSection, sectionCount, epoch } of windows) {
    if (firstSection < end) throw new SeqError('PROTOCOL', `the window for section ${firstSection} is out of order`);
    end = firstSection + sectionCount;
    // Check the first and the last section.
    const step = Math.max(1, sectionCount - 1);
    for (let section = firstSection; section < end; section = (section + step) as SectionId) {
      const owner = index.ownerOf(section);
      if (owner.alloc?.id === own.id && owner.epoch === epoch) continue;
      const whose = `'${owner.alloc?.id ?? 'nobody'}' at epoch ${owner.epoch}`;
      throw new SeqError(
        'PROTOCOL',
        `a window for section ${section} at epoch ${epoch}, but the table gives it to ${whose}`,
      );
    }
  }
}
