import { messageOf } from '../base/errors.js';
import { observeAll } from '../base/observer.js';
import type { StoreConfig } from '../config/config.js';
import { AlarmBoard } from '../model/alarms.js';
import type { Wire } from '../rpc/transport.js';
import { QuarantineServer } from '../store/api/quarantine-server.js';
import type { StoreEvent } from '../store/events.js';
import { StoreServer } from '../store/server.js';
import { findIdentity, type Identity, readQuarantine, setAside, writeQuarantine } from '../store/storage/data-dir.js';
import { DamageError } from '../store/storage/errors.js';
import { eventLogger, type LogLevel } from '../telemetry/log.js';
import { withAdmin } from './admin.js';
import { DiskWatch, storeAlarms } from './alarms.js';
import { arbiterRole } from './arbiter.js';
import { RefusedError } from './exit.js';
import type { ProcessContext, Running } from './process.js';
import { nodeSecurity, type NodeSecurity, servedBy } from './security.js';
import { storeTelemetry, type StoreTelemetry } from './telemetry.js';
import { programVersion } from './version.js';

/** What happens all the time in a healthy StoreSvr is for debugging; what an operator has to hear of is more. */
export const STORE_LEVELS = {
  written: 'debug',
  lateTick: 'warn',
  peerDown: 'warn',
  peerSlow: 'warn',
  peerDropped: 'warn',
  snapshotRefused: 'warn',
  snapshotUnreadable: 'warn',
  snapshotFailed: 'warn',
  diskStalled: 'warn',
  stateDiffers: 'error',
  removedFromCluster: 'error',
  peerRefused: 'warn',
  badMessage: 'warn',
  commandRefused: 'warn',
  settingIgnored: 'warn',
} as const satisfies { readonly [Type in StoreEvent['type']]?: LogLevel };

/** Composition root of a StoreSvr: puts it and its arbiter together with the clock, the dice and the log of its process. */
export function serveStore(config: StoreConfig, context: ProcessContext): Promise<Running> {
  const security = nodeSecurity(config.tls, context);
  return servedBy(security, () => serveWithAdmin(config, context, security));
}

function serveWithAdmin(config: StoreConfig, context: ProcessContext, security: NodeSecurity): Promise<Running> {
  const { adminListen } = config;
  if (adminListen === undefined) return serveData(config, context, security);
  const telemetry = storeTelemetry({ version: programVersion(), dataDir: config.dataDir, certificatesLeft: security.certificatesLeft });
  return withAdmin({
    address: adminListen,
    config,
    telemetry,
    context,
    security: security.callers,
    start: () => serveData(config, context, security, telemetry),
  });
}

/** What a StoreSvr is depends on its data: it may be damaged. `telemetry`: undefined without an admin port, for what nobody can read is not measured. */
function serveData(config: StoreConfig, context: ProcessContext, security: NodeSecurity, telemetry?: StoreTelemetry): Promise<Running> {
  const { dataDir } = config;
  const { clock, random } = context;
  return serveUnlessQuarantined({
    config,
    context,
    wire: security.wire,
    files: {
      read: () => readQuarantine(dataDir),
      write: (note) => writeQuarantine(dataDir, note),
      identity: () => findIdentity(dataDir),
      setAside: () => setAside(dataDir, { nowMs: clock.wallMs(), random }),
    },
    onQuarantined: (server) => telemetry?.watchQuarantined(server),
    start: (how) => startStore(config, context, { ...how, security, telemetry }),
  });
}

interface StartOptions {
  /** Of this process: a quarantined founder that was set aside comes back as a joiner. */
  readonly join: boolean;
  readonly onFatal: (error: unknown) => void;
  readonly security: NodeSecurity;
  readonly telemetry: StoreTelemetry | undefined;
}

async function startStore(config: StoreConfig, context: ProcessContext, { join, onFatal, security, telemetry }: StartOptions): Promise<Running> {
  const { clock, random, log, fail } = context;
  const { cluster, geometry, lease, raiseBy } = config;
  const logEvent = eventLogger<StoreEvent>(log.component('store'), STORE_LEVELS);
  const arbiterLog = log.component('arbiter');
  const alarms = new AlarmBoard();
  let disk: DiskWatch | undefined;
  const observers = [logEvent, storeAlarms(alarms, clock), ...(telemetry === undefined ? [] : [telemetry.observe])];
  const server = await StoreServer.start({
    ...config,
    alarms,
    diskUse: () => disk?.use,
    nodeId: join ? undefined : config.nodeId,
    wire: security.wire,
    peerWire: security.peerWire,
    clock,
    random,
    clusterId: cluster,
    bootstrap: { geometry, lease, raiseBy },
    build: { version: programVersion(), pid: process.pid },
    makeArbiter: (node) =>
      arbiterRole(node, {
        clock,
        allocsAwaited: config.awaitAllocs,
        onFatal: fail,
        onHeld: (why) => {
          arbiterLog.write('warn', why === undefined ? 'arbiterGoesOn' : 'arbiterHeld', { why });
          telemetry?.arbiterHeld(why !== undefined);
        },
        onTakenOver: (takeover) => telemetry?.takenOver(takeover),
      }),
    observe: observeAll(...observers),
    onFatal,
    onRemoved: () =>
      fail(new RefusedError(`${config.name} was removed from its cluster: its data directory never counts again, so do not start it again`)),
  });
  telemetry?.watch(server);
  disk = new DiskWatch({ alarms, clock, folder: config.dataDir });
  return {
    address: server.address,
    stop: () => {
      disk?.end();
      return server.stop();
    },
  };
}

/** What quarantine.json says. */
export interface QuarantineNote {
  readonly reason: string;
  readonly sinceUnixMs: number;
}

/** The quarantine of one data directory on disk. */
export interface QuarantineFiles {
  /** Undefined: it is not quarantined. */
  read(): Promise<QuarantineNote | undefined>;
  /** On disk when it returns: the process may end right after. A note that is there stays: the first reason counts. */
  write(note: QuarantineNote): void;
  /** Undefined: it cannot be read. */
  identity(): Promise<Identity | undefined>;
  /** Leaves an empty data directory, and resolves with where the old content is. */
  setAside(): Promise<string>;
}

export interface QuarantineParts {
  /** Hears of the server that stands in for the StoreSvr. */
  readonly onQuarantined?: ((server: QuarantineServer) => void) | undefined;
  readonly config: Pick<StoreConfig, 'name' | 'cluster' | 'join' | 'listen' | 'advertise' | 'peerAdvertise'>;
  readonly context: Pick<ProcessContext, 'clock' | 'log' | 'fail'>;
  readonly files: QuarantineFiles;
  /** How calls travel. Default: plain gRPC. */
  readonly wire?: Wire | undefined;
  /** Starts the StoreSvr. `onFatal` hears what ends it at run time. */
  readonly start: (how: { readonly join: boolean; readonly onFatal: (error: unknown) => void }) => Promise<Running>;
}

/**
 * A StoreSvr, or what stands in for it while its data cannot be believed; that one becomes a joiner in the same process
 * once an operator says so. Damage that is found at run time ends the process, and the next start finds the note of it.
 * Only damage is noted: a storage error says nothing about the data, so the next start looks for itself.
 */
export async function serveUnlessQuarantined(parts: QuarantineParts): Promise<Running> {
  const { config, files, start } = parts;
  const onFatal = (error: unknown): void => endWithNote(parts, error);
  let note = await files.read();
  if (note === undefined) {
    try {
      return await start({ join: config.join, onFatal });
    } catch (error) {
      if (!(error instanceof DamageError)) throw error;
      note = noteOf(parts, error);
      files.write(note);
    }
  }
  return serveQuarantined(parts, note, () => start({ join: true, onFatal }));
}

async function serveQuarantined(
  { config, context, files, wire, onQuarantined }: QuarantineParts,
  note: QuarantineNote,
  join: () => Promise<Running>,
): Promise<Running> {
  const { clock, log, fail } = context;
  const { name, listen, advertise, peerAdvertise } = config;
  const server = await QuarantineServer.start({
    name,
    listen,
    advertise,
    peerAdvertise,
    clock,
    wire,
    clusterId: config.cluster,
    identity: await files.identity(),
    quarantine: note,
    build: { version: programVersion(), pid: process.pid },
    setAside: () => files.setAside(),
    onFatal: fail,
  });
  onQuarantined?.(server);
  log.write('error', 'quarantined', { reason: note.reason, sinceUnixMs: note.sinceUnixMs });
  let running: Promise<Running> = Promise.resolve(server);
  void server.rejoined.then(() => {
    log.write('warn', 'rejoining', {});
    running = server.stop().then(join);
    running.catch(fail);
  });
  // Whoever stops while it changes over stops what it becomes.
  return { address: server.address, stop: async () => (await running).stop() };
}

/** Writes the note BEFORE the process ends; a disk that does not take it changes nothing about the end. */
function endWithNote(parts: QuarantineParts, error: unknown): void {
  const { context, files } = parts;
  if (error instanceof DamageError) {
    try {
      files.write(noteOf(parts, error));
    } catch (cause) {
      context.log.write('error', 'quarantineNotNoted', { error: cause });
    }
  }
  context.fail(error);
}

function noteOf({ context }: QuarantineParts, error: DamageError): QuarantineNote {
  return { reason: messageOf(error), sinceUnixMs: context.clock.wallMs() };
}
