import { AsyncLocalStorage } from 'node:async_hooks';
import { expect } from 'chai';
import {
  LateCommit,
  RolledBack,
  type Scope,
  type ScopeOptions,
  SeqClient,
  SeqError,
} from '../../../../src/client/client.ts';
import { SCOPE_RESERVATIONS_MAX } from '../../../../src/client/writing/scope.ts';
import { MemorySeqServer } from '../../../../src/client/testing.ts';
import { FIRST_LIMIT, LATE_SCORE_MAX } from '../../../../src/client/writing/write-limiter.ts';
import { CLOSE_GRACE_MS } from '../../../../src/client/writing/writer.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { violation } from '../../../harness/violation.ts';
import { ScriptedWrites, WRITE_TIMEOUT_MS } from '../scripted-writes.ts';

describe('client/writing/scope', () => {
  let cluster: ScriptedWrites;
  let client: SeqClient;

  const failure = new Error('the database failed');
  const fail = () => Promise.reject(failure);
  const rollBack = () => Promise.reject(new RolledBack(failure));
  const caught = (call: Promise<unknown>) => call.catch((error: unknown) => error);
  const commitAfter = (delayMs: number) => () => cluster.sleep(delayMs).then(() => 'result');
  /** A scope with one write, which ends as `end` does. */
  const transaction = (end?: () => unknown, options?: ScopeOptions) =>
    client.scope(() => cluster.write().then(end), options);
  const expectAllHeld = () =>
    expect(cluster.ended, violation('readers may pass a record that can still commit')).to.deep.equal([]);

  beforeEach(() => {
    cluster = new ScriptedWrites();
    ({ client } = cluster);
  });

  afterEach(async () => {
    await expectIdle(client, cluster.clock);
    await client.close();
  });

  it('settles single and group writes after the commit, and then returns the result', async () => {
    const call = transaction(() => cluster.writeGroup(2).then(commitAfter(100)));
    await cluster.clock.elapse(99);
    expectAllHeld();
    const seen = call.then((result) => [result, ...cluster.ended]);
    expect(await cluster.after(seen, 1)).to.deep.equal(['result', 'settle 1', 'settle 2', 'settle 3']);
    expect(cluster.warnings).to.deep.equal([]);
  });

  it('affects neither a concurrent scope nor a write outside it', async () => {
    void transaction(commitAfter(100));
    await cluster.after(transaction());
    await cluster.after(cluster.write());
    expect(cluster.ended).to.deep.equal(['settle 2', 'settle 3']);
  });

  it('covers a transaction that begins only when it is awaited', async () => {
    const lazy: PromiseLike<string> = {
      // oxlint-disable-next-line unicorn/no-thenable -- It stands for a query builder.
      then: (...ends) =>
        cluster
          .write()
          .then(commitAfter(100))
          .then(...ends),
    };
    await cluster.after(
      client.scope(() => lazy),
      99,
    );
    expectAllHeld();
  });

  it('does not start AsyncLocalStorage, which slows all promises, before the first scope', async () => {
    const { prototype } = AsyncLocalStorage;
    const run = Reflect.get(prototype, 'run');
    let runCount = 0;
    prototype.run = new Proxy(run, { apply: (...call) => (runCount++, Reflect.apply(...call)) });
    try {
      expect([await cluster.after(cluster.write()), runCount]).to.deep.equal([1n, 0]);
      expect(await client.scope(() => runCount)).to.equal(2);
    } finally {
      prototype.run = run;
    }
  });

  it('awaits an array of promises from save', async () => {
    const call = client.scope(() => cluster.write(() => [cluster.sleep(100)]));
    expect([await cluster.after(call, 99), await cluster.after(call, 1)]).to.deep.equal(['pending', 1n]);
  });

  for (const [kind, wrap] of Object.entries<(work: Promise<void>) => unknown>({
    'nested arrays': (work) => [[1, [work]]],
    'a set': (work) => new Set([work]),
    'a map of arrays': (work) => new Map([['ada', [work]]]),
    'a large map of other values': (work) => new Map([...Array.from({ length: 5_000 }).entries(), [-1, work]]),
    'an array that a promise resolves with': (work) => [Promise.resolve([work])],
  }))
    it(`awaits a promise in ${kind} from save, and fails with it`, async () => {
      const call = client.scope(() => cluster.write(() => wrap(cluster.sleep(100))));
      expect([await cluster.after(call, 99), await cluster.after(call, 1)]).to.deep.equal(['pending', 1n]);
      const failing = cluster.write(() => wrap(cluster.sleep(100).then(() => Promise.reject(new Error('refused')))));
      expect(await cluster.after(caught(failing), 100)).to.include({ message: 'refused' });
    });

  it('does not run a query again that save returns in a nested array', async () => {
    let runCount = 0;
    // oxlint-disable-next-line unicorn/no-thenable
    const query = { then: (resolve: () => void) => ((runCount += 1), resolve()) };
    expect([
      await cluster.after(
        cluster.write(() => [[query]]),
        1,
      ),
      runCount,
    ]).to.deep.equal([1n, 0]);
  });

  it('rejects invalid arguments before it reserves', async () => {
    const other = new ScriptedWrites().client;
    const [own, foreign] = await Promise.all([client, other].map((each) => each.scope((scope) => scope)));
    await other.close();
    const wrong = [
      { scope: foreign },
      { scope: 'independent' },
      { scope: null },
      { independent: 1 },
      { scope: own, independent: true },
      { scop: own },
      null,
    ];
    for (const options of wrong as ScopeOptions[])
      for (const call of [
        transaction(undefined, options),
        cluster.write(undefined, options),
        cluster.writeGroup(1, options),
      ].map(caught))
        expect(await cluster.after(call), JSON.stringify(options)).to.include({ code: 'INVALID_ARGUMENT' });
    expect(await caught(client.scope(Promise.resolve() as never))).to.include({ code: 'INVALID_ARGUMENT' });
    expect(cluster.lastSeq).to.equal(0n);
  });

  describe('after an error', () => {
    for (const [what, [run, ...ended]] of Object.entries<[() => Promise<unknown>, ...string[]]>({
      'lets the numbers of a failed scope expire': [() => transaction(fail)],
      'lets the number of a failed save expire although the scope succeeds': [
        () => transaction(() => caught(cluster.write(fail))),
        'settle 1',
      ],
      'lets a failed inner scope expire although the outer one succeeds': [
        () => transaction(() => caught(transaction(fail))),
        'settle 1',
      ],
      'lets a failed inner scope expire although the outer one rolls back': [
        () => transaction(() => transaction(fail).catch(rollBack)),
        'cancel 1',
      ],
      'lets a successful inner scope expire if the outer one fails': [
        () => transaction(() => transaction().then(fail)),
      ],
      'cancels a successful inner scope if the outer one rolls back': [
        () => transaction(() => transaction().then(rollBack)),
        'cancel 1',
        'cancel 2',
      ],
      'cancels the number of a failed statement if its scope rolls back': [
        () => transaction(() => cluster.write(fail).catch(rollBack)),
        'cancel 1',
        'cancel 2',
      ],
      'cancels only the save that threw RolledBack': [() => transaction(() => cluster.write(rollBack)), 'cancel 2'],
      'cancels only the scope that threw RolledBack': [() => transaction(() => transaction(rollBack)), 'cancel 2'],
      'cancels only the scope that wrapped RolledBack twice': [
        () => transaction(() => transaction(() => Promise.reject(new RolledBack(new RolledBack(failure))))),
        'cancel 2',
      ],
    })) {
      it(what, async () => {
        expect(await cluster.after(run())).to.equal(failure);
        expect(cluster.ended).to.deep.equal(ended);
      });
    }

    it('cancels only when the outermost scope ends', async () => {
      void client.scope(() => Promise.allSettled([transaction(rollBack), cluster.write(rollBack), cluster.sleep(100)]));
      await cluster.clock.elapse(99);
      expectAllHeld();
      await cluster.clock.elapse(1);
      expect(cluster.ended).to.have.members(['cancel 1', 'cancel 2']);
    });
  });

  describe('when nested', () => {
    for (const [last, [outerMs, middleMs, innerMs]] of Object.entries({
      outer: [100, 10, 50],
      middle: [10, 100, 50],
      inner: [50, 10, 100],
    } as const)) {
      it(`waits for all scopes if the ${last} one ends last`, async () => {
        const around = (start: () => unknown, delayMs: number) => client.scope(() => (start(), cluster.sleep(delayMs)));
        void around(() => around(() => transaction(commitAfter(innerMs)), middleMs), outerMs);
        await cluster.clock.elapse(99);
        expectAllHeld();
        await cluster.clock.elapse(1);
        expect([cluster.ended, cluster.warnings]).to.deep.equal([['settle 1'], []]);
      });
    }

    it('warns and does not settle if it outlives a scope that fails', async () => {
      await cluster.after(
        client.scope(() => (void transaction(commitAfter(100)), fail())),
        100,
      );
      expectAllHeld();
      expect(cluster.warnings.join()).to.include('outlived');
    });

    it('ignores a scope that had failed before it began', async () => {
      await cluster.after(
        client.scope(() => (void cluster.sleep(100).then(() => transaction()), fail())),
        100,
      );
      expect([cluster.ended, cluster.warnings]).to.deep.equal([['settle 1'], []]);
    });
  });

  describe('after its end', () => {
    for (const [what, start] of Object.entries({
      'starts later': () => cluster.sleep(100).then(() => cluster.write()),
      'is still saving': () => cluster.write(commitAfter(100)),
    })) {
      it(`warns of a write that ${what}, and neither settles nor cancels it`, async () => {
        const writes: Promise<bigint>[] = [];
        for (const end of [undefined, rollBack])
          await cluster.after(
            client.scope(() => (writes.push(start()), cluster.sleep(10).then(end))),
            100,
          );
        expectAllHeld();
        expect(await Promise.all(writes)).to.deep.equal([1n, 2n]);
        expect(cluster.warnings).to.have.length(1);
        await cluster.clock.elapse(60_000);
        await cluster.after(
          client.scope(() => void start()),
          100,
        );
        expect(cluster.warnings[1]).to.include('after its scope had ended');
      });
    }
  });

  describe('with options', () => {
    it('settles independent writes and scopes by themselves', async () => {
      const options = { independent: true };
      const call = client.scope(async () => {
        await cluster.write(undefined, options);
        await cluster.writeGroup(1, options);
        await transaction(undefined, options);
        throw failure;
      });
      await cluster.after(call);
      expect(cluster.ended).to.deep.equal(['settle 1', 'settle 2', 'settle 3']);
    });

    it('prefers an explicit scope to the inherited one, also for writes inside save', async () => {
      let scope: Scope | undefined;
      const call = client.scope((own) => ((scope = own), cluster.sleep(100)));
      const batch = () =>
        Promise.all([
          cluster.write(() => cluster.write(), { scope }),
          cluster.writeGroup(1, { scope }),
          transaction(undefined, { scope }),
        ]);
      await cluster.after(client.scope(batch), 99);
      expectAllHeld();
      await cluster.after(call, 1);
      expect(cluster.ended).to.have.length(4);
    });

    it('passes a signal to save, and settles a commit although it was aborted', async () => {
      const controller = new AbortController();
      const save = (_seq: bigint, signal: AbortSignal) => {
        controller.abort();
        expect(signal.aborted).to.equal(true);
      };
      const call = client.scope((scope) => cluster.write(save, { scope, signal: controller.signal }));
      expect([await cluster.after(call), cluster.ended]).to.deep.equal([1n, ['settle 1']]);
    });
  });

  describe('with a slow database', () => {
    it('fails a late save without repeating it, so that the transaction can roll back', async () => {
      const call = client.scope(() => cluster.write(commitAfter(WRITE_TIMEOUT_MS)));
      const error = await cluster.after(call, WRITE_TIMEOUT_MS);
      expect(error).to.include({ code: 'TIMEOUT', retryable: true });
      expect([LateCommit.is(error), cluster.lastSeq]).to.deep.equal([false, 1n]);
      expectAllHeld();
    });

    it('settles everything after a late commit, and throws the late records with the result', async () => {
      // Number 3 has no verdict, so the time until the commit decides.
      cluster.verdicts.set(1n, 'late').set(2n, 'inTime');
      const call = client.scope(() => cluster.writeGroup(3).then(commitAfter(WRITE_TIMEOUT_MS)));
      const error = (await cluster.after(call, WRITE_TIMEOUT_MS)) as LateCommit;
      expect([LateCommit.is(error), SeqError.is(error, 'TIMEOUT')]).to.deep.equal([true, true]);
      expect(error).to.include({ result: 'result', retryable: false, definite: false });
      expect(error.late.map(({ counter, seq }) => `${counter.uid}: ${seq}`)).to.deep.equal(['1: 1', '3: 3']);
      expect(error.message).to.include('the transaction committed');
      expect(JSON.stringify(error)).to.not.include('result');
      expect(cluster.ended).to.have.length(3);
    });

    it('bypasses the write limiter, also for independent writes', async () => {
      const slow = () => caught(cluster.write(() => cluster.sleep(WRITE_TIMEOUT_MS).then(fail)));
      await cluster.after(Promise.all(Array.from({ length: LATE_SCORE_MAX }, slow)), WRITE_TIMEOUT_MS);
      await cluster.after(Promise.all(Array.from({ length: FIRST_LIMIT }, slow)));
      expect(await cluster.after(cluster.write())).to.equal('pending');
      expect(await cluster.after(transaction(() => cluster.write(undefined, { independent: true })))).to.be.a('bigint');
    });

    it('recovers from a stall of three write timeouts without adding load', async () => {
      const queue: (() => void)[] = [];
      const save = () => new Promise<void>((resolve) => queue.push(resolve));
      const calls: Promise<unknown>[] = [];
      for (let second = 0; second < 70; second++) {
        calls.push(caught(client.scope(() => cluster.write(save))));
        await cluster.clock.elapse(1_000);
        for (const commit of queue.splice(0, second < 30 ? 0 : 2)) commit();
      }
      const results = (await cluster.after(Promise.all(calls))) as unknown[];
      expect([results.at(-1), cluster.lastSeq]).to.deep.equal([70n, 70n]);
      expect(results[0]).to.include({ code: 'TIMEOUT' });
    });
  });

  describe('during close()', () => {
    it('settles a scope that commits within the grace, and rejects a new one', async () => {
      const call = transaction(() => cluster.sleep(100).then(() => client.scope(() => 'nested')));
      await cluster.after(call);
      const closed = client.close();
      expect(await cluster.after(client.scope(fail))).to.include({ code: 'CLOSED' });
      expect([await cluster.after(closed, 99), await cluster.after(closed, 1)]).to.deep.equal(['pending', undefined]);
      expect([await call, cluster.ended]).to.deep.equal(['nested', ['settle 1']]);
    });

    it('never settles an unfinished scope', async () => {
      const call = transaction(commitAfter(CLOSE_GRACE_MS + 100));
      await cluster.after(call);
      expect(await cluster.after(client.close(), CLOSE_GRACE_MS)).to.equal(undefined);
      expect(await cluster.after(call, 100)).to.equal('result');
      expectAllHeld();
    });
  });

  it('holds 10,000 reservations with nested scopes, and rejects the next before it reserves', async function () {
    this.timeout(60_000);
    await using server = await MemorySeqServer.start({ writeTimeoutMs: 60_000 });
    await using real = await SeqClient.connect({ endpoints: [server.address], timeoutMs: 60_000 });
    const group = Array.from({ length: 1_000 }, (_, at) => real.uid(at));
    const write = (options = {}) => real.scope(() => real.writeMany(group, () => undefined, options));
    await real.scope(async () => {
      expect(await caught(write({ signal: AbortSignal.abort() }))).to.include({ code: 'ABORTED' });
      for (let count = 0; count < SCOPE_RESERVATIONS_MAX; count += group.length) await write();
      expect(await caught(real.scope(() => real.uid(1).write(fail)))).to.include({ code: 'RESOURCE_EXHAUSTED' });
    });
    for (const answer of await real.stabilityMany(group.map((counter) => ({ counter }))))
      expect(answer).to.include({ stable: 10n, latest: 10n });
  });
});
