import type { AllocEvent } from '../alloc/events.js';
import { AllocServer } from '../alloc/server.js';
import { optional } from '../base/errors.js';
import { EventThrottle, observeAll, type Observer } from '../base/observer.js';
import { SeqClient } from '../client/client.js';
import type { AllocConfig } from '../config/config.js';
import type { Backend } from '../gateway/endpoints.js';
import { type GatewayEvent, HttpGateway } from '../gateway/server.js';
import { ActiveAlarms } from '../model/alarms.js';
import { withoutQuota } from '../rpc/transport.js';
import { eventLogger, type LogLevel } from '../telemetry/log.js';
import { withAdmin } from './admin.js';
import { allocAlarms } from './alarms.js';
import type { ProcessContext, Running } from './process.js';
import { nodeSecurity, type NodeSecurity, withSecurity } from './security.js';
import { allocTelemetry, type AllocTelemetry } from './telemetry.js';
import { programVersion } from './version.js';

/** The log levels other than 'info': routine events are 'debug', and events that need attention are 'warn' or higher. */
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
  handoffInstalled: 'debug',
  handoffFellBack: 'warn',
  handoffUnfinished: 'warn',
  handoffBroken: 'warn',
  countersRefused: 'warn',
  countersNotSaved: 'warn',
  storesNotSaved: 'warn',
  fatal: 'fatal',
} as const satisfies { readonly [Type in AllocEvent['type']]?: LogLevel };

/** A running AllocSvr, with the methods that its gateway needs. */
interface RunningAlloc extends Running, Pick<Backend, 'table' | 'charge'> {}

/** The composition root of an AllocSvr: wires it to the clock, randomness and log of the process. */
export function serveAlloc(config: AllocConfig, context: ProcessContext): Promise<Running> {
  const security = nodeSecurity(config.tls, context);
  return withSecurity(security, () => serveWithAdmin(config, context, security));
}

function serveWithAdmin(config: AllocConfig, context: ProcessContext, security: NodeSecurity): Promise<Running> {
  const { adminListen } = config;
  if (adminListen === undefined) return startWithGateway(config, context, security);
  const telemetry = allocTelemetry({ version: programVersion(), clock: context.clock, certificatesLeft: security.certificatesLeft });
  return withAdmin({
    address: adminListen,
    config,
    telemetry,
    context,
    security: security.callers,
    start: () => startWithGateway(config, context, security, telemetry),
  });
}

function startWithGateway(config: AllocConfig, context: ProcessContext, security: NodeSecurity, telemetry?: AllocTelemetry): Promise<Running> {
  const start = (): Promise<RunningAlloc> => startAlloc(config, context, security, telemetry);
  if (config.httpListen === undefined) return start();
  return withGateway({
    address: config.httpListen,
    context,
    security,
    observe: (event) => telemetry?.observeGateway(event),
    watch: (gateway) => telemetry?.watchGateway(gateway),
    watchClient: (client) => telemetry?.watchClient(client),
    start,
  });
}

/** `telemetry` is `undefined` without an admin port, because the metrics could not be read anyway. */
async function startAlloc(
  config: AllocConfig,
  context: ProcessContext,
  { transport }: NodeSecurity,
  telemetry?: AllocTelemetry,
): Promise<RunningAlloc> {
  const logEvent = eventLogger<AllocEvent>(context.log.component('alloc'), ALLOC_LEVELS);
  const alarms = new ActiveAlarms();
  const observers = [logEvent, allocAlarms(alarms, context.clock), ...(telemetry === undefined ? [] : [telemetry.observe])];
  const server = await AllocServer.start({
    alarms,
    adminStatus: () => telemetry?.adminStatus(),
    id: config.name,
    listen: config.listen,
    ...optional('advertise', config.advertise),
    zone: config.zone,
    stores: [...config.stores],
    renewEveryMs: config.renewEveryMs,
    raiseAheadMs: config.raiseAheadMs,
    isStrict: config.strict,
    limits: config.limits,
    ...optional('dataDir', config.dataDir),
    clusterId: config.cluster,
    ...optional('incarnation', context.incarnation),
    wire: transport,
    clock: context.clock,
    random: context.random,
    observe: observeAll(...observers),
    onFatal: (error) => context.fail(error),
    version: programVersion(),
  });
  telemetry?.watch(server);
  return {
    address: server.address,
    table: () => server.node.table,
    charge: (quotaKey, cost) => server.charge(quotaKey, cost),
    stop: () => server.drainAndStop(),
  };
}

interface WithGatewayOptions {
  /** `host:port` of the gateway. */
  readonly address: string;
  readonly context: Pick<ProcessContext, 'clock' | 'random' | 'log' | 'fail'>;
  readonly security: Pick<NodeSecurity, 'transport' | 'callers'>;
  readonly observe: Observer<GatewayEvent>;
  /** Called once the gateway listens. */
  readonly watch: (gateway: HttpGateway) => void;
  /** Called with the gateway's internal client. */
  readonly watchClient: (client: SeqClient) => void;
  /** Starts the AllocSvr behind the gateway. */
  readonly start: () => Promise<RunningAlloc>;
}

/**
 * Runs an AllocSvr with an HTTP gateway. The gateway listens BEFORE the node starts, so a port conflict fails early
 * without side effects. It closes AFTER the node stops, because load balancers are slow to notice a drain; by then
 * other AllocSvrs own the node's uids.
 *
 * A uid may belong to another owner, so the gateway calls through an ordinary client. It authorizes the HTTP caller
 * first, then uses the node's certificate, whose role may take numbers.
 */
export async function withGateway({ address, context, security, observe, watch, watchClient, start }: WithGatewayOptions): Promise<Running> {
  const { clock, random, log } = context;
  const gateway = await HttpGateway.start({ address, clock, observe, security: security.callers, onBug: context.fail });
  watch(gateway);
  log.write('info', 'gatewayListening', { address: gateway.address });
  try {
    const running = await start();
    const client = SeqClient.lazy({ endpoints: [running.address], clock, random, wire: withoutQuota(security.transport) });
    const violations = new EventThrottle({ clock });
    client.on('monotonicityViolation', (violation) =>
      violations.emit((leftOutCount) => log.write('error', 'monotonicityViolated', { ...violation, leftOutCount })),
    );
    watchClient(client);
    gateway.serve({ client, table: running.table, charge: running.charge });
    return {
      address: running.address,
      stop: async () => {
        gateway.drain();
        await running.stop();
        await gateway.untilQuiet();
        await gateway.stop();
        await client.close();
      },
    };
  } catch (error) {
    await gateway.stop();
    throw error;
  }
}
