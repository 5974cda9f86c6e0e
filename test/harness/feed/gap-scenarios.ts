import { expect } from 'chai';
import { EARLY_ROWS_MAX } from '../../../src/client/feed/paging.ts';
import { checksumOf, RESUME_RANGES_MAX } from '../../../src/client/feed/position.ts';
import { violation } from '../violation.ts';
import { Copy, namesOf, outcomeOf, type Scenarios, type Scene, times } from './scene.ts';

/** Longer than a number stays recent by default, together with the longest pause of a feed. */
const AGEING_LIMIT_MS = 20_000;

/** Settles a number, as a write inside an unknown transaction does. The returned function commits its row. */
async function settleFirst({ table, reserve }: Scene, id: string, name: string): Promise<() => Promise<void>> {
  const { seq, settle } = await reserve(id);
  await settle();
  return async () => (await table.begin(id, seq, [name]))?.();
}

const RECENT_NUMBERS: Scenarios = {
  // Checks rule 46.
  async 'delivers a row that is committed after its settle, and loses it only if settles are trusted'(scene) {
    const { a, write, until, pause } = scene;
    for (const trustSettles of [false, true]) {
      const id = `${a}/${trustSettles}`;
      const feed = await scene.open({ hasMark: false, trustSettles });
      const commit = await settleFirst(scene, id, 'forgotten');
      const last = await write(id, 'later');
      const [follower, poller, batcher] = [Copy.following(feed.follow(id, '0')), new Copy(), new Copy()];
      const poll = async (): Promise<void> => {
        poller.receive(await feed.sync(id, poller.resume));
        for (const page of (await feed.syncMany({ [id]: batcher.resume })).pages) batcher.receive(page);
      };
      await poll();
      await until(() => follower.rows.has('later'));
      await commit();
      await until(() => follower.cursor === last);
      await pause(10).then(poll);
      for (const { cursor, rows } of [follower, poller, batcher])
        expect([cursor, rows.has('forgotten')], violation('a row was missed')).to.deep.equal([last, !trustSettles]);
    }
  },

  // Checks rule 46.
  async 'delivers every row from a replica that lags, also with the mark'({ a, table, open, write, until, pause }) {
    table.lagMs = 300;
    const feed = await open();
    const follower = Copy.following(feed.follow(a, '0'));
    for (const name of 'abcde') await write(a, name).then(() => pause(50));
    expect(namesOf(await feed.sync(a, '0', { waitMs: 8_000 }))).to.include('a');
    await until(() => follower.rows.size === 5);
  },

  async 'passes a cancelled number at once, without a further query'({ a, table, open, write }) {
    const [, , last] = [await write(a, 'first'), await write(a), await write(a, 'second')];
    const page = await (await open()).sync(a, '0');
    expect([namesOf(page), page.cursor, table.reads.length]).to.deep.equal([['first', 'second'], last, 1]);
  },

  async 'waits at an edited row with a few reads, and then sends the early rows again (long)'(scene) {
    const { a, b, table, write, until } = scene;
    for (const id of [a, b]) await write(id, 'edited');
    const [last, other] = [await write(a, 'edited'), await write(b, 'edited')];
    const early = Copy.following((await scene.open()).follow(a, '0'));
    const ordered = Copy.following((await scene.open({ early: false })).follow(b, '0'));
    await until(() => early.arrivals.length === 1);
    await scene.pause(2_000);
    expect([early.cursor, ordered.cursor, ordered.arrivals]).to.deep.equal(['0', '0', []]);
    await until(() => early.cursor === last && ordered.cursor === other, AGEING_LIMIT_MS);
    expect([early.arrivals, ordered.arrivals]).to.deep.equal([['edited', 'edited'], ['edited']]);
    expect(table.reads.filter(({ id }) => id === a).length).to.be.within(4, 10);
  },

  async 'sends more rows behind a recent gap than behind a slow writer'(scene) {
    const { a, write, until } = scene;
    await settleFirst(scene, a, 'never');
    await Promise.all(times(EARLY_ROWS_MAX / 100 + 5, (at) => write(a, ...times(100, (n) => `${at}-${n}`))));
    const copy = Copy.following((await scene.open({ pageSize: 500 })).follow(a, '0'));
    await until(() => copy.arrivals.length === EARLY_ROWS_MAX + 500);
    expect(copy.cursor).to.equal('0');
  },

  async 'syncMany reads the ids with news although many others are behind a gap'(scene) {
    const { a, b, write } = scene;
    await settleFirst(scene, a, 'never');
    const stopped = times(250, (at) => `${a}#${at}`);
    for (const id of stopped.slice(0, 10)) await write(id, 'early');
    await write(b, 'row');
    const feed = await scene.open({ mapsIds: true, hasMark: false });
    const cursors = Object.fromEntries([...stopped, b].map((id) => [id, '0']));
    for (let count = 0; count < 3; count++) {
      const { pages, partial } = await feed.syncMany(cursors);
      expect([pages.filter(({ id }) => id === b).flatMap(namesOf), partial]).to.deep.equal([['row'], true]);
    }
  },
};

const RESUMING: Scenarios = {
  async 'resumes a poll without its early rows, and repeats them for a plain cursor'({ a, open, begin, write }) {
    const first = BigInt(await write(a, 'stable'));
    await begin(a, 'slow');
    for (const name of 'ab') await write(a, name);
    await begin(a, 'slow too');
    await write(a, 'c');
    const feed = await open({ hasMark: false });
    const page = await feed.sync(a, '0');
    expect([namesOf(page).length, page.cursor, page.resume]).to.deep.equal([
      4,
      `${first}`,
      `r${first}.1-2.1-1~${checksumOf(a)}`,
    ]);
    expect(await feed.sync(a, page.resume)).to.deep.equal({ ...page, rows: [] });
    expect(namesOf(await feed.sync(a, page.cursor))).to.deep.equal(['a', 'b', 'c']);
    expect((await feed.syncMany({ [a]: page.resume })).pages).to.deep.equal([]);
    await write(a, 'd');
    expect(namesOf(await feed.follow(a, page.resume).next())).to.deep.equal(['d']);
  },

  async 'delivers a row that commits out of order behind a dead writer to a long poll'(scene) {
    const { a, begin, write, pause, nowMs, scaled } = scene;
    await begin(a, 'dead');
    const commit = await begin(a, 'slow');
    await write(a, 'quick');
    const feed = await scene.open();
    const poll = feed.sync(a, (await feed.sync(a, '0')).resume, { waitMs: 8_000 });
    await pause(1_500).then(commit);
    const startMs = nowMs();
    expect(namesOf(await poll)).to.deep.equal(['slow']);
    expect(nowMs() - startMs).to.be.below(scaled(1_100, { atMostMs: 4_000 }));
  },

  async 'ends a long poll with a resume at once for a row behind a recent gap'(scene) {
    const { a, write, pause, nowMs, scaled } = scene;
    await settleFirst(scene, a, 'never');
    const feed = await scene.open();
    const poll = feed.sync(a, (await feed.sync(a, '0')).resume, { waitMs: 8_000 });
    await pause(100).then(() => write(a, 'row'));
    const startMs = nowMs();
    expect(namesOf(await poll)).to.deep.equal(['row']);
    expect(nowMs() - startMs).to.be.below(scaled(500, { atMostMs: 4_000 }));
  },

  async 'says more while early rows are left out, and takes a second without progress'(scene) {
    const { a, begin, write, nowMs, scaled } = scene;
    await begin(a, 'slow');
    for (const name of 'abcde') await write(a, `${name}1`, `${name}2`);
    const [feed, copy, startMs] = [await scene.open(), new Copy(), nowMs()];
    const mores = [];
    for (let count = 0; count < 3; count++) {
      const page = await feed.sync(a, copy.resume);
      copy.receive(page);
      mores.push(page.more);
    }
    expect([mores, copy.arrivals.length, copy.rows.size]).to.deep.equal([[true, true, false], 10, 10]);
    // Only the first call has a plain cursor, with which the device might ask for the same page again.
    expect(nowMs() - startMs).to.be.within(950, scaled(1_900, { timerMs: 1_000, atMostMs: 6_000 }));
    const { pages, more, partial } = await feed.syncMany({ [a]: '0' });
    expect([pages[0]?.more, more, partial]).to.deep.equal([false, false, true]);
  },

  async 'says more if a database has cut the early rows of a first sync'({ a, table, open, begin, write }) {
    await begin(a, 'slow');
    for (const name of 'abc') await write(a, name);
    table.onRead = (rows) => rows.slice(0, 2);
    expect(await (await open()).sync(a, '0')).to.include({ cursor: '0', more: true });
  },

  async 'lists a limited number of ranges in a resume, and sends the other rows again'(scene) {
    const { a, table } = scene;
    const seqs = await Promise.all(times(2 * RESUME_RANGES_MAX + 4, async () => (await scene.reserve(a)).seq));
    const stored = seqs.sort((one, other) => Number(one - other)).filter((_seq, at) => at % 2 === 1);
    for (const seq of stored) (await table.begin(a, seq, [`${seq}`]))!();
    const feed = await scene.open({ hasMark: false, pageSize: 500 });
    const { rows, resume } = await feed.sync(a, '0');
    expect([rows.length, resume.split('.').length - 1]).to.deep.equal([RESUME_RANGES_MAX + 2, RESUME_RANGES_MAX]);
    const startMs = scene.nowMs();
    expect(namesOf(await feed.sync(a, resume, { waitMs: 8_000 }))).to.deep.equal(stored.slice(-2).map(String));
    expect(scene.nowMs() - startMs, 'the device does not spin').to.be.at.least(950);
  },

  // Checks rule 46.
  async 'never lets a resume move the cursor, and rejects one that was altered'(scene) {
    const { a, write } = scene;
    const first = BigInt(await write(a, 'first'));
    const commit = await settleFirst(scene, a, 'forgotten');
    const feed = await scene.open({ hasMark: false });
    expect((await feed.sync(a, `r${first}.0-5`)).cursor).to.equal(`${first}`);
    await commit();
    expect(namesOf(await feed.sync(a, `r${first}.0-5`))).to.deep.equal(['forgotten']);
    const tooLong = `r0${'.1-1'.repeat(RESUME_RANGES_MAX + 1)}`;
    for (const resume of [
      'r',
      'r1.',
      'r1.0-0',
      'r1.2',
      'r-1',
      `r${2n ** 63n}`,
      `r0.${2n ** 63n}-1`,
      'r0.0-10001',
      'r0~',
      'r0~1234',
      'r0.1-1~v',
      `r${2n ** 63n}~v`,
      `r0~${checksumOf(a)}~p${2n ** 63n}`,
      `r0~${checksumOf(a)}~s1`,
      tooLong,
    ])
      expect(await outcomeOf(feed.sync(a, resume)), resume).to.equal('INVALID_ARGUMENT cursor');
  },
};

/** These scenarios check that a cursor passes a recent number only with its row, and how a poll resumes behind it. */
export const GAP_SCENARIOS: Scenarios = { ...RECENT_NUMBERS, ...RESUMING };
