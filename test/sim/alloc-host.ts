import type { SealedCounters } from '../../src/alloc/counters/counters.ts';
import type { AllocEvent } from '../../src/alloc/events.ts';
import type { SavedCounters } from '../../src/alloc/handoff/handoff.ts';
import type { KnownStoresFile } from '../../src/alloc/known-stores.ts';
import type { AllocNode } from '../../src/alloc/node.ts';
import { AllocServer, type AllocServerOptions } from '../../src/alloc/server.ts';
import { SeqError } from '../../src/base/errors.ts';
import { type Incarnation, parseIncarnation } from '../../src/model/ids.ts';
import type { WatchCountersResponse } from '../../src/rpc/gen/seqsvr/v1/seq.ts';
import type { SimNet } from './net.ts';
import { type MachineClock, SimProcess } from './process.ts';
import { type Listeners, simWire } from './wire.ts';
import type { World } from './world.ts';

export interface AllocWitness {
  onAllocEvent(host: AllocHost, event: AllocEvent): void;
  reached(situation: string): void;
  onEnded(name: string, error: unknown): void;
  onBug(name: string, error: unknown): void;
}

/** A simulated machine that runs the real AllocSvr server, and outlives its restarts. */
export class AllocHost implements SavedCounters {
  readonly name: string;
  readonly machine: MachineClock;
  process: SimProcess | undefined;
  server: AllocServer | undefined;
  /** The incarnation of the current or most recent process. */
  incarnation: Incarnation | undefined;
  isUpgraded = false;
  isDraining = false;
  /** Imitates a faulty node, which accepts calls for any cluster until it has registered. */
  acceptsAnyClusterAtStart = false;
  /** Change it only while the process is down. */
  port = 1;
  #knownStores: Awaited<ReturnType<KnownStoresFile['read']>>;
  #saved: { readonly counters: readonly SealedCounters[]; readonly clusterId: string } | undefined;
  #options: {
    readonly zone: string;
    /** The cluster that the AllocSvr is configured to join. If undefined, it joins the first one that answers. */
    readonly clusterId?: string | undefined;
    readonly stores: readonly string[];
    readonly savesStores?: boolean;
    readonly stabilityLimits?: AllocServerOptions['stabilityLimits'];
    readonly renewEveryMs: number;
    readonly raiseAheadMs: number;
    readonly world: World;
    readonly net: SimNet;
    readonly listeners: Listeners;
    readonly witness: AllocWitness;
  };

  constructor(name: string, machine: MachineClock, options: AllocHost['options']) {
    this.name = name;
    this.machine = machine;
    this.#options = options;
  }

  get options() {
    return this.#options;
  }

  get address(): string {
    return `${this.name}:${this.port}`;
  }

  get isUp(): boolean {
    return this.process?.isAlive === true;
  }

  /** The running node, or undefined while the process is down or has not registered. */
  get node(): AllocNode | undefined {
    return this.isUp ? this.server?.node : undefined;
  }

  get ignoresTarget(): boolean {
    return this.acceptsAnyClusterAtStart && this.server === undefined;
  }

  /** Edits the config file, which the next start reads. The data directory stays. */
  configure(changes: { readonly clusterId: string; readonly stores: readonly string[] }): void {
    this.#options = { ...this.#options, ...changes };
  }

  start(): void {
    if (this.isUp) return;
    const { world, net, listeners, zone, clusterId, stores, renewEveryMs, raiseAheadMs, witness } = this.#options;
    const process = new SimProcess({ name: this.name, host: this.name, world, machine: this.machine });
    this.process = process;
    this.server = undefined;
    this.isDraining = false;
    const incarnation = parseIncarnation(process.random.id128());
    this.incarnation = incarnation;
    const onFatal = (error: unknown): void => this.#ended(process, error);
    process.due(1, 'start', false, () => {
      AllocServer.start({
        id: this.name,
        listen: this.address,
        zone,
        clusterId,
        stores,
        saved: this,
        stabilityLimits: this.#options.stabilityLimits,
        knownStores: {
          read: () => Promise.resolve(this.#knownStores),
          write: (known) => {
            if (this.#options.savesStores === true) this.#knownStores = known;
            return Promise.resolve();
          },
        },
        incarnation,
        renewEveryMs,
        standbyRenewEveryMs: 2 * renewEveryMs,
        raiseAheadMs,
        clock: process.clock,
        wire: simWire(process, net, listeners, this),
        random: process.random,
        observe: (event) => witness.onAllocEvent(this, event),
        onFatal,
        version: 'sim',
      }).then((server) => {
        if (process.isAlive) this.server = server;
      }, onFatal);
    });
  }

  kill(): void {
    this.process?.kill();
  }

  /** Imitates SIGTERM: the AllocSvr hands off its sections and then exits. */
  drain(): void {
    const { process, server } = this;
    if (process === undefined || server === undefined || this.isDraining) return this.kill();
    this.isDraining = true;
    process.due(0, 'SIGTERM', true, () => {
      server.drainAndStop().then(
        () => process.kill(),
        (error: unknown) => this.#ended(process, error),
      );
    });
  }

  /**
   * Checks that only a node with a lease sends watch heartbeats. Otherwise readers would stay with a node that may have
   * lost their sections.
   */
  onWatchResponse({ events }: WatchCountersResponse): void {
    const { node } = this;
    const { witness } = this.#options;
    if (node?.table === undefined) return;
    const waits = events.filter(({ stable }) => stable === undefined).map(({ latestStableInMs }) => latestStableInMs);
    if (new Set(waits).size > 5) witness.reached('watch.spread');
    if (events.length > 0) return;
    if (node.leaseLeftMsAt(this.machine.now()) > 0) witness.reached('watch.heartbeat');
    else witness.onBug(this.name, new Error('a watch got a heartbeat from an AllocSvr without a lease'));
  }

  save(counters: readonly SealedCounters[], clusterId: string): Promise<number> {
    this.#saved = { counters: [...counters], clusterId };
    return Promise.resolve(counters.length);
  }

  load({
    clusterId,
  }: {
    readonly clusterId: string;
  }): Promise<readonly SealedCounters[] | { readonly refused: string }> {
    const saved = this.#saved;
    if (saved === undefined) return Promise.resolve([]);
    return Promise.resolve(saved.clusterId === clusterId ? saved.counters : { refused: 'of another cluster' });
  }

  remove(): Promise<undefined> {
    this.#saved = undefined;
    return Promise.resolve(undefined);
  }

  #ended(process: SimProcess, error: unknown): void {
    if (!process.isAlive) return;
    if (!(error instanceof SeqError)) this.#options.witness.onBug(this.name, error);
    this.#options.witness.onEnded(this.name, error);
    process.kill();
  }
}
