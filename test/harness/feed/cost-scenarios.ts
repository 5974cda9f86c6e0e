import { expect } from 'chai';
import { SAMPLE_EVERY_MS } from '../../../src/client/feed/counter-check.ts';
import { violation } from '../violation.ts';
import { Copy, failDatabase, Gate, namesOf, outcomeOf, pageAt, QUIET_MS, type Scenarios, times } from './scene.ts';

/** The most SQL statements that delivering one message may take, however many devices follow its chat channel. */
export const STATEMENTS_PER_MESSAGE_MAX = 20;

const IDLE_POLLS: Scenarios = {
  async 'makes no query for an idle poll or long poll, after a first sample'({ a, b, table, open, write }) {
    const [cursor, other] = [await write(a, 'row'), await write(b, 'row')];
    const feed = await open();
    await feed.sync(a, cursor);
    expect(table.reads).to.have.length(1);
    for (const waitMs of [0, QUIET_MS, 0]) {
      expect(await feed.sync(a, cursor, { waitMs })).to.deep.equal(pageAt(a, cursor));
      expect((await feed.sync(b, other, { waitMs })).cursor).to.equal(other);
    }
    expect([table.reads.length, table.raises.length]).to.deep.equal([1, 0]);
  },

  async 'reads as soon as an idle counter has a stable or an early row'({ a, b, open, begin, write, pause }) {
    const [cursor, other] = [await write(a, 'old'), await write(b, 'old')];
    const feed = await open();
    await feed.sync(a, cursor);
    const polls = [feed.sync(a, cursor, { waitMs: 8_000 }), feed.sync(b, other, { waitMs: 8_000 })];
    await pause(QUIET_MS);
    await Promise.all([write(a, 'stable'), begin(b, 'slow').then(() => write(b, 'early'))]);
    expect((await Promise.all(polls)).map(namesOf)).to.deep.equal([['stable'], ['early']]);
    const pages = [await feed.sync(a, cursor), await feed.sync(b, other)];
    expect(pages.map(namesOf)).to.deep.equal([['stable'], ['early']]);
  },

  async 'reads for every poll of a new device'({ a, table, open }) {
    const feed = await open();
    for (const waitMs of [0, 0, 50]) await feed.sync(a, '0', { waitMs });
    expect(table.reads).to.have.length(3);
  },

  async 'reads for one idle poll a minute (long)'({ a, table, open, write, pause }) {
    const cursor = await write(a, 'row');
    const feed = await open();
    const readCounts = [];
    for (const pauseMs of [0, SAMPLE_EVERY_MS - 5_000, 6_000, 0]) {
      await pause(pauseMs);
      await feed.sync(a, cursor);
      readCounts.push(table.reads.length);
    }
    expect(readCounts).to.deep.equal([1, 1, 2, 2]);
  },
};

const SHARING: Scenarios = {
  async 'sends a message to many devices of a shared feed with few statements'(scene) {
    const { a, table, write, until, pause } = scene;
    const feed = await scene.open({ shared: true });
    const copies = times(200, () => Copy.following(feed.follow(a, '0')));
    for (const name of ['first', 'second', 'third']) {
      // A test driver may still be reading the last pages. A device that is still busy cannot join the shared read.
      await pause(scene.scaled(QUIET_MS));
      const before = table.reads.length + table.raises.length;
      const seq = await write(a, name);
      await until(() => copies.every(({ cursor }) => cursor === seq));
      // The first message is not counted, because some devices are still connecting when it arrives.
      if (name !== 'first')
        expect(table.reads.length + table.raises.length - before).to.be.at.most(STATEMENTS_PER_MESSAGE_MAX);
    }
    for (const { arrivals } of copies) expect(arrivals).to.deep.equal(['first', 'second', 'third']);
  },

  async 'shares a read only among devices with the same id and cursor, and gives each its own list'(scene) {
    const { a, b, table, write, until, pause } = scene;
    const [first] = [await write(a, 'first'), await write(a, 'second'), await write(b, 'other')];
    const gate = new Gate();
    table.onRead = (rows) => gate.opened.then(() => rows);
    const feed = await scene.open({ shared: true, concurrency: 1, hasMark: false });
    const blocker = feed.sync(`${a}/blocker`, '0');
    await until(() => table.reads.length === 1);
    const pages = times(4, () => [feed.sync(a, '0'), feed.sync(a, first), feed.follow(b, '0').next()]).flat();
    await pause(QUIET_MS);
    gate.open();
    await blocker;
    expect((await Promise.all(pages)).map((page) => namesOf(page).join())).to.deep.equal(
      times(4, () => ['first,second', 'second', 'other']).flat(),
    );
    expect(table.reads).to.have.length(4);
  },

  async 'never lets a device join a read that has begun'({ a, table, open, write, until, pause }) {
    await write(a, 'first');
    const gate = new Gate();
    table.onRead = (rows) => gate.opened.then(() => rows);
    const feed = await open({ shared: true });
    const early = feed.sync(a, '0');
    await until(() => table.reads.length === 1);
    const seq = await write(a, 'second');
    const late = feed.sync(a, '0');
    await pause(QUIET_MS);
    gate.open();
    const page = await late;
    expect([namesOf(page), page.cursor], violation('a row was missed')).to.deep.equal([['first', 'second'], seq]);
    expect(namesOf(await early)).to.deep.equal(['first']);
    // Check the reads too. A device that had joined the first read would also get the row, through a follow-up read.
    expect(table.reads.map(({ after }) => after)).to.deep.equal([0n, 0n]);
  },

  async "runs a shared read in no caller's context"({ a, table, open, write }) {
    await write(a, 'row');
    const feed = await open({ shared: true });
    await feed.sync(a, '0', { caller: 'ada' });
    await feed.follow(a, '0', 'bob').next();
    expect(table.reads.map(({ caller }) => caller)).to.deep.equal(['nobody', 'nobody']);
  },

  async 'goes on with a shared read when some of its devices leave'({ a, b, table, open, write, until, pause }) {
    await write(a, 'row');
    const gates = { [a]: new Gate(), [b]: new Gate() };
    table.onRead = (rows, { id }) => gates[id]!.opened.then(() => rows);
    const feed = await open({ shared: true, concurrency: 1, hasMark: false });
    const blocker = feed.sync(b, '0');
    await until(() => table.reads.length === 1);
    const follows = [];
    for (let count = 0; count < 3; count++, await pause(QUIET_MS)) {
      const follow = feed.follow(a, '0');
      follows.push({ ...follow, page: follow.next() });
    }
    follows[0]!.hangUp();
    gates[b]!.open();
    await until(() => table.reads.length === 2);
    follows[1]!.hangUp();
    await pause(QUIET_MS);
    gates[a]!.open();
    await blocker;
    expect([namesOf(await follows[2]!.page), table.reads.length, feed.reported]).to.deep.equal([['row'], 2, []]);
  },

  async 'lets a busy device of a shared feed fall behind the others, and catch up with every row once'(scene) {
    const { a, write, until, pause } = scene;
    const feed = await scene.open({ shared: true });
    const [quick, slow, gate] = [Copy.following(feed.follow(a, '0')), new Copy(), new Gate()];
    void slow.follow(feed.follow(a, '0'), () => gate.opened);
    await pause(QUIET_MS);
    const commit = await scene.begin(a, 'first');
    for (const name of ['second', 'third']) await write(a, name).then(() => until(() => quick.rows.has(name)));
    expect(slow.arrivals).to.deep.equal(['second']);
    gate.open();
    await until(() => slow.rows.has('third'));
    expect([quick.arrivals, slow.arrivals]).to.deep.equal(times(2, () => ['second', 'third']));
    await commit();
    const last = await write(a, 'fourth');
    await until(() => quick.cursor === last && slow.cursor === last);
    expect([quick.rows.size, slow.rows.size]).to.deep.equal([4, 4]);
  },

  async 'fails every device of a shared read that fails, and no later one'({ a, table, open, write, pause }) {
    await write(a, 'row');
    table.onRead = () => pause(100).then(failDatabase);
    const feed = await open({ shared: true });
    const outcomes = await Promise.all(times(10, () => outcomeOf(feed.sync(a, '0'))));
    expect(outcomes).to.deep.equal(times(10, () => 'database'));
    table.onRead = (rows) => rows;
    expect(namesOf(await feed.sync(a, '0'))).to.deep.equal(['row']);
  },

  async 'merges the waiting raises of one id, up to the highest stable number'(scene) {
    const { a, table, write, until, pause } = scene;
    await write(a, 'first');
    const gate = new Gate();
    table.onRaise = () => gate.opened;
    const feed = await scene.open();
    const pages = [feed.sync(a, '0')];
    await until(() => table.raises.length === 1);
    const seqs: string[] = [];
    for (const name of 'ab') {
      seqs.push(await write(a, name));
      pages.push(...times(10, () => feed.sync(a, '0')));
      await pause(QUIET_MS);
    }
    gate.open();
    const cursors = (await Promise.all(pages)).slice(1).map(({ cursor }) => cursor);
    expect(cursors).to.deep.equal(seqs.flatMap((seq) => times(10, () => seq)));
    expect(table.raises.map(({ ids }) => ids)).to.deep.equal([[a], [a]]);
  },
};

/** These scenarios check that a feed avoids unnecessary queries. */
export const COST_SCENARIOS: Scenarios = { ...IDLE_POLLS, ...SHARING };
