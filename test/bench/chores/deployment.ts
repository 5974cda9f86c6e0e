import { mkdtempSync, readFileSync } from 'node:fs';
import http, { type IncomingMessage } from 'node:http';
import https from 'node:https';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { runProgram } from '../../../src/cli/program.ts';
import { TestCluster } from '../../harness/cluster/cluster.ts';
import { type CertificateFiles, certificateFlags, readCertificate } from '../../harness/cluster/init-certificates.ts';
import { freeServePort, SERVE_OFFSETS, ServedNode } from '../../harness/cluster/served-node.ts';
import type { Stage } from '../stage.ts';

const CHORE_LIMIT_MS = 30_000;

/** A running node or cluster, by the ports of the machine that serves. */
export interface Deployment {
  readonly redis: string;
  readonly grpc: string;
  readonly stores: string;
  readonly admins: readonly string[];
  /** The operator's certificate, if the ports have TLS. */
  readonly certificate?: CertificateFiles | undefined;
  readonly processes: readonly { readonly pid: number; readonly readLog: () => string }[];
}

export interface DeploymentOptions {
  /** The main.js to run. */
  readonly program: string;
  readonly env?: Readonly<Record<string, string>> | undefined;
  /** Only for three machines. */
  readonly storeConfig?: Readonly<Record<string, unknown>>;
}

export async function startOneNode(stage: Stage, { program, env = {} }: DeploymentOptions): Promise<Deployment> {
  const [port, data] = [await freeServePort(), mkdtempSync(join(stage.folder, 'serve-'))];
  const node = await stage.keep(new ServedNode(['serve', '--data', data, '--port', `${port}`], { program, env }));
  await node.logged('processReady');
  const at = (offset: number): string => `127.0.0.1:${port + offset}`;
  return {
    redis: at(SERVE_OFFSETS.redis),
    grpc: at(0),
    stores: at(SERVE_OFFSETS.store),
    admins: [at(SERVE_OFFSETS.admin)],
    processes: [{ pid: node.pid, readLog: () => node.stderr }],
  };
}

export async function startThreeMachines(
  stage: Stage,
  { env = {}, ...options }: DeploymentOptions,
): Promise<Deployment> {
  const placeOf = () => ({ host: '127.0.0.1', env });
  const cluster = await TestCluster.prepare({ ...options, small: true, parentFolder: stage.folder, placeOf });
  await stage.keep({ stop: () => cluster.dispose() });
  await cluster.startAll();
  return deploymentOf(cluster);
}

/** Describes a small cluster that is running. */
export async function deploymentOf(cluster: TestCluster): Promise<Deployment> {
  const active = await cluster.active();
  return {
    redis: cluster.addressOf(active, 'redisListen'),
    grpc: cluster.addressOf(active),
    stores: cluster.storeEndpoints,
    admins: [cluster.processOf(active), active].map((name) => cluster.addressOf(name, 'adminListen')),
    certificate: cluster.certificateOf('admin'),
    processes: cluster.storeNames.map((name) => ({
      pid: cluster.pidOf(name),
      readLog: () => readFileSync(cluster.logOf(name), 'utf8'),
    })),
  };
}

export const CHORES = ['scrape', 'status', 'console', 'backup'] as const;
export type Chore = (typeof CHORES)[number];

/** Asks from this process, because starting a command would occupy a core. Throws if the chore fails. */
export async function causeChore(stage: Stage, deployment: Deployment, chore: Chore): Promise<void> {
  const { admins, stores, certificate } = deployment;
  const flags = ['--endpoints', stores, ...certificateFlags(certificate)];
  if (chore === 'scrape') for (const admin of admins) await get(`${admin}/metrics`, certificate);
  else if (chore === 'console') await get(`${admins[0]}/console/api/overview`, certificate);
  else if (chore === 'status') await seqctl('cluster', 'status', ...flags);
  else await seqctl('snapshot', 'save', join(mkdtempSync(join(stage.folder, 'backup-')), 'seq.snap'), ...flags);
}

/** `page` is a URL without its scheme. The request accepts gzip, as Prometheus and browsers do. */
async function get(page: string, certificate: CertificateFiles | undefined): Promise<void> {
  const options = { headers: { 'accept-encoding': 'gzip' }, signal: AbortSignal.timeout(CHORE_LIMIT_MS) };
  const request =
    certificate === undefined
      ? http.get(`http://${page}`, options)
      : https.get(`https://${page}`, { ...options, ...readCertificate(certificate) });
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    request.on('response', resolve).on('error', reject);
  });
  const body = await text(response);
  if (response.statusCode !== 200) throw new Error(`${page} answered ${response.statusCode}: ${body}`);
}

async function seqctl(...args: string[]): Promise<void> {
  const lines: string[] = [];
  const keep = (line: string): void => void lines.push(line);
  const code = await runProgram([...args, '--timeout', `${CHORE_LIMIT_MS}ms`], {
    name: 'seqctl',
    output: { out: keep, talk: keep },
  });
  if (code !== 0) throw new Error(`seqctl ${args.join(' ')} ended with ${code}: ${lines.join('\n')}`);
}
