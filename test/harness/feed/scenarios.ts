import { expect } from 'chai';
import { EARLY_ROWS_MAX, ROWS_PER_NUMBER_MAX } from '../../../src/client/feed/paging.ts';
import { KEY_BYTES_MAX } from '../../../src/model/keys.ts';
import { violation } from '../violation.ts';
import { COST_SCENARIOS } from './cost-scenarios.ts';
import { DELAY_SCENARIOS } from './delay-scenarios.ts';
import { FAULT_SCENARIOS } from './fault-scenarios.ts';
import { GAP_SCENARIOS } from './gap-scenarios.ts';
import type { RowText } from './memory-table.ts';
import { POSITION_SCENARIOS } from './position-scenarios.ts';
import { runRandomTraffic } from './random-traffic.ts';
import { Copy, failDatabase, namesOf, outcomeOf, pageAt, QUIET_MS, type Scenarios, times } from './scene.ts';
import { SYNC_MANY_SCENARIOS } from './sync-many-scenarios.ts';

const PAGES: Scenarios = {
  async 'returns a history in pages, and then nothing'({ a, open, write }) {
    const seqs: string[] = [];
    for (const name of 'abcdef') seqs.push(await write(a, name));
    const feed = await open({ hasMark: false });
    const first = await feed.sync(a, '0');
    const second = await feed.sync(a, first.cursor);
    expect([namesOf(first).join(''), first.cursor, first.more]).to.deep.equal(['abcd', seqs[3], true]);
    expect([namesOf(second).join(''), second.cursor, second.more]).to.deep.equal(['ef', seqs[5], false]);
    expect(await feed.sync(a, second.cursor)).to.deep.equal(pageAt(a, seqs[5]));
  },

  async 'never splits the rows of one number, even if they exceed a page'({ a, open, write }) {
    for (const [at, size] of [3, 2, 1, 30, 4].entries()) await write(a, ...times(size, (n) => `${at}-${n}`));
    const follow = (await open()).follow(a, '0');
    for (const size of [3, 3, 30, 4]) expect((await follow.next())?.rows).to.have.length(size);
  },

  async 'fails if more rows share a number than its limit'({ a, b, open, write }) {
    await write(a, ...times(ROWS_PER_NUMBER_MAX, String));
    await write(b, ...times(ROWS_PER_NUMBER_MAX + 1, String));
    const feed = await open();
    expect((await feed.sync(a, '0')).rows).to.have.length(ROWS_PER_NUMBER_MAX);
    expect(await outcomeOf(feed.sync(b, '0'))).to.equal('INVALID_ARGUMENT');
  },

  async 'rejects rows that are unordered, too many or not above the cursor'({ a, table, open, write }) {
    const cursor = await write(a, 'old');
    for (const name of 'abcdefgh') await write(a, name);
    const feed = await open();
    const mistakes = [
      (rows: RowText[]) => rows.toReversed(),
      () => table.rowsOf(a).slice(1),
      () => table.rowsOf(a).slice(0, 2),
    ];
    for (const mistake of mistakes) {
      table.onRead = mistake;
      expect(await outcomeOf(feed.sync(a, cursor))).to.equal('INVALID_ARGUMENT');
      expect(await outcomeOf(feed.follow(a, cursor).next())).to.equal('INVALID_ARGUMENT');
    }
  },

  async 'rejects an invalid cursor, and never resets a device'({ a, table, open, write }) {
    const ahead = BigInt(await write(a, 'row')) + 1_000_000n;
    const feed = await open();
    for (const cursor of ['abc', '-1', '1.5', String(2n ** 63n), String(ahead)]) {
      const code = cursor === String(ahead) ? 'OUT_OF_RANGE cursor' : 'INVALID_ARGUMENT cursor';
      expect(await outcomeOf(feed.sync(a, cursor)), cursor).to.equal(code);
      expect(await outcomeOf(feed.follow(a, cursor).next()), cursor).to.equal(code);
    }
    expect([...table.reads, ...table.raises]).to.deep.equal([]);
  },

  async 'names an invalid id as the argument of its error'({ a, table, open }) {
    const [feed, id] = [await open(), `${a}/${'x'.repeat(KEY_BYTES_MAX)}`];
    expect(await outcomeOf(feed.sync(id, '0'))).to.equal('INVALID_ARGUMENT id');
    expect(await outcomeOf(feed.follow(id, '0').next())).to.equal('INVALID_ARGUMENT id');
    expect(table.reads).to.deep.equal([]);
  },

  async 'keeps every digit of a cursor above 2^53'({ a, open, write }) {
    const id = `large/${a}`;
    const [first, second] = [await write(id, 'first'), await write(id, 'second')];
    const page = await (await open()).sync(id, first, { waitMs: 8_000 });
    expect([BigInt(first) > 2n ** 53n, namesOf(page), page.cursor]).to.deep.equal([true, ['second'], second]);
  },
};

const EARLY_ROWS: Scenarios = {
  async 'sends each early row once, and again when the cursor passes it'({ a, open, begin, write, until }) {
    const commit = await begin(a, 'slow');
    const copy = Copy.following((await open()).follow(a, '0'));
    let last = '';
    for (const name of 'abcdef') {
      last = await write(a, name);
      await until(() => copy.rows.has(name));
    }
    expect([copy.arrivals.join(''), copy.cursor]).to.deep.equal(['abcdef', '0']);
    await commit();
    await until(() => copy.cursor === last);
    expect(copy.arrivals.slice(6).join()).to.equal('slow,a,b,c,d,e,f');
  },

  async 'delivers an edit that keeps the number of an early row (long)'({ a, table, open, reserve, write, until }) {
    const edit = await reserve(a);
    const seq = await write(a, 'row');
    const copy = Copy.following((await open()).follow(a, '0'));
    await until(() => copy.rows.has('row'));
    (await table.begin(a, edit.seq, ['row'], 'edited'))!();
    await edit.settle();
    await until(() => copy.cursor === seq, 20_000);
    expect(copy.rows.get('row'), violation('an edit was lost')).to.equal(`${seq}:row:edited`);
  },

  async 'delivers rows once and in order without early delivery'({ a, open, begin, write, until, pause }) {
    const commit = await begin(a, 'first');
    const seq = await write(a, 'second');
    const feed = await open({ early: false });
    const copy = Copy.following(feed.follow(a, '0'));
    expect(await feed.sync(a, '0')).to.deep.equal(pageAt(a, '0'));
    await pause(QUIET_MS);
    await commit();
    await until(() => copy.cursor === seq);
    expect(copy.arrivals).to.deep.equal(['first', 'second']);
  },

  async 'limits early rows, and reads no more for them while the cursor stands still'(scene) {
    const { a, table, write, until } = scene;
    const commit = await scene.begin(a);
    await Promise.all(times(EARLY_ROWS_MAX / 100 + 5, (at) => write(a, ...times(100, (n) => `${at}-${n}`))));
    const feed = await scene.open({ pageSize: 500 });
    const { rows, cursor, more } = await feed.sync(a, '0');
    expect([rows.length, cursor, more]).to.deep.equal([500, '0', true]);
    const copy = Copy.following(feed.follow(a, '0'));
    await until(() => copy.arrivals.length >= EARLY_ROWS_MAX);
    const readCount = table.reads.length;
    await write(a, 'last');
    await scene.pause(QUIET_MS);
    expect([copy.arrivals.length, table.reads.length]).to.deep.equal([EARLY_ROWS_MAX, readCount]);
    await commit();
    await until(() => copy.rows.size === table.rowsOf(a).length);
  },

  async 'holds early rows back for a second in a waiting sync'({ a, table, open, begin, write, nowMs, scaled }) {
    await begin(a, 'slow');
    await write(a, 'early');
    const [feed, startMs] = [await open(), nowMs()];
    const page = await feed.sync(a, '0', { waitMs: 8_000 });
    expect(nowMs() - startMs).to.be.within(950, scaled(3_000, { timerMs: 1_000, atMostMs: 7_000 }));
    expect([namesOf(page), page.cursor, table.reads.length]).to.deep.equal([['early'], '0', 1]);
  },

  async 'waits in a sync until there is a row, or until its time is over'(scene) {
    const { a, b, open, begin, write, pause, nowMs, scaled } = scene;
    await begin(a, 'slow');
    const [feed, startMs] = [await open(), nowMs()];
    const [early, stable] = [a, b].map((id) => feed.sync(id, '0', { waitMs: 20_000 }));
    expect((await feed.sync(a, '0', { waitMs: 1_500 })).rows).to.deep.equal([]);
    expect(nowMs() - startMs).to.be.at.least(1_450);
    await pause(QUIET_MS);
    const [, seq] = [await write(a, 'early'), await write(b, 'stable')];
    expect([namesOf(await early), (await stable)?.cursor]).to.deep.equal([['early'], seq]);
    expect(nowMs() - startMs).to.be.below(scaled(8_000, { timerMs: 3_000, atMostMs: 19_000 }));
  },
};

const MARKS: Scenarios = {
  async 'reads only after the raise, so a late writer is delivered or rejected'({ a, table, open, reserve, pause }) {
    const { seq, settle } = await reserve(a);
    await settle();
    const commit = (await table.begin(a, seq, ['late']))!;
    table.onRaise = () => pause(QUIET_MS).then(commit);
    const page = await (await open()).sync(a, '0');
    expect([namesOf(page), page.cursor], violation('a row was missed')).to.deep.equal([['late'], String(seq)]);
    expect(await table.begin(a, seq, ['later'])).to.equal(undefined);
  },

  async 'delivers rows beside an open writer, and moves the cursor once it has ended'(scene) {
    const { a, b, table, write, until } = scene;
    const [seq, other] = [await write(a, 'row'), await write(b, 'other')];
    const commit = (await table.begin(a, BigInt(seq), ['late']))!;
    const feed = await scene.open();
    const copy = Copy.following(feed.follow(a, '0'));
    await until(() => copy.rows.has('row') && table.waitingRaises.length > 0);
    const pages = await Promise.all([a, b].map((id) => feed.sync(id, '0')));
    expect([copy, ...pages].map(({ cursor }) => cursor)).to.deep.equal(['0', '0', other]);
    commit();
    await until(() => copy.cursor === seq);
    expect(copy.arrivals, violation('a row was missed')).to.include('late');
  },

  async "never raises the mark to a device's own cursor"({ a, table, open, reserve, write }) {
    const { seq } = await reserve(a);
    await write(a, 'early');
    const feed = await open();
    await feed.sync(a, String(seq), { waitMs: 100 });
    await feed.follow(a, String(seq)).next();
    expect(table.markOf(a)).to.equal(0n);
  },

  async 'rejects an answer that is not that of the procedure'({ a, table, open, write }) {
    const seq = await write(a, 'row');
    const feed = await open();
    for (const answer of ['', 'CALL', '1', '1,0,1']) {
      table.onRaise = () => answer;
      expect(await outcomeOf(feed.sync(a, '0')), answer).to.equal('INVALID_ARGUMENT');
    }
    table.onRaise = () => '999999999999,0';
    expect((await feed.sync(a, '0')).cursor).to.equal(seq);
  },

  async 'passes any text to the procedure as an id'({ a, table, open, write }) {
    const id = `${a}/"\\é😀\u0001`;
    const seq = await write(id, 'row');
    expect([(await (await open()).sync(id, '0')).cursor, table.markOf(id)]).to.deep.equal([seq, BigInt(seq)]);
  },

  async 'moves the cursor under writers that always overlap'({ a, open, begin, write, pause }) {
    await write(a, 'first');
    const feed = await open();
    const overlap = async (at: number) => {
      await pause(at * 100);
      const commit = await begin(a, String(at));
      return pause(400).then(commit);
    };
    const writes = times(50, overlap);
    await pause(200);
    const copy = Copy.following(feed.follow(a, '0'));
    const seq = await writes[8]!;
    await pause(3_000);
    expect(BigInt(copy.cursor) >= BigInt(seq), `${copy.cursor} has passed ${seq}`).to.equal(true);
    await Promise.all(writes);
  },

  async 'moves the cursor of a device that polls without waiting'({ a, table, open, begin, write, until }) {
    const seq = await write(a, 'first');
    const commit = await begin(a, 'second');
    const feed = await open();
    expect((await feed.sync(a, '0')).cursor).to.equal('0');
    await until(() => table.waitingRaises.length > 0);
    await Promise.all([begin(a, 'third'), commit()]);
    expect(BigInt((await feed.sync(a, '0')).cursor) >= BigInt(seq)).to.equal(true);
  },

  async 'retries busy counters together, and waits for one at a time'({ a, table, open, begin, write, until }) {
    const ids = times(3, (at) => `${a}/${at}`);
    for (const id of ids) await write(id, 'row').then(() => begin(id, 'stuck'));
    const feed = await open();
    const copies = ids.flatMap((id) => times(10, () => Copy.following(feed.follow(id, '0'))));
    await until(() => copies.every(({ rows }) => rows.size === 1));
    const [readCount, raiseCount] = [table.reads.length, table.raises.length];
    await until(() => new Set(table.waitingRaises.map((raise) => raise.ids.join())).size === 3);
    const waits = table.waitingRaises;
    expect(waits.filter((raise) => raise.ids.length !== 1)).to.deep.equal([]);
    for (const [at, { startMs }] of waits.slice(1).entries()) expect(startMs).to.be.at.least(waits[at]!.endMs);
    expect(table.raises.findLast(({ waitMs }) => waitMs === undefined)?.ids).to.have.members(ids);
    expect(table.raises.length - raiseCount).to.be.below(40);
    expect(table.reads).to.have.length(readCount);
  },

  async 'lengthens the wait and the pause after each timeout'({ a, table, open, begin, write, until }) {
    await write(a, 'row');
    await begin(a, 'stuck');
    Copy.following((await open()).follow(a, '0'));
    await until(() => table.waitingRaises.length === 3, 20_000);
    for (const [at, { startMs, waitMs }] of table.waitingRaises.slice(1).entries()) {
      const before = table.waitingRaises[at]!;
      expect(waitMs).to.be.within(1.9 * before.waitMs!, 4_000);
      expect(startMs - before.endMs).to.be.at.least(2.9 * before.waitMs!);
    }
  },

  async 'fails only the bad id of a batch'({ a, table, open, write, pause }) {
    const ids = times(30, (at) => `${a}/${at}`);
    await Promise.all(ids.map((id) => write(id, 'row')));
    const isBad = (id: string) => id.endsWith('/20');
    table.onRaise = (raise) =>
      pause(table.raises.length < 3 ? 1_000 : 0).then(() => raise.ids.some(isBad) && failDatabase());
    const feed = await open();
    const outcomes = await Promise.all(ids.map((id) => outcomeOf(feed.sync(id, '0'))));
    expect(outcomes).to.deep.equal(ids.map((id) => (isBad(id) ? 'database' : 'ok')));
    expect(table.raises.length).to.be.below(20);
  },

  async 'does not repeat a batch id by id in an outage'({ a, table, open, write, pause }) {
    const ids = times(40, (at) => `${a}/${at}`);
    await Promise.all(ids.map((id) => write(id, 'row')));
    table.onRaise = () => pause(table.raises.length < 3 ? 1_000 : 0).then(failDatabase);
    const feed = await open();
    const outcomes = await Promise.all(ids.map((id) => outcomeOf(feed.sync(id, '0'))));
    expect(new Set(outcomes)).to.deep.equal(new Set(['database']));
    expect(table.raises.length).to.be.at.most(16);
  },
};

const CALLERS: Scenarios = {
  async "reads for each caller in that caller's context"({ a, table, open, write, pause }) {
    const seq = await write(a, 'row');
    table.onRead = (_rows, { caller }) => pause(20).then(() => [`${seq}:${caller}:`]);
    const [feed, callers] = [await open({ concurrency: 1 }), times(6, (at) => `user${at}`)];
    const pages = callers.map((caller, at) =>
      at < 4 ? feed.sync(a, '0', { caller }) : feed.follow(a, '0', caller).next(),
    );
    expect((await Promise.all(pages)).flatMap(namesOf)).to.deep.equal(callers);
  },

  async 'refuses a sync inside a transaction'({ a, table, open }) {
    expect(await outcomeOf((await open()).sync(a, '0', { isInTransaction: true }))).to.equal('INVALID_ARGUMENT');
    expect(table.reads).to.deep.equal([]);
  },

  async 'limits concurrent reads when many devices reconnect'({ a, table, open, write, pause }) {
    const ids = times(30, (at) => `${a}/${at}`);
    await Promise.all(ids.map((id) => write(id, 'row')));
    table.onRead = (rows) => pause(50).then(() => rows);
    const feed = await open({ concurrency: 3 });
    const pages = await Promise.all(ids.flatMap((id) => [feed.sync(id, '0'), feed.follow(id, '0').next()]));
    expect([pages.flatMap(namesOf).length, table.readsAtOnce]).to.deep.equal([60, 3]);
  },

  async 'gives up waiting for a read after its timeout'({ a, table, open, pause }) {
    table.onRead = (rows) => pause(2_000).then(() => rows);
    const feed = await open({ concurrency: 1, timeoutMs: 500 });
    const outcomes = await Promise.all(times(6, (at) => outcomeOf(feed.sync(`${a}/${at}`, '0'))));
    const refusedCount = outcomes.filter((outcome) => outcome === 'RESOURCE_EXHAUSTED').length;
    // When the first read times out, its slot goes to a second read, so not all five other calls are refused.
    expect(refusedCount).to.be.at.least(3);
    expect(table.reads).to.have.length(6 - refusedCount);
  },

  async "serves other counters while the reads of one counter's many devices hang"(scene) {
    const { a, b, table, write, until, pause, nowMs } = scene;
    await Promise.all([a, b].map((id) => write(id, 'row')));
    table.onRead = (rows, { id }) => pause(id === a ? 5_000 : 0).then(() => rows);
    const feed = await scene.open();
    times(100, () => Copy.following(feed.follow(a, '0')));
    await until(() => table.reads.length >= 2);
    await pause(QUIET_MS);
    const startMs = nowMs();
    await Promise.all([feed.sync(b, '0'), feed.follow(b, '0').next()]);
    expect(nowMs() - startMs).to.be.below(scene.scaled(2_500, { atMostMs: 4_000 }));
  },

  async 'holds and reads nothing for a device that has stopped reading'({ a, table, open, write, pause }) {
    await write(a, 'first');
    const feed = await open({ concurrency: 1 });
    const slow = times(3, () => feed.follow(a, '0'));
    await Promise.all(slow.map((follow) => follow.next()));
    const counts = [table.reads.length, table.raises.length];
    for (const name of 'abc') await write(a, name);
    await pause(QUIET_MS);
    expect([table.reads.length, table.raises.length]).to.deep.equal(counts);
    expect((await feed.sync(a, '0')).rows).to.have.length(4);
    expect(namesOf(await slow[0]!.next())).to.deep.equal(['a', 'b', 'c']);
  },

  async 'reads nothing for a device that has left'({ a, table, open, write, until, pause }) {
    const seq = await write(a, 'first');
    const follow = (await open()).follow(a, '0');
    const copy = Copy.following(follow);
    await until(() => copy.cursor === seq);
    follow.hangUp();
    await pause(QUIET_MS);
    const readCount = table.reads.length;
    await write(a, 'second');
    await pause(QUIET_MS);
    expect(table.reads).to.have.length(readCount);
  },

  async 'reports failed callbacks of a follow, and retries them with backoff'(scene) {
    const { a, b, table, write, until } = scene;
    const seqs = [await write(a, 'row'), await write(b, 'row')];
    let isDown = true;
    table.onRaise = ({ ids }) => isDown && ids.includes(a) && failDatabase();
    table.onRead = (rows) => (isDown ? failDatabase() : rows);
    const feed = await scene.open();
    const copies = [a, b].map((id) => Copy.following(feed.follow(id, '0')));
    await until(() => feed.reported.includes(a) && feed.reported.includes(b));
    await scene.pause(1_000);
    expect(feed.reported.length).to.be.within(4, 20);
    isDown = false;
    await until(() => copies.every(({ cursor, rows }, at) => cursor === seqs[at] && rows.size === 1));
  },

  'keeps all copies equal to the table in random traffic with the mark': (scene) => runRandomTraffic(scene, 0),
  'keeps all copies equal to the table in random traffic without the mark': (scene) => runRandomTraffic(scene, 1),
  'keeps all copies equal to the table in random traffic without early rows': (scene) => runRandomTraffic(scene, 2),
  'keeps all copies equal to the table with shared reads that are cut, and the mark': (scene) =>
    runRandomTraffic(scene, 8),
  'keeps all copies equal to the table with shared reads that are cut, without the mark': (scene) =>
    runRandomTraffic(scene, 13),
};

/** These scenarios check a feed in any language. The counter of an id that begins with `large/` must start at 2^53. */
export const FEED_SCENARIOS: Scenarios = {
  ...PAGES,
  ...EARLY_ROWS,
  ...GAP_SCENARIOS,
  ...POSITION_SCENARIOS,
  ...MARKS,
  ...CALLERS,
  ...COST_SCENARIOS,
  ...DELAY_SCENARIOS,
  ...FAULT_SCENARIOS,
  ...SYNC_MANY_SCENARIOS,
};
