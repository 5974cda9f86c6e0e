import { startRedisCluster } from '../../harness/processes/redis-cluster.js';
import { type RedisOptions, startRedis } from '../../harness/processes/redis.js';
import { Child } from '../child.js';
import type { Stage } from '../stage.js';
import type { EchoOptions } from './echo-main.js';
import type { Server } from './server.js';

export async function redisServer(stage: Stage, options: RedisOptions = {}): Promise<Server> {
  const { port, pid } = await stage.keep(startRedis(stage.program('redis-server'), stage.folder, options));
  return { protocol: 'redis', addresses: [`127.0.0.1:${port}`], pids: [pid] };
}

/** Three masters without replicas. */
export async function redisClusterServer(stage: Stage): Promise<Server> {
  const { ports, pids } = await stage.keep(startRedisCluster(stage.program('redis-server'), stage.folder));
  return { protocol: 'redis-cluster', addresses: ports.map((port) => `127.0.0.1:${port}`), pids };
}

export async function echoServer(stage: Stage, options: EchoOptions): Promise<Server> {
  const child = await stage.keep(new Child<EchoOptions, number>(new URL('./echo-main.js', import.meta.url)));
  return { protocol: options.protocol, addresses: [`127.0.0.1:${await child.ask(options)}`], pids: [child.pid] };
}
