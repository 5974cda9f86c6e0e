import { writeSync } from 'node:fs';
import { monitorEventLoopDelay } from 'node:perf_hooks';

// Preloaded into a node. The first SIGUSR2 starts the measurement; the second, or the exit, logs the longest turn.
const delays = monitorEventLoopDelay({ resolution: 2 });
const report = (): void => void writeSync(2, `${JSON.stringify({ longestTurnMs: delays.max / 1e6 })}\n`);
process.on('SIGUSR2', () => (delays.enable() ? undefined : report()));
process.on('exit', report);
