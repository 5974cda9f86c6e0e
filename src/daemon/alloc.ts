import type { AllocEvent } from '../alloc/events.ts';
import { NameInUseError, RetiredError } from '../alloc/registration.ts';
import { AllocServer, type AllocServerOptions } from '../alloc/server.ts';
import { assert } from '../base/assert.ts';
import { optional, type SeqError } from '../base/errors.ts';
import { observeAll } from '../base/observer.ts';
import type { AllocConfig } from '../config/config.ts';
import type { Backend, Local } from '../gateway/backend.ts';
import type { Cost } from '../model/operation.ts';
import { processHosts } from '../rpc/client/host-cache.ts';
import type { Transport } from '../rpc/transport.ts';
import type { CallSampler } from '../service/call-sampler.ts';
import { StoreClient } from '../store/client/client.ts';
import { eventLogger, type LogLevel } from '../telemetry/log.ts';
import { withAdmin } from './admin.ts';
import { allocAlarms } from './alarms.ts';
import { outlastDnsCaches } from './dns-caches.ts';
import { ExitReporter, reportLogger } from './exit-reporter.ts';
import { RefusedError } from './exit.ts';
import { gatewayBackend, gatewayClient, gatewayPortsOf, processSampler, withGateways } from './gateways.ts';
import { Incarnations } from './incarnations.ts';
import { isLocalAddress } from './own-address.ts';
import { ProcessNote, RUNTIME_DIR_ENV } from './process-note.ts';
import type { ProcessContext, Running } from './process.ts';
import { nodeSecurity, type NodeSecurity, withSecurity } from './security.ts';
import { allocTelemetry, type AllocTelemetry } from './telemetry.ts';
import { programVersion } from './version.ts';
import { stopLimitsOf } from './stop-limits.ts';

/**
 * The log levels other than 'info': routine events are 'debug', and events that need attention are 'warn' or higher.
 */
export const ALLOC_LEVELS = {
  leaseRenewed: 'debug',
  maxSeqRaised: 'debug',
  windowEmpty: 'debug',
  registerFailed: 'warn',
  renewalFailed: 'warn',
  leaseLost: 'warn',
  renewalsSpedUp: 'warn',
  clockJumped: 'warn',
  eventLoopLagged: 'warn',
  watchEnded: 'warn',
  raiseFailed: 'warn',
  raiseRefused: 'warn',
  drainFailed: 'warn',
  releaseFailed: 'warn',
  ownershipConfirmed: 'debug',
  confirmationFailed: 'warn',
  floorAboveCurrent: 'error',
  reservationExpired: 'warn',
  reservationLate: 'warn',
  handoffInstalled: 'debug',
  handoffFellBack: 'warn',
  handoffUnfinished: 'warn',
  handoffBroken: 'warn',
  countersRefused: 'warn',
  countersNotSaved: 'warn',
  storesNotSaved: 'warn',
  fatal: 'fatal',
} as const satisfies { readonly [Type in AllocEvent['type']]?: LogLevel };

export interface AllocContext extends ProcessContext {
  /**
   * Present if the process also runs a store, so that it must outlive an incarnation. A stop calls `onDrained` once the
   * sections have left, before the gateways close. Each attempt to register awaits `requireMember` first.
   */
  readonly besideStore?: { readonly onDrained: () => void; readonly requireMember: () => Promise<void> };
}

/** The composition root of an AllocSvr: wires it to the clock, randomness and log of the process. */
export function serveAlloc(config: AllocConfig, context: AllocContext): Promise<Running> {
  const security = nodeSecurity(config, context);
  return withSecurity(security, () => serveWithAdmin(config, context, security));
}

function serveWithAdmin(config: AllocConfig, context: AllocContext, security: NodeSecurity): Promise<Running> {
  const { adminListen } = config;
  if (adminListen === undefined) return startWithGateways(config, context, security);
  const telemetry = allocTelemetry({
    name: config.name,
    version: programVersion(),
    clock: context.clock,
    certificatesLeft: security.certificatesLeft,
    alarms: security.alarms,
  });
  return withAdmin({
    address: adminListen,
    config,
    telemetry,
    context,
    security: security.callers,
    wire: security.transport,
    start: () => startWithGateways(config, context, security, telemetry),
  });
}

function startWithGateways(
  config: AllocConfig,
  context: AllocContext,
  security: NodeSecurity,
  telemetry?: AllocTelemetry,
): Promise<Running> {
  const ports = gatewayPortsOf(config, { context, security, telemetry });
  if (ports.length === 0) return startAlloc(config, context, security, telemetry);
  return withGateways({ ports, context }, () => startBehindGateways(config, context, security, telemetry));
}

/** Starts an AllocSvr and the backend of its gateways. The backend always uses the newest incarnation. */
export async function startBehindGateways(
  config: AllocConfig,
  context: AllocContext,
  security: NodeSecurity,
  telemetry?: AllocTelemetry,
): Promise<Running & { readonly backend: Backend }> {
  const host = { context, security, telemetry };
  const { server, sampler, ...running } = await startAlloc(config, context, security, telemetry);
  const local: Local = {
    tryServe: (operation, now, from) => server().local.tryServe(operation, now, from),
    explain: (request) => server().local.explain(request),
    adoptExchange: (stream, handlers) => server().adoptExchange(stream, handlers),
    takeKeys: (keys, now) => server().local.takeKeys(keys, now),
    takeKey: (key, count, now) => server().local.takeKey(key, count, now),
  };
  const options = {
    core: gatewayClient({ endpoints: [running.address], sampler }, host, (address) => server().watchLocally(address)),
    sampler,
    local,
    table: () => server().node.table,
    setMap: () => server().node.routing.sets,
    charge: (quotaKey: string, cost: Cost) => server().charge(quotaKey, cost),
    isCutOff: () => server().node.hasLeaseExpired,
    isActive: () => server().node.isActive,
    balancers: telemetry?.primary.balancers,
  };
  return { ...running, backend: gatewayBackend(options, host) };
}

/** `telemetry` is `undefined` without an admin port, because the metrics could not be read anyway. */
async function startAlloc(
  config: AllocConfig,
  context: AllocContext,
  { transport, alarms, callers, expiryStatus, tokenSummary }: NodeSecurity,
  telemetry?: AllocTelemetry,
): Promise<Running & { readonly server: () => AllocServer; readonly sampler: CallSampler }> {
  const logAlloc = eventLogger<AllocEvent>(context.log.component('alloc'), ALLOC_LEVELS);
  const logAudit = eventLogger<AllocEvent>(context.log.component('audit'));
  const logEvent = (event: AllocEvent): void => (event.type === 'largeAdvance' ? logAudit(event) : logAlloc(event));
  let started: AllocServer | undefined;
  const { updateNote, isPredecessorDead } = keepNote(config, context, transport);
  const onTable = (): void => {
    if (started === undefined) return;
    preloadHosts(started);
    updateNote(started);
  };
  const observers = [
    logEvent,
    ({ type }: AllocEvent) => type === 'tableAdopted' && onTable(),
    allocAlarms(alarms, context.clock),
    ...(telemetry === undefined ? [] : [telemetry.observe]),
  ];
  const hostAddresses = await outlastDnsCaches(config, { ...context, wire: transport });
  const sampler = processSampler(config.name, context.clock);
  const options: AllocServerOptions = {
    hostAddresses,
    sampler,
    alarms,
    whyNotStarted: context.whyNotStarted,
    isCertificateExpired: callers?.hasExpired,
    adminStatus: () => ({
      ...telemetry?.adminStatus(),
      ...expiryStatus(),
      tokens: tokenSummary(),
      unreachedOwner: (config.httpListen ?? config.redisListen) && started?.node.unreachedOwner,
    }),
    id: config.name,
    listen: config.listen,
    ...optional('advertise', config.advertise),
    zone: config.zone,
    stores: [...config.stores],
    renewEveryMs: config.renewEveryMs,
    standbyRenewEveryMs: config.standbyRenewEveryMs,
    raiseAheadMs: config.raiseAheadMs,
    isStrict: config.strict,
    limits: config.limits,
    ...optional('dataDir', config.dataDir),
    clusterId: config.cluster,
    wire: transport,
    clock: context.clock,
    random: context.random,
    observe: observeAll(...observers),
    beforeRegistering: context.besideStore?.requireMember,
    onFatal: (error) => context.fail(error),
    version: programVersion(),
  };
  const { besideStore, incarnation } = context;
  const incarnations = new Incarnations({
    ...context,
    start: async (onEnded) => {
      // Two processes with one name would supersede each other for ever, so only a retired one registers again.
      const ifRetired = (error: SeqError): void =>
        error instanceof RetiredError ? onEnded(error) : context.fail(error);
      // A supervisor can report the death only of an incarnation that it has chosen, so it starts the next one itself.
      const alone = incarnation === undefined ? { onEnded: ifRetired } : { incarnation };
      const own = besideStore === undefined ? alone : { onEnded };
      // The gateways know the first address, so a port that was picked then must stay.
      const listen = config.advertise === undefined ? (started?.address ?? config.listen) : config.listen;
      const isRestart = isPredecessorDead && started === undefined;
      const mayHaveNamesake = !isRestart && config.advertise !== undefined && !isLocalAddress(config.advertise);
      started = await AllocServer.start({ ...options, ...own, listen, mayHaveNamesake }).catch(refuseIfNameInUse);
      onTable();
      telemetry?.watch(started);
      return started;
    },
  });
  await incarnations.start();
  const server = (): AllocServer => {
    assert(started !== undefined, 'an incarnation has started');
    return started;
  };
  const stop = async (): Promise<void> => {
    await incarnations.stop(stopLimitsOf(context.stopLimitMs).drainMs);
    updateNote(undefined);
    besideStore?.onDrained();
  };
  return { address: server().address, server, sampler, stop };
}

/** A refusal ends the whole process for good, because a store beside such an AllocSvr is a copy too. */
function refuseIfNameInUse(error: unknown): never {
  if (!(error instanceof NameInUseError)) throw error;
  throw new RefusedError(
    `${error.message}: this machine is a clone or was replaced; ` +
      'disable its services, or remove its data and configs and set it up as a new machine',
  );
}

/**
 * Reports a predecessor that is proven dead, without delaying the start. `updateNote` notes the running
 * incarnation, or removes the note after a clean stop.
 */
function keepNote(
  config: AllocConfig,
  context: ProcessContext,
  wire: Transport,
): { readonly updateNote: (server?: AllocServer) => void; readonly isPredecessorDead: boolean } {
  const { clock, random, log } = context;
  const folder = process.env[RUNTIME_DIR_ENV];
  if (!folder) return { updateNote: () => undefined, isPredecessorDead: false };
  const note = new ProcessNote({ folder, name: config.name });
  const withSeeds = (stores: readonly string[]): string[] => [...new Set([...stores, ...config.stores])];
  const dead = note.provenDead(config.cluster);
  if (dead !== undefined) {
    const store = new StoreClient({
      endpoints: withSeeds(dead.stores),
      clusterId: dead.clusterId,
      clock,
      random,
      wire,
    });
    void new ExitReporter({ store, clock, observe: reportLogger(log) }).reportProven(dead);
  }
  const updateNote = (server?: AllocServer): void => {
    const table = server?.node.table;
    try {
      if (server === undefined || table?.clusterId === undefined) return note.remove();
      const { id: allocId, incarnation } = server.node;
      const stores = withSeeds(table.stores.map(({ address }) => address));
      note.write({ allocId, incarnation, clusterId: table.clusterId, stores, tls: config.tls });
    } catch (error) {
      log.write('warn', 'processNoteFailed', { error });
    }
  };
  return { updateNote, isPredecessorDead: dead !== undefined };
}

/** Looks up the other nodes before they are needed, because the leader or an owner may change during a DNS outage. */
function preloadHosts(server: AllocServer): void {
  const { stores = [], allocs = [] } = server.node.table ?? {};
  void processHosts.preload([...stores, ...allocs].map(({ address }) => address));
}
