import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { type AddressInfo, createServer, isIPv6 } from 'node:net';
import { join } from 'node:path';
import { invalid, show } from '../../base/errors.ts';
import { systemRandom } from '../../base/random.ts';
import { parseConfig } from '../../config/config.ts';
import type { NodeRole } from '../../config/ports.ts';
import type { TlsConfig } from '../../config/tls.ts';
import { RefusedError, RESTORE_ADVICE } from '../../daemon/exit.ts';
import type { SingleNodeConfig } from '../../daemon/single-node.ts';
import { requireTls } from '../../daemon/tls-files.ts';
import { isDialable, isLoopback } from '../../model/address.ts';
import { JUMP_RATE_MAX } from '../../model/jump.ts';
import { findIdentity, wasUsed } from '../../store/storage/data-dir.ts';
import { parseInteger } from '../connect/connection.ts';
import { checkDataDir, makeFolder, withPathErrors } from '../dev/data-dir.ts';
import { CONSOLE_OFFSET, HTTP_PROXY_OFFSET, REDIS_OFFSET } from '../dev/layout.ts';

/** The names that `init` gives to the nodes of the first machine, so that a single node can grow. */
export const [STORE, ALLOC] = ['store-1', 'alloc-1'];
/** How far the loopback ports lie above --port, as for the first nodes of a dev cluster. */
const OWN_OFFSETS = [1, 11, 21];
const PORT_MAX = 65_535 - Math.max(...OWN_OFFSETS);
const LOOPBACK = '127.0.0.1';

export interface ServeFlags {
  readonly data: string;
  readonly host: string;
  /** 0 picks a free port for every listener. */
  readonly port: number;
  /** As typed. By default, these three follow `port`. */
  readonly redisPort?: string | undefined;
  readonly adminPort?: string | undefined;
  readonly httpPort?: string | undefined;
  readonly redisIgnoreExpire?: boolean;
  readonly insecure: boolean;
  /** `data` is a new temporary directory. */
  readonly isThrowaway?: boolean;
  /** Refuses a directory without a cluster. */
  readonly requireData: boolean;
  /** Numbers per second, in [0, JUMP_RATE_MAX]. */
  readonly jumpRate: number;
  readonly tls: { readonly [File in Exclude<keyof TlsConfig, 'peer'>]?: string | undefined };
}

type PublicPorts = Readonly<Record<'grpc' | 'redis' | 'admin' | 'http', number>>;

/** Checks the flags of `serve`, and then creates its directory. Throws INVALID_ARGUMENT or RefusedError. */
export async function singleNodeConfig(flags: ServeFlags): Promise<SingleNodeConfig> {
  const { jumpRate } = flags;
  if (jumpRate < 0 || jumpRate > JUMP_RATE_MAX)
    throw invalid(`--jump-rate must be a whole number in [0, ${JUMP_RATE_MAX}], got ${jumpRate}`);
  const publicPorts = publicPortsOf(flags);
  const gateway = gatewayOf(flags, publicPorts);
  requireTls(gateway.tls);
  const folder = checkDataDir(flags.data, 'serve');
  const refusal = flags.requireData ? noDataError(folder) : undefined;
  // This check creates no files. Only the store can tell whether a used directory holds a cluster.
  if (refusal !== undefined && !(await wasUsed(join(folder, STORE)))) throw refusal;
  withPathErrors(flags.data, () => makeFolder(folder), 'serve');
  const cluster = await clusterIdIn(folder);
  const ports = await loopbackPortsOf(publicPorts);
  const [address, peerAddress, allocAddress] = ports.map((port) => `${LOOPBACK}:${port}`);
  const node = (name: string) => ({ name, cluster, dataDir: join(folder, name) });
  const store = configOf('store', {
    ...node(STORE),
    nodeId: 1,
    listen: address,
    peerListen: peerAddress,
    members: [{ id: 1, name: STORE, address, peerAddress }],
    jumpRate,
    awaitAllocs: 1,
    // A node that grows then already has the policy of a small cluster.
    standbys: [ALLOC],
  });
  const alloc = configOf('alloc', { ...node(ALLOC), listen: allocAddress, stores: [address] });
  const isForTests = flags.isThrowaway === true || flags.port === 0;
  return { gateway, store, alloc, whenEmpty: refusal ?? (isForTests ? 'create' : 'wait') };
}

function publicPortsOf({ port, redisPort, adminPort, httpPort }: ServeFlags): PublicPorts {
  if (port < 0 || port > PORT_MAX) throw invalid(`--port must be a whole number in [0, ${PORT_MAX}], got ${port}`);
  const taken = new Map([[port, '--port']]);
  const choose = (flag: string, offset: number, text = String(port === 0 ? 0 : port + offset)): number => {
    const chosen = parseInteger(flag, text);
    if (chosen < 0 || chosen > 65_535) throw invalid(`${flag} must be a whole number in [0, 65535], got ${chosen}`);
    if (chosen !== 0 && taken.has(chosen))
      throw invalid(`${taken.get(chosen)} and ${flag} must differ, but both are ${chosen}`);
    taken.set(chosen, flag);
    return chosen;
  };
  return {
    grpc: port,
    redis: choose('--redis-port', REDIS_OFFSET, redisPort),
    admin: choose('--admin-port', CONSOLE_OFFSET, adminPort),
    http: choose('--http-port', HTTP_PROXY_OFFSET, httpPort),
  };
}

function gatewayOf(flags: ServeFlags, ports: PublicPorts): SingleNodeConfig['gateway'] {
  const { host: given, insecure, redisIgnoreExpire, tls } = flags;
  const host = isIPv6(given) ? `[${given}]` : given;
  const at = (port: number): string => `${host}:${port}`;
  const hasTls = Object.values(tls).some((file) => file !== undefined);
  if (!isDialable(`${host}:1`)) throw invalid(`--host must be a name or IP address without a port, got ${show(given)}`);
  if (hasTls && !(tls.ca && tls.cert && tls.key)) throw invalid('TLS needs all of --tls-ca, --tls-cert and --tls-key');
  if (!hasTls && !insecure && !isLoopback(at(0)))
    throw invalid(
      `others can reach --host ${given} without authentication: give --tls-ca, --tls-cert and --tls-key, or --insecure`,
    );
  return configOf('gateway', {
    name: ALLOC,
    endpoints: [`${LOOPBACK}:${ports.grpc + 1}`],
    listen: at(ports.grpc),
    redisListen: at(ports.redis),
    adminListen: at(ports.admin),
    httpListen: at(ports.http),
    redisIgnoreExpire,
    insecure,
    ...(hasTls && { tls }),
  });
}

/** Applies the defaults and checks of a config file. */
function configOf<Role extends NodeRole>(role: Role, settings: object): SingleNodeConfig[Role] {
  return parseConfig(JSON.stringify({ role, ...settings }), 'serve') as SingleNodeConfig[Role];
}

function noDataError(folder: string): RefusedError {
  return new RefusedError(
    `${folder} holds no cluster, and --require-data (SEQSVR_REQUIRE_DATA) forbids creating one; ` +
      `check the path and its volume, ${RESTORE_ADVICE}, or omit the flag for the first start`,
  );
}

async function clusterIdIn(folder: string): Promise<string> {
  const dataDir = join(folder, STORE);
  if (existsSync(join(folder, ALLOC)) && !(await wasUsed(dataDir)))
    throw new RefusedError(
      `${dataDir} has lost its data, and a new store would repeat numbers; ` +
        `${RESTORE_ADVICE}, or empty ${folder} to start over`,
    );
  return (await findIdentity(dataDir))?.clusterId ?? systemRandom.id128();
}

/** A loopback listener gives way to a port that the user has chosen. */
async function loopbackPortsOf(ports: PublicPorts): Promise<number[]> {
  const free = await freePorts();
  const usual = OWN_OFFSETS.map((offset) => ports.grpc + offset);
  return ports.grpc === 0 ? free : usual.map((port, at) => (Object.values(ports).includes(port) && free[at]) || port);
}

/** A store must know its addresses before it listens. */
async function freePorts(): Promise<number[]> {
  const servers = OWN_OFFSETS.map(() => createServer().listen(0, LOOPBACK));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const ports = servers.map((server) => (server.address() as AddressInfo).port);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return ports;
}
