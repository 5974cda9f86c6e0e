import type { Clock, Instant } from '../base/clock.ts';
import { formatAge } from '../base/duration.ts';
import { refusalOf } from '../base/errors.ts';
import type { Observer } from '../base/observer.ts';
import { ESTIMATED_RATE_MAX } from '../model/jump.ts';
import type { Term } from '../raft/types.ts';
import type { StoreEvent } from './events.ts';
import type { Command } from './state/command.ts';
import { AGE_MAX_MS, type DataAge, jumpFor, jumpRateOf, YOUNG_MAX_MS } from './state/data-age.ts';
import { clusterOf, type StoreState } from './state/state.ts';

/** How often a serving leader commits its wall time. With two minutes of downtime, the data is still young. */
export const RECORD_TIME_EVERY_MS = 25_000;
/** A store that was in touch with a serving leader this recently knows that its data is no old copy. */
export const IN_SERVICE_MAX_MS = 120_000;
/** How often a store confirms that it is in touch with a serving leader. */
const CONFIRM_EVERY_MS = 5_000;
/** A candidate already counts as one that would jump if its data turns old within this time. */
const ELECTION_MAX_MS = 20_000;
/** A single store expects for this long after its start that a time daemon may still set the clock. */
export const CLOCK_SET_WITHIN_MS = 15 * 60_000;

/** What the AgeGuard needs from its node. */
export interface AgePort {
  state(): StoreState;
  term(): Term;
  /** Whether this node leads and serves. */
  isLeading(): boolean;
  isSoleVoter(): boolean;
  /** Stops leading at once. The node campaigns again after its election timeout. */
  resign(): void;
  /** Whether a quorum confirms a leader, and this store applies in time all that was committed before the call. */
  isCaughtUp(): Promise<boolean>;
  propose(command: Command): Promise<unknown>;
  /** Asks the node to call mayServe() again. */
  wake(): void;
}

export interface AgeGuardOptions {
  readonly port: AgePort;
  /** The least numbers for each second of age. 0 turns jumps off. */
  readonly jumpRate: number;
  readonly clock: Clock;
  readonly observe: Observer<StoreEvent>;
}

/**
 * Keeps an old copy of the data from repeating numbers (allocation rule 43). A copy cannot be told from a long stop, so
 * in both cases a new leader first lifts every ceiling by the age of the data.
 */
export class AgeGuard {
  readonly #options: AgeGuardOptions;
  readonly #port: AgePort;
  readonly #startedMs: number;
  /** The time of the data while this leader serves, minus the uptime. Setting the clock does not change it. */
  #dataOffsetMs = 0;
  /** Whether the data was judged by a clock that has been set since. */
  #isMisjudged = false;
  /** When this store last knew that it had all entries of a serving leader. */
  #inServiceAt: Instant | undefined;
  #isConfirming = false;
  #isProposing = false;
  /** When the leases of earlier leaders are over, once this leader has found its data old. */
  #leasesEndMs: number | undefined;

  constructor(options: AgeGuardOptions) {
    this.#options = options;
    this.#port = options.port;
    this.#startedMs = options.clock.nowMs();
  }

  /**
   * The lowest term in which this store may campaign. One that would jump uses the Unix time in seconds, which no
   * term of the lost history reaches. A peer with that history then cannot win an election, and undo the jump.
   */
  leastTerm(): Term {
    const wallMs = this.#options.clock.wallMs();
    return this.#ageIfOld(wallMs + ELECTION_MAX_MS) === undefined ? 0 : Math.floor(wallMs / 1000);
  }

  /** Takes the next step of a new leader, which must not serve until this returns true. */
  mayServe(): boolean {
    if (this.#isProposing) return false;
    const { wallMs, uptimeMs } = this.#options.clock.now();
    const age = this.#ageIfOld(wallMs);
    if (age === undefined) {
      this.#isMisjudged = false;
      this.#dataOffsetMs = Math.max(wallMs, this.#port.state().age?.servedAtMs ?? 0) - uptimeMs;
      this.#doubtFutureTime();
      return true;
    }
    if (this.#areLeasesOver()) this.#jump(age, Math.round(wallMs)).catch(refusalOf);
    return false;
  }

  /** Call when this node stops leading. */
  stepDown(): void {
    this.#leasesEndMs = undefined;
  }

  /** Commits the time when it is due, and confirms that this store is in service. Call it once a second. */
  reconcile(): void {
    const { jumpRate } = this.#options;
    const { age } = this.#port.state();
    if (age === undefined) return;
    const isServed = age.servedInTerm === this.#port.term();
    const atMs = Math.round(this.checkClock());
    const isDue = !isServed || Math.abs(atMs - age.servedAtMs) >= RECORD_TIME_EVERY_MS;
    if (isDue && this.#port.isLeading() && !this.#isProposing)
      this.#propose({ type: 'recordTime', atMs, jumpRate }).catch(refusalOf);
    if (isServed && this.#sinceInServiceMs() >= CONFIRM_EVERY_MS) void this.#confirmInService();
  }

  /**
   * Returns the time to record. A single store that has just started resigns if its clock has been set forward, so that
   * it judges its data again (allocation rule 47). Until then, it counts on from the time of the data.
   */
  checkClock(): number {
    const { clock, jumpRate } = this.#options;
    const mayBeUnset = jumpRate > 0 && clock.nowMs() - this.#startedMs <= CLOCK_SET_WITHIN_MS;
    if (!mayBeUnset || !this.#port.isSoleVoter() || !this.#port.isLeading()) return clock.wallMs();
    const { wallMs, uptimeMs } = clock.now();
    const stepMs = wallMs - uptimeMs - this.#dataOffsetMs;
    if (stepMs > YOUNG_MAX_MS) {
      this.#isMisjudged = true;
      this.#port.resign();
    } else if (stepMs > 0) this.#dataOffsetMs += stepMs;
    return uptimeMs + this.#dataOffsetMs;
  }

  #ageIfOld(wallMs: number): DataAge | undefined {
    const { age } = this.#port.state();
    if (age === undefined || this.#options.jumpRate === 0 || wallMs - age.servedAtMs <= YOUNG_MAX_MS) return undefined;
    // Otherwise one wrong clock would make an ordinary election an outage.
    return this.#sinceInServiceMs() <= IN_SERVICE_MAX_MS && !this.#isMisjudged ? undefined : age;
  }

  /** The jump retires all owners, and with a wrong clock they may still hold leases. */
  #areLeasesOver(): boolean {
    const { clock } = this.#options;
    const state = this.#port.state();
    if (state.ownedRanges().every(({ ownerId }) => ownerId === undefined)) return true;
    this.#leasesEndMs ??= clock.nowMs() + clusterOf(state).waitMs;
    return clock.nowMs() >= this.#leasesEndMs;
  }

  async #jump(dataAge: DataAge, atMs: number): Promise<void> {
    const { observe } = this.#options;
    const ageMs = atMs - dataAge.servedAtMs;
    const jumpRate = Math.min(ESTIMATED_RATE_MAX, jumpRateOf(this.#port.state(), dataAge, this.#options.jumpRate));
    const [age, bump] = [formatAge(ageMs), jumpFor({ ageMs, rate: jumpRate })];
    if (ageMs > AGE_MAX_MS)
      observe({ type: 'dataAgeDoubted', why: `the data is ${age} old, of which only a year counts; check the clock` });
    const reason = `the data was ${age} old, so counters jumped by ${bump}`;
    await this.#propose({ type: 'jump', bump, mayPassInt32: false, atMs, reason });
    observe({ type: 'countersJumped', age, jumpRate, bump });
    this.#port.wake();
  }

  #doubtFutureTime(): void {
    const { clock, observe, jumpRate } = this.#options;
    const aheadMs = (this.#port.state().age?.servedAtMs ?? 0) - clock.wallMs();
    if (aheadMs <= YOUNG_MAX_MS || jumpRate === 0) return;
    const why = `the data is dated ${formatAge(aheadMs)} in the future, so counters do not jump; check the clocks`;
    observe({ type: 'dataAgeDoubted', why });
  }

  async #propose(command: Command): Promise<void> {
    this.#isProposing = true;
    try {
      await this.#port.propose(command);
    } finally {
      this.#isProposing = false;
    }
  }

  /** Counts from BEFORE the question, because the machine may be suspended while the answer is on its way. */
  async #confirmInService(): Promise<void> {
    if (this.#isConfirming) return;
    const [askedAt, term] = [this.#options.clock.now(), this.#port.term()];
    this.#isConfirming = true;
    const isCaughtUp = await this.#port.isCaughtUp();
    this.#isConfirming = false;
    if (isCaughtUp && this.#port.term() === term) this.#inServiceAt = askedAt;
  }

  /** The monotonic clock stops during a suspend, which only the uptime counts. */
  #sinceInServiceMs(): number {
    if (this.#inServiceAt === undefined) return Number.POSITIVE_INFINITY;
    const now = this.#options.clock.now();
    return Math.max(now.monoMs - this.#inServiceAt.monoMs, now.uptimeMs - this.#inServiceAt.uptimeMs);
  }
}
