import { hostname } from 'node:os';
import type { Clock } from '../base/clock.ts';
import type { MonotonicityViolation } from '../client/order-checker.ts';
import { EventThrottle } from '../base/observer.ts';
import type { Holder } from '../base/shares.ts';
import type { ClientCore } from '../client/core.ts';
import type { LocalWatchOpener, ClientCoreOptions } from '../client/options.ts';
import type { GATEWAY_PORTS } from '../config/ports.ts';
import { Backend, type BackendOptions, sharedCore } from '../gateway/backend.ts';
import type { BudgetHost, BudgetName } from '../gateway/budget.ts';
import { DRAIN_LIMITS } from '../gateway/drain.ts';
import type { Gateway } from '../gateway/port.ts';
import { RedisGateway } from '../gateway/redis/server.ts';
import { HttpGateway } from '../gateway/http/server.ts';
import { withoutQuota } from '../rpc/transport.ts';
import { CallSampler } from '../service/call-sampler.ts';
import type { ProcessContext, Running } from './process.ts';
import type { NodeSecurity } from './security.ts';
import { releasedWithinMsOf } from './stop-limits.ts';
import type { GatewayTelemetry } from './telemetry.ts';

/** A stopping process fails the calls that are left after this time, so that their errors still leave its ports. */
const LAST_CALLS_MS = DRAIN_LIMITS.drainMs - 400;

type GatewayKey = keyof typeof GATEWAY_PORTS;
type GatewaysConfig = { readonly [Key in GatewayKey]?: string | undefined } & { readonly redisIgnoreExpire?: boolean };
type Opener = (address: string, host: GatewayHost, config: GatewaysConfig) => Promise<Gateway>;

/** What the gateways need from their process. */
export interface GatewayHost {
  readonly context: Pick<
    ProcessContext,
    'clock' | 'random' | 'log' | 'fail' | 'isSingleNode' | 'stopLimitMs' | 'whyNotStarted'
  >;
  readonly security: Pick<NodeSecurity, 'transport' | 'callers' | 'onPassword'>;
  /** `undefined` without an admin port. */
  readonly telemetry?: GatewayTelemetry | undefined;
}

/** A configured port and how to open it. */
export interface GatewayPort {
  readonly protocol: string;
  readonly open: () => Promise<Gateway>;
}

interface GatewaysOptions extends Pick<GatewayHost, 'context'> {
  readonly ports: readonly GatewayPort[];
}

const OPENERS: Readonly<Record<GatewayKey, Opener>> = {
  httpListen: async (address, host) => {
    const { telemetry } = host;
    const observe = telemetry?.observeGateway ?? (() => undefined);
    const gateway = await HttpGateway.start({ address, observe, ...portOptionsOf(host) });
    telemetry?.watchGateway(gateway);
    return gateway;
  },
  redisListen: async (address, host, { redisIgnoreExpire: ignoresExpire }) => {
    const expireSetting = host.context.isSingleNode ? '--redis-ignore-expire' : undefined;
    const limits = { releasedWithinMs: releasedWithinMsOf(host.context.stopLimitMs) };
    const gateway = await RedisGateway.start({ address, ignoresExpire, expireSetting, limits, ...portOptionsOf(host) });
    host.telemetry?.watchRedis(gateway);
    return gateway;
  },
};

function portOptionsOf(host: GatewayHost) {
  const { callers, onPassword } = host.security;
  const { fail: onBug, whyNotStarted } = host.context;
  return { ...budgetHostOf(host), security: callers, onPassword, onBug, whyNotStarted };
}

/** Counts every refusal for a full share, and logs some, because a metric cannot name the caller. */
export function budgetHostOf({ context: { clock, log }, telemetry }: GatewayHost): BudgetHost {
  const lines = new EventThrottle({ clock });
  const onShareFull = (budget: BudgetName, { name: caller }: Holder): void => {
    telemetry?.shareFull(budget);
    lines.emit((leftOutCount) => log.write('warn', 'shareFull', { budget, caller, leftOutCount }));
  };
  return { clock, onShareFull };
}

/** Lists the ports of GATEWAY_PORTS that a config enables. */
export function gatewayPortsOf(config: GatewaysConfig, host: GatewayHost): GatewayPort[] {
  return (Object.keys(OPENERS) as GatewayKey[]).flatMap((key) => {
    const address = config[key];
    return address === undefined
      ? []
      : [{ protocol: key.replace('Listen', ''), open: () => OPENERS[key](address, host, config) }];
  });
}

/**
 * Runs a node with its gateways. They listen BEFORE the node starts, so a port conflict fails early without side
 * effects. They close AFTER the node stops, because load balancers are slow to notice a drain; by then other AllocSvrs
 * own the node's uids. The backend is closed last.
 */
export async function withGateways(
  { ports, context: { clock, log, isSingleNode } }: GatewaysOptions,
  start: (gateways: readonly Gateway[]) => Promise<Running & { readonly backend: Backend }>,
): Promise<Running> {
  const gateways: Gateway[] = [];
  const stopAll = () => Promise.all(gateways.map((gateway) => gateway.stop()));
  try {
    for (const { protocol, open } of ports) {
      const gateway = await open();
      gateways.push(gateway);
      log.write('info', 'gatewayListening', { address: gateway.address, protocol });
    }
    const running = await start(gateways);
    for (const gateway of gateways) gateway.serve(running.backend);
    return {
      address: running.address,
      stop: async () => {
        for (const gateway of gateways) gateway.drain();
        await running.stop();
        // A single node waits for neither a load balancer nor a takeover.
        if (!isSingleNode) await Promise.all(gateways.map((gateway) => gateway.untilQuiet()));
        const cancel = clock.after(isSingleNode ? 0 : LAST_CALLS_MS, () => void running.backend.close());
        await stopAll();
        cancel();
        await running.backend.close();
      },
    };
  } catch (error) {
    await stopAll();
    throw error;
  }
}

/** Creates the sampler for all ports of a process. Gateways may share a name, so it adds the host and the pid. */
export function processSampler(name: string, clock: Clock): CallSampler {
  return new CallSampler({ clock, node: `${name}@${hostname().replaceAll(/[^\w.-]/g, '_')}/${process.pid}` });
}

/**
 * Creates the client through which the gateways reach other processes. A gateway authorizes and charges its own caller
 * first. The client then uses the node's certificate, whose role may take numbers and is exempt from quotas.
 */
export function gatewayClient(
  { sampler, ...options }: Pick<ClientCoreOptions, 'endpoints' | 'cluster'> & { readonly sampler: CallSampler },
  host: GatewayHost,
  watchLocally?: LocalWatchOpener,
): ClientCore {
  const { clock, random, log } = host.context;
  const wire = withoutQuota(host.security.transport, sampler.node);
  const client = sharedCore({ ...options, clock, random, wire }, watchLocally);
  const violations = new EventThrottle({ clock });
  client.events.on('monotonicityViolation', (violation) =>
    violations.emit((leftOutCount) =>
      log.write('error', 'monotonicityViolated', { ...withoutKey(violation), leftOutCount }),
    ),
  );
  host.telemetry?.watchClient(client);
  return client;
}

export function gatewayBackend(options: Omit<BackendOptions, keyof BudgetHost>, host: GatewayHost): Backend {
  return new Backend({ ...options, isCertificateExpired: host.security.callers?.hasExpired, ...budgetHostOf(host) });
}

/** A key may be personal data, so the log names its slot. */
export function withoutKey({ key, uid, ...numbers }: MonotonicityViolation) {
  return { uid: key === undefined ? uid : undefined, keySlot: key === undefined ? undefined : Number(uid), ...numbers };
}
