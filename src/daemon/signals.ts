import { readFileSync } from 'node:fs';
import type * as Inspector from 'node:inspector';
import { createRequire } from 'node:module';
import { constants } from 'node:os';
import { isatty } from 'node:tty';
import { type Clock, every } from '../base/clock.ts';

/**
 * npm forwards Ctrl-C to a child that has already received it from the terminal. A signal this soon after the first
 * counts as the same key press.
 */
export const SAME_PRESS_MS = 500;
/** How often to check that the parent process is alive. */
const PARENT_CHECK_EVERY_MS = 500;

/** The file descriptors of stdin, stdout and stderr. */
const STANDARD_FDS = [0, 1, 2];

/** Node's flags that open its debugger, or preload a module that may do so. */
const DEBUGGER_FLAGS = /(?:^|[\s"])(?:--inspect(?:-brk|-wait)?|-r|--require|--import)(?:[=\s"]|$)/;

/** The user's shutdown requests. The first asks for a graceful stop, the second forces it. */
export interface ShutdownSignals {
  /** Resolves with the reason of the first request. */
  readonly requested: Promise<string>;
  /** Removes the handlers, so that the signals terminate the process again. */
  [Symbol.dispose](): void;
}

interface ShutdownOptions {
  readonly clock: Clock;
  /** Called on a second signal. */
  readonly onSecondSignal: () => void;
  /**
   * Without a terminal, as under nohup, the process survives SIGHUP and the exit of npm that SIGHUP causes. Defaults to
   * hasTerminal().
   */
  readonly isAtTerminal?: boolean;
  /** Defaults to `process.ppid`. */
  readonly parentPid?: () => number;
}

/** Listens for SIGINT, SIGTERM, SIGHUP and, if npm started this process, for npm's exit. */
export function listenForShutdown({
  clock,
  onSecondSignal: onSecond,
  isAtTerminal = hasTerminal(),
  parentPid = () => process.ppid,
}: ShutdownOptions): ShutdownSignals {
  const { promise, resolve } = Promise.withResolvers<string>();
  let firstMs: number | undefined;
  const request = (reason: string): void => {
    if (firstMs === undefined) {
      firstMs = clock.nowMs();
      resolve(reason);
    } else if (clock.nowMs() - firstMs > SAME_PRESS_MS) onSecond();
  };
  let wasHungUp = false;
  const hangUp = (): void => {
    if (isAtTerminal) request('SIGHUP');
    else wasHungUp = true;
  };
  const handlers = [
    ['SIGINT', () => request('SIGINT')],
    ['SIGTERM', () => request('SIGTERM')],
    ['SIGHUP', hangUp],
  ] as const;
  for (const [signal, handle] of handlers) process.on(signal, handle);

  const stopWatching = watchParent({ clock, parentPid }, () => {
    // npm also exits on Ctrl-C, so its exit after a signal is not a second request.
    if (firstMs === undefined && !wasHungUp) request('the end of npm');
  });
  return {
    requested: promise,
    [Symbol.dispose]: () => {
      stopWatching();
      for (const [signal, handle] of handlers) process.off(signal, handle);
    },
  };
}

/**
 * Exits with 130 on SIGINT, unless the command has installed its own handler to clean up. Process 1 likewise exits with
 * 143 on SIGTERM, because the kernel discards the signals that a container's first process does not handle.
 */
export function exitOnStopSignals(): void {
  const signals: NodeJS.Signals[] = process.pid === 1 ? ['SIGINT', 'SIGTERM'] : ['SIGINT'];
  for (const signal of signals)
    process.on(signal, () => {
      if (process.listenerCount(signal) === 1) process.exit(128 + constants.signals[signal]);
    });
}

/**
 * Ignores the signals with which log rotation asks other daemons to reopen their files. Without handlers, SIGUSR2 and
 * SIGHUP end the process, and SIGUSR1 opens Node's debugger, which asks for no credentials.
 */
export function ignoreRotationSignals(): void {
  for (const signal of ['SIGUSR1', 'SIGUSR2', ...(hasTerminal() ? [] : ['SIGHUP'])])
    process.on(signal, () => undefined);
  if (!process.features.inspector || DEBUGGER_FLAGS.test([...process.execArgv, process.env['NODE_OPTIONS']].join(' ')))
    return;
  // A SIGUSR1 that arrived while Node itself was starting has opened the debugger already.
  const inspector: typeof Inspector = createRequire(import.meta.url)('node:inspector');
  if (inspector.url() !== undefined) inspector.close();
}

/**
 * Whether a standard stream is a terminal. Call this at startup, because a closed terminal is no longer detected.
 *
 * Without a terminal, SIGHUP is not a shutdown request. `nohup` ignores the signal for its child, but Node resets
 * ignored signals without exposing that they were ignored. The missing terminal is the only reliable sign of nohup.
 */
export function hasTerminal(): boolean {
  return STANDARD_FDS.some((fd) => isatty(fd));
}

/** Detects that npm was killed. Its children would otherwise keep running, out of reach of Ctrl-C. */
function watchParent(
  { clock, parentPid }: Required<Pick<ShutdownOptions, 'clock' | 'parentPid'>>,
  onExit: () => void,
): () => void {
  if (process.env['npm_lifecycle_event'] === undefined) return () => undefined;
  const parent = parentPid();
  const shell = shellBetween(parent);
  let stop = every(clock, PARENT_CHECK_EVERY_MS, () => {
    if (parentPid() === parent && (shell === undefined || parentOf(parent) === shell.parent)) return;
    stop();
    // Wait, because the signal that killed npm may be about to reach this process too.
    stop = clock.after(PARENT_CHECK_EVERY_MS, onExit);
  });
  return () => stop();
}

/** npm runs scripts through `sh -c`, and that shell may outlive npm. If `pid` is such a shell, npm is its parent. */
function shellBetween(pid: number): { readonly parent: number } | undefined {
  const [command, option] = readProc(pid, 'cmdline')?.split('\0') ?? [];
  const parent = parentOf(pid);
  const isShell = option === '-c' && /(?:^|\/)(?:ba|da|a|z)?sh$/.test(command ?? '');
  return isShell && parent !== undefined ? { parent } : undefined;
}

/** `undefined` if /proc is unavailable. */
function parentOf(pid: number): number | undefined {
  const stat = readProc(pid, 'stat');
  // The name in parentheses may contain any character. The state and the parent pid follow it.
  return stat === undefined ? undefined : Number(stat.slice(stat.lastIndexOf(')') + 2).split(' ')[1]);
}

function readProc(pid: number, file: 'cmdline' | 'stat'): string | undefined {
  try {
    return readFileSync(`/proc/${pid}/${file}`, 'utf8');
  } catch (error) {
    // The system has no /proc, or the process has exited.
    if (error instanceof Error && 'code' in error) return undefined;
    throw error;
  }
}
