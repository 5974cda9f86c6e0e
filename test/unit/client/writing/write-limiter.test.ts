import { expect } from 'chai';
import { Canceller } from '../../../../src/base/cancellation.ts';
import { sleep, systemClock } from '../../../../src/base/clock.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import type { CallOptions, StoreRecord } from '../../../../src/client/client.ts';
import {
  FIRST_LIMIT,
  LATE_SCORE_MAX,
  NEW_WAIT_MAX_MS,
  REPEAT_WAIT_MAX_MS,
  WAITING_MAX,
  WriteLimiter,
} from '../../../../src/client/writing/write-limiter.ts';
import { OP_KIND, RESULT_KIND } from '../../../../src/rpc/codec/exchange.ts';
import { errorToDetail } from '../../../../src/rpc/status.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { ScriptedCluster } from '../scripted-cluster.ts';

const TIMEOUT_MS = 10_000;

describe('client/writing/write-limiter', () => {
  let cluster: ScriptedCluster;
  /** The commits that the database has not carried out yet. */
  let queue: (() => void)[];
  /** The outcomes of the writes that start() has begun. */
  let writes: Promise<unknown>[];

  const commit = () => new Promise<void>((resolve) => queue.push(resolve));
  const write = (save: StoreRecord = commit, options?: CallOptions): Promise<unknown> =>
    cluster.client
      .uid(1)
      .write(save, { repeatable: true, ...options })
      .catch((error: unknown) => error);

  async function start(count: number, save?: StoreRecord): Promise<void> {
    writes.push(...Array.from({ length: count }, () => write(save)));
    await cluster.clock.elapse(0);
  }

  async function finish(count = queue.length): Promise<void> {
    for (const done of queue.splice(0, count)) done();
    await cluster.clock.elapse(0);
  }

  /** Leaves `count` late records, of which the first are being saved again. */
  async function stall(count = LATE_SCORE_MAX): Promise<void> {
    await start(count);
    await cluster.clock.elapse(TIMEOUT_MS);
    await finish();
  }

  /** Leaves a limit of which no permit is taken. */
  async function failSlowly(): Promise<void> {
    await start(LATE_SCORE_MAX, () => sleep(cluster.clock, TIMEOUT_MS).then(() => Promise.reject(new Error('slow'))));
    await cluster.clock.elapse(TIMEOUT_MS);
  }

  beforeEach(() => {
    cluster = new ScriptedCluster();
    queue = [];
    writes = [];
    let lastSeq = 0n;
    // Without a verdict, the writer's own clock decides what is late.
    cluster.answer = ({ kind }) =>
      kind === OP_KIND.settle
        ? { seq: 0n, kind: RESULT_KIND.unknown }
        : { seq: ++lastSeq, kind: RESULT_KIND.reserved, durationMs: TIMEOUT_MS };
  });

  afterEach(async () => {
    while (queue.length > 0) await finish();
    await expectIdle(cluster.client, cluster.clock);
  });

  // Checks rule 46.
  it('recovers from a stall of three write timeouts at half load, and gives up no committed record', async () => {
    for (let second = 0; second < 100; second++) {
      await start(3);
      await finish(second < 30 ? 0 : 6);
      await cluster.clock.elapse(1_000);
    }
    expect(queue).to.have.length(0);
    const results = await Promise.all(writes);
    for (const result of results)
      if (typeof result !== 'bigint') expect(result).to.include({ code: 'RESOURCE_EXHAUSTED', definite: true });
    for (const result of results.slice(-30)) expect(result).to.be.a('bigint');
    await start(200);
    expect(queue).to.have.length(200);
  });

  // Checks rule 46.
  it('does not limit a database that is late for a minority of records', async () => {
    for (let round = 0; round < 2 * LATE_SCORE_MAX; round++) {
      await finish();
      await stall(1);
    }
    await start(100);
    expect(queue).to.have.length(101);
  });

  // Checks rule 46.
  it('rewrites late records before new ones, and raises the limit by one for each fast save', async () => {
    await stall(3 * FIRST_LIMIT);
    const fresh = write(() => undefined);
    expect(queue).to.have.length(FIRST_LIMIT);
    await finish();
    expect([queue.length, await cluster.after(fresh)]).to.deep.equal([2 * FIRST_LIMIT, 'pending']);
    await finish(1);
    expect(await cluster.after(fresh)).to.be.a('bigint');
  });

  it('stops raising the limit when saves get slower', async () => {
    await stall(20);
    await finish(1);
    await cluster.clock.elapse(TIMEOUT_MS / 3);
    await finish();
    expect(queue).to.have.length(FIRST_LIMIT + 1);
  });

  for (const [timeoutMs, waitMs] of [
    [200, 200],
    [60_000, NEW_WAIT_MAX_MS],
  ] as const) {
    it(`refuses a new write with a timeout of ${timeoutMs} ms after ${waitMs} ms, before it reserves`, async () => {
      await stall();
      cluster.ops.length = 0;
      const call = write(commit, { timeoutMs });
      expect(await cluster.after(call, waitMs - 1)).to.equal('pending');
      expect(await cluster.after(call, 1)).to.include({ code: 'RESOURCE_EXHAUSTED', maybeAllocated: false });
      expect(cluster.ops).to.have.length(0);
    });
  }

  it('rejects a waiting write on abort or close(), stating if its record is committed', async () => {
    await stall();
    const controller = new AbortController();
    const call = write(commit, { signal: controller.signal });
    controller.abort();
    expect(await cluster.after(call)).to.include({ code: 'ABORTED' });
    void cluster.client.close();
    expect(String(await cluster.after(writes.at(-1)!))).to.match(/IS committed.*closed/);
  });

  it('replaces the permits of hung saves, and fails a rewrite after REPEAT_WAIT_MAX_MS', async () => {
    await stall(FIRST_LIMIT * (2 + REPEAT_WAIT_MAX_MS / TIMEOUT_MS));
    await cluster.clock.elapse(TIMEOUT_MS);
    expect(queue).to.have.length(2 * FIRST_LIMIT);
    const error = await cluster.after(writes.at(-1)!, REPEAT_WAIT_MAX_MS - TIMEOUT_MS);
    expect(String(error)).to.match(/IS committed.*database is slow/);
  });

  it('returns the permit when a reserve or a save fails', async () => {
    await failSlowly();
    cluster.script = [{ seq: 0n, error: errorToDetail(new SeqError('OUT_OF_RANGE', 'no more numbers'), undefined) }];
    await start(2, () => Promise.reject(new Error('conflict')));
    await start(10);
    expect(queue).to.have.length(FIRST_LIMIT);
  });

  // Checks rule 46.
  it('runs a nested write while the outer writes hold all permits', async () => {
    await failSlowly();
    await start(FIRST_LIMIT, () => commit().then(() => write()));
    await finish();
    expect(queue).to.have.length(FIRST_LIMIT);
  });

  // Checks rule 46.
  it('rejects immediately a write nested in a save callback that began before the limit', async () => {
    let nested: unknown;
    await start(1, async () => {
      nested ??= await commit().then(() => write());
    });
    await failSlowly();
    await start(FIRST_LIMIT);
    await finish(1);
    expect(nested).to.include({ code: 'RESOURCE_EXHAUSTED' });
  });

  it('limits writes that a save callback schedules to run after it has returned', async () => {
    await failSlowly();
    await start(1, () => void sleep(cluster.clock, 5).then(() => Array.from({ length: 10 }, () => write())));
    await cluster.clock.elapse(5);
    expect(queue).to.have.length(FIRST_LIMIT + 1);
  });

  it('rejects a new write immediately with RESOURCE_EXHAUSTED beyond WAITING_MAX', async () => {
    const clock = { ...systemClock, nowMs: () => 0, after: () => () => undefined };
    const limiter = new WriteLimiter({ clock, closing: new Canceller() });
    for (let count = 0; count < LATE_SCORE_MAX; count++)
      limiter.end({ ...limiter.begin(undefined, 1), beganAtMs: -1 }, true);
    const waits = Array.from({ length: FIRST_LIMIT + WAITING_MAX + 1 }, () =>
      limiter.acquire({ isRepeat: false, timeoutMs: 1, signal: undefined }),
    );
    expect(await cluster.after(waits.at(-1)!)).to.include({ code: 'RESOURCE_EXHAUSTED' });
    expect(await cluster.after(waits.at(-2)!)).to.equal('pending');
  });
});
