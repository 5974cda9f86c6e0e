import { AsyncLocalStorage } from 'node:async_hooks';
import { join } from 'node:path';
import { expect } from 'chai';
import type { FeedId, FeedOptions } from '../../../../src/client/client.ts';
import { BATCH_EVERY_MS, BATCH_MAX } from '../../../../src/client/feed/callback-queue.ts';
import { PAUSE_MAX_MS, UNWANTED_MAX_MS, WAIT_MAX_MS } from '../../../../src/client/feed/marks.ts';
import { POSITION_RULES, runRandomTraffic } from '../../../harness/feed/random-traffic.ts';
import { FEED_SCENARIOS } from '../../../harness/feed/scenarios.ts';
import {
  Copy,
  failDatabase,
  Gate,
  namesOf,
  outcomeOf,
  QUIET_MS,
  type Scene,
  times,
} from '../../../harness/feed/scene.ts';
import { run as runProgram } from '../../../harness/processes/run.ts';
import { projectRoot } from '../../../harness/project-root.ts';
import { VirtualOwner } from './virtual-owner.ts';
import { seedCountOf } from '../../../harness/seeds.ts';

const SEED_COUNT = Number(process.env['SEQSVR_FEED_SEEDS'] ?? seedCountOf(64));
/** The seeds take 18 s of CPU time, and share the processor with other jobs. */
const SEEDS_LIMIT_MS = 180_000;
/** Every twelfth seed from 4 on has the mark, early rows, and devices that start at the present. */
const CONTROL_SEEDS_END = 400;

describe('client/feed', () => {
  let owner: VirtualOwner;

  beforeEach(() => void (owner = new VirtualOwner()));

  const scenario = (title: string, run: (scene: Scene) => Promise<void>, options = { isBatched: false }) =>
    it(title, () => owner.run(run(owner.newScene(options))));
  const feedOf = (options: FeedOptions<unknown, FeedId>) => owner.client.feed({ counter: owner.counterOf, ...options });
  const read = () => [];

  for (const [title, run] of Object.entries(FEED_SCENARIOS)) scenario(title, run);

  it(`keeps all copies equal to the table with ${SEED_COUNT} seeds, half of them with readMany`, async function () {
    this.timeout(SEEDS_LIMIT_MS);
    for (let seed = 0; seed < SEED_COUNT; seed++) {
      owner = new VirtualOwner();
      await owner.run(runRandomTraffic(owner.newScene({ isBatched: seed % 8 >= 4 }), seed));
    }
  });

  it(`keeps all copies equal to the table with syncMany and ${SEED_COUNT / 2} seeds, also with readMany`, async () => {
    for (let seed = 0; seed < SEED_COUNT / 2; seed++) {
      owner = new VirtualOwner();
      await owner.run(runRandomTraffic(owner.newScene({ isBatched: seed % 8 >= 4 }), seed, { usesSyncMany: true }));
    }
  });

  scenario('takes the cursors of syncMany as an object, a Map or pairs, and names any other shape', async (scene) => {
    await Promise.all([scene.write('__proto__'), scene.write('b')]);
    const feed = feedOf({ read });
    const pairs = [['__proto__', null] as const, ['b', 0n] as const];
    for (const cursors of [pairs, new Map<string, bigint | null>(pairs), Object.fromEntries(pairs)])
      expect((await feed.syncMany(cursors)).pages.map(({ id }) => id)).to.have.members(['__proto__', 'b']);
    for (const [cursors, message] of [
      [undefined, 'must be an object, a Map or a list of pairs, got undefined'],
      ['ab', "must be an object, a Map or a list of pairs, got 'ab'"],
      [Promise.resolve({}), 'must be an object, a Map or a list of pairs'],
      [['ab'], "must hold [id, cursor], got 'ab'"],
    ] as const)
      expect(await outcomeOf(feed.syncMany(cursors as never))).to.include(message);
    expect(await outcomeOf(feed.syncMany({}, { waitMs: 1 } as never))).to.include("unknown key 'waitMs'");
  });

  scenario("gives the caller of syncMany a callback's own error, and keeps it out of JSON", async ({ a, write }) => {
    await write(a);
    const error = Object.assign(new Error('database'), { query: 'SELECT secret' });
    const { errors } = await feedOf({ read: () => Promise.reject(error) }).syncMany([[a, 0]]);
    expect([errors[0]?.error, JSON.stringify(errors)]).to.deep.equal([error, `[{"id":"${a}","code":"UNAVAILABLE"}]`]);
  });

  scenario('serves the other ids of syncMany while an owner is silent, and fails if all are', async (scene) => {
    const { a, b, write } = scene;
    await Promise.all([write(a), write(b)]);
    const [feed, { answer }, silent] = [feedOf({ read }), owner, Number(owner.counterOf(b).uid)];
    owner.answer = (op) => (Number(op.frame.uids[op.at]) === silent ? 'lost' : answer(op));
    const { pages, errors } = await feed.syncMany({ [a]: 0, [b]: 0 });
    expect([pages.map(({ id }) => id), errors]).to.deep.equal([[a], [{ id: b, code: 'TIMEOUT' }]]);
    owner.answer = () => 'lost';
    const error = await feed.syncMany({ [a]: 0, [b]: 0 }).catch((thrown: unknown) => thrown);
    expect(error).to.include({ code: 'TIMEOUT' });
  });

  scenario('ends a syncMany with its signal and with the client', async ({ a, b, write, pause }) => {
    await Promise.all([write(a), write(b)]);
    const [feed, stop] = [feedOf({ read: () => pause(1_000).then(read) }), new AbortController()];
    const calls = [stop.signal, undefined].map((signal) => outcomeOf(feed.syncMany({ [a]: 0, [b]: 0 }, { signal })));
    await pause(100);
    stop.abort();
    expect(await calls[0]).to.include('aborted by its signal');
    await owner.client.close();
    expect(await calls[1]).to.equal('the client was closed');
    await pause(1_000);
  });

  it('names the value and the rule of an invalid option', () => {
    for (const [options, message] of [
      [{}, 'either read or readMany, got neither'],
      [{ read, readMany: read }, 'got both'],
      [{ read, pageSize: 0 }, 'pageSize must be a whole number in [1, 10000], got 0'],
      [{ read, shared: 'yes' }, "shared must be true or false, got 'yes'"],
      [{ read, raiseMark: read }, "unknown key 'raiseMark'"],
      [{ read, raiseMarks: 'CALL' }, "raiseMarks must be a function, got 'CALL'"],
    ] as const)
      expect(() => owner.client.feed(options as never)).to.throw(message);
    expect(() => owner.client.feed({ read }).follow(42 as never)).to.throw('the option counter, got 42');
    expect(() => feedOf({ read }).follow({} as never)).to.throw('an id must be a string');
  });

  scenario('gives a shared read its own copy of an id in bytes', async ({ table, until, pause }) => {
    const [gate, ids] = [new Gate(), [] as FeedId[]];
    const feed = feedOf({
      shared: true,
      concurrency: 1,
      counter: () => owner.counterOf('inbox'),
      read: (id) => (ids.push(id), table.read({ id: 'inbox', after: 0n, limit: 1, caller: '' })),
    });
    table.onRead = (rows) => gate.opened.then(() => rows);
    const blocker = feed.sync('blocker');
    await until(() => ids.length === 1);
    const [buffer, left] = [Buffer.from('ada'), new AbortController()];
    const calls = [outcomeOf(feed.sync(buffer, 0, { signal: left.signal })), feed.sync(Buffer.from('ada'))];
    await pause(QUIET_MS);
    left.abort();
    buffer.write('bob');
    gate.open();
    await Promise.all([blocker, ...calls]);
    expect(ids.map(String)).to.deep.equal(['blocker', 'ada']);
  });

  scenario('keeps no context of an earlier shared read', async ({ a }) => {
    const [sessions, seen] = [new AsyncLocalStorage<string>(), [] as unknown[]];
    const feed = feedOf({ shared: true, read: () => (seen.push(sessions.getStore()), sessions.enterWith('old'), []) });
    for (let count = 0; count < 2; count++) await feed.sync(a);
    sessions.disable();
    expect(seen).to.deep.equal([undefined, undefined]);
  });

  it('keeps no context of the request that first imported the library', async () => {
    const program = `
      const { AsyncLocalStorage } = require('node:async_hooks');
      const tenants = new AsyncLocalStorage();
      tenants.run('acme', () => {
        const { CallbackQueue } = require(process.argv[1] + '/client/feed/callback-queue.ts');
        const { systemClock: clock } = require(process.argv[1] + '/base/clock.ts');
        const call = async () => [tenants.getStore() ?? 'nobody'];
        const queue = new CallbackQueue({ name: 'read', clock, concurrency: 1, batchMax: 1, timeoutMs: 60000, call });
        queue.run({ key: 'a' }, new AbortController().signal).then(console.log);
      });`;
    expect((await runProgram([process.execPath, '-e', program, join(projectRoot, 'src')])).trim()).to.equal('nobody');
  });

  scenario('accepts integers as cursors without early rows, and no cursor from a new device', async ({ a, write }) => {
    await write(a);
    const afters: bigint[] = [];
    const feed = feedOf({ early: false, read: (_id, after) => (afters.push(after), []) });
    for (const cursor of [undefined, null, 1, 1n]) expect((await feed.sync(a, cursor)).cursor).to.equal('1');
    expect(afters).to.deep.equal([0n, 0n, 1n]);
  });

  scenario('rejects a row whose number is missing or may have been rounded', async ({ a }) => {
    for (const row of [{}, null, { seq: 2 ** 53 }])
      expect(await outcomeOf(feedOf({ read: () => [row] }).sync(a))).to.include("a row's seq must be");
  });

  scenario("accepts the drivers' exact 64-bit classes as a row's number, and names any other", async ({ a, write }) => {
    await write(a);
    const text = { toString: () => '1' };
    const instanceOf = (name: string) => ({ ...text, constructor: { name } });
    for (const seq of [{ ...text, __isLong__: true }, instanceOf('NumberValue')])
      expect((await feedOf({ read: () => [{ seq }] }).sync(a)).rows).to.have.length(1);
    const rounded = feedOf({ read: () => [{ seq: instanceOf('Double') }] });
    expect(await outcomeOf(rounded.sync(a))).to.match(/of the class Double: convert it with the feed's option seq/);
  });

  scenario('awaits the promises in the answer of readMany', async ({ a, write, pause }) => {
    const seq = await write(a);
    const feed = feedOf({ readMany: (asked) => asked.map(() => pause(50).then(() => [{ seq }])) });
    expect((await feed.sync(a)).rows).to.deep.equal([{ seq }]);
  });

  scenario('passes integers and bytes to the procedure', async ({ a, write }) => {
    await write(a);
    const batches: string[] = [];
    const feed = feedOf({
      read,
      counter: () => owner.counterOf(a),
      raiseMarks: (batch) => (batches.push(batch), '1,0'),
    });
    for (const id of [-7, 2n ** 64n - 1n, Buffer.from([0, 255])]) await feed.sync(id);
    expect(batches).to.deep.equal(
      ['"-7"', '"18446744073709551615"', '{"hex":"00ff"}'].map((id) => `[[${id},"1"],[${id},"0"]]`),
    );
  });

  scenario('batches reads under load, and delays no lone one', async ({ a, nowMs }) => {
    const calls: number[][] = [];
    const startMs = nowMs();
    const feed = feedOf({ readMany: (asked) => (calls.push([asked.length, nowMs() - startMs]), asked.map(read)) });
    for (const id of [a, a]) await feed.sync(id);
    await Promise.all(times(BATCH_MAX + 5, (at) => feed.sync(String(at))));
    expect(calls.join(' ')).to.equal(`1,0 1,0 ${BATCH_MAX},0 5,${BATCH_EVERY_MS}`);
  });

  scenario(
    "runs readMany in no caller's context, and fails only its bad ids",
    async ({ table, open }) => {
      const isBad = (id: string) => ['0', '7', '19'].includes(id);
      table.onRead = (rows, { id }) => (isBad(id) ? failDatabase() : rows);
      const [feed, ids] = [await open(), times(40, (at) => String(at % 20))];
      const outcomes = await Promise.all(ids.map((id) => outcomeOf(feed.sync(id, '0', { caller: 'ada' }))));
      expect(outcomes).to.deep.equal(ids.map((id) => (isBad(id) ? 'database' : 'ok')));
      expect(new Set(table.reads.map(({ caller }) => caller))).to.deep.equal(new Set(['nobody']));
    },
    { isBatched: true },
  );

  scenario('rejects a readMany that returns rows instead of arrays', async ({ a }) => {
    expect(await outcomeOf(feedOf({ readMany: read }).sync(a))).to.include('for each of its 1 requests, got 0');
    expect(await outcomeOf(feedOf({ readMany: () => [{ seq: 1 } as never] }).sync(a))).to.include('an array of rows');
  });

  scenario('shares the requests of readMany only with the option', async ({ a, write }) => {
    const seq = await write(a);
    for (const shared of [false, true]) {
      const counts: number[] = [];
      const readMany = (asked: unknown[]) => (counts.push(asked.length), asked.map(() => [{ seq }]));
      const feed = feedOf({ readMany, shared });
      const pages = await Promise.all(times(3, () => feed.sync(a)));
      expect(counts).to.deep.equal([shared ? 1 : 3]);
      expect(new Set(pages.map(({ rows }) => rows[0])).size).to.equal(shared ? 1 : 3);
    }
  });

  scenario('does not split a batch that fails after its timeout', async ({ pause }) => {
    let callCount = 0;
    const feed = feedOf({ timeoutMs: 100, readMany: () => (callCount++, pause(200).then(failDatabase)) });
    await Promise.all(times(10, (at) => outcomeOf(feed.sync(String(at)))));
    await pause(2_000);
    expect(callCount).to.equal(1);
  });

  scenario('keeps one watch at the owner for all devices of a counter', async ({ a, open, write, until }) => {
    const [feed, first] = [await open(), await write(a, 'first')];
    const follows = ['0', first, '0'].map((cursor) => feed.follow(a, cursor));
    const copies = follows.map((follow) => Copy.following(follow));
    await until(() => copies[0]!.cursor === first);
    expect(await outcomeOf(feed.follow(a, '99').next())).to.equal('OUT_OF_RANGE cursor');
    expect(namesOf(await feed.sync(a, '0', { waitMs: 1_000 }))).to.deep.equal(['first']);
    expect(owner.watch.watched.size).to.equal(1);
    follows[0]!.hangUp();
    const second = await write(a, 'second');
    await until(() => copies.slice(1).every(({ cursor }) => cursor === second));
    expect(copies.map(({ arrivals }) => arrivals.join())).to.deep.equal(['first', 'second', 'first,second']);
    for (const follow of follows) follow.hangUp();
    await until(() => owner.watch.watched.size === 0);
  });

  scenario('leaves out a row above its counter if the owner does not answer about it', async ({ a }) => {
    const feed = feedOf({ read: () => ((owner.answer = () => 'lost'), [{ seq: 7 }]) });
    expect(await feed.sync(a).catch((error: unknown) => error)).to.include({ code: 'TIMEOUT' });
  });

  scenario('rejects an answer that lacks the recent numbers', async ({ a, write }) => {
    owner.onRecent = () => undefined;
    await write(a, 'row');
    const feed = feedOf({ read });
    for (const call of [feed.sync(a), feed.follow(a).next()])
      expect(await outcomeOf(call)).to.include('without recent numbers');
  });

  scenario('lets a poll pass a gap after one wait, although the owner keeps naming all numbers', async (scene) => {
    const { a, write, pause } = scene;
    owner.onRecent = (_recent, last) => [{ first: 1n, last, leftMs: 12_000 }];
    const feed = feedOf({ read });
    const cursors = [];
    for (let count = 0; count < 4; count++, await pause(5_000))
      cursors.push(await write(a).then(async () => (await feed.sync(a)).cursor));
    expect(cursors).to.deep.equal(['0', '0', '0', '1']);
  });

  scenario('loses rows in random traffic if it trusts settles', async (scene) => {
    expect(await outcomeOf(runRandomTraffic(scene, 1, { trustSettles: true }))).to.include('a copy differs');
  });

  for (const without of POSITION_RULES)
    it(`ends random traffic with a wrong copy without the rule about ${without}`, async function () {
      this.timeout(SEEDS_LIMIT_MS);
      for (let seed = 4; seed < CONTROL_SEEDS_END; seed += 12) {
        owner = new VirtualOwner();
        const outcome = await outcomeOf(owner.run(runRandomTraffic(owner.newScene(), seed, { without })));
        if (outcome !== 'ok') return void expect(outcome).to.include('a copy differs');
      }
      expect.fail('every copy was equal to the table');
    });

  scenario('blocks writers for under a third of the time with eight feeds and a stuck writer', async (scene) => {
    const { a, table, pause, nowMs } = scene;
    await scene.write(a, 'row').then(() => scene.begin(a));
    for (let count = 0; count < 8; count++, await pause(2_000)) Copy.following((await scene.open()).follow(a, '0'));
    await pause(85_000);
    const startMs = nowMs();
    await pause(4 * PAUSE_MAX_MS);
    const waits = table.waitingRaises.filter((raise) => raise.startMs >= startMs);
    expect(waits.length).to.be.at.least(8 * 3);
    expect(waits.length * WAIT_MAX_MS).to.be.below((4 * PAUSE_MAX_MS) / 3);
  });

  scenario('ends waiting calls with their signal, with return() and with the client', async ({ a, pause }) => {
    const [feed, stop] = [feedOf({ read }), new AbortController()];
    const syncs = [stop.signal, undefined].map((signal) => outcomeOf(feed.sync(a, 0, { waitMs: 600_000, signal })));
    const follows = [stop.signal, undefined, undefined].map((signal) => feed.follow(a, 0, { signal }));
    const ends = follows.map(async (follow) => (await follow.next()).done);
    await pause(100);
    stop.abort();
    await follows[1]!.return?.();
    expect([await syncs[0], await ends[0], await ends[1]].join()).to.match(/aborted by its signal,true,true/);
    await owner.client.close();
    expect([await syncs[1], await ends[2]]).to.deep.equal(['the client was closed', true]);
  });

  scenario('answers overlapping calls of next() in order', async ({ a, open, write }) => {
    for (const name of 'abc') await write(a, name);
    const follow = (await open({ pageSize: 1 })).follow(a, '0');
    expect((await Promise.all(times(3, () => follow.next()))).map((page) => page?.cursor)).to.deep.equal([
      '1',
      '2',
      '3',
    ]);
  });

  scenario('stops raising for a stuck writer once no device wants its counter', async (scene) => {
    const { a, table, pause } = scene;
    await scene.write(a, 'row').then(() => scene.begin(a));
    const follow = (await scene.open()).follow(a, '0');
    Copy.following(follow);
    await pause(3 * UNWANTED_MAX_MS);
    expect(table.waitingRaises.slice(-2).map(({ waitMs }) => waitMs)).to.deep.equal([WAIT_MAX_MS, WAIT_MAX_MS]);
    follow.hangUp();
    await pause(UNWANTED_MAX_MS + 200);
    const raiseCount = table.raises.length;
    await pause(UNWANTED_MAX_MS);
    expect(table.raises).to.have.length(raiseCount);
  });

  scenario('warns once a second without onError, and survives an onError that throws', async ({ a, write, pause }) => {
    await write(a);
    for (const onError of [undefined, () => Promise.reject(new Error('handler'))]) {
      const feed = feedOf({ read: failDatabase, onError });
      times(10, () => void feed.follow(a).next());
    }
    await pause(900);
    expect(owner.warnings).to.have.members([
      `the feed of "${a}" is retrying after: "database"`,
      'the onError of a feed threw: "handler"',
    ]);
  });
});
