import type { Clock } from '../../base/clock.ts';

/** An address is blocked when its fault count reaches this value. */
export const FAULTS_MAX = 256;
export const FAULT_DECAY_PER_SECOND = 20;
/** A blocked address is allowed again at this count. The gap to FAULTS_MAX prevents flapping. */
export const ALLOW_AGAIN_BELOW = FAULTS_MAX / 2;
/** Caps the fault count, so that a block ends at most 12.8 s after the last fault. */
const FAULTS_CAP = FAULTS_MAX + ALLOW_AGAIN_BELOW;
/** Maximum tracked addresses. Above it, the oldest is dropped. */
export const ADDRESSES_MAX = 10_000;

interface Offender {
  faults: number;
  /** When `faults` was last updated. */
  asOfMs: number;
  isBlocked: boolean;
}

/**
 * Counts protocol violations per address: malformed requests, immediate resets, and frames that no real client sends.
 * An address with too many faults is blocked until they decay, so the decay rate bounds the load that it can cause.
 */
export class AbuseTracker {
  readonly #clock: Clock;
  readonly #offenders = new Map<string, Offender>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  isAllowed(address: string): boolean {
    const offender = this.#offenders.get(address);
    if (offender === undefined) return true;
    this.#decay(offender);
    if (offender.faults === 0) this.#offenders.delete(address);
    return !offender.isBlocked;
  }

  /** Adds `count` faults. Returns whether the address is still allowed. */
  penalize(address: string, count = 1): boolean {
    let offender = this.#offenders.get(address);
    if (offender === undefined) {
      offender = { faults: 0, asOfMs: this.#clock.nowMs(), isBlocked: false };
      this.#offenders.set(address, offender);
      if (this.#offenders.size > ADDRESSES_MAX) this.#evictOldest();
    }
    this.#decay(offender);
    offender.faults = Math.min(FAULTS_CAP, offender.faults + count);
    if (offender.faults >= FAULTS_MAX) offender.isBlocked = true;
    return !offender.isBlocked;
  }

  #decay(offender: Offender): void {
    const nowMs = this.#clock.nowMs();
    offender.faults = Math.max(0, offender.faults - ((nowMs - offender.asOfMs) / 1_000) * FAULT_DECAY_PER_SECOND);
    offender.asOfMs = nowMs;
    if (offender.faults <= ALLOW_AGAIN_BELOW) offender.isBlocked = false;
  }

  #evictOldest(): void {
    const [first] = this.#offenders.keys();
    if (first !== undefined) this.#offenders.delete(first);
  }
}
