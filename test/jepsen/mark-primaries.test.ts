import { existsSync } from 'node:fs';
import { expect } from 'chai';
import type { Context } from 'mocha';
import { freePort } from '../harness/ports.js';
import { Database } from '../harness/processes/mark-database.js';
import type { Product } from '../harness/processes/sql-pool.js';
import { startSqlServer } from '../harness/processes/sql-server.js';
import { skip } from '../harness/skip.js';

const GALERA = '/usr/lib/galera/libgalera_smm.so';
const WARNING = 'the mark does not cover several primaries';

describe('protect with several primaries', function () {
  this.timeout(120_000);

  it('warns on a node of Galera', async function () {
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
      expect(await database.protect()).to.include(WARNING);
      await database.admin.query("CALL seqsvr_mark_protect_statements('inboxes', 'messages', 'inbox', 'seq', '')");
      expect(JSON.stringify(await database.admin.query('SHOW WARNINGS'))).to.include(WARNING);
    });
  });

  it("warns in MySQL's group replication, unless it has a single primary", async function () {
    const flags = ['--plugin-load-add=group_replication.so', '--loose-group-replication-start-on-boot=OFF'];
    await withDatabase(this, { product: 'MySQL', flags }, async (database) => {
      expect(await database.protect()).to.equal('');
      await database.admin.query('SET GLOBAL group_replication_single_primary_mode = OFF');
      expect(await database.protect()).to.include(WARNING);
    });
  });

  it('warns if a table of PostgreSQL receives rows by logical replication', async function () {
    await withDatabase(this, { product: 'PostgreSQL' }, async (database) => {
      const { admin, address } = database;
      await admin.query('CREATE PUBLICATION peer FOR TABLE messages');
      expect(await database.protect()).to.equal('');
      await admin.query(`CREATE SUBSCRIPTION peer
        CONNECTION 'host=127.0.0.1 port=${address.port} user=${address.user} dbname=${address.database}'
        PUBLICATION peer WITH (slot_name = NONE, enabled = false, create_slot = false, copy_data = false)`);
      const printed = await database.protect();
      await admin.query('DROP SUBSCRIPTION peer');
      expect(printed).to.include(WARNING);
    });
  });
});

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
