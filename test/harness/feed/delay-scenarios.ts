import { expect } from 'chai';
import { HELD_MARK_MS, SLOW_SLOT_MS, WARNED_COUNTERS_MAX } from '../../../src/client/delay-warnings.ts';
import { LATE_ROW_MS, OFTEN_COUNT } from '../../../src/client/feed/gaps.ts';
import { Copy, failDatabase, type Scenarios, type Scene, type TestedFeed } from './scene.ts';

/** An earlier scenario may have used up the client's warning of this minute. */
const WARNING_LIMIT_MS = 90_000;

const warningsOf = (feed: TestedFeed, text: string): string[] => feed.warnings.filter((line) => line.includes(text));

/** It is longer than a truncated value, and ends with a control character and an invisible one. */
const awkwardIdOf = (scene: Scene): string => `${scene.a}#${'x'.repeat(100)}\u001b\u200b`;
const shownIdOf = (scene: Scene): RegExp => new RegExp(`${scene.a}#x{100}\\\\(u00|x)1b\\\\u200b['"]`);

/** Repeats `stop`, which makes the cursor wait once, until the library has warned. Returns the warnings. */
async function warningsAfterGaps(scene: Scene, feed: TestedFeed, stop: () => Promise<unknown>): Promise<string[]> {
  const endMs = scene.nowMs() + WARNING_LIMIT_MS;
  for (let count = 0; warningsOf(feed, 'for numbers whose rows').length === 0 && scene.nowMs() < endMs; count++) {
    await stop();
    if (count < OFTEN_COUNT - 1) expect(warningsOf(feed, 'for numbers whose rows')).to.deep.equal([]);
  }
  return warningsOf(feed, 'for numbers whose rows');
}

/** What a library says about the delays that no server can see. */
export const DELAY_SCENARIOS: Scenarios = {
  async 'warns once of each mark that an open transaction holds, but not before 5 s (long)'(scene) {
    const { a, b, write, until, pause, nowMs } = scene;
    const feed = await scene.open();
    const startMs = nowMs();
    for (const id of [a, b]) {
      // Its reservation has ended, so only the mark holds the cursor.
      const { seq, settle } = await scene.reserve(id);
      await scene.table.begin(id, seq, ['stuck']);
      await settle();
      await write(id, 'row');
      Copy.following(feed.follow(id, '0'));
    }
    await until(() => warningsOf(feed, 'the mark of').length > 0, WARNING_LIMIT_MS);
    expect(nowMs() - startMs).to.be.at.least(HELD_MARK_MS);
    await until(() => warningsOf(feed, 'the mark of').length > 1, WARNING_LIMIT_MS);
    await pause(1_000);
    const warnings = warningsOf(feed, 'the mark of');
    for (const id of [a, b])
      expect(warnings.join('\n')).to.match(new RegExp(`${id}.*seqsvr_mark\\.holders.*#a-transaction-holds-the-mark`));
    expect([warnings.length, feed.reported]).to.deep.equal([2, []]);
  },

  async 'warns once of reads that wait seconds for a slot (long)'({ a, b, table, open, write, until, pause, nowMs }) {
    await Promise.all([write(a, 'row'), write(b, 'row')]);
    table.onRead = (rows, { id }) => pause(id === a ? SLOW_SLOT_MS + 1_000 : 0).then(() => rows);
    const feed = await open({ concurrency: 1 });
    for (const endMs = nowMs() + WARNING_LIMIT_MS; warningsOf(feed, 'for a slot').length === 0 && nowMs() < endMs;) {
      const readCount = table.reads.length;
      const slow = feed.sync(a, '0');
      await until(() => table.reads.length > readCount);
      await Promise.all([slow, feed.sync(b, '0'), feed.sync(b, '0')]);
      await pause(200);
    }
    const [warning, ...others] = warningsOf(feed, 'for a slot');
    expect(warning).to.match(new RegExp(`${b}.* waited \\d+ s .* raise its concurrency.*#reads-wait-for-a-slot`, 'i'));
    expect([others, feed.reported]).to.deep.equal([[], []]);
  },

  async 'warns once of a cursor that often waits for late rows, with its whole id (long)'(scene) {
    const [feed, id] = [await scene.open({ hasMark: false, mapsIds: true }), awkwardIdOf(scene)];
    const copy = Copy.following(feed.follow(id, '0'));
    const [warning, ...others] = await warningsAfterGaps(scene, feed, async () => {
      const [{ seq, settle }, readCount] = [await scene.reserve(id), scene.table.reads.length];
      await settle();
      await scene.until(() => scene.table.reads.length > readCount);
      (await scene.table.begin(id, seq, [`${seq}`]))!();
      await scene.until(() => copy.cursor === `${seq}`);
      await scene.pause(200);
    });
    expect(warning)
      .to.match(shownIdOf(scene))
      .and.match(/appear late.* transaction .* replica/);
    expect(others).to.deep.equal([]);
  },

  async 'warns of a single row that appears seconds late, for a limited number of counters (long)'(scene) {
    const feed = await scene.open({ hasMark: false });
    const ids = Array.from({ length: 3 * WARNED_COUNTERS_MAX }, (_, index) => `${scene.a}-${index}`);
    await Promise.all(
      ids.map(async (id) => {
        const copy = Copy.following(feed.follow(id, '0'));
        await scene.write(id, 'first');
        await scene.until(() => copy.cursor !== '0');
        const { seq, settle } = await scene.reserve(id);
        await settle();
        await scene.pause(LATE_ROW_MS + 1_000);
        (await scene.table.begin(id, seq, ['late']))!();
        await scene.until(() => copy.cursor === `${seq}`);
      }),
    );
    await scene.pause(200);
    const warnings = warningsOf(feed, 'appear late');
    // An earlier scenario may have named a counter in this minute, and the next minute may have begun.
    expect(warnings.length).to.be.within(WARNED_COUNTERS_MAX - 1, 2 * WARNED_COUNTERS_MAX);
    for (const warning of warnings) expect(warning).to.match(new RegExp(`${scene.a}-.*#a-number-has-no-row`));
  },

  async 'warns of a cursor that often waits for rows that never appear (long)'(scene) {
    const feed = await scene.open({ hasMark: false });
    Copy.following(feed.follow(scene.a, '0'));
    const [warning] = await warningsAfterGaps(scene, feed, async () => {
      await scene.write(scene.a, `${scene.nowMs()}`);
      await (await scene.reserve(scene.a)).settle();
      await scene.pause(1_500);
    });
    expect(warning).to.match(new RegExp(`${scene.a}.* never appear.* filtered`));
  },

  async "names the whole id in the errors of its own rules, and leaves a database's error alone"(scene) {
    const [feed, id] = [await scene.open({ mapsIds: true, shared: true }), awkwardIdOf(scene)];
    for (const name of 'ab') await scene.write(id, name);
    const causeOfSync = () =>
      feed.sync(id, '0').then(
        () => 'none',
        (error: Error) => `${error.message} ${String(error.cause)}`,
      );
    scene.table.onRaise = () => 'nonsense';
    expect(await causeOfSync())
      .to.match(/^INVALID_ARGUMENT /)
      .and.match(shownIdOf(scene));
    scene.table.onRaise = () => undefined;
    scene.table.onRead = (rows) => rows.reverse();
    expect(await causeOfSync())
      .to.match(/^INVALID_ARGUMENT .* order/)
      .and.match(shownIdOf(scene));
    scene.table.onRead = failDatabase;
    expect(await causeOfSync())
      .to.match(/^database /)
      .and.not.include(scene.a);
  },
};
