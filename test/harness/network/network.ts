import { execFileSync } from 'node:child_process';
import { messageOf } from '../../../src/base/errors.ts';

/** The direction of a cut, seen from a node: packets from the peer, packets to the peer, or both. */
export type Way = 'in' | 'out' | 'both';

/**
 * A network of local namespaces, which are called places here and are joined by a bridge. The test process uses the
 * bridge's address. Traffic between two places can be dropped in one or both directions, without notifying either end.
 */
export class Network {
  readonly #tag: string;
  readonly #places = new Map<string, number>();
  readonly #subnet: string;

  private constructor(tag: string) {
    this.#tag = tag;
    // Tests that run side by side share a subnet only if their pids differ by a multiple of 10,000.
    this.#subnet = `10.${200 + (Math.floor(process.pid / 250) % 40)}.${process.pid % 250}`;
  }

  /** Returns the reason why network namespaces are unavailable on this machine, or undefined if they are available. */
  static whyNot(): string | undefined {
    try {
      for (const tool of ['ip', 'nft']) execFileSync(tool, ['-V'], { stdio: 'ignore' });
      execFileSync('ip', ['netns', 'add', `sqp${process.pid}`], { stdio: 'pipe' });
      execFileSync('ip', ['netns', 'del', `sqp${process.pid}`], { stdio: 'pipe' });
      return undefined;
    } catch (error) {
      return (
        'network namespaces are not to be had here (root, iproute2 and nftables are needed): ' +
        messageOf(error).split('\n', 1)[0]
      );
    }
  }

  /** Creates a network with one namespace for each of `names`. There can be at most 200. */
  static create(names: readonly string[]): Network {
    const network = new Network(`sq${process.pid}`);
    try {
      network.#build();
      for (const name of names) network.add(name);
      return network;
    } catch (error) {
      network.dispose();
      throw error;
    }
  }

  /** Adds a namespace with this name, and connects it to the bridge. */
  add(place: string): void {
    const number = this.#places.size + 2;
    this.#places.set(place, number);
    const [namespace, port] = [this.#namespaceOf(place), this.#portOf(place)];
    run(['ip', 'netns', 'add', namespace]);
    run(['ip', 'link', 'add', port, 'type', 'veth', 'peer', 'name', 'eth0', 'netns', namespace]);
    run(['ip', 'link', 'set', port, 'master', this.#tag, 'up']);
    run(['ip', '-n', namespace, 'addr', 'add', `${this.hostOf(place)}/24`, 'dev', 'eth0']);
    for (const device of ['eth0', 'lo']) run(['ip', '-n', namespace, 'link', 'set', device, 'up']);
    this.#nft(place, RULES);
  }

  has(place: string): boolean {
    return this.#places.has(place);
  }

  /** The address of the test process, which is outside all namespaces. */
  get outside(): string {
    return `${this.#subnet}.1`;
  }

  hostOf(place: string): string {
    return `${this.#subnet}.${this.#numberOf(place)}`;
  }

  /** Returns the command prefix that runs a program in the place's namespace. */
  prefixOf(place: string): readonly string[] {
    return ['ip', 'netns', 'exec', this.#namespaceOf(place)];
  }

  /**
   * Starts dropping packets between a place and a peer, which is another place or `outside`. The filter is installed in
   * the namespace of `place`.
   */
  cut(place: string, peer: string, way: Way): void {
    const host = peer === 'outside' ? this.outside : this.hostOf(peer);
    for (const side of ['in', 'out'] as const)
      if (way === side || way === 'both') this.#nft(place, `add element inet chaos ${side} { ${host} }`);
  }

  /** Starts dropping a random `percent` of the packets to and from a place. `percent` must be in [1, 99]. */
  lose(place: string, percent: number): void {
    this.#nft(place, `add rule inet chaos loss numgen random mod 100 < ${percent} counter name lost drop`);
  }

  /** Drops what others send to these TCP ports of a place. The connections that the place opens still work. */
  blockPorts(place: string, ports: readonly number[]): void {
    this.#nft(place, `add rule inet chaos loss iifname "eth0" tcp dport { ${ports.join(', ')} } counter name cut drop`);
  }

  /** From now on a place cannot connect to its own address, as behind a NAT without loopback. */
  hideOwnAddress(place: string): void {
    this.#nft(place, `insert rule inet chaos output ip daddr ${this.hostOf(place)} drop`);
  }

  heal(place: string): void {
    this.#nft(place, 'flush set inet chaos in\nflush set inet chaos out\nflush chain inet chaos loss');
  }

  /** Returns how many of a place's packets have been dropped since its creation, by cuts and by random loss. */
  dropped(place: string): { readonly cut: number; readonly lost: number } {
    const listed = execFileSync('ip', ['netns', 'exec', this.#namespaceOf(place), 'nft', 'list', 'counters'], {
      encoding: 'utf8',
    });
    const count = (name: string): number =>
      Number(new RegExp(`counter ${name} \\{\\s*packets (\\d+)`).exec(listed)?.[1] ?? 0);
    return { cut: count('cut'), lost: count('lost') };
  }

  dispose(): void {
    for (const place of this.#places.keys()) {
      // Delete the link explicitly. A namespace and its link survive while a closed connection still waits for its
      // peer.
      quietly(['ip', 'link', 'del', this.#portOf(place)]);
      quietly(['ip', 'netns', 'del', this.#namespaceOf(place)]);
    }
    quietly(['ip', 'link', 'del', this.#tag]);
  }

  #build(): void {
    run(['ip', 'link', 'add', this.#tag, 'type', 'bridge']);
    run(['ip', 'addr', 'add', `${this.outside}/24`, 'dev', this.#tag]);
    run(['ip', 'link', 'set', this.#tag, 'up']);
  }

  #nft(place: string, script: string): void {
    run([...this.prefixOf(place), 'nft', '-f', '-'], script);
  }

  #namespaceOf(place: string): string {
    return `${this.#tag}n${this.#numberOf(place)}`;
  }

  #portOf(place: string): string {
    return `${this.#tag}v${this.#numberOf(place)}`;
  }

  #numberOf(place: string): number {
    const number = this.#places.get(place);
    if (number === undefined) throw new Error(`no place is called ${place}`);
    return number;
  }
}

const RULES = `table inet chaos {
  counter cut { }
  counter lost { }
  set in { type ipv4_addr; }
  set out { type ipv4_addr; }
  chain loss { }
  chain input { type filter hook input priority 0; iifname "lo" accept; ip saddr @in counter name cut drop; jump loss; }
  chain output { type filter hook output priority 0; oifname "lo" accept;
    ip daddr @out counter name cut drop; jump loss; }
}`;

function run([command = '', ...args]: readonly string[], input = ''): void {
  execFileSync(command, args, { input, stdio: ['pipe', 'pipe', 'pipe'] });
}

/** Runs a cleanup command without throwing. It prints any error, unless the target does not exist. */
function quietly(command: readonly string[]): void {
  try {
    run(command);
  } catch (error) {
    if (!/No such|Cannot find/.test(messageOf(error))) console.error(messageOf(error));
  }
}
