import { once } from 'node:events';
import { cpSync, readdirSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { SeqClient } from '../../src/client/client.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { untilReady } from '../harness/cluster/fronted-clusters.ts';
import { run } from '../harness/processes/run.ts';
import { startSqlServer } from '../harness/processes/sql-server.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { until } from '../harness/until.ts';
import { FETCH_LIMIT_MS, HERE } from './languages/language.ts';
import { node, NODE_FOLDER } from './languages/node.ts';

const LIMIT_MS = 60_000;
const APPLICATION = join(projectRoot, 'test/clients/node/application.ts');

describe('JavaScript applications', function () {
  this.timeout(FETCH_LIMIT_MS + LIMIT_MS);
  let cluster: TestCluster;
  const redisAddress = (): string => cluster.addressOf('gateway-1', 'redisListen');

  before(async function () {
    await node()
      .fetch()
      .catch((error: unknown) => skip(this, messageOf(error)));
    cluster = await TestCluster.start({ stores: 1, allocs: 1, gateways: 1, extraPorts: ['redisListen'] });
    await untilReady(redisAddress());
  });
  after(() => cluster?.dispose());

  for (const [runtime, program] of Object.entries({ Node: () => process.execPath, Bun: bun })) {
    const outcomesOf = async (endpoint: string, timeoutMs: number): Promise<string[]> =>
      JSON.parse(await run([program(), APPLICATION, endpoint, runtime, String(timeoutMs)], { limitMs: LIMIT_MS }));

    it(`the client writes, follows and allocates numbers under ${runtime}`, async () => {
      expect(await outcomesOf(cluster.addressOf('alloc-1'), LIMIT_MS / 2)).to.deep.equal(Array(5).fill('OK'));
    });

    it(`the client's calls time out under ${runtime} if the server accepts and never answers`, async () => {
      const server = createServer((socket) => socket.resume().on('error', () => socket.destroy()));
      await once(server.listen(0, '127.0.0.1'), 'listening');
      const outcomes = outcomesOf(`127.0.0.1:${(server.address() as AddressInfo).port}`, 300);
      expect(await outcomes.finally(() => server.close())).to.deep.equal(Array(5).fill('TIMEOUT'));
    });
  }

  for (const [runner, ...flags] of [
    ['vitest', 'run', '--globals', '--environment=jsdom'],
    ['jest', '--env=jsdom', '--transform={}'],
  ])
    it(`the client works in ${runner}'s jsdom environment`, async () => {
      const files = ['client', 'testing'].map((name) => join(projectRoot, `dist/src/client/${name}.js`));
      writeFileSync(join(NODE_FOLDER, 'client.mjs'), files.map((file) => `export * from '${file}';`).join('\n'));
      cpSync(join(HERE, 'node/web-test.mjs'), join(NODE_FOLDER, 'web.spec.mjs'));
      const env = { NODE_OPTIONS: '--experimental-vm-modules' };
      await run([join(NODE_FOLDER, 'node_modules/.bin', runner!), ...flags], { cwd: NODE_FOLDER, env });
    });

  it('a transaction of postgres.js commits all queries of an array that its work returns, or none', async function () {
    const { address, stop } = (await startSqlServer('PostgreSQL')) ?? skip(this, 'PostgreSQL is not installed');
    const loaded = createRequire(join(NODE_FOLDER, 'package.json'))('postgres');
    const sql = (loaded.default ?? loaded)(`postgres://${address.user}@127.0.0.1:${address.port}/${address.database}`);
    await using client = await SeqClient.connect({ endpoints: cluster.endpoints });
    const insert = (tx: typeof sql, id: number) => tx`INSERT INTO orders VALUES (${id})`;
    const commit = (first: number) =>
      client.transaction(
        (attempt) => sql.begin(attempt),
        (tx) => [insert(tx, first), insert(tx, 0), client.key('orders').write(() => insert(tx, -first))],
      );
    try {
      await sql`CREATE TABLE orders (id int PRIMARY KEY)`;
      await commit(1);
      expect(await commit(2).catch(String)).to.include('duplicate key');
      expect(await sql`SELECT id FROM orders`).to.have.length(3);
    } finally {
      await sql.end().finally(stop);
    }
  });

  it('node-redis gets the first state of 5,000 channels that another connection follows already', async () => {
    const { createClient } = createRequire(join(NODE_FOLDER, 'package.json'))('redis');
    const channels = Array.from({ length: 5_000 }, (_, at) => `stable:key:inbox/${at}`);
    const clients = await Promise.all([1, 2].map(() => createClient({ url: `redis://${redisAddress()}` }).connect()));
    try {
      for (const client of clients) {
        const silent = new Set(channels);
        await client.subscribe(channels, (text: string, name: string) => /^\d+$/.test(text) && silent.delete(name));
        await until('every channel has a state', LIMIT_MS, async () => silent.size === 0 || undefined);
      }
    } finally {
      for (const client of clients) client.destroy();
    }
  });
});

/** Install scripts are off, so the program stays in the package of its platform. */
function bun(): string {
  const packages = join(NODE_FOLDER, 'node_modules/@oven');
  return join(packages, readdirSync(packages).sort()[0]!, 'bin/bun');
}
