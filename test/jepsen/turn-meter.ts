import { existsSync, openSync, readSync, writeSync } from 'node:fs';

// Preloaded into a node. The first SIGUSR2 starts the measurement; the second, or the exit, logs the longest turn.
const SAMPLE_EVERY_MS = 5;
/** On Linux, the first two fields are how long this thread has run and how long it has waited for a core, in ns. */
const SCHEDSTAT = '/proc/thread-self/schedstat';

const schedstat = existsSync(SCHEDSTAT) ? openSync(SCHEDSTAT, 'r') : undefined;
const buffer = Buffer.alloc(128);
const turns = { longestMs: 0, longestOwnMs: 0, longestCpuMs: 0, cpuMs: 0, peakBytes: 0 };
let last: ReturnType<typeof read> | undefined;

process.on('SIGUSR2', () => (last === undefined ? start() : report()));
process.on('exit', report);

function start(): void {
  last = read();
  setInterval(sample, SAMPLE_EVERY_MS).unref();
}

function sample(): void {
  const now = read();
  const { atMs, waitedMs, ranMs } = last ?? now;
  turns.longestCpuMs = Math.max(turns.longestCpuMs, now.ranMs - ranMs);
  turns.cpuMs += now.ranMs - ranMs;
  turns.longestMs = Math.max(turns.longestMs, now.atMs - atMs);
  turns.longestOwnMs = Math.max(turns.longestOwnMs, now.atMs - atMs - (now.waitedMs - waitedMs));
  last = now;
}

/** Reads again if the thread lost its core in between, because that wait would count for the wrong turn. */
function read(): { readonly atMs: number; readonly ranMs: number; readonly waitedMs: number } {
  const reading = { ...readSchedstat(), atMs: performance.now() };
  return readSchedstat().waitedMs === reading.waitedMs ? reading : read();
}

function readSchedstat(): { readonly ranMs: number; readonly waitedMs: number } {
  const text = schedstat === undefined ? '0 0' : buffer.toString('latin1', 0, readSync(schedstat, buffer, { position: 0 }));
  const [ranNs, waitedNs] = text.split(' ');
  return { ranMs: Number(ranNs) / 1e6, waitedMs: Number(waitedNs) / 1e6 };
}

function report(): void {
  turns.peakBytes = process.resourceUsage().maxRSS * 1024;
  writeSync(2, `${JSON.stringify({ turns })}\n`);
}
