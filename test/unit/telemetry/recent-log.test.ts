import { expect } from 'chai';
import { createLog, RECENT_CHARS_MAX, RecentLog } from '../../../src/telemetry/log.ts';

describe('the recent log', () => {
  it('keeps the newest lines that fit its limit', () => {
    const recent = new RecentLog();
    const log = createLog({
      node: 'n',
      threshold: { isWritten: () => true },
      sink: { write: () => undefined },
      recent,
    });
    for (const event of ['one', 'two', 'three'])
      log.write('info', event, { filler: 'x'.repeat(RECENT_CHARS_MAX * 0.4) });
    expect(recent.read().map((line) => (line as { event: string }).event)).to.deep.equal(['two', 'three']);
  });
});
