import type { Clock } from '../../base/clock.ts';
import type { Lifetime } from './expiry.ts';

/** The maximum number of tracked certificates. At the limit, the one that expires last is dropped. */
export const TRACKED_CALLERS_MAX = 100;
/** How long an expired certificate is still reported. After that, its holder is assumed to be retired. */
const EXPIRED_KEPT_MS = 86_400_000;
/** A caller that stays away for longer may have been renewed without connecting to this node again. */
export const RECENT_MS = 2 * 86_400_000;

interface TrackedCertificate extends Lifetime {
  openCount: number;
  /** When a connection last closed, on the monotonic clock. */
  closedAtMs: number;
  /** Its holder has since connected with another certificate. */
  isReplaced: boolean;
}

/**
 * The certificates with which callers are connected, or last connected. One instance that was renewed therefore does
 * not hide another that was forgotten.
 */
export class CallerCertificates {
  readonly #clock: Clock;
  /** Ordered by expiry. */
  #all: TrackedCertificate[] = [];

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Records a verified connection. Call the result when it closes. */
  open(lifetime: Lifetime): () => void {
    // Nodes report their own certificates.
    if (/^(store|alloc|gateway)\//.test(lifetime.holder)) return () => undefined;
    const own = this.#all.filter(({ holder }) => holder === lifetime.holder);
    const known = own.find(({ toMs }) => toMs === lifetime.toMs);
    const entry = known ?? { ...lifetime, openCount: 0, closedAtMs: 0, isReplaced: false };
    for (const other of own) other.isReplaced = other !== entry;
    entry.openCount += 1;
    if (known === undefined)
      this.#all = [...this.#current(), entry].sort((one, other) => one.toMs - other.toMs).slice(0, TRACKED_CALLERS_MAX);
    return () => {
      entry.openCount -= 1;
      entry.closedAtMs = this.#clock.nowMs();
    };
  }

  /** The certificates that were in use within RECENT_MS. */
  get recent(): readonly (Lifetime & { readonly openCount: number })[] {
    return this.#current().filter(
      ({ openCount, closedAtMs }) => openCount > 0 || this.#clock.nowMs() - closedAtMs <= RECENT_MS,
    );
  }

  /** The seconds until the first certificate of each caller expires, keyed by `caller:ROLE/NAME`. */
  get secondsLeft(): Readonly<Record<string, number>> {
    const wallMs = this.#clock.wallMs();
    const latestFirst = this.#current().reverse();
    return Object.fromEntries(latestFirst.map(({ holder, toMs }) => [`caller:${holder}`, (toMs - wallMs) / 1_000]));
  }

  #current(): TrackedCertificate[] {
    const retiredMs = this.#clock.wallMs() - EXPIRED_KEPT_MS;
    return this.#all.filter(({ toMs, openCount, isReplaced }) => toMs >= retiredMs && (openCount > 0 || !isReplaced));
  }
}
