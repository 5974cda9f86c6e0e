import { execFile } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { request } from 'node:https';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { ClientTls } from '../../../src/client/client.js';
import { NodeProcess } from '../../harness/cluster/node-process.js';
import { freePorts } from '../../harness/ports.js';

const run = promisify(execFile);

/** From a store's port for clients to its port for other stores, as the released `init` lays them out. */
const PEER_PORT_OFFSET = 10;
const STORES = ['a', 'b', 'c'];
const ALLOC = 'x';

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

/** Three StoreSvrs and an AllocSvr behind TLS, each with every port open that it can have. */
export interface Cluster {
  /** Where its clients connect. */
  readonly endpoint: string;
  /** The files of an operator, who may do everything. */
  readonly tls: ClientTls;
  /** Admin ports: those of the stores, and that of the AllocSvr. */
  readonly stores: readonly string[];
  readonly alloc: string;
  /** The HTTP gateway. */
  readonly http: string;
  readonly ask: (address: string, question: Question) => Promise<Answer>;
  readonly stop: () => Promise<void>;
}

/** Starts the main file `program` with what `init` of the main file `writer` writes into `folder`, which is empty. */
export async function startCluster(
  folder: string,
  { writer, program }: { readonly writer: string; readonly program: string },
): Promise<Cluster> {
  const names = [...STORES, ALLOC];
  const [listen, peers, admin, [http = '']] = [
    await addresses(4),
    await addresses(3),
    await addresses(4),
    await addresses(1),
  ];
  const named = names.map((name, at) => `${name}=${listen[at]}`);
  const out = join(folder, 'config');
  const places = [
    '--peers',
    named.slice(0, -1).join(),
    '--allocs',
    named.slice(-1).join(),
    '--out',
    out,
    '--data',
    join(folder, 'data'),
  ];
  await run(process.execPath, [writer, 'init', '--tls', ...places]);
  for (const [at, name] of names.entries()) {
    const file = join(out, `${name}.yaml`);
    const text = peers.reduce(
      (rest, address, store) => rest.replaceAll(peerAddressOf(listen[store] ?? ''), address),
      readFileSync(file, 'utf8'),
    );
    writeFileSync(
      file,
      `${text.replace(/^adminListen:.*$/m, '')}\nadminListen: ${admin[at]}\n` +
        (name === ALLOC ? `httpListen: ${http}\n` : ''),
    );
  }
  const [ca = '', cert = '', key = ''] = ['ca.crt', 'admin.crt', 'admin.key'].map((file) =>
    readFileSync(join(out, 'tls', 'admin', file), 'utf8'),
  );
  const tls = { ca, cert, key };
  const stop = await start(names, folder, program);
  return {
    endpoint: listen.at(-1) ?? '',
    tls,
    stores: admin.slice(0, -1),
    alloc: admin.at(-1) ?? '',
    http,
    ask: (...what) => ask(tls, ...what),
    stop,
  };
}

async function addresses(count: number): Promise<string[]> {
  return (await freePorts(count)).map((port) => `127.0.0.1:${port}`);
}

function peerAddressOf(address: string): string {
  const [host, port] = address.split(':');
  return `${host}:${Number(port) + PEER_PORT_OFFSET}`;
}

/** Resolves once all serve, with what ends them at once: nobody needs what a clean stop would hand over. */
async function start(names: readonly string[], folder: string, program: string): Promise<() => Promise<void>> {
  const logFolder = join(folder, 'logs');
  mkdirSync(logFolder);
  const nodes = names.map(
    (name) => new NodeProcess({ name, configFile: join(folder, 'config', `${name}.yaml`), logFolder, program }),
  );
  const stop = async (): Promise<void> => {
    await Promise.all(nodes.filter(({ isRunning }) => isRunning).map((node) => node.stop('SIGKILL')));
  };
  try {
    await Promise.all(nodes.map((node) => node.start()));
    return stop;
  } catch (error) {
    await stop();
    throw error;
  }
}

function ask(tls: ClientTls, address: string, { method = 'GET', path, headers = {}, body }: Question): Promise<Answer> {
  const [host = '', port = ''] = address.split(':');
  const all = { ...(body === undefined ? {} : { 'content-type': 'application/json' }), ...headers };
  return new Promise((resolve, reject) => {
    const asked = request({ host, port, path, method, agent: false, headers: all, ...tls }, (response) => {
      let text = '';
      response.setEncoding('utf8').on('data', (chunk: string) => (text += chunk));
      response.once('end', () => resolve({ status: response.statusCode ?? 0, text }));
    });
    asked.once('error', reject);
    asked.end(body === undefined ? '' : JSON.stringify(body));
  });
}
