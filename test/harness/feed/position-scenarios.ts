import { expect } from 'chai';
import { positionOf, resumeAt } from '../../../src/client/client.ts';
import { checksumOf } from '../../../src/client/feed/position.ts';
import { violation } from '../violation.ts';
import { Copy, namesOf, outcomeOf, pageAt, type Scenarios, type Scene, type TestedFeed, times } from './scene.ts';

/** Longer than a number stays recent by default. */
const AGEING_MS = 13_500;
const REFUSED = 'INVALID_ARGUMENT cursor';
const RESTART = 'OUT_OF_RANGE cursor';

/** Returns what sync, follow and syncMany each make of a cursor. */
async function outcomesOf(feed: TestedFeed, id: string, cursor: string): Promise<string[]> {
  const follow = feed.follow(id, cursor);
  const outcomes = [await outcomeOf(feed.sync(id, cursor)), await outcomeOf(follow.next())];
  follow.hangUp();
  const [failure] = (await feed.syncMany({ [id]: cursor })).errors;
  return [...outcomes, failure === undefined ? 'ok' : `${failure.code} ${failure.argument}`];
}

/** Writes a row, which a device gets, and then deletes it with a tombstone. Returns the device's resume in between. */
async function missTombstone({ table, reserve, write }: Scene, feed: TestedFeed, id: string): Promise<string> {
  await write(id, 'deleted');
  const { resume } = await feed.sync(id, '0');
  const { seq, settle } = await reserve(id);
  (await table.begin(id, seq, ['deleted'], 'tombstone'))!();
  await settle();
  return resume;
}

const purgeTombstones = ({ table }: Scene, id: string) => table.purge(id, ({ body }) => body === 'tombstone');

const TRUST: Scenarios = {
  async 'refuses a bare number with early rows, unless the application vouches for it'({ a, openBare, write }) {
    const [first] = [await write(a, 'first'), await write(a, 'second')];
    const [early, ordered] = [await openBare(), await openBare({ early: false })];
    expect(await outcomesOf(early, a, first), violation('a number was trusted')).to.eql(times(3, () => REFUSED));
    for (const cursor of ['0', resumeAt(first), `r${first}`])
      expect(await outcomesOf(early, a, cursor), cursor).to.deep.equal(['ok', 'ok', 'ok']);
    expect(namesOf(await early.sync(a, resumeAt(first)))).to.deep.equal(['second']);
    expect(namesOf(await ordered.sync(a, first))).to.deep.equal(['second']);
  },

  async "makes a device start again that sends another id's resume"({ a, b, table, open, write }) {
    for (const id of [a, b, b]) await write(id, 'row');
    for (const shared of [false, true]) {
      const feed = await open({ shared });
      const { resume } = await feed.sync(a, '0');
      expect(await outcomesOf(feed, b, resume), violation('rows were skipped')).to.eql(times(3, () => RESTART));
    }
    expect(table.reads.filter(({ id }) => id === b)).to.deep.equal([]);
  },

  async 'replaces a resume without a suffix, and names any id by the checksum of its UTF-8'({ a, open, write }) {
    const id = `${a}/é😀`;
    const seq = await write(id, 'row');
    expect(await (await open()).sync(id, `r${seq}`)).to.deep.equal(pageAt(id, seq));
  },
};

const PURGES: Scenarios = {
  async 'makes a device start again that has missed a purge, and then syncs it in pages'(scene) {
    const { a, table, write } = scene;
    const feed = await scene.open();
    for (const name of 'abcdefghi') await write(a, name);
    await missTombstone(scene, feed, a);
    const [offline, copy] = [(await feed.sync(a, '0')).resume, new Copy()];
    purgeTombstones(scene, a);
    for (const resume of [offline, offline.split('~')[0]!])
      expect(await outcomesOf(feed, a, resume), violation('a purge was missed')).to.eql(times(3, () => RESTART));
    for (let count = 0; count < 4; count++) copy.receive(await feed.sync(a, copy.resume));
    expect([...copy.rows.values()]).to.deep.equal(table.rowsOf(a));
  },

  async 'notices a purge between the raise and the read (long)'(scene) {
    const { a, table } = scene;
    const feed = await scene.open();
    const resume = await missTombstone(scene, feed, a);
    await scene.pause(AGEING_MS);
    table.onRead = () => (purgeTombstones(scene, a), []);
    expect(await outcomeOf(feed.sync(a, resume)), violation('a purge was missed')).to.equal(RESTART);
  },

  async 'never makes a device with a bare number start again for a purge'(scene) {
    const { a } = scene;
    const feed = await scene.openBare({ early: false });
    const cursor = positionOf(await missTombstone(scene, feed, a));
    purgeTombstones(scene, a);
    for (const given of [cursor, resumeAt(cursor)]) expect(await outcomeOf(feed.sync(a, given))).to.equal('ok');
  },

  async 'judges a purge above the stable number only once that has passed it'(scene) {
    const { a, table, reserve, write } = scene;
    const feed = await scene.open();
    await write(a, 'deleted');
    const slow = await reserve(a);
    await write(a, 'purged');
    table.purge(a, ({ name }) => name === 'purged');
    const { resume } = await feed.sync(a, '0');
    expect(await outcomeOf(feed.sync(a, resume))).to.equal('ok');
    (await table.begin(a, slow.seq, ['deleted'], 'tombstone'))!();
    await slow.settle();
    purgeTombstones(scene, a);
    expect(await outcomeOf(feed.sync(a, resume)), violation('a purge was missed')).to.equal(RESTART);
  },

  async 'shares a page only among follows that began at the same purged number'(scene) {
    const { a, write } = scene;
    const feed = await scene.open({ shared: true });
    const offline = await missTombstone(scene, feed, a);
    purgeTombstones(scene, a);
    await write(a, 'later');
    const cursor = BigInt(positionOf(offline));
    const follows = [`${offline}~p${cursor + 1n}`, offline].map((resume) => feed.follow(a, resume));
    expect(await Promise.all(follows.map((follow) => outcomeOf(follow.next())))).to.deep.equal(['ok', RESTART]);
  },

  async 'makes one raise and one read for each append, also if it trusts settles'({ a, b, table, open, write }) {
    for (const [id, trustSettles] of [[a, false] as const, [b, true] as const]) {
      const [feed, copy] = [await open({ trustSettles }), new Copy()];
      for (const name of 'abc') copy.receive(await write(id, name).then(() => feed.sync(id, copy.resume)));
      expect(copy.arrivals.join('')).to.equal('abc');
    }
    expect([table.raises.length, table.reads.length]).to.deep.equal([6, 6]);
  },
};

const PRESENT: Scenarios = {
  async 'starts a device below the recent numbers, so that it gets a late commit (long)'(scene) {
    const { a, table, write, until } = scene;
    for (const name of 'abcdefg') await write(a, name);
    const last = await write(a, 'h');
    await scene.pause(AGEING_MS);
    const late = await scene.reserve(a);
    await late.settle();
    const feed = await scene.open({ hasMark: false });
    const resume = await feed.present(a);
    expect([resume, table.reads]).to.deep.equal([pageAt(a, last).resume, []]);
    const copy = Copy.following(feed.follow(a, resume));
    await scene.pause(500);
    (await table.begin(a, late.seq, ['late']))!();
    await until(() => copy.arrivals.join() === 'late');
  },

  async 'starts a device at the present only once the mark is near (long)'(scene) {
    const { a, table, write } = scene;
    for (const name of 'abcdefg') await write(a, name);
    const last = await write(a, 'h');
    const commit = (await table.begin(a, BigInt(last), ['stuck']))!;
    await scene.pause(AGEING_MS);
    const present = (await scene.open()).present(a);
    expect(await Promise.race([present, scene.pause(1_000).then(() => 'waiting')])).to.equal('waiting');
    commit();
    expect([positionOf(await present), table.markOf(a)]).to.deep.equal([last, BigInt(last)]);
  },

  async 'starts a device of a new counter at once, and does not restart it for an earlier purge'(scene) {
    const { a, b } = scene;
    const feed = await scene.open();
    expect(await feed.present(b)).to.equal(`r0~${checksumOf(b)}`);
    await missTombstone(scene, feed, a);
    purgeTombstones(scene, a);
    expect(await outcomeOf(feed.sync(a, await feed.present(a)))).to.equal('ok');
  },
};

/** Writes for 30 s. Every fifth write at once edits the row before it, which leaves a gap. Returns their count. */
async function writeAndEdit({ write, pause }: Scene, id: string, perSecond: number): Promise<number> {
  const count = 30 * perSecond;
  for (let at = 1; at <= count; at++) {
    await write(id, String(at % 5 === 0 ? at - 1 : at));
    if (at % 5 !== 4) await pause(1_250 / perSecond);
  }
  return count;
}

const EDITS: Scenarios = {
  async 'fetches at most 8 rows for each write to an edited counter, in a follow and in long polls (long)'(scene) {
    const { a, table, until } = scene;
    const fetched = new Map<string, number>();
    table.onRead = (rows, { id }) => (fetched.set(id, (fetched.get(id) ?? 0) + rows.length), rows);
    const feed = await scene.open({ pageSize: 500 });
    const measure = async (way: string, perSecond: number): Promise<void> => {
      const [id, copy, traffic] = [`${a}/${way}/${perSecond}`, new Copy(), { isOver: false }];
      const poll = async (): Promise<void> => {
        while (!traffic.isOver) copy.receive(await feed.sync(id, copy.resume, { waitMs: 2_000 }));
      };
      const polling = way === 'poll' ? poll() : void copy.follow(feed.follow(id, '0'));
      const writeCount = await writeAndEdit(scene, id, perSecond);
      await until(() => copy.rows.size === table.rowsOf(id).length, scene.scaled(1_000));
      expect(fetched.get(id)! / writeCount, `fetched rows of ${id}`).to.be.within(1, 8);
      expect(copy.arrivals.length / writeCount, `deliveries of ${id}`).to.be.below(2);
      traffic.isOver = true;
      await polling;
    };
    await Promise.all(['follow', 'poll'].flatMap((way) => [5, 30].map((perSecond) => measure(way, perSecond))));
  },

  async 'delivers late rows behind the gaps of a busy counter within its longest pause (long)'(scene) {
    const { a, table, reserve, pause, until, scaled } = scene;
    const copy = Copy.following((await scene.open({ pageSize: 500, hasMark: false })).follow(a, '0'));
    const traffic = writeAndEdit(scene, a, 10);
    await pause(13_000);
    for (const [name, isSettledFirst, limitMs] of [['slow', false, 500] as const, ['careless', true, 4_000] as const]) {
      const { seq, settle } = await reserve(a);
      if (isSettledFirst) await settle();
      await pause(2_000);
      (await table.begin(a, seq, [name]))!();
      if (!isSettledFirst) await settle();
      await until(() => copy.rows.has(name), scaled(limitMs));
    }
    await traffic;
  },
};

/** These scenarios check which positions a feed trusts, and what it reads again behind a gap. */
export const POSITION_SCENARIOS: Scenarios = { ...TRUST, ...PURGES, ...PRESENT, ...EDITS };
