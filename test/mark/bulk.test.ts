import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { transformSync } from 'esbuild';
import { type Feed, SeqClient } from '../../src/client/client.ts';
import { MemorySeqServer } from '../../src/client/testing.ts';
import { blocksOf } from '../harness/blocks.ts';
import { times } from '../harness/feed/scene.ts';
import type { Database } from '../harness/processes/mark-database.ts';
import type { SqlPool, SqlValue } from '../harness/processes/sql-pool.ts';
import { projectRoot } from '../harness/project-root.ts';
import { until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { Device } from '../harness/load/table-device.ts';
import { describeOn } from '../harness/describe-on.ts';
import { type Message, openFeed } from '../harness/load/table-feed.ts';

const ROW_COUNT = 100_000;
const ROWS_PER_INSERT = 5_000;
const CATCH_UP_LIMIT_MS = 60_000;
const BLOCKS = blocksOf(readFileSync(join(projectRoot, 'docs/readers.md'), 'utf8')).map(({ text }) => text);

type UpdateAll = (inbox: string, assignment: string) => Promise<void>;

for (const product of ['PostgreSQL', 'MySQL', 'MariaDB'] as const) describeOn(product, describeBulkChanges);

function describeBulkChanges(current: () => Database): void {
  let server: MemorySeqServer;
  let client: SeqClient;
  let pool: SqlPool;
  let updateAll: UpdateAll;

  beforeEach(async () => {
    server = await MemorySeqServer.start();
    client = await SeqClient.connect({ endpoints: [server.address] });
    pool = current().connect({ size: 6 });
    const tables = BLOCKS.filter((text) => text.startsWith('CREATE TABLE messages'));
    await pool.query(tables[current().isPostgres ? 0 : 1]!.replace(/^UPDATE.*/m, '').trim());
    updateAll = await recipeOn(client, pool);
  });

  afterEach(() => client.close().then(() => server.close()));

  for (const hasMark of [true, false]) {
    const mark = `${hasMark ? 'with' : 'without'} the mark`;

    it(`changes 100,000 rows of one inbox by the manual's recipe while devices sync, ${mark}`, async () => {
      const feed = await prepare(ROW_COUNT, hasMark);
      const [following, polling, stop] = [new Device(pool, 'ada'), new Device(pool, 'ada'), new AbortController()];
      await following.catchUp(feed);
      const readers = [following.followFeed(feed, stop.signal), polling.poll(feed, stop.signal)];
      const isDone = () => [following, polling].every(({ cursor }) => cursor === server.lastSeqOfKey('ada'));
      const changing = updateAll('ada', "body = 'read'").then(() =>
        until('the devices have caught up', CATCH_UP_LIMIT_MS, () => isDone() || undefined),
      );
      await Promise.all([...readers, changing.finally(() => stop.abort())]);
      for (const device of [following, polling]) expectAllRead(device, ROW_COUNT);
    });

    it(`recovers from 10,001 rows under one number as the error says, ${mark}`, async () => {
      const [feed, device] = [await prepare(10_001, hasMark), new Device(pool, 'ada')];
      await device.catchUp(feed);
      await client.key('ada').write((seq) => pool.query(`UPDATE messages SET seq = ${seq}, body = 'read'`));
      expect(await device.catchUp(feed).catch(String)).to.include('give them new numbers');
      await updateAll('ada', 'body = body');
      for (const each of [device, new Device(pool, 'ada')])
        await each.catchUp(feed).then(() => expectAllRead(each, 10_001));
    });
  }

  async function prepare(count: number, hasMark: boolean): Promise<Feed<Message>> {
    for (let first = 0; first < count; first += ROWS_PER_INSERT)
      await client.key('ada').write((seq) => {
        const rows = times(
          Math.min(ROWS_PER_INSERT, count - first),
          (at) => `('ada', 'm${first + at}', ${seq}, 'new')`,
        );
        return pool.query(`INSERT INTO messages VALUES ${rows.join()}`);
      });
    if (hasMark)
      await current()
        .install()
        .then(() => current().protect());
    return openFeed(client, pool, { hasMark });
  }
}

function expectAllRead({ messages }: Device, count: number): void {
  const readCount = [...messages.values()].filter((body) => body === 'read').length;
  expect([messages.size, readCount], violation('the device differs from the table')).to.deep.equal([count, count]);
}

/** Compiles the manual's `updateAll` recipe. For MySQL and MariaDB, it adds the cast that the manual asks for. */
async function recipeOn(client: SeqClient, pool: SqlPool): Promise<UpdateAll> {
  const recipe = BLOCKS.find((text) => text.includes('function updateAll'))!.replace('export ', '');
  const query = async (sql: string, values: SqlValue[]) => {
    const cast = pool.product === 'PostgreSQL' ? sql : sql.replace('(seq, $1)', '(seq, CAST($1 AS SIGNED))');
    return { rows: await pool.query(cast.replaceAll(/\$\d/g, '?'), ...values) };
  };
  const { code } = transformSync(`export default (client, primary) => { ${recipe} return updateAll; }`, {
    loader: 'ts',
  });
  return (await import(`data:text/javascript,${encodeURIComponent(code)}`)).default(client, { query });
}
