import { callerQuotas } from '../alloc/api/limits.ts';
import { every, sleep } from '../base/clock.ts';
import { optional, SeqError } from '../base/errors.ts';
import type { SetConnections } from '../client/routing/set.ts';
import type { GatewayConfig } from '../config/config.ts';
import { CHECK_IN_EVERY_MS } from '../console/gateways.ts';
import { GrpcGateway } from '../gateway/grpc/server.ts';
import { isDialable } from '../model/address.ts';
import type { Cost } from '../model/operation.ts';
import type { RoutingTable } from '../model/routing.ts';
import { ChannelPool } from '../rpc/client/channel-pool.ts';
import type { GatewayStatus } from '../rpc/gen/seqsvr/v1/admin.ts';
import { ConsoleServiceService } from '../rpc/gen/seqsvr/v1/console.ts';
import { Metrics } from '../telemetry/metrics.ts';
import {
  addCallMetrics,
  addCertificateMetrics,
  addLimiterMetrics,
  addRoutingMetrics,
} from '../telemetry/node-metrics.ts';
import { withAdmin } from './admin.ts';
import { gatewayPages } from './debug-pages.ts';
import {
  budgetHostOf,
  gatewayBackend,
  gatewayClient,
  gatewayPortsOf,
  processSampler,
  withGateways,
} from './gateways.ts';
import type { ProcessContext, Running } from './process.ts';
import { nodeSecurity, type NodeSecurity, withSecurity } from './security.ts';
import { gatewayTelemetry } from './telemetry.ts';
import { programVersion } from './version.ts';

/** How often a gateway fetches the routing table, which also shows whether it reaches its cluster. */
const PROBE_EVERY_MS = 1_000;
/** The same while it has no table yet. */
const STARTING_PROBE_EVERY_MS = 200;
/** The time limit of a report to a store. A store that is down delays the gateway's stop by this much. */
const CHECK_IN_LIMIT_MS = 1_000;

/** The composition root of the role `gateway`. Resolves with the first routing table, however long that takes. */
export function serveGateway(config: GatewayConfig, context: ProcessContext): Promise<Running> {
  const security = nodeSecurity(config, context);
  return withSecurity(security, () => serveWithAdmin(config, context, security));
}

function serveWithAdmin(config: GatewayConfig, context: ProcessContext, security: NodeSecurity): Promise<Running> {
  const { clock, fail: onBug } = context;
  const { listen, advertise, adminListen, endpoints, cluster } = config;
  const metrics = new Metrics({ version: programVersion() });
  const host = {
    context,
    security,
    telemetry: gatewayTelemetry(metrics, {
      name: config.name,
      version: programVersion(),
      clock,
      alarms: security.alarms,
    }),
  };
  const sampler = processSampler(config.name, clock);
  const core = gatewayClient({ endpoints, sampler, ...optional('cluster', cluster) }, host);
  const probe = new ClusterProbe(core.sets, context);
  const quotas = callerQuotas(config.limits);
  const table = () => core.sets.home.cache.table;
  const charge = (quotaKey: string, cost: Cost): void => quotas?.charge(quotaKey, cost, clock.nowMs());
  const backend = gatewayBackend({ core, sampler, table, charge, isCutOff: () => !probe.isReachable }, host);

  let grpc: GrpcGateway | undefined;
  const isReady = (): boolean => probe.isReachable;
  const openGrpc = async (address: string) =>
    (grpc = await GrpcGateway.start({ address, advertise, wire: security.transport, onBug, ...budgetHostOf(host) }));
  const ports = [
    ...(listen === undefined ? [] : [{ protocol: 'grpc', open: () => openGrpc(listen) }]),
    ...gatewayPortsOf(config, host),
  ];
  const status = (): GatewayStatus | undefined => {
    const own = host.telemetry.gatewayStatus();
    const protocols = ports.map(({ protocol }) => protocol);
    const addresses = { grpcAddress: grpc?.address, advertise };
    return own && { ...own, ...security.expiryStatus(), tokens: security.tokenSummary(), protocols, ...addresses };
  };
  const start = () =>
    withGateways({ ports, context }, async ([first]) => {
      const stopProbing = await probe.start();
      const pool = new ChannelPool({ clock, wire: security.transport });
      const stopCheckingIn = checkInRegularly({ clock, pool, table, status, onBug });
      const stop = (): Promise<void> => {
        stopProbing();
        return stopCheckingIn();
      };
      return { address: first?.address ?? '', backend, stop };
    });
  if (adminListen === undefined) return start();

  addCertificateMetrics(metrics, security.certificatesLeft);
  addLimiterMetrics(metrics, () => grpc?.stats);
  addCallMetrics(metrics, () => grpc?.stats?.methods ?? []);
  addRoutingMetrics(metrics, table);
  metrics.gauge(
    'seqsvr_gateway_cluster_reachable',
    'Whether a node of the cluster answers this gateway (1) or not (0).',
    () => Number(isReady()),
  );
  metrics.counterOf(
    'seqsvr_gateway_over_quota_total',
    'Operations that this gateway rejected for a quota.',
    () => quotas?.refusedCount ?? 0,
  );
  const telemetry = { metrics, checks: [{ name: 'cluster reachable', isPassed: isReady }], pages: gatewayPages(table) };
  return withAdmin({ address: adminListen, config, telemetry, context, security: security.callers, start });
}

interface CheckInOptions extends Pick<ProcessContext, 'clock'> {
  readonly pool: ChannelPool;
  readonly table: () => RoutingTable | undefined;
  readonly status: () => GatewayStatus | undefined;
  readonly onBug: (error: unknown) => void;
}

/**
 * Reports to every store, so that each console shows this gateway. The returned function signs off and closes the pool.
 */
function checkInRegularly({ clock, pool, table, status, onBug }: CheckInOptions): () => Promise<void> {
  const checkIn = async (hasStopped: boolean): Promise<void> => {
    const { clusterId, stores = [] } = table() ?? {};
    const addresses = new Set(stores.map(({ address }) => address).filter(isDialable));
    pool.setCluster(clusterId);
    pool.keepOnly(addresses);
    const request = { gateway: status(), hasStopped };
    const send = (address: string) =>
      pool.to(address).call(ConsoleServiceService.checkIn, request, { timeoutMs: CHECK_IN_LIMIT_MS });
    // A store may be down or have no console. The gateway serves regardless.
    await Promise.all(
      [...addresses].map((address) => send(address).catch((error: unknown) => SeqError.is(error) || onBug(error))),
    );
  };
  let last = checkIn(false);
  const cancel = every(clock, CHECK_IN_EVERY_MS, () => {
    last = checkIn(false);
  });
  return async () => {
    cancel();
    // A report must not overtake the sign-off.
    await last;
    await checkIn(true);
    pool.close();
  };
}

/** Finds out whether a gateway reaches its cluster, and logs each change. */
class ClusterProbe {
  readonly #sets: SetConnections;
  readonly #context: Pick<ProcessContext, 'clock' | 'log'>;
  /** `undefined` before the first result. */
  #isReachable: boolean | undefined;

  constructor(sets: SetConnections, context: Pick<ProcessContext, 'clock' | 'log'>) {
    this.#sets = sets;
    this.#context = context;
  }

  /** One set is enough, so that the outage of another does not take all gateways out of service. */
  get isReachable(): boolean {
    return this.#isReachable === true;
  }

  /** Resolves once the cluster has answered, with a function that stops probing. */
  async start(): Promise<() => void> {
    const { clock } = this.#context;
    while ((await this.#probe()) !== undefined) await sleep(clock, STARTING_PROBE_EVERY_MS);
    return every(clock, PROBE_EVERY_MS, () => void this.#probe());
  }

  async #probe(): Promise<SeqError | undefined> {
    const errors = await Promise.all(this.#sets.all.map(({ deps }) => deps.route.refresh()));
    const error = errors.includes(undefined) ? undefined : errors[0];
    if (error?.code === 'CLOSED' || this.#isReachable === (error === undefined)) return error;
    this.#isReachable = error === undefined;
    if (error === undefined)
      this.#context.log.write('info', 'clusterReached', { cluster: this.#sets.home.cache.clusterId });
    else this.#context.log.write('warn', 'clusterUnreachable', { error });
    return error;
  }
}
