import { isIP } from 'node:net';
import { type Clock, every } from '../../base/clock.ts';
import { bareHostOf } from '../../model/address.ts';
import { PROBED_MAX, type ProbeReport } from '../../model/probes.ts';

export const PROBE_EVERY_MS = 2_000;
/** Above this many reached addresses, the one that was reached longest ago is forgotten. */
const REACHED_MAX = 1_024;
/** How long a host name from an earlier run must fail. Until then, DNS caches may have the address of a former pod. */
export const SAVED_NAME_COUNTS_AFTER_MS = 35_000;

/** Carries the reached addresses over a restart, so that a firewall that appears with a reboot is noticed too. */
export interface ReachedAddresses {
  readonly saved: readonly string[];
  /** Receives at most PROBED_MAX addresses. */
  save(addresses: readonly string[]): void;
}

/** Resolves with whether `host:port` accepts a connection, within PROBE_EVERY_MS. Never rejects. */
export type ProbeAddress = (address: string) => Promise<boolean>;

interface ProbedAddress {
  /** When the first of the consecutive failed probes began. */
  failingSinceMs?: number | undefined;
  /** Absent before the first outcome. */
  failingMs?: number;
}

/** Probes the AllocSvrs that the arbiter names, and keeps the results for the next renewal. */
export class Prober {
  readonly #clock: Clock;
  readonly #probe: ProbeAddress;
  readonly #reached = new Set<string>();
  readonly #memory: ReachedAddresses | undefined;
  #saved: readonly string[];
  #targets = new Map<string, ProbedAddress>();
  #stopTimer: (() => void) | undefined;

  constructor(clock: Clock, probe: ProbeAddress, memory?: ReachedAddresses) {
    this.#clock = clock;
    this.#probe = probe;
    this.#memory = memory;
    this.#saved = memory?.saved ?? [];
  }

  get results(): ProbeReport['results'] {
    return [...this.#targets].flatMap(([address, { failingMs }]) =>
      failingMs !== undefined && this.#counts(address, failingMs) ? { address, failingMs } : [],
    );
  }

  /** Whether several probes in a row have failed, even if none ever succeeded. */
  isFailing(address: string): boolean {
    return (this.#targets.get(address)?.failingMs ?? 0) >= 2 * PROBE_EVERY_MS;
  }

  /** Probes new addresses immediately. The failures of omitted ones are forgotten, because their nodes may restart. */
  setTargets(addresses: readonly string[]): void {
    const former = this.#targets;
    this.#targets = new Map(addresses.slice(0, PROBED_MAX).map((address) => [address, former.get(address) ?? {}]));
    for (const [address, target] of this.#targets) if (!former.has(address)) void this.#run(address, target);
    if (addresses.length === 0) return this.stop();
    this.#stopTimer ??= every(this.#clock, PROBE_EVERY_MS, () => {
      for (const [address, target] of this.#targets) void this.#run(address, target);
    });
  }

  stop(): void {
    this.#stopTimer?.();
    this.#stopTimer = undefined;
  }

  /** An address that was never reached may be closed to peers on purpose. */
  #counts(address: string, failingMs: number): boolean {
    if (this.#reached.has(address)) return true;
    return (
      this.#saved.includes(address) && (isIP(bareHostOf(address)) !== 0 || failingMs >= SAVED_NAME_COUNTS_AFTER_MS)
    );
  }

  async #run(address: string, target: ProbedAddress): Promise<void> {
    const beganMs = this.#clock.nowMs();
    if (!(await this.#probe(address))) {
      target.failingSinceMs ??= beganMs;
      target.failingMs = Math.max(1, Math.round(this.#clock.nowMs() - target.failingSinceMs));
      return;
    }
    target.failingSinceMs = undefined;
    target.failingMs = 0;
    if (!this.#reached.has(address) && !this.#saved.includes(address)) {
      this.#saved = [...this.#saved, address].slice(-PROBED_MAX);
      this.#memory?.save(this.#saved);
    }
    this.#reached.delete(address);
    this.#reached.add(address);
    const [oldest = address] = this.#reached;
    if (this.#reached.size > REACHED_MAX) this.#reached.delete(oldest);
  }
}
