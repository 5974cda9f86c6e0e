import { randomUUID } from 'node:crypto';
import { join } from 'node:path';
import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { positionOf, type RowsRequest, type SeqClient } from '../../src/client/client.ts';
import { freeServePort, SERVE_OFFSETS, ServedNode } from '../harness/cluster/served-node.ts';
import { times } from '../harness/feed/scene.ts';
import { type Command, run } from '../harness/processes/run.ts';
import { skip } from '../harness/skip.ts';
import { pause, until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { buildMongoDbInboxes, go } from './languages/go.ts';
import { java, javaCommand } from './languages/java.ts';
import { prepare } from './languages/language.ts';
import { buildCassandraInboxes, python } from './languages/python.ts';
import { findMongod } from './stacks/mongod.ts';
import { buildDatabaseRecipes, importRecipe, loadDriver } from './databases/recipes.ts';
import { fetchCassandra, DatabaseServers } from './databases/servers.ts';
import { type Inboxes, type Row, type Database, Traffic } from './databases/traffic.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const LIMIT_MS = 900_000;
const START_LIMIT_MS = 60_000;
/** Longer than the recipes' timeouts for one node, and than MongoDB's election. */
const PAUSE_MS = 7_000;
const CALM_MS = 6_000;
const PROGRAM_LIMIT_MS = 120_000;

describe('the recipes of examples/databases (long)', function () {
  this.timeout(LIMIT_MS);
  let folder: string;
  let port: number;
  let node: ServedNode | undefined;
  let client: SeqClient | undefined;
  let servers: DatabaseServers;
  let database: Database;

  before(async function () {
    if (process.platform !== 'linux') skip(this, 'the databases need several loopback addresses');
    await buildDatabaseRecipes();
    [folder, port] = [temporaryFolder(), await freeServePort()];
    ({ client } = await importRecipe('seq', { SEQSVR_ENDPOINTS: `127.0.0.1:${port}` }));
    await startSeqsvr();
  });

  after(async () => {
    await client?.close();
    await node?.stop();
  });

  describe('on Cassandra', () => {
    let recipe: Awaited<ReturnType<typeof importRecipe>>;

    before(async function () {
      servers = new DatabaseServers(folder);
      await fetchCassandra().catch((error: unknown) =>
        skip(this, `Cassandra could not be fetched: ${messageOf(error)}`),
      );
      await servers.startCassandra({ count: 3 });
      recipe = await importRecipe('cassandra', servers.env);
      database = await logDatabaseOf(recipe);
    });

    after(async () => {
      await recipe?.db.shutdown();
      await servers.stop();
    });

    declareCommonCases();
    declareLogCases(() => recipe.log);

    it("accept the driver's own numbers", () =>
      expectOwnNumbers(async (inbox, after) => {
        const sql = 'SELECT seq FROM changes WHERE inbox = ? AND seq > ?';
        return (await recipe.db.execute(sql, [inbox, String(after)])).rows;
      }));

    for (const mode of ['blocking', 'asyncio'] as const)
      it(`let Python write and sync with futures, and raise a refused insert (${mode})`, async function () {
        await prepare(this, python());
        await expectCopiesOf(await buildCassandraInboxes(mode));
      });

    it('let Java write and sync with stages and publishers, and throw for a refused insert', async function () {
      await prepare(this, java());
      await expectCopiesOf(javaCommand('CassandraInboxes'));
    });

    it('keep every device equal to the table through faults', () =>
      runFaults(
        (traffic) => traffic.disturb(recipe.log, 'append'),
        async () => servers.pids[1]!,
      ));
  });

  describe('on dynalite', () => {
    let recipe: Awaited<ReturnType<typeof importRecipe>>;

    before(async () => {
      servers = new DatabaseServers(folder);
      await servers.startDynalite();
      recipe = await importRecipe('dynamodb', servers.env);
      await recipe.createTable();
      database = { ...(await logDatabaseOf(recipe)), bodyLengthMax: 30_000 };
      await until('the table is active', START_LIMIT_MS, () => database.read('any', 0n, 1));
    });

    after(async () => {
      recipe?.db.destroy();
      await servers.stop();
    });

    declareCommonCases();
    declareLogCases(() => recipe.log);

    it("accept the driver's own numbers", () => {
      const { DynamoDB } = loadDriver('@aws-sdk/client-dynamodb');
      const db = loadDriver('@aws-sdk/lib-dynamodb').DynamoDBDocument.from(new DynamoDB(), {
        unmarshallOptions: { wrapNumbers: true },
      });
      const query = { TableName: 'changes', KeyConditionExpression: 'inbox = :inbox AND seq > :after' };
      return expectOwnNumbers(async (inbox, after) => {
        const { Items } = await db.query({ ...query, ExpressionAttributeValues: { ':inbox': inbox, ':after': after } });
        return Items;
      }).finally(() => db.destroy());
    });

    it('keep every device equal to the table through faults', () =>
      runFaults(
        (traffic) => traffic.disturb(recipe.log, 'append'),
        async () => servers.pids[0]!,
      ));
  });

  describe('on MongoDB', () => {
    let recipe: Awaited<ReturnType<typeof importRecipe>>;

    before(async function () {
      servers = new DatabaseServers(folder);
      await servers.startMongoDb(findMongod() ?? skip(this, 'MongoDB is not installed'), { count: 3 });
      recipe = await importRecipe('mongodb', servers.env);
      await until('the indexes exist', START_LIMIT_MS, () => recipe.createIndexes());
      database = {
        inboxes: recipe.inboxes,
        read: async (id, after, limit) => (await recipe.readMany([{ id, after, limit }]))[0],
        apply: (copy, rows) => rows.forEach((row) => copy.set(row.id, row)),
        bodyLengthMax: 100,
      };
    });

    after(async () => {
      await recipe?.mongo.close();
      await servers.stop();
    });

    declareCommonCases();

    it("accept the driver's own numbers", () =>
      expectOwnNumbers((inbox, after) =>
        recipe.messages.find({ inbox, seq: { $gt: after } }, { promoteLongs: false }).toArray(),
      ));

    it('let Go write and sync', async function () {
      await prepare(this, { name: 'Go', fetch: go().fetch, drivers: {} });
      await expectCopiesOf(await buildMongoDbInboxes());
    });

    it('give each request of a batch its own rows, also if the batch has too many', async () => {
      const [large, small] = [randomUUID(), randomUUID()];
      const documents = times(5_100, (at) => ({
        inbox: at < 5_050 ? large : small,
        id: `m${at}`,
        seq: BigInt(at + 1),
        body: '',
      }));
      await recipe.messages.insertMany(documents);
      const countsOf = async (...requests: RowsRequest[]) =>
        (await recipe.readMany(requests)).map((rows: Row[]) => rows.length);
      const last = { id: small, after: 0n, limit: 100 };
      expect(await countsOf({ id: large, after: 0n, limit: 7 }, last)).to.deep.equal([7, 50]);
      expect(await countsOf({ ...last, after: 5_090n }, { ...last, limit: 3 }, last)).to.deep.equal([10, 3, 50]);
    });

    it('keep every device equal to the table through faults, and the election of another primary', async () => {
      const primary = async (): Promise<string> => (await recipe.mongo.db().command({ hello: 1 })).primary;
      const first = await primary();
      const hosts = servers.env['MONGODB_URL']!.match(/127\.0\.0\.1:\d+/g)!;
      const disturb = (traffic: Traffic) =>
        ['insertMany', 'bulkWrite'].forEach((name) => traffic.disturb(recipe.messages, name));
      await runFaults(disturb, async () => servers.pids[hosts.indexOf(first)]!);
      expect(await primary()).not.to.equal(first);
    });
  });

  function declareCommonCases(): void {
    it('send a new device 600 messages of 4 kB in pages of JSON', async () => {
      const inbox = randomUUID();
      for (let first = 0; first < 600; first += 20)
        await Promise.all(times(20, (at) => database.inboxes.send([inbox], `m${first + at}`, 'x'.repeat(4_000))));
      expect((await copyOf(inbox)).size, violation('a device missed rows')).to.equal(600);
    });

    it('keep an edit and a deletion when a group message is sent again', async () => {
      const { inboxes } = database;
      const group = [randomUUID(), randomUUID()];
      const send = () => Promise.all(['edited', 'deleted'].map((id) => inboxes.send(group, id, 'draft')));
      await send();
      await inboxes.delete(group, 'deleted');
      for (const id of ['edited', 'deleted']) await inboxes.edit(group, id, 'final');
      await send();
      for (const inbox of group) {
        const copy = await copyOf(inbox);
        expect([copy.get('edited')?.body, Boolean(copy.get('deleted')!.body)]).to.deep.equal(['final', false]);
      }
    });
  }

  function declareLogCases(logOf: () => object): void {
    it('erase the texts of deleted messages, and no others', async () => {
      const [inbox, { inboxes }] = [randomUUID(), database];
      for (const id of ['kept', 'secret'])
        await inboxes.send([inbox], id, `${id} 1`).then(() => inboxes.edit([inbox], id, `${id} 2`));
      await inboxes.delete([inbox], 'secret').then(() => inboxes.send([inbox], 'secret', 'secret 1'));
      const before = await copyOf(inbox);
      await (await importRecipe('erase')).eraseDeletedTexts(logOf(), inbox);
      expect((await database.read(inbox, 0n, 10)).map(({ body }) => body)).to.deep.equal([
        'kept 1',
        'kept 2',
        '',
        '',
        '',
        '',
      ]);
      expect(await copyOf(inbox)).to.deep.equal(before);
    });
  }

  async function logDatabaseOf({ inboxes, log }: { inboxes: Inboxes; log: Pick<Database, 'read'> }): Promise<Database> {
    return { inboxes, read: log.read, apply: (await importRecipe('device')).applyOnDevice, bodyLengthMax: 100 };
  }

  async function copyOf(inbox: string): Promise<Map<string, Row>> {
    const copy = new Map<string, Row>();
    const last = await client!.key(inbox).stability();
    for (let resume = '0'; BigInt(positionOf(resume)) < last.latest;) {
      const page = JSON.parse(JSON.stringify(await database.inboxes.feed.sync(inbox, resume, { waitMs: 20_000 })));
      database.apply(copy, page.rows);
      resume = page.resume;
    }
    return copy;
  }

  async function expectOwnNumbers(read: (inbox: string, after: bigint) => Promise<{ seq: unknown }[]>): Promise<void> {
    const inbox = randomUUID();
    await database.inboxes.send([inbox], 'one', 'hello');
    const { rows } = await client!.feed({ read }).sync(inbox, 0, { waitMs: 20_000 });
    expect(rows.map(({ seq }) => typeof seq)).to.deep.equal(['object']);
  }

  /**
   * Runs a program with the arguments WRITERS SENDS INBOX... Its writers send to all inboxes at once, and then it sends
   * the message "last". Meanwhile a device of each inbox syncs up to that one, and prints "INBOX ID SEQ" for each row.
   */
  async function expectCopiesOf(program: Command): Promise<void> {
    const [writerCount, sendCount, inboxes] = [8, 20, times(5, () => randomUUID())];
    const output = await run([...program, String(writerCount), String(sendCount), ...inboxes], {
      env: { ...servers.env, SEQSVR_URL: `redis://127.0.0.1:${port + SERVE_OFFSETS.redis}` },
      limitMs: PROGRAM_LIMIT_MS,
    });
    const lines = output.split('\n').map((line) => line.split(' '));
    for (const inbox of inboxes) {
      const copy = new Map(lines.filter(([owner]) => owner === inbox).map(([, id, seq]) => [id, seq]));
      const table = new Map((await database.read(inbox, 0n, 1_000)).map(({ id, seq }) => [id, seq]));
      expect(table.size).to.equal(writerCount * sendCount + 1);
      expect(copy, violation('a device differs from the table')).to.deep.equal(table);
    }
  }

  /** Pauses one node of the database, and later kills seqsvr. */
  async function runFaults(disturb: (traffic: Traffic) => void, victim: () => Promise<number>): Promise<void> {
    const traffic = new Traffic(database);
    disturb(traffic);
    await traffic.run(async () => {
      const pid = await pause(CALM_MS).then(victim);
      process.kill(pid, 'SIGSTOP');
      await pause(PAUSE_MS).finally(() => process.kill(pid, 'SIGCONT'));
      await pause(CALM_MS);
      await node!.stop('SIGKILL').then(startSeqsvr);
      await pause(CALM_MS);
    });
    const { changes, late, landedLater, repeats } = traffic.counts;
    console.log(
      `        ${changes} changes, ${repeats} repeats, ${late} late statements, ` +
        `${landedLater} that failed and landed later`,
    );
    expect(Math.min(late, landedLater)).to.be.above(0);
  }

  async function startSeqsvr(): Promise<void> {
    node = new ServedNode(['serve', '--data', join(folder, 'seqsvr'), '--port', String(port)]);
    await until('seqsvr is ready', START_LIMIT_MS, () => client!.next(1));
  }
});
