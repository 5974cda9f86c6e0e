import type { Clock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import { sumUnderWay, type UnderWay } from '../../base/under-way.js';
import type { Meant } from '../misdirected.js';
import { grpcWire, type Wire } from '../transport.js';
import type { Channel } from './channel.js';

/** Channels by address, made on first use. */
export class ChannelPool {
  readonly #clock: Clock;
  readonly #wire: Wire;
  readonly #meantAt: ((address: string) => Meant) | undefined;
  readonly #channels = new Map<string, Channel>();
  readonly #branches: ChannelPool[] = [];
  #cluster: string | undefined;
  #isClosed = false;

  /** `meantAt`: whom the calls to an address are for, as far as is known by then. */
  constructor(options: { readonly clock: Clock; readonly wire?: Wire | undefined; readonly meantAt?: (address: string) => Meant }) {
    this.#clock = options.clock;
    this.#wire = options.wire ?? grpcWire;
    this.#meantAt = options.meantAt;
  }

  /** From now on all calls are for this cluster, 32 hex digits, unless `meantAt` knows better. */
  means(cluster: string | undefined): void {
    this.#cluster = cluster;
  }

  /** Another pool over the same wire, for another cluster. It is closed with this one. */
  branch(): ChannelPool {
    const branch = new ChannelPool({ clock: this.#clock, wire: this.#wire });
    this.#branches.push(branch);
    return branch;
  }

  /** Throws CLOSED once the pool is closed. */
  to(address: string): Channel {
    if (this.#isClosed) throw new SeqError('CLOSED', 'closed');
    let channel = this.#channels.get(address);
    if (channel === undefined) {
      const meant = (): Meant => this.#meantAt?.(address) ?? { cluster: this.#cluster };
      channel = this.#wire.channel({ address, clock: this.#clock, meant });
      this.#channels.set(address, channel);
    }
    return channel;
  }

  /** Closes every channel whose address is not among `addresses`: the pool never grows past what is in use. */
  keepOnly(addresses: ReadonlySet<string>): void {
    for (const [address, channel] of this.#channels) {
      if (addresses.has(address)) continue;
      this.#channels.delete(address);
      channel.close();
    }
  }

  /** Of all channels. */
  get underWay(): UnderWay {
    return sumUnderWay([...[...this.#channels.values()].map((channel) => channel.underWay), ...this.#branches.map((branch) => branch.underWay)]);
  }

  close(): void {
    this.#isClosed = true;
    this.keepOnly(new Set());
    for (const branch of this.#branches) branch.close();
  }
}
