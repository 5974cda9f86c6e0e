import { EventThrottle } from '../base/observer.js';
import { SeqClient, type SeqClientOptions } from '../client/client.js';
import type { GATEWAY_PORTS } from '../config/ports.js';
import type { Backend, Gateway } from '../gateway/backend.js';
import { RedisGateway } from '../gateway/redis/server.js';
import { HttpGateway } from '../gateway/server.js';
import { withoutQuota } from '../rpc/transport.js';
import type { ProcessContext, Running } from './process.js';
import type { NodeSecurity } from './security.js';
import type { GatewayTelemetry } from './telemetry.js';

type GatewayKey = keyof typeof GATEWAY_PORTS;

/** What the gateways need from their process. */
export interface GatewayHost {
  readonly context: Pick<ProcessContext, 'clock' | 'random' | 'log' | 'fail'>;
  readonly security: Pick<NodeSecurity, 'transport' | 'callers'>;
  /** `undefined` without an admin port. */
  readonly telemetry?: GatewayTelemetry | undefined;
}

/** A configured port and how to open it. */
export interface GatewayPort {
  readonly protocol: string;
  readonly open: () => Promise<Gateway>;
}

const OPENERS: Readonly<Record<GatewayKey, (address: string, host: GatewayHost) => Promise<Gateway>>> = {
  httpListen: async (address, { context: { clock, fail }, security, telemetry }) => {
    const observe = telemetry?.observeGateway ?? (() => undefined);
    const gateway = await HttpGateway.start({ address, clock, observe, security: security.callers, onBug: fail });
    telemetry?.watchGateway(gateway);
    return gateway;
  },
  redisListen: async (address, { context: { clock, fail }, security, telemetry }) => {
    const gateway = await RedisGateway.start({ address, clock, security: security.callers, onBug: fail });
    telemetry?.watchRedis(gateway);
    return gateway;
  },
};

/** Lists the ports of GATEWAY_PORTS that a config enables. */
export function gatewayPortsOf(
  config: { readonly [Key in GatewayKey]?: string | undefined },
  host: GatewayHost,
): GatewayPort[] {
  return (Object.keys(OPENERS) as GatewayKey[]).flatMap((key) => {
    const address = config[key];
    return address === undefined
      ? []
      : [{ protocol: key.replace('Listen', ''), open: () => OPENERS[key](address, host) }];
  });
}

/**
 * Runs a node with its gateways. They listen BEFORE the node starts, so a port conflict fails early without side
 * effects. They close AFTER the node stops, because load balancers are slow to notice a drain; by then other AllocSvrs
 * own the node's uids. The backend's client is closed last.
 */
export async function withGateways(
  { ports, log }: { readonly ports: readonly GatewayPort[]; readonly log: ProcessContext['log'] },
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
        await Promise.all(gateways.map((gateway) => gateway.untilQuiet()));
        await stopAll();
        await running.backend.client.close();
      },
    };
  } catch (error) {
    await stopAll();
    throw error;
  }
}

/**
 * Creates the client through which the gateways reach other processes. A gateway authorizes and charges its own caller
 * first. The client then uses the node's certificate, whose role may take numbers and is exempt from quotas.
 */
export function gatewayClient(options: Pick<SeqClientOptions, 'endpoints' | 'cluster'>, host: GatewayHost): SeqClient {
  const { clock, random, log } = host.context;
  const client = SeqClient.lazy({ ...options, clock, random, wire: withoutQuota(host.security.transport) });
  const violations = new EventThrottle({ clock });
  client.on('monotonicityViolation', (violation) =>
    violations.emit((leftOutCount) => log.write('error', 'monotonicityViolated', { ...violation, leftOutCount })),
  );
  host.telemetry?.watchClient(client);
  return client;
}
