import { optional, SeqError } from '../../src/base/errors.js';
import { arbiterRole } from '../../src/daemon/arbiter.js';
import { NEWEST_LEVEL } from '../../src/model/cluster-level.js';
import type { Geometry } from '../../src/model/geometry.js';
import type { KeySlots } from '../../src/model/keys.js';
import type { LeaseTerms } from '../../src/model/lease.js';
import { QuarantineServer } from '../../src/store/api/quarantine-server.js';
import type { ConfiguredMember } from '../../src/store/bootstrap.js';
import type { StoreEvent } from '../../src/store/events.js';
import type { StoreNode } from '../../src/store/node.js';
import { StoreServer } from '../../src/store/server.js';
import { drawJoiningId } from '../../src/store/storage/data-dir.js';
import { CorruptionError } from '../../src/store/storage/errors.js';
import { DiskStorage } from '../../src/store/storage/raft-storage.js';
import { levelNotesInMemory } from '../harness/fixtures/level-notes.js';
import { SimDisk } from './disk.js';
import type { SimNet } from './net.js';
import { type MachineClock, SimProcess } from './process.js';
import { type Listeners, simWire } from './wire.js';
import type { World } from './world.js';

export const CLUSTER_ID = '5e95eed0000000000000000000000001';
/** Of a cluster that has nothing to do with it. */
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

/** What hosts tell the run that they belong to. */
export interface Witness {
  onStoreEvent(host: StoreHost, event: StoreEvent): void;
  /** A process ended by itself. */
  onEnded(name: string, error: unknown): void;
  /** Something happened that no fault explains. */
  onBug(name: string, error: unknown): void;
}

/** One machine with a StoreSvr on it: the real server on its own disk and clock, run after run. */
export class StoreHost {
  readonly name: string;
  readonly nodeId: number;
  readonly disk: SimDisk;
  readonly machine: MachineClock;
  process: SimProcess | undefined;
  server: StoreServer | undefined;
  /** It comes as a joiner, whatever founded the cluster. */
  joins = false;
  isUpgraded = false;
  isRemoved = false;
  /** This process is the first on its machine, and may be one of an older program. */
  isFirstRun = true;
  /** Its data was hurt, or its disk lies, and it has not shown since that it is a good member. */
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

  /** Undefined while it is down or quarantined. */
  get node(): StoreNode | undefined {
    return this.process?.isAlive === true ? this.server?.node : undefined;
  }

  get isUp(): boolean {
    return this.process?.isAlive === true;
  }

  /** Starts a process; what it does goes on in the world's time. */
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

  /** As SIGKILL. */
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
        knownLevel: isFoundedByOlder && this.isFirstRun ? 0 : NEWEST_LEVEL,
        levelNotes: { file: this.#levelNotes, notes: await this.#levelNotes.read() },
        build: BUILD,
        makeArbiter: (node) => arbiterRole(node, { clock: process.clock, onFatal }),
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
   * The process ends, as main would let it: damage is noted first. A broken invariant is a bug whatever came before.
   */
  #ended(process: SimProcess, error: unknown): void {
    if (!process.isAlive) return;
    if (error instanceof CorruptionError && this.disk.quarantine === undefined) {
      this.disk.quarantine = { reason: error.message, sinceUnixMs: Math.floor(process.clock.wallMs()) };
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
