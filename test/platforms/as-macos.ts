// A preload with which Node on Linux reports macOS, and finds none of Linux's special files.
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';

const LINUX_ONLY = /^\/(?:proc|sys|dev\/full)\b/;

// The storage engine chooses its native code by the platform, so it loads FIRST.
await import('classic-level');
Object.defineProperty(process, 'platform', { value: 'darwin' });

for (const name of ['existsSync', 'openSync', 'readFileSync', 'readdirSync', 'readlinkSync'] as const) {
  const original = fs[name] as (...args: unknown[]) => unknown;
  const hiding = (path: unknown, ...rest: unknown[]): unknown =>
    original(typeof path === 'string' ? path.replace(LINUX_ONLY, '/missing$&') : path, ...rest);
  Object.assign(fs, { [name]: hiding });
}
syncBuiltinESMExports();
