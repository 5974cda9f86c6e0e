import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { connect } from 'node:tls';
import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { SENT_TOLERANCE_MS } from '../../src/cli/seq/verdict.ts';
import { SeqClient, type SeqClientOptions } from '../../src/client/client.ts';
import { blocksOf } from '../harness/blocks.ts';
import { type Ran, runProgram, TestCluster } from '../harness/cluster/cluster.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { freeServePort, SERVE_OFFSETS, ServedNode } from '../harness/cluster/served-node.ts';
import { RespClient } from '../harness/interfaces/resp.ts';
import { freePorts } from '../harness/ports.ts';
import { Database, insert, outcomeOf, tryRaise } from '../harness/processes/mark-database.ts';
import { type Product, SqlPool } from '../harness/processes/sql-pool.ts';
import { type SqlServer, startSqlServer } from '../harness/processes/sql-server.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { pause, until } from '../harness/until.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const PAGE = readFileSync(join(projectRoot, 'docs/late-messages.md'), 'utf8');
const [STABLE = '', BUSIEST = ''] = blocksOf(PAGE).flatMap(({ text }) => (text.startsWith('seqctl') ? text : []));
const HOLDERS = blocksOf(PAGE).flatMap(({ text }) =>
  text.includes('holders(') ? text.replaceAll(/ *--.*/g, '').split('\n') : [],
);
const FIND_MESSAGE = blocksOf(PAGE).find(({ text }) => text.startsWith('SELECT seq FROM'))!.text;
const PRODUCTS: readonly Product[] = ['PostgreSQL', 'MySQL', 'MariaDB'];
const WRITE_TIMEOUT_MS = 3_000;
const LIMIT_MS = 40_000;

/** A running service, as an application and an engineer reach it. */
interface Site {
  readonly client: Pick<SeqClientOptions, 'endpoints' | 'tls'>;
  readonly flags: readonly string[];
  /** Connects to a Redis port. In a cluster, that node must forward the calls. */
  redis(): RespClient;
  log(): string;
  crashOwner(): Promise<void>;
  /** Hands the counters to another process, as planned. */
  moveOwner(): Promise<unknown>;
  stop(): Promise<unknown>;
}

describe('the page "A message is late or missing"', function () {
  this.timeout(120_000);

  for (const [title, start] of [
    ['one node', startNode],
    ['three machines with TLS', startMachines],
  ] as const) {
    describe(`on ${title}`, () => {
      let site: Site;
      let client: SeqClient;
      let key: string;
      let warnings: string[];
      let ended: AbortController;
      let postgres: SqlServer | undefined;
      /** The database of a case with the mark. */
      let pool: SqlPool | undefined;
      /** The numbers of the rows in a case without it. */
      let rows: bigint[];
      let cursor: bigint;

      const seqctl = (command: string): Promise<Ran> => {
        const words = command.trim().replace('inbox/ada', key).split(' ').slice(1);
        return runProgram(PROGRAM, [...words, ...site.flags]);
      };

      async function setWriteTimeout(ms: number): Promise<void> {
        const flags = site.flags.map((flag) => flag.replace('--tls-key', '--key'));
        const words = `lease set --write-timeout ${ms}ms --allow-lower --yes`.split(' ');
        const { code, stderr } = await runProgram(PROGRAM, [...words, ...flags]);
        expect(code, stderr).to.equal(0);
      }

      /** Checks the first section that the page leads to: that of the library's warning, or else the verdict's. */
      async function expectSection(section: string, evidence: RegExp, flags = ''): Promise<void> {
        const { stderr } = await seqctl(`${STABLE.trim()} ${flags}`);
        const text = [...warnings, stderr].join('\n');
        expect(sectionIn(warnings.join()) ?? sectionIn(stderr), text).to.equal(section);
        expect(text).to.match(evidence);
      }

      const store = async (seq: bigint, db = pool): Promise<void> =>
        void (db === undefined ? rows.push(seq) : await insert(db, seq, { inbox: key }));
      const send = (): Promise<bigint> => client.key(key).write((seq) => store(seq));
      const delivered = (seq: bigint) => until('the cursor has moved', LIMIT_MS, () => cursor >= seq || undefined);
      const hasMessage = async (db: SqlPool, seq: bigint): Promise<boolean> =>
        (await db.query(FIND_MESSAGE.replace('inbox/ada', key).replace('m-5', `id-${seq}`))).length > 0;
      const warned = () => until('the library has warned', LIMIT_MS, () => sectionIn(warnings.join()));

      /** Lets a device follow the inbox until the case ends, and waits until it has a first message. */
      async function connectDevice(): Promise<void> {
        const db = pool;
        const query = 'SELECT seq FROM messages WHERE inbox = ? AND seq > ? ORDER BY seq LIMIT ?';
        const feed = client.feed<{ seq: bigint }>({
          read: async (id, after, limit) => {
            const stored = await db?.query(query, id, after, limit);
            const seqs = stored?.map(({ seq }) => BigInt(seq as string)) ?? rows.filter((seq) => seq > after);
            return seqs.sort((one, other) => Number(one - other)).map((seq) => ({ seq }));
          },
          ...(db && { raiseMarks: (batch: string) => tryRaise(db, batch) }),
        });
        const { signal } = ended;
        void (async () => {
          for await (const page of feed.follow(key, 0, { signal })) cursor = BigInt(page.cursor);
        })().catch((error: unknown) => signal.aborted || warnings.push(String(error)));
        await delivered(await send());
      }

      /** Declares a case in which a device follows the inbox. */
      function stage(title: string, act: () => Promise<void>): void {
        it(title, () => connectDevice().then(act));
      }

      function stageWithMark(title: string, act: (database: Database) => Promise<void>): void {
        it(`with the mark, ${title}`, async function () {
          postgres ??= (await startSqlServer('PostgreSQL')) ?? skip(this, 'PostgreSQL is not installed');
          await using database = await protectedDatabase(postgres);
          pool = database.connect({ size: 4 });
          try {
            await connectDevice();
            await act(database);
          } finally {
            ended.abort();
            await client.close();
          }
        });
      }

      /** Repeats a command under a client's name until the case ends. */
      async function repeat(name: string, command: string): Promise<void> {
        const [redis, { signal }] = [site.redis(), ended];
        await redis.say(`CLIENT SETNAME ${name}`);
        await redis.say(command);
        void (async () => {
          while (!signal.aborted) await redis.say(command).then(() => pause(5));
          redis.socket.destroy();
        })();
      }

      before(async () => {
        site = await start();
        await setWriteTimeout(WRITE_TIMEOUT_MS);
      });
      after(() => Promise.all([site?.stop(), postgres?.stop()]));

      beforeEach(async () => {
        [key, warnings, ended] = [`inbox/${randomUUID()}`, [], new AbortController()];
        [pool, rows, cursor] = [undefined, [], 0n];
        const onWarning = (text: string) => void warnings.push(text);
        client = await SeqClient.connect({ ...site.client, timeoutMs: 20_000, onWarning });
      });
      afterEach(async () => {
        ended.abort();
        await client.close();
      });

      stage('blames nothing in the service while all is well', () =>
        expectSection('the-owner-sees-no-cause', /is not held back now/),
      );

      it('names a misspelled key', () => expectSection('the-record-never-arrives', /no numbers yet/));

      stage('names an unfinished writer during the delay, and logs no key when it expires', async () => {
        await client.key(key).reserve({ id: 'job-4711' });
        await expectSection('a-writer-has-not-finished', /id "job-4711", caller .*127\.0\.0\.1:\d+/);
        await until('it has expired', LIMIT_MS, () => site.log().includes('reservationExpired') || undefined);
        const [, keySlot] = /key slot (\d+)/.exec((await seqctl(STABLE)).stderr) ?? [];
        expect(site.log())
          .to.include(`"keySlot":${keySlot}`)
          .and.not.to.match(/inbox\/|job-4711/);
      });

      stage('names a writer that was slow but in time, afterwards', async () => {
        await delivered(await client.key(key).write((seq) => pause(1_100).then(() => store(seq))));
        await expectSection('a-writer-is-slow', /ago, .* was settled/);
      });

      stage('names a late writer afterwards, and so does its own log', async () => {
        const late = (seq: bigint) => (rows.length === 1 ? delivered(seq) : pause(0)).then(() => store(seq));
        await client.key(key).write(late, { repeatable: true });
        await expectSection('a-writer-is-slow', /saved again[^]*settled late[^]*cause: a writer was slow/);
        expect(site.log()).to.include('reservationLate');
      });

      stage('names the job that takes plain numbers', async () => {
        await repeat('forgotten-job', `INCR ${key}`);
        await expectSection('somebody-takes-plain-numbers', /held back .* by a plain number/);
        const { stdout } = await seqctl('seqctl seq busiest --key inbox/ada --for 1s');
        expect(stdout).to.match(/ (\d+) +\1 +\1 +0 +.*'forgotten-job'/);
      });

      stage('leads to a hot key and its caller, and counts each call once', async () => {
        await repeat('tracker', 'INCR stats/views');
        await expectSection('the-owner-sees-no-cause', /not held back/);
        expect((await seqctl(BUSIEST)).stdout).to.match(/^COUNTER.*\nkey stats\/views .*'tracker'.*\n(?![^]*stats)/);
      });

      stage('names a feed whose rows are filtered out', async () => {
        await until('the library has warned', LIMIT_MS, async () => {
          await client.key(key).write(() => undefined);
          await send();
          return sectionIn(warnings.join());
        });
        await expectSection('a-number-has-no-row', /rows never appear/);
      });

      it('names a read that waits for a slot', async () => {
        for (const id of [key, 'other']) await client.key(id).write(() => undefined);
        const read = (id: string) => pause(id === 'other' ? 3_000 : 0).then(() => []);
        const feed = client.feed({ read, concurrency: 1 });
        const slow = feed.sync('other', 0);
        await pause(200);
        await Promise.all([slow, feed.sync(key, 0)]);
        await expectSection('reads-wait-for-a-slot', new RegExp(key));
      });

      it('tells a caller that never settles from one that does, also behind a forwarding node', async () => {
        await repeat('exporter', `SEQ.RESERVE KEY ${key}`);
        const redis = site.redis();
        await redis.say('CLIENT SETNAME chat');
        const sample = seqctl('seqctl seq busiest --key inbox/ada --for 1s');
        void sample.then(() => ended.abort());
        while (!ended.signal.aborted) {
          const [ticket] = (await redis.say(`SEQ.RESERVE KEY ${key}`)) as string[];
          await redis.say(`SEQ.CANCEL ${ticket}`).then(() => pause(20));
        }
        redis.socket.destroy();
        const { stdout } = await sample;
        expect(stdout)
          .to.match(/ (\d+) +\1 +0 +\1 +.*'exporter'/)
          .and.to.match(/ 0 +[01] +.*'chat'/);
      });

      stageWithMark('names a slow writer whose row was rejected, afterwards', async () => {
        const write = client.key(key).write(async (seq) => {
          await delivered(await send());
          await store(seq);
        });
        expect(await outcomeOf(write)).to.equal('40001');
        await expectSection('a-writer-is-slow', /ago, .* was cancelled late/);
      });

      stageWithMark('names the check for a dead writer afterwards, which finds no transaction', async () => {
        await client.key(key).reserve();
        await delivered(await send());
        await expectSection('a-writer-has-not-finished', /ago, .* expired[^]*cannot tell[^]*seqsvr_mark\.holders/);
        expect(await holdersOf(pool!, key)).to.deep.equal([]);
      });

      stageWithMark('names a stuck transaction, which the call on the page finds', async (database) => {
        const [stuck, hang] = [database.connect(), new AbortController()];
        const begin = async (run: (db: SqlPool) => Promise<void>): Promise<void> => {
          await stuck.query('BEGIN');
          try {
            await run(stuck);
          } finally {
            await stuck.query('ROLLBACK');
          }
        };
        const transaction = client.transaction(begin, async () => {
          await client.key(key).write((seq) => store(seq, stuck));
          await once(hang.signal, 'abort');
          throw new Error('gave up');
        });
        try {
          await until('it holds the mark', LIMIT_MS, async () => (await holdersOf(pool!, key))[0]);
          await send();
          await expectSection('a-writer-has-not-finished', /seqsvr_mark\.holders/);
          await warned();
          await expectSection('a-transaction-holds-the-mark', new RegExp(key));
        } finally {
          hang.abort();
          expect(await transaction.catch(messageOf)).to.equal('gave up');
        }
      });

      stageWithMark('names a forgotten transaction that the owner cannot see', async (database) => {
        const stuck = database.connect();
        await stuck.query('BEGIN');
        const seq = await client.key(key).write((reserved) => store(reserved, stuck));
        await warned();
        await expectSection('a-transaction-holds-the-mark', /none that the owner can see/);
        expect(await hasMessage(pool!, seq)).to.equal(false);
        await stuck.query('COMMIT');
        expect(await hasMessage(pool!, seq)).to.equal(true);
      });

      if (start === startNode)
        stageWithMark('finds the row only on the primary while a replica lags', async (database) => {
          const { port, stop } = await database.server.startReplica!();
          try {
            await using replica = new SqlPool({ ...database.address, port });
            await replica.query('SELECT pg_wal_replay_pause()');
            const paused = "SELECT 1 WHERE pg_get_wal_replay_pause_state() = 'paused'";
            await until('the replica has paused', LIMIT_MS, async () => (await replica.query(paused))[0]);
            const seq = await send();
            expect([await hasMessage(pool!, seq), await hasMessage(replica, seq)]).to.deep.equal([true, false]);
            await replica.query('SELECT pg_wal_replay_resume()');
            await until('both have the row', LIMIT_MS, async () => (await hasMessage(replica, seq)) || undefined);
          } finally {
            await stop();
          }
        });

      stageWithMark('names one stray INCR afterwards', async () => {
        const redis = site.redis();
        await redis.say(`INCR ${key}`).finally(() => redis.socket.destroy());
        await delivered(await send());
        await expectSection('somebody-takes-plain-numbers', /not held back now\n.* ago, .* a plain number/);
        expect((await seqctl(STABLE)).stderr).not.to.include('busiest');
      });

      stage('takes no planned move for a crash', async () => {
        await site.moveOwner();
        await delivered(await send());
        await expectSection('the-owner-sees-no-cause', /earlier delays may be missing/);
      });

      stageWithMark('names a takeover afterwards', async () => {
        await site.crashOwner();
        await delivered(await send());
        await expectSection('the-owner-has-crashed', /not held back now\n.* ago, .* a takeover/);
      });

      stageWithMark('blames a takeover only for the messages of its time', async () => {
        await site.crashOwner();
        const seq = await send();
        const sent = `--sent ${new Date().toISOString()}`;
        await delivered(seq);
        await pause(SENT_TOLERANCE_MS + 1_000);
        await expectSection('the-owner-sees-no-cause', /the message was sent/, `--sent ${new Date().toISOString()}`);
        await client.key(key).next();
        await delivered(await send());
        await expectSection('the-owner-has-crashed', /the message was sent/, sent);
      });

      if (start === startMachines)
        stage('names a delay at the former owner after a planned move', async () => {
          await client.key(key).next();
          await delivered(await send());
          await site.moveOwner();
          await expectSection('somebody-takes-plain-numbers', /ago, .* a plain number/);
        });

      stage('names a takeover during the delay', async () => {
        await setWriteTimeout(15_000);
        await site.crashOwner();
        await expectSection('the-owner-has-crashed', /held back for up to [\d.]+s more, by a takeover/);
      });
    });
  }

  it("names a separate gateway's caller, or says how to find it if the stores have no admin port", async () => {
    const cluster = await TestCluster.start({ stores: 1, allocs: 2, gateways: 1, extraPorts: ['redisListen'] });
    const redis = new RespClient(cluster.addressOf('gateway-1', 'redisListen'));
    const sampleAt = async (endpoint: string): Promise<Ran> => {
      const ended = new AbortController();
      const sample = runProgram(PROGRAM, ['seq', 'busiest', '--for', '1s', '--endpoints', endpoint]);
      void sample.then(() => ended.abort());
      while (!ended.signal.aborted) await redis.say('INCR stats/views').then(() => pause(5));
      return sample;
    };
    const onlyTracker = /^COUNTER.*\nkey stats\/views .*'tracker'.*\n$/;
    try {
      await redis.say('CLIENT SETNAME tracker');
      const hidden = await sampleAt(cluster.storeEndpoints);
      expect(hidden.stdout).to.include('key stats/views').and.not.to.include('tracker');
      expect(hidden.stderr).to.match(/gateway-1.* hides its callers/);
      expect((await sampleAt(cluster.addressOf('gateway-1'))).stdout).to.match(onlyTracker);

      await cluster.stop('store-1');
      const [adminPort] = await freePorts(1);
      cluster.editConfig('store-1', (config) => ({ ...config, adminListen: `127.0.0.1:${adminPort}` }));
      await cluster.startAll();
      const found = await until('the gateway has checked in', LIMIT_MS, async () => {
        const sample = await sampleAt(cluster.storeEndpoints);
        return sample.stdout.includes('tracker') ? sample : undefined;
      });
      expect(found.stdout).to.match(onlyTracker);
      expect(found.stderr).not.to.include('warning');
    } finally {
      redis.socket.destroy();
      await cluster.dispose();
    }
  });

  it('names damaged data on every port of a node, without a path', async () => {
    const site = await startNode();
    try {
      await site.damage();
      const answers = [(await site.redis().say('INCR orders')) as string];
      expect(answers[0]).to.match(/^-LOADING /);
      for (const [offset, path] of [
        [SERVE_OFFSETS.http, '/v1/uids/1:next'],
        [SERVE_OFFSETS.admin, '/readyz'],
      ] as const) {
        const method = path === '/readyz' ? 'GET' : 'POST';
        const response = await fetch(`http://127.0.0.1:${site.port + offset}${path}`, { method });
        expect(response.status).to.equal(503);
        answers.push(await response.text());
      }
      for (const answer of answers) expect(answer).to.include('quarantined').and.not.to.include(tmpdir());
      for (const offset of [0, SERVE_OFFSETS.store, SERVE_OFFSETS.alloc])
        for (const command of ['cluster status', 'seq stable 1']) {
          const flags = ['--timeout', '2s', '--endpoints', `127.0.0.1:${site.port + offset}`];
          const { code, stderr } = await runProgram(PROGRAM, [...command.split(' '), ...flags]);
          expect([code > 0, stderr.includes('quarantined')], stderr).to.deep.equal([true, true]);
          if (command !== 'cluster status') expect(sectionIn(stderr)).to.equal('the-service-is-down');
        }
    } finally {
      await site.stop();
    }
  });

  for (const product of PRODUCTS)
    it(`finds and ends only this database's transaction that holds a mark in ${product}`, async function () {
      const server = (await startSqlServer(product)) ?? skip(this, `${product} is not installed`);
      try {
        await using database = await protectedDatabase(server);
        await using otherDatabase = await protectedDatabase(server);
        for (const inbox of ["o'brien@example.com", `tenant/${randomUUID()}/inbox/${randomUUID()}`]) {
          const [healthy, stuck] = [otherDatabase.connect(), database.connect()];
          for (const writer of [healthy, stuck]) await writer.query('BEGIN').then(() => insert(writer, 1, { inbox }));
          const raise = () => tryRaise(database.admin, JSON.stringify([[inbox, '2']]));
          expect(await raise()).to.equal('0');
          const [holder] = await holdersOf(database.admin, inbox);
          await database.admin.query(String(holder?.['to_end']));
          await until('the mark moves', LIMIT_MS, async () => (await raise()) === '2' || undefined);
          await healthy.query('COMMIT');
        }
      } finally {
        await server.stop();
      }
    });
});

/** Returns the first anchor that the text names, which must be a heading of the page. */
function sectionIn(text: string): string | undefined {
  const anchor = /docs\/late-messages\.md#([a-z-]+)/.exec(text)?.[1];
  if (anchor !== undefined) expect(PAGE.toLowerCase()).to.include(`\n### ${anchor.replaceAll('-', ' ')}\n`);
  return anchor;
}

/** Runs the page's call for the database's product. */
async function holdersOf(db: SqlPool, id: string) {
  const isPostgres = db.product === 'PostgreSQL';
  const rows = await db.query(HOLDERS[isPostgres ? 0 : 1]!.replace('$1', '?'), id);
  return rows.flat().filter((row) => 'to_end' in row);
}

async function startNode(): Promise<Site & { readonly port: number; damage(): Promise<void> }> {
  const [data, port] = [temporaryFolder(), await freeServePort()];
  const launch = () => new ServedNode(['serve', '--data', data, '--port', String(port)]);
  let node = launch();
  const restart = async (
    signal: NodeJS.Signals,
    { event = 'processReady', meanwhile = (): void => undefined } = {},
  ) => {
    await node.stop(signal);
    meanwhile();
    node = launch();
    await node.logged(event);
  };
  const overwriteTable = (): void => {
    const folder = join(data, 'store-1', 'db');
    const file = join(
      folder,
      readdirSync(folder)
        .sort()
        .findLast((name) => name.endsWith('.ldb'))!,
    );
    const bytes = readFileSync(file);
    writeFileSync(file, bytes.fill(0x55, 0, bytes.length >> 1));
  };
  await node.logged('processReady');
  return {
    port,
    client: { endpoints: [`127.0.0.1:${port}`] },
    flags: ['--endpoints', `127.0.0.1:${port}`],
    redis: () => new RespClient(`127.0.0.1:${port + SERVE_OFFSETS.redis}`),
    log: () => node.stderr,
    crashOwner: () => restart('SIGKILL'),
    moveOwner: () => restart('SIGTERM'),
    async damage() {
      // The second start moves the log of LevelDB into a table file.
      await restart('SIGTERM');
      await restart('SIGTERM', { event: 'quarantined', meanwhile: overwriteTable });
      await until('it listens', LIMIT_MS, () => node.stderr.includes('registerFailed') || undefined);
    },
    stop: () => node.stop('SIGKILL'),
  };
}

async function startMachines(): Promise<Site> {
  const cluster = await TestCluster.start({ small: true, tls: true });
  const admin = cluster.certificateOf('admin')!;
  const files = await cluster.createClientCertificate('mailer');
  const tls = {
    ca: readFileSync(files.ca, 'utf8'),
    cert: readFileSync(files.cert, 'utf8'),
    key: readFileSync(files.key, 'utf8'),
  };
  const flags = ['--endpoints', cluster.storeEndpoints, '--ca', admin.ca, '--cert', admin.cert, '--tls-key', admin.key];
  let active = await cluster.active();
  const [host, port] = cluster.addressOf(active === 'alloc-1' ? 'alloc-2' : 'alloc-1', 'redisListen').split(':');
  return {
    client: { endpoints: cluster.endpoints, tls },
    flags,
    redis: () => new RespClient(connect({ host, port: Number(port), ...tls })),
    log: () => readFileSync(cluster.logOf(active), 'utf8'),
    async crashOwner() {
      await cluster.failOver();
      await cluster.startAll();
      active = await cluster.active();
    },
    async moveOwner() {
      for (const act of ['drain', 'resume']) {
        const words = ['alloc', act, active, '--yes', ...flags.map((flag) => flag.replace('--tls-key', '--key'))];
        const { code, stderr } = await runProgram(PROGRAM, words);
        expect(code, stderr).to.equal(0);
      }
      active = await cluster.active();
    },
    stop: () => cluster.dispose(),
  };
}

async function protectedDatabase(server: SqlServer): Promise<Database> {
  const database = await Database.create(server);
  await database.createTable('messages', 'varchar(100)');
  await database.install();
  await database.protect();
  return database;
}
