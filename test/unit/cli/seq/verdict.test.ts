import { expect } from 'chai';
import { judge } from '../../../../src/cli/seq/verdict.js';
import type { ExplainCounterResponse } from '../../../../src/rpc/gen/seqsvr/v1/inspect.js';

type Facts = Partial<ExplainCounterResponse>;

const QUIET = { owner: 'a1', keySlot: 7, hold: '', leftMs: 0, openCount: 0, overdue: [], knownForMs: 600_000 };
const open = (ageMs: number) => ({ seq: 5n, id: 'm-5', caller: '10.0.0.7:1', ageMs });
const ended = (endedAgoMs: number, settledAfterMs?: number) => ({ ...open(endedAgoMs), endedAgoMs, settledAfterMs });

function verdictFor(present: Facts, { former = [] as Facts[], latest = 5n, key = 'ada' } = {}) {
  const explanations = { present: { ...QUIET, ...present }, former: former.map((one) => ({ ...QUIET, ...one })) };
  return judge({ key }, explanations, latest);
}

describe('the verdict of seq stable', () => {
  const rows: readonly [string, string, Facts][] = [
    ['none', 'a quiet counter', {}],
    ['none', 'an ordinary open write', { hold: 'reservation', reservation: open(20) }],
    ['unfinishedWriter', 'a write that is open for seconds', { hold: 'reservation', reservation: open(3_000) }],
    ['unfinishedWriter', 'an expired reservation', { overdue: [ended(60_000)] }],
    ['slowWriter', 'a late settle', { overdue: [ended(60_000, 15_000)] }],
    ['slowWriter', 'a late cancel', { overdue: [{ ...ended(60_000, 15_000), isCancelled: true }] }],
    ['slowWriter', 'a slow write that was in time', { slow: ended(60_000, 8_000) }],
    [
      'unfinishedWriter',
      'a stuck transaction, behind which a later write was slow',
      { overdue: [ended(53_000)], slow: ended(27_000, 3_100) },
    ],
    ['takeover', 'a present takeover after a plain number', { hold: 'takeover', plainAgoMs: 0 }],
    ['takeover', 'a takeover nine minutes ago', { takeoverAgoMs: 540_000 }],
    ['plainNumber', 'a plain number after a takeover', { takeoverAgoMs: 9_000, plainAgoMs: 1_000 }],
    [
      'plainNumber',
      'a plain number behind a young write',
      { hold: 'reservation', reservation: open(5), plainAgoMs: 0 },
    ],
    ['none', 'delays of over ten minutes ago', { plainAgoMs: 601_000, overdue: [ended(700_000)] }],
  ];
  for (const [cause, situation, facts] of rows)
    it(`is ${cause} for ${situation}`, () => expect(verdictFor(facts).cause).to.equal(cause));

  it('says that a counter has no numbers', () =>
    expect(verdictFor({}, { latest: 0n }).cause).to.equal('unusedCounter'));

  it('names the check that tells a stuck transaction from a dead or slow writer', () => {
    const { summary, next } = verdictFor({ overdue: [ended(1_000)] });
    expect([summary, next].join()).to.match(/cannot tell.*seqsvr_mark\.holders/);
  });

  it('includes the delays at a former owner, and admits that earlier ones may be missing', () => {
    const { cause, evidence } = verdictFor({ knownForMs: 5_000 }, { former: [{ owner: 'a2', takeoverAgoMs: 65_000 }] });
    expect([cause, ...evidence.slice(1)]).to.deep.equal([
      'takeover',
      '1m5s ago, readers last waited for a takeover by a2',
      'a1 knows only the last 5s, so earlier delays may be missing',
    ]);
  });

  it('escapes the invisible characters of a key', () => {
    expect(verdictFor({}, { key: 'ada\u200b' }).evidence[0]).to.include(String.raw`key "ada\u200b" in`);
  });
});
