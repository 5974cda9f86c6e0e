import { expect } from 'chai';
import { closedLoop } from './client/closed-loop.js';
import type { Driver } from './client/driver.js';
import { openLoop } from './client/open-loop.js';
import type { Measurement } from './figures.js';
import { verdictsOf } from './goals.js';
import { PARTS, parseOptions } from './options.js';
import { namerOf, parseSamples } from './profile-groups.js';
import { topFramesOf } from './profile.js';
import { report } from './report.js';
import { type GatewayLoad, type Place, ratioOf, type Results, type WireLatency } from './results.js';
import { aligned, showSpread } from './show.js';
import { parseBenchmark } from './systems/redis-benchmark.js';
import { parseWrk } from './systems/wrk.js';
import { countOf, drawerOf, uidAt } from './uids.js';

describe('bench', () => {
  const driverOf = (call: Driver['call']): Driver => ({ opsPerCall: 2, call, close: () => undefined });
  const one = (work: Measurement['work'], system: string, round: number, figures: Partial<Measurement>): Measurement => {
    const base = { opsPerSecond: 1_000, p50Ms: 1, p99Ms: 2, p999Ms: 3, serverCpuUs: 4, clientCpuUs: 5, opCount: 6, residentMiB: 7 };
    return { ...base, work, system, round, ...figures };
  };
  const results = (some: Partial<Results>): Results => {
    return {
      measurements: [],
      wire: [],
      scalings: [],
      memory: undefined,
      takeover: undefined,
      idle: undefined,
      workerRuns: [],
      growths: [],
      toolRuns: [],
      gatewayCosts: [],
      idleConnections: [],
      ...some,
    };
  };
  const reached = (some: Partial<Results>, goal: number): (boolean | undefined)[] =>
    verdictsOf(results(some))
      .filter((verdict) => verdict.goal === goal)
      .map(({ isReached }) => isReached);

  it('divides ours by the other round by round, and leaves out rounds in which one of them is missing', () => {
    const all = [
      one('next', 'ours', 0, { opsPerSecond: 900 }),
      one('next', 'ioredis everysec', 0, { opsPerSecond: 100 }),
      one('next', 'ours', 1, { opsPerSecond: 800 }),
      one('next', 'ioredis everysec', 1, { opsPerSecond: 200 }),
      one('next', 'ours', 2, { opsPerSecond: 1 }),
    ];
    const ratio = ratioOf(all, 'opsPerSecond', { work: 'next', system: 'ours' }, { work: 'next', system: 'ioredis everysec' });
    expect(ratio).to.deep.equal({ median: 6.5, min: 4, max: 9 });
    expect(showSpread(ratio, 1)).to.equal('6.5 [4.0..9.0]');
  });

  it('judges every goal of the project, its bound included, and says what was not measured', () => {
    expect(verdictsOf(results({})).map(({ isReached }) => isReached)).to.deep.equal(Array(40).fill(undefined));
    const next = (ops: number, p99Ms: number, serverCpuUs: number): Partial<Results> => ({
      measurements: [
        one('next', 'ours', 0, { opsPerSecond: ops, p99Ms, serverCpuUs }),
        one('next', 'ioredis everysec', 0, { opsPerSecond: 100, p99Ms: 2, serverCpuUs: 4 }),
      ],
    });
    expect([reached(next(1_200, 2, 1), 1), reached(next(1_199, 2.1, 1), 1)]).to.deep.equal([
      [true, true],
      [false, false],
    ]);
    expect([reached(next(1, 1, 0.72), 2), reached(next(1, 1, 0.73), 2)]).to.deep.equal([[true], [false]]);
    const unary = (serverCpuUs: number): Partial<Results> => ({
      measurements: [one('unary', 'ours', 0, { serverCpuUs }), one('unary', 'grpc-js echo', 0, { serverCpuUs: 10 })],
    });
    expect([reached(unary(8), 4), reached(unary(8.1), 4)]).to.deep.equal([[true], [false]]);
  });

  it('judges keys and writes by next() of the same round', () => {
    const beside = (work: Measurement['work'], opsPerSecond: number) => ({
      measurements: [one('next', 'ours', 0, {}), one(work, 'ours', 0, { opsPerSecond })],
    });
    expect([700, 699].flatMap((rate) => reached(beside('keys', rate), 10))).to.deep.equal([true, false]);
    expect([300, 299].flatMap((rate) => reached(beside('write', rate), 11))).to.deep.equal([true, false]);
  });

  it('judges latency on the wire by the echo, and only from a complete capture at the full rate', () => {
    const base = { ratePerSecond: 2_000, opsPerSecond: 2_000, p50Ms: 1, p99Ms: 10, p999Ms: 20, maxMs: 30, droppedPackets: 0, unansweredCount: 0 };
    const judged = (ours: Partial<WireLatency>, echo: Partial<WireLatency> = {}, goal = 6) =>
      reached(
        {
          wire: [
            { ...base, system: 'ours', ...ours },
            { ...base, system: 'C echo', ...echo },
          ],
        },
        goal,
      ).slice(0, 3);
    expect(judged({ p50Ms: 3, p99Ms: 13, p999Ms: 26 })).to.deep.equal([true, true, true]);
    for (const missed of [{ p50Ms: 3.1, p99Ms: 13.1, p999Ms: 26.1 }, { opsPerSecond: 1_900 }, { unansweredCount: 1 }]) {
      expect(judged(missed)).to.deep.equal([false, false, false]);
    }
    expect([...judged({ droppedPackets: 1 }), ...judged({}, { opsPerSecond: 1_900 })]).to.deep.equal(Array(6).fill(undefined));
    expect([0, 1].flatMap((waits) => judged({ events: { scrapes: 1, raises: 1, moves: 1, waits } }, {}, 9))).to.deep.equal([true, false]);
  });

  it('judges growth by the medians of each size, and entries in the stores by the rate', () => {
    const scaling = (dimension: 'uids' | 'sections', size: number, opsPerSecond: number, entriesPerSecond: number) => {
      return { dimension, size, round: 0, opsPerSecond, entriesPerSecond };
    };
    const even = [scaling('uids', 1_000, 1_100_000, 115), scaling('uids', 1_000_000, 1_000_000, 105), scaling('sections', 1, 5, 0)];
    expect(reached({ scalings: even }, 8)).to.deep.equal([true, undefined, true]);
    expect(reached({ scalings: [...even, scaling('uids', 10_000_000, 990_000, 105)] }, 8)).to.deep.equal([false, undefined, false]);
    const sections = (rate: number) => reached({ scalings: [scaling('sections', 1, 100, 0), scaling('sections', 10_000, rate, 0)] }, 8)[1];
    expect([95, 94].map(sections)).to.deep.equal([true, false]);
    const memory = (bytesPerUid: number): Partial<Results> => ({ memory: { touchedUids: 10, bytesPerUid, residentBytesPerUid: 5 } });
    expect([reached(memory(4.2), 7), reached(memory(4.21), 7)]).to.deep.equal([
      [true, undefined, undefined],
      [false, undefined, undefined],
    ]);
  });

  it('passes growth only if both time and memory keep to the work', () => {
    const grown = (cpuMs: number, bytes: number, smallBytes = 1): Partial<Results> => ({
      growths: [
        {
          dimension: 'uids',
          smallSize: 5,
          rounds: [{ small: { cpuMs: 1, elapsedMs: 1, bytes: smallBytes }, large: { cpuMs, elapsedMs: 99, bytes } }],
        },
      ],
    });
    const cases = [grown(11, 11), grown(11.1, 1), grown(1, 11.1), grown(1, 99, -1)];
    expect(cases.map((some) => reached(some, 12)[0])).to.deep.equal([true, false, false, undefined]);
    expect(report(results(grown(12, 1))).split('\n')[1]).to.match(/^uids +5 -> 50 +1\.0 -> 12\.0 +12\.0 .* FAIL$/);
  });

  it('judges the cost of a port by the baseline of the same load and round', () => {
    const cost = (load: GatewayLoad, place: Place, round: number, serverCpuUs: number) => ({
      ...one('next', '', round, { serverCpuUs }),
      load,
      place,
    });
    const gatewayCosts = [
      cost('INCR -P 1', 'baseline', 0, 10),
      cost('INCR -P 1', 'baseline', 1, 1),
      cost('INCR -P 1', 'at the owner', 0, 13.5),
      cost('INCR -P 1', 'forwarded by a gateway', 0, 29),
      cost('INCR -P 16', 'at the owner', 0, 1),
    ];
    expect(reached({ gatewayCosts }, 13)).to.deep.equal([true, false, undefined, undefined]);
    expect(reached({ idleConnections: [{ protocol: 'http', bytes: 1, residentBytes: 100e6 }] }, 15)).to.deep.equal([undefined, false]);
  });

  it("reads wrk's totals, and refuses a run with failed requests", () => {
    expect(parseWrk('Requests/sec: 1\ntotals 4000 0 2000000 500 2000 3000\n')).to.deep.equal({
      opCount: 4_000,
      opsPerSecond: 2_000,
      p50Ms: 0.5,
      p99Ms: 2,
      p999Ms: 3,
    });
    expect(() => parseWrk('totals 4000 7 2000000 500 2000 3000')).to.throw('wrk finished 4000 requests, and 7 failed');
    expect(() => parseWrk('unable to connect')).to.throw('unable to connect');
  });

  it('prints a row for each system, ours first, with what ours is of it, and a line for each goal', () => {
    const lines = report(
      results({
        measurements: [
          one('commit', 'etcd', 0, { opsPerSecond: 10 }),
          one('next', 'ioredis everysec', 0, { opsPerSecond: 500, serverCpuUs: 8 }),
          one('next', 'ours', 0, {}),
        ],
      }),
    ).split('\n');
    expect(lines.slice(0, 4)).to.deep.equal([
      'work                              system            ops/s  p50 ms  p99 ms  p99.9 ms  server us/op  client us/op  server MiB  ours: ops/s x  ours: CPU x',
      'next(), 256 callers               ours              1,000   1.000   2.000     3.000         4.000         5.000           7',
      'next(), 256 callers               ioredis everysec    500   1.000   2.000     3.000         8.000         5.000           7           2.00        0.500',
      'one commit a number, 256 callers  etcd                 10   1.000   2.000     3.000         4.000         5.000           7         100.00        1.000',
    ]);
    expect(lines.find((line) => line.startsWith('2'))).to.match(/^2 +FAIL +next\(\): server CPU over redis-server's +0\.500 x +<= 0\.18 x$/);
    expect(
      aligned(
        [
          ['a', 'b'],
          ['cc', 'dd'],
        ],
        1,
      ),
    ).to.deep.equal(['a    b', 'cc  dd']);
  });

  it('prints a row for each number of workers and load, by the medians of the rounds', () => {
    const run = (workers: number, round: number, allocCpuUs: number) => {
      return { workers, work: 'next' as const, round, opsPerSecond: 10 * workers, p99Ms: 1, allocCpuUs, storesCpuUs: 0.1, busiestShare: 1 / workers };
    };
    const lines = report(results({ workerRuns: [run(1, 0, 0.5), run(2, 0, 0.6), run(2, 1, 0.8)] })).split('\n');
    expect(lines.slice(0, 3)).to.deep.equal([
      'workers of one host  load                 ops/s  p99 ms       AllocSvrs us/op  StoreSvrs us/op  busiest does',
      '1                    next(), 256 callers     10    1.00                 0.500            0.100          1.00',
      '2                    next(), 256 callers     20    1.00  0.700 [0.600..0.800]            0.100          0.50',
    ]);
  });

  it('reads what redis-benchmark prints, and says so when it is something else', () => {
    const printed = [
      'Latency by percentile distribution:',
      '0.000% <= 0.111 milliseconds (cumulative count 16)',
      '50.000% <= 3.055 milliseconds (cumulative count 500512)',
      '98.438% <= 4.255 milliseconds (cumulative count 984832)',
      '99.219% <= 5.503 milliseconds (cumulative count 992256)',
      '99.902% <= 7.255 milliseconds (cumulative count 999168)',
      '100.000% <= 9.015 milliseconds (cumulative count 1000000)',
      'Summary:',
      '  throughput summary: 782472.62 requests per second',
    ].join('\n');
    expect(parseBenchmark(printed)).to.deep.equal({ opsPerSecond: 782_472.62, p50Ms: 3.055, p99Ms: 5.503, p999Ms: 7.255 });
    expect(() => parseBenchmark('Could not connect to Redis')).to.throw('did not say how fast it was: Could not connect');
  });

  it('puts uids into sections: the first few of each', () => {
    const uids = { sections: 3, perSection: 2, sectionSize: 100 };
    expect(Array.from({ length: countOf(uids) }, (_, place) => uidAt(uids, place))).to.deep.equal([0, 1, 100, 101, 200, 201]);
  });

  it('draws every uid of a load about equally often, and no other', () => {
    const drawn = Array.from({ length: 6_000 }, drawerOf({ sections: 3, perSection: 2, sectionSize: 100 }, 1));
    expect([...new Set(drawn)]).to.have.members([0, 1, 100, 101, 200, 201]);
    for (const uid of new Set(drawn)) expect(drawn.filter((other) => other === uid).length).to.be.within(900, 1_100);
  });

  it('charges a sample to the kernel, to the collector, or else to the nearest caller in a group', () => {
    const [ours, http2] = ['7f01 JS:*take file:///x/dist/src/a.js:1', 'c1 node::http2::Http2Session::OnStreamRead'];
    const stacks = {
      kernel: ['ffffffff818a8b9e tcp_sendmsg', http2],
      garbage: ['a1 memmove', 'b1 v8::internal::Heap::CollectGarbage', ours],
      ours: ['a1 memmove', ours, http2],
      gRPC: ['7f02 JS:*write /x/node_modules/@grpc/grpc-js/build/src/call.js:1', ours],
      http2: ['a2 malloc', http2, ours],
      runtime: ['a3 Builtins_RunMicrotasks', http2],
    };
    const text = Object.values(stacks).map((stack) => `  42 \n\t${stack.join('\n\t  ')}\n\n`);
    const samples = parseSamples(text.join(''), () => undefined);
    expect(samples.map(({ group }) => group)).to.deep.equal(Object.keys(stacks));
    expect(samples[0]).to.include({ pid: 42, symbol: 'tcp_sendmsg' });
  });

  it('names an address after the code that V8 put there last', () => {
    const nameAt = namerOf('a00 100 JS:~old\na10 10 JS:*new\n');
    const samples = parseSamples('1\n a1f JS:~old\n\n1\n a20 JS:~old\n', (_pid, address) => nameAt(address));
    expect(samples.map(({ symbol }) => symbol)).to.deep.equal(['JS:*new', 'JS:~old']);
  });

  it('finds where the time of a profile went, waiting aside', () => {
    const node = (id: number, functionName: string, url = '') => ({ id, callFrame: { functionName, url, lineNumber: 6 } });
    const nodes = [node(1, '(idle)'), node(2, 'take', 'file:///x/dist/src/alloc/counters/counters.js'), node(3, '')];
    expect(topFramesOf({ nodes, samples: [1, 2, 3, 2], timeDeltas: [100, 30, 10, 40] })).to.deep.equal([
      { frame: 'take  src/alloc/counters/counters.js:7', share: 70 / 80 },
      { frame: '(anonymous)', share: 10 / 80 },
    ]);
  });

  it('asks in a closed loop for as much as there are callers, and counts what came within the time', async () => {
    let [underWay, most, asked] = [0, 0, 0];
    const driver = driverOf(() => {
      asked += 1;
      underWay += 1;
      most = Math.max(most, underWay);
      return new Promise((resolve) => void setImmediate(resolve)).finally(() => {
        underWay -= 1;
      });
    });
    const { opCount, opsPerSecond, p50Ms } = await closedLoop(driver, () => 7, { callers: 3, warmUpMs: 2, measureMs: 10, pids: [] });
    expect([most, underWay]).to.deep.equal([3, 0]);
    // Each call brings two numbers.
    expect(opCount / 2).to.be.within(1, asked);
    expect(opsPerSecond).to.be.within(1, opCount / 0.01);
    expect(p50Ms).to.be.greaterThan(0);
  });

  it('makes the calls of an open loop when they are due, without waiting for answers', async () => {
    let nowMs = 0;
    const calls: { readonly atMs: number; readonly answer: () => void }[] = [];
    const sleep = (ms: number): void => {
      nowMs += ms;
      if (nowMs === 10) for (const { answer } of calls) answer();
    };
    const call = () => new Promise<void>((answer) => void calls.push({ atMs: nowMs, answer }));
    const { maxMs } = await openLoop(call, { ratePerSecond: 1_000, burst: 2, seconds: 0.004, warmUpSeconds: 0.002 }, { nowMs: () => nowMs, sleep });
    expect(calls.map(({ atMs }) => atMs)).to.deep.equal([0, 0, 2, 2, 4, 4]);
    expect(maxMs).to.equal(8);
  });

  it('ends an open loop with the first failure', async () => {
    const load = { ratePerSecond: 1_000, burst: 1, seconds: 1, warmUpSeconds: 0 };
    const failure = await openLoop(() => Promise.reject(new Error('no number')), load).catch((error: unknown) => error);
    expect(failure).to.be.an('error').with.property('message', 'no number');
  });

  it('refuses options that make no measurement, and names the rule', () => {
    expect(parseOptions(['--help'])).to.equal(undefined);
    expect(parseOptions(['--quick', '--only', 'next,open'])).to.deep.include({ isQuick: true, parts: new Set(['next', 'open']) });
    expect(parseOptions(['--quick'])?.parts).to.deep.equal(
      new Set(['next', 'keys', 'write', 'frames', 'unary', 'etcd', 'postgres', 'memory', 'tools']),
    );
    expect(parseOptions(['--quick', '--only', 'scale'])?.parts).to.deep.equal(new Set(['scale']));
    expect(parseOptions([])?.parts).to.deep.equal(new Set(PARTS));
    expect(parseOptions([])).to.deep.include({ rounds: 5, seconds: 1.5, openSeconds: 2, touchedUids: 10_000_000, json: undefined });
    expect(() => parseOptions(['--only', 'nxt'])).to.throw(
      "--only must name some of next, keys, write, frames, unary, etcd, postgres, open, scale, memory, workers, growth, tools, redis, http, connections, got 'nxt'",
    );
    expect(() => parseOptions(['--rounds', '0'])).to.throw('--rounds must be a whole number in [1, 100], got 0');
    expect(() => parseOptions(['--seconds', 'x'])).to.throw('--seconds must be in [0.1, 600], got x');
  });
});
