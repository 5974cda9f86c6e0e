import { expect } from 'chai';
import {
  type Begin,
  Expired,
  LateCommit,
  RolledBack,
  type TransactionOptions,
  type Work,
} from '../../../../src/client/client.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { ScriptedWrites, WRITE_TIMEOUT_MS } from '../scripted-writes.ts';

describe('client/writing/transaction', () => {
  let cluster: ScriptedWrites;
  let other: ScriptedWrites;
  /** What the database has received. */
  let statements: string[];
  let session: { flush?: () => unknown };

  const failure = new Error('the database failed');
  const fail = () => Promise.reject(failure);
  const caught = (call: Promise<unknown>) => call.catch((error: unknown) => error);
  const insert = (delayMs = 0) => cluster.write(() => cluster.sleep(delayMs).then(() => statements.push('INSERT')));
  const database: Begin<object> = async (run) => {
    await run(session).catch((error: unknown) => (statements.push('ROLLBACK'), Promise.reject(error)));
    statements.push('COMMIT');
  };
  const transaction = (work: Work<object, unknown>, begin = database) => cluster.client.transaction(begin, work);

  beforeEach(() => {
    [cluster, other, statements, session] = [new ScriptedWrites(), new ScriptedWrites(), [], {}];
  });

  afterEach(async () => {
    for (const { client, clock } of [cluster, other]) {
      await expectIdle(client, clock);
      await client.close();
    }
  });

  it('awaits its writes, flushes, commits, settles and returns the result of the work', async () => {
    session.flush = () => statements.push('flush');
    expect(
      await cluster.after(
        transaction(() => (void insert(100), 'result')),
        100,
      ),
    ).to.equal('result');
    expect([...statements, ...cluster.ended]).to.deep.equal(['INSERT', 'flush', 'COMMIT', 'settle 1']);
  });

  it('runs the lazy queries of an array that the work returns, and rolls back if one fails', async () => {
    // oxlint-disable-next-line no-thenable -- A query of postgres.js starts when it is awaited.
    const query = { then: (done: (count: number) => void) => done(statements.push('QUERY')) };
    await cluster.after(transaction(() => [query, insert()]));
    expect(await cluster.after(transaction(() => [query, fail()]))).to.equal(failure);
    expect(statements).to.deep.equal(['QUERY', 'INSERT', 'COMMIT', 'QUERY', 'ROLLBACK']);
  });

  it('runs no work and leaves no rejection unhandled with a synchronous driver', async () => {
    const commits = (run: Parameters<Begin<object>>[0]) => void run(session);
    const throws = (run: Parameters<Begin<object>>[0]) => (commits(run), expect.fail('cannot return a promise'));
    for (const driver of [commits, throws])
      for (const begin of [driver as unknown as Begin<object>, async (run: never) => driver(run)]) {
        const error = await cluster.after(transaction(() => (statements.push('UPDATE'), insert()), begin as never));
        expect(String(error)).to.include(driver === commits ? 'synchronous driver' : 'cannot return a promise');
      }
    expect([...statements, ...cluster.ops]).to.deep.equal([]);
  });

  it('rolls back if a write fails after the work has returned', async () => {
    expect(await cluster.after(transaction(() => void caught(cluster.write(fail))))).to.equal(failure);
    expect([...statements, ...cluster.ended]).to.deep.equal(['ROLLBACK', 'cancel 1']);
  });

  it('commits while more than a tenth of the time is left', async () => {
    session.flush = () => cluster.sleep(0.89 * WRITE_TIMEOUT_MS);
    expect(
      await cluster.after(
        transaction(() => insert()),
        WRITE_TIMEOUT_MS,
      ),
    ).to.equal(1n);
  });

  describe('with repeatable', () => {
    const conflict = Object.assign(new Error('a reader has passed'), { code: '40001' });
    const runsOf = async (error: unknown, begin = database, options: TransactionOptions = { repeatable: true }) => {
      let count = 0;
      const work = () => (count++, error && Promise.reject(error));
      await caught(cluster.client.transaction(begin, work, options));
      return count;
    };
    const passing = async <Value>(call: Promise<Value>) => {
      while ((await cluster.after(call, 100)) === 'pending');
      return call;
    };

    it('runs the work up to five times, but only after a certain rollback that may pass', async () => {
      const lostRollback: Begin<object> = (run) =>
        run(session).catch((cause) => Promise.reject(new Error('', { cause })));
      const failsCommit =
        (error: Error): Begin<object> =>
        (run) =>
          run(session).then(() => Promise.reject(error));
      const counts = [
        runsOf(conflict),
        runsOf(new Error('wrapped', { cause: { sqlState: '40001' } })),
        runsOf(undefined, failsCommit(conflict)),
        runsOf(failure),
        runsOf(conflict, lostRollback),
        runsOf(undefined, failsCommit(failure)),
        runsOf(conflict, database, { hasMark: true }),
      ];
      expect(await passing(Promise.all(counts))).to.deep.equal([5, 5, 5, 1, 1, 1, 1]);
    });

    it('repeats only as the outermost transaction', async () => {
      const inner = async () => [
        await runsOf(conflict),
        await runsOf(conflict, database, { repeatable: true, independent: true }),
      ];
      expect(await passing(transaction(inner))).to.deep.equal([1, 5]);
    });

    it('runs expired work again under a new number', async () => {
      const work = () => insert().then((seq) => (seq === 1n ? cluster.sleep(WRITE_TIMEOUT_MS * 0.95) : undefined));
      await passing(cluster.client.transaction(database, work, { repeatable: true }));
      expect([...statements, ...cluster.ended]).to.deep.equal([
        'INSERT',
        'ROLLBACK',
        'INSERT',
        'COMMIT',
        'cancel 1',
        'settle 2',
      ]);
    });

    it('counts a late commit as a success only with hasMark', async () => {
      for (const seq of [1n, 2n]) cluster.verdicts.set(seq, 'late');
      const outcomeWith = (options: TransactionOptions) =>
        cluster.after(cluster.client.transaction(database, () => insert(), options));
      expect(LateCommit.is(await outcomeWith({ repeatable: true }))).to.equal(true);
      expect(await outcomeWith({ hasMark: true })).to.equal(2n);
    });
  });

  // Checks rule 46.
  it('refuses to commit with under a tenth of the time left', async () => {
    session.flush = () => cluster.sleep(0.91 * WRITE_TIMEOUT_MS);
    const error = await cluster.after(
      transaction(() => insert()),
      WRITE_TIMEOUT_MS,
    );
    expect(error).to.include({ code: 'TIMEOUT', definite: true, retryable: true });
    expect([Expired.is(error), LateCommit.is(error)]).to.deep.equal([true, false]);
    expect([...statements, ...cluster.ended]).to.deep.equal(['INSERT', 'ROLLBACK', 'cancel 1']);
  });

  // Checks rule 46.
  it('starts no save after the work has failed', async () => {
    expect(
      await cluster.after(
        transaction(() => Promise.all([insert(), fail()])),
        100,
      ),
    ).to.equal(failure);
    expect([...statements, ...cluster.ended]).to.deep.equal(['ROLLBACK', 'cancel 1']);
  });

  // Checks rule 46.
  it('waits for a running save before the rollback', async () => {
    await cluster.after(
      transaction(() => Promise.all([insert(100), cluster.sleep(10).then(fail)])),
      100,
    );
    expect([...statements, ...cluster.ended]).to.deep.equal(['INSERT', 'ROLLBACK', 'cancel 1']);
  });

  it('rolls back once the number of a hanging save has expired, and does not cancel it', async () => {
    const call = transaction(() => Promise.all([insert(2 * WRITE_TIMEOUT_MS), cluster.sleep(10).then(fail)]));
    expect(await cluster.after(call, WRITE_TIMEOUT_MS + 10)).to.equal(failure);
    await cluster.clock.elapse(WRITE_TIMEOUT_MS);
    expect(cluster.ended).to.deep.equal([]);
  });

  for (const [what, [error, ...ended]] of Object.entries<[unknown, ...string[]]>({
    'a lost connection': [{ code: 'ECONNRESET' }],
    'no error at all': [undefined],
    "pg's serialization failure": [{ code: '40001' }, 'cancel 1'],
    "mysql2's deadlock": [{ code: 'ER_LOCK_DEADLOCK', sqlState: '40001' }, 'cancel 1'],
    'a wrapped deadlock': [{ cause: { original: { code: '40P01' } } }, 'cancel 1'],
    RolledBack: [new RolledBack(failure), 'cancel 1'],
  }))
    it(`${ended.length > 0 ? 'frees' : 'holds'} the numbers if the COMMIT fails with ${what}`, async () => {
      await cluster.after(
        transaction(
          () => insert(),
          (run) => run(session).then(() => Promise.reject(error)),
        ),
      );
      expect([statements, cluster.ended]).to.deep.equal([['INSERT'], ended]);
    });

  it('holds the numbers if the ROLLBACK fails, whatever the error of the work was', async () => {
    const work = () => insert().then(() => Promise.reject({ code: '40001' }));
    await cluster.after(transaction(work, (run) => run(session).catch((cause: unknown) => Promise.reject({ cause }))));
    expect([statements, cluster.ended]).to.deep.equal([['INSERT'], []]);
  });

  it('frees a retried failure, but holds an attempt whose COMMIT was retried', async () => {
    const work = () => insert().then((seq) => (seq === 1n ? fail() : seq));
    const thrice: Begin<object> = async (run) => [await caught(run(session)), await run(session), await run(session)];
    expect(await cluster.after(transaction(work, thrice), 10)).to.equal(3n);
    expect(cluster.ended).to.have.members(['cancel 1', 'settle 3']);
  });

  for (const [what, begin] of Object.entries<Begin<object>>({
    'never calls run': async () => undefined,
    'does not await run': async (run) => void caught(run(session)),
    'calls run after its end': async (run) => void caught(cluster.sleep(10).then(() => run(session))),
    'is no function': Promise.resolve() as never,
  }))
    it(`rejects and saves nothing if begin ${what}`, async () => {
      expect(
        await cluster.after(
          transaction(() => insert(), begin),
          100,
        ),
      ).to.include({ code: 'INVALID_ARGUMENT' });
      expect(statements).to.deep.equal([]);
    });

  describe('with a second client', () => {
    const elapse = async (delayMs: number) => {
      for (const { clock } of [other, cluster, other]) await clock.elapse(delayMs);
    };

    it('holds its writes, also after the first client has closed', async () => {
      const call = transaction(async () => {
        await cluster.client.close();
        await other.write();
        await cluster.sleep(100);
      });
      await elapse(10);
      expect([other.lastSeq, other.ended]).to.deep.equal([1n, []]);
      await elapse(100);
      await call;
      expect([other.ended, other.warnings]).to.deep.equal([['settle 1'], []]);
    });

    it('is inherited in another copy of the package, as bundlers make', async () => {
      const copy = await import(new URL('../../../../src/client/writing/scope.ts?copy', import.meta.url).href);
      const scopes = new copy.Scopes();
      expect(await transaction(() => scopes.open(scopes.inherited, 'plain').attempts)).to.have.length(1);
    });

    it('reports a late record with a counter of the client that wrote it', async () => {
      other.verdicts.set(1n, 'late');
      const error = (await other.after(transaction(() => other.write()))) as LateCommit;
      expect([error.result, error.retryable, Expired.is(error)]).to.deep.equal([1n, false, false]);
      expect(await other.after(error.late[0]!.counter.write(() => undefined))).to.equal(2n);
    });

    it('waits for a scope of that client around it', async () => {
      const call = other.client.scope(() => transaction(() => other.write()).then(() => other.sleep(100)));
      expect([await other.after(call, 99), other.ended]).to.deep.equal(['pending', []]);
      expect([await other.after(call, 1), other.ended]).to.deep.equal([undefined, ['settle 1']]);
    });
  });
});
