import { expect } from 'chai';
import { Canceller } from '../../../../src/base/cancellation.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import type { BenchClient } from '../../../../src/cli/bench/load.ts';
import {
  bench,
  type BenchArgs,
  type BenchReport,
  benchText,
  evaluatePerf,
  parseLoad,
  perfText,
  runBench,
} from '../../../../src/cli/bench/command.ts';
import { MemorySeqServer } from '../../../../src/client/testing.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { turningClock, whileTimePasses } from '../turning-clock.ts';

const ARGS: BenchArgs = {
  endpoints: [],
  timeoutMs: 2_000,
  isTimeoutGiven: true,
  output: 'table',
  rate: 0,
  clients: 1,
  callers: 4,
  uids: 10,
  warmUpMs: 0,
  durationMs: 50,
  many: 1,
  strict: false,
  isConfirmed: true,
};

describe('seqctl bench', () => {
  it('counts and prints numbers that do not increase as violations', async () => {
    const fixture = new World();
    // Every 50th number is one that was handed out before.
    const report = await fixture.run((at) => BigInt(at % 50 === 0 ? 1 : at), { uids: 1, callers: 1, durationMs: 400 });
    expect(report).to.include({ callCount: 400, violationCount: 8 });
    expect(report.violations[0]).to.deep.equal({ uid: 100n, seq: 1n, after: 49n });
    expect(fixture.printed())
      .to.include('VIOLATED    8 numbers came twice, or were not above')
      .and.to.include('uid 100: 1 after 49');
  });

  it('detects a violation with --many and numbers above 2^53', async () => {
    const base = 2n ** 62n;
    const report = await new World().run((at) => base + BigInt(at === 30 ? 5 : at), { uids: 1, callers: 1, many: 3 });
    expect(report.violations).to.deep.equal([{ uid: 100n, seq: base + 5n, after: base + 27n }]);
  });

  it('allows overlapping calls for one uid to return in any order', async () => {
    const fixture = new World({ answerAfterMs: (at) => (at % 2 === 0 ? 1 : 5) });
    expect(await fixture.run((at) => BigInt(at), { uids: 1, callers: 8 })).to.include({
      violationCount: 0,
      isInterrupted: false,
    });
  });

  it('detects a duplicate number returned to two overlapping calls', async () => {
    const report = await new World().run((at) => BigInt(Math.ceil(at / 2)), { uids: 1, callers: 2, durationMs: 10 });
    expect(report.violations[0]).to.deep.equal({ uid: 100n, seq: 1n, after: 1n });
    expect(report.violationCount).to.equal(10);
  });

  it('reports failures by error code, and multiplies the offered rate by --many', async () => {
    const many = await new World().run((at) => (at % 3 === 2 ? new SeqError('TIMEOUT', 'late') : BigInt(at)), {
      many: 3,
      callers: 1,
    });
    expect(many.failures).to.deep.equal({ TIMEOUT: many.callCount });
    const failing = await new World().run(() => new SeqError('UNAVAILABLE', 'no'), { rate: 1_000 });
    expect(failing).to.deep.include({
      callCount: 50,
      failedCount: 50,
      reachedPerSecond: 0,
      failures: { UNAVAILABLE: 50 },
    });
    expect(await new World().run((at) => BigInt(at), { rate: 100, many: 3, durationMs: 1_000 })).to.include({
      offeredPerSecond: 300,
      callCount: 100,
    });
  });

  it('excludes warm-up calls from the measurements, but includes them in the order check', async () => {
    const fixture = new World({ answerAfterMs: (at) => (at <= 100 ? 40 : 1) });
    const report = await fixture.run((at) => BigInt(at === 150 ? 7 : at), { uids: 1, rate: 1_000, warmUpMs: 100 });
    expect(report).to.include({ callCount: 50, violationCount: 1 });
    expect(report.latencyMs.max).to.be.below(3);
  });

  it('prints progress only on a terminal', async () => {
    for (const isWatched of [true, false]) {
      const fixture = new World({ isWatched });
      await fixture.run((at) => BigInt(at), { durationMs: 2_100, rate: 100 });
      expect(fixture.talk.length).to.equal(isWatched ? 2 : 0);
      if (isWatched) expect(fixture.talk[0]).to.match(/^1 s: 1\d\d numbers\/s, p99 [\d.]+ ms$/);
    }
  });

  it('ends early on the stop signal, and reports partial results', async () => {
    for (const warmUpMs of [0, 60_000]) {
      const fixture = new World();
      fixture.clock.after(50, () => fixture.stop.abort(undefined));
      const report = await fixture.run((at) => BigInt(at), { durationMs: 600_000, rate: 1_000, warmUpMs });
      expect(report).to.include({ isInterrupted: true, unmadeCount: 0, lateCount: 0 });
      if (warmUpMs === 0) expect(report.callCount).to.be.within(49, 52);
      else expect(report.callCount).to.equal(0);
      expect(fixture.printed()).to.include('interrupted before the end');
    }
  });

  it('runs --callers callers per client, and spreads a fixed rate evenly over the clients', async () => {
    const [closed, open] = [new World(), new World()];
    const report = await closed.run(BigInt, { clients: 3, callers: 2, durationMs: 10 });
    expect(report).to.include({ clients: 3, callers: 2, callCount: 60, violationCount: 0 });
    expect(closed.callCounts).to.deep.equal([20, 20, 20]);
    await open.run(BigInt, { clients: 3, rate: 100, durationMs: 120 });
    expect(open.callCounts).to.deep.equal([4, 4, 4]);
  });

  it('requires --yes without a terminal', async () => {
    await using server = await MemorySeqServer.start();
    const { streams } = printed();
    const refused = await bench({ ...ARGS, endpoints: [server.address], isConfirmed: false }, streams).catch(
      (error: Error) => error,
    );
    expect(String(refused)).to.include('give --yes to proceed');
    expect(server.callCounts.next).to.equal(0);
  });

  it('prints a JSON report, defaults to all uids of a small cluster, and rejects a larger --uids', async () => {
    await using server = await MemorySeqServer.start({ firstUid: 0n, lastUid: 99n });
    const { streams, out } = printed();
    const args: BenchArgs = { ...ARGS, endpoints: [server.address], output: 'json' };
    expect(await bench(args, streams)).to.equal(0);
    const report = JSON.parse(out.join('')) as Record<string, unknown>;
    expect(report).to.include({ kind: 'Bench', violationCount: 0, failedCount: 0 });
    out.length = 0;
    expect(await bench({ ...args, uids: undefined, clients: 3 }, streams)).to.equal(0);
    expect(JSON.parse(out.join(''))).to.include({ apiVersion: 'seqsvr/v1', uids: 100, clients: 3 });
    const refused = await bench({ ...args, uids: 101 }, streams).catch((error: Error) => error);
    expect(String(refused)).to.include('--uids must be at most 100, the uids of this cluster, got 101');
  });
});

describe('seqctl check perf', () => {
  const good = {
    reachedPerSecond: 20_000,
    callCount: 9,
    failedCount: 0,
    violationCount: 0,
    latencyMs: { p50: 0.2, p999: 2.9, max: 49 },
  };

  for (const [what, change, failing] of [
    ['all targets met', {}, []],
    ['a rate that is not reached', { reachedPerSecond: 18_999 }, ['throughput']],
    ['a high median latency', { latencyMs: { p50: 1.1, p999: 2, max: 3 } }, ['p50']],
    ['a high tail latency', { latencyMs: { p50: 0.1, p999: 3.1, max: 51 } }, ['p99.9', 'slowest']],
    ['failed calls', { failedCount: 1 }, ['failed']],
    ['order violations', { violationCount: 2 }, ['order']],
    [
      'no calls',
      { reachedPerSecond: 0, callCount: 0, latencyMs: { p50: 0, p999: 0, max: 0 } },
      ['throughput', 'p50', 'p99.9', 'slowest'],
    ],
  ] as const) {
    it(`${failing.length === 0 ? 'passes' : `fails the checks [${failing.join(', ')}] of`} a run with ${what}`, () => {
      const verdict = evaluatePerf({ ...good, ...change }, parseLoad('m'));
      expect(verdict.checks.filter(({ isPassed }) => !isPassed).map(({ name }) => name)).to.deep.equal(failing);
      expect(verdict.isPassed).to.equal(failing.length === 0);
      expect(perfText(verdict).trimEnd().split('\n').at(-1)).to.equal(
        `${failing.length === 0 ? 'PASS' : 'FAIL'}   load m`,
      );
    });
  }

  it('parses a known --load and rejects an unknown one', () => {
    expect(parseLoad('l').rate).to.equal(100_000);
    expect(() => parseLoad('xxl')).to.throw("--load must be one of s, m, l, xl, got 'xxl'");
  });
});

function printed({ isWatched = false } = {}) {
  const out: string[] = [];
  const talk: string[] = [];
  const output = { out: (text: string) => void out.push(text), talk: (line: string) => void talk.push(line) };
  const terminal = { isInteractive: false, isWatched, ask: () => Promise.resolve('') };
  return { streams: { output, terminal }, out, talk };
}

/** A bench on virtual time, against a client that says what the test wants. */
class World {
  readonly clock = new VirtualClock();
  readonly stop = new Canceller();
  readonly talk: string[];
  /** The calls of `next`, by client. */
  readonly callCounts: number[] = [];
  readonly #voices: ReturnType<typeof printed>['streams'];
  readonly #answerAfterMs: (at: number) => number;
  #report: BenchReport | undefined;

  constructor({
    isWatched = false,
    answerAfterMs = (): number => 1,
  }: { isWatched?: boolean; answerAfterMs?: (at: number) => number } = {}) {
    ({ streams: this.#voices, talk: this.talk } = printed({ isWatched }));
    this.#answerAfterMs = answerAfterMs;
  }

  /** `answer`: to the first, second, ... uid that is asked for. */
  async run(answer: (at: number) => bigint | SeqError, args: Partial<BenchArgs>): Promise<BenchReport> {
    let asked = 0;
    const later = <Value>(value: Value): Promise<Value> =>
      new Promise((resolve) => void this.clock.after(this.#answerAfterMs(asked), () => resolve(value)));
    const clientAt = (at: number): BenchClient => ({
      next: async () => {
        this.callCounts[at] = (this.callCounts[at] ?? 0) + 1;
        const came = await later(answer(++asked));
        if (came instanceof SeqError) throw came;
        return came;
      },
      nextMany: (uids) => later(uids.map(() => answer(++asked))),
    });
    const all = { ...ARGS, ...args };
    const uids = { first: 100n, count: all.uids ?? 0 };
    const options = {
      clients: Array.from({ length: all.clients }, (_, at) => clientAt(at)),
      uids,
      args: all,
      streams: this.#voices,
      stop: this.stop,
      clock: turningClock(this.clock),
    };
    this.#report = await whileTimePasses(this.clock, runBench(options), 10_000);
    return this.#report;
  }

  /** What a person reads of it. */
  printed(): string {
    return this.#report === undefined ? '' : benchText(this.#report);
  }
}
