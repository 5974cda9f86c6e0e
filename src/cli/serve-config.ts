import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { type AddressInfo, createServer, isIPv6 } from 'node:net';
import { join } from 'node:path';
import { invalid, show } from '../base/errors.js';
import { systemRandom } from '../base/random.js';
import { parseConfig } from '../config/config.js';
import type { NodeRole } from '../config/ports.js';
import type { TlsConfig } from '../config/tls.js';
import { RefusedError } from '../daemon/exit.js';
import type { SingleNodeConfig } from '../daemon/single-node.js';
import { requireTls } from '../daemon/tls-files.js';
import { isDialable, isLoopback } from '../model/address.js';
import { findIdentity, readIdentityFile, wasUsed } from '../store/storage/data-dir.js';
import { checkDataDir, makeFolder, withPathErrors } from './dev/data-dir.js';
import { CONSOLE_OFFSET, HTTP_PROXY_OFFSET, REDIS_OFFSET } from './dev/layout.js';

/** The names that `init` gives to the nodes of the first machine, so that a single node can grow. */
const [STORE, ALLOC] = ['store-1', 'alloc-1'];
/** How far the loopback ports lie above --port, as for the first nodes of a dev cluster. */
const OWN_OFFSETS = [1, 11, 21];
const PORT_MAX = 65_535 - Math.max(...OWN_OFFSETS);
const LOOPBACK = '127.0.0.1';

export interface ServeFlags {
  readonly data: string;
  readonly host: string;
  /** 0 picks a free port for every listener. */
  readonly port: number;
  readonly insecure: boolean;
  /** Refuses to create a cluster. */
  readonly requireData: boolean;
  readonly tls: { readonly [File in Exclude<keyof TlsConfig, 'peer'>]?: string | undefined };
}

/** Checks the flags of `serve`, and then creates its directory. Throws INVALID_ARGUMENT or RefusedError. */
export async function singleNodeConfig(flags: ServeFlags): Promise<SingleNodeConfig> {
  const gateway = gatewayOf(flags);
  requireTls(gateway.tls);
  const folder = checkDataDir(flags.data, 'serve');
  const isNew = await isNewStore(join(folder, STORE));
  if (isNew && flags.requireData)
    throw new RefusedError(
      `${folder} holds no cluster, and --require-data (SEQSVR_REQUIRE_DATA) forbids creating one; ` +
        "check the path and its volume, restore a snapshot ('seqctl snapshot restore --help'), " +
        'or omit the flag for the first start',
    );
  withPathErrors(flags.data, () => makeFolder(folder), 'serve');
  const cluster = await clusterIdIn(folder);
  const ports = flags.port === 0 ? await freePorts() : OWN_OFFSETS.map((offset) => flags.port + offset);
  const [address, peerAddress, allocAddress] = ports.map((port) => `${LOOPBACK}:${port}`);
  const node = (name: string) => ({ name, cluster, dataDir: join(folder, name) });
  const store = configOf('store', {
    ...node(STORE),
    nodeId: 1,
    listen: address,
    peerListen: peerAddress,
    members: [{ id: 1, name: STORE, address, peerAddress }],
    awaitAllocs: 1,
    // A node that grows then already has the policy of a small cluster.
    standbys: [ALLOC],
  });
  const alloc = configOf('alloc', { ...node(ALLOC), listen: allocAddress, stores: [address] });
  return { gateway, store, alloc, isNew };
}

function gatewayOf({ host: given, port, insecure, tls }: ServeFlags): SingleNodeConfig['gateway'] {
  const host = isIPv6(given) ? `[${given}]` : given;
  const at = (offset: number): string => `${host}:${port === 0 ? 0 : port + offset}`;
  const hasTls = Object.values(tls).some((file) => file !== undefined);
  if (port < 0 || port > PORT_MAX) throw invalid(`--port must be a whole number in [0, ${PORT_MAX}], got ${port}`);
  if (!isDialable(`${host}:1`)) throw invalid(`--host must be a name or IP address without a port, got ${show(given)}`);
  if (hasTls && !(tls.ca && tls.cert && tls.key)) throw invalid('TLS needs all of --tls-ca, --tls-cert and --tls-key');
  if (!hasTls && !insecure && !isLoopback(at(0)))
    throw invalid(
      `others can reach --host ${given} without authentication: give --tls-ca, --tls-cert and --tls-key, or --insecure`,
    );
  return configOf('gateway', {
    name: ALLOC,
    endpoints: [`${LOOPBACK}:${port + 1}`],
    listen: at(0),
    redisListen: at(REDIS_OFFSET),
    adminListen: at(CONSOLE_OFFSET),
    httpListen: at(HTTP_PROXY_OFFSET),
    insecure,
    ...(hasTls && { tls }),
  });
}

/** Applies the defaults and checks of a config file. */
function configOf<Role extends NodeRole>(role: Role, settings: object): SingleNodeConfig[Role] {
  return parseConfig(JSON.stringify({ role, ...settings }), 'serve') as SingleNodeConfig[Role];
}

/** A store whose first start was interrupted is created again. One with damaged data is quarantined instead. */
async function isNewStore(dataDir: string): Promise<boolean> {
  if ((await findIdentity(dataDir)) === undefined) return !(await wasUsed(dataDir));
  return (await readIdentityFile(dataDir))?.state === 'creating';
}

async function clusterIdIn(folder: string): Promise<string> {
  const dataDir = join(folder, STORE);
  if (existsSync(join(folder, ALLOC)) && !(await wasUsed(dataDir)))
    throw new RefusedError(
      `${dataDir} has lost its data, and a new store would repeat numbers; ` +
        `restore a snapshot ('seqctl snapshot restore --help'), or empty ${folder} to start over`,
    );
  return (await findIdentity(dataDir))?.clusterId ?? systemRandom.id128();
}

/** A store must know its addresses before it listens. */
async function freePorts(): Promise<number[]> {
  const servers = OWN_OFFSETS.map(() => createServer().listen(0, LOOPBACK));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const ports = servers.map((server) => (server.address() as AddressInfo).port);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return ports;
}
