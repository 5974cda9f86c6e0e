import { readFileSync } from 'node:fs';
import { isatty } from 'node:tty';
import { type Clock, every } from '../base/clock.js';

/**
 * npm passes a Ctrl-C on to a child that had it from the terminal already: what comes this soon after the first
 * request, in ms, is the same key press.
 */
const SAME_PRESS_MS = 500;
/** How often to look whether the parent still lives, in ms. */
const PARENT_CHECK_EVERY_MS = 500;

/** The user's wish to end: once to stop cleanly, once more to cut. */
export interface Quit {
  /** Settles with the reason at the first request. */
  readonly asked: Promise<string>;
  /** Forgets the signals, so that they end the process again. */
  dispose(): void;
}

export interface QuitOptions {
  readonly clock: Clock;
  /** Hears of a second signal. */
  readonly onSecond: () => void;
  /** It was started at a terminal. Without one, as under nohup, it outlives SIGHUP, and npm, which does not. Default: whether it has one. */
  readonly isAtTerminal?: boolean;
  /** Default: of this process. */
  readonly parentPid?: () => number;
}

/** Listens for SIGINT, SIGTERM, SIGHUP and, when npm started this process, for npm's own end. */
export function listenForQuit({ clock, onSecond, isAtTerminal = hasTerminal(), parentPid = () => process.ppid }: QuitOptions): Quit {
  const { promise, resolve } = deferred();
  let firstMs: number | undefined;
  const ask = (reason: string): void => {
    if (firstMs === undefined) {
      firstMs = clock.nowMs();
      resolve(reason);
    } else if (clock.nowMs() - firstMs > SAME_PRESS_MS) onSecond();
  };
  let wasHungUp = false;
  const hangUp = (): void => {
    if (isAtTerminal) ask('SIGHUP');
    else wasHungUp = true;
  };
  const handlers = [
    ['SIGINT', () => ask('SIGINT')],
    ['SIGTERM', () => ask('SIGTERM')],
    ['SIGHUP', hangUp],
  ] as const;
  for (const [signal, handle] of handlers) process.on(signal, handle);

  const stopWatching = watchParent({ clock, parentPid }, () => {
    // Not a second request when a signal came first: npm ends on Ctrl-C as well.
    if (firstMs === undefined && !wasHungUp) ask('the end of npm');
  });
  return {
    asked: promise,
    dispose: () => {
      stopWatching();
      for (const [signal, handle] of handlers) process.off(signal, handle);
    },
  };
}

/** npm that is killed leaves its children behind; without it nobody can press Ctrl-C here any more. */
function watchParent({ clock, parentPid }: Required<Pick<QuitOptions, 'clock' | 'parentPid'>>, onGone: () => void): () => void {
  if (process.env['npm_lifecycle_event'] === undefined) return () => undefined;
  const parent = parentPid();
  const shell = shellBetween(parent);
  let stop = every(clock, PARENT_CHECK_EVERY_MS, () => {
    if (parentPid() === parent && (shell === undefined || parentOf(parent) === shell.parent)) return;
    stop();
    // The signal that ended it may be on its way here, too.
    stop = clock.after(PARENT_CHECK_EVERY_MS, onGone);
  });
  return () => stop();
}

/** npm runs a script through `sh -c`, which may stay in between and outlive it; then npm is one step further up. */
function shellBetween(pid: number): { readonly parent: number } | undefined {
  const [command, option] = readProc(pid, 'cmdline')?.split('\0') ?? [];
  const parent = parentOf(pid);
  const isShell = option === '-c' && /(?:^|\/)(?:ba|da|a|z)?sh$/.test(command ?? '');
  return isShell && parent !== undefined ? { parent } : undefined;
}

/** Undefined where there is no /proc. */
function parentOf(pid: number): number | undefined {
  const stat = readProc(pid, 'stat');
  // The name, in parentheses, may hold anything; after it come the state and the parent.
  return stat === undefined ? undefined : Number(stat.slice(stat.lastIndexOf(')') + 2).split(' ')[1]);
}

function readProc(pid: number, file: 'cmdline' | 'stat'): string | undefined {
  try {
    return readFileSync(`/proc/${pid}/${file}`, 'utf8');
  } catch (error) {
    // No /proc here, or the process is gone: either way there is nothing to tell.
    if (error instanceof Error && 'code' in error) return undefined;
    throw error;
  }
}

function deferred(): { readonly promise: Promise<string>; readonly resolve: (reason: string) => void } {
  let resolve: (reason: string) => void = () => undefined;
  const promise = new Promise<string>((fulfil) => {
    resolve = fulfil;
  });
  return { promise, resolve };
}

const STREAMS = [0, 1, 2];

/**
 * Whether this process reads from or writes to a terminal. Ask when it starts: a terminal that was closed is none any more.
 *
 * Without one a SIGHUP is no wish to end. `nohup` ignores that signal for the program that it starts, but Node resets what is ignored, and shows
 * nobody that it was. What nohup leaves for sure is a process without a terminal.
 */
export function hasTerminal(): boolean {
  return STREAMS.some((fd) => isatty(fd));
}
