import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { stableAfterMsOf } from '../../src/model/stable.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { type PostgresServer, startPostgresServer } from '../harness/processes/postgres.ts';
import { skip } from '../harness/skip.ts';
import { violation } from '../harness/violation.ts';
import { Database, urlOf } from './applications/database.ts';
import { Program } from '../harness/processes/program.ts';
import type { Delivery, Scenarios } from './stacks/driver.ts';
import { findMongod, startMongod } from './stacks/mongod.ts';
import { buildRecipes, commandOf, fetchStacks, type StackName, STACKS } from './stacks/recipes.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const LIMIT_MS = 900_000;
const WRITE_TIMEOUT_MS = 4_000;
const STALL_MS = 2 * stableAfterMsOf({ writeTimeoutMs: WRITE_TIMEOUT_MS });

describe('the transaction recipes for Node (long)', function () {
  this.timeout(LIMIT_MS);
  let folder: string;
  let cluster: TestCluster;
  let postgres: PostgresServer;
  let database: Database;
  let driver: Program;

  before(async function () {
    const program = findProgram('postgres') ?? skip(this, 'PostgreSQL is not installed');
    await fetchStacks().catch((error: unknown) => skip(this, messageOf(error)));
    await buildRecipes();
    cluster = await TestCluster.start({ stores: 1, allocs: 1, storeConfig: { writeTimeout: `${WRITE_TIMEOUT_MS}ms` } });
    folder = temporaryFolder();
    postgres = await startPostgresServer(program, folder);
  });

  after(async () => {
    await Promise.all([postgres?.stop(), cluster?.dispose()]);
  });

  for (const stack of STACKS) {
    describe(`${stack} in development`, () => {
      useDriver(stack, 'development');

      it('delivers all of 400 records, and the visibility check rejects none', async () => {
        expectComplete(await play('scoped'), 400);
      });

      it('misses records without the recipe', async () => {
        const { missed, acknowledged } = await play('unscoped');
        console.log(`        ${missed} of ${acknowledged} missed`);
        expect(missed).to.be.above(0);
      });

      it('rejects 50 forgotten scopes, 50 queued tasks and 50 queries that never ran', async () => {
        const errors = await play('mistakes');
        expect(errors).to.have.length(150);
        for (const error of errors) expect(error).to.include('is not visible');
      });

      it('does not hold readers after a duplicate key', async () => {
        const { error, holdsReaders } = await play('duplicateKey');
        expect(error)
          .to.match(/unique|duplicate key/i)
          .and.not.include('RolledBack');
        expect(holdsReaders).to.equal(false);
      });

      it('delivers all of 50 records of a second client', async () => {
        expectComplete(await play('secondClient'), 50);
      });

      it('commits no message of 100 transactions that fail under Promise.all', async () => {
        expect(await play('failureBesideAWrite')).to.deep.equal({ failed: 100, stored: 0 });
      });

      it('refuses to commit records that readers have passed', async () => {
        const delivery = await play('slowWork');
        expectComplete(delivery, 0);
        for (const error of delivery.errors) expect(error).to.include('repeat the transaction');
      });

      if (stack !== 'MongoDB')
        it('does not hold readers after a serialization failure at the commit', async () => {
          const { error, holdsReaders } = await play('serializationFailure');
          expect(error).to.match(/serialization|conflict/i);
          expect(holdsReaders, error).to.equal(false);
        });

      if (stack !== 'MongoDB')
        it('recognises a retryable rejection of the mark', async () => {
          expect(await play('rejections')).to.deep.equal([true, false]);
        });

      if (stack === 'MongoDB')
        it('retries after a write conflict, without holding readers', async () => {
          expect(await play('writeConflict')).to.deep.equal({ error: 'none', holdsReaders: false, attemptCount: 2 });
        });
      else
        it('keeps the reservation open after a failed COMMIT', async () => {
          const { error, holdsReaders } = await play('failedCommit');
          expect(error).to.match(/unique/i);
          expect(holdsReaders).to.equal(true);
        });

      if (stack === 'NestJS')
        it('does not hold readers after a rollback to a savepoint', async () => {
          expect(await play('savepoint')).to.deep.equal({ error: 'none', holdsReaders: false });
        });

      if (stack === 'NestJS' || stack === 'Drizzle')
        it('applies an edit to a row that has a higher number, and keeps that number', async () => {
          expect(await play('overtakenEdit')).to.deep.equal(['edited']);
        });

      if (stack === 'Knex')
        it('reports that the transaction committed if renumbering fails', async () => {
          expect((await play('failedRenumbering')).errors.join()).to.include('the transaction committed');
        });

      // These two cover both versions of queries.ts.
      if (stack !== 'Knex' && stack !== 'MongoDB') return;

      it('renumbers records that were committed after readers had passed them', async () => {
        expectComplete(await play('lateCommit'), 4);
      });

      it('renumbers the copy of each member after a late group message', async () => {
        expect(await play('lateGroupCommit'), violation('a member missed the message')).to.deep.equal([1, 1, 1, 1, 1]);
      });

      it('renumbers a late record that has the number of another write', async () => {
        expectComplete(await play('lateOvertakenCommit'), 4);
      });

      it('rejects only wrong writes if right and wrong ones share an inbox', async () => {
        const rejected = await play('busyInbox');
        console.log(`        ${rejected.length} of 200 wrong writes rejected`);
        expect([...new Set(rejected)]).to.deep.equal(['wrong']);
      });
    });
  }

  describe('Drizzle and Express in production', () => {
    useDriver('Drizzle', 'production');

    it('warns of scope(() => next()) as middleware, and misses no record', async () => {
      expectComplete(await play('middleware'), 100);
      expect(driver.errorText).to.include('after its scope had ended');
    });

    it('acknowledges nothing with scope(next) as middleware', async () => {
      expect(await play('bareMiddleware')).to.deep.equal({ acknowledged: 0, missed: 0, errors: ['status 500'] });
    });

    it('recovers from a database stall with 200 scoped writers, and repeats only blocked transactions', async () => {
      await database.addDelays();
      const [blockedCount, delivery] = await Promise.all([database.stall(STALL_MS), play('crowd')]);
      console.log(`        ${blockedCount} transactions blocked, ${delivery.attemptCount - 400} repeated`);
      expectComplete(delivery, 400);
      expect(blockedCount).to.be.above(0);
      expect(delivery.attemptCount).to.be.at.most(400 + blockedCount);
    });
  });

  /** Gives the tests of a `describe` a driver with an empty database. */
  function useDriver(stack: StackName, mode: 'development' | 'production'): void {
    let stopDatabase: (() => Promise<void>) | undefined;

    before(async function () {
      let url: string;
      if (stack === 'MongoDB') {
        const mongod = await startMongod(findMongod() ?? skip(this, 'MongoDB is not installed'), folder);
        stopDatabase = () => mongod.stop();
        url = mongod.url;
      } else {
        database = await Database.create(postgres, `${stack.toLowerCase()}_${mode}`);
        stopDatabase = () => database.close();
        url = urlOf(database.env);
      }
      const env = { NODE_ENV: mode, DATABASE_URL: url, SEQSVR_ENDPOINTS: cluster.addressOf('alloc-1') };
      driver = new Program(commandOf(stack, 'driver'), env);
      expect(await driver.read()).to.equal('ready');
    });

    after(async () => {
      await driver?.kill();
      await stopDatabase?.();
    });
  }

  async function play<Name extends keyof Scenarios>(name: Name): Promise<Awaited<ReturnType<Scenarios[Name]>>> {
    driver.write(name);
    return JSON.parse(await driver.read());
  }
});

function expectComplete({ acknowledged, missed, errors }: Delivery, count: number): void {
  expect(missed, violation(`readers missed ${missed} of ${acknowledged} acknowledged records`)).to.equal(0);
  expect(acknowledged, errors.join('\n')).to.equal(count);
}
