import { Redis, type RedisOptions } from 'ioredis';
import { messageOf } from '../../src/base/errors.ts';
import { pause } from '../harness/until.ts';

/**
 * The application of failover.ts: it prints one number after another. Its arguments are a key, the options of ioredis
 * as JSON, and `wait` or not.
 */
const PACE_MS = 10;
const WAIT_MS = 1_000;
const [key = '', options = '', mode] = process.argv.slice(2);
const redis = new Redis(JSON.parse(options) as Omit<RedisOptions, 'replyMapping'>);
redis.on('error', (error) => console.error(messageOf(error)));
process.stdin.on('end', () => process.exit(0)).resume();
for (;;) {
  await next().then(console.log, (error: unknown) => console.error(messageOf(error)));
  await pause(PACE_MS);
}

async function next(): Promise<number> {
  const seq = await redis.incr(key);
  if (mode === 'wait' && (await redis.wait(1, WAIT_MS)) === 0) throw new Error(`no replica has confirmed ${seq}`);
  return seq;
}
