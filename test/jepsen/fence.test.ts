import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { expect } from 'chai';
import { findProgram } from '../bench/rivals/find-program.js';
import { startPostgresServer } from '../bench/rivals/systems/postgres.js';
import { projectRoot } from '../project-root.js';
import { startMariaDb } from './mariadb.js';
import { until } from './until.js';

const BLOCK_LIMIT_MS = 10_000;
const END_OF_ANSWER = 'end of answer';

type Step = 'schema' | 'create-mark' | 'lock' | 'insert' | 'raise' | 'read';
type Form = Readonly<Record<Step, string>>;

interface Database {
  readonly name: string;
  readonly file: string;
  readonly programs: readonly [server: string, client: string];
  readonly shareLock: string;
  readonly weakLocks: readonly string[];
  readonly setIsolation: string;
  readonly beginSnapshot: string;
  readonly countLockWaits: string;
  start(programs: { server: string; client: string }, folder: string): Promise<{ args: readonly string[]; stop(): Promise<void> }>;
}

const DATABASES: readonly Database[] = [
  {
    name: 'PostgreSQL',
    file: 'postgresql.sql',
    programs: ['postgres', 'psql'],
    shareLock: 'FOR SHARE',
    weakLocks: ['', 'FOR KEY SHARE'],
    setIsolation: 'SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL',
    beginSnapshot: 'BEGIN;',
    countLockWaits: 'SELECT count(*) FROM pg_locks WHERE NOT granted;',
    async start({ server }, folder) {
      const { port, user, stop } = await startPostgresServer(server, folder);
      return { args: ['-XqAt', '-v', 'ON_ERROR_STOP=1', `postgresql://${user}@127.0.0.1:${port}/postgres`], stop };
    },
  },
  {
    name: 'MariaDB',
    file: 'mysql.sql',
    programs: ['mariadbd', 'mariadb'],
    shareLock: 'LOCK IN SHARE MODE',
    weakLocks: [''],
    setIsolation: 'SET SESSION TRANSACTION ISOLATION LEVEL',
    beginSnapshot: 'START TRANSACTION WITH CONSISTENT SNAPSHOT;',
    countLockWaits: "SELECT variable_value FROM information_schema.global_status WHERE variable_name = 'INNODB_ROW_LOCK_CURRENT_WAITS';",
    async start(programs, folder) {
      const { connection, run, stop } = await startMariaDb(programs, folder);
      await run('CREATE DATABASE fence');
      return { args: [...connection, '--batch', '--skip-column-names', '--unbuffered', 'fence'], stop };
    },
  },
];

for (const database of DATABASES) {
  describe(`examples/fence on a real ${database.name}`, function () {
    this.timeout(90_000);
    const right = formIn(database.file);
    const cleanUps: (() => unknown)[] = [];
    let writer: Session;
    let reader: Session;
    let observer: Session;
    let counterCount = 0;

    before(async function () {
      const [server = this.skip(), client = this.skip()] = database.programs.map(findProgram);
      const folder = mkdtempSync(join(tmpdir(), 'seqsvr-fence-'));
      cleanUps.push(() => rmSync(folder, { recursive: true, force: true }));
      const started = await database.start({ server, client }, folder);
      [writer, reader, observer] = [connect(client, started.args), connect(client, started.args), connect(client, started.args)];
      cleanUps.push(() => started.stop(), writer.close, reader.close, observer.close);
      await observer.run(right.schema);
    });

    beforeEach(async () => {
      counterCount += 1;
      await isolate('READ COMMITTED');
    });

    after(async () => {
      for (const cleanUp of cleanUps.reverse()) await cleanUp();
    });

    for (const isolation of ['READ COMMITTED', 'REPEATABLE READ']) {
      it(`makes the reader wait for a writer that holds the lock, under ${isolation}`, async () => {
        await isolate(isolation);
        expect(await readerInBetween(right)).to.equal('read');
      });

      it(`rejects a writer that the reader has overtaken, under ${isolation}`, async () => {
        await isolate(isolation);
        expect(await readerFirst(right)).to.equal('refused');
      });
    }

    it('refuses a writer that locks while the raise is not committed yet', async () => {
      await writer.run(bind(right['create-mark']));
      await reader.run(bind(`BEGIN; ${right.raise}`));
      const locking = writer.run(bind(right.lock));
      await untilDoneOrBlocked(locking);
      await reader.run('COMMIT;');
      expect(await finish(right, await locking)).to.equal(false);
    });

    it('never lowers the mark for a reader that is behind', async () => {
      expect(await readerFirst({ ...right, raise: right.raise + right.raise.replaceAll(':up_to', '5') })).to.equal('refused');
    });

    it('lets writers lock side by side, and stores a retried record once', async () => {
      await writer.run(bind(right['create-mark'] + right.lock));
      expect(await observer.run(bind((right.lock + right.insert).replaceAll(':seq', '100')))).to.deep.equal(['1']);
      await writer.run(bind(right.insert));
      expect(await reader.run(bind(right.raise + right.read))).to.have.length(1);
    });

    for (const lock of database.weakLocks) {
      it(`misses the record with ${lock || 'no lock'}`, async () => {
        expect(await readerInBetween({ ...right, lock: right.lock.replace(database.shareLock, lock) })).to.equal('missed');
      });
    }

    it('misses the record if a missing row counts as mark 0', async () => {
      const lock = `BEGIN; SELECT 1 WHERE COALESCE((SELECT mark FROM marks WHERE counter = :counter ${database.shareLock}), 0) < :seq;`;
      expect(await readerInBetween({ ...right, 'create-mark': '', lock })).to.equal('missed');
    });

    it('misses the record if the writer does not compare its number with the mark', async () => {
      expect(await readerFirst({ ...right, lock: right.lock.replace('AND mark < :seq', '') })).to.equal('missed');
    });

    it('misses the record if the raise does not create a missing row', async () => {
      expect(await readerFirst({ ...right, raise: 'UPDATE marks SET mark = :up_to WHERE counter = :counter;' })).to.equal('missed');
    });

    it('misses the record if the raising transaction reads, under REPEATABLE READ', async () => {
      await isolate('REPEATABLE READ');
      expect(await readerInBetween({ ...right, raise: database.beginSnapshot + right.raise, read: `${right.read} COMMIT;` })).to.equal('missed');
    });

    /** The writer checks the mark, the reader goes as far as it can, and the writer commits. */
    async function readerInBetween(form: Form): Promise<string> {
      const locked = await writer.run(bind(form['create-mark'] + form.lock));
      const reading = reader.run(bind(form.raise + form.read));
      await untilDoneOrBlocked(reading);
      return outcomeOf(await finish(form, locked), await reading);
    }

    /** The reader passes the number before the counter's first writer begins. */
    async function readerFirst(form: Form): Promise<string> {
      const rows = await reader.run(bind(form.raise + form.read));
      return outcomeOf(await finish(form, await writer.run(bind(form['create-mark'] + form.lock))), rows);
    }

    /** Ends the writer's transaction, and returns whether the record is stored. */
    async function finish(form: Form, locked: readonly string[]): Promise<boolean> {
      await writer.run(locked.length > 0 ? bind(form.insert) : 'ROLLBACK;');
      return (await observer.run(bind(right.read))).length > 0;
    }

    async function untilDoneOrBlocked(running: Promise<unknown>): Promise<void> {
      await until('the statement ends or waits for a lock', BLOCK_LIMIT_MS, async () => {
        const [waitCount] = await observer.run(database.countLockWaits);
        return Number(waitCount) > 0 || Promise.race([running, Promise.resolve(undefined)]);
      });
    }

    async function isolate(level: string): Promise<void> {
      for (const session of [writer, reader]) await session.run(`${database.setIsolation} ${level};`);
    }

    function bind(sql: string): string {
      const values: Record<string, string> = { counter: `'inbox/${counterCount}'`, id: "'a'", body: "'hello'", seq: '101', after: '0', up_to: '101' };
      return sql.replaceAll(/:(\w+)/g, (_, name: string) => values[name] ?? expect.fail(`no parameter is called ${name}`));
    }
  });
}

function outcomeOf(isStored: boolean, rowsRead: readonly string[]): string {
  if (!isStored) return 'refused';
  return rowsRead.length > 0 ? 'read' : 'missed';
}

function formIn(file: string): Form {
  const blocks = readFileSync(join(projectRoot, 'examples', 'fence', file), 'utf8')
    .split('-- name: ')
    .slice(1);
  const steps = blocks.map((block) => block.split('\n').filter((line) => !line.startsWith('--')));
  return Object.fromEntries(steps.map(([name, ...lines]) => [name, lines.join('\n')])) as Form;
}

interface Session {
  /** Runs statements and returns their rows. */
  readonly run: (sql: string) => Promise<string[]>;
  readonly close: () => Promise<unknown>;
}

/** One connection through the database's own command-line client, which exits at the first error. */
function connect(client: string, args: readonly string[]): Session {
  const child = spawn(client, args, { stdio: ['pipe', 'pipe', 'inherit'] });
  const exited = once(child, 'exit');
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  return {
    async run(sql) {
      child.stdin.write(`${sql}\nSELECT '${END_OF_ANSWER}';\n`);
      const rows: string[] = [];
      for (let line = await lines.next(); line.value !== END_OF_ANSWER; line = await lines.next()) {
        if (line.done === true) throw new Error(`${client} failed in: ${sql}`);
        rows.push(line.value);
      }
      return rows;
    },
    close() {
      child.kill('SIGKILL');
      return exited;
    },
  };
}
