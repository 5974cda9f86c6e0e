import { optional, SeqError } from '../../src/base/errors.ts';
import { arbiterRole } from '../../src/daemon/arbiter.ts';
import { NEWEST_LEVEL, OLDEST_LEVEL } from '../../src/model/cluster-level.ts';
import type { Geometry } from '../../src/model/geometry.ts';
import { DEFAULT_JUMP_RATE } from '../../src/model/jump.ts';
import type { KeySlots } from '../../src/model/keys.ts';
import type { LeaseTerms } from '../../src/model/lease.ts';
import { QuarantineServer } from '../../src/store/api/quarantine-server.ts';
import type { ConfiguredMember } from '../../src/store/bootstrap.ts';
import type { StoreEvent } from '../../src/store/events.ts';
import type { StoreNode } from '../../src/store/node.ts';
import { StoreServer } from '../../src/store/server.ts';
import { drawJoiningId } from '../../src/store/storage/data-dir.ts';
import { CorruptionError, NewerDataError } from '../../src/store/storage/errors.ts';
import { DiskStorage } from '../../src/store/storage/raft-storage.ts';
import { levelNotesInMemory } from '../harness/fixtures/level-notes.ts';
import { SimDisk } from './disk.ts';
import type { SimNet } from './net.ts';
import { type MachineClock, SimProcess } from './process.ts';
import { type Listeners, simWire } from './wire.ts';
import type { World } from './world.ts';

export const CLUSTER_ID = '5e95eed0000000000000000000000001';
/** The id of an unrelated cluster. */
export const FOREIGN_CLUSTER_ID = '5e95eed0000000000000000000000002';
const BUILD = { version: 'sim', pid: 1 };

export interface StoreSettings {
  readonly geometry: Geometry;
  readonly lease: LeaseTerms;
  readonly raiseBy: bigint;
  readonly keySlots: KeySlots | undefined;
  readonly writeTimeoutMs: number | undefined;
  readonly heartbeatMs: number;
  readonly electionMinMs: number;
  readonly keepLogEntries: number;
  readonly clusterId: string;
  readonly isFoundedByOlder: boolean;
  /** The standbys of the first policy. Absent: the policy is `balanced`. */
  readonly standbys?: readonly string[] | undefined;
}

/** The callbacks through which a host reports to its simulation. */
export interface Witness {
  onStoreEvent(host: StoreHost, event: StoreEvent): void;
  /** Reports that a process has exited by itself. */
  onEnded(name: string, error: unknown): void;
  /** Reports an error that no injected fault explains. */
  onBug(name: string, error: unknown): void;
}

/** A simulated machine that runs the real StoreSvr server on its own disk and clock, and outlives its restarts. */
export class StoreHost {
  readonly name: string;
  readonly nodeId: number;
  readonly disk: SimDisk;
  readonly machine: MachineClock;
  process: SimProcess | undefined;
  server: StoreServer | undefined;
  /** If true, the store joins an existing cluster when it starts, even if it was originally a founder. */
  joins = false;
  isUpgraded = false;
  isRemoved = false;
  /** True for the first process on a founder's machine, which may imitate an older release. */
  isFirstRun = true;
  /** True if the store's data was damaged or its disk skips syncs, until the store has caught up as a voter again. */
  isSuspect = false;
  /** The members in its config file. */
  members: readonly ConfiguredMember[];
  readonly #world: World;
  readonly #net: SimNet;
  readonly #listeners: Listeners;
  readonly #settings: StoreSettings;
  readonly #witness: Witness;
  readonly #levelNotes = levelNotesInMemory();

  constructor(options: {
    readonly name: string;
    readonly nodeId: number;
    readonly machine: MachineClock;
    readonly world: World;
    readonly net: SimNet;
    readonly listeners: Listeners;
    readonly settings: StoreSettings;
    readonly members: readonly ConfiguredMember[];
    readonly witness: Witness;
  }) {
    this.name = options.name;
    this.nodeId = options.nodeId;
    this.machine = options.machine;
    this.#world = options.world;
    this.#net = options.net;
    this.#listeners = options.listeners;
    this.#settings = options.settings;
    this.members = options.members;
    this.#witness = options.witness;
    this.disk = new SimDisk(options.world.fork());
  }

  get address(): string {
    return `${this.name}:1`;
  }

  get peerAddress(): string {
    return `${this.name}:2`;
  }

  /** The running node, or undefined while the store is down or quarantined. */
  get node(): StoreNode | undefined {
    return this.process?.isAlive === true ? this.server?.node : undefined;
  }

  get isUp(): boolean {
    return this.process?.isAlive === true;
  }

  /** Starts a process, whose startup then proceeds in simulated time. */
  start(): void {
    if (this.isUp) return;
    const process = new SimProcess({ name: this.name, host: this.name, world: this.#world, machine: this.machine });
    this.isFirstRun = this.process === undefined && !this.joins;
    this.process = process;
    this.server = undefined;
    process.onEnd(() => this.disk.processEnded());
    process.due(1, 'start', false, () => {
      this.#serve(process).catch((error: unknown) => this.#ended(process, error));
    });
  }

  /** Imitates SIGKILL. */
  kill(): void {
    this.process?.kill();
  }

  /** The machine loses its power. Returns how many acknowledged writes its disk lost. */
  powerLoss(): number {
    const lostCount = this.disk.powerLost();
    this.process?.kill();
    return lostCount;
  }

  async #serve(process: SimProcess): Promise<void> {
    const { quarantine } = this.disk;
    if (quarantine !== undefined) return this.#serveQuarantined(process);
    const { random } = process;
    const nodeId = this.joins ? drawJoiningId(random) : this.nodeId;
    const dataDir = this.disk.dataDir({ clusterId: this.#settings.clusterId, nodeId, nodeUuid: random.id128() });
    const { identity } = dataDir;
    const begin = this.joins
      ? ({ type: 'joining' } as const)
      : ({ type: 'founding', voters: this.members.map(({ id }) => id) } as const);
    const onFatal = (error: unknown): void => this.#ended(process, error);
    const opened = await DiskStorage.open(dataDir, begin, onFatal, this.disk.mountedBy(process));
    if (!process.isAlive) return;
    const {
      geometry,
      lease,
      raiseBy,
      keySlots,
      writeTimeoutMs,
      heartbeatMs,
      electionMinMs,
      keepLogEntries,
      isFoundedByOlder,
    } = this.#settings;
    const server = await StoreServer.serve(
      {
        name: this.name,
        listen: this.address,
        peerListen: this.peerAddress,
        advertise: this.address,
        peerAdvertise: this.peerAddress,
        members: this.members,
        standbys: this.#settings.standbys,
        bootstrap: {
          geometry,
          lease,
          raiseBy,
          ...optional('keySlots', keySlots),
          ...optional('writeTimeoutMs', writeTimeoutMs),
        },
        heartbeatMs,
        electionMinMs,
        keepLogEntries,
        jumpRate: DEFAULT_JUMP_RATE,
        knownLevel: isFoundedByOlder && this.isFirstRun ? OLDEST_LEVEL : NEWEST_LEVEL,
        levelNotes: { file: this.#levelNotes, notes: await this.#levelNotes.read() },
        build: BUILD,
        makeArbiter: (node) => {
          // The simulated operator creates a cluster on any empty stores, also by mistake.
          node.permitCreation();
          return arbiterRole(node, { clock: process.clock, onFatal });
        },
        clock: process.clock,
        wire: simWire(process, this.#net, this.#listeners, this),
        random,
        observe: (event) => this.#witness.onStoreEvent(this, event),
        onFatal,
        onRemoved: () => {
          this.isRemoved = true;
          this.#ended(process, new SeqError('PERMISSION_DENIED', `${this.name} was removed`));
        },
      },
      identity,
      opened,
    );
    if (process.isAlive) this.server = server;
  }

  async #serveQuarantined(process: SimProcess): Promise<void> {
    const { quarantine, identity } = this.disk;
    if (quarantine === undefined) return;
    const server = await QuarantineServer.start({
      name: this.name,
      clusterId: this.#settings.clusterId,
      identity,
      quarantine,
      listen: this.address,
      advertise: this.address,
      peerAdvertise: this.peerAddress,
      build: BUILD,
      clock: process.clock,
      wire: simWire(process, this.#net, this.#listeners, this),
      setAside: () => {
        this.disk.wipe('put aside');
        this.joins = true;
        return Promise.resolve('aside');
      },
      onFatal: (error) => this.#ended(process, error),
    });
    void server.rejoined.then(async () => {
      await server.stop();
      if (process.isAlive) await this.#serve(process);
    });
  }

  /**
   * Ends the process as the product's main function would, after recording any corruption as a quarantine. A broken
   * invariant counts as a bug regardless of earlier faults.
   */
  #ended(process: SimProcess, error: unknown): void {
    if (!process.isAlive) return;
    if (error instanceof CorruptionError && this.disk.quarantine === undefined) {
      const newer = error instanceof NewerDataError && { highestCeiling: String(error.highestCeiling) };
      this.disk.quarantine = { reason: error.message, sinceUnixMs: Math.floor(process.clock.wallMs()), ...newer };
      if (this.disk.injuries.length === 0) this.#witness.onBug(this.name, error);
    } else if (!(error instanceof SeqError) && !(error instanceof CorruptionError) && !isDiskError(error)) {
      this.#witness.onBug(this.name, error);
    }
    this.#witness.onEnded(this.name, error);
    process.kill();
  }
}

function isDiskError(error: unknown): boolean {
  return error instanceof Error && error.message.startsWith('IO error: ');
}
