import { join } from 'node:path';
import { freePorts, portOf } from '../../harness/ports.ts';
import { GuardedProcess } from '../../harness/processes/guarded-process.ts';
import { type RedisOptions, type RedisTls, startRedis } from '../../harness/processes/redis.ts';
import { run } from '../../harness/processes/tools.ts';
import { until } from '../../harness/until.ts';
import { Child } from '../child.ts';
import type { Stage } from '../stage.ts';
import type { EchoOptions } from './echo-main.ts';
import type { Server } from './server.ts';

const START_LIMIT_MS = 20_000;

export async function redisServer(stage: Stage, options: RedisOptions = {}): Promise<Server> {
  const { port, pid } = await stage.keep(startRedis(stage.program('redis-server'), stage.folder, options));
  return { protocol: 'redis', addresses: [`127.0.0.1:${port}`], pids: [pid] };
}

/** A primary with two replicas. Its clients send `WAIT` themselves. `tls` also applies to replication. */
export async function replicatedRedisServer(stage: Stage, tls?: RedisTls): Promise<Server> {
  const primary = await redisServer(stage, { tls, settings: { 'repl-diskless-sync-delay': 0 } });
  const port = portOf(primary.addresses[0] ?? '');
  const settings = { replicaof: `127.0.0.1 ${port}`, ...(tls && { 'tls-replication': 'yes' }) };
  const replicas = [await redisServer(stage, { tls, settings }), await redisServer(stage, { tls, settings })];
  const flags = ['-h', '127.0.0.1', '-p', String(port)];
  if (tls !== undefined) flags.push('--tls', '--cacert', tls.ca, '--cert', tls.cert, '--key', tls.key);
  await until('both replicas follow', START_LIMIT_MS, () => {
    const { text } = run(stage.program('redis-cli'), [...flags, 'INFO', 'replication']);
    return text.match(/state=online/g)?.length === replicas.length || undefined;
  });
  return { ...primary, pids: [primary, ...replicas].flatMap(({ pids }) => pids) };
}

/** Starts three members of etcd with default settings, and returns their pids once they have a leader. */
export async function etcdMembers(stage: Stage): Promise<number[]> {
  const program = stage.program('etcd');
  const urls = (await freePorts(6)).map((port) => `http://127.0.0.1:${port}`);
  const members = [0, 1, 2].map((at) => ({ name: `etcd-${at}`, client: urls[at], peer: urls[3 + at] }));
  const started = members.map(({ name, client, peer }) => {
    const args = Object.entries({
      name,
      'data-dir': join(stage.folder, name),
      'listen-client-urls': client,
      'advertise-client-urls': client,
      'listen-peer-urls': peer,
      'initial-advertise-peer-urls': peer,
      'initial-cluster': members.map((member) => `${member.name}=${member.peer}`).join(),
    }).map(([flag, value]) => `--${flag}=${value}`);
    return stage.keep(new GuardedProcess({ program, args, logFile: join(stage.folder, `${name}.log`) }));
  });
  for (const { name, client } of members)
    await until(`${name} is healthy`, START_LIMIT_MS, async () => (await fetch(`${client}/health`)).ok || undefined);
  return (await Promise.all(started)).map(({ pid }) => pid);
}

export async function echoServer(stage: Stage, options: EchoOptions): Promise<Server> {
  const child = await stage.keep(new Child<EchoOptions, number>(new URL('./echo-main.ts', import.meta.url)));
  return { protocol: options.protocol, addresses: [`127.0.0.1:${await child.ask(options)}`], pids: [child.pid] };
}
