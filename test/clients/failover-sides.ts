import { appendFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { Redis } from 'ioredis';
import type { SeqClient } from '../../src/client/client.ts';
import { AdminServiceService } from '../../src/rpc/gen/seqsvr/v1/admin.ts';
import {
  certificateFlags,
  certificateIn,
  openChannels,
  readCertificate,
} from '../harness/cluster/init-certificates.ts';
import { PACKAGED_PROGRAM } from '../harness/built-package.ts';
import { freeServePort, SERVE_OFFSETS } from '../harness/cluster/served-node.ts';
import { freeBasePort, freePorts } from '../harness/ports.ts';
import { run } from '../harness/processes/run.ts';
import { isAtLeast } from '../harness/releases/released.ts';
import { until } from '../harness/until.ts';
import { UnitService } from './failover-service.ts';
import { type Site, TUNED } from './failover-systems.ts';

/** The time limit of one attempt, as in the Node client. */
const ATTEMPT_MS = 1_000;
/** A put that was forwarded to a dead leader is never answered, so a long attempt would delay etcd's recovery. */
const PUT_ATTEMPT_MS = 100;
const PUT_LIMIT_MS = 30_000;
const CREATE_LIMIT_MS = 60_000;
const ALLOC_OFFSET = 20;
/** The ports that `init --hosts` uses above the port of a host. */
const HOST_OFFSETS = [7, 9, 10, ALLOC_OFFSET, 100, 120];
/** As in docs/operations/setup.md. */
const FAST_PROFILE = { store: 'lease: 900ms\nelection: 200ms\nheartbeat: 60ms\n', alloc: 'renewEvery: 200ms\n' };
/** The election timeout of that profile. etcd requires five heartbeats in it. */
const FAST_ETCD_FLAGS = ' --election-timeout 200 --heartbeat-interval 40';

export type Layout = 'plain' | 'tls' | 'fast' | 'single';
export type LocalSite = Omit<Site, 'network'>;

/** One of the compared systems, on loopback. */
export interface Side {
  readonly services: readonly UnitService[];
  /**
   * Returns the index of the serving node if all nodes are healthy and that one leads Raft, or not, as asked. Otherwise
   * it moves the leader if that helps, and returns `undefined` or throws.
   */
  arrange(isLeader: boolean | undefined): Promise<number | undefined>;
  connect(victim: number): { next(): Promise<bigint>; close?(): Promise<void> };
}

/** Starts a build under its own units, to be called by its own Node client. `program` is its main.js. */
export async function seqsvrSide(program: string, layout: Layout, site: LocalSite): Promise<Side> {
  const { folder } = site;
  const root = resolve(program, '../../../..');
  const manifest: { version: string } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
  const library: { SeqClient: typeof SeqClient } = await import(
    pathToFileURL(join(root, 'dist/src/client/client.js')).href
  );
  const unitOf = (name: string): string =>
    readFileSync(join(root, `deploy/systemd/${name}.service`), 'utf8').replaceAll('/opt/seqsvr', root);
  const connectWith = (options: Parameters<typeof SeqClient.lazy>[0]) => () => {
    const client = library.SeqClient.lazy(options);
    return { next: () => client.next(42n), close: () => client.close() };
  };
  const seqctl = (...args: string[]) => run([process.execPath, join(root, 'bin/seqctl'), ...args]);
  const startCluster = async (units: readonly string[], flags: readonly string[]): Promise<UnitService[]> => {
    const services = await startServices(units, site);
    // The stores of earlier releases create their cluster by themselves.
    if (isAtLeast(manifest, '0.12.0'))
      await until('the cluster is created', CREATE_LIMIT_MS, () => seqctl('cluster', 'create', '--yes', ...flags));
    return services;
  };
  if (layout === 'single') {
    const port = await freeServePort();
    const unit = unitOf('seqsvr-serve').replace('--data /var/lib/seqsvr', `--data ${folder}/data --port ${port}`);
    return {
      services: await startCluster([unit], ['--endpoints', at(port)]),
      arrange: () => request(port + SERVE_OFFSETS.admin, '/primary').then(() => 0),
      connect: connectWith({ endpoints: [at(port)] }),
    };
  }

  const ports: number[] = [];
  while (ports.length < 3) ports.push(await freeBasePort(HOST_OFFSETS));
  const endpoints = ports.map(at);
  await seqctl('init', '--hosts', endpoints.join(), '--out', folder, '--data', folder, `--tls=${layout === 'tls'}`);
  const units = ports.map((_, index) => {
    for (const [role, lines] of layout === 'fast' ? Object.entries(FAST_PROFILE) : [])
      appendFileSync(join(folder, `${role}-${index + 1}.yaml`), lines);
    return unitOf('seqsvr').replace(/\/etc\/seqsvr\/(\w+)\.yaml/g, `${folder}/$1-${index + 1}.yaml`);
  });
  const admin = layout === 'tls' ? certificateIn(folder, 'admin') : undefined;
  const flags = certificateFlags(admin);
  const pool = openChannels(admin);
  site.onStop(async () => pool.close());
  const statusAt = async (port: number) =>
    (await pool.to(at(port)).call(AdminServiceService.getStatus, {}, { timeoutMs: ATTEMPT_MS })).role;
  return {
    services: await startCluster(units, ['--endpoints', endpoints.join(), ...flags]),
    async arrange(isLeader) {
      const allocs = await Promise.all(ports.map((port) => statusAt(port + ALLOC_OFFSET)));
      if (!allocs.every((role) => role?.$case === 'alloc' && role.value.isServing)) return undefined;
      const stores = await Promise.all(ports.map(statusAt));
      const active = soleIndex(allocs.map((role) => role?.$case === 'alloc' && role.value.sectionCount > 0));
      const leader = soleIndex(stores.map((role) => role?.$case === 'store' && role.value.raftRole === 'leader'));
      if (active === undefined || leader === undefined) return undefined;
      if (isLeader === undefined || isLeader === (active === leader)) return active;
      const to = isLeader ? active : (active + 1) % ports.length;
      await seqctl('leader', 'transfer', `store-${to + 1}`, '--endpoints', endpoints.join(), ...flags);
      return undefined;
    },
    connect: connectWith({ endpoints, ...(admin && { tls: readCertificate(admin) }) }),
  };
}

/**
 * Starts etcd without TLS, and tunes it if seqsvr is tuned. Its victim is the leader, and its numbers are revisions.
 */
export async function etcdSide(layout: Layout, site: LocalSite): Promise<Side> {
  const ports = await freePorts(layout === 'single' ? 1 : 3);
  const peers = (await freePorts(ports.length)).map((port) => `http://${at(port)}`);
  const units = ports.map(
    (port, index) =>
      `ExecStart=etcd --name ${index} --data-dir ${site.folder}/data-${index} ` +
      `--listen-client-urls http://${at(port)} --advertise-client-urls http://${at(port)} ` +
      `--listen-peer-urls ${peers[index]} --initial-advertise-peer-urls ${peers[index]} ` +
      `--initial-cluster ${peers.map((url, name) => `${name}=${url}`).join()}` +
      (layout === 'fast' ? FAST_ETCD_FLAGS : ''),
  );
  const put = async (port: number, timeoutMs = ATTEMPT_MS): Promise<bigint> =>
    BigInt(JSON.parse(await request(port, '/v3/kv/put', { body: { key: btoa('orders') }, timeoutMs })).header.revision);
  const leads = async (port: number): Promise<boolean> => {
    await put(port);
    const { header, leader } = JSON.parse(await request(port, '/v3/maintenance/status', { body: {} }));
    return header.member_id === leader;
  };
  return {
    services: await startServices(units, site),
    arrange: async () => soleIndex(await Promise.all(ports.map(leads))),
    connect: (victim) => ({
      next: () => until('etcd commits', PUT_LIMIT_MS, () => put(ports[(victim + 1) % ports.length]!, PUT_ATTEMPT_MS)),
    }),
  };
}

/** Starts Redis with two replicas and three tuned sentinels, all with mutual TLS. Its victim is the primary. */
export async function sentinelSide(site: LocalSite): Promise<Side> {
  const { folder } = site;
  const ports = await freePorts(3);
  const sentinelPorts = await freePorts(3);
  // Redis uses only the certificates of this cluster, which never starts.
  await run([
    process.execPath,
    PACKAGED_PROGRAM,
    'init',
    '--hosts',
    '127.0.0.1',
    '--tls',
    '--out',
    folder,
    '--data',
    folder,
  ]);
  const files = certificateIn(folder, 'alloc-1');
  const tls = readCertificate(certificateIn(folder, 'admin'));
  const unitOf = (port: number, lines: readonly string[]): string => {
    const dir = join(folder, `redis-${port}`);
    const place = ['bind 127.0.0.1', 'port 0', `tls-port ${port}`, `dir ${dir}`];
    const security = [`tls-ca-cert-file ${files.ca}`, `tls-cert-file ${files.cert}`, `tls-key-file ${files.key}`];
    mkdirSync(dir);
    writeFileSync(join(dir, 'redis.conf'), [...place, ...security, 'tls-replication yes', ...lines, ''].join('\n'));
    return `ExecStart=redis-server ${dir}/redis.conf`;
  };
  const source = `127.0.0.1 ${ports[0]}`;
  // The benchmark's Redis has the same persistence, and also syncs its replicas without delay.
  const settings = ['appendonly yes', 'save ""', 'repl-diskless-sync-delay 0', ...TUNED.redis];
  const monitor = [`sentinel monitor counters ${source} 2`, ...TUNED.sentinel];
  const units = [
    ...ports.map((port, index) => unitOf(port, index === 0 ? settings : [...settings, `replicaof ${source}`])),
    ...sentinelPorts.map((port) => `${unitOf(port, monitor)} --sentinel`),
  ];
  // A connection's errors also fail its commands, which report them.
  const quiet = (redis: Redis): Redis => redis.on('error', () => undefined);
  const infoAt = (port: number): Promise<string> => {
    const redis = quiet(new Redis({ host: '127.0.0.1', port, tls, commandTimeout: ATTEMPT_MS }));
    return redis.info().finally(() => redis.disconnect());
  };
  return {
    services: await startServices(units, site),
    async arrange() {
      const servers = await Promise.all(ports.map(infoAt));
      const primary = soleIndex(servers.map((info) => /role:master[^]*state=online[^]*state=online/.test(info)));
      if (primary === undefined) return undefined;
      const healthy = `status=ok,address=${at(ports[primary]!)},slaves=2,sentinels=3`;
      const sentinels = await Promise.all(sentinelPorts.map(infoAt));
      return sentinels.every((info) => info.includes(healthy)) ? primary : undefined;
    },
    connect() {
      const sentinels = sentinelPorts.map((port) => ({ host: '127.0.0.1', port }));
      const security = { tls, sentinelTLS: tls, enableTLSForSentinelMode: true };
      const redis = quiet(new Redis({ name: 'counters', sentinels, failoverDetector: true, ...security }));
      return { next: () => redis.incr('orders').then(BigInt), close: async () => redis.disconnect() };
    },
  };
}

async function startServices(units: readonly string[], { folder, onStop }: LocalSite): Promise<UnitService[]> {
  const services = units.map((unit, index) => new UnitService({ unit, folder: join(folder, `run-${index}`) }));
  for (const service of services) onStop(() => service.stop());
  await Promise.all(services.map((service) => service.start()));
  return services;
}

async function request(
  port: number,
  path: string,
  { body, timeoutMs = ATTEMPT_MS }: { readonly body?: object; readonly timeoutMs?: number } = {},
): Promise<string> {
  const post = body && { method: 'POST', body: JSON.stringify(body) };
  const response = await fetch(`http://${at(port)}${path}`, { ...post, signal: AbortSignal.timeout(timeoutMs) });
  const text = await response.text();
  if (!response.ok) throw new Error(`${path}: ${text}`);
  return text;
}

function soleIndex(facts: readonly boolean[]): number | undefined {
  return facts.filter(Boolean).length === 1 ? facts.indexOf(true) : undefined;
}

function at(port: number): string {
  return `127.0.0.1:${port}`;
}
