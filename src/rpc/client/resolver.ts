import { type ChannelOptions, experimental } from '@grpc/grpc-js';
import type { backgroundClock } from '../../base/clock.ts';
import { splitAddress } from '../../model/address.ts';
import type { HostCache, LookupResult } from './host-cache.ts';

/** The scheme of the targets that CachingResolver resolves. Other users of grpc-js in the process are not affected. */
const RESOLVER_SCHEME = 'seqsvr-dns';
/** The channel option that carries a ResolverContext. */
export const RESOLVER_OPTION = 'seqsvr.resolver';

/** How long a connection waits for a lookup before it uses the last known addresses. */
export const LOOKUP_WAIT_MS = 100;
/** The pause between two lookups of one connection. */
export const LOOKUP_PAUSE_MS = 500;

export interface ResolverContext {
  readonly hosts: HostCache;
  readonly clock: Pick<typeof backgroundClock, 'after'>;
  /** Whether a connection attempt is in progress. Its address may be outdated, so the lookups continue meanwhile. */
  readonly isConnecting: () => boolean;
}

/** Returns the grpc-js target for `name:port`. Its channel needs RESOLVER_OPTION. */
export function resolvedTargetOf(address: string): string {
  // Another copy of this package may have registered its own class.
  experimental.registerResolver(RESOLVER_SCHEME, CachingResolver);
  return `${RESOLVER_SCHEME}:${address}`;
}

/** Resolves the host name of one grpc-js channel, and falls back to the name's last known addresses. */
export class CachingResolver implements experimental.Resolver {
  readonly #address: ReturnType<typeof splitAddress>;
  readonly #listener: experimental.ResolverListener;
  readonly #context: ResolverContext;
  /** Identifies the running lookup and the pause after it. */
  #round: object | undefined;
  /** Whether the channel has asked for addresses since the last report. */
  #isAsked = false;
  #reported = '';

  constructor(target: experimental.GrpcUri, listener: experimental.ResolverListener, options: ChannelOptions) {
    this.#address = splitAddress(target.path);
    this.#listener = listener;
    this.#context = options[RESOLVER_OPTION] as ResolverContext;
  }

  static getDefaultAuthority(target: experimental.GrpcUri): string {
    return target.path;
  }

  updateResolution(): void {
    this.#isAsked = true;
    if (this.#round === undefined) void this.#lookUp();
  }

  /** grpc-js also calls this for an idle channel, and uses the resolver again later. */
  destroy(): void {
    this.#round = undefined;
  }

  async #lookUp(): Promise<void> {
    const { hosts, clock, isConnecting } = this.#context;
    const { host } = this.#address;
    const round = {};
    this.#round = round;
    let result: LookupResult | undefined;
    clock.after(LOOKUP_WAIT_MS, () => {
      const last = hosts.lastOf(host);
      if (this.#round === round && result === undefined && last?.ok === true) this.#report(last);
    });
    result = await hosts.lookUp(host);
    if (this.#round !== round) return;
    this.#report(result);
    clock.after(LOOKUP_PAUSE_MS, () => {
      if (this.#round !== round) return;
      this.#round = undefined;
      if (this.#isAsked || isConnecting()) void this.#lookUp();
    });
  }

  #report(result: LookupResult): void {
    const { port } = this.#address;
    const summary = result.ok ? [...result.value].sort().join() : '';
    // Every report makes the channel start over with the first address.
    if (!this.#isAsked && summary === this.#reported) return;
    this.#isAsked = false;
    this.#reported = summary;
    const endpointOf = (host: string): experimental.Endpoint => ({ addresses: [{ host, port }] });
    this.#listener(result.ok ? { ok: true, value: result.value.map(endpointOf) } : result, {}, null, '');
  }
}
