import { randomUUID } from 'node:crypto';
import { join } from 'node:path';
import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { freeServePort, ServedNode } from '../harness/cluster/served-node.ts';
import { statementsOf } from '../harness/examples.ts';
import { times } from '../harness/feed/scene.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { type PostgresServer, startPostgresServer } from '../harness/processes/postgres.ts';
import { SeededRandom } from '../harness/seeded-random.ts';
import { skip } from '../harness/skip.ts';
import { pause, until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { type Backend, bodiesOf, type Device, openRxDb, openWatermelonDb } from './sync-clients/devices.ts';
import { fetchSyncClients, importRecipes } from './sync-clients/recipes.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const LIMIT_MS = 300_000;
const WAIT_LIMIT_MS = 90_000;
const CATCH_UP_QUERIES_MAX = 30;
/** Each device makes this many changes around the crash, as many while cursors wait, and as many afterwards. */
const CHANGES_PER_PHASE = 40;
/** A feed's first page ends after the 30 single rows, because the next 500 share a number and do not fit. */
const UNEVEN_WRITES = [...times(30, () => 1), 500, 500];
/** A transaction that stores the body 'slow ...' commits half a second after it has got its number. */
const SLOW_WRITERS = `
  CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(0.5); RETURN NULL; END $$;
  CREATE TRIGGER delay AFTER INSERT OR UPDATE ON notes
    FOR EACH ROW WHEN (NEW.body LIKE 'slow%') EXECUTE FUNCTION delay()`;

describe('the recipes of examples/sync-clients (long)', function () {
  this.timeout(LIMIT_MS);
  const devices: Device[] = [];
  let folder: string | undefined;
  let port: number;
  let node: ServedNode | undefined;
  let postgres: PostgresServer | undefined;
  let recipes: Awaited<ReturnType<typeof importRecipes>>;
  let space: string;
  /** Counts the queries outside transactions, which are those of pulls. */
  let queryCount = 0;

  before(async function () {
    const program = findProgram('postgres') ?? skip(this, 'PostgreSQL is not installed');
    await fetchSyncClients().catch((error) => skip(this, `the clients could not be fetched: ${messageOf(error)}`));
    [folder, port] = [temporaryFolder(), await freeServePort()];
    postgres = await startPostgresServer(program, folder);
    const databaseUrl = `postgres://${postgres.user}@127.0.0.1:${postgres.port}/postgres`;
    recipes = await importRecipes({ endpoint: `127.0.0.1:${port}`, databaseUrl });
    const { pool } = recipes.notes;
    for (const statement of [...statementsOf('sync-clients/schema.sql'), SLOW_WRITERS]) await pool.query(statement);
    const query = pool.query.bind(pool);
    Object.assign(pool, { query: (text: string, values: unknown[]) => (queryCount++, query(text, values)) });
    await startSeqsvr();
  });

  beforeEach(async () => {
    space = randomUUID();
    // An earlier test may have crashed the node, and cursors must be able to move when this one begins.
    await untilStable();
  });
  afterEach(() => Promise.all(devices.splice(0).map((device) => device.close())));

  after(async () => {
    await Promise.all([recipes?.notes.client.close(), recipes?.notes.pool.end()]);
    await Promise.all([node?.stop(), postgres?.stop()]);
  });

  for (const [name, recipe, openDevice] of [
    ['RxDB', 'rxdb', openRxDb],
    ['WatermelonDB', 'watermelon', openWatermelonDb],
  ] as const)
    describe(`with ${name}`, () => {
      const open = async (): Promise<Device> => keep(await openDevice(recipes[recipe], space));

      it('deliver the first note of a new account, its edit and its deletion', async () => {
        const [phone, laptop] = [await open(), await open()];
        // RxDB begins its first sync when the device opens, so that sync may end before the note exists.
        await laptop.sync();
        for (const body of ['new', 'edited', 'edited again', null]) {
          await phone.put('note', body);
          await phone.sync();
          for (const device of [laptop, await open()]) {
            await device.sync();
            expect(await device.notes()).to.deep.equal(body === null ? {} : { note: body });
          }
        }
      });

      it('complete a first sync although a page of the feed is short', async () => {
        await seed(UNEVEN_WRITES);
        const device = await open();
        await device.sync();
        await expectTable(device);
      });

      it('complete a first sync right after kill -9, with few queries', async () => {
        await seed(UNEVEN_WRITES);
        await crash();
        await expectCheapCatchUp(open);
      });

      it('let a device that is 1,200 notes behind catch up after kill -9, with few queries', async () => {
        await seed([1]);
        const device = await open();
        await device.sync();
        await seed(times(120, () => 10));
        await crash();
        await expectCheapCatchUp(async () => device);
      });

      it('keep every device equal to the table under slow writers and kill -9', async () => {
        await seed(times(10, () => 60));
        const users = await Promise.all(times(5, open));
        await Promise.all(users.map((device) => device.sync()));
        const created: string[] = [];
        const change = (phase: number) => Promise.all(users.map((user, at) => use(user, 10 * phase + at, created)));
        await Promise.all([change(0), until('30 notes are created', WAIT_LIMIT_MS, () => created[30]).then(crash)]);
        users.push(await open());
        await change(1);
        await untilStable();
        await change(2);
        // The first round pushes what is left, and the second pulls it.
        for (let round = 0; round < 2; round++, await untilStable()) for (const user of users) await syncOrRetry(user);
        for (const user of users) await expectTable(user);
        expect(await table(), violation('a created note was lost')).to.include.keys(created);
      });
    });

  it('are needed, because RxDB stops at the first short page of a feed', async () => {
    await seed(UNEVEN_WRITES);
    const plain: Backend = {
      push: recipes.rxdb.push,
      async pull(_space, checkpoint) {
        const { rows, resume } = await recipes.notes.feed.sync(space, (checkpoint as { cursor?: string })?.cursor);
        const documents = rows.map(({ id, body }) => ({ id, body, _deleted: false }));
        return { documents, checkpoint: { cursor: resume } };
      },
    };
    const device = keep(await openRxDb(plain, space));
    await device.sync();
    expect(Object.keys(await device.notes())).to.have.length(30);
  });

  /** Creates, edits and deletes notes, and syncs after each change. All devices edit the first 60 seeded notes. */
  async function use(device: Device, seedOfChoices: number, created: string[]): Promise<void> {
    const random = new SeededRandom(seedOfChoices + 1);
    for (let step = 0; step < CHANGES_PER_PHASE; step++, await pause(random.below(50))) {
      const body = `${random.below(20) === 0 ? 'slow' : 'fast'} ${seedOfChoices}-${step}`;
      const choice = random.below(10);
      const shared = Object.keys(await device.notes()).filter((id) => id.startsWith('seed-0-'));
      if (choice < 4 || shared.length === 0) {
        await device.put(`own-${seedOfChoices}-${step}`, body);
        created.push(`own-${seedOfChoices}-${step}`);
      } else await device.put(shared[random.below(shared.length)]!, choice === 9 ? null : body);
      await syncOrRetry(device);
    }
  }

  /** A sync fails after a conflict, and while seqsvr is down. */
  function syncOrRetry(device: Device): Promise<boolean> {
    return until('the device has synced', WAIT_LIMIT_MS, () => device.sync().then(() => true));
  }

  async function expectCheapCatchUp(deviceOf: () => Promise<Device>): Promise<void> {
    const before = queryCount;
    const device = await deviceOf();
    await device.sync();
    const count = queryCount - before;
    console.log(`        ${count} queries`);
    await expectTable(device);
    expect(count).to.be.within(1, CATCH_UP_QUERIES_MAX);
  }

  async function expectTable(device: Device): Promise<void> {
    expect(await device.notes(), violation('a device differs from the table')).to.deep.equal(await table());
  }

  async function table(): Promise<Record<string, string>> {
    const sql = 'SELECT id, body FROM notes WHERE space = $1 AND body IS NOT NULL';
    return bodiesOf((await recipes.notes.pool.query(sql, [space])).rows);
  }

  /** Makes one write for each size, with that many new notes. */
  async function seed(sizes: readonly number[]): Promise<void> {
    for (const [at, size] of sizes.entries()) {
      const ids = Array.from({ length: size }, () => `seed-${at}-${randomUUID()}`);
      await recipes.notes.save(
        space,
        ids.map((id) => ({ id, body: 'seed', conflictsWith: () => false })),
      );
    }
  }

  async function untilStable(): Promise<void> {
    const counter = recipes.notes.client.key(space);
    await until('the cursors can reach the counter', WAIT_LIMIT_MS, async () => {
      const { stable, latest } = await counter.stability();
      return stable === latest || undefined;
    });
  }

  function keep(device: Device): Device {
    devices.push(device);
    return device;
  }

  async function startSeqsvr(): Promise<void> {
    node = new ServedNode(['serve', '--data', join(folder!, 'data'), '--port', String(port)]);
    await node.logged('processReady');
  }

  async function crash(): Promise<void> {
    await node!.stop('SIGKILL');
    await startSeqsvr();
  }
});
