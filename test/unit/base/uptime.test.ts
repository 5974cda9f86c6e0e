import { uptime } from 'node:os';
import { expect } from 'chai';
import { ClockReader, type Instant, parseUptimeMs, systemClock } from '../../../src/base/clock.ts';
import { clockJumps } from '../../../src/model/clock-jump.ts';
import { longestMs, shortestMs } from '../../../src/model/lease.ts';
import { skip } from '../../harness/skip.ts';

class Machine {
  monoMs = 1_000;
  wallMs = 50_000;
  upMs = 9_000;
  hasFineUptime = true;
  beforeRead: () => unknown = () => undefined;
  readonly reader = new ClockReader({
    nowMs: () => this.#read('monoMs'),
    wallMs: () => this.#read('wallMs'),
    fineUptimeMs: () => (this.hasFineUptime ? this.#read('upMs') : undefined),
    coarseUptimeMs: () => Math.floor(this.#read('upMs') / 1_000) * 1_000,
  });

  pass(ms: number): void {
    this.monoMs += ms;
    this.wallMs += ms;
    this.upMs += ms;
  }

  #read(clock: 'monoMs' | 'wallMs' | 'upMs'): number {
    this.beforeRead();
    return this[clock];
  }
}

const jumpsIn = (all: readonly Instant[]) => all.flatMap((now, at) => clockJumps(all[at - 1] ?? now, now));

describe('uptime', () => {
  it('matches os.uptime() on Linux, but for the 10 ms of its cache', function () {
    // Elsewhere only differences mean anything.
    if (process.platform !== 'linux') skip(this, 'the test needs Linux');
    const before = systemTells();
    const now = systemClock.now().uptimeMs;
    expect(now).to.be.at.least(before - 10);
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

describe('ClockReader', () => {
  /** Of a machine that has been up for 9 s, and for `upMs` more when it is asked a second time. */
  const secondReading = (passed: {
    readonly monoMs: number;
    readonly wallMs: number;
    readonly upMs: number;
  }): number => {
    const machine = new Machine();
    expect(machine.reader.now().uptimeMs).to.equal(9_000);
    machine.monoMs += passed.monoMs;
    machine.wallMs += passed.wallMs;
    machine.upMs += passed.upMs;
    return machine.reader.now().uptimeMs - 9_000;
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

  it('reads only two clocks, once each, while the uptime is cached', () => {
    const machine = new Machine();
    machine.reader.now();
    let readCount = 0;
    machine.beforeRead = () => (readCount += 1);
    machine.reader.now();
    expect(readCount).to.equal(2);
  });

  it('sees no clock jump wherever a pause interrupts a reading', () => {
    for (const hasFineUptime of [true, false])
      for (const idleMs of [0, 10])
        for (const pauseMs of [20, 88, 5_000])
          for (let pausedRead = 0; pausedRead < 6; pausedRead++) {
            const machine = Object.assign(new Machine(), { hasFineUptime });
            const first = machine.reader.now();
            machine.pass(idleMs);
            let readCount = 0;
            machine.beforeRead = () => machine.pass(readCount++ === pausedRead ? pauseMs : 0);
            const jumps = jumpsIn([first, machine.reader.now(), machine.reader.now()]);
            expect(jumps, JSON.stringify({ hasFineUptime, idleMs, pauseMs, pausedRead })).to.deep.equal([]);
          }
  });

  it('returns the third attempt if every reading is interrupted', () => {
    const machine = new Machine();
    machine.beforeRead = () => machine.pass(100);
    expect(machine.reader.now().monoMs).to.equal(2_100);
  });

  it('continues from the last uptime when it becomes unreadable, and still detects a suspend', () => {
    const machine = new Machine();
    machine.reader.now();
    machine.hasFineUptime = false;
    // The fallback has the uptime of the container's host.
    machine.upMs += 86_400_000;
    machine.pass(250);
    expect(machine.reader.now().uptimeMs).to.equal(9_250);
    machine.hasFineUptime = true;
    machine.pass(250);
    expect(machine.reader.now().uptimeMs).to.equal(9_500);
    machine.upMs += 60_000;
    machine.wallMs += 60_000;
    expect(machine.reader.now().uptimeMs).to.be.within(68_000, 69_500);
  });
});

describe('ClockReader with an uptime in whole seconds, as on macOS and Windows', () => {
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
    const machine = Object.assign(new Machine(), { hasFineUptime: false });
    const slept = (monoMs: number): number => (monoMs < 30_000 ? 0 : sleptMs);
    return Array.from({ length: 60_000 / everyMs }, (_, at) => {
      const monoMs = at * everyMs;
      const wallMs = 1_700_000_000_000 + monoMs + slept(monoMs);
      return Object.assign(machine, { monoMs, wallMs, upMs: monoMs + phaseMs + slept(monoMs) }).reader.now();
    });
  }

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
