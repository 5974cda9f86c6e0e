// These helpers handle the differences of Windows and macOS for the tests.
import { once } from 'node:events';
import { lstatSync, readdirSync, statSync, symlinkSync } from 'node:fs';
import { createServer } from 'node:net';
import { sep } from 'node:path';
import { expect } from 'chai';
import type { Context } from 'mocha';
import { hasCode } from '../../src/base/errors.ts';
import { skip } from './skip.ts';

export const IS_WINDOWS = process.platform === 'win32';

/** Everything below a folder, as relative paths with forward slashes. */
export function pathsBelow(folder: string): string[] {
  return readdirSync(folder, { recursive: true, encoding: 'utf8' }).map((name) => name.replaceAll(sep, '/'));
}

/** Checks a file's mode. On Windows it checks only the owner's bits, because the other bits merely repeat them. */
export function expectMode(path: string, mode: number): void {
  const mask = IS_WINDOWS ? 0o600 : 0o777;
  expect(statSync(path).mode & mask, `the mode of ${path}`).to.equal(mode & mask);
}

/** Creates a symbolic link, or skips the test. Windows demands a privilege, and Wine only pretends to create one. */
export function symlinkOrSkip(context: Context, { path, target }: { path: string; target: string }): void {
  try {
    symlinkSync(target, path);
    lstatSync(path);
  } catch (error) {
    if (!IS_WINDOWS || !hasCode(error, 'EPERM', 'ENOENT')) throw error;
    skip(context, 'this user cannot create symbolic links');
  }
}

/** Skips the test unless this machine has the address. The loopback interface of macOS has only 127.0.0.1. */
export async function needAddress(context: Context, host: string): Promise<void> {
  const server = createServer();
  try {
    await once(server.listen(0, host), 'listening');
  } catch (error) {
    if (!hasCode(error, 'EADDRNOTAVAIL')) throw error;
    skip(context, `this machine lacks the address ${host}`);
  }
  await once(server.close(), 'close');
}

/** Runs `act` while this process reports another platform. */
export async function onPlatform<Value>(name: NodeJS.Platform, act: () => Promise<Value>): Promise<Value> {
  const { platform } = process;
  Object.defineProperty(process, 'platform', { value: name });
  try {
    return await act();
  } finally {
    Object.defineProperty(process, 'platform', { value: platform });
  }
}
