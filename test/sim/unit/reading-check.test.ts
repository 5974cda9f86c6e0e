import { expect } from 'chai';
import { ReadingCheck } from '../reading-check.ts';

/** One reader of uid 1, and a writer that may store number 5 until 100 ms. */
function setUp(holdsReading = true) {
  const time = { nowMs: 0 };
  const reports: string[] = [];
  const situations: string[] = [];
  const check = new ReadingCheck({
    nowMs: () => time.nowMs,
    report: (why) => reports.push(why),
    reached: (name) => situations.push(name),
    holdsReading,
  });
  const cursor = check.addCursor('r1', 1n);
  const held = { counter: 1n, seq: 5n, writer: 'w1', dueMs: 100 };
  const steps = {
    hold: () => check.hold(held),
    commit: () => check.commit(held),
    acknowledge: () => check.acknowledge(held),
    expire: () => (time.nowMs = 100),
    readBelow: () => check.read(cursor, { after: cursor.after, upTo: 4n }),
    read: () => check.read(cursor, { after: cursor.after, upTo: 5n }),
    skip: () => check.read(cursor, { after: cursor.after + 1n, upTo: 9n }),
  };
  const play = (script: string): void => {
    for (const step of script.split(' ')) steps[step as keyof typeof steps]();
  };
  return { check, cursor, reports, situations, play };
}

describe('ReadingCheck', () => {
  for (const [name, script] of [
    ['a reader that waits for the commit', 'hold readBelow commit read acknowledge'],
    ['a missed late record that is not acknowledged as in time', 'hold expire read commit'],
    ['a late record that no reader had passed', 'hold expire commit read acknowledge'],
  ] as const) {
    it(`accepts ${name}`, () => {
      const { play, reports } = setUp();
      play(script);
      expect(reports).to.deep.equal([]);
    });
  }

  for (const [name, script, why] of [
    ['a reader that passes a held number', 'hold read', 'may store 5 for another 100.000 ms'],
    ['a number that arrives behind a reader', 'read hold', 'may store 5'],
    ['a missed record acknowledged as in time', 'hold expire read commit acknowledge', 'was told that 5 was in time'],
    ['a cursor that goes back', 'read readBelow', 'stands at 5 and got (5, 4]'],
    ['a gap between two ranges', 'read skip', 'stands at 5 and got (6, 9]'],
  ] as const) {
    it(`reports ${name}`, () => {
      const { play, reports } = setUp();
      play(script);
      expect(reports).to.have.length(1);
      expect(reports[0]).to.include(why);
    });
  }

  it('counts a miss without reporting it when clocks exceed the drift bound', () => {
    const { play, reports, situations } = setUp(false);
    play('hold read');
    expect({ reports, situations }).to.deep.equal({ reports: [], situations: ['reader.missedBeyondDrift'] });
  });

  it('cursorBehind returns a reader until it has passed every number, and its lag is measured', () => {
    const { play, check, cursor } = setUp();
    play('hold readBelow');
    expect(check.cursorBehind(0)).to.equal(cursor);
    play('expire read');
    expect(check.cursorBehind(0)).to.equal(undefined);
    expect(check.longestLagMs).to.equal(100);
  });
});
