import { expect } from 'chai';
import { HELD_MARK_MS, SLOW_SLOT_MS } from '../../../src/client/delay-warnings.js';
import { Copy, type Scenarios, type TestedFeed } from './scene.js';

/** An earlier scenario may have used up the client's warning of this minute. */
const WARNING_LIMIT_MS = 90_000;

const warningsOf = (feed: TestedFeed, text: string): string[] => feed.warnings.filter((line) => line.includes(text));

/** What a library says about the delays that no server can see. */
export const DELAY_SCENARIOS: Scenarios = {
  async 'warns once of marks that an open transaction holds, but not before 15 s (long)'(scene) {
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
    await pause(1_000);
    const [warning, ...others] = warningsOf(feed, 'the mark of');
    expect(warning).to.match(new RegExp(`(${a}|${b}).* end that transaction`));
    expect([others, feed.reported]).to.deep.equal([[], []]);
  },

  async 'warns once of reads that wait seconds for a slot (long)'({ a, b, table, open, write, until, pause, nowMs }) {
    await Promise.all([write(a, 'row'), write(b, 'row')]);
    table.onRead = (rows, { id }) => pause(id === a ? SLOW_SLOT_MS + 1_000 : 0).then(() => rows);
    const feed = await open({ concurrency: 1 });
    for (const endMs = nowMs() + WARNING_LIMIT_MS; warningsOf(feed, 'for a slot').length === 0 && nowMs() < endMs; ) {
      const readCount = table.reads.length;
      const slow = feed.sync(a, '0');
      await until(() => table.reads.length > readCount);
      await Promise.all([slow, feed.sync(b, '0'), feed.sync(b, '0')]);
      await pause(200);
    }
    const [warning, ...others] = warningsOf(feed, 'for a slot');
    expect(warning).to.match(new RegExp(`${b}.* waited \\d+ s .* raise its concurrency`, 'i'));
    expect([others, feed.reported]).to.deep.equal([[], []]);
  },
};
