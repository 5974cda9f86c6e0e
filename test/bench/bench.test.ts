import { expect } from 'chai';
import { measureIdleTurns } from './chores/turns.ts';
import { closedLoop } from './clients/closed-loop.ts';
import { parseWrk } from './clients/generators.ts';
import { featureCell } from './features/loads.ts';
import { checkGuards, type Guard, GUARDS, isGuarded } from './guards.ts';
import { SYSTEMS } from './loads.ts';
import { Inboxes } from './online/inboxes.ts';
import { EXTRA_ROUNDS_MAX, measureOnlineTurns, onlineLoad, turnsOf } from './online/online.ts';
import { BUILDS } from './previous.ts';
import { Stage } from './stage.ts';
import { GUARDED_PARTS, parseOptions, type Part, PARTS } from './options.ts';
import { costsOf, report } from './report.ts';
import { Results } from './results.ts';
import { openLoop } from './wire/open-loop.ts';

describe('bench', () => {
  it('Results.ratio returns the median of per-round ratios, skipping rounds without the baseline', () => {
    const results = new Results();
    for (const callsPerSecond of [900, 800, 1]) results.add(['load', 'ours'], { callsPerSecond });
    for (const callsPerSecond of [100, 200]) results.add(['load', 'other'], { callsPerSecond });
    expect(results.ratio('callsPerSecond', ['load', 'ours'], ['load', 'other'])).to.equal(6.5);
    expect(results.median('callsPerSecond', ['load', 'ours'])).to.equal(800);
    expect(results.median('serverUs', ['load', 'ours'])).to.be.NaN;
  });

  it('report compares with each Redis setup and prints only measured figures', () => {
    const results = new Results();
    results.add(['50 × 1', SYSTEMS.one], { callsPerSecond: 10_040, serverUs: 60 });
    results.add(['50 × 1', SYSTEMS.redis], { callsPerSecond: 20_000, serverUs: 20 });
    results.add(['50 × 1', SYSTEMS.waiting], { callsPerSecond: 5_000, serverUs: 30 });
    expect(report(results).match(/^(##|\| 50).*/gm)).to.deep.equal([
      '## The Node client compared with Redis',
      '| 50 × 1 | 1 | 10,000 | 0.50 × | - | 2.0 × | 60 | 3.0 × | - | 2.0 × |',
      '## The cost of a single call',
      '## Guards',
      '| 50 × 1: server CPU relative to Redis with `WAIT` | ≤ 0.9 | 2 | no |',
    ]);
  });

  it('report gives the ratio of each round of the recommended setup, and their range', () => {
    const results = new Results();
    const load = 'recommended, 50 × 8';
    for (const callsPerSecond of [300, 180, 440]) results.add([load, SYSTEMS.small], { callsPerSecond });
    for (const callsPerSecond of [100, 200, 400]) results.add([load, SYSTEMS.replicated], { callsPerSecond });
    expect(report(results).match(/^\| (50|p).*/gm)).to.deep.equal([
      '| 50 × 8, calls/s | 300 | 200 | 1.10 | 0.90 to 3.00 | 3.00, 0.90, 1.10 |',
    ]);
  });

  it('report compares each interface with the cheapest one for a feature', () => {
    const results = new Results();
    const load = { feature: 'writeMany', size: 500, callerCount: 8 } as const;
    results.add(featureCell('one node', load, 'Go'), { totalUs: 200 });
    results.add(featureCell('one node', load, 'HTTP'), { totalUs: 500 });
    expect(report(results).match(/^(##|\| `).*/gm)).to.deep.equal([
      '## Every feature on one node',
      '| `writeMany`, 500 keys | 8 | 200 | - | 1.0 | - | - | - | 2.5 | - |',
    ]);
  });

  for (const { measure, bound, figure, cell, per } of GUARDS)
    it(`breaks the guard "${measure}" 1 % beyond its bound, but not 1 % within`, () => {
      const holdsAt = (factor: number) => {
        const results = new Results();
        results.add(cell, { [figure]: factor * bound * (typeof per === 'number' ? per : 7) });
        if (typeof per !== 'number') results.add(per, { [figure]: 7 });
        return checkGuards(results).map(({ holds }) => holds);
      };
      expect([0.99, 1.01].flatMap(holdsAt)).to.deep.equal([true, false]);
    });

  it("compares the longest turn of any round with the release's, which may play again to show it", async () => {
    const outcomeOf = async (own: number[], released: number[]) => {
      const stage = new Stage(parseOptions(['--rounds', '3'])!, '');
      const turnsMs: Record<string, number[]> = { [BUILDS[0]]: own, [BUILDS[1]]: released };
      await measureOnlineTurns(stage, (_, { library, deviceCount, system }) => {
        if (library === 'Go')
          stage.results.add([onlineLoad(library, deviceCount, 'restart'), turnsOf(system)], {
            longestLessGcMs: turnsMs[system]!.shift() ?? 12,
          });
        return Promise.resolve();
      });
      return [checkGuards(stage.results).every(({ holds }) => holds), stage.results.samples.length];
    };
    expect(await outcomeOf([40, 40, 12], [12, 12, 30])).to.deep.equal([true, 6]);
    expect(await outcomeOf([40, 40, 40], [12, 12, 12, 12, 30])).to.deep.equal([true, 8]);
    expect(await outcomeOf([12, 70, 12], [30, 30, 30])).to.deep.equal([false, 6 + EXTRA_ROUNDS_MAX]);
  });

  it('with --guards, measures only guarded loads and counts a guard without a measurement as broken', () => {
    expect(parseOptions(['--guards'])).to.include({ isGuardRun: true, parts: GUARDED_PARTS });
    expect(parseOptions(['--guards', '--only', 'http'])).to.deep.include({ parts: ['http'], isGuardRun: true });
    expect(() => parseOptions(['--guards', '--small'])).to.throw('must not be combined');
    expect([isGuarded(['HTTP', SYSTEMS.http]), isGuarded(['1 × 1', SYSTEMS.socket])]).to.deep.equal([true, false]);
    const brokenOf = (requiredParts: readonly Part[]) =>
      checkGuards(new Results(), { requiredParts }).filter(({ holds }) => !holds);
    expect(brokenOf(GUARDED_PARTS)).to.have.length(GUARDS.length);
    expect(brokenOf(['http'])).to.have.length(2);
  });

  it('has no guard on a rate or on elapsed time, unless it is calibrated to the machine or set by a delay', () => {
    const isPortable = ({ measure }: Guard): boolean => /fast processor|^Forwarded: /.test(measure);
    const figures = new Set(GUARDS.filter((guard) => !isPortable(guard)).map(({ figure }) => figure));
    for (const figure of ['callsPerSecond', 'deliveryMs', 'writeMs', 'startMs', 'p50Ms', 'p99Ms', 'p999Ms'])
      expect(figures).not.to.include(figure);
  });

  it('counts one late collection as warming up, but a long turn in every period as that of a timer', async () => {
    const longestOf = async (...periodsMs: number[]) => {
      const { warming, timers } = await measureIdleTurns(async () => ({
        longestMs: periodsMs.shift()!,
        longestWithoutGcMs: 1,
      }));
      return [warming.longestMs, timers.longestMs];
    };
    expect(await longestOf(30, 2)).to.deep.equal([30, 2]);
    expect(await longestOf(30, 100, 2)).to.deep.equal([100, 2]);
    expect(await longestOf(30, 100, 100, 100)).to.deep.equal([100, 100]);
  });

  it('Inboxes counts a record as unread until each device has a range that covers it after its commit', () => {
    const inboxes = new Inboxes(2);
    inboxes.read(6, { after: 0, showUpTo: 5 }, 0);
    inboxes.store(3, 5n).writtenAtMs = 10;
    inboxes.read(6, { after: 5, showUpTo: 9 }, 20);
    inboxes.read(7, { after: 0, showUpTo: 4 }, 20);
    expect(inboxes.unreadCount).to.equal(2);
    inboxes.read(7, { after: 4, showUpTo: 5 }, 40);
    expect(inboxes).to.include({ unreadCount: 1, longestDeliveryMs: 30 });
  });

  it('costsOf separates the CPU cost per message from the cost per operation', () => {
    const results = new Results();
    results.add(['50 × 1', SYSTEMS.one], { serverUs: 16.5, callsPerFrame: 1 });
    results.add(['1 × 256', SYSTEMS.one], { serverUs: 0.625, callsPerFrame: 128 });
    expect(costsOf(results)).to.deep.equal({ messageUs: 16, operationUs: 0.5 });
  });

  it('closedLoop keeps one call in flight per caller and counts all calls', async () => {
    const answers: (() => void)[] = [];
    const connection = { call: () => new Promise<void>((answer) => void answers.push(answer)), close: () => undefined };
    const counted = closedLoop([connection, connection], { callers: 3, counterCount: 10, end: Promise.resolve() });
    expect(answers).to.have.length(6);
    for (const answer of answers) answer();
    expect(await counted).to.equal(6);
  });

  it('openLoop starts calls on schedule without waiting for responses', async () => {
    let nowMs = 0;
    const calls: { readonly atMs: number; readonly answer: () => void }[] = [];
    const sleep = (ms: number): void => {
      nowMs += ms;
      if (nowMs === 10) for (const { answer } of calls) answer();
    };
    const call = () => new Promise<void>((answer) => void calls.push({ atMs: nowMs, answer }));
    await openLoop(call, { ratePerSecond: 500, seconds: 0.004, warmUpSeconds: 0.002 }, { nowMs: () => nowMs, sleep });
    expect(calls.map(({ atMs }) => atMs)).to.deep.equal([0, 2, 4]);
  });

  it('openLoop and closedLoop reject with the first failed call', async () => {
    const call = () => Promise.reject(new Error('no number'));
    const outcomes = await Promise.allSettled([
      openLoop(call, { ratePerSecond: 1_000, seconds: 1, warmUpSeconds: 0 }),
      closedLoop([{ call, close: () => undefined }], { callers: 1, counterCount: 1, end: Promise.resolve() }),
    ]);
    for (const outcome of outcomes) expect(outcome).to.have.nested.property('reason.message', 'no number');
  });

  it('parseWrk returns the request count, and throws if wrk reported a failed request', () => {
    const summary = '  1234 requests in 1.00s, 200KB read\n';
    expect(parseWrk(summary)).to.equal(1_234);
    for (const text of ['', `${summary}  Non-2xx or 3xx responses: 1`, `${summary}  Socket errors: connect 0, read 1`])
      expect(() => parseWrk(text)).to.throw('did not get a number');
  });

  it('parseOptions parses valid options and names the rule that an invalid one breaks', () => {
    expect(parseOptions(['--help'])).to.equal(undefined);
    expect(parseOptions([])).to.deep.include({ parts: PARTS, allocs: [1, 3] });
    expect(parseOptions(['--quick', '--only', '50x8,wire', '--allocs', '3'])).to.deep.include({
      parts: ['50x8', 'wire'],
      allocs: [3],
      rounds: 1,
      loadRounds: 1,
    });
    expect(() => parseOptions(['--only', 'nxt'])).to.throw(/--only must name some of rest, .*, got 'nxt'/);
    expect(() => parseOptions(['--allocs', '2'])).to.throw('--allocs must be 1 or 3, got 2');
    expect(() => parseOptions(['--rounds', '0'])).to.throw('--rounds must be a whole number in [1, 20], got 0');
    expect(() => parseOptions(['--seconds', 'x'])).to.throw('--seconds must be in [0.1, 10], got x');
  });
});
