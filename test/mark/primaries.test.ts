import { existsSync } from 'node:fs';
import { expect } from 'chai';
import type { Context } from 'mocha';
import { freePort } from '../harness/ports.ts';
import { Database, tryRaise } from '../harness/processes/mark-database.ts';
import type { Product } from '../harness/processes/sql-pool.ts';
import { startSqlServer } from '../harness/processes/sql-server.ts';
import { skip } from '../harness/skip.ts';

const GALERA = '/usr/lib/galera/libgalera_smm.so';
const REFUSAL = 'the mark does not cover several primaries';

describe('protect with several primaries', function () {
  this.timeout(120_000);

  it('refuses a node of Galera', async function () {
    if (!existsSync(GALERA)) skip(this, 'Galera is not installed');
    const address = `127.0.0.1:${await freePort()}`;
    const flags = [
      '--binlog-format=ROW',
      '--wsrep-on=ON',
      `--wsrep-provider=${GALERA}`,
      '--wsrep-cluster-address=gcomm://',
      `--wsrep-node-address=${address}`,
      `--wsrep-provider-options=gmcast.listen_addr=tcp://${address}`,
    ];
    await withDatabase(this, { product: 'MariaDB', flags }, async (database) => {
      expect(await database.protect().catch(String)).to.include(REFUSAL);
      const call = "CALL seqsvr_mark_protect_statements('inboxes', 'messages', 'inbox', 'seq', '')";
      expect(await database.admin.query(call).catch(String)).to.include(REFUSAL);
    });
  });

  it("refuses MySQL's group replication, unless it has a single primary", async function () {
    const flags = ['--plugin-load-add=group_replication.so', '--loose-group-replication-start-on-boot=OFF'];
    await withDatabase(this, { product: 'MySQL', flags }, async (database) => {
      expect(await database.protect()).to.equal('');
      await database.admin.query('SET GLOBAL group_replication_single_primary_mode = OFF');
      for (const output of await protectAndRaise(database)) expect(output).to.include(REFUSAL);
    });
  });

  it('refuses a table of PostgreSQL only while it receives rows by logical replication', async function () {
    await withDatabase(this, { product: 'PostgreSQL' }, async (database) => {
      const { admin, address } = database;
      await admin.query('CREATE PUBLICATION peer FOR TABLE messages');
      expect(await database.protect()).to.equal('');
      await admin.query(`CREATE SUBSCRIPTION peer
        CONNECTION 'host=127.0.0.1 port=${address.port} user=${address.user} dbname=${address.database}'
        PUBLICATION peer WITH (create_slot = false, copy_data = false)`);
      const outputs = await protectAndRaise(database);
      await admin.query('ALTER SUBSCRIPTION peer DISABLE');
      const disabled = await protectAndRaise(database);
      await admin.query('ALTER SUBSCRIPTION peer SET (slot_name = NONE)');
      await admin.query('DROP SUBSCRIPTION peer');
      expect(disabled).to.deep.equal(['', '1']);
      for (const output of outputs) expect(output).to.include(REFUSAL);
    });
  });
});

async function protectAndRaise(database: Database): Promise<string[]> {
  return [await database.protect().catch(String), await tryRaise(database.admin, '[["ada","1"]]').catch(String)];
}

async function withDatabase(
  context: Context,
  { product, ...options }: { product: Product; flags?: string[] },
  use: (database: Database) => Promise<void>,
): Promise<void> {
  const server = (await startSqlServer(product, options)) ?? skip(context, `${product} is not installed`);
  try {
    await using database = await Database.create(server);
    await database.createTable();
    await database.install();
    await use(database);
  } finally {
    await server.stop();
  }
}
