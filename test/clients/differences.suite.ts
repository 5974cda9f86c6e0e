import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { blocksOf } from '../harness/blocks.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { untilReady } from '../harness/cluster/fronted-clusters.ts';
import { encode, plain, RespClient, type Value } from '../harness/interfaces/resp.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { GuardedProcess } from '../harness/processes/guarded-process.ts';
import { type RedisServer, startRedis } from '../harness/processes/redis.ts';
import { projectRoot } from '../harness/project-root.ts';
import { until } from '../harness/until.ts';
import { skip } from '../harness/skip.ts';

const LIMIT_MS = 120_000;
const PAGE = readFileSync(join(projectRoot, 'docs/redis.md'), 'utf8');

/** Dialogues in which both servers must give the same replies. A line that ends in a line feed is sent as it is. */
const ALIKE: readonly (readonly string[])[] = [
  ['PING', 'ping hello', 'PING a b', 'ECHO hello', 'ECHO', 'SELECT 0', 'SELECT 99', 'ROLE', 'UNWATCH', 'NOTHING'],
  ['PING\r\n', 'ping hello\n', '\r\n  ECHO "a b"\r\n', "ECHO ''\r\n", '*0\r\nROLE\r\n', 'QUIT\r\n', 'PING'],
  ['CLIENT GETNAME', 'CLIENT SETNAME app', 'CLIENT GETNAME', 'CLIENT NOTHING', 'HELLO 4', 'RESET', 'CLIENT GETNAME'],
  ['INCR alike', 'INCRBY alike 10', 'SETNX alike 1', 'SET alike 1 NX', 'INCR alike'],
  ['EXEC', 'DISCARD', 'MULTI', 'MULTI', 'PING', 'PING\r\n', 'EXEC', 'MULTI', 'NOTHING', 'EXEC', 'MULTI', 'DISCARD'],
  ['MULTI', 'RESET', 'EXEC', 'MULTI', 'QUIT', 'PING'],
  ['UNSUBSCRIBE', 'UNSUBSCRIBE stable:key:a', 'PUNSUBSCRIBE', 'PING'],
  ['*1\r\n:1\r\n', 'PING'],
];

describe('the Redis port compared with a real Redis', function () {
  this.timeout(LIMIT_MS);
  let cluster: TestCluster;
  let redis: RedisServer;
  const ours = (): string => cluster.addressOf('gateway-1', 'redisListen');
  const theirs = (): string => `127.0.0.1:${redis.port}`;

  before(async function () {
    const program = findProgram('redis-server') ?? skip(this, 'redis-server is not installed');
    cluster = await TestCluster.start({ stores: 1, allocs: 1, gateways: 1, extraPorts: ['redisListen'] });
    mkdirSync(cluster.path('redis'));
    redis = await startRedis(program, cluster.path('redis'));
    await untilReady(ours());
  });
  after(async () => {
    await redis?.stop();
    await cluster?.dispose();
  });

  for (const lines of ALIKE) {
    it(`returns the same replies to ${JSON.stringify(lines.slice(0, 4).join(', '))}`, async () => {
      expect(await play(ours(), lines)).to.deep.equal(await play(theirs(), lines));
    });
  }

  it('rejects the Redis data commands with the REFUSED prefix, so that phpredis throws', async () => {
    const categories = ['keyspace', 'read', 'write', 'scripting'];
    const names = (
      await play(
        theirs(),
        categories.map((category) => `ACL CAT ${category}`),
      )
    ).flat() as string[];
    // These change or show nothing that a counter could depend on.
    const commands = [...new Set(names.map((name) => name.split('|')[0]!))].filter(
      (name) => !['memory', 'lolwut'].includes(name),
    );
    const replies = await play(ours(), commands);
    expect(commands.length).to.be.above(150);
    expect(commands.filter((_, at) => replies[at] !== '-REFUSED')).to.deep.equal([]);
  });

  it("passes HAProxy's Redis health checks, and signals a drain to the documented one", async function () {
    const haproxy = findProgram('haproxy');
    if (haproxy === undefined) skip(this, 'haproxy is not installed');
    const check = blocksOf(PAGE).find(({ text }) => text.includes('option tcp-check'))!.text;
    const backends = { page: check, 'built-in': '  option redis-check' };
    const lines = Object.entries(backends).flatMap(([name, options]) => [
      `listen ${name}`,
      `  bind ${cluster.path(`${name}.sock`)}`,
      options,
      `  server gateway ${ours()} check inter 100ms fall 1`,
    ]);
    const defaults = ['defaults', '  mode tcp', '  log stdout format raw local0', '  option log-health-checks'];
    const timeouts = ['connect', 'client', 'server', 'check'].map((name) => `  timeout ${name} 1s`);
    writeFileSync(cluster.path('checks.cfg'), [...defaults, ...timeouts, ...lines, ''].join('\n'));
    const args = ['-db', '-n', '100', '-f', cluster.path('checks.cfg')];
    const balancer = new GuardedProcess({ program: haproxy, args, logFile: cluster.path('checks.log') });
    const untilLogged = (text: RegExp) =>
      until(
        `HAProxy logs ${text}`,
        20_000,
        () => text.test(readFileSync(cluster.path('checks.log'), 'utf8')) || undefined,
      );
    const application = new RespClient(ours());
    try {
      for (const name of Object.keys(backends)) await untilLogged(new RegExp(`${name}/gateway succeeded`));
      await application.say('INCR drained');
      const stopped = cluster.stop('gateway-1');
      // The gateway stays while its application goes on, although it tells the balancer to leave.
      await until('HAProxy has left', 5_000, async () => {
        expect(await application.say('INCR drained')).to.be.a('bigint');
        return (
          /page\/gateway conditionally succeeded/.test(readFileSync(cluster.path('checks.log'), 'utf8')) || undefined
        );
      });
      await stopped;
    } finally {
      application.socket.destroy();
      await balancer.stop();
    }
  });
});

/** Returns the reply to each line. Of an error it keeps only the first word, by which clients decide. */
async function play(address: string, lines: readonly string[]): Promise<Value[]> {
  const client = new RespClient(address);
  const replies: Value[] = [];
  for (const line of lines) {
    const reply = plain(await client.send(line.endsWith('\n') ? line : encode(...line.split(' '))));
    replies.push(typeof reply === 'string' ? reply.replace(/^(-\S+) .*/, '$1') : reply);
  }
  client.socket.destroy();
  return replies;
}
