import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import mysql from 'mysql2/promise';
import pg from 'pg';
import { type Feed, SeqClient, type SyncEndpoint } from '../../src/client/client.ts';
import { Copy, type SyncPage } from '../../src/client/device.ts';
import { MemorySeqServer } from '../../src/client/testing.ts';
import { blocksOf } from '../harness/blocks.ts';
import { compileInto } from '../harness/compile-recipes.ts';
import { type Database, outcomeOf, raise } from '../harness/processes/mark-database.ts';
import { projectRoot } from '../harness/project-root.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';
import { describeOn } from '../harness/describe-on.ts';

const BLOCKS = blocksOf(readFileSync(join(projectRoot, 'docs/endpoints.md'), 'utf8'));
const LOGIN = "export const userOf = async ({ headers }: Request) => headers.get('user') ?? undefined;";

interface Program {
  readonly pool: pg.Pool;
  readonly client: SeqClient;
  readonly inboxes: Feed<object>;
  readonly endpoint: SyncEndpoint;
  readonly save: (inbox: string, id: string, body: string | null) => Promise<bigint>;
}

describeOn('PostgreSQL', (current) => {
  it('syncs edits and deletions with the program of docs/endpoints.md, and repeats what the mark rejects', async () => {
    const { admin, address } = current();
    await using server = await MemorySeqServer.start();
    await admin.query(BLOCKS[0]!.text);
    const folder = temporaryFolder({ isInProject: true });
    writeFileSync(join(folder, 'login.ts'), LOGIN);
    const blocks = BLOCKS.filter(({ reason }) => reason?.includes('whole-sync.test.ts'));
    const url = `'postgresql://${address.user}@127.0.0.1:${address.port}/${address.database}'`;
    const addresses = { '127.0.0.1:7070': server.address, 'process.env.DATABASE_URL': url };
    const { pool, client, endpoint, save }: Program = await import(await compileInto(folder, blocks, addresses));
    const copy = new Copy();
    const get = (headers: Record<string, string>) =>
      endpoint(new Request(`http://service/?resume=${copy.resume}`, { headers }));
    const sync = async () =>
      copy.apply({ ...((await (await get({ user: 'ada' })).json()) as SyncPage<never>), after: copy.resume });
    try {
      await raise(admin, 2);
      expect(await save('ada', 'a', 'first')).to.equal(3n);
      await save('ada', 'b', 'first').then(sync);
      for (const [id, body] of [
        ['a', 'edited'],
        ['b', null],
        ['b', 'revived'],
      ] as const)
        await save('ada', id, body);
      await save('bob', 'c', 'private').then(sync);
      expect([copy.rows, (await get({})).status]).to.deep.equal([[{ id: 'a', body: 'edited', deleted: false }], 403]);
    } finally {
      await Promise.all([client.close(), pool.end()]);
    }
  });

  describePool(
    current,
    ({ user, port, database }) => new pg.Pool({ host: '127.0.0.1', user, port, database, max: 1 }),
    'SELECT pg_terminate_backend(pg_backend_pid())',
  );
});

describeOn('MariaDB', (current) => {
  describePool(
    current,
    ({ user, port, database }) => mysql.createPool({ host: '127.0.0.1', user, port, database, connectionLimit: 1 }),
    'KILL CONNECTION_ID()',
  );

  it('infers the connection of a pool of mysql2, and refuses its pool with callbacks', async () => {
    await using server = await MemorySeqServer.start();
    await using client = await SeqClient.connect({ endpoints: [server.address] });
    const { user, port } = current().address;
    const pool = mysql.createPool({ host: '127.0.0.1', user, port });
    expect(await client.transaction(pool, (db) => db.escapeId('a'))).to.equal('`a`');
    expect(await client.transaction(pool.pool as never, () => 0).catch(String)).to.include(
      'a pool of pg or mysql2/promise',
    );
    await pool.end();
  });
});

function describePool(
  current: () => Database,
  open: (address: Database['address']) => pg.Pool | mysql.Pool,
  kill: string,
): void {
  it('commits, rolls back and repeats on a pool, and replaces a connection that breaks', async () => {
    const database = current();
    await database
      .createTable()
      .then(() => database.install())
      .then(() => database.protect());
    await using server = await MemorySeqServer.start();
    await using client = await SeqClient.connect({ endpoints: [server.address] });
    const pool = open(database.address) as pg.Pool;
    const send = (id: string, then = 'SELECT 1', repeatable = false) =>
      client.transaction(
        pool,
        async (db) => {
          await client
            .key('ada')
            .write((seq) => db.query(`INSERT INTO messages (inbox, id, seq) VALUES ('ada', '${id}', ${seq})`));
          await db.query(then);
        },
        { repeatable },
      );
    try {
      await raise(database.admin, 3);
      expect(await outcomeOf(send('rejected'))).to.equal('40001');
      await send('repeated', undefined, true);
      for (const then of ['SELECT nothing', kill])
        expect(
          await send('failed', then, true).then(
            () => 'ok',
            () => 'failed',
          ),
        ).to.equal('failed');
      await send('last');
      const rows = await database.admin.query('SELECT id, seq FROM messages ORDER BY seq');
      expect(rows.map(({ id, seq }) => [id, seq].join(' '))).to.deep.equal(['repeated 4', 'last 7']);
    } finally {
      await pool.end();
    }
  });
}
