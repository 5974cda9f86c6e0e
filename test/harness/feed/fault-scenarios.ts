import { expect } from 'chai';
import { ABANDONED_MAX } from '../../../src/client/feed/callback-queue.ts';
import { FOLLOW_IDLE_AFTER_MS, SAMPLE_EVERY_MS } from '../../../src/client/feed/counter-check.ts';
import { violation } from '../violation.ts';
import { Copy, failDatabase, Gate, namesOf, outcomeOf, pageAt, QUIET_MS, type Scenarios, times } from './scene.ts';

const SHORT_RESULTS: Scenarios = {
  async 'fills its pages from a database that cuts its results'({ a, table, open, write }) {
    const seqs: string[] = [];
    for (const name of 'abcdefg') seqs.push(await write(a, name));
    table.onRead = (rows) => rows.slice(0, 2);
    const recent = await (await open({ early: false })).sync(a, '0');
    expect(recent, 'a recent row may be an edit of an earlier one').to.include({ cursor: seqs[1], more: true });
    const feed = await open({ trustSettles: true });
    const first = await feed.sync(a, '0');
    const second = await feed.sync(a, first.cursor);
    const got = [first, second].map((page) => `${namesOf(page).join('')} ${page.cursor} ${page.more}`);
    expect(got, violation('a row was missed')).to.deep.equal([`abcd ${seqs[3]} true`, `efg ${seqs[6]} false`]);
  },

  async 'reads on only while the last row is below the stable number'({ a, b, table, open, write }) {
    const [, row, gap] = [await write(a, 'row'), await write(b, 'row'), await write(b)];
    const feed = await open();
    await feed.sync(a, '0');
    expect((await feed.sync(b, '0')).cursor).to.equal(gap);
    expect(table.reads.map(({ after }) => String(after))).to.deep.equal(['0', '0', row]);
  },

  async 'leaves a row that is edited while it reads on for the next page'({ a, table, open, write }) {
    for (const [shared, call] of [
      [false, 'sync'],
      [true, 'sync'],
      [false, 'follow'],
      [true, 'follow'],
    ] as const) {
      const [id, readCount] = [`${a}/${shared}/${call}`, table.reads.length];
      const [seq, gap] = [await write(id, 'row'), await write(id)];
      let edit = '';
      table.onRead = async (rows) => {
        if (table.reads.length === readCount + 1) edit = await write(id, 'row');
        return rows;
      };
      const feed = await open({ shared });
      const follow = call === 'follow' ? feed.follow(id, '0') : undefined;
      const first = await (follow?.next() ?? feed.sync(id, '0'));
      expect(first).to.deep.equal(pageAt(id, gap, { rows: [`${seq}:row:`], more: true }));
      expect((await (follow?.next() ?? feed.sync(id, gap)))?.rows).to.deep.equal([`${edit}:row:`]);
      follow?.hangUp();
    }
  },

  async 'sends the early rows that it has met while reading on, without further news'(scene) {
    const { a, table, write, until } = scene;
    const [, , gap] = [await write(a, 'first'), await write(a, 'second'), await write(a)];
    await scene.begin(a, 'slow');
    await write(a, 'early');
    table.onRead = (rows, { after }) => (after === 0n ? rows.slice(0, 1) : rows);
    const feed = await scene.open({ hasMark: false, trustSettles: true });
    const page = await feed.sync(a, '0');
    expect([namesOf(page), page.cursor, page.more]).to.deep.equal([['first', 'second'], gap, true]);
    const copy = Copy.following(feed.follow(a, '0'));
    await until(() => copy.rows.has('early'));
    expect([copy.arrivals, copy.cursor]).to.deep.equal([['first', 'second', 'early'], gap]);
    const ordered = await (await scene.open({ hasMark: false, early: false, trustSettles: true })).sync(a, '0');
    expect(ordered).to.deep.equal({ ...page, more: false });
  },

  async 'gives each further read a new slot and timeout'({ a, b, table, open, write, until, pause }) {
    for (const name of 'abcd') await write(a, name);
    table.onRead = (rows, { id }) => pause(id === a ? 500 : 0).then(() => rows.slice(0, 1));
    const feed = await open({ concurrency: 1, timeoutMs: 1_500, trustSettles: true });
    const page = feed.sync(a, '0');
    await until(() => table.reads.length === 1);
    await feed.sync(b, '0');
    expect(namesOf(await page).join('')).to.equal('abcd');
    expect(table.reads.at(-1)?.id).to.equal(a);
  },

  async 'reads from the cursor again if a further read has failed'({ a, table, open, write, until }) {
    const seqs = [await write(a, 'a'), await write(a, 'b')];
    table.onRead = (rows) => (table.reads.length === 2 ? failDatabase() : rows.slice(0, 1));
    const copy = Copy.following((await open({ trustSettles: true })).follow(a, '0'));
    await until(() => copy.cursor === seqs[1]);
    expect(copy.arrivals).to.deep.equal(['a', 'b']);
    expect(table.reads.map(({ after }) => String(after))).to.deep.equal(['0', seqs[0], '0', seqs[0]]);
  },

  async 'rejects a read that repeats its rows'({ a, table, open, write }) {
    for (const name of 'abc') await write(a, name);
    await write(a);
    table.onRead = () => table.rowsOf(a);
    expect(await outcomeOf((await open()).sync(a, '0'))).to.equal('INVALID_ARGUMENT');
  },
};

const WRONG_COUNTERS: Scenarios = {
  async 'fails the read of a row above its counter, until the counter has reached it'(scene) {
    const { a, table, open, write, until } = scene;
    const cursor = await write(a, 'right');
    const seq = BigInt(cursor) + 2n;
    (await table.begin(a, seq, ['wrong']))!();
    for (const from of ['0', cursor]) {
      const error = await (await open()).sync(a, from).catch((thrown: Error) => thrown);
      expect(error).to.include({ message: 'UNAVAILABLE' });
      expect(String((error as Error).cause)).to.match(new RegExp(`${a}.* ${seq}\\b.*advance`, 'i'));
    }
    const feed = await open({ hasMark: false });
    const copy = Copy.following(feed.follow(a, '0'));
    await until(() => feed.reported.includes(a));
    expect(copy.arrivals).to.deep.equal([]);
    await write(a).then(() => write(a));
    await until(() => copy.cursor === String(seq));
    expect([...copy.rows.keys()]).to.deep.equal(['right', 'wrong']);
  },

  async 'follow samples a counter without news, and reports rows above it'({ a, b, table, open, write, until }) {
    const cursor = await write(b, 'right');
    for (const id of [a, b]) (await table.begin(id, 1_234_567n, ['seeded']))!();
    for (const [id, from, settings] of [
      [a, '0', {}],
      [a, '0', { shared: true }],
      [a, '0', { early: false }],
      [b, cursor, {}],
    ] as const) {
      const feed = await open(settings);
      const follow = feed.follow(id, from);
      const copy = Copy.following(follow);
      await until(() => feed.reported.includes(id));
      expect(copy.arrivals).to.deep.equal([]);
      follow.hangUp();
    }
  },

  async 'makes one query for many follows of an empty inbox, which still get its first row'(scene) {
    const { a, table, write, until, pause } = scene;
    const feed = await scene.open();
    const copies = times(20, () => Copy.following(feed.follow(a, '0')));
    await until(() => table.reads.length > 0);
    await pause(2 * FOLLOW_IDLE_AFTER_MS);
    expect(table.reads).to.have.length(1);
    await write(a, 'first');
    await until(() => copies.every(({ arrivals }) => arrivals.join() === 'first'));
  },

  async 'gives a later sample to a follow that found the first one taken (long)'(scene) {
    const { a, b, table, until, pause } = scene;
    (await table.begin(b, 1_234_567n, ['seeded']))!();
    const feed = await scene.open();
    Copy.following(feed.follow(a, '0'));
    await until(() => table.reads.length === 1);
    Copy.following(feed.follow(b, '0'));
    await pause(SAMPLE_EVERY_MS);
    await until(() => feed.reported.includes(b));
    expect([...new Set(table.reads.map(({ id }) => id))]).to.deep.equal([a, b]);
  },

  async 'delivers a row that is newer than the answer of the owner'({ a, table, open, write }) {
    await write(a, 'first');
    table.onRaise = () => write(a, 'newer').then(() => undefined);
    const feed = await open();
    expect(namesOf(await feed.sync(a, '0'))).to.deep.equal(['first', 'newer']);
  },
};

const LOST_REPLIES: Scenarios = {
  async 'serves the inboxes of raises whose replies were lost'({ a, table, open, write, until }) {
    const ids = times(10, (at) => `${a}/${at}`);
    const gate = new Gate();
    // The first two raises hang. They would occupy all slots for raises if the feed did not time them out.
    table.onRaise = () => (table.raises.length <= 2 ? gate.opened : undefined);
    const feed = await open({ timeoutMs: 500 });
    const copies = ids.map((id) => Copy.following(feed.follow(id, '0')));
    const seqs = await Promise.all(ids.map((id) => write(id, 'row')));
    await until(() => copies.every(({ cursor, rows }, at) => cursor === seqs[at] && rows.size === 1));
    gate.open();
  },

  async 'waits for other counters after the reply to a waiting raise was lost'(scene) {
    const { a, b, table, write, until } = scene;
    const gate = new Gate();
    table.onRaise = ({ waitMs }) =>
      waitMs !== undefined && table.waitingRaises.length === 1 ? gate.opened : undefined;
    const feed = await scene.open({ timeoutMs: 500 });
    for (const id of [a, b]) {
      await write(id, 'row').then(() => scene.begin(id, 'stuck'));
      Copy.following(feed.follow(id, '0'));
    }
    await until(() => new Set(table.waitingRaises.flatMap(({ ids }) => ids)).size === 2);
    gate.open();
  },

  async 'gives the slot of a read to the next at its timeout, and interrupts no read without a time limit'(scene) {
    const { a, table, write, until, pause } = scene;
    await write(a, 'row');
    for (const shared of [false, true]) {
      const [gate, readCount] = [new Gate(), table.reads.length];
      table.onRead = (rows) => (table.reads.length === readCount + 1 ? gate.opened.then(() => rows) : rows);
      const feed = await scene.open({ shared, concurrency: 1, timeoutMs: 500 });
      const slow = feed.sync(a, '0');
      const outcome = slow.then(namesOf, (error: Error) => error.message);
      await until(() => table.reads.length > readCount);
      await pause(500 + QUIET_MS);
      expect(namesOf(await feed.sync(a, '0'))).to.deep.equal(['row']);
      gate.open();
      expect(await outcome).to.deep.equal(scene.awaitsSlowReads && !shared ? ['row'] : 'TIMEOUT');
      const told = await slow.then(
        () => feed.warnings.join(),
        (error: Error) => String(error.cause),
      );
      expect(told, 'the error, or else a warning, has the remedy').to.match(/read did not return.* pool/i);
    }
  },

  async 'limits the calls that run on after their timeout, and gives one id half of them'(scene) {
    const { a, b, table, pause } = scene;
    const gate = new Gate();
    table.onRead = (rows, { id }) => (id.startsWith(a) ? gate.opened.then(() => rows) : rows);
    const feed = await scene.open({ shared: true, concurrency: 10, timeoutMs: 100, hasMark: false });
    /** Starts reads that hang until the feed refuses to start more, and returns the total number of reads. */
    const hangAll = async (idAt: (at: number) => string): Promise<number> => {
      for (let at = 0, refusedCount = 0; refusedCount < 3; at++) {
        expect(table.reads.length).to.be.at.most(ABANDONED_MAX + 10);
        const before = table.reads.length;
        await Promise.all(times(5, (n) => outcomeOf(feed.sync(idAt(5 * at + n), '0'))));
        refusedCount = table.reads.length === before ? refusedCount + 1 : 0;
      }
      return table.reads.length;
    };
    expect(await hangAll(() => a)).to.be.within(ABANDONED_MAX / 2, ABANDONED_MAX / 2 + 5);
    await scene.eventually(() => feed.sync(b, '0'));
    expect(await hangAll((at) => `${a}/${at}`)).to.be.at.least(ABANDONED_MAX);
    expect(await outcomeOf(feed.sync(b, '0'))).to.equal('RESOURCE_EXHAUSTED');
    gate.open();
    await pause(QUIET_MS);
    await scene.eventually(() => feed.sync(a, '0'));
  },

  async 'keeps lengthening the pause while waiting raises time out, until the mark moves'(scene) {
    const { a, table, write, until, pause, nowMs } = scene;
    const hasWaited = (count: number) => (table.waitingRaises[count - 1]?.endMs ?? Infinity) <= nowMs();
    const pauseMsBefore = (at: number) => table.waitingRaises[at]!.startMs - table.waitingRaises[at - 1]!.endMs;
    await write(a, 'row');
    const commit = await scene.begin(a, 'stuck');
    const copy = Copy.following((await scene.open()).follow(a, '0'));
    await until(() => hasWaited(3), 20_000);
    // The waits last 0.5, 1 and 2 s. A pause is normally three times its wait, but repeated timeouts lengthen the
    // second and third pauses to 4.5 and 13.5 s.
    expect(pauseMsBefore(2)).to.be.within(3_300, 6_000);
    await pause(7_000);
    expect(table.waitingRaises).to.have.length(3);
    const seq = await commit();
    await until(() => copy.cursor === seq);
    const next = await scene.reserve(a);
    await table.begin(a, next.seq, ['stuck again']);
    await next.settle();
    await until(() => table.waitingRaises.length === 4);
    expect(pauseMsBefore(3)).to.be.below(10_000);
  },
};

const CLOSING: Scenarios = {
  async 'ends long polls and follows with CLOSED, and lets the client write on'(scene) {
    const { a, b, table, write, until, pause, nowMs } = scene;
    const cursor = await write(a, 'row');
    await write(b, 'row');
    const gate = new Gate();
    table.onRead = (rows, { id }) => (id === b ? gate.opened.then(() => rows) : rows);
    const feed = await scene.open({ shared: true });
    const calls = [feed.sync(a, cursor, { waitMs: 20_000 }), feed.follow(a, cursor).next(), feed.follow(b, '0').next()];
    const outcomes = Promise.all(calls.map(outcomeOf));
    await until(() => table.reads.some(({ id }) => id === b));
    await pause(QUIET_MS);
    const startMs = nowMs();
    await feed.close();
    expect(await outcomes).to.deep.equal(['CLOSED', 'CLOSED', 'CLOSED']);
    expect(nowMs() - startMs).to.be.below(scene.scaled(3_000, { atMostMs: 9_000 }));
    const later = [feed.sync(a, cursor, { waitMs: 20_000 }), feed.follow(a, '0').next()];
    expect([await Promise.all(later.map(outcomeOf)), feed.reported]).to.deep.equal([['CLOSED', 'CLOSED'], []]);
    gate.open();
    table.onRead = (rows) => rows;
    expect(namesOf(await (await scene.open()).sync(a, '0'))).to.deep.equal(['row']);
  },

  async 'raises no busy mark once it is closed'({ a, table, open, begin, write, until, pause }) {
    await write(a, 'row').then(() => begin(a, 'stuck'));
    const feed = await open();
    await feed.sync(a, '0');
    await until(() => table.raises.length > 1);
    await feed.close();
    await pause(QUIET_MS);
    const raiseCount = table.raises.length;
    await pause(2 * QUIET_MS);
    expect(table.raises).to.have.length(raiseCount);
  },
};

/** These scenarios check a feed when a callback or a writer misbehaves, and when the feed is closed. */
export const FAULT_SCENARIOS: Scenarios = { ...SHORT_RESULTS, ...WRONG_COUNTERS, ...LOST_REPLIES, ...CLOSING };

/** These scenarios need an owner that has keys. */
export const KEY_SCENARIOS: Scenarios = {
  async 'rejects a key that contains a UUID with capitals'({ a, table, open }) {
    const [feed, id] = [await open({ hasMark: false }), `inbox/A${a.slice(1)}/x`];
    expect(await outcomeOf(feed.sync(id, '0'))).to.equal('INVALID_ARGUMENT id');
    expect(await outcomeOf(feed.follow(id, '0').next())).to.equal('INVALID_ARGUMENT id');
    const { errors } = await feed.syncMany({ [id]: '0' });
    expect([errors, table.reads]).to.deep.equal([[{ id, code: 'INVALID_ARGUMENT', argument: 'id' }], []]);
    expect(await outcomeOf(feed.sync(`INBOX/${a}`, '0'))).to.equal('ok');
  },
};
