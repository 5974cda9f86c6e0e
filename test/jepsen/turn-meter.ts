import { existsSync, openSync, readSync, writeSync } from 'node:fs';

// Preloaded into a node. The first SIGUSR2 starts the measurement; the second, or the exit, logs the longest turn.
const SAMPLE_EVERY_MS = 2;
/** On Linux, the second field is how long this thread has waited for a core, in ns. */
const SCHEDSTAT = '/proc/thread-self/schedstat';

const schedstat = existsSync(SCHEDSTAT) ? openSync(SCHEDSTAT, 'r') : undefined;
const buffer = Buffer.alloc(128);
const turns = { longestMs: 0, longestOwnMs: 0 };
let last: ReturnType<typeof read> | undefined;

process.on('SIGUSR2', () => (last === undefined ? start() : report()));
process.on('exit', report);

function start(): void {
  last = read();
  setInterval(sample, SAMPLE_EVERY_MS).unref();
}

function sample(): void {
  const now = read();
  const { atMs, waitedMs } = last ?? now;
  turns.longestMs = Math.max(turns.longestMs, now.atMs - atMs);
  turns.longestOwnMs = Math.max(turns.longestOwnMs, now.atMs - atMs - (now.waitedMs - waitedMs));
  last = now;
}

/** Reads again if the thread lost its core in between, because that wait would count for the wrong turn. */
function read(): { readonly atMs: number; readonly waitedMs: number } {
  const reading = { waitedMs: readWaitedMs(), atMs: performance.now() };
  return readWaitedMs() === reading.waitedMs ? reading : read();
}

function readWaitedMs(): number {
  if (schedstat === undefined) return 0;
  return Number(buffer.toString('latin1', 0, readSync(schedstat, buffer, { position: 0 })).split(' ')[1]) / 1e6;
}

function report(): void {
  writeSync(2, `${JSON.stringify({ turns })}\n`);
}
