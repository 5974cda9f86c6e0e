import type { SeqError } from '../../base/errors.ts';
import type { ClientConfig } from '../options.ts';

/**
 * How long an address must fail before the client warns. A dead AllocSvr gets no calls after a takeover of about 3 s.
 */
export const WARN_AFTER_MS = 4_000;
/** An address that has not failed for this long starts over, because its failures are not one outage. */
const FORGET_AFTER_MS = 3_500;

/** Explains failures at addresses that a client has learned from its cluster and has never reached. */
export class AddressAdvice {
  readonly #config: Pick<ClientConfig, 'endpoints' | 'clock'>;
  /** `undefined` once the client has warned. */
  #warn: ClientConfig['onWarning'];
  #failing: { readonly address: string; readonly sinceMs: number; lastAtMs: number } | undefined;

  constructor(config: Pick<ClientConfig, 'endpoints' | 'clock' | 'onWarning'>) {
    this.#config = config;
    this.#warn = config.onWarning;
  }

  /** Adds the likely cause and its cure to the error. Warns once if the failures last, because a watch reports none. */
  explain(address: string, error: SeqError): SeqError {
    if (this.#config.endpoints.includes(address)) return error;
    const message =
      `${error.message}; the cluster advertises ${address}, which this client has never reached. ` +
      'Unless that node is down, it is closed ' +
      'to this client, as behind a forwarded port or a load balancer: ' +
      "connect to a gateway (role: gateway), or correct that node's 'advertise'";
    const nowMs = this.#config.clock.nowMs();
    if (this.#failing === undefined || nowMs - this.#failing.lastAtMs > FORGET_AFTER_MS)
      this.#failing = { address, sinceMs: nowMs, lastAtMs: nowMs };
    if (this.#failing.address === address) this.#failing.lastAtMs = nowMs;
    if (this.#failing.lastAtMs - this.#failing.sinceMs >= WARN_AFTER_MS) {
      this.#warn?.(`calls keep trying: ${message}`);
      this.#warn = undefined;
    }
    return error.with({ message });
  }
}
