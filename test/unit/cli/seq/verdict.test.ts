import { expect } from 'chai';
import { parseSentAtMs } from '../../../../src/cli/seq/stable.ts';
import { judge } from '../../../../src/cli/seq/verdict.ts';
import type { ExplainCounterResponse } from '../../../../src/rpc/gen/seqsvr/v1/inspect.ts';

type Facts = Partial<ExplainCounterResponse>;

const QUIET = { owner: 'a1', keySlot: 7, hold: '', leftMs: 0, openCount: 0, overdue: [], knownForMs: 600_000 };
const open = (ageMs: number) => ({ seq: 5n, id: 'm-5', caller: '10.0.0.7:1', ageMs });
const ended = (endedAgoMs: number, settledAfterMs?: number) => ({ ...open(endedAgoMs), endedAgoMs, settledAfterMs });

function verdictFor(
  present: Facts,
  { former = [] as Facts[], latest = 5n, key = 'ada', sentAgoMs = undefined as number | undefined } = {},
) {
  const explanations = { present: { ...QUIET, ...present }, former: former.map((one) => ({ ...QUIET, ...one })) };
  return judge({ key }, explanations, { latest, sentAgoMs });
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

  describe('with the time of a message', () => {
    const facts: Facts = {
      takeoverAgoMs: 500_000,
      plainBeganAgoMs: 400_000,
      plainAgoMs: 200_000,
      slow: { ...ended(300_000, 8_000), ageMs: 308_000 },
      overdue: [{ ...ended(100_000), ageMs: 112_000 }],
    };
    const present: Facts = { ...facts, hold: 'reservation', reservation: open(3_000) };
    for (const [cause, sentAgoMs] of [
      ['takeover', 560_000],
      ['takeover', 505_000],
      ['none', 450_000],
      ['plainNumber', 350_000],
      ['slowWriter', 305_000],
      ['plainNumber', 297_000],
      ['unfinishedWriter', 110_000],
      ['none', 50_000],
      ['unfinishedWriter', 2_000],
    ] as const)
      it(`is ${cause} for one sent ${sentAgoMs} ms ago`, () =>
        expect(verdictFor(present, { sentAgoMs }).cause).to.equal(cause));

    it('says that the owner has not seen a message from before its takeover', () => {
      const { cause, evidence } = verdictFor({ takeoverAgoMs: 46_000, knownForMs: 58_000 }, { sentAgoMs: 70_000 });
      expect([cause, evidence.at(-1)]).to.deep.equal([
        'takeover',
        'the message was sent 1m10s ago, before a1 knew this counter',
      ]);
    });

    it('takes the time as JSON, PostgreSQL and date print it', () => {
      const sentAtMs = Date.UTC(2026, 0, 31, 12);
      for (const text of ['2026-01-31T12:00:00Z', '2026-01-31 13:00:00.000123+01', 'Sat Jan 31 12:00:00 UTC 2026'])
        expect(parseSentAtMs(text, sentAtMs + 60_000), text).to.equal(sentAtMs);
    });

    it('refuses a time that is no date, too old or in the future', () => {
      for (const text of ['12:00', '5', '2026-01-31T11:49:00Z', '2026-01-31T13:00:00Z'])
        expect(() => parseSentAtMs(text, Date.UTC(2026, 0, 31, 12)), text).to.throw(
          /within the last 10m, such as 2026/,
        );
    });
  });

  it('says that a counter has no numbers', () =>
    expect(verdictFor({}, { latest: 0n }).cause).to.equal('unusedCounter'));

  it('names the check that tells a stuck transaction from a dead or slow writer', () => {
    const { summary, next } = verdictFor({ overdue: [ended(1_000)] });
    expect([summary, next].join()).to.match(/cannot tell.*seqsvr_mark\.holders/);
  });

  it('suggests a sample of calls only while plain numbers hold the counter', () => {
    expect(verdictFor({ hold: 'plain', plainAgoMs: 0 }).next).to.include('seq busiest');
    expect(verdictFor({ hold: 'reservation', reservation: open(5), plainAgoMs: 0 }).next).to.include('seq busiest');
    const past = { plainBeganAgoMs: 72_000, plainAgoMs: 60_000 };
    for (const { cause, next } of [verdictFor(past), verdictFor({}, { former: [past], sentAgoMs: 65_000 })]) {
      expect(cause).to.equal('plainNumber');
      expect(next).to.include('at that time').and.not.to.include('busiest');
    }
  });

  it('includes the delays at a former owner, and admits that earlier ones may be missing', () => {
    const { cause, evidence } = verdictFor({ knownForMs: 5_000 }, { former: [{ owner: 'a2', takeoverAgoMs: 65_000 }] });
    expect([cause, ...evidence.slice(1)]).to.deep.equal([
      'takeover',
      '1m5s ago, readers last waited for a takeover by a2',
      'a1 knows only the last 5s, so earlier delays may be missing',
      'this verdict is on the last delay; --sent TIME gives the one for a particular message',
    ]);
  });

  it('escapes the invisible characters of a key', () => {
    expect(verdictFor({}, { key: 'ada\u200b' }).evidence[0]).to.include(String.raw`key "ada\u200b" in`);
  });
});
