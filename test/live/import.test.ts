import { execFile, spawn } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { expect } from 'chai';
import { Redis } from 'ioredis';
import type { Context } from 'mocha';
import { SeqClient } from '../../src/client/client.ts';
import { blocksOf } from '../harness/blocks.ts';
import { RespClient } from '../harness/interfaces/resp.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { startPostgresServer } from '../harness/processes/postgres.ts';
import { startRedis } from '../harness/processes/redis.ts';
import { projectRoot } from '../harness/project-root.ts';
import { SeededRandom } from '../harness/seeded-random.ts';
import { type Ran, TestCluster } from '../harness/cluster/cluster.ts';
import { startMariaDb } from '../harness/processes/mariadb.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { startRedisCluster } from '../harness/processes/redis-cluster.ts';
import { pause } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { skip } from '../harness/skip.ts';
import { expectSeq } from '../harness/expect-seq.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** Importing a million keys takes minutes, so that size must be requested through SEQSVR_IMPORT_KEYS. */
const KEYS = Number(process.env['SEQSVR_IMPORT_KEYS'] ?? 100_000);
const SEGMENTS = 5_000;
const CLUSTER_KEYS = 2_000;
/** The table of the Leaf id service, without the columns that the import does not read. */
const LEAF_TABLE =
  'CREATE TABLE leaf_alloc (biz_tag varchar(128) PRIMARY KEY, max_id bigint NOT NULL, step int NOT NULL)';
/** The columns of the TinyID service's table, without the details that the import does not read. */
const TINYID_COLUMNS = `id bigint PRIMARY KEY, biz_type varchar(63), begin_id bigint, max_id bigint,
  step int, delta int, remainder int,
  create_time timestamp, update_time timestamp, version bigint`;
/** Keys that a wrong character set, a wrong escape or a collation would change. */
const TAGS = ['订单', 'room/🎉', 'café', 'a\\b'];
const SPELLINGS = ['Lobby', 'lobby'];
const SAMPLES = 500;
const IMPORT_LIMIT_MS = 900_000;
const MARGIN = 1_000_000n;
const NEW_NAMES = ['--accept', 'new-names'];

/** Imports from real third-party systems while they serve. A test is skipped if its system is not installed. */
describe('seqctl import into a real cluster', function () {
  this.timeout(IMPORT_LIMIT_MS);
  let cluster: TestCluster;
  let client: SeqClient;
  let hasFailed = false;

  before(async () => {
    const geometry = { firstUid: 0, lastUid: KEYS - 1, uidsPerSection: 10_000 };
    cluster = await TestCluster.start({ stores: 1, allocs: 2, storeConfig: { geometry }, extraPorts: ['redisListen'] });
    client = await SeqClient.connect({ endpoints: cluster.endpoints });
  });

  afterEach(function () {
    if (this.currentTest?.state !== 'failed') return;
    hasFailed = true;
    console.error(cluster.lastWords());
  });

  after(async () => {
    await client?.close();
    await cluster?.dispose({ keep: hasFailed });
  });

  it('imports a CSV idempotently, only with --yes, and never lowers a counter', async () => {
    const file = cluster.path('counters.csv');
    writeFileSync(file, 'uid,seq\n1,70\r\n2,5000000000000\n"3","0"\n');
    const dry = await ok('--from', 'csv', '--file', file, '--dry-run');
    expect([dry['uidCount'], dry['highest'], (await client.current(2n)).seq]).to.deep.equal([3, '5000000000000', 0n]);
    expect((await seqctl('--from', 'csv', '--file', file, '--shadow')).code, 'nothing was lifted yet').to.equal(1);
    expect((await seqctl('--from', 'csv', '--file', file)).code, 'nobody confirmed it').to.equal(5);
    expect(await ok('--from', 'csv', '--file', file, '--yes')).to.deep.include({
      uidCount: 3,
      behindCount: 0,
      leastAhead: '0',
    });
    expectSeq(await client.next(1n), 71n);
    expectSeq(await client.next(2n), 5_000_000_000_001n);
    const again = await seqctl('--from', 'csv', '--file', file, '--yes');
    expect([again.code, again.stdout.includes('NO OVERLAP')], 'it takes nothing back').to.deep.equal([0, true]);
    expect(again.stderr, 'no rate tells of this lift').to.contain('seqctl snapshot save');
    expectSeq(await client.next(1n), 72n);
    const wrong = await seqctl('--from', 'csv', '--file', file, '--yes', '--margin', '9223372036854775807');
    expect([wrong.code, wrong.stderr.includes('OUT_OF_RANGE')], wrong.stderr).to.deep.equal([1, true]);
  });

  it('stops at an export that was cut or altered, before it advances any counter', async () => {
    const file = cluster.path('export.csv');
    const shops = Array.from({ length: 1_001 }, (_, at) => `shop/${at}`);
    const save = (keys: readonly string[]) =>
      writeFileSync(file, `key,seq\n${keys.map((key) => `${key},5000\n`).join('')}`);
    const args = ['--from', 'csv', '--keys', '--file', file, '--yes'];
    for (const [keys, advice] of [
      [shops.slice(0, 1_000), '--accept row-count'],
      [['shop/0', '\u001b[01;31mshop\u001b[m/1'], '--verbatim-keys'],
      [['0x3F2504E04F8941D39A0C0305E82C3301'], '--verbatim-keys'],
    ] as const) {
      save(keys);
      const { code, stdout, stderr } = await seqctl(...args);
      expect([code, stdout, stderr.includes(advice)], stderr).to.deep.equal([2, '', true]);
    }
    expect(Number((await client.key('shop/0').current()).seq)).to.be.below(5_000);
    save(shops);
    await ok(...args);
    expect(Number(await client.key('shop/1000').next()), violation('an imported number repeats')).to.be.above(5_000);
  });

  it('imports from Redis under load, and repeats no number that Redis returned', async function () {
    const [program] = programs(this, 'redis-server', 'redis-server');
    const redis = await startRedis(program, folder('redis'));
    const other = new Redis({ port: redis.port, host: '127.0.0.1' });
    try {
      await other.eval(`for uid = 0, ${KEYS - 1} do redis.call('SET', 'seq:' .. uid, uid * 7919 % 100000 + 1) end`, 0);
      await other.set('seq:notes', 'no counter');
      const load = new RedisLoad(other);
      const args = [
        '--from',
        'redis',
        '--redis',
        `127.0.0.1:${redis.port}`,
        '--prefix',
        'seq:',
        ...NEW_NAMES,
        '--timeout',
        '60s',
      ];
      const startedMs = performance.now();
      const imported = await ok(...args, '--margin', String(MARGIN), '--yes');
      const tookS = (performance.now() - startedMs) / 1000;
      expect(imported).to.deep.include({
        uidCount: KEYS,
        behindCount: 0,
        ignoredCount: 1,
        ignoredExample: 'seq:notes',
      });
      const shadow = await ok(...args, '--shadow');
      expect(shadow, 'while Redis goes on').to.deep.include({ behindCount: 0 });
      await load.stop();
      console.log(
        `      ${KEYS} keys in ${tookS.toFixed(0)} s, ${load.count} INCRs meanwhile; ` +
          `least ahead ${String(shadow['leastAhead'])}`,
      );
      await noneRepeats(other);

      await other.set('seq:77', String((await client.current(77n)).seq + 5n));
      const behind = await seqctl(...args, '--shadow', '-o', 'json');
      expect([behind.code, JSON.parse(behind.stdout).behind[0].uid]).to.deep.equal([1, '77']);

      // Store 180 MB of cached pages beside one counter. Then import as a user with the manual's permissions, and as a
      // user that may not run GETRANGE.
      await other.select(3);
      await other.eval(
        `redis.call('SET', 'app:order', 5) for n = 1, ` +
          `1500 do redis.call('SETRANGE', 'app:page:' .. n, 120000, 'x') end`,
        0,
      );
      for (const acl of [manualAcl(), ['+scan', '+get', '+select']]) {
        await other.acl('SETUSER', 'importer', 'reset', 'on', '>secret', '~app:*', ...acl);
        const source = [
          '--from',
          'redis',
          '--redis',
          `redis://importer@127.0.0.1:${redis.port}/3`,
          '--prefix',
          'app:',
          ...NEW_NAMES,
          '--keys',
          '--dry-run',
        ];
        const ran = await runAfter('SEQSVR_REDIS_PASSWORD=secret NODE_OPTIONS=--max-old-space-size=128 ', source);
        expect([ran.code, ran.stdout.startsWith('1 keys')], ran.stderr).to.deep.equal([0, true]);
      }
    } finally {
      other.disconnect();
      await redis.stop();
    }
  });

  it("imports from Redis by the manual's steps, and INCR continues on the same keys", async function () {
    const [program] = programs(this, 'redis-server', 'redis-server');
    const redis = await startRedis(program, folder('application'));
    const [old, port] = [`127.0.0.1:${redis.port}`, cluster.addressOf('alloc-1', 'redisListen')];
    const [before, after] = [new RespClient(old), new RespClient(port)];
    const steps = blocksOf(manual()).filter(({ text }) => text.includes("--match 'id:*'"));
    const run = (at: number) =>
      runShell(`set -e; seqctl() { ${commandOf([])} "$@"; }\n${steps[at]!.text.replaceAll('HOST:PORT', old)}`);
    try {
      await Promise.all(before.pipeline(['SET id:order 5000', 'SET id:42 70', 'SET id:note text', 'SET hits 9']));
      const shortened = await seqctl('--from', 'redis', '--redis', old, '--keys', '--prefix', 'id:o', '--dry-run');
      expect(shortened.code, shortened.stderr).to.equal(2);
      expect(shortened.stderr).to.match(/--prefix is removed.*'id:order' becomes key 'rder'.*--match 'id:o\*'/);
      const early = await run(0);
      expect([early.code, early.stdout.includes('NO OVERLAP')], early.stderr).to.deep.equal([0, true]);
      expect(early.stderr).not.to.include('starts at 1');
      const last = (await before.say('INCRBY id:order 3000000')) as bigint;
      const shadow = await seqctl('--from', 'redis', '--redis', old, '--match', 'id:*', '--shadow');
      expect([shadow.code, shadow.stdout.includes("key 'id:order'")], shadow.stdout).to.deep.equal([1, true]);
      const final = await run(1);
      expect(final.code, final.stderr).to.equal(0);
      const [order, other, hits] = await Promise.all(after.pipeline(['INCR id:order', 'INCR id:42', 'INCR hits']));
      expectSeq(order, last + 1n);
      expect(other).to.be.a('bigint');
      expect((other as bigint) > 70n, violation('an imported counter went back')).to.equal(true);
      expect(hits).not.to.equal(10n);
    } finally {
      for (const { socket } of [before, after]) socket.destroy();
      await redis.stop();
    }
  });

  it('imports all masters of a Redis Cluster over TLS, and exits with 3 if one is down', async function () {
    const [program] = programs(this, 'redis-server', 'redis-server');
    const tls = await certificates();
    // The user has only the permissions that docs/migration.md lists for an import.
    const acl = ['importer', 'on', '>geheim', '~user:*', ...manualAcl()];
    const redis = await startRedisCluster(program, folder('redis-cluster'), { tls, acl });
    try {
      await Promise.all(
        Array.from({ length: CLUSTER_KEYS }, (_, uid) => redis.client.set(`user:{${uid}}`, String(100_000_000 + uid))),
      );
      const address = `rediss://importer@127.0.0.1:${redis.ports[1]}`;
      const args = [
        '--from',
        'redis',
        '--redis',
        address,
        '--redis-ca',
        tls.ca,
        '--redis-cert',
        tls.cert,
        '--redis-key',
        tls.key,
        '--prefix',
        'user:',
        ...NEW_NAMES,
      ];
      const imported = await runAfter('SEQSVR_REDIS_PASSWORD=geheim ', [...args, '--yes', '-o', 'json']);
      expect(imported.code, imported.stderr).to.equal(0);
      expect(JSON.parse(imported.stdout)).to.deep.include({ uidCount: CLUSTER_KEYS, ignoredCount: 0, behindCount: 0 });
      for (let uid = 0; uid < CLUSTER_KEYS; uid += 97) expectSeq(await client.next(uid), BigInt(100_000_001 + uid));

      await redis.kill(2);
      const partly = await runAfter('SEQSVR_REDIS_PASSWORD=geheim ', [...args, '--shadow']);
      expect([partly.code, partly.stdout], partly.stderr).to.deep.equal([3, '']);
    } finally {
      await redis.stop();
    }
  });

  it('imports a PostgreSQL segment table through --command and through a pipe', async function () {
    const [postgres, psql] = programs(this, 'postgresql', 'postgres', 'psql');
    // PostgreSQL runs as another user, so it cannot use the cluster's private folder.
    const home = temporaryFolder();
    const server = await startPostgresServer(postgres, home);
    try {
      const connection = [
        '-h',
        '127.0.0.1',
        '-p',
        String(server.port),
        '-U',
        server.user,
        '-d',
        'postgres',
        '-q',
        '-v',
        'ON_ERROR_STOP=1',
      ];
      const run = (sql: string) => promisify(execFile)(psql, [...connection, '-c', sql]);
      const query = (sql: string) => [psql, ...connection, '-c', sql].map(quoted).join(' ');
      await run(LEAF_TABLE);
      await run(
        `INSERT INTO leaf_alloc SELECT uid, 3000000 + uid * 1000, 1000 FROM generate_series(0, ${SEGMENTS - 1}) AS uid`,
      );
      const copy = 'COPY (SELECT biz_tag, max_id, step FROM leaf_alloc) TO STDOUT';
      await allLifted('postgres', query(copy), 3_000_000);
      const piped = await runAfter(`${query(`${copy} WITH (FORMAT csv, HEADER)`)} | `, [
        '--from',
        'postgres',
        '--yes',
        '-o',
        'json',
      ]);
      expect([piped.code, JSON.parse(piped.stdout).uidCount], piped.stderr).to.deep.equal([0, SEGMENTS]);

      const cut = await seqctl(
        '--from',
        'postgres',
        '--yes',
        '--command',
        query(copy.replace('max_id', '6 / (4998 - biz_tag::int)')),
      );
      expect([cut.code, cut.stderr.includes('counters may be missing')], cut.stderr).to.deep.equal([2, true]);
      const unchecked = [psql, ...connection.slice(0, -2), '-c', 'SELECT * FROM missing', '-c', copy]
        .map(quoted)
        .join(' ');
      const partial = await seqctl('--from', 'postgres', '--yes', '--command', unchecked);
      expect([partial.code, partial.stderr.includes('counters may be missing')], partial.stderr).to.deep.equal([
        2,
        true,
      ]);

      await run(`TRUNCATE leaf_alloc; INSERT INTO leaf_alloc SELECT 'pg-' || tag, 5000, 1000
        FROM unnest(ARRAY['${TAGS.join("','")}']) AS tag;
        CREATE EXTENSION citext; CREATE TABLE messages (uid bigint, room citext, seq bigint);
        INSERT INTO messages VALUES (7000, 'pg-Lobby', 70), (7000, 'pg-lobby', 500000000), (7001, 'pg-lobby', 9)`);
      writeFileSync(join(home, '.psqlrc'), '\\encoding LATIN1\n\\pset tuples_only on\n\\set ON_ERROR_STOP off\n');
      const at = { program: psql, home, host: `-h 127.0.0.1 -p ${server.port} -U ${server.user} -d postgres` };
      await importAsInManual('SEGMENTS', at);
      await expectAbove(5_000n, 'pg-', TAGS);
      expectSeq(await client.next(7_000), 500_000_001n);
      await importAsInManual('PG_ROOMS', at);
      await expectAbove(500_000_000n, 'pg-', SPELLINGS);
    } finally {
      await server.stop();
    }
  });

  it('imports MariaDB segment tables, with tags mapped to uids or used as keys', async function () {
    const [mariadbd, mariadb] = programs(this, 'mariadb-server', 'mariadbd', 'mariadb');
    const server = await startMariaDb({ server: mariadbd, client: mariadb }, folder('mariadb'));
    try {
      const query = (sql: string) => [mariadb, ...server.connection, '-B', 'shop', '-e', sql].map(quoted).join(' ');
      await server.run(`CREATE DATABASE shop; USE shop; ${LEAF_TABLE};
        INSERT INTO leaf_alloc SELECT CONCAT('order-', seq), 9000000 + seq * 1000, 1000 FROM seq_0_to_${SEGMENTS - 1}`);
      await allLifted('mysql', query('SELECT SUBSTR(biz_tag, 7), max_id FROM leaf_alloc'), 9_000_000);

      await server.run(
        `CREATE TABLE shop.tiny_id_info (${TINYID_COLUMNS}); ` +
          `INSERT INTO shop.tiny_id_info VALUES (1, '4999', 1, 20000001, 100000, 1, 0, NOW(), NOW(), 200)`,
      );
      const all = await ok('--from', 'mysql', '--yes', '--command', query('SELECT * FROM tiny_id_info'));
      expect(all['uidCount'], 'TinyID, with all its columns').to.equal(1);
      expectSeq(await client.next(4_999), 20_000_002n);

      await server.run(`INSERT INTO shop.leaf_alloc VALUES ('refund', 5, 1000)`);
      const words = query(
        "SELECT CASE biz_tag WHEN 'order-1' THEN 1 END, max_id FROM leaf_alloc WHERE biz_tag IN ('order-1', 'refund')",
      );
      const unnamed = await seqctl('--from', 'mysql', '--yes', '--command', words);
      expect([unnamed.code, unnamed.stderr.includes("got 'NULL'")], unnamed.stderr).to.deep.equal([2, true]);

      const home = folder('mariadb-home');
      const values = (row: (tag: string, at: number) => string): string =>
        TAGS.map((tag, at) => row(tag.replace('\\', '\\\\'), at)).join();
      await server.run(`SET NAMES utf8mb4;
        CREATE DATABASE leaf CHARACTER SET utf8mb4; USE leaf; ${LEAF_TABLE};
        INSERT INTO leaf_alloc VALUES ${values((tag) => `('leaf-${tag}', 5000, 1000)`)};
        INSERT INTO leaf_alloc SELECT CONCAT('leaf-', seq), 5000, 1000 FROM seq_1000_to_2499;
        CREATE DATABASE tinyid CHARACTER SET utf8mb4; CREATE TABLE tinyid.tiny_id_info (${TINYID_COLUMNS});
        INSERT INTO tinyid.tiny_id_info VALUES
          ${values((tag, at) => `(${at}, 'tiny-${tag}', 1, 100001, 100000, 1, 0, NOW(), NOW(), 1)`)};
        CREATE DATABASE chat CHARACTER SET latin1; CREATE TABLE chat.messages (room varchar(64), seq bigint);
        INSERT INTO chat.messages VALUES ('my-Lobby', 70), ('my-lobby', 500), ('my-lobby', 9), ('my-café', 500)`);
      writeFileSync(
        join(home, '.my.cnf'),
        '[mysql]\nsafe-updates\nraw\nforce\nskip-column-names\ndefault-character-set=latin1\n',
      );
      const at = { program: mariadb, home, host: server.connection.slice(1).join(' ') };
      await importAsInManual('LEAF', at);
      await expectAbove(5_000n, 'leaf-', [...TAGS, '2499']);
      await importAsInManual('TINYID', at);
      await expectAbove(100_001n, 'tiny-', TAGS);
      await importAsInManual('MYSQL_ROOMS', at);
      await expectAbove(500n, 'my-', [...SPELLINGS, 'café']);

      await server.run('SET GLOBAL sql_select_limit = 1000');
      const limited = await runManual('LEAF', at);
      expect(
        [limited.code, limited.stderr.includes("after 1000 rows, but expected_rows is '1504'")],
        limited.stderr,
      ).to.deep.equal([2, true]);
    } finally {
      await server.stop();
    }
  });

  /**
   * Runs the manual's block that sets `variable`, with only its host and its mode replaced, in a locale without UTF-8.
   */
  function runManual(variable: string, { program, home, host }: ManualDatabase): Promise<Ran> {
    const block =
      manual()
        .split('```')
        .find((each) => each.startsWith(`sh\n${variable}=`)) ?? '';
    expect(block).to.include('-h db');
    const script = block.slice('sh\n'.length).replaceAll('-h db', host).replaceAll('--dry-run', '--yes');
    const path = `${quoted(dirname(program))}:"$PATH"`;
    const environment = `export HOME=${quoted(home)} PATH=${path} LC_ALL=C PGCLIENTENCODING=LATIN1`;
    return runShell(`set -e; ${environment}; seqctl() { ${commandOf([])} "$@"; }\n${script}`);
  }

  async function importAsInManual(variable: string, database: ManualDatabase): Promise<void> {
    const { code, stdout, stderr } = await runManual(variable, database);
    expect([code, stdout.includes('NO OVERLAP')], stderr).to.deep.equal([0, true]);
  }

  async function expectAbove(seq: bigint, prefix: string, names: readonly string[]): Promise<void> {
    for (const name of names)
      expect((await client.key(prefix + name).next()) > seq, violation(prefix + name)).to.equal(true);
  }

  /** Creates a CA, and one certificate signed by it that both the server and the client use. */
  async function certificates() {
    const out = folder('redis-tls');
    const root = { ca: join(out, 'ca.crt'), key: join(out, 'ca.key') };
    await cluster.run('cert', 'create-ca', '--out', out);
    const names = ['--role', 'alloc', '--name', 'redis', '--host', '127.0.0.1'];
    const made = await cluster.run(
      'cert',
      'create-node',
      ...names,
      '--ca-cert',
      root.ca,
      '--ca-key',
      root.key,
      '--out',
      out,
    );
    expect(made.code, made.stderr).to.equal(0);
    return { ca: root.ca, cert: join(out, 'redis.crt'), key: join(out, 'redis.key') };
  }

  /**
   * Imports the segments, and checks that the counters were advanced. The segment of uid N ends at `base` + 1,000 N.
   */
  async function allLifted(from: string, command: string, base: number): Promise<void> {
    const shadow = await seqctl('--from', from, '--command', command, '--shadow');
    expect(shadow.code, 'nothing was lifted yet').to.equal(1);
    const imported = await ok('--from', from, '--command', command, '--yes');
    expect(imported).to.deep.include({ uidCount: SEGMENTS, behindCount: 0, leastAhead: '0' });
    const last = SEGMENTS - 1;
    expectSeq(await client.next(last), BigInt(base + last * 1_000 + 1));
  }

  /** Returns the paths of the programs. If one is not installed, it skips the test with a message. */
  function programs<const Names extends readonly string[]>(
    context: Context,
    what: string,
    ...names: Names
  ): { readonly [At in keyof Names]: string } {
    const paths = names.map((name) => findProgram(name) ?? '');
    if (paths.includes('')) skip(context, `${what} is not installed`);
    return paths as { readonly [At in keyof Names]: string };
  }

  async function noneRepeats(other: Redis): Promise<void> {
    const random = new SeededRandom(5);
    for (let sample = 0; sample < SAMPLES; sample += 1) {
      const uid = BigInt(random.below(KEYS));
      const given = BigInt((await other.get(`seq:${uid}`)) ?? 0);
      expect((await client.next(uid)) > given, violation(`uid ${uid}`)).to.equal(true);
    }
  }

  async function ok(...args: readonly string[]): Promise<Record<string, unknown>> {
    const ran = await seqctl(...args, '-o', 'json');
    expect(ran.code, `${args.join(' ')}: ${ran.stdout}${ran.stderr}`).to.equal(0);
    return JSON.parse(ran.stdout) as Record<string, unknown>;
  }

  function seqctl(...args: readonly string[]): Promise<Ran> {
    return runAfter('', args);
  }

  /** Runs `seqctl import` in a shell after `before`. The timeout of `cluster.run` is too short for a million keys. */
  function runAfter(before: string, args: readonly string[]): Promise<Ran> {
    return runShell(before + commandOf(['import', ...args]));
  }

  function runShell(script: string): Promise<Ran> {
    return new Promise((resolve) => {
      const env = { ...process.env, SEQSVR_ENDPOINTS: cluster.endpoints.join(',') };
      const child = spawn('/bin/sh', ['-c', script], { env, stdio: ['ignore', 'pipe', 'pipe'] });
      const texts = { stdout: '', stderr: '' };
      child.stdout.on('data', (bytes: Buffer) => (texts.stdout += bytes.toString()));
      child.stderr.on('data', (bytes: Buffer) => (texts.stderr += bytes.toString()));
      child.on('close', (code) => resolve({ code: code ?? -1, ...texts }));
    });
  }

  function folder(name: string): string {
    const path = cluster.path(name);
    mkdirSync(path);
    return path;
  }
});

/** Simulates callers that keep taking their numbers from Redis during the import. */
class RedisLoad {
  count = 0;
  #isStopping = false;
  readonly #running: Promise<void>;

  constructor(redis: Redis) {
    this.#running = this.#work(redis, new SeededRandom(3));
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await this.#running;
  }

  async #work(redis: Redis, random: SeededRandom): Promise<void> {
    while (!this.#isStopping) {
      await Promise.all(Array.from({ length: 10 }, () => redis.incr(`seq:${random.below(KEYS)}`)));
      this.count += 10;
      await pause(10);
    }
  }
}

interface ManualDatabase {
  /** The path of the database client. */
  readonly program: string;
  /** A home directory with client option files that would corrupt the output unless the command overrides them. */
  readonly home: string;
  /** The flags that replace `-h db`. */
  readonly host: string;
}

function manual(): string {
  return readFileSync(join(projectRoot, 'docs', 'migration.md'), 'utf8');
}

/** The Redis permissions that the manual lists. */
function manualAcl(): string[] {
  return /^- The user needs .*?\. /m.exec(manual())?.[0].match(/\+[a-z|]+/g) ?? [];
}

function commandOf(args: readonly string[]): string {
  return [process.execPath, PROGRAM, ...args].map(quoted).join(' ');
}

function quoted(word: string): string {
  return `'${word.replaceAll("'", "'\\''")}'`;
}
