import { expect } from 'chai';
import { sleep } from '../../../src/base/clock.ts';
import type { MonotonicityViolation } from '../../../src/client/client.ts';
import { WRITE_ROUNDS_MAX } from '../../../src/client/writing/writer.ts';
import { toEpoch } from '../../../src/model/ids.ts';
import { makeKeySlots } from '../../../src/model/keys.ts';
import type { RoutingTable } from '../../../src/model/routing.ts';
import { OP_KIND, RESULT_KIND } from '../../../src/rpc/codec/exchange.ts';
import { expectIdle } from '../../harness/idle.ts';
import { type Result, ScriptedCluster } from './scripted-cluster.ts';
import { tableOf } from './tables.ts';

describe('client/counter', () => {
  let cluster: ScriptedCluster;
  let saved: bigint[];
  let violations: MonotonicityViolation[];

  beforeEach(() => {
    cluster = new ScriptedCluster();
    saved = [];
    violations = [];
    cluster.client.on('monotonicityViolation', (violation) => violations.push(violation));
  });

  afterEach(() => expectIdle(cluster.client, cluster.clock));

  describe('write', () => {
    const reserved = (seq: bigint, durationMs = 2_000): Result => ({ seq, kind: RESULT_KIND.reserved, durationMs });
    const verdict = (outcome: 'inTime' | 'late' | 'unknown', seq: bigint): Result => ({
      seq,
      kind: RESULT_KIND[outcome],
    });
    const again = [reserved(9n), verdict('inTime', 9n)];
    const kinds = (): number[] => cluster.ops.map(({ kind }) => kind);

    /** Only the first round takes time. */
    function write(tookMs: number): Promise<unknown> {
      return cluster.after(
        cluster.client
          .uid(1)
          .write((seq) => sleep(cluster.clock, saved.push(seq) === 1 ? tookMs : 0), { repeatable: true }),
        30_000,
      );
    }

    const rows: [name: string, script: ScriptedCluster['script'], tookMs: number, saved: bigint[]][] = [
      [
        // Checks rule 46.
        'writes again if the owner reports late, regardless of the local clock',
        [reserved(5n), verdict('late', 5n)],
        0,
        [5n, 9n],
      ],
      [
        'completes if the owner reports inTime, regardless of the local clock',
        [reserved(5n), verdict('inTime', 5n)],
        2_100,
        [5n],
      ],
      [
        'completes if the verdict is unknown and the local clock is within the timeout',
        [reserved(5n), verdict('unknown', 0n)],
        1_999,
        [5n],
      ],
      [
        // Checks rule 46.
        'writes again if the verdict is unknown and the local clock has reached the timeout',
        [reserved(5n), verdict('unknown', 0n)],
        2_000,
        [5n, 9n],
      ],
      // Checks rule 46.
      ['measures the timeout from the first send', ['lost', reserved(5n), verdict('unknown', 0n)], 1_100, [5n, 9n]],
      ['does not save under an expired reservation', [reserved(5n, 0), verdict('inTime', 5n)], 0, [9n]],
      ['does not count the time that settling takes', [reserved(5n), 'lost', verdict('unknown', 0n)], 1_900, [5n]],
    ];
    for (const [name, script, tookMs, expected] of rows) {
      it(name, async () => {
        cluster.table = { ...cluster.table, writeTimeoutMs: 60_000 };
        cluster.script = [...script, ...again];
        expect(await write(tookMs)).to.equal(expected.at(-1));
        expect(saved).to.deep.equal(expected);
      });
    }

    // Checks rule 46.
    it('keeps its id for retries and the settle, and takes a new one for a new round', async () => {
      cluster.script = ['lost', reserved(5n), verdict('late', 5n), ...again];
      await write(0);
      const ids = cluster.ops.map(({ id }) => id);
      expect(ids.map((id) => ids.indexOf(id))).to.deep.equal([0, 0, 0, 3, 3]);
    });

    // Checks rule 46.
    it('saves nothing under a number that is not reserved', async () => {
      cluster.script = [{ seq: 5n }, { seq: 5n }];
      const write = cluster.client.uid(1).write(() => expect.fail('the record was saved'));
      expect(await cluster.after(write)).to.include({ code: 'PROTOCOL' });
    });

    // Checks rule 46.
    it('never settles after the write callback fails', async () => {
      const error = new Error('connection lost during COMMIT');
      cluster.script = [...again];
      expect(await cluster.after(cluster.client.uid(1).write(() => Promise.reject(error)))).to.equal(error);
      expect(kinds()).to.deep.equal([OP_KIND.reserve]);
    });

    it('succeeds although the settle fails', async () => {
      cluster.script = [reserved(5n)];
      expect(await write(0)).to.equal(5n);
    });

    it('writes again if the machine was suspended past the timeout', async () => {
      cluster.script = [reserved(5n), verdict('unknown', 0n), ...again];
      expect(
        await cluster.after(
          cluster.client.uid(1).write((seq) => seq === 5n && cluster.clock.suspend(3_000), { repeatable: true }),
        ),
      ).to.equal(9n);
    });

    it('rejects with TIMEOUT after WRITE_ROUNDS_MAX late rounds', async () => {
      let seq = 0n;
      cluster.answer = ({ kind }) => (kind === OP_KIND.reserve ? reserved(++seq) : verdict('late', seq));
      expect(await write(0)).to.include({ code: 'TIMEOUT', definite: false });
      expect(saved).to.have.length(WRITE_ROUNDS_MAX);
    });

    it("aborts the save callback at its deadline, on the caller's signal, or on close()", async () => {
      const controller = new AbortController();
      const save = (_seq: bigint, signal: AbortSignal) =>
        sleep(cluster.clock, 60_000, signal).then(() => signal.throwIfAborted());
      cluster.script = [reserved(1n, 500), reserved(2n), reserved(3n)];
      const [short, long, own] = [{}, {}, { signal: controller.signal }].map((options) =>
        cluster.client.uid(1).write(save, options),
      );
      expect(await cluster.after(short!, 490)).to.equal('pending');
      expect(await cluster.after(short!, 10)).to.include({ code: 'TIMEOUT' });
      controller.abort('enough');
      expect([await cluster.after(own!), await cluster.after(long!)]).to.deep.equal(['enough', 'pending']);
      void cluster.client.close();
      expect(await cluster.after(long!)).to.include({ code: 'CLOSED' });
    });

    it('accepts the original number of a retried reserve after seeing a higher one', async () => {
      cluster.script = [{ seq: 4n }, 'lost', { seq: 6n }, reserved(5n), verdict('inTime', 5n)];
      await cluster.after(cluster.client.next(1));
      expect(await Promise.all([write(0), cluster.client.next(1)])).to.deep.equal([5n, 6n]);
      expect(violations).to.deep.equal([]);
    });

    it('rejects an old number for a new reservation', async () => {
      cluster.script = [{ seq: 6n }, reserved(5n), ...again];
      await cluster.after(cluster.client.next(1));
      await write(0);
      expect(saved).to.deep.equal([9n]);
    });
  });

  describe('a key', () => {
    /** One slot, which b:1 owns. */
    function withKeys(version: number, secret = 0, generation = 7): RoutingTable {
      const table = tableOf(version, ['a:1', 'b:1'], generation);
      return {
        ...table,
        keySlots: makeKeySlots(1, new Uint8Array(16).fill(secret)),
        runs: [...table.runs, { sectionCount: 1, alloc: 1, epoch: toEpoch(1) }],
      };
    }
    const next = (key: string, options?: { strict?: boolean; floor?: bigint }) =>
      cluster.after(cluster.client.key(key).next(options), 1_200);

    // Checks rule 46.
    it('is sent to its owner as unnormalised bytes, never as a uid, with STRICT and floor', async () => {
      cluster.table = withKeys(1);
      cluster.script = [{ seq: 4n }];
      expect(await next('e\u0301', { strict: true, floor: 3n })).to.equal(4n);
      const { address, frame } = cluster.ops[0]!;
      expect([address, [...frame.keys]]).to.deep.equal(['b:1', [0x65, 0xcc, 0x81]]);
      expect(frame).to.deep.include({ uids: [], strict: true, floors: [3n] });
    });

    // Checks rule 46.
    it('is not sent without key slots, and works as soon as they are enabled', async () => {
      expect(await next('a'))
        .to.include({ code: 'INVALID_ARGUMENT' })
        .and.have.property('message')
        .that.includes('seqctl keys enable');
      expect([cluster.ops.length, cluster.routeCount]).to.deep.equal([0, 3]);
      const table = tableOf(2, ['a:1']);
      cluster.table = { ...table, keySlots: withKeys(2).keySlots, runs: [...table.runs, ...table.runs] };
      cluster.script = [{ seq: 1n }];
      expect(await next('a')).to.equal(1n);
    });

    it('rejects and reports a number that is not above an earlier one', async () => {
      cluster.table = withKeys(1);
      cluster.script = [{ seq: 4n }, { seq: 4n }, { seq: 5n }];
      expect([await next('a'), await next('a')]).to.deep.equal([4n, 5n]);
      expect(violations.map(({ key, seq }) => [key, seq])).to.deep.equal([['a', 4n]]);
    });

    for (const reply of ['partial', 'whole']) {
      it(`rejects an answer from an earlier epoch of its section, in a ${reply} reply`, async () => {
        cluster.answersWholeFrames = reply === 'whole';
        cluster.table = withKeys(1);
        cluster.script = [{ seq: 4n, epoch: 2n }, { seq: 5n }, { seq: 6n, epoch: 2n }];
        expect([await next('a'), await next('a')]).to.deep.equal([4n, 6n]);
      });

      it(`shares neither floor nor order with any uid, in a ${reply} reply`, async () => {
        cluster.answersWholeFrames = reply === 'whole';
        // In a frame, slot 0 of the first key slots looks like the uid 2^32.
        cluster.table = {
          ...withKeys(1),
          geometry: { firstUid: 2n ** 32n, lastUid: 2n ** 32n + 199n, uidsPerSection: 100 },
        };
        cluster.script = [{ seq: 9n }, { seq: 1n }];
        expect([await next('a'), await cluster.after(cluster.client.next(2 ** 32)), violations]).to.deep.equal([
          9n,
          1n,
          [],
        ]);
      });
    }

    // Checks rule 46.
    it('accepts a different key hash only from a new generation', async () => {
      const versions: unknown[] = [];
      for (const table of [withKeys(1), withKeys(2, 1), withKeys(3, 1, 8)]) {
        cluster.table = table;
        cluster.script = ['lost', { seq: BigInt(table.version.value) }];
        await next('a');
        versions.push(cluster.client.status().routingVersion?.value);
      }
      expect(versions).to.deep.equal([1, 1, 3]);
    });
  });

  it('refuses invalid arguments without sending anything', async () => {
    const { client } = cluster;
    const counter = client.uid(1);
    const calls: (() => unknown)[] = [
      ...['', 'x'.repeat(513), '\ud800', 42 as never].flatMap((key) => [
        () => client.key(key),
        () => client.nextManyKeys(['a', key]),
      ]),
      ...['', 'é'.repeat(65), '\ud800'].flatMap((id) => [() => counter.reserve({ id }), () => counter.settle(id)]),
      ...[-1, 1.5, '', 2n ** 63n, undefined as never].flatMap((after) => [
        () => counter.stable({ after }),
        () => counter.follow(after),
      ]),
      () => client.uid('ada'),
      () => counter.write(undefined as never),
      () => counter.stable({ after: 0, waitMs: -1 }),
      () =>
        client.watch([
          { counter, after: 0 },
          { counter: 1 as never, after: 0 },
        ]),
    ];
    for (const call of calls)
      expect(await cluster.after(Promise.resolve().then(call)), String(call)).to.include({ code: 'INVALID_ARGUMENT' });
    expect(cluster.routeCount).to.equal(0);
  });
});
