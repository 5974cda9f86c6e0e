import { writeSync } from 'node:fs';
import { type Logger, pino, stdTimeFunctions } from 'pino';
import { hasCode } from '../base/errors.js';
import type { Observer } from '../base/observer.js';
import type { LogLevel, LogThreshold } from './log-level.js';

export type { LogLevel } from './log-level.js';

const STDERR = 2;
/** The component of what is said of the process itself. */
const PROCESS = 'process';

/** One line per state change: level, time, node, component, event, the event's own fields, msg. */
export interface Log {
  /** `event` names the change as code does ('maxSeqRaised'); `fields` may hold bigints and errors. Never throws, never waits. */
  write(level: LogLevel, event: string, fields?: object): void;
  /** The same log with another `component` field. */
  component(name: string): Log;
}

export interface LogOptions {
  /** The node's name in its configuration. */
  readonly node: string;
  /** Says which lines are dropped. */
  readonly threshold: Pick<LogThreshold, 'isWritten'>;
  /** Where lines go. Default: standard error (LogSink). */
  readonly sink?: { write(line: string): void };
  /** Hears how many lines could not be written, once they can be again. */
  readonly onLost?: (count: number) => void;
}

export function createLog(options: LogOptions): Log {
  const sink = options.sink ?? new LogSink({ fd: STDERR, onLost: options.onLost ?? (() => undefined) });
  const logger = pino(
    {
      // The threshold decides, and it can change.
      level: 'debug',
      base: { node: options.node },
      timestamp: stdTimeFunctions.isoTime,
      formatters: { level: (label) => ({ level: label }) },
    },
    sink,
  );
  return logOf(logger, PROCESS, options.threshold);
}

/**
 * An observer that writes each event of a union as one line; `type` becomes `event`.
 * `levels` names the events that are not worth 'info', or worth more.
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

/** Each component is a child of the root, not of another component: a line has one. */
function logOf(root: Logger, component: string, threshold: LogOptions['threshold']): Log {
  const logger = root.child({ component });
  return {
    write: (level, event, fields = {}) => {
      if (threshold.isWritten(level)) logger[level]({ event, ...(plain(fields) as object) }, sentenceOf(event));
    },
    component: (name) => logOf(root, name, threshold),
  };
}

/** How deep a field may nest before it is cut: an event is flat, so deeper is a mistake and must not loop. */
const DEPTH_MAX = 5;

/** pino prints a bigint as a bare number, and a reader would lose its last digits above 2^53: so it becomes text. */
function plain(value: unknown, depth = 0): unknown {
  if (typeof value === 'bigint') return value.toString();
  if (value instanceof Error) return plainError(value, depth);
  if (typeof value !== 'object' || value === null) return value;
  if (depth >= DEPTH_MAX) return '...';
  if (Array.isArray(value)) return value.map((item) => plain(item, depth + 1));
  // An epoch has 64 bits on the wire, and is text in every other JSON, however small it is in here.
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, key === 'epoch' ? String(item) : plain(item, depth + 1)]));
}

function plainError(error: Error, depth: number): object {
  const code = 'code' in error ? { code: error.code } : {};
  const cause = error.cause === undefined || depth >= DEPTH_MAX ? {} : { cause: plain(error.cause, depth + 1) };
  // The stack belongs to a bug; an expected outcome has a code and a sentence instead.
  const stack = 'code' in error ? {} : { stack: error.stack };
  return { name: error.name, ...code, message: error.message, ...cause, ...stack };
}

/** 'maxSeqRaised' -> 'max seq raised'. */
function sentenceOf(event: string): string {
  return event.replaceAll(/([a-z0-9])([A-Z])/g, '$1 $2').toLowerCase();
}

/** How long a full pipe is waited for, in ms: a reader that is only slow gets every line, one that has stopped reading stops nobody. */
const BUSY_PAUSE_MS = 10;
const BUSY_PAUSES_MAX = 20;

export interface LogSinkOptions {
  /** The file descriptor. */
  readonly fd: number;
  /** Hears how many lines were lost, once lines can be written again. */
  readonly onLost: (count: number) => void;
}

/**
 * Writes lines before it returns, so that the last one before an exit is not lost. Never throws: with a full disk under the log, a terminal that was
 * closed or a pipe that nobody reads, lines are lost and the service goes on. Not pino's own destination, whose flush after a fatal line never returns
 * while the disk is full: a process that must end would hang.
 */
export class LogSink {
  readonly #options: LogSinkOptions;
  #lostCount = 0;
  /** The last line was cut off in its middle. */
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
