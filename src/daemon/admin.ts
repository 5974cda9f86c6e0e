import { optional } from '../base/errors.ts';
import type { Observer } from '../base/observer.ts';
import type { NodeConfig } from '../config/config.ts';
import { ConsoleHandler } from '../console/handler.ts';
import { Monitor, type Sample } from '../console/overview.ts';
import { splitAddress } from '../model/address.ts';
import type { AuditEvent } from '../rpc/auth/audit.ts';
import type { GetStatusResponse } from '../rpc/gen/seqsvr/v1/admin.ts';
import type { Transport } from '../rpc/transport.ts';
import { AdminServer, type PrimaryCheck, type ReadinessCheck } from '../telemetry/admin-server.ts';
import { type DebugOptions, Profiler } from '../telemetry/debug-handler.ts';
import { eventLogger } from '../telemetry/log.ts';
import type { Metrics } from '../telemetry/metrics.ts';
import { nodeQueries, type QueryNodes } from './console-samples.ts';
import { configPage, type Pages } from './debug-pages.ts';
import type { ProcessContext, Running } from './process.ts';
import type { PortSecurity } from './security.ts';
import { SeqError } from '../base/errors.ts';

/** The metrics, readiness checks and debug pages of a node's admin port. */
export interface Telemetry<Event, Node> {
  readonly metrics: Metrics;
  readonly checks: readonly ReadinessCheck[];
  readonly primary?: PrimaryCheck;
  /** The pages under /debug. */
  readonly pages: Pages;
  readonly observe: Observer<Event>;
  /** The fields that an admin port adds to the node's status. */
  adminStatus(): Partial<GetStatusResponse>;
  /** Records the bound `host:port` of the admin port. */
  listening(address: string): void;
  /** Collects what the console shows. Rejects with UNAVAILABLE until the node has a routing table. */
  readonly sample: (query: QueryNodes) => Promise<Sample>;
  /** Attaches the started node. Until then the node is not ready and its stats are 0. */
  watch(node: Node): void;
}

/**
 * Runs a node with an admin port. The port opens BEFORE the node starts, so a port conflict fails early without side
 * effects, and probes are answered while the node waits for its peers. The port closes after the node stops.
 */
export async function withAdmin(options: {
  /** `host:port` of the admin port. */
  readonly address: string;
  readonly config: NodeConfig;
  /** Without `sample` there is no console. */
  readonly telemetry: Pick<Telemetry<never, never>, 'metrics' | 'checks' | 'primary' | 'pages'> &
    Partial<Pick<Telemetry<never, never>, 'listening' | 'sample'>>;
  readonly context: Pick<ProcessContext, 'clock' | 'log' | 'logThreshold' | 'recentLog' | 'fail' | 'whyNotStarted'>;
  /** `undefined` if TLS is disabled. */
  readonly security?: PortSecurity | undefined;
  /** The transport over which the console queries the other nodes. Defaults to plaintext gRPC. */
  readonly wire?: Transport | undefined;
  readonly start: () => Promise<Running>;
}): Promise<Running> {
  const { address, config, telemetry, context, security, start } = options;
  let isStopping = false;
  const checks = [...telemetry.checks, { name: 'not stopping', isPassed: () => !isStopping }];
  if (security !== undefined) checks.push({ name: 'certificate valid', isPassed: () => !security.hasExpired() });
  const debug: DebugOptions = {
    pages: {
      ...telemetry.pages,
      config: () => configPage(config),
      logs: () => ({ lines: context.recentLog?.read() ?? [] }),
    },
    threshold: context.logThreshold,
    profiler: new Profiler(context),
    audit: eventLogger<AuditEvent>(context.log.component('audit')),
  };
  const nodes = nodeQueries(context.clock, options.wire);
  const { sample } = telemetry;
  const explain = (error: unknown): never => {
    const message = context.whyNotStarted?.();
    throw message !== undefined && SeqError.is(error, 'UNAVAILABLE') ? error.with({ message }) : error;
  };
  const monitor = sample && new Monitor(context.clock, () => sample(nodes.query).catch(explain));
  const hostName = splitAddress(config.advertise ?? config.listen ?? address).host;
  const page = optional(
    'console',
    monitor && new ConsoleHandler({ overview: () => monitor.overview(), table: () => monitor.table(), hostName }),
  );
  const { clock, fail: onBug } = context;
  const admin = await AdminServer.start({
    address,
    clock,
    security,
    metrics: telemetry.metrics,
    checks,
    whyNotStarted: context.whyNotStarted,
    primary: telemetry.primary,
    debug,
    ...page,
    onBug,
  });
  telemetry.listening?.(admin.address);
  context.log.write('info', 'adminListening', { address: admin.address });
  try {
    const running = await start();
    return {
      address: running.address,
      stop: async () => {
        isStopping = true;
        await running.stop();
        await admin.close();
        nodes.close();
      },
    };
  } catch (error) {
    await admin.close();
    nodes.close();
    throw error;
  }
}
