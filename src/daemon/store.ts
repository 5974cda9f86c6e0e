import type { Arbiter } from '../arbiter/arbiter.ts';
import { messageOf } from '../base/errors.ts';
import { observeAll } from '../base/observer.ts';
import type { StoreConfig } from '../config/config.ts';
import { DEFAULT_KEY_SLOT_COUNT, drawKeySlots } from '../model/keys.ts';
import { NO_CLUSTER } from '../model/no-cluster.ts';
import type { Transport } from '../rpc/transport.ts';
import { QuarantineServer } from '../store/api/quarantine-server.ts';
import type { StoreEvent } from '../store/events.ts';
import type { StoreNode } from '../store/node.ts';
import { StoreServer, type StoreServerOptions } from '../store/server.ts';
import {
  findIdentity,
  type Identity,
  type Quarantine,
  readQuarantine,
  setAside,
  writeQuarantine,
} from '../store/storage/data-dir.ts';
import { CorruptionError, NewerDataError } from '../store/storage/errors.ts';
import { eventLogger, type LogLevel } from '../telemetry/log.ts';
import { withAdmin } from './admin.ts';
import { DiskMonitor, storeAlarms } from './alarms.ts';
import { arbiterRole } from './arbiter.ts';
import { RefusedError, RESTORE_ADVICE } from './exit.ts';
import type { ProcessContext, Running } from './process.ts';
import { nodeSecurity, type NodeSecurity, withSecurity } from './security.ts';
import { SyncProbe } from './sync-probe.ts';
import { storeTelemetry, type StoreTelemetry } from './telemetry.ts';
import { programVersion } from './version.ts';

/**
 * The log levels other than 'info': routine events are 'debug', and events that need attention are 'warn' or higher.
 */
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
  dataDeleted: 'error',
  removedFromCluster: 'error',
  peerRefused: 'warn',
  badMessage: 'warn',
  ceilingsFolded: 'warn',
  commandRefused: 'warn',
  settingIgnored: 'warn',
  fileNotUpdated: 'warn',
  countersJumped: 'warn',
  dataAgeDoubted: 'warn',
} as const satisfies { readonly [Type in StoreEvent['type']]?: LogLevel };

export interface StoreContext extends ProcessContext, Pick<StoreServerOptions, 'prepare'> {
  /** Returns the name of the AllocSvr in this process, until it serves. */
  readonly startingAlloc?: () => string | undefined;
  /** Called once the data is loaded, BEFORE the store listens or dials. */
  readonly onOpened?: (node: StoreNode, arbiter: Arbiter) => void;
  /** Called if the data is damaged. `onOpened` follows if the store rejoins. */
  readonly onQuarantined?: () => void;
  /** Called when the cluster has removed the store. It must end the process, and defaults to `fail`. */
  readonly onRemoved?: (refusal: RefusedError) => void;
}

/** The composition root of a StoreSvr: wires it and its arbiter to the clock, randomness and log of the process. */
export function serveStore(config: StoreConfig, context: StoreContext): Promise<Running> {
  const security = nodeSecurity(config, context);
  return withSecurity(security, () => serveWithAdmin(config, context, security));
}

function serveWithAdmin(config: StoreConfig, context: StoreContext, security: NodeSecurity): Promise<Running> {
  const { adminListen } = config;
  if (adminListen === undefined) return serveDataDir(config, context, security);
  const telemetry = storeTelemetry({
    version: programVersion(),
    clock: context.clock,
    dataDir: config.dataDir,
    certificatesLeft: security.certificatesLeft,
    alarms: security.alarms,
  });
  return withAdmin({
    address: adminListen,
    config,
    telemetry,
    context: { ...context, whyNotStarted: telemetry.whyNotStarted },
    security: security.callers,
    wire: security.transport,
    start: () => serveDataDir(config, context, security, telemetry),
  });
}

/**
 * Starts a StoreSvr, or a quarantine server if the data is corrupt. `telemetry` is `undefined` without an admin port,
 * because the metrics could not be read anyway.
 */
export function serveDataDir(
  config: StoreConfig,
  context: StoreContext,
  security: NodeSecurity,
  telemetry?: StoreTelemetry,
): Promise<Running> {
  const { dataDir } = config;
  const { clock, random } = context;
  return serveUnlessQuarantined({
    config,
    context,
    transport: security.transport,
    files: {
      read: () => readQuarantine(dataDir),
      write: (note) => writeQuarantine(dataDir, note),
      identity: () => findIdentity(dataDir),
      setAside: () => setAside(dataDir, { nowMs: clock.wallMs(), random }),
    },
    onQuarantined: (server) => {
      telemetry?.watchQuarantined(server);
      context.onQuarantined?.();
    },
    start: (how) => startStore(config, context, { ...how, security, telemetry }),
  });
}

interface StartOptions {
  /** Overrides `config.join`: an initial member whose quarantined data was set aside returns as a joining member. */
  readonly join: boolean;
  readonly onFatal: (error: unknown) => void;
  readonly security: NodeSecurity;
  readonly telemetry: StoreTelemetry | undefined;
}

async function startStore(
  config: StoreConfig,
  context: StoreContext,
  { join, onFatal, security, telemetry }: StartOptions,
): Promise<Running> {
  const { clock, random, log, fail, onOpened, onRemoved = fail } = context;
  const { cluster, geometry, lease, raiseBy, writeTimeoutMs, keySlots = DEFAULT_KEY_SLOT_COUNT } = config;
  const logEvent = eventLogger<StoreEvent>(log.component('store'), STORE_LEVELS);
  const arbiterLog = log.component('arbiter');
  const { alarms } = security;
  let disk: DiskMonitor | undefined;
  let probe: SyncProbe | undefined;
  const observe = observeAll(
    logEvent,
    storeAlarms(alarms, clock),
    ...(telemetry === undefined ? [] : [telemetry.observe]),
  );
  const server = await StoreServer.start({
    ...config,
    prepare: context.prepare,
    alarms,
    isCertificateExpired: security.callers?.hasExpired,
    diskUse: () => ({ dataBytes: 0, freeBytes: 0, ...disk?.usage, syncMs: probe?.syncMs }),
    adminStatus: () => ({
      ...telemetry?.adminStatus(),
      ...security.expiryStatus(),
      tokens: security.tokenSummary(),
      startingAlloc: context.startingAlloc?.(),
    }),
    consoleService: telemetry?.consoleService,
    nodeId: join ? undefined : config.nodeId,
    wire: security.transport,
    peerWire: security.peerTransport,
    clock,
    random,
    clusterId: cluster,
    bootstrap: {
      geometry,
      lease,
      raiseBy,
      writeTimeoutMs,
      keySlots: keySlots === 0 ? undefined : drawKeySlots(keySlots, random),
    },
    keySlotsInFile: config.keySlots,
    build: { version: programVersion(), pid: process.pid },
    makeArbiter: (node) => {
      const role = arbiterRole(node, {
        clock,
        allocsAwaited: config.awaitAllocs,
        onFatal: fail,
        onBlocked: (why) => {
          arbiterLog.write('warn', why === undefined ? 'arbiterGoesOn' : 'arbiterHeld', { why });
          telemetry?.arbiterBlocked(why !== undefined);
        },
        onTakenOver: (takeover) => telemetry?.takenOver(takeover),
      });
      onOpened?.(node, role.authority);
      return role;
    },
    observe,
    onFatal,
    onRemoved: () =>
      onRemoved(
        new RefusedError(
          `${config.name} was removed from its cluster: its data directory is no longer valid, ` +
            'so do not start it again; to use this machine again, ' +
            `empty its dataDir and write its file with 'seqctl member config ${config.name} --from FILE --out NEW'`,
        ),
      ),
  });
  if (server.node.awaitsCreation)
    log.write('warn', 'noCluster', { dataDir: config.dataDir, address: server.address, advice: NO_CLUSTER });
  telemetry?.watch(server);
  disk = new DiskMonitor({ alarms, clock, observe, folder: config.dataDir });
  probe = new SyncProbe({ clock, dataDir: config.dataDir, onFatal });
  return {
    address: server.address,
    stop: () => {
      disk?.stop();
      probe?.stop();
      return server.stop();
    },
  };
}

/** The file operations for quarantining a data directory. */
interface QuarantineFiles {
  /** Resolves to `undefined` if the directory is not quarantined. */
  read(): Promise<Quarantine | undefined>;
  /** Persists the note BEFORE returning, because the process may exit next. An existing note is kept. */
  write(note: Quarantine): void;
  /** Resolves to `undefined` if the identity is unreadable. */
  identity(): Promise<Identity | undefined>;
  /** Moves the content out of the data directory and resolves to its new location. */
  setAside(): Promise<string>;
}

interface QuarantineOptions {
  /** Called with the quarantine server that runs instead of the StoreSvr. */
  readonly onQuarantined?: ((server: QuarantineServer) => void) | undefined;
  readonly config: Pick<StoreConfig, 'name' | 'cluster' | 'join' | 'listen' | 'advertise' | 'peerAdvertise'>;
  readonly context: Pick<ProcessContext, 'clock' | 'log' | 'fail' | 'isSingleNode'>;
  readonly files: QuarantineFiles;
  /** Defaults to plaintext gRPC. */
  readonly transport?: Transport | undefined;
  /** Starts the StoreSvr. `onFatal` receives fatal errors that occur after startup. */
  readonly start: (how: { readonly join: boolean; readonly onFatal: (error: unknown) => void }) => Promise<Running>;
}

/**
 * Runs a StoreSvr, or a quarantine server while the data is corrupt. On an operator's request, the quarantine server is
 * replaced by a joining store in the same process.
 *
 * Corruption found at run time ends the process and leaves a note for the next start. Other storage errors leave no
 * note, because they do not imply that the data is bad.
 */
async function serveUnlessQuarantined(options: QuarantineOptions): Promise<Running> {
  const { config, files, start } = options;
  const onFatal = (error: unknown): void => failWithNote(options, error);
  let note = await files.read();
  if (note === undefined) {
    try {
      return await start({ join: config.join, onFatal });
    } catch (error) {
      if (!(error instanceof CorruptionError)) throw error;
      note = noteOf(options, error);
      files.write(note);
    }
  }
  return serveQuarantined(options, note, () => start({ join: true, onFatal }));
}

async function serveQuarantined(
  { config, context, files, transport, onQuarantined }: QuarantineOptions,
  note: Quarantine,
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
    wire: transport,
    clusterId: config.cluster,
    identity: await files.identity(),
    quarantine: note,
    build: { version: programVersion(), pid: process.pid },
    setAside: () => files.setAside(),
    onFatal: fail,
  });
  onQuarantined?.(server);
  const advice = context.isSingleNode ? `stop the node and ${RESTORE_ADVICE}` : `run 'seqctl cluster status'`;
  log.write('error', 'quarantined', { reason: note.reason, sinceUnixMs: note.sinceUnixMs, advice });
  let running: Promise<Running> = Promise.resolve(server);
  void server.rejoined.then(() => {
    log.write('warn', 'rejoining', {});
    running = server.stop().then(join);
    running.catch(fail);
  });
  // A stop during the switch waits for the joining store and stops it.
  return { address: server.address, stop: async () => (await running).stop() };
}

/** Writes the note BEFORE exiting. The process exits even if the write fails. */
function failWithNote(options: QuarantineOptions, error: unknown): void {
  const { context, files } = options;
  if (error instanceof CorruptionError) {
    try {
      files.write(noteOf(options, error));
    } catch (cause) {
      context.log.write('error', 'quarantineNotNoted', { error: cause });
    }
  }
  context.fail(error);
}

function noteOf({ context }: QuarantineOptions, error: CorruptionError): Quarantine {
  const newer = error instanceof NewerDataError && { highestCeiling: String(error.highestCeiling) };
  return { reason: messageOf(error), sinceUnixMs: context.clock.wallMs(), ...newer };
}
