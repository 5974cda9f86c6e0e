import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, openSync } from 'node:fs';
import { join } from 'node:path';
import { Client, credentials, Metadata, type MethodDefinition } from '@grpc/grpc-js';
import { systemRandom } from '../../src/base/random.js';
import { freePorts } from '../jepsen/ports.js';
import { until } from '../jepsen/until.js';
import { PUT, STATUS } from './etcd-wire.js';
import { metricOf } from './metric.js';
import type { System } from './system.js';

/** Makes a key and value as large on the wire as a raise of one section. */
const VALUE_BYTES = 48;
const START_LIMIT_MS = 30_000;
const EXIT_LIMIT_MS = 10_000;
const CALL_LIMIT_MS = 10_000;

/**
 * Starts three members with default settings and a client of the leader. Each put is one unary call, because etcd does
 * not batch calls.
 */
export async function startEtcd(program: string, folder: string, keyCount: number): Promise<System> {
  const ports = await freePorts(6);
  const members = [0, 1, 2].map((index) => ({
    name: `etcd-${index + 1}`,
    address: `127.0.0.1:${ports[index]}`,
    peerUrl: `http://127.0.0.1:${ports[index + 3]}`,
  }));
  const cluster = members.map(({ name, peerUrl }) => `${name}=${peerUrl}`).join(',');
  const processes = members.map((member) => startMember(program, folder, { ...member, cluster }));
  const clients = members.map(
    ({ address }) => new Client(address, credentials.createInsecure(), { 'grpc.enable_retries': 0, 'grpc.enable_channelz': 0 }),
  );
  const stop = async (): Promise<void> => {
    for (const client of clients) client.close();
    await Promise.all(processes.map(stopMember));
  };
  try {
    const leader = await until('etcd has a leader', START_LIMIT_MS, async () => {
      const statuses = await Promise.all(clients.map((client) => call(client, STATUS, undefined)));
      const index = statuses.findIndex(({ memberId, leaderId }) => leaderId !== 0n && memberId === leaderId);
      return index === -1 ? undefined : { client: clients[index], address: members[index]?.address };
    });
    const { client, address } = leader;
    if (client === undefined) throw new Error('the leader is one of the members');
    const keys = Array.from({ length: keyCount }, (_, key) => Buffer.from(`section/${String(key).padStart(6, '0')}`));
    const value = Buffer.alloc(VALUE_BYTES, 1);
    return {
      name: 'etcd',
      commit: async () => void (await call(client, PUT, { key: keys[systemRandom.below(keyCount)] ?? Buffer.alloc(0), value })),
      syncCount: () => metricOf(`http://${address}/metrics`, 'etcd_disk_wal_fsync_duration_seconds_count'),
      stop,
    };
  } catch (error) {
    await stop();
    throw error;
  }
}

/**
 * etcd does not watch its parent, so a wrapper shell kills it when stdin closes, however this process ends. Both have
 * their own process group, so Ctrl-C reaches only this process.
 */
function startMember(program: string, folder: string, member: { name: string; address: string; peerUrl: string; cluster: string }): ChildProcess {
  const { name, address, peerUrl, cluster } = member;
  const url = `http://${address}`;
  const flags = {
    name,
    'data-dir': join(folder, name),
    'listen-client-urls': url,
    'advertise-client-urls': url,
    'listen-peer-urls': peerUrl,
    'initial-advertise-peer-urls': peerUrl,
    'initial-cluster': cluster,
    'initial-cluster-state': 'new',
    'log-level': 'error',
  };
  const args = Object.entries(flags).map(([flag, value]) => `--${flag}=${value}`);
  const log = openSync(join(folder, `${name}.log`), 'w');
  const child = spawn('/bin/sh', ['-c', '"$@" & child=$!; read -r _; kill -9 "$child"; wait "$child"', 'sh', program, ...args], {
    detached: true,
    stdio: ['pipe', log, log],
    // This version of etcd needs the variable to start on anything but amd64.
    env: { ...process.env, ETCD_UNSUPPORTED_ARCH: process.arch === 'x64' ? '' : process.arch },
  });
  closeSync(log);
  return child;
}

async function stopMember(child: ChildProcess): Promise<void> {
  child.stdin?.destroy();
  await until(`etcd below process ${child.pid} ends`, EXIT_LIMIT_MS, () => child.exitCode !== null || child.signalCode !== null || undefined);
}

function call<Request, Response>(client: Client, method: MethodDefinition<Request, Response>, request: Request): Promise<Response> {
  return new Promise((resolve, reject) => {
    const options = { deadline: Date.now() + CALL_LIMIT_MS };
    client.makeUnaryRequest(method.path, method.requestSerialize, method.responseDeserialize, request, new Metadata(), options, (error, response) => {
      if (error !== null) reject(error);
      else if (response === undefined) reject(new Error(`${method.path} answered without a message`));
      else resolve(response);
    });
  });
}
