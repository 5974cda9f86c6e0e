import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { sumUnderWay, type UnderWay } from '../../base/under-way.ts';
import type { CallTarget } from '../misdirected.ts';
import type { Transport } from '../transport.ts';
import { type Channel, type ChannelCallOptions, type DialSecurity, GrpcChannel } from './channel.ts';

/** The half of a Transport that makes calls. Using it keeps the servers' code out of the client's package. */
export interface Dialer extends Pick<Transport, 'channel'> {
  /** Returns the address of the store in a gateway's process, if this dialer can reach one. Throws a SeqError. */
  storeBehind?(gateway: Channel, options: ChannelCallOptions): Promise<string | undefined>;
}

/** `security` is `undefined` for plaintext. */
export function grpcDialer(security?: DialSecurity): Dialer {
  return { channel: (options) => new GrpcChannel({ ...options, security }) };
}

/** One channel per address, created on first use. */
export class ChannelPool {
  readonly #clock: Clock;
  readonly #transport: Dialer;
  readonly #targetAt: ((address: string) => CallTarget) | undefined;
  readonly #isUnref: boolean;
  readonly #channels = new Map<string, Channel>();
  /** The store that resolveGateway() has found for an address. */
  readonly #resolved = new Map<string, string>();
  readonly #branches: ChannelPool[] = [];
  #cluster: string | undefined;
  #isClosed = false;

  /** `targetAt` returns the cluster and node currently expected at an address. See DialOptions for `isUnref`. */
  constructor(options: {
    readonly clock: Clock;
    readonly wire?: Dialer | undefined;
    readonly targetAt?: (address: string) => CallTarget;
    readonly isUnref?: boolean;
  }) {
    this.#isUnref = options.isUnref ?? false;
    this.#clock = options.clock;
    this.#transport = options.wire ?? grpcDialer();
    this.#targetAt = options.targetAt;
  }

  /** Sets the cluster id (32 hex digits) that later calls target. `targetAt` takes precedence. */
  setCluster(cluster: string | undefined): void {
    this.#cluster = cluster;
  }

  /** Creates a pool for another cluster on the same transport. Closing this pool closes it too. */
  branch(): ChannelPool {
    const branch = new ChannelPool({ clock: this.#clock, wire: this.#transport });
    this.#branches.push(branch);
    return branch;
  }

  /** Call when discovery meets a gateway. Returns true if its address leads to its store from now on. */
  async resolveGateway(gateway: Channel, options: ChannelCallOptions): Promise<boolean> {
    const store = await this.#transport.storeBehind?.(gateway, options);
    if (store !== undefined) this.#resolved.set(gateway.address, store);
    return store !== undefined;
  }

  /** Throws CLOSED once the pool is closed. */
  to(endpoint: string): Channel {
    if (this.#isClosed) throw new SeqError('CLOSED', 'closed');
    const address = this.#resolved.get(endpoint) ?? endpoint;
    return this.#channels.getOrInsertComputed(address, () => {
      const target = (): CallTarget => this.#targetAt?.(address) ?? { cluster: this.#cluster };
      return this.#transport.channel({ address, clock: this.#clock, target, isUnref: this.#isUnref });
    });
  }

  /** Closes every channel whose address is not listed, so that unused channels do not accumulate. */
  keepOnly(addresses: ReadonlySet<string>): void {
    for (const [address, channel] of this.#channels) {
      if (addresses.has(address)) continue;
      this.#channels.delete(address);
      channel.close();
    }
  }

  /** The work in flight, summed over all channels. */
  get underWay(): UnderWay {
    return sumUnderWay([
      ...[...this.#channels.values()].map((channel) => channel.underWay),
      ...this.#branches.map((branch) => branch.underWay),
    ]);
  }

  close(): void {
    this.#isClosed = true;
    this.keepOnly(new Set());
    for (const branch of this.#branches) branch.close();
  }
}
