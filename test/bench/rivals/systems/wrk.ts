import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Figures } from '../figures.js';
import { cpuMicrosOfSystem, type Server } from '../system.js';

const EXIT_LIMIT_MS = 30_000;

export interface WrkOptions {
  readonly program: string;
  readonly connections: number;
  readonly keys: number;
  /** Where the script of the load is written. */
  readonly folder: string;
}

/** Returns a load of `POST /v1/keys:next` on random keys, which fails if any request does. It runs for whole seconds. */
export function wrkOf(server: Server, { program, connections, keys, folder }: WrkOptions): (seconds: number) => Promise<Figures> {
  const script = join(folder, 'next-key.lua');
  writeFileSync(script, scriptOf(keys));
  return async (seconds) => {
    const duration = Math.max(1, Math.floor(seconds));
    const args = ['-t', '1', '-c', String(connections), '-d', `${duration}s`, '-s', script, `http://127.0.0.1:${server.port}`];
    const before = cpuMicrosOfSystem(server);
    const { stdout } = await promisify(execFile)(program, args, { timeout: duration * 1_000 + EXIT_LIMIT_MS });
    const serverUs = cpuMicrosOfSystem(server) - before;
    const outcome = parseWrk(stdout);
    return { ...outcome, serverCpuUs: serverUs / outcome.opCount, clientCpuUs: Number.NaN };
  };
}

/** Reads the last line that the script prints. Throws if it is absent or counts a failed request. */
export function parseWrk(text: string): Omit<Figures, 'serverCpuUs' | 'clientCpuUs'> {
  const found = /^totals (\d+) (\d+) (\d+) (\d+) (\d+) (\d+)$/m.exec(text);
  const [opCount = 0, failedCount = 0, durationUs = 0, p50Us = 0, p99Us = 0, p999Us = 0] = found?.slice(1).map(Number) ?? [];
  if (opCount === 0 || failedCount > 0) throw new Error(`wrk finished ${opCount} requests, and ${failedCount} failed: ${text.slice(-500)}`);
  return { opCount, opsPerSecond: (opCount * 1e6) / durationUs, p50Ms: p50Us / 1_000, p99Ms: p99Us / 1_000, p999Ms: p999Us / 1_000 };
}

function scriptOf(keys: number): string {
  return `
request = function()
  local body = string.format('{"key":"uid:%012d"}', math.random(0, ${keys - 1}))
  return wrk.format("POST", "/v1/keys:next", { ["content-type"] = "application/json" }, body)
end

done = function(summary, latency)
  local errors = summary.errors
  local failed = errors.connect + errors.read + errors.write + errors.status
  print(string.format("totals %d %d %d %d %d %d", summary.requests, failed, summary.duration,
    latency:percentile(50), latency:percentile(99), latency:percentile(99.9)))
end
`;
}
