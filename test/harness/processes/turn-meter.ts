import { existsSync, openSync, readSync, writeSync } from 'node:fs';
import { type PerformanceEntry, PerformanceObserver } from 'node:perf_hooks';
import { TurnTrace } from './turn-trace.ts';
import type { LongTurn, Turns } from './turns.ts';

// Tests preload this module into a node to measure the turns of its event loop. One SIGUSR2 starts a measurement. The
// next one, or the process's exit, ends the measurement and logs the longest turns.

/** On Linux, the first field is how long this thread has run, in ns. */
const SCHEDSTAT = '/proc/thread-self/schedstat';
/** Turns shorter than this are counted, but not recorded individually. */
const LONG_TURN_MS = 1;
const LONG_TURNS_LOGGED = 50;

interface Reading {
  readonly cpuMs: number;
  readonly atMs: number;
}

const schedstat = existsSync(SCHEDSTAT) ? openSync(SCHEDSTAT, 'r') : undefined;
const buffer = Buffer.alloc(128);
let finish: (() => Turns) | undefined;

process.on('SIGUSR2', () => (finish === undefined ? start() : report()));
process.on('exit', report);

function start(): void {
  const sampleEveryUs = process.env['SEQSVR_TRACE_TURNS'];
  const trace = sampleEveryUs === undefined ? undefined : new TurnTrace(Number(sampleEveryUs));
  const long: (LongTurn & { readonly fromMs: number; readonly toMs: number })[] = [];
  const stopWatching = watchCollections();
  const first = read();
  let [turnCount, last] = [0, first];
  const endTurn = (end: Reading): void => {
    if (end.cpuMs - last.cpuMs >= LONG_TURN_MS)
      long.push({ cpuMs: end.cpuMs - last.cpuMs, fromMs: last.atMs, toMs: end.atMs });
    turnCount += 1;
    last = end;
  };
  // A turn lasts from one poll for I/O to the next. An unref'd immediate fires in every turn without causing extra
  // turns, but it runs before the other immediates. A timer runs after them, and is always due after a long turn.
  let polled: Reading | undefined;
  let immediate = setImmediate(onPolled).unref();
  function onPolled(): void {
    if (polled !== undefined) endTurn(polled);
    polled = read();
    immediate = setImmediate(onPolled).unref();
  }
  const timer = setInterval(() => {
    endTurn(read());
    polled = undefined;
  }, LONG_TURN_MS).unref();
  finish = () => {
    endTurn(read());
    clearImmediate(immediate);
    clearInterval(timer);
    trace?.stop();
    const longest = long.sort((one, other) => other.cpuMs - one.cpuMs).slice(0, LONG_TURNS_LOGGED);
    const collectedAtMs = stopWatching();
    const own = long.find(({ fromMs, toMs }) => !collectedAtMs.some((atMs) => atMs >= fromMs && atMs <= toMs));
    let longestLessGcMs = LONG_TURN_MS;
    for (const turn of long)
      if (turn.cpuMs > longestLessGcMs)
        longestLessGcMs = Math.max(longestLessGcMs, turn.cpuMs * (1 - (trace?.gcShareIn(turn) ?? 0)));
    return {
      turnCount,
      longestLessGcMs,
      longestWithoutGcMs: own?.cpuMs ?? LONG_TURN_MS,
      cpuMs: last.cpuMs - first.cpuMs,
      longestCpuMs: longest[0]?.cpuMs ?? (schedstat === undefined ? 0 : LONG_TURN_MS),
      longest: longest.map((turn) => ({ cpuMs: turn.cpuMs, ...(trace && { calls: trace.callsIn(turn) }) })),
      peakBytes: process.resourceUsage().maxRSS * 1024,
    };
  };
}

/** Returns a function that stops watching, and returns when each garbage collection began. */
function watchCollections(): () => number[] {
  const seen: PerformanceEntry[] = [];
  const observer = new PerformanceObserver((list) => seen.push(...list.getEntries()));
  observer.observe({ type: 'gc' });
  return () => {
    seen.push(...observer.takeRecords());
    observer.disconnect();
    return seen.map(({ startTime }) => startTime);
  };
}

function read(): Reading {
  return { cpuMs: threadCpuMs(), atMs: performance.now() };
}

function threadCpuMs(): number {
  if (schedstat === undefined) return 0;
  // The kernel updates the file only every few ms, and whenever the thread asks for the CPU time of its process.
  process.cpuUsage();
  return Number.parseInt(buffer.toString('latin1', 0, readSync(schedstat, buffer, 0, buffer.length, 0)), 10) / 1e6;
}

function report(): void {
  if (finish !== undefined) writeSync(2, `${JSON.stringify({ turns: finish() })}\n`);
  finish = undefined;
}
