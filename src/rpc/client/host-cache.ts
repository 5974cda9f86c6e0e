import { isIP } from 'node:net';
import { experimental } from '@grpc/grpc-js';
import { bareHostOf, isDialable } from '../../model/address.ts';

/** The maximum number of remembered names. Above it, the one whose lookup is oldest is forgotten. */
export const HOSTS_MAX = 4_096;

/** The IP addresses of a host name, or the status of a failed lookup. */
export type LookupResult = experimental.StatusOr<readonly string[]>;

/**
 * Remembers the last addresses of each host name, for use while lookups fail or are slow. All connections to a name
 * share one lookup, because a lookup cannot be cancelled and Node runs only two at a time.
 */
export class HostCache {
  readonly #query: (host: string) => Promise<LookupResult>;
  readonly #results = new Map<string, LookupResult>();
  readonly #pending = new Map<string, Promise<LookupResult>>();

  constructor(query: (host: string) => Promise<LookupResult>) {
    this.#query = query;
  }

  /** Returns the last successful result, or else the last failure, or `undefined` if no lookup has ended yet. */
  lastOf(host: string): LookupResult | undefined {
    return this.#results.get(host);
  }

  /** Looks up a name, and then resolves with lastOf(). The system's resolver limits the time. Never rejects. */
  lookUp(host: string): Promise<LookupResult> {
    return this.#pending.getOrInsertComputed(host, () =>
      this.#query(host).then((result) => this.#record(host, result)),
    );
  }

  /** Looks up the names in `host:port` addresses that were never looked up, one at a time. Never rejects. */
  async preload(addresses: readonly string[]): Promise<void> {
    for (const host of addresses.filter(isDialable).map(bareHostOf))
      if (isIP(host) === 0 && !this.#results.has(host)) await this.lookUp(host);
  }

  #record(host: string, result: LookupResult): LookupResult {
    const kept = result.ok ? result : (this.#results.get(host) ?? result);
    this.#pending.delete(host);
    this.#results.delete(host);
    this.#results.set(host, kept);
    const [oldest = host] = this.#results.keys();
    if (this.#results.size > HOSTS_MAX) this.#results.delete(oldest);
    return kept;
  }
}

/** The cache that all connections of this process share. */
export const processHosts = new HostCache(queryDns);

/** Uses the DNS resolver of grpc-js once, so that its environment variables keep their effect. */
function queryDns(host: string): Promise<LookupResult> {
  return new Promise((resolve) => {
    const onResult: experimental.ResolverListener = (result) => {
      resolver.destroy();
      resolve(result.ok ? { ok: true, value: result.value.flatMap(ipAddressesOf) } : result);
      return true;
    };
    const options = { 'grpc.service_config_disable_resolution': 1 };
    const resolver = experimental.createResolver({ scheme: 'dns', path: host }, onResult, options);
    resolver.updateResolution();
  });
}

function ipAddressesOf({ addresses }: experimental.Endpoint): string[] {
  return addresses.flatMap((address) => ('host' in address ? [address.host] : []));
}
