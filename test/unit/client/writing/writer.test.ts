import { expect } from 'chai';
import { Canceller } from '../../../../src/base/cancellation.ts';
import { sleep } from '../../../../src/base/clock.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import type { Calls } from '../../../../src/client/calls.ts';
import {
  type CallOptions,
  LateCommit,
  RolledBack,
  type SeqClient,
  type StoreRecords,
} from '../../../../src/client/client.ts';
import { HOLD_MAX_MS } from '../../../../src/client/transport/stream.ts';
import { CLOSE_GRACE_MS, Writer } from '../../../../src/client/writing/writer.ts';
import { makeKeySlots } from '../../../../src/model/keys.ts';
import { OP_KIND, RESULT_KIND } from '../../../../src/rpc/codec/exchange.ts';
import { OpsFrame } from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { errorToDetail } from '../../../../src/rpc/status.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { type Result, ScriptedCluster, type SeenOp } from '../scripted-cluster.ts';
import { ScriptedWrites } from '../scripted-writes.ts';
import { tableOf } from '../tables.ts';

/** Uids 1 and 2 belong to one owner, and this one to another. */
const FAR = 101;

describe('client/writing/writer', () => {
  let cluster: ScriptedCluster;
  let client: SeqClient;
  let saved: bigint[][];
  /** Replaces the usual answer to an operation, which it gets as text. */
  let override: (op: string) => Result | 'lost' | undefined;

  const reserved = (seq: bigint, durationMs = 2_000): Result => ({ seq, kind: RESULT_KIND.reserved, durationMs });
  const late = (seq: bigint): Result => ({ seq, kind: RESULT_KIND.late });
  const refusal = { seq: 0n, error: errorToDetail(new SeqError('OUT_OF_RANGE', 'no more numbers'), undefined) };
  const sent = (): string[] => cluster.ops.map(textOf);
  const sentOf = (verb: string): string[] => sent().filter((op) => op.startsWith(verb));

  function writeMany(
    uids: readonly number[],
    save: StoreRecords = () => undefined,
    options?: CallOptions,
  ): Promise<bigint[]> {
    const counters = uids.map((uid) => client.uid(uid));
    return client.writeMany(counters, (seqs, signal) => (saved.push(seqs), save(seqs, signal)), {
      repeatable: true,
      ...options,
    });
  }

  beforeEach(async () => {
    cluster = new ScriptedCluster();
    ({ client } = cluster);
    saved = [];
    override = () => undefined;
    const table = tableOf(1, ['a:1', 'b:1']);
    cluster.table = { ...table, keySlots: makeKeySlots(1, new Uint8Array(16)), runs: [...table.runs, table.runs[0]!] };
    let lastSeq = 0n;
    cluster.answer = (op) => {
      const { kind, frame, at } = op;
      return (
        override(textOf(op)) ??
        (kind === OP_KIND.settle ? { seq: frame.settleSeqs[at] ?? 0n, kind: RESULT_KIND.inTime } : reserved(++lastSeq))
      );
    };
    // With a table, calls are sent in the order in which they are made.
    cluster.script = [{ seq: 0n }];
    await cluster.after(client.current(0));
    cluster.ops.length = 0;
  });

  afterEach(() => expectIdle(client, cluster.clock));

  describe('by default', () => {
    it('runs a late save once, and reports its records with a LateCommit', async () => {
      const [writes, seen] = [new ScriptedWrites(), [] as bigint[]];
      writes.verdicts.set(1n, 'late').set(3n, 'late');
      const errors = [
        await writes.after(writes.write((seq) => seen.push(seq))),
        await writes.after(writes.writeGroup(2)),
      ];
      const facts = errors
        .filter((error) => LateCommit.is(error))
        .map(({ late, result }) => [late[0]?.counter.uid, late[0]?.seq, result]);
      expect(facts).to.deep.equal([
        [1n, 1n, 1n],
        [2n, 3n, [2n, 3n]],
      ]);
      expect([seen, writes.lastSeq]).to.deep.equal([[1n], 3n]);
    });

    it('rejects a key that contains a UUID with capitals, and no other key with capitals', async () => {
      const uuid = '6f1c2a9e-4b7d-4e0a-9c3f-d2b8a5e71f04';
      const counter = client.key(`chat/${uuid}/${uuid.replace('f04', 'F04')}`);
      const save = () => expect.fail('the record was saved');
      for (const call of [
        counter.write(save),
        counter.reserve(),
        client.writeMany([counter], save),
        client.reserveMany([counter]),
      ])
        expect(String(await cluster.after(call))).to.include('a UUID in a key must be in lower case');
      expect(sent()).to.deep.equal([]);
      const allowing = new ScriptedWrites({ allowCapitalUuids: true }).client;
      expect(() => allowing.feed({ read: () => [] }).follow(counter.key!)).to.not.throw();
      expect(() => client.feed({ read: () => [] }).follow(`INBOX/${uuid}`)).to.not.throw();
    });

    it('draws new randomness for its ids after a pause, as in a process that resumes from a snapshot', async () => {
      const writes = new ScriptedWrites();
      const prefixes = new Set<string>();
      for (const pauseMs of [0, 5, 5]) {
        await writes.clock.elapse(pauseMs);
        const { id } = (await writes.after(writes.client.uid(1).reserve())) as { id: string };
        prefixes.add(id.slice(0, 16));
      }
      expect(prefixes.size).to.equal(3);
    });
  });

  describe('a save callback with lazy or pending results', () => {
    function* generator() {
      yield 1;
    }
    async function* asyncGenerator() {
      yield 1;
    }

    // Checks rule 46.
    it('rejects a generator function before it reserves', async () => {
      for (const save of [generator, asyncGenerator, generator.bind(undefined)])
        expect(await cluster.after(client.uid(1).write(save))).to.include({ code: 'INVALID_ARGUMENT' });
      expect(sent()).to.deep.equal([]);
    });

    for (const [what, save] of Object.entries({
      'a generator': () => generator(),
      'an async generator': async () => asyncGenerator(),
      'an array of generators': () => [generator()],
      'promises of generators': () => [Promise.resolve(generator())],
    })) {
      it(`rejects, and neither settles nor cancels, if it returns ${what}`, async () => {
        expect(await cluster.after(writeMany([1], save))).to.include({ code: 'INVALID_ARGUMENT', definite: false });
        expect(sent()).to.deep.equal(['reserve 1']);
      });
    }

    for (const [what, result] of Object.entries({
      'a function': () => undefined,
      'an iterator': { next: () => undefined, return: () => undefined },
      'an observable': { subscribe: () => undefined, pipe: () => undefined },
    })) {
      it(`rejects, and does not settle, if it returns ${what}`, async () => {
        const writes = new ScriptedWrites();
        for (const form of [result, [result], [Promise.resolve(result)]])
          expect(String(await writes.after(writes.write(() => form)))).to.include(`it returned ${what}`);
        expect(writes.ended).to.deep.equal([]);
      });
    }

    it('accepts ordinary return values such as null, rows and a Map', async () => {
      for (const result of [null, 1, [{ id: 1 }, null], new Map(), { next: 'page', return: 5 }])
        expect(await cluster.after(writeMany([1], () => result))).to.be.an('array');
    });

    for (const [what, keyCount, wrap] of [
      ['a large Map', 2_000, (table) => table],
      ['a Map of many long lists', 200, (table) => table],
      ['a large Map in an array', 2_000, (table) => [table]],
      ['a large Map in a new one', 2_000, (table) => new Map([['messages', table]])],
      ['a promise of a large Map in an array', 2_000, (table) => [Promise.resolve(table)]],
    ] satisfies [string, number, (table: object) => unknown][])
      it(`searches ${what} only once if it holds no promise`, async () => {
        let searchCount = 0;
        const table = new Map(Array.from({ length: keyCount }, (_, inbox) => [inbox, Array.from({ length: 10 })]));
        table.values = () => ((searchCount += 1), Map.prototype.values.call(table));
        for (let count = 0; count < 3; count++)
          expect(await cluster.after(writeMany([1], () => wrap(table)))).to.be.an('array');
        expect(searchCount).to.equal(1);
      });

    // Checks rule 46.
    it('settles only after every promise of a returned array', async () => {
      const call = writeMany([1, 2], (seqs) => seqs.map((seq) => sleep(cluster.clock, 100 * Number(seq))));
      expect([await cluster.after(call, 199), sentOf('settle')]).to.deep.equal(['pending', []]);
      expect(await cluster.after(call, 1)).to.deep.equal([1n, 2n]);
    });

    it('cancels nothing if only one promise of an array was rolled back', async () => {
      const call = writeMany([1, 2], () => [Promise.resolve(), Promise.reject(new RolledBack('spam'))]);
      expect([await cluster.after(call), sent()]).to.deep.equal(['spam', ['reserve 1', 'reserve 2']]);
    });
  });

  describe('writeMany', () => {
    it('reserves, saves once and settles, in two frames to each owner', async () => {
      expect(await cluster.after(writeMany([1, 2, FAR]))).to.deep.equal([1n, 2n, 3n]);
      expect(saved).to.deep.equal([[1n, 2n, 3n]]);
      expect(sent()).to.deep.equal([
        'reserve 1',
        'reserve 2',
        'reserve 101',
        'settle 1 #1',
        'settle 2 #2',
        'settle 101 #3',
      ]);
      expect(new Set(cluster.ops.map(({ frame }) => frame)).size).to.equal(4);
    });

    // Checks rule 46.
    it('gives one number to a counter that is listed twice, and two to keys that share a slot', async () => {
      const counters = [client.uid(1), client.key('1'), client.key('b'), client.uid('1'), client.key('b')];
      expect(await cluster.after(client.writeMany(counters, () => undefined))).to.deep.equal([1n, 2n, 3n, 1n, 3n]);
      expect(sentOf('reserve')).to.have.length(3);
    });

    // Checks rule 46.
    it('saves again with new numbers for the late counters only', async () => {
      override = (op) => (op === 'settle 2 #2' ? late(2n) : undefined);
      expect(await cluster.after(writeMany([1, 2, FAR]))).to.deep.equal([1n, 4n, 3n]);
      expect(saved.map(String)).to.deep.equal(['1,2,3', '1,4,3']);
      expect(sent().slice(6)).to.deep.equal(['reserve 2', 'settle 2 #4']);
      expect(cluster.ops[6]!.id).not.to.equal(cluster.ops[1]!.id);
    });

    it('warns of a late record at most once a minute, with its counter', async () => {
      const warnings: string[] = [];
      const own = new ScriptedCluster({ onWarning: (message) => warnings.push(message) });
      const counts = [];
      for (const pauseMs of [0, 58_000, 3_000]) {
        await own.clock.elapse(pauseMs);
        const seq = BigInt(10 * counts.length + 1);
        own.script = [reserved(seq), late(seq), reserved(seq + 1n), { seq: seq + 1n, kind: RESULT_KIND.inTime }];
        await own.after(own.client.uid(7).write(() => undefined, { repeatable: true }));
        counts.push(warnings.length);
      }
      expect(counts).to.deep.equal([1, 1, 2]);
      expect(warnings[0]).to.match(
        /^a record of uid 7 was late, so it is saved again .* --write-timeout'.*#a-writer-is-slow$/,
      );
      await own.client.close();
    });

    it("judges lateness by each reservation's duration if the verdicts are unknown", async () => {
      const unknown = { seq: 0n, kind: RESULT_KIND.unknown };
      cluster.script = [reserved(1n, 3_000), reserved(2n, 1_000), unknown, unknown, reserved(3n)];
      const save = () => sleep(cluster.clock, saved.length === 1 ? 1_500 : 0);
      expect(await cluster.after(writeMany([1, 2], save), 2_000)).to.deep.equal([1n, 3n]);
    });

    // Checks rule 46.
    it('cancels all numbers and reserves again before saving if one has already expired', async () => {
      cluster.script = [reserved(5n), reserved(6n, 0), late(5n), late(6n), reserved(7n), reserved(8n)];
      await cluster.after(writeMany([1, 2]));
      expect(saved).to.deep.equal([[7n, 8n]]);
      expect(sentOf('cancel')).to.deep.equal(['cancel 1 #5', 'cancel 2 #6']);
    });

    it('cancels all numbers as soon as one reserve fails, unanswered ones too', async () => {
      override = (op) => ({ 'reserve 2': refusal, 'reserve 101': 'lost' as const })[op];
      expect(await cluster.after(writeMany([1, 2, FAR]))).to.include({ code: 'OUT_OF_RANGE' });
      await cluster.clock.elapse(HOLD_MAX_MS);
      expect([saved, sentOf('cancel')]).to.deep.equal([[], ['cancel 1 #1', 'cancel 101']]);
    });

    // Checks rule 46.
    it('cancels its reservations at half their duration if an owner is slow, then starts over', async () => {
      let isDown = true;
      let lastSeq = 0n;
      override = (op) =>
        isDown && op.includes('101') ? 'lost' : op.startsWith('reserve') ? reserved(++lastSeq, 8_000) : undefined;
      const call = writeMany([1, FAR], undefined, { timeoutMs: 20_000 });
      await cluster.after(call, 3_999);
      expect(sentOf('cancel')).to.deep.equal([]);
      isDown = false;
      await cluster.after(call, 1);
      expect(sentOf('cancel')).to.deep.equal(['cancel 1 #1', 'cancel 101']);
      expect(await cluster.after(call, 3_500)).to.deep.equal([3n, 4n]);
      expect([saved, sentOf('cancel').at(-1)]).to.deep.equal([[[3n, 4n]], 'cancel 101 #2']);
    });

    it('keeps a frame of settles, with room for floors, within 64 KiB', async () => {
      const uids = Array.from({ length: 1_300 }, (_, at) => at % 100);
      const id = 'x'.repeat(29);
      const calls = uids.map((uid) => client.uid(uid).settle(id, { seq: 1n, cancel: true }));
      await cluster.after(Promise.all(calls));
      const sizes = [...new Set(cluster.ops.map(({ frame }) => frame))].map(
        (frame) => OpsFrame.encode(frame).finish().length,
      );
      expect(Math.max(...sizes)).to.be.within(40_000, 65_536 - 12 * 1_024);
    });

    it('rejects with RESOURCE_EXHAUSTED while 20,000 counters are already being written', async () => {
      const calls = { one: () => new Promise(() => undefined) } as unknown as Calls;
      const { clock } = cluster;
      const writer = new Writer({
        handleOf: (target) => target,
        lateCommitOf: () => new Error('late'),
        waitingCount: () => 0,
        calls,
        closingCalls: calls,
        clock,
        random: new SeededRandom(1),
        closing: new Canceller(),
      });
      const keys = Array.from({ length: 1_000 }, (_, at) => String(at));
      const writes = Array.from({ length: 21 }, () =>
        writer.writeMany(keys, () => undefined, {}).catch((error: SeqError) => error.code),
      );
      expect([await cluster.after(writes[19]!), await cluster.after(writes[20]!)]).to.deep.equal([
        'pending',
        'RESOURCE_EXHAUSTED',
      ]);
    });

    it('exposes its reserve step as reserveMany(), which returns the smallest lastsMs', async () => {
      cluster.script = [reserved(5n, 3_000), reserved(6n, 1_000)];
      const reservations = await cluster.after(client.reserveMany([client.uid(1), client.uid(FAR), client.uid(1)]));
      expect(reservations).to.deep.equal({ id: cluster.ops[0]!.id, seqs: [5n, 6n, 5n], lastsMs: 1_000 });
    });

    it('rejects with TIMEOUT without saving if every reservation arrives expired', async () => {
      override = (op) => (op.startsWith('reserve') ? reserved(BigInt(cluster.ops.length), 0) : undefined);
      expect([await cluster.after(writeMany([1]).catch((error: SeqError) => error.code)), saved]).to.deep.equal([
        'TIMEOUT',
        [],
      ]);
    });

    it('refuses invalid arguments without sending anything', async () => {
      const [one, save] = [[client.uid(1)], () => undefined];
      const calls = [
        ...[[], Array.from({ length: 1_001 }, () => client.uid(1)), [1], [undefined], client.uid(1), undefined].map(
          (counters) => client.writeMany(counters as never, save),
        ),
        client.writeMany(one, undefined as never),
        ...[{ floor: 1n }, { timeoutMs: 0 }, null].map((options) => client.writeMany(one, save, options as never)),
        client.uid(1).settle('a', { cancel: 'yes' as never }),
      ].map((call) => call.catch((error: unknown) => error));
      for (const error of await Promise.all(calls)) expect(error).to.include({ code: 'INVALID_ARGUMENT' });
      expect(sent()).to.deep.equal([]);
    });
  });

  describe('a rollback', () => {
    const cause = new Error('violates a check constraint');
    const rollBack = () => Promise.reject(new RolledBack(cause));

    // Checks rule 46.
    it('frees the numbers after a rollback, and rejects with the cause', async () => {
      expect(await cluster.after(writeMany([1, FAR], rollBack))).to.equal(cause);
      expect(await cluster.after(client.uid(2).write(rollBack))).to.equal(cause);
      expect(sentOf('cancel')).to.deep.equal(['cancel 1 #1', 'cancel 101 #2', 'cancel 2 #3']);
    });

    it('rejects with the cause although the cancel fails', async () => {
      override = (op) => (op.startsWith('cancel') ? 'lost' : undefined);
      expect(await cluster.after(writeMany([1], rollBack), 5_000)).to.equal(cause);
    });

    it('is recognised from another copy of the package', async () => {
      const path = '../../../../src/client/errors.ts?copy';
      const copy = (await import(path)) as { RolledBack: typeof RolledBack };
      expect(copy.RolledBack).not.to.equal(RolledBack);
      expect(await cluster.after(writeMany([1], () => Promise.reject(new copy.RolledBack(cause))))).to.equal(cause);
    });

    // Checks rule 46.
    it("is not confused with an application's own error of the same name", async () => {
      const error = Object.assign(new Error('maybe'), { name: 'RolledBack' });
      expect(await cluster.after(writeMany([1], () => Promise.reject(error)))).to.equal(error);
      expect(sent()).to.deep.equal(['reserve 1']);
    });

    // Checks rule 46.
    it('reports in its error that a late record is committed if the rewrite is rolled back', async () => {
      override = (op) => (op === 'settle 2 #2' ? late(2n) : undefined);
      const error = await cluster.after(writeMany([1, 2], () => saved.length > 1 && rollBack()));
      expect(error).to.include({ code: 'TIMEOUT', definite: false, cause });
      expect(error).to.have.property('message').that.includes('uid 2 IS committed');
      expect(sentOf('cancel')).to.deep.equal(['cancel 2 #3']);
    });

    it('rejects with definite: false if the reserve for rewriting a late record fails', async () => {
      cluster.script = [reserved(1n), late(1n), refusal];
      expect(await cluster.after(writeMany([1]))).to.include({ code: 'OUT_OF_RANGE', definite: false });
    });
  });

  describe("the caller's signal", () => {
    let controller: AbortController;
    beforeEach(() => void (controller = new AbortController()));

    // Checks rule 46.
    it('cancels an unanswered reserve', async () => {
      cluster.script = ['lost'];
      const call = writeMany([1], undefined, { signal: controller.signal });
      await cluster.after(call, HOLD_MAX_MS);
      controller.abort();
      expect(await cluster.after(call)).to.include({ code: 'ABORTED' });
      expect([saved, sent()]).to.deep.equal([[], ['reserve 1', 'cancel 1']]);
    });

    // Checks rule 46.
    it('is passed on to a running save callback, whose number is still settled after it commits', async () => {
      const save: StoreRecords = async (_seqs, signal) => {
        controller.abort('gone');
        expect(signal.reason).to.equal('gone');
        await sleep(cluster.clock, 100);
      };
      expect(await cluster.after(writeMany([1], save, { signal: controller.signal }), 100)).to.deep.equal([1n]);
      expect(sent()).to.deep.equal(['reserve 1', 'settle 1 #1']);
    });

    // Checks rule 46.
    it('cancels the reserve() of a new id, but never cancels an id that the caller supplied', async () => {
      override = (op) => (op.startsWith('reserve') ? 'lost' : undefined);
      const { signal } = controller;
      const calls = Promise.allSettled([
        client.uid(1).reserve({ signal }),
        client.uid(2).reserve({ id: 'job', signal }),
      ]);
      await cluster.after(calls, HOLD_MAX_MS);
      controller.abort();
      await cluster.after(calls);
      expect(sentOf('cancel')).to.deep.equal(['cancel 1']);
    });
  });

  describe('close', () => {
    // Checks rule 46.
    it('rejects other calls immediately, and settles a write that ends within CLOSE_GRACE_MS', async () => {
      const write = writeMany([1, FAR], () => sleep(cluster.clock, 1_000));
      await cluster.after(write);
      cluster.script = ['lost'];
      const other = client.next(2);
      await cluster.after(other);
      const closed = client.close();
      expect(await cluster.after(other)).to.include({ code: 'CLOSED' });
      expect(await cluster.after(writeMany([2]))).to.include({ code: 'CLOSED' });
      expect(await cluster.after(Promise.race([closed, client.close()]), 999)).to.equal('pending');
      expect([await cluster.after(closed, 1), await write]).to.deep.equal([undefined, [1n, 2n]]);
      expect(sent().slice(3)).to.deep.equal(['settle 1 #1', 'settle 101 #2']);
    });

    it('frees the number of a save that rolls back on its signal', async () => {
      const write = writeMany([1], (_seqs, signal) =>
        sleep(cluster.clock, 1_000, signal).then(() => Promise.reject(new RolledBack(signal.reason))),
      );
      await cluster.after(write);
      expect(await cluster.after(client.close())).to.equal(undefined);
      expect(await cluster.after(write)).to.include({ code: 'CLOSED' });
      expect(sentOf('cancel')).to.deep.equal(['cancel 1 #1']);
    });

    it('cancels a reserve that it interrupts', async () => {
      cluster.script = ['lost'];
      const write = writeMany([1]);
      await cluster.after(write);
      await cluster.after(client.close());
      expect(await cluster.after(write)).to.include({ code: 'CLOSED' });
      expect(sent()).to.deep.equal(['reserve 1', 'cancel 1']);
    });

    it('repeats a settle that it interrupts', async () => {
      cluster.script = [reserved(1n), 'lost'];
      await cluster.after(writeMany([1]));
      await cluster.after(client.close());
      expect(sent()).to.deep.equal(['reserve 1', 'settle 1 #1', 'settle 1 #1']);
    });

    it('resolves after CLOSE_GRACE_MS, and does not settle a write that ends later', async () => {
      cluster.script = [reserved(1n, 10_000)];
      const write = writeMany([1], () => sleep(cluster.clock, CLOSE_GRACE_MS + 1_000));
      await cluster.after(write);
      const closed = client.close();
      expect([await cluster.after(closed, CLOSE_GRACE_MS - 1), await cluster.after(closed, 1)]).to.deep.equal([
        'pending',
        undefined,
      ]);
      expect([await cluster.after(write, 1_000), sent()]).to.deep.equal([[1n], ['reserve 1']]);
    });
  });
});

/** Such as `settle 2 #7` for the number 7 of uid 2. */
function textOf({ kind, frame, at }: SeenOp): string {
  const verb =
    kind === OP_KIND.settle
      ? frame.cancels[at]
        ? 'cancel'
        : 'settle'
      : kind === OP_KIND.reserve
        ? 'reserve'
        : 'plain';
  return `${verb} ${frame.uids[at] ?? 'key'}${frame.settleSeqs[at] ? ` #${frame.settleSeqs[at]}` : ''}`;
}
