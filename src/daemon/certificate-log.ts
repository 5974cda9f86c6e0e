import type { Clock } from '../base/clock.ts';
import { type Lifetime, renewalOf } from '../rpc/auth/expiry.ts';
import type { ComponentLog } from './log-lines.ts';

const DAY_MS = 86_400_000;
/** In each period, a rejected certificate is logged once, and at most REJECTIONS_MAX different ones are. */
export const REJECTION_PERIOD_MS = 60_000;
export const REJECTIONS_MAX = 10;

/** A certificate that a node knows. That of a caller has a count of connections instead of a file. */
export type KnownCertificate = Lifetime & { readonly file?: string; readonly openCount?: number };

/** Logs expiring and rejected certificates at a limited rate. */
export class CertificateLog {
  readonly #clock: Clock;
  readonly #log: ComponentLog<'security'>;
  /** On the wall clock, which keeps running while a machine sleeps. */
  #warnedAtMs = new Map<string, number>();
  readonly #rejections = new Set<string>();
  #periodEndMs = Number.NEGATIVE_INFINITY;

  constructor(clock: Clock, log: ComponentLog<'security'>) {
    this.#clock = clock;
    this.#log = log;
  }

  /** Warns of each certificate once a day. Pass all that are expiring. */
  announce(expiring: readonly KnownCertificate[]): void {
    const [before, wallMs] = [this.#warnedAtMs, this.#clock.wallMs()];
    this.#warnedAtMs = new Map([...before].filter(([, atMs]) => Math.abs(wallMs - atMs) < DAY_MS));
    for (const { holder, file, toMs, endsAt } of expiring) {
      const key = `${file} ${holder} ${toMs}`;
      if (this.#warnedAtMs.has(key)) continue;
      this.#warnedAtMs.set(key, wallMs);
      const days = Math.floor((toMs - wallMs) / DAY_MS);
      this.#log.write('warn', 'certificateEndsSoon', { cert: file, holder, endsAt, days, advice: renewalOf(holder) });
    }
  }

  /** `reason` is OpenSSL's error code. */
  reject({ holder }: Lifetime, reason: string): void {
    const nowMs = this.#clock.nowMs();
    if (nowMs >= this.#periodEndMs) {
      this.#periodEndMs = nowMs + REJECTION_PERIOD_MS;
      this.#rejections.clear();
    }
    const key = `${holder} ${reason}`;
    if (this.#rejections.has(key) || this.#rejections.size >= REJECTIONS_MAX) return;
    this.#rejections.add(key);
    this.#log.write('warn', 'callerCertificateRejected', { holder, reason });
  }
}
