import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { blocksOf } from '../harness/blocks.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { run } from '../harness/processes/run.ts';
import { SqlPool } from '../harness/processes/sql-pool.ts';
import { type SqlServer, startSqlServer } from '../harness/processes/sql-server.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { violation } from '../harness/violation.ts';

const BLOCKS = blocksOf(readFileSync(join(projectRoot, 'docs', 'migration.md'), 'utf8'));
const OLD_CURSOR = 5n;
const NEW_MESSAGE_COUNT = 8;
const INBOXES = ['complete', 'trimmed', 'emptied'];

for (const product of ['PostgreSQL', 'MySQL'] as const) {
  describe(`adoption with saved cursors and deleted rows on ${product}`, function () {
    this.timeout(120_000);
    const [source, messagesQuery] = product === 'PostgreSQL' ? ['postgres', 'PG_ROOMS'] : ['mysql', 'MYSQL_ROOMS'];
    let server: SqlServer;
    let cluster: TestCluster;

    before(async function () {
      server = (await startSqlServer(product)) ?? skip(this, `${product} is not installed`);
    });

    beforeEach(async () => {
      const geometry = { firstUid: 0, lastUid: 99, uidsPerSection: 100 };
      cluster = await TestCluster.start({ stores: 1, allocs: 1, storeConfig: { geometry, writeTimeout: '1s' } });
      await using db = new SqlPool(server.address);
      await db.query(`DROP TABLE IF EXISTS inboxes, messages;
        CREATE TABLE inboxes (name varchar(64)); INSERT INTO inboxes VALUES ('${INBOXES.join("'), ('")}');
        CREATE TABLE messages (room varchar(64), id int, seq bigint);
        INSERT INTO messages VALUES ('complete', 0, ${OLD_CURSOR}), ('trimmed', 0, 2)`);
    });

    afterEach(() => cluster?.dispose());
    after(() => server?.stop());

    it('delivers every new message after an import of all inboxes', async () => {
      await migrate('ALL_INBOXES');
      expect(await importWith(messagesQuery, '--shadow')).to.include('NO OVERLAP');
      expect(await countMissed(), violation('a device missed messages')).to.deep.equal([0, 0, 0]);
    });

    it('misses messages of an emptied inbox after an import of the remaining rows', async () => {
      await migrate(messagesQuery);
      expect(await countMissed()).to.deep.equal([0, 0, Number(OLD_CURSOR)]);
    });

    async function migrate(variable: string): Promise<void> {
      await importWith(variable, '--margin', '1000000', '--yes');
      await importWith(variable, '--yes');
      expect(await importWith(variable, '--shadow')).to.include('NO OVERLAP');
    }

    /** Runs `seqctl import` with the query that the manual assigns to the shell variable `variable`. */
    async function importWith(variable: string, ...flags: string[]): Promise<string> {
      const { text } = BLOCKS.find((block) => block.text.startsWith(`${variable}=`))!;
      const [, query] = / -[ce] (".*")'$/ms.exec(text)!;
      const client = server.client.map((word) => `'${word}'`).join(' ');
      const command = `${client} chat ${product === 'PostgreSQL' ? '--csv -c' : '-B -e'} ${query}`;
      const args = ['import', '--from', source, '--keys', '--command', command, ...flags];
      const env = { SEQSVR_ENDPOINTS: cluster.endpoints.join() };
      return run([process.execPath, join(projectRoot, 'bin', 'seqctl'), ...args], { env });
    }

    /** Sends to each inbox while its device is offline, syncs from the old cursor, and counts the missed messages. */
    async function countMissed(): Promise<number[]> {
      await using client = await SeqClient.connect({ endpoints: cluster.endpoints });
      await using db = new SqlPool(server.address);
      const missedCounts: number[] = [];
      for (const name of INBOXES) {
        const inbox = client.key(name);
        let last = 0n;
        for (let id = 1; id <= NEW_MESSAGE_COUNT; id++)
          last = await inbox.write((seq) => db.query('INSERT INTO messages VALUES (?, ?, ?)', name, id, seq));
        const received = new Set<unknown>();
        for await (const { after, upTo } of inbox.follow(OLD_CURSOR)) {
          const sql = 'SELECT id FROM messages WHERE room = ? AND seq > ? AND seq <= ?';
          for (const { id } of await db.query(sql, name, after, upTo)) received.add(id);
          if (upTo >= last) break;
        }
        missedCounts.push(NEW_MESSAGE_COUNT - received.size);
      }
      return missedCounts;
    }
  });
}
