import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { expect } from 'chai';
import { findProgram } from '../harness/processes/find-program.ts';
import { startPostgresServer } from '../harness/processes/postgres.ts';
import { projectRoot } from '../harness/project-root.ts';
import { findMySql, startMySql } from '../harness/processes/mysql.ts';
import { until } from '../harness/until.ts';
import { skip } from '../harness/skip.ts';
import { violation } from '../harness/violation.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const BLOCK_LIMIT_MS = 10_000;
const END_OF_ANSWER = 'end of answer';

type Step = 'schema' | 'create-mark' | 'lock' | 'insert' | 'raise' | 'read';
type Form = Readonly<Record<Step, string>>;
type Values = Readonly<Record<string, string>>;

interface Database {
  readonly name: string;
  readonly file: string;
  readonly shareLock: string;
  readonly weakLocks: readonly string[];
  /** The steps whose SQL was different in release 0.2.0. */
  readonly released: Partial<Form>;
  /** The session settings under which inserting a duplicate number must fail. */
  readonly modes: readonly string[];
  readonly clashError: RegExp;
  /** Returns the lock and insert statements that store number 101 for each counter in one transaction. */
  many(
    form: Readonly<Record<string, string>>,
    counters: readonly string[],
  ): { readonly lock: string; readonly insert: string };
  readonly setIsolation: string;
  readonly beginSnapshot: string;
  readonly countLockWaits: string;
  /** Returns undefined if the database is not installed. */
  start(folder: string): Promise<{ client: string; args: readonly string[]; stop(): Promise<void> } | undefined>;
}

const DATABASES: readonly Database[] = [
  {
    name: 'PostgreSQL',
    file: 'postgresql.sql',
    shareLock: 'FOR SHARE',
    weakLocks: ['', 'FOR KEY SHARE'],
    released: {
      lock: 'BEGIN; SELECT 1 FROM marks WHERE counter = :counter AND mark < :seq FOR SHARE;',
      raise:
        'INSERT INTO marks VALUES (:counter, ' +
        ':up_to) ON CONFLICT (counter) DO UPDATE SET mark = GREATEST(marks.mark, excluded.mark);',
    },
    modes: [''],
    clashError: /duplicate key value violates unique constraint "records_counter_seq_key"/,
    many(form, counters) {
      const fill = (sql: string): string =>
        sql
          .replaceAll(':counters', `ARRAY[${counters.join()}]`)
          .replaceAll(':seqs', `ARRAY[${counters.map(() => 101).join()}]`);
      return { lock: fill(form['lock-many']!), insert: fill(form['insert-many']!) };
    },
    setIsolation: 'SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL',
    beginSnapshot: 'BEGIN;',
    countLockWaits: 'SELECT count(*) FROM pg_locks WHERE NOT granted;',
    async start(folder) {
      const [server, client] = ['postgres', 'psql'].map(findProgram);
      if (server === undefined || client === undefined) return undefined;
      const { port, user, stop } = await startPostgresServer(server, folder);
      return {
        client,
        args: ['-XqAt', '-v', 'ON_ERROR_STOP=1', `postgresql://${user}@127.0.0.1:${port}/postgres`],
        stop,
      };
    },
  },
  ...(['MySQL', 'MariaDB'] as const).map(
    (name): Database => ({
      name,
      file: 'mysql.sql',
      shareLock: 'LOCK IN SHARE MODE',
      weakLocks: [''],
      released: {
        insert: 'INSERT INTO records VALUES (:counter, :id, :seq, :body) ON DUPLICATE KEY UPDATE seq = seq; COMMIT;',
      },
      modes: ["SET sql_mode = 'STRICT_ALL_TABLES';", "SET sql_mode = '';"],
      clashError: /Column 'seq' cannot be null/,
      many(form, counters) {
        const forEach = (sql: string): string =>
          [...counters]
            .sort()
            .map((counter) => sql.replaceAll(':counter', counter).replaceAll(':seq', '101'))
            .join('');
        return {
          lock: `BEGIN; ${forEach(form['lock']!.replace('BEGIN;', ''))}`,
          insert: `${forEach(form['insert']!.replace('COMMIT;', ''))} COMMIT;`,
        };
      },
      setIsolation: 'SET SESSION TRANSACTION ISOLATION LEVEL',
      beginSnapshot: 'START TRANSACTION WITH CONSISTENT SNAPSHOT;',
      countLockWaits:
        name === 'MySQL'
          ? "SELECT count(*) FROM performance_schema.data_locks WHERE lock_status = 'WAITING';"
          : 'SELECT variable_value FROM information_schema.global_status ' +
            "WHERE variable_name = 'INNODB_ROW_LOCK_CURRENT_WAITS';",
      async start(folder) {
        const programs = findMySql(name);
        if (programs === undefined) return undefined;
        const { connection, run, stop } = await startMySql(programs, folder);
        await run('CREATE DATABASE fence');
        return {
          client: programs.client,
          args: [...connection, '--batch', '--skip-column-names', '--unbuffered', 'fence'],
          stop,
        };
      },
    }),
  ),
];

for (const database of DATABASES) {
  describe(`examples/fence on a real ${database.name}`, function () {
    this.timeout(90_000);
    const right = formIn(database.file);
    const released = { ...right, ...database.released };
    const cleanUps: (() => unknown)[] = [];
    let open: () => Session;
    let writer: Session;
    let reader: Session;
    let observer: Session;
    let counterCount = 0;

    before(async function () {
      const folder = temporaryFolder();
      const started = (await database.start(folder)) ?? skip(this, `${database.name} is not installed`);
      cleanUps.push(() => started.stop());
      open = () => {
        const session = connect(started.client, started.args);
        cleanUps.push(session.close);
        return session;
      };
      [writer, reader, observer] = [open(), open(), open()];
      await observer.run(right.schema);
    });

    beforeEach(async () => {
      counterCount += 1;
      await isolate('READ COMMITTED');
    });

    after(async () => {
      for (const cleanUp of cleanUps.reverse()) await cleanUp();
    });

    const mixtures = {
      "today's statements": right,
      'a writer of 0.2.0': { ...released, raise: right.raise },
      'a reader of 0.2.0': { ...right, raise: released.raise },
    };
    for (const [name, form] of Object.entries(mixtures)) {
      for (const isolation of ['READ COMMITTED', 'REPEATABLE READ']) {
        // Checks rule 46.
        it(`makes the reader wait for a writer that holds the lock, with ${name} under ${isolation}`, async () => {
          await isolate(isolation);
          expect(await readerInBetween(form), violation('a reader missed a record')).to.equal('read');
        });

        // Checks rule 46.
        it(`rejects a writer that the reader has overtaken, with ${name} under ${isolation}`, async () => {
          await isolate(isolation);
          expect(await readerFirst(form), violation('a record was stored behind a reader')).to.equal('refused');
        });

        it(`rejects a writer that locks during an uncommitted raise, with ${name} under ${isolation}`, async () => {
          const late = open();
          await late.run(`${database.setIsolation} ${isolation}; ${bind(form['create-mark'])}`);
          await reader.run(bind(`BEGIN; ${form.raise}`));
          const locking = late.run(bind(form.lock)).catch((error: unknown) => {
            expect(String(error)).to.include('could not serialize access');
            return [];
          });
          await untilDoneOrBlocked(locking);
          await reader.run('COMMIT;');
          expect(await locking).to.deep.equal([]);
          await late.close();
        });
      }
    }

    it('queues a later writer behind a waiting reader', async () => {
      expect(await laterWriter(right)).to.equal('queued');
    });

    if (database.released.lock !== undefined) {
      it('lets a later writer overtake a waiting reader without the advisory lock', async () => {
        expect(await laterWriter(released)).to.equal('overtook');
      });
    }

    for (const mode of database.modes) {
      it(`fails the insert if another record has the same number ${mode}`.trim(), async () => {
        await writer.run(bind(right['create-mark'] + right.lock + right.insert));
        const clash = await open()
          .run(mode + bind(right.lock + right.insert, { id: "'b'" }))
          .then(String, String);
        expect(clash).to.match(database.clashError);
        expect((await observer.run(bind(right.read))).join()).to.match(/^101\Wa\Whello$/);
      });
    }

    for (const [name, form] of Object.entries({ "today's reader": right, 'a reader of 0.2.0': released })) {
      it(`makes ${name} wait for a multi-counter transaction, and refuses only a passed counter`, async () => {
        const counters = await createMarks(3);
        const { lock, insert } = database.many(right, counters);
        const lockedCount = countRows(await writer.run(lock));
        const reading = reader.run(bind(form.raise + form.read, { counter: counters[1]! }));
        await untilDoneOrBlocked(reading);
        await writer.run(bind(insert));
        expect([lockedCount, (await reading).length]).to.deep.equal([3, 1]);
        expect(countRows(await writer.run(`${lock} ROLLBACK;`))).to.equal(2);
      });
    }

    it('takes the locks of many counters in one order, however the writer lists them', async () => {
      const counters = await createMarks(2);
      const [first, second] = counters.map((counter) => bind(right.raise, { counter, up_to: '1' }));
      const probe = open();
      const states: string[] = [];
      for (const listed of [counters, [...counters].reverse()]) {
        // The writer waits for the first counter. The probe shows whether it holds the second one meanwhile.
        await reader.run(`BEGIN; ${first}`);
        const locking = writer.run(`${database.many(right, listed).lock} ROLLBACK;`);
        await untilDoneOrBlocked(locking);
        const probing = probe.run(second!);
        states.push(await untilDoneOrBlocked(probing, 2));
        await reader.run('COMMIT;');
        await Promise.all([locking, probing]);
      }
      expect(states[0]).to.equal(states[1]);
    });

    it('never lowers the mark for a reader that is behind', async () => {
      expect(
        await readerFirst({ ...right, raise: right.raise + right.raise.replaceAll(':up_to', '5') }),
        violation('the mark went back'),
      ).to.equal('refused');
    });

    it('lets writers hold the lock concurrently, and stores a retried record once', async () => {
      await writer.run(bind(right['create-mark'] + right.lock));
      expect(await observer.run(bind((right.lock + right.insert).replaceAll(':seq', '100')))).to.deep.equal(['1']);
      await writer.run(bind(right.insert));
      expect(await reader.run(bind(right.raise + right.read))).to.have.length(1);
    });

    for (const lock of database.weakLocks) {
      it(`misses the record if the writer reads the mark with ${lock || 'no lock'}`, async () => {
        expect(await readerInBetween({ ...right, lock: released.lock.replace(database.shareLock, lock) })).to.equal(
          'missed',
        );
      });
    }

    it('misses the record if the writer takes no row lock and the reader is of 0.2.0', async () => {
      expect(
        await readerInBetween({ ...right, lock: right.lock.replace(database.shareLock, ''), raise: released.raise }),
      ).to.equal('missed');
    });

    // Checks rule 46.
    it('misses the record if a missing row counts as mark 0', async () => {
      const lock =
        'BEGIN; SELECT 1 WHERE COALESCE((SELECT mark FROM marks ' +
        `WHERE counter = :counter ${database.shareLock}), 0) < :seq;`;
      expect(await readerInBetween({ ...right, 'create-mark': '', lock })).to.equal('missed');
    });

    it('misses the record if the writer does not compare its number with the mark', async () => {
      expect(await readerFirst({ ...right, lock: right.lock.replace('AND mark < :seq', '') })).to.equal('missed');
    });

    it('misses the record if the raise does not create a missing row', async () => {
      expect(
        await readerFirst({ ...right, raise: 'UPDATE marks SET mark = :up_to WHERE counter = :counter;' }),
      ).to.equal('missed');
    });

    // Checks rule 46.
    it('misses the record if the raising transaction reads, under REPEATABLE READ', async () => {
      await isolate('REPEATABLE READ');
      expect(
        await readerInBetween({ ...right, raise: database.beginSnapshot + right.raise, read: `${right.read} COMMIT;` }),
      ).to.equal('missed');
    });

    /** The writer checks the mark, the reader runs until it finishes or blocks, and then the writer commits. */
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

    /**
     * While a reader waits for one writer, starts a second writer. Returns whether it queued or overtook the reader.
     */
    async function laterWriter(form: Form): Promise<string> {
      const second = open();
      await writer.run(bind(form['create-mark'] + form.lock));
      const reading = reader.run(bind(form.raise + form.read));
      await untilDoneOrBlocked(reading);
      const locking = second.run(bind(form.lock, { seq: '102' }));
      const state = await untilDoneOrBlocked(locking, 2);
      await writer.run(bind(form.insert));
      expect(await locking).to.deep.equal(['1']);
      await second.run(bind(form.insert, { id: "'b'", seq: '102' }));
      expect(await reading).to.have.length(1);
      return state === 'blocked' ? 'queued' : 'overtook';
    }

    /** Creates the marks of `count` new counters, and returns the counters' names as SQL literals. */
    async function createMarks(count: number): Promise<string[]> {
      const counters = Array.from({ length: count }, (_, at) => `'inbox/${counterCount}/${at}'`);
      for (const counter of counters) await writer.run(bind(right['create-mark'], { counter }));
      return counters;
    }

    /**
     * Waits until the statement finishes or blocks. It counts as blocked once `sessionCount` sessions wait for a lock.
     */
    function untilDoneOrBlocked(running: Promise<unknown>, sessionCount = 1): Promise<'done' | 'blocked'> {
      return until('the statement ends or waits for a lock', BLOCK_LIMIT_MS, async () => {
        const [waitCount] = await observer.run(database.countLockWaits);
        if (Number(waitCount) >= sessionCount) return 'blocked';
        return (await Promise.race([running, Promise.resolve(undefined)])) === undefined ? undefined : 'done';
      });
    }

    async function isolate(level: string): Promise<void> {
      for (const session of [writer, reader]) await session.run(`${database.setIsolation} ${level};`);
    }

    function bind(sql: string, changes: Values = {}): string {
      const values: Values = {
        counter: `'inbox/${counterCount}'`,
        id: "'a'",
        body: "'hello'",
        seq: '101',
        after: '0',
        up_to: '101',
        ...changes,
      };
      return sql.replaceAll(
        /:(\w+)/g,
        (_, name: string) => values[name] ?? expect.fail(`no parameter is called ${name}`),
      );
    }
  });
}

/** An advisory lock returns an empty row, which does not count. */
function countRows(rows: readonly string[]): number {
  return rows.filter((row) => row !== '').length;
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

/** Opens a session through the database's own command-line client, which exits at the first error. */
function connect(client: string, args: readonly string[]): Session {
  const child = spawn(client, args, { stdio: 'pipe' });
  const errors = text(child.stderr);
  const exited = once(child, 'exit');
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  return {
    async run(sql) {
      child.stdin.write(`${sql}\nSELECT '${END_OF_ANSWER}';\n`);
      const rows: string[] = [];
      for (let line = await lines.next(); line.value !== END_OF_ANSWER; line = await lines.next()) {
        if (line.done === true) throw new Error(`${client} failed with ${await errors} in: ${sql}`);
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
