import type { AllocEvent } from '../alloc/events.js';
import { AllocServer } from '../alloc/server.js';
import { optional } from '../base/errors.js';
import { Notices, observeAll, type Observer } from '../base/observer.js';
import { SeqClient } from '../client/client.js';
import type { AllocConfig } from '../config/config.js';
import type { Backend } from '../gateway/endpoints.js';
import { type GatewayEvent, HttpGateway } from '../gateway/server.js';
import { AlarmBoard } from '../model/alarms.js';
import { countedWire } from '../rpc/transport.js';
import { eventLogger, type LogLevel } from '../telemetry/log.js';
import { withAdmin } from './admin.js';
import { allocAlarms } from './alarms.js';
import type { ProcessContext, Running } from './process.js';
import { nodeSecurity, type NodeSecurity, servedBy } from './security.js';
import { allocTelemetry, type AllocTelemetry } from './telemetry.js';
import { programVersion } from './version.js';

/** What happens all the time in a healthy AllocSvr is for debugging; what an operator has to hear of is more. */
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
  handoffBroken: 'warn',
  countersRefused: 'warn',
  countersNotSaved: 'warn',
  storesNotSaved: 'warn',
  fatal: 'fatal',
} as const satisfies { readonly [Type in AllocEvent['type']]?: LogLevel };

/** Composition root of an AllocSvr: puts it together with the clock, the dice and the log of its process. */
export function serveAlloc(config: AllocConfig, context: ProcessContext): Promise<Running> {
  const security = nodeSecurity(config.tls, context);
  return servedBy(security, () => serveWithAdmin(config, context, security));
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

/** `telemetry`: undefined without an admin port, for what nobody can read is not measured. */
async function startAlloc(config: AllocConfig, context: ProcessContext, { wire }: NodeSecurity, telemetry?: AllocTelemetry): Promise<RunningAlloc> {
  const logEvent = eventLogger<AllocEvent>(context.log.component('alloc'), ALLOC_LEVELS);
  const alarms = new AlarmBoard();
  const observers = [logEvent, allocAlarms(alarms, context.clock), ...(telemetry === undefined ? [] : [telemetry.observe])];
  const server = await AllocServer.start({
    alarms,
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
    wire,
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
    charge: (payer, cost) => server.charge(payer, cost),
    stop: () => server.drainAndStop(),
  };
}

/** An AllocSvr that serves. */
export interface RunningAlloc extends Running, Pick<Backend, 'table' | 'charge'> {}

export interface WithGatewayOptions {
  /** `host:port` of the gateway. */
  readonly address: string;
  readonly context: Pick<ProcessContext, 'clock' | 'random' | 'log' | 'fail'>;
  readonly security: Pick<NodeSecurity, 'wire' | 'callers'>;
  readonly observe: Observer<GatewayEvent>;
  /** Given the gateway once it listens. */
  readonly watch: (gateway: HttpGateway) => void;
  /** Given the client that it calls with. */
  readonly watchClient: (client: SeqClient) => void;
  /** Starts the AllocSvr behind it. */
  readonly start: () => Promise<RunningAlloc>;
}

/**
 * Runs an AllocSvr with an HTTP gateway beside it. The gateway listens BEFORE the node starts, so that a port in use is a plain message and costs
 * nothing, and closes AFTER the node has: load balancers learn late that a node is leaving, and other AllocSvrs have its uids by then. It calls as a client does, for a uid may be another owner's: with
 * the certificate of its node, whose role may take numbers, once it has found that its own caller may.
 */
export async function withGateway({ address, context, security, observe, watch, watchClient, start }: WithGatewayOptions): Promise<Running> {
  const { clock, random, log } = context;
  const gateway = await HttpGateway.start({ address, clock, observe, security: security.callers, onBug: context.fail });
  watch(gateway);
  log.write('info', 'gatewayListening', { address: gateway.address });
  try {
    const running = await start();
    const client = SeqClient.lazy({ endpoints: [running.address], clock, random, wire: countedWire(security.wire) });
    const violations = new Notices({ clock });
    client.on('monotonicityViolation', (violation) =>
      violations.tell((leftOutCount) => log.write('error', 'monotonicityViolated', { ...violation, leftOutCount })),
    );
    watchClient(client);
    gateway.serve({ client, table: running.table, charge: running.charge });
    return {
      address: running.address,
      stop: async () => {
        gateway.leave();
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
