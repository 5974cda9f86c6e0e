import { writeSync } from 'node:fs';
import { type Logger, pino, stdTimeFunctions } from 'pino';
import { hasCode } from '../base/errors.ts';
import type { Observer } from '../base/observer.ts';
import { withJournalPriority } from './journal.ts';
import type { LogLevel, LogThreshold } from './log-level.ts';

export type { LogLevel } from './log-level.ts';

const STDERR = 2;
/** The component of lines about the process itself. */
const PROCESS = 'process';

/** Deeper fields are truncated. Events are flat, so deep nesting is a mistake and may be a cycle. */
const DEPTH_MAX = 5;
/**
 * A full pipe is retried for a limited time, so a slow reader gets every line and a stuck reader cannot block the node.
 */
const BUSY_PAUSE_MS = 10;
const BUSY_PAUSES_MAX = 20;

/** The total length of the log lines that a node keeps in memory. At the limit, the oldest lines are dropped. */
export const RECENT_CHARS_MAX = 262_144;

/** One line per state change: level, time, node, component, event, the event's own fields, msg. */
export interface Log {
  /**
   * `event` is an identifier such as 'maxSeqRaised'. `fields` may hold bigints and errors. Synchronous; never throws.
   */
  write(level: LogLevel, event: string, fields?: object): void;
  /** Returns a view of this log with a different `component` field. */
  component(name: string): Log;
}

interface LogOptions {
  /** The node's name in its configuration. */
  readonly node: string;
  /** Decides which lines are written. */
  readonly threshold: Pick<LogThreshold, 'isWritten'>;
  /** The destination. Defaults to a LogSink on standard error. */
  readonly sink?: { write(line: string): void };
  /** Called with the number of lost lines once writing works again. */
  readonly onLost?: (count: number) => void;
  /** Also receives every line. */
  readonly recent?: RecentLog;
}

export function createLog(options: LogOptions): Log {
  const sink = options.sink ?? stderrSink(options.onLost);
  const logger = pino(
    {
      // Let everything through pino, because the adjustable threshold does the filtering.
      level: 'debug',
      base: { node: options.node },
      timestamp: stdTimeFunctions.isoTime,
      formatters: { level: (label) => ({ level: label }) },
    },
    {
      write: (line) => {
        options.recent?.add(line);
        sink.write(line);
      },
    },
  );
  return logOf(logger, PROCESS, options.threshold);
}

/** Writes to standard error, and drops lines instead of waiting for a stopped terminal (Ctrl-S, a stalled ssh). */
export function stderrSink(onLost: (count: number) => void = () => undefined): Pick<LogSink, 'write'> {
  const sink = new LogSink({ fd: STDERR, onLost });
  const streams: object[] = process.platform === 'win32' ? [] : [process.stdout, process.stderr];
  return {
    write: (line) => {
      // Node makes a terminal blocking, also whenever a child inherits it, and has no public way to undo that.
      for (const stream of streams as { _handle?: { setBlocking?(isBlocking: boolean): void } }[])
        stream._handle?.setBlocking?.(false);
      sink.write(withJournalPriority(line));
    },
  };
}

/**
 * Returns an observer that logs each event as one line, with `type` renamed to `event`. `levels` overrides the default
 * log level, 'info'.
 */
export function eventLogger<Event extends { readonly type: string }>(
  log: Log,
  levels: { readonly [Type in Event['type']]?: LogLevel } = {},
): Observer<Event> {
  const levelOf: Readonly<Record<string, LogLevel | undefined>> = levels;
  return (event) => {
    const { type, ...fields } = event;
    log.write(levelOf[type] ?? 'info', type, fields);
  };
}

/** Derives every component from the root logger, so that a line has only one `component` field. */
function logOf(root: Logger, component: string, threshold: LogOptions['threshold']): Log {
  const logger = root.child({ component });
  return {
    write: (level, event, fields = {}) => {
      if (threshold.isWritten(level)) logger[level]({ event, ...(serialize(fields) as object) }, sentenceOf(event));
    },
    component: (name) => logOf(root, name, threshold),
  };
}

/** Converts bigints to strings. pino would print bare numbers, which JSON parsers round above 2^53. */
function serialize(value: unknown, depth = 0): unknown {
  if (typeof value === 'bigint') return value.toString();
  if (value instanceof Error) return serializeError(value, depth);
  if (typeof value !== 'object' || value === null) return value;
  if (depth >= DEPTH_MAX) return '...';
  if (Array.isArray(value)) return value.map((item) => serialize(item, depth + 1));
  // An epoch is a number here but has 64 bits on the wire, so it is a string in all JSON output.
  return Object.fromEntries(
    Object.entries(value).map(([key, item]) => [key, key === 'epoch' ? String(item) : serialize(item, depth + 1)]),
  );
}

function serializeError(error: Error, depth: number): object {
  const code = 'code' in error ? { code: error.code } : {};
  const cause = error.cause === undefined || depth >= DEPTH_MAX ? {} : { cause: serialize(error.cause, depth + 1) };
  // Only bugs get a stack trace. An expected error has a code and a message.
  const stack = 'code' in error ? {} : { stack: error.stack };
  return { name: error.name, ...code, message: error.message, ...cause, ...stack };
}

/** 'maxSeqRaised' -> 'max seq raised'. */
function sentenceOf(event: string): string {
  return event.replaceAll(/([a-z0-9])([A-Z])/g, '$1 $2').toLowerCase();
}

/** The end of a node's log, for `seqctl debug bundle`. It includes lines that could not be written to a full disk. */
export class RecentLog {
  readonly #lines: string[] = [];
  #charCount = 0;

  add(line: string): void {
    this.#lines.push(line);
    this.#charCount += line.length;
    while (this.#charCount > RECENT_CHARS_MAX) this.#charCount -= this.#lines.shift()?.length ?? 0;
  }

  /** Returns the parsed lines, oldest first. */
  read(): unknown[] {
    return this.#lines.map((line): unknown => JSON.parse(line));
  }
}

interface LogSinkOptions {
  readonly fd: number;
  /** Called with the number of lost lines once writing works again. */
  readonly onLost: (count: number) => void;
}

/**
 * Writes lines synchronously, so that the last line before an exit is not lost. Never throws: on a full disk, closed
 * terminal or unread pipe it drops lines and the service continues.
 *
 * pino's own destination is unsuitable: its flush after a fatal line hangs while the disk is full.
 */
export class LogSink {
  readonly #options: LogSinkOptions;
  #lostCount = 0;
  /** The last line was only partly written. */
  #isTorn = false;
  #pausesLeft = BUSY_PAUSES_MAX;

  constructor(options: LogSinkOptions) {
    this.#options = options;
  }

  write(line: string): void {
    if (!this.#tryWrite(Buffer.from(this.#isTorn ? `\n${line}` : line))) {
      this.#lostCount += 1;
      return;
    }
    this.#isTorn = false;
    this.#pausesLeft = BUSY_PAUSES_MAX;
    const lostCount = this.#lostCount;
    this.#lostCount = 0;
    if (lostCount > 0) this.#options.onLost(lostCount);
  }

  #tryWrite(bytes: Buffer): boolean {
    let written = 0;
    while (written < bytes.length) {
      try {
        written += writeSync(this.#options.fd, bytes, written);
      } catch (error) {
        if (!hasCode(error, 'EAGAIN') || this.#pausesLeft === 0) {
          this.#isTorn ||= written > 0;
          return false;
        }
        this.#pausesLeft -= 1;
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, BUSY_PAUSE_MS);
      }
    }
    return true;
  }
}
