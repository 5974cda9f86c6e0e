import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

const FAKETIME = '/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1';

/** Returns the reason why a process's clock cannot be faked on this machine, or undefined if it can. */
export function whyNotFaketime(): string | undefined {
  return existsSync(FAKETIME) ? undefined : 'the clock of a process cannot be faked here (package faketime)';
}

export function clockEnv(folder: string, name: string): Record<string, string> {
  const file = join(folder, `clock-${name}`);
  mkdirSync(folder, { recursive: true });
  writeFileSync(file, offset(0));
  const steady = { DONT_FAKE_MONOTONIC: '1', FAKETIME_DONT_FAKE_MONOTONIC: '1' };
  return { LD_PRELOAD: FAKETIME, FAKETIME_TIMESTAMP_FILE: file, FAKETIME_NO_CACHE: '1', ...steady };
}

export function offset(seconds: number): string {
  return `${seconds < 0 ? '' : '+'}${seconds}\n`;
}
