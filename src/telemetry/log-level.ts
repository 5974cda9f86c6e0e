import type { Clock } from '../base/clock.ts';
import { SeqError, show } from '../base/errors.ts';

const RANKS = { debug: 0, info: 1, warn: 2, error: 3, fatal: 4 } as const;
export type LogLevel = keyof typeof RANKS;

/** The selectable log levels, from most to least verbose. `fatal` lines are always written. */
export const LOG_LEVELS = ['debug', 'info', 'warn', 'error'] as const satisfies readonly LogLevel[];

/** The maximum duration of a temporary log level. */
export const OVERRIDE_MAX_MS = 86_400_000;

/** Throws INVALID_ARGUMENT. `what` names the value in the message. */
export function parseLogLevel(value: unknown, what: string): LogLevel {
  const level = LOG_LEVELS.find((known) => known === value);
  if (level === undefined)
    throw new SeqError('INVALID_ARGUMENT', `${what} must be one of ${LOG_LEVELS.join(', ')}, got ${show(value)}`);
  return level;
}

/** The current log level. It can be changed at run time, temporarily or until the process exits. */
export class LogThreshold {
  readonly #clock: Clock;
  readonly #usual: LogLevel;
  #level: LogLevel;
  #untilMs: number | undefined;
  #cancelRevert: () => void = () => undefined;

  constructor({ level, clock }: { readonly level: LogLevel; readonly clock: Clock }) {
    this.#clock = clock;
    this.#usual = level;
    this.#level = level;
  }

  /** Lines below this log level are dropped. */
  get level(): LogLevel {
    return this.#level;
  }

  /** The log level at startup, to which a temporary change reverts. */
  get usual(): LogLevel {
    return this.#usual;
  }

  /** The time until the log level reverts. `undefined` if it does not. */
  get leftMs(): number | undefined {
    return this.#untilMs === undefined ? undefined : Math.max(0, this.#untilMs - this.#clock.nowMs());
  }

  isWritten(level: LogLevel): boolean {
    return RANKS[level] >= RANKS[this.#level];
  }

  /** Sets the log level, reverting after `forMs` if given. Throws INVALID_ARGUMENT if `forMs` is out of range. */
  set(level: LogLevel, forMs?: number): void {
    if (forMs !== undefined && !(forMs >= 1 && forMs <= OVERRIDE_MAX_MS))
      throw new SeqError('INVALID_ARGUMENT', `a log level must be set for 1 to ${OVERRIDE_MAX_MS} ms, got ${forMs}`);
    this.#cancelRevert();
    this.#untilMs = forMs === undefined ? undefined : this.#clock.nowMs() + forMs;
    this.#cancelRevert = forMs === undefined ? () => undefined : this.#clock.after(forMs, () => this.set(this.#usual));
    this.#level = level;
  }
}
