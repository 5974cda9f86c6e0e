import type { Clock } from '../base/clock.ts';

/** How long a report counts. The manual's HAProxy recipe repeats it every second. */
export const REPORT_LASTS_MS = 3_000;
/** Beyond this many addresses, the one that reported longest ago is forgotten. */
export const BALANCERS_MAX = 1_024;

/**
 * The load balancers that would send a new connection to the active AllocSvr, as their health checks report. A standby
 * asks only their callers to reconnect, because any other caller would come straight back.
 */
export class Balancers {
  readonly #clock: Clock;
  readonly #reportedAtMs = new Map<string, number>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Records whether the balancer at an IP address now prefers another node. */
  report(address: string | undefined, prefersAnother: boolean): void {
    this.#reportedAtMs.delete(keyOf(address));
    if (prefersAnother) this.#reportedAtMs.set(keyOf(address), this.#clock.nowMs());
    const [oldest = ''] = this.#reportedAtMs.keys();
    if (this.#reportedAtMs.size > BALANCERS_MAX) this.#reportedAtMs.delete(oldest);
  }

  prefersAnother(address: string | undefined): boolean {
    const atMs = this.#reportedAtMs.get(keyOf(address));
    return atMs !== undefined && this.#clock.nowMs() - atMs < REPORT_LASTS_MS;
  }
}

/** A port that listens on both address families sees an IPv4 address with a prefix. */
function keyOf(address = ''): string {
  return address.replace('::ffff:', '');
}
