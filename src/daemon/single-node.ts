import { dirname } from 'node:path';
import { sleep } from '../base/clock.ts';
import { invalid, messageOf } from '../base/errors.ts';
import type { AllocConfig, GatewayConfig, StoreConfig } from '../config/config.ts';
import { GrpcGateway } from '../gateway/grpc/server.ts';
import type { StoreNode } from '../store/node.ts';
import type { OpenedStorage } from '../store/storage/raft-storage.ts';
import { withAdmin } from './admin.ts';
import { type AllocContext, startBehindGateways } from './alloc.ts';
import { serveCombined } from './combined.ts';
import { QUARANTINED } from './exit.ts';
import { budgetHostOf, gatewayPortsOf, withGateways } from './gateways.ts';
import { withLocalToken } from './local-token.ts';
import type { ProcessContext, Running } from './process.ts';
import { nodeSecurity, withSecurity } from './security.ts';
import { readLastRunMs, removeLastRun, requireSoleMember } from './single-node-data.ts';
import { serveDataDir, type StoreContext } from './store.ts';
import { allocTelemetry, storeTelemetry } from './telemetry.ts';
import { programVersion } from './version.ts';

/** The question follows the log lines of the start, so that it stays the last thing on the screen. */
const QUESTION_DELAY_MS = 500;

export interface SingleNodeConfig {
  /** These two listen on loopback without TLS, so the data holds no address that a new container would lack. */
  readonly store: StoreConfig;
  readonly alloc: AllocConfig;
  /** The ports and certificates that callers see. */
  readonly gateway: GatewayConfig & { readonly listen: string; readonly adminListen: string };
  /** What to do if the directory holds no cluster. An error ends the start. */
  readonly whenEmpty: 'create' | 'wait' | Error;
  /** Asks the user while the node waits, and resolves to true if it may create the cluster. */
  readonly askToCreate?: ((signal: AbortSignal) => Promise<boolean>) | undefined;
  /** Receives the bound `host:port` of each protocol, the admin port and the store, once the node serves. */
  readonly onReady?: ((addresses: Readonly<Record<string, string | undefined>>) => void) | undefined;
}

/** The composition root of `seqsvr serve`: a combined process behind a gateway's ports, with one admin port. */
export function serveSingleNode(config: SingleNodeConfig, context: ProcessContext): Promise<Running> {
  const { clock, fail: onBug } = context;
  const { gateway } = config;
  const outer = nodeSecurity(gateway, context);
  const localToken = gateway.tls === undefined ? undefined : context.random.id128();
  const transport = withLocalToken(nodeSecurity(config.store, context).transport, {
    folder: dirname(config.store.dataDir),
    addresses: [config.store.listen, config.store.peerListen, config.alloc.listen],
    token: localToken,
  });
  const security = { ...outer, transport, peerTransport: transport };

  let grpc: GrpcGateway | undefined;
  /** `undefined` while the store is quarantined. */
  let storeNode: StoreNode | undefined;
  const createCluster = () => storeNode?.createCluster() ?? Promise.reject(invalid(QUARANTINED));
  const ask = async (signal: AbortSignal): Promise<void> => {
    await sleep(clock, QUESTION_DELAY_MS);
    if (storeNode?.awaitsCreation && (await config.askToCreate?.(signal))) storeNode.permitCreation();
  };
  const shared = { version: programVersion(), clock, alarms: outer.alarms, certificatesLeft: outer.certificatesLeft };
  const store = storeTelemetry({ ...shared, dataDir: config.store.dataDir });
  const alloc = allocTelemetry({ ...shared, name: config.alloc.name, grpcStats: () => grpc?.stats });
  alloc.metrics.include(store.metrics);
  const telemetry = { ...alloc, sample: store.sample, pages: { ...store.pages, ...alloc.pages } };

  const startAlloc = (own: AllocContext) => {
    const host = { context: own, security, telemetry: alloc };
    const { name: id, listen: address, cluster: clusterId } = config.store;
    const localStore = { id, address, clusterId, createCluster };
    const grpcOptions = {
      address: gateway.listen,
      localStore,
      localToken,
      wire: outer.transport,
      onBug,
      ...budgetHostOf(host),
    };
    const openGrpc = async () => (grpc = await GrpcGateway.start({ ...grpcOptions, whyNotStarted: own.whyNotStarted }));
    const ports = [{ protocol: 'grpc', open: openGrpc }, ...gatewayPortsOf(gateway, host)];
    return withGateways({ ports, context }, async (opened) => {
      const question = new AbortController();
      ask(question.signal).catch(onBug);
      const running = await startBehindGateways(config.alloc, own, security, alloc);
      question.abort();
      const addresses = Object.fromEntries(ports.map(({ protocol }, index) => [protocol, opened[index]?.address]));
      config.onReady?.({ ...addresses, admin: alloc.adminStatus().adminAddress, store: config.store.listen });
      return { ...running, address: grpc?.address ?? '' };
    });
  };

  const prepare = (opened: OpenedStorage): Promise<number> => {
    requireSoleMember(opened);
    return readLastRunMs(config.store.dataDir, clock);
  };
  const onOpened = (node: StoreNode): void => {
    if (node.awaitsCreation && config.whenEmpty instanceof Error) throw config.whenEmpty;
    if (config.whenEmpty === 'create') node.permitCreation();
    storeNode = node;
    const onLead = (): void =>
      void removeLastRun(config.store.dataDir).catch((error: unknown) =>
        context.log.component('store').write('warn', 'fileNotUpdated', { why: messageOf(error) }),
      );
    node.listen({ onLead, onFollow: () => undefined, onVersion: () => undefined });
    // A sole member need not wait for an election timeout.
    node.raft.campaign();
  };

  // The store starts first, so that a second process fails on the directory's lock, whatever its ports.
  const admin = { address: gateway.adminListen, config: gateway, telemetry, security: outer.callers };
  const roles = {
    store: (own: StoreContext) => {
      const onBoth: StoreContext['onOpened'] = (node, arbiter) => {
        own.onOpened?.(node, arbiter);
        onOpened(node);
      };
      return serveDataDir(config.store, { ...own, prepare, onOpened: onBoth }, security, store);
    },
    alloc: (own: AllocContext) => withAdmin({ ...admin, context: own, start: () => startAlloc(own) }),
  };
  return withSecurity(outer, () => serveCombined(roles, context));
}
