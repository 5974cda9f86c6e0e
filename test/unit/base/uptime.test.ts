import { uptime } from 'node:os';
import { expect } from 'chai';
import { type Instant, parseUptimeMs, CachedUptime, uptimeMs, WholeSecondUptime } from '../../../src/base/clock.js';
import { clockJumps } from '../../../src/model/clock-jump.js';
import { longestMs, shortestMs } from '../../../src/model/lease.js';
import { skip } from '../../harness/skip.js';

describe('uptime', () => {
  it('returns the same value from uptimeMs() as os.uptime() on Linux', function () {
    // Elsewhere only differences mean anything.
    if (process.platform !== 'linux') skip(this, 'the test needs Linux');
    const before = systemTells();
    const now = uptimeMs(performance.now());
    expect(now).to.be.at.least(before);
    expect(now).to.be.at.most(systemTells());
  });

  const ROWS: readonly [string, number | undefined][] = [
    ['0.00 0.00\n', 0],
    ['33597.35 12.00\n', 33_597_350],
    ['7.05', 7_050],
    ['31536000000.99 1.00', 31_536_000_000_990],
    ['', undefined],
    ['12', undefined],
    ['12.5', undefined],
    ['.50', undefined],
    ['12.5 7', undefined],
    ['1.2.3', undefined],
    ['-1.00', undefined],
  ];
  for (const [text, wanted] of ROWS) {
    it(`parseUptimeMs() returns ${wanted} for the /proc/uptime content '${text.trim()}'`, () => {
      const bytes = Buffer.from(text);
      expect(parseUptimeMs(bytes, bytes.length)).to.equal(wanted);
    });
  }
});

describe('CachedUptime', () => {
  const START = { monoMs: 1_000, wallMs: 50_000 };
  /** Of a machine that has been up for 9 s, and for `upMs` more when it is asked a second time. */
  const secondReading = (passed: {
    readonly monoMs: number;
    readonly wallMs: number;
    readonly upMs: number;
  }): number => {
    let trueMs = 9_000;
    const uptime = new CachedUptime(() => trueMs);
    expect(uptime.at(START.monoMs, START.wallMs)).to.equal(9_000);
    trueMs += passed.upMs;
    return uptime.at(START.monoMs + passed.monoMs, START.wallMs + passed.wallMs) - 9_000;
  };

  it('reads the system uptime at most once in 10 ms', () => {
    expect(secondReading({ monoMs: 9.9, wallMs: 10, upMs: 10 })).to.equal(0);
    expect(secondReading({ monoMs: 10, wallMs: 10, upMs: 10 })).to.equal(10);
  });

  it('detects a suspend immediately if the wall clock has moved in either direction', () => {
    expect(secondReading({ monoMs: 0.1, wallMs: 60_000, upMs: 60_000 })).to.equal(60_000);
    expect(secondReading({ monoMs: 0.1, wallMs: -3_600_000, upMs: 60_000 })).to.equal(60_000);
    expect(secondReading({ monoMs: 0.1, wallMs: 3, upMs: 60_000 })).to.equal(60_000);
  });

  it('detects a suspend within 10 ms even if the wall clock hides it', () => {
    expect(secondReading({ monoMs: 0.1, wallMs: 0, upMs: 60_000 })).to.equal(0);
    expect(secondReading({ monoMs: 10, wallMs: 0, upMs: 60_000 })).to.equal(60_000);
  });
});

describe('WholeSecondUptime, for macOS and Windows', () => {
  /**
   * Reads the clocks every `everyMs`, of a machine that started at any fraction of a second and sleeps for `sleptMs`
   * half way.
   */
  function readings({
    phaseMs,
    everyMs,
    sleptMs = 0,
  }: {
    readonly phaseMs: number;
    readonly everyMs: number;
    readonly sleptMs?: number;
  }): Instant[] {
    const fine = new WholeSecondUptime();
    const uptime = new CachedUptime((monoMs) =>
      fine.at(monoMs, Math.floor((monoMs + phaseMs + slept(monoMs)) / 1_000) * 1_000),
    );
    const slept = (monoMs: number): number => (monoMs < 30_000 ? 0 : sleptMs);
    return Array.from({ length: 60_000 / everyMs }, (_, at) => {
      const monoMs = at * everyMs;
      const wallMs = 1_700_000_000_000 + monoMs + slept(monoMs);
      return { monoMs, wallMs, uptimeMs: uptime.at(monoMs, wallMs) };
    });
  }
  const jumpsIn = (all: readonly Instant[]) => all.flatMap((now, at) => clockJumps(all[at - 1] ?? now, now));

  it('causes no false clock jump, and advances like the other clocks', () => {
    for (const everyMs of [7, 50, 250, 1_700]) {
      for (let phaseMs = 0; phaseMs < 1_000; phaseMs += 37) {
        const all = readings({ phaseMs, everyMs });
        expect(jumpsIn(all), `${everyMs} ${phaseMs}`).to.deep.equal([]);
        const [first, last] = [all[0]!, all.at(-1)!];
        expect([longestMs(first, last), shortestMs(first, last)]).to.deep.equal([last.monoMs, last.monoMs]);
      }
    }
  });

  it('reports a suspend once, and underestimates it by at most 1 s', () => {
    for (let phaseMs = 0; phaseMs < 1_000; phaseMs += 37) {
      const jumps = jumpsIn(readings({ phaseMs, everyMs: 50, sleptMs: 5_000 })).filter(
        ({ kind }) => kind === 'suspend',
      );
      expect(jumps, String(phaseMs)).to.have.length(1);
      expect(jumps[0]?.ms).to.be.within(4_000, 5_000);
    }
  });
});

/** In whole hundredths of a second: a product of floating point may lie a hair above what it stands for. */
function systemTells(): number {
  return Math.round(uptime() * 100) * 10;
}
