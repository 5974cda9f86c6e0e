import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { request } from 'node:https';
import { join } from 'node:path';
import { NodeProcess } from '../../harness/cluster/node-process.ts';
import { freeBasePort, freePorts } from '../../harness/ports.ts';
import { projectRoot } from '../../harness/project-root.ts';
import { Seqctl } from '../../harness/releases/seqctl.ts';

const HOST = '127.0.0.1';
/** From a store's port for clients to its port for other stores, as the released `init` lays them out. */
const PEER_PORT_OFFSET = 10;
const STORES = ['a', 'b', 'c'];
const ALLOC = 'x';
const GATEWAY = 'g';

export interface Question {
  readonly method?: string;
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  /** Sent as JSON. */
  readonly body?: object;
}

export interface Answer {
  readonly status: number;
  readonly text: string;
}

/** A port of a node, with the files of an operator, who may do everything there. */
export interface Port {
  readonly host: string;
  readonly port: number;
  readonly tls: { readonly ca: string; readonly cert: string; readonly key: string };
}

/** The ports of an AllocSvr or a gateway. */
export interface Ports {
  readonly grpc: Port;
  readonly http: Port;
  readonly redis: Port;
  readonly admin: Port;
}

/** Three StoreSvrs, an AllocSvr and a gateway behind TLS, each with every port open that it can have. */
export interface Cluster {
  /** The admin ports of the stores. */
  readonly stores: readonly Port[];
  readonly alloc: Ports;
  readonly gateway: Ports;
  /** Ends all nodes at once, because nothing needs what a clean stop would hand over. */
  readonly stop: () => Promise<void>;
}

export interface ClusterOptions {
  /** Writes the config files and the certificates. */
  readonly seqctl: Seqctl;
  /** The main.js of the stores and the AllocSvr. */
  readonly program: string;
  /** The main.js of the gateway. */
  readonly gatewayProgram: string;
}

/** Starts a cluster with what `init` writes into the new folder `folder`. Resolves once all nodes serve. */
export async function startCluster(folder: string, options: ClusterOptions): Promise<Cluster> {
  const { seqctl, program, gatewayProgram } = options;
  const out = join(folder, 'config');
  // `init` refuses a store's default peer port as the address of another node.
  const listen = await Promise.all(STORES.map(() => freeBasePort([PEER_PORT_OFFSET])));
  const [peers, admin] = [await freePorts(3), await freePorts(3)];
  const [allocPorts, gatewayPorts] = [await freePorts(4), await freePorts(4)];
  const stores = STORES.map((name, at) => `${name}=${HOST}:${listen[at]}`).join();
  const places = `--out ${out} --data ${join(folder, 'data')}`;
  await seqctl.ok(`init --tls --peers ${stores} --allocs ${ALLOC}=${HOST}:${allocPorts[0]} ${places}`);
  const [ca = '', cert = '', key = ''] = ['ca.crt', 'admin.crt', 'admin.key'].map((file) =>
    readFileSync(join(out, 'tls', 'admin', file), 'utf8'),
  );
  const portOf = (port = 0): Port => ({ host: HOST, port, tls: { ca, cert, key } });
  const [alloc, gateway] = [allocPorts, gatewayPorts].map(([grpc, http, redis, own]) => ({
    grpc: portOf(grpc),
    http: portOf(http),
    redis: portOf(redis),
    admin: portOf(own),
  })) as [Ports, Ports];

  const peerPorts = new Map(listen.map((port, at) => [port + PEER_PORT_OFFSET, peers[at]!]));
  for (const [at, name] of STORES.entries())
    setPorts(join(out, `${name}.yaml`), { peerPorts, added: { adminListen: portOf(admin[at]) } });
  const added = { adminListen: alloc.admin, httpListen: alloc.http, redisListen: alloc.redis };
  setPorts(join(out, `${ALLOC}.yaml`), { peerPorts, added });
  const programs = new Map([...STORES, ALLOC].map((name) => [name, program]));
  await writeGateway(out, { seqctl, ports: gateway, endpoint: alloc.grpc });
  programs.set(GATEWAY, gatewayProgram);
  const tls = ['ca.crt', 'admin.crt', 'admin.key'].map((file) => join(out, 'tls', 'admin', file));
  const create = async (): Promise<unknown> =>
    (await Seqctl.of(projectRoot)).ok(
      `cluster create --yes --ca ${tls[0]} --cert ${tls[1]} --key ${tls[2]}`,
      listen.map((port) => `${HOST}:${port}`).join(),
    );
  const stop = await start(folder, programs, create);
  return { stores: admin.map((port) => portOf(port)), alloc, gateway, stop };
}

export function addressOf({ host, port }: Port): string {
  return `${host}:${port}`;
}

export function ask(
  { host, port, tls }: Port,
  { method = 'GET', path, headers = {}, body }: Question,
): Promise<Answer> {
  const all = { ...(body === undefined ? {} : { 'content-type': 'application/json' }), ...headers };
  return new Promise((resolve, reject) => {
    const asked = request({ host, port, path, method, headers: all, ...tls }, (response) => {
      let text = '';
      response.setEncoding('utf8').on('data', (chunk: string) => (text += chunk));
      response.once('end', () => resolve({ status: response.statusCode ?? 0, text }));
    });
    asked.once('error', reject);
    asked.end(body === undefined ? '' : JSON.stringify(body));
  });
}

/** Replaces the ports that `init` has chosen, which may be in use, and adds others. */
function setPorts(
  file: string,
  { peerPorts, added }: { readonly peerPorts: ReadonlyMap<number, number>; readonly added: Record<string, Port> },
): void {
  const text = readFileSync(file, 'utf8')
    .replaceAll(/(?<=peer(?:Listen|Address): [\d.]+:)\d+/g, (port) => String(peerPorts.get(Number(port))))
    .replace(/^adminListen:.*$/m, '');
  const lines = Object.entries(added).map(([key, port]) => `${key}: ${addressOf(port)}`);
  writeFileSync(file, [text, ...lines].join('\n'));
}

/** `init` writes no gateway, so this follows docs/gateway.md. */
async function writeGateway(
  out: string,
  { seqctl, ports, endpoint }: { readonly seqctl: Seqctl; readonly ports: Ports; readonly endpoint: Port },
): Promise<void> {
  const [ca, own] = [join(out, 'tls', 'roots', 'callers', 'ca'), join(out, GATEWAY)];
  const files = `--ca-cert ${ca}.crt --ca-key ${ca}.key --out ${out}`;
  await seqctl.ok(`cert create-node --role gateway --name ${GATEWAY} --host ${HOST},localhost ${files}`);
  const config = {
    role: 'gateway',
    name: GATEWAY,
    endpoints: [addressOf(endpoint)],
    listen: addressOf(ports.grpc),
    httpListen: addressOf(ports.http),
    redisListen: addressOf(ports.redis),
    adminListen: addressOf(ports.admin),
    tls: { ca: `${ca}.crt`, cert: `${own}.crt`, key: `${own}.key` },
  };
  writeFileSync(`${own}.yaml`, JSON.stringify(config));
}

async function start(
  folder: string,
  programs: ReadonlyMap<string, string>,
  create: () => Promise<unknown>,
): Promise<Cluster['stop']> {
  const logFolder = join(folder, 'logs');
  mkdirSync(logFolder);
  const nodes = [...programs].map(
    ([name, program]) =>
      new NodeProcess({ name, configFile: join(folder, 'config', `${name}.yaml`), logFolder, program }),
  );
  const stop = async (): Promise<void> => {
    await Promise.all(nodes.filter(({ isRunning }) => isRunning).map((node) => node.stop('SIGKILL')));
  };
  try {
    await Promise.all([...nodes.map((node) => node.start()), create()]);
    return stop;
  } catch (error) {
    await stop();
    throw error;
  }
}
