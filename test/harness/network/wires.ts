import { type ChildProcess, spawn } from 'node:child_process';
import { join } from 'node:path';
import { projectRoot } from '../project-root.ts';
import type { Place } from '../cluster/cluster.ts';
import { Network } from './network.ts';
import { Proxy, type ProxyCounts, type ProxyFaults, type ProxyRoute, type Way } from './proxy.ts';
import type { ProxyAnswer, ProxyOrder } from './proxy-main.ts';
import { SourceFinder } from './source-finder.ts';

/** The name of the place where the test process and its clients run. */
export const OUTSIDE = 'outside';

/** Injects network faults into the connections of a cluster. Faults accumulate until heal() is called. */
export interface Wires {
  readonly kind: 'namespaces' | 'loopback';
  placeOf(name: string): Place;
  /** Opens a proxy in front of a node, which forwards the connections to `route` to that node. */
  front(name: string, route: ProxyRoute): Promise<void>;
  /** Blocks all traffic in these directions, without notifying either end. */
  cut(ways: readonly Way[]): Promise<void>;
  /** Drops this percentage of a node's packets. It works only if `kind` is 'namespaces'. */
  lose(name: string, percent: number): void;
  /** Drops the packets that come to these ports of a node. Only where `kind` is 'namespaces'. */
  blockPorts(name: string, ports: readonly number[]): void;
  /** Sets the proxy faults for the connections to a node. */
  disturb(name: string, faults: Omit<ProxyFaults, 'held'>): Promise<void>;
  /** Removes all faults. */
  heal(): Promise<void>;
  /** Returns how much traffic the faults have affected since the start. */
  counts(): Promise<WireCounts>;
  dispose(): void;
}

/**
 * `cut` and `lost` count dropped packets, or the chunks that a proxy held back. `ended` counts the connections that
 * were closed in the middle of a message.
 */
export interface WireCounts {
  readonly cut: number;
  readonly lost: number;
  readonly delayed: number;
  readonly ended: number;
}

/**
 * Runs each node in its own network namespace. With `isProxied`, each namespace also has a proxy in front of its node.
 */
export class NamespaceWires implements Wires {
  readonly kind = 'namespaces';
  readonly #network = Network.create([]);
  readonly #proxies = new Map<string, RemoteProxy>();
  readonly #names: string[] = [];
  readonly #isProxied: boolean;

  constructor({ isProxied }: { readonly isProxied: boolean }) {
    this.#isProxied = isProxied;
  }

  placeOf(name: string): Place {
    if (!this.#network.has(name)) {
      this.#network.add(name);
      this.#names.push(name);
    }
    return {
      host: this.#network.hostOf(name),
      prefix: this.#network.prefixOf(name),
      ...(this.#isProxied && { listenHost: '127.0.0.1' }),
    };
  }

  async front(name: string, route: ProxyRoute): Promise<void> {
    const proxy = this.#proxies.get(name) ?? new RemoteProxy(name, this.#network.prefixOf(name));
    this.#proxies.set(name, proxy);
    await proxy.order({ open: route });
  }

  cut(ways: readonly Way[]): Promise<void> {
    // Drop packets at the receiver. The test process has no packet filter, so packets to it are dropped at the sender.
    for (const { from, to } of ways) {
      if (to === OUTSIDE) this.#network.cut(from, OUTSIDE, 'out');
      else this.#network.cut(to, from, 'in');
    }
    return Promise.resolve();
  }

  lose(name: string, percent: number): void {
    this.#network.lose(name, percent);
  }

  blockPorts(name: string, ports: readonly number[]): void {
    this.#network.blockPorts(name, ports);
  }

  async disturb(name: string, faults: ProxyFaults): Promise<void> {
    await this.#proxies.get(name)?.order({ faults });
  }

  async heal(): Promise<void> {
    for (const name of this.#names) this.#network.heal(name);
    await Promise.all([...this.#proxies.values()].map((proxy) => proxy.order({ faults: {} })));
  }

  async counts(): Promise<WireCounts> {
    const dropped = this.#names.map((name) => this.#network.dropped(name));
    const proxied = await Promise.all([...this.#proxies.values()].map((proxy) => proxy.order({})));
    const sum = (counts: readonly number[]): number => counts.reduce((total, count) => total + count, 0);
    return {
      cut: sum(dropped.map(({ cut }) => cut)),
      lost: sum(dropped.map(({ lost }) => lost)),
      delayed: sum(proxied.map(({ delayed }) => delayed)),
      ended: sum(proxied.map(({ cut }) => cut)),
    };
  }

  dispose(): void {
    for (const proxy of this.#proxies.values()) proxy.close();
    this.#network.dispose();
  }
}

/**
 * Runs all nodes on loopback, each behind a proxy in this process. The source of a connection is identified by the
 * process that owns its socket.
 */
export class LoopbackWires implements Wires {
  readonly kind = 'loopback';
  readonly #proxies = new Map<string, Proxy>();
  readonly #faults = new Map<string, ProxyFaults>();
  readonly #sources: SourceFinder;
  #held: readonly Way[] = [];

  /** `pids` returns the name of each running node, by pid. */
  constructor(pids: () => ReadonlyMap<number, string>) {
    this.#sources = new SourceFinder(pids);
  }

  placeOf(): Place {
    return { host: '127.0.0.1', listenHost: '127.0.0.1' };
  }

  async front(name: string, route: ProxyRoute): Promise<void> {
    const proxy =
      this.#proxies.get(name) ??
      new Proxy({ place: name, sourceOf: (socket) => this.#sources.placeOf(socket) ?? OUTSIDE });
    this.#proxies.set(name, proxy);
    await proxy.open(route);
  }

  cut(ways: readonly Way[]): Promise<void> {
    this.#held = [...this.#held, ...ways];
    this.#apply();
    return Promise.resolve();
  }

  blockPorts(): void {
    throw new Error('ports can be blocked in network namespaces only');
  }

  lose(): void {
    throw new Error('packets can be lost at random in network namespaces only');
  }

  disturb(name: string, faults: ProxyFaults): Promise<void> {
    this.#faults.set(name, faults);
    this.#apply();
    return Promise.resolve();
  }

  heal(): Promise<void> {
    this.#held = [];
    this.#faults.clear();
    this.#apply();
    return Promise.resolve();
  }

  counts(): Promise<WireCounts> {
    const sum = (of: keyof ProxyCounts): number =>
      [...this.#proxies.values()].reduce((total, { counts }) => total + counts[of], 0);
    return Promise.resolve({ cut: sum('held'), lost: 0, delayed: sum('delayed'), ended: sum('cut') });
  }

  dispose(): void {
    for (const proxy of this.#proxies.values()) proxy.close();
  }

  #apply(): void {
    for (const [name, proxy] of this.#proxies) proxy.apply({ ...this.#faults.get(name), held: this.#held });
  }
}

/** Controls a proxy in another network namespace. The proxy is a child process, which exits when this process does. */
class RemoteProxy {
  readonly #process: ChildProcess;
  readonly #waiting = new Map<number, (answer: ProxyAnswer) => void>();
  #orders = 0;

  constructor(name: string, prefix: readonly string[]) {
    const [command, ...args] = [
      ...prefix,
      process.execPath,
      join(projectRoot, 'test', 'harness', 'network', 'proxy-main.ts'),
      name,
    ];
    this.#process = spawn(command, args, { stdio: ['ignore', 'inherit', 'inherit', 'ipc'] });
    this.#process.on('message', (answer: ProxyAnswer) => this.#waiting.get(answer.id)?.(answer));
  }

  order(order: Omit<ProxyOrder, 'id'>): Promise<ProxyCounts> {
    const id = this.#orders++;
    return new Promise((resolve, reject) => {
      this.#waiting.set(id, ({ counts, error }) => {
        this.#waiting.delete(id);
        if (error === undefined) resolve(counts);
        else reject(new Error(error));
      });
      this.#process.send({ ...order, id }, (error) => error !== null && reject(error));
    });
  }

  close(): void {
    this.#process.kill('SIGKILL');
  }
}
