import { randomUUID } from 'node:crypto';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { connect } from 'node:tls';
import { expect } from 'chai';
import type { Context } from 'mocha';
import { SeqClient, type SeqClientOptions } from '../../src/client/client.js';
import { blocksOf } from '../harness/blocks.js';
import { type Ran, runProgram, TestCluster } from '../harness/cluster/cluster.js';
import { PROGRAM } from '../harness/cluster/node-process.js';
import { freeServePort, SERVE_OFFSETS, ServedNode } from '../harness/cluster/served-node.js';
import { RespClient } from '../harness/interfaces/resp.js';
import { freePorts } from '../harness/ports.js';
import { Database, insert, tryRaise } from '../harness/processes/mark-database.js';
import type { Product } from '../harness/processes/sql-pool.js';
import { startSqlServer } from '../harness/processes/sql-server.js';
import { projectRoot } from '../harness/project-root.js';
import { skip } from '../harness/skip.js';
import { pause, until } from '../harness/until.js';

const PAGE = readFileSync(join(projectRoot, 'docs/late-messages.md'), 'utf8');
const [STABLE = '', BUSIEST = ''] = blocksOf(PAGE).flatMap(({ text }) => (text.startsWith('seqctl') ? text : []));
const QUERIES = blocksOf(PAGE).flatMap(({ text }) => (text.startsWith('SELECT') ? text : []));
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

      /** Follows the three steps, and returns the causes that the first conclusive one gives, and all it has read. */
      async function diagnose(): Promise<{ causes: string[]; text: string }> {
        const { stderr } = await seqctl(STABLE);
        const byOwner = causesIn(stderr, 1);
        if (byOwner.length > 0) return { causes: byOwner, text: stderr };
        expect(stderr).to.include('no reservation or plain number holds it back now');
        const byLog = causesIn(warnings.join(), 2);
        if (byLog.length > 0) return { causes: byLog, text: warnings.join() };
        const { stdout } = await seqctl(BUSIEST);
        const rows = [...stdout.matchAll(/^key (\S+) +(\d+)/gm)].map(([, name, calls]) => ({
          name,
          calls: Number(calls),
        }));
        const isHot = 2 * (rows[0]?.calls ?? 0) > rows.reduce((sum, { calls }) => sum + calls, 0);
        return { causes: [isHot ? 'a-key-is-hot' : 'the-record-never-arrives'], text: stdout };
      }

      async function expectCause(cause: string, evidence: RegExp): Promise<void> {
        const { causes, text } = await diagnose();
        expect(causes, text).to.deep.equal([cause]);
        expect(text).to.match(evidence);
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
      after(() => site?.stop());

      beforeEach(async () => {
        [key, warnings, ended] = [`inbox/${randomUUID()}`, [], new AbortController()];
        client = await SeqClient.connect({ ...site.client, onWarning: (text) => warnings.push(text) });
        const seq = await client.key(key).write(() => undefined);
        await client.key(key).stability({ after: seq - 1n, waitMs: 30_000 });
      });
      afterEach(async () => {
        ended.abort();
        await client.close();
      });

      it('blames nothing in the service while all is well', () => expectCause('the-record-never-arrives', /no calls/));

      it('names a writer that has died, during the delay and after it', async () => {
        await client.key(key).reserve({ id: 'job-4711' });
        await expectCause('a-writer-dies-or-never-settles', /id "job-4711", caller .*127\.0\.0\.1:\d+/);
        await until('it has expired', LIMIT_MS, () => site.log().includes('reservationExpired') || undefined);
        await expectCause('a-writer-dies-or-never-settles', /ago, .*"job-4711".* expired/);
        const [, keySlot] = /key slot (\d+)/.exec((await seqctl(STABLE)).stderr) ?? [];
        expect(site.log())
          .to.include(`"keySlot":${keySlot}`)
          .and.not.to.match(/inbox\/|job-4711/);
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

      it('names a slow writer, and so does its own log', async () => {
        let roundCount = 0;
        await client.key(key).write(() => pause(roundCount++ === 0 ? 2 * WRITE_TIMEOUT_MS : 0), { repeatable: true });
        await expectCause('a-writer-is-slow', /caller .*127\.0\.0\.1/);
        expect(causesIn(warnings.join(), 2)).to.deep.equal(['a-writer-is-slow']);
        expect(site.log()).to.include('reservationLate');
      });

      it('names the job that takes plain numbers', async () => {
        await repeat('forgotten-job', `INCR ${key}`);
        await expectCause('somebody-takes-plain-numbers', /seq busiest/);
        const { stdout } = await seqctl('seqctl seq busiest --key inbox/ada --for 1s');
        expect(stdout).to.match(/ (\d+) +\1 +\1 +0 +.*'forgotten-job'/);
      });

      it('names a hot key and its caller, and counts each call once', async () => {
        await repeat('tracker', 'INCR stats/views');
        await expectCause('a-key-is-hot', /^COUNTER.*\nkey stats\/views .*'tracker'.*\n$/);
      });

      it('names a read that waits for a slot', async () => {
        await client.key('other').write(() => undefined);
        const read = (id: string) => pause(id === 'other' ? 3_000 : 0).then(() => []);
        const feed = client.feed({ read, concurrency: 1 });
        const slow = feed.sync('other', 0);
        await pause(200);
        await Promise.all([slow, feed.sync(key, 0)]);
        await expectCause('reads-wait-for-a-slot', new RegExp(key));
      });

      it('names a held mark', async function () {
        await withDatabase(this, 'PostgreSQL', async (database) => {
          const [stuck, pool] = [database.connect(), database.connect({ size: 4 })];
          await stuck.query('BEGIN');
          await client.key(key).write((seq) => insert(stuck, seq, { inbox: key }).then(() => undefined));
          const feed = client.feed({ read: () => [], raiseMarks: (batch) => tryRaise(pool, batch) });
          for (let cursor = '0', count = 0; warnings.length === 0 && count < 20; count++)
            ({ cursor } = await feed.sync(key, cursor, { waitMs: 2_000 }));
          await expectCause('a-transaction-holds-the-mark', new RegExp(key));
          await stuck.query('ROLLBACK');
          await client.close();
        });
      });

      it('names a takeover', async () => {
        await setWriteTimeout(15_000);
        await site.crashOwner();
        await expectCause('the-owner-has-crashed', /held back for up to [\d.]+s/);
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
          expect([code > 0, causesIn(stderr, 1)], stderr).to.deep.equal([true, ['the-service-is-down']]);
        }
    } finally {
      await site.stop();
    }
  });

  for (const [at, product] of PRODUCTS.entries())
    it(`finds and ends the transaction that holds a mark in ${product}`, async function () {
      await withDatabase(this, product, async (database) => {
        const [other, idle, reader] = [database.connect(), database.connect(), database.connect()];
        const client = database.isPostgres ? 'psql chat -At' : 'mysql chat -N';
        const find = async () =>
          (await database.shell(`${client} <<< "$SQL"`, { sql: QUERIES[at]! })).trim().split('\n').filter(Boolean);
        // The first row of a counter has no mark yet, and the second has one.
        for (const seq of [1, 5]) {
          const writer = database.connect();
          const [{ id } = {}] = await writer.query(
            `SELECT ${database.isPostgres ? 'pg_backend_pid' : 'CONNECTION_ID'}() AS id`,
          );
          await writer.query('BEGIN');
          await insert(writer, seq);
          await pause(1_100);
          for (const session of [other, idle]) await session.query('BEGIN');
          await insert(other, seq, { inbox: 'bob' });
          await idle.query('SELECT count(*) FROM messages');
          const batch = `[["ada","${seq + 1}"]]`;
          expect(Number(await tryRaise(reader, batch))).to.be.below(seq);
          const rows = await find();
          expect(rows[0]).to.match(new RegExp(`^${String(id)}\\b${product === 'MySQL' ? ".*'ada'" : ''}`));
          expect(rows).to.have.length(database.isPostgres ? 1 : 2);
          await database.admin.query(
            database.isPostgres ? `SELECT pg_terminate_backend(${String(id)})` : `KILL ${String(id)}`,
          );
          for (const session of [other, idle]) await session.query('ROLLBACK');
          await until(
            'the mark moves',
            LIMIT_MS,
            async () => (await tryRaise(reader, batch)) === String(seq + 1) || undefined,
          );
        }
      });
    });
});

/** Returns the anchors of the rows in a step's table whose quoted words the text has. */
function causesIn(text: string, step: number): string[] {
  const section = PAGE.split('\n## ').find((part) => part.startsWith(`${step}.`)) ?? '';
  return [...section.matchAll(/^\| (.*) \| \[.*\]\(#(.*)\) \|$/gm)].flatMap(([, signs = '', anchor = '']) =>
    [...signs.matchAll(/`(.*?)`/g)].some(([, words = '']) => new RegExp(words.replace('ID', '.*')).test(text))
      ? anchor
      : [],
  );
}

async function startNode(): Promise<Site & { readonly port: number; damage(): Promise<void> }> {
  const [data, port] = [mkdtempSync(join(tmpdir(), 'seqsvr-late-')), await freeServePort()];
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
    async damage() {
      // The second start moves the log of LevelDB into a table file.
      await restart('SIGTERM');
      await restart('SIGTERM', { event: 'quarantined', meanwhile: overwriteTable });
      await until('it listens', LIMIT_MS, () => node.stderr.includes('registerFailed') || undefined);
    },
    stop: () => node.stop('SIGKILL').then(() => rmSync(data, { recursive: true })),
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
  const active = await cluster.active();
  const [host, port] = cluster.addressOf(active === 'alloc-1' ? 'alloc-2' : 'alloc-1', 'redisListen').split(':');
  return {
    client: { endpoints: cluster.endpoints, tls },
    flags: ['--endpoints', cluster.storeEndpoints, '--ca', admin.ca, '--cert', admin.cert, '--tls-key', admin.key],
    redis: () => new RespClient(connect({ host, port: Number(port), ...tls })),
    log: () => readFileSync(cluster.logOf(active), 'utf8'),
    crashOwner: () => cluster.failOver(),
    stop: () => cluster.dispose(),
  };
}

async function withDatabase(context: Context, product: Product, use: (database: Database) => Promise<void>) {
  const server = (await startSqlServer(product)) ?? skip(context, `${product} is not installed`);
  try {
    await using database = await Database.create(server);
    await database.createTable();
    await database.install();
    await database.protect();
    await use(database);
  } finally {
    await server.stop();
  }
}
