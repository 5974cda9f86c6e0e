import { Database } from './processes/mark-database.ts';
import type { Product } from './processes/sql-pool.ts';
import { type SqlServer, startSqlServer } from './processes/sql-server.ts';
import { skip } from './skip.ts';

/** Declares tests that share one database server. Each test gets an empty database. */
export function describeOn(product: Product, describeTests: (current: () => Database) => void, version?: string): void {
  const name = version === undefined ? product : `${product} ${version}`;
  describe(`the mark as a trigger on ${name}`, function () {
    this.timeout(120_000);
    let server: SqlServer;
    let database: Database;

    before(async function () {
      server = (await startSqlServer(product, { version })) ?? skip(this, `${name} is not installed`);
    });
    beforeEach(async () => {
      database = await Database.create(server);
    });
    afterEach(() => database[Symbol.asyncDispose]());
    after(() => server?.stop());

    describeTests(() => database);
  });
}
