import { expect } from 'chai';
import { READ_IDS_MAX, READ_TIMEOUTS_MAX } from '../../../src/client/feed/batch-poll.ts';
import { SYNC_IDS_MAX } from '../../../src/client/feed/options.ts';
import { KEY_BYTES_MAX } from '../../../src/model/keys.ts';
import { BATCH_ITEMS_MAX } from '../../../src/model/operation.ts';
import { violation } from '../violation.ts';
import { runRandomTraffic } from './random-traffic.ts';
import {
  type Cursors,
  failDatabase,
  Gate,
  type ManyPages,
  namesOf,
  outcomeOf,
  pageAt,
  type Scenarios,
  times,
} from './scene.ts';

const NOTHING = { pages: [], errors: [], more: false, partial: false };
const FAR_AHEAD = '999999999999';

const RESULTS: Scenarios = {
  async 'syncMany returns the page that sync returns for each id with rows or a new cursor'(scene) {
    const { a, write } = scene;
    const ids = times(4, (at) => `${a}/${at}`) as [string, string, string, string];
    const [stable, gap, early, idle] = ids;
    const cursors = { ...atStart(ids), [idle]: await write(idle, 'old') };
    await Promise.all([write(stable, 'row'), write(gap), scene.begin(early).then(() => write(early, 'early'))]);
    const feed = await scene.open();
    const { pages, errors, more } = await feed.syncMany(cursors);
    const expected = await Promise.all([stable, gap, early].map(async (id) => ({ id, ...(await feed.sync(id, '0')) })));
    expect(pages).to.have.deep.members(expected);
    expect([expected.map(namesOf), errors, more]).to.deep.equal([[['row'], [], ['early']], [], false]);
  },

  async 'syncMany fails only the ids that are wrong, or whose cursor, raise or read fails'(scene) {
    const { a, table, write } = scene;
    const ids = ['good', 'ahead', 'text', 'raise', 'read', 'unordered'].map((name) => `${a}/${name}`);
    for (const id of ids) await write(id, 'first').then(() => write(id, 'second'));
    const tooLong = `${a}/${'x'.repeat(KEY_BYTES_MAX)}`;
    table.onRaise = (raise) => raise.ids.includes(`${a}/raise`) && failDatabase();
    table.onRead = (rows, { id }) => (id === `${a}/read` ? failDatabase() : id === ids[5] ? rows.toReversed() : rows);
    const cursors = { ...atStart([...ids, tooLong]), [`${a}/ahead`]: FAR_AHEAD, [`${a}/text`]: 'abc' };
    const result = await (await scene.open()).syncMany(cursors);
    expect([rowsById(result), result.more]).to.deep.equal([{ [`${a}/good`]: 'first,second' }, false]);
    expect(result.errors).to.have.deep.members([
      { id: tooLong, code: 'INVALID_ARGUMENT', argument: 'id' },
      { id: `${a}/ahead`, code: 'OUT_OF_RANGE', argument: 'cursor' },
      { id: `${a}/text`, code: 'INVALID_ARGUMENT', argument: 'cursor' },
      { id: `${a}/raise`, code: 'UNAVAILABLE' },
      { id: `${a}/read`, code: 'UNAVAILABLE' },
      { id: `${a}/unordered`, code: 'INVALID_ARGUMENT' },
    ]);
  },

  async 'syncMany takes no ids or 10,000, and rejects more'({ a, table, open }) {
    const feed = await open({ mapsIds: true });
    expect([await feed.syncMany({}), table.reads]).to.deep.equal([NOTHING, []]);
    const ids = times(SYNC_IDS_MAX + 1, (at) => `${a}#${at}`);
    expect(await feed.syncMany(atStart(ids.slice(1)))).to.deep.equal(NOTHING);
    expect(await outcomeOf(feed.syncMany(atStart(ids)))).to.equal('INVALID_ARGUMENT cursor');
  },

  async 'syncMany tells a key from a uid with the same name'({ table, open, write }) {
    const ids = ['7', 'uid:7', '8', 'uid:8'];
    const cursors: Cursors = {};
    for (const id of ids) cursors[id] = await write(id, 'old');
    const seqs = [await write('uid:7', 'of-uid'), await write('8', 'of-key')];
    const result = await (await open({ mapsIds: true })).syncMany(cursors);
    expect([rowsById(result), table.reads.length]).to.deep.equal([{ 'uid:7': 'of-uid', 8: 'of-key' }, 2]);
    expect(after(cursors, result)).to.deep.equal({ ...cursors, 'uid:7': seqs[0], 8: seqs[1] });
  },

  async 'syncMany keeps the cursors of ids with one counter apart'({ a, table, open, begin, write }) {
    const ids = times(5, (at) => `${a}#${at}`) as [string, string, string, string, string];
    const [behind, current, early, ahead, further] = ids;
    const stable = await write(behind, 'row');
    await begin(a);
    const latest = await write(current, 'early');
    const cursors = {
      [behind]: '0',
      [current]: stable,
      [early]: latest,
      [ahead]: FAR_AHEAD,
      [further]: `${FAR_AHEAD}9`,
    };
    const result = await (await open({ mapsIds: true })).syncMany(cursors);
    expect(rowsById(result)).to.deep.equal({ [behind]: 'row', [current]: 'early' });
    expect(after(cursors, result)).to.deep.equal({ ...cursors, [behind]: stable });
    expect(result.errors).to.have.deep.members(
      [ahead, further].map((id) => ({ id, code: 'OUT_OF_RANGE', argument: 'cursor' })),
    );
    expect([table.reads.length, table.raises.flatMap((raise) => raise.ids)]).to.deep.equal([2, [behind]]);
  },

  async 'syncMany reads only after the raise, so a late writer is delivered or rejected'(scene) {
    const { a, table, pause } = scene;
    const { seq, settle } = await scene.reserve(a);
    await settle();
    const commit = (await table.begin(a, seq, ['late']))!;
    table.onRaise = () => pause(100).then(commit);
    const result = await (await scene.open()).syncMany({ [a]: '0' });
    expect(rowsById(result), violation('a row was missed')).to.deep.equal({ [a]: 'late' });
    expect(await table.begin(a, seq, ['later'])).to.equal(undefined);
  },

  async "syncMany reads in its caller's context unless the feed is shared, and never in a transaction"(scene) {
    const { a, b, table, open, write } = scene;
    await Promise.all([write(a, 'row'), write(b, 'row')]);
    for (const shared of [false, true]) await (await open({ shared })).syncMany(atStart([a, b]), { caller: 'ada' });
    const refused = (await open()).syncMany(atStart([a, b]), { isInTransaction: true });
    expect(await outcomeOf(refused)).to.equal('INVALID_ARGUMENT');
    expect(table.reads.map(({ caller }) => caller)).to.deep.equal(['ada', 'ada', 'nobody', 'nobody']);
  },

  async 'syncMany fails as a whole when the feed is closed'({ a, b, table, open, write, until }) {
    await Promise.all([write(a, 'row'), write(b, 'row')]);
    const gate = new Gate();
    table.onRead = (rows) => gate.opened.then(() => rows);
    const feed = await open({ shared: true });
    const running = outcomeOf(feed.syncMany(atStart([a, b])));
    await until(() => table.reads.length === 1);
    await feed.close();
    const later = [atStart([a]), {}].map((cursors) => outcomeOf(feed.syncMany(cursors)));
    expect(await Promise.all([running, ...later])).to.deep.equal(['CLOSED', 'CLOSED', 'CLOSED']);
    gate.open();
    expect(table.reads).to.have.length(1);
  },

  'syncMany keeps all copies equal to the table in random traffic with the mark': (scene) =>
    runRandomTraffic(scene, 0, { usesSyncMany: true }),
  'syncMany keeps all copies equal to the table with shared reads that are cut, without early rows': (scene) =>
    runRandomTraffic(scene, 11, { usesSyncMany: true }),
};

const COSTS: Scenarios = {
  async 'syncMany asks about 500 conversations together, and makes five queries for five news and none without'(scene) {
    const { table, write } = scene;
    const ids = scene.unusedUids(500);
    const cursors = atStart(ids);
    for (const id of ids.slice(0, 20)) cursors[id] = await write(id, 'old');
    const feed = await scene.open({ mapsIds: true, pageSize: 500 });
    const costOf = async (asked: Cursors) => {
      const [commandCount, readCount, raiseCount] = [
        await scene.commandCount(),
        table.reads.length,
        table.raises.length,
      ];
      const { pages, more } = await feed.syncMany(asked);
      const commands = commandCount === undefined ? undefined : (await scene.commandCount())! - commandCount;
      return {
        commands,
        pages: pages.length,
        more,
        reads: table.reads.length - readCount,
        raises: table.raises.length - raiseCount,
      };
    };
    const expectCost = async (asked: Cursors, expected: object) => {
      // The node's count also includes PINGs from earlier follows, so only the lowest count of three calls is checked.
      const costs = [await costOf(asked), await costOf(asked), await costOf(asked)];
      for (const cost of costs) expect(cost).to.include(expected);
      const counts = costs.flatMap(({ commands }) => commands ?? []);
      if (counts.length > 0) expect(Math.min(...counts)).to.be.within(1, scene.commandsPerQuestion);
    };
    // The first call makes one read, because a feed checks one idle counter against the table each minute.
    expect(await costOf(cursors)).to.include({ pages: 0, reads: 1 });
    await expectCost(cursors, { pages: 0, more: false, reads: 0, raises: 0 });
    for (const id of ids.slice(18, 23)) await write(id, 'new');
    await expectCost(cursors, { pages: 5, more: false, reads: 5, raises: 1 });
  },

  async 'syncMany finds a row above its counter with its sample'({ a, table, open }) {
    (await table.begin(a, 1_234_567n, ['wrong']))!();
    const feed = await open();
    expect(await feed.syncMany({ [a]: '0' })).to.deep.equal({ ...NOTHING, errors: [{ id: a, code: 'UNAVAILABLE' }] });
    expect([await feed.syncMany({ [a]: '0' }), table.reads.length]).to.deep.equal([NOTHING, 1]);
  },

  async 'syncMany makes no query for a cursor that cannot move if early rows are off'(scene) {
    const { a, b, table, write } = scene;
    await scene.begin(a, 'slow');
    await Promise.all([write(a, 'early'), write(b, 'stable')]);
    const result = await (await scene.open({ early: false })).syncMany(atStart([a, b]));
    expect([rowsById(result), table.reads.length, result.more]).to.deep.equal([{ [b]: 'stable' }, 1, false]);
  },
};

const LIMITS: Scenarios = {
  async 'syncMany starts no further read once it has a page of rows, and sets more until nothing is left'(scene) {
    const { a, table, write } = scene;
    const ids = times(5, (at) => `${a}/${at}`);
    for (const id of ids) await write(id, 'x', 'y', 'z');
    const feed = await scene.open({ pageSize: 4 });
    const calls = [];
    for (let cursors = atStart(ids); calls.length < 3;) {
      const result = await feed.syncMany(cursors);
      cursors = after(cursors, result);
      calls.push(`${result.pages.flatMap(namesOf).length} ${result.more}`);
    }
    expect([calls, table.reads.length]).to.deep.equal([['6 true', '6 true', '3 false'], 5]);
  },

  async 'syncMany sets more if the only page has left rows out'({ a, open, write }) {
    for (const name of 'abcde') await write(a, name);
    const result = await (await open({ pageSize: 4 })).syncMany({ [a]: '0' });
    expect([rowsById(result), result.more]).to.deep.equal([{ [a]: 'a,b,c,d' }, true]);
  },

  async 'syncMany stays partial until the device has all rows behind a gap'({ a, open, begin, write }) {
    const commit = await begin(a);
    for (const name of 'abcdefghij') await write(a, name);
    const feed = await open({ pageSize: 4 });
    const calls = [];
    for (let resume = '0', partial = true; partial && calls.length < 9;) {
      const result = await feed.syncMany({ [a]: resume });
      [resume, partial] = [result.pages[0]?.resume ?? resume, result.partial];
      calls.push(`${rowsById(result)[a]} ${result.more}`);
    }
    await commit();
    expect(calls).to.deep.equal(['a,b,c,d false', 'e,f,g,h false', 'i,j false']);
  },

  async 'syncMany reads 100 ids, and sets more only if a cursor has moved'({ a, table, open, begin }) {
    // As after a crash, the counter is above every cursor, and nothing new is stable.
    const commit = await begin(a);
    const cursors = atStart(times(READ_IDS_MAX + 20, (at) => `${a}#${at}`));
    const feed = await open({ mapsIds: true, hasMark: false });
    expect([await feed.syncMany(cursors), table.reads.length]).to.deep.equal([
      { ...NOTHING, partial: true },
      READ_IDS_MAX,
    ]);
    await commit();
    const first = await feed.syncMany(cursors);
    const second = await feed.syncMany(after(cursors, first));
    expect([first, second].map(({ pages, more }) => `${pages.length} ${more}`)).to.deep.equal(['100 true', '20 false']);
  },

  async 'syncMany begins at a random id, so busy ids do not starve the others'({ a, open, write }) {
    const ids = times(3, (at) => `${a}/${at}`);
    for (const id of ids) await write(id, 'row');
    const feed = await open({ pageSize: 1, hasMark: false });
    const served = new Set<string>();
    // The cursors stay at 0, so each id could fill every call.
    for (let count = 0; count < 100 && served.size < ids.length; count++) {
      const { pages } = await feed.syncMany(atStart(ids));
      expect(pages).to.have.length(1);
      served.add(pages[0]!.id);
    }
    expect([...served]).to.have.members(ids);
  },

  async 'syncMany prefers a cursor that can move after its raise to early rows and busy marks'(scene) {
    const { a, b, table, begin, write } = scene;
    const ids = times(20, (at) => `${a}/${at}`);
    for (const id of ids.slice(0, 10)) await begin(id).then(() => write(id, 'early'));
    for (const id of ids.slice(10)) await write(id, 'stable').then(() => begin(id));
    const seq = await write(b, 'row');
    // Answer a waiting raise at once, because waiting would only delay the test.
    table.onRaise = ({ waitMs }) => (waitMs === undefined ? undefined : '0');
    const feed = await scene.open({ pageSize: 1 });
    const page = { id: b, ...pageAt(b, seq, { rows: [`${seq}:row:`] }) };
    for (let count = 0; count < 3; count++)
      expect(await feed.syncMany(atStart([...ids, b]))).to.deep.equal({
        pages: [page],
        errors: [],
        more: true,
        partial: true,
      });
    await feed.close();
  },

  async 'syncMany stops asking and raising once 100 cursors can move'({ a, b, table, open, write }) {
    await write(a);
    // Every second id has a cursor that is too high, so the errors show how many ids the feed has asked about.
    const cursors = Object.fromEntries<string>(
      times(3 * BATCH_ITEMS_MAX, (at) => (at % 2 === 0 ? [`${a}#${at}`, '0'] : [`${b}#${at}`, FAR_AHEAD])),
    );
    const { pages, errors, more } = await (await open({ mapsIds: true })).syncMany(cursors);
    expect([pages.length, errors.length, more]).to.deep.equal([READ_IDS_MAX, BATCH_ITEMS_MAX / 2, true]);
    expect(table.raises.flatMap(({ ids }) => ids)).to.have.length(READ_IDS_MAX);
  },

  async 'syncMany finds one id with news behind thousands of others'({ a, b, open, write }) {
    await write(b, 'row');
    const cursors = atStart([...times(3 * BATCH_ITEMS_MAX, (at) => `${a}#${at}`), b]);
    const result = await (await open({ mapsIds: true })).syncMany(cursors);
    expect([rowsById(result), result.more]).to.deep.equal([{ [b]: 'row' }, false]);
  },

  async 'syncMany gives up after 100 failed raises'({ a, table, open, write }) {
    await write(a);
    table.onRaise = failDatabase;
    const cursors = atStart(times(3 * READ_IDS_MAX, (at) => `${a}#${at}`));
    const { pages, errors, more } = await (await open({ mapsIds: true })).syncMany(cursors);
    expect([pages, errors.length, more, table.reads]).to.deep.equal([[], READ_IDS_MAX, false, []]);
  },

  async 'syncMany starts no further read after three timeouts of a database that hangs'(scene) {
    const { a, table } = scene;
    await scene.write(a);
    const gate = new Gate();
    table.onRead = (rows) => gate.opened.then(() => rows);
    const feed = await scene.open({ mapsIds: true, shared: true, hasMark: false, timeoutMs: 300 });
    const { errors } = await feed.syncMany(atStart(times(20, (at) => `${a}#${at}`)));
    gate.open();
    expect(errors.length).to.be.within(1, READ_TIMEOUTS_MAX + 1);
    expect(errors[0]?.code).to.equal('TIMEOUT');
  },
};

/** These scenarios check syncMany, with which one device syncs many conversations. */
export const SYNC_MANY_SCENARIOS: Scenarios = { ...RESULTS, ...COSTS, ...LIMITS };

export function atStart(ids: readonly string[]): Cursors {
  return Object.fromEntries(ids.map((id) => [id, '0']));
}

/** Returns the cursors that a device has after a result. */
export function after(cursors: Cursors, { pages }: ManyPages): Cursors {
  return { ...cursors, ...Object.fromEntries(pages.map(({ id, cursor }) => [id, cursor])) };
}

export function rowsById({ pages }: ManyPages): Record<string, string> {
  return Object.fromEntries(pages.map((page) => [page.id, namesOf(page).join()]));
}
