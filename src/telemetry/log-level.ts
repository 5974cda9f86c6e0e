import type { Clock } from '../base/clock.js';
import { SeqError, show } from '../base/errors.js';

const RANKS = { debug: 0, info: 1, warn: 2, error: 3, fatal: 4 } as const;
export type LogLevel = keyof typeof RANKS;

/** What a log can be set to, from the most talkative to the most silent. `fatal` is always written. */
export const LOG_LEVELS = ['debug', 'info', 'warn', 'error'] as const satisfies readonly LogLevel[];

/** The longest that a level may be set for before it goes back, in ms. Without a time it stays until the process ends. */
export const LEVEL_FOR_MAX_MS = 86_400_000;

/** Throws INVALID_ARGUMENT. `what` names the value in the message. */
export function parseLogLevel(value: unknown, what: string): LogLevel {
  const level = LOG_LEVELS.find((known) => known === value);
  if (level === undefined) throw new SeqError('INVALID_ARGUMENT', `${what} must be one of ${LOG_LEVELS.join(', ')}, got ${show(value)}`);
  return level;
}

/** Which lines of a log are written. It can be changed while the process runs, for good or for a while. */
export class LogThreshold {
  readonly #clock: Clock;
  /** The level that it goes back to. */
  readonly #usual: LogLevel;
  #level: LogLevel;
  #untilMs: number | undefined;
  #cancelReturn: () => void = () => undefined;

  constructor({ level, clock }: { readonly level: LogLevel; readonly clock: Clock }) {
    this.#clock = clock;
    this.#usual = level;
    this.#level = level;
  }

  /** Lines below it are dropped. */
  get level(): LogLevel {
    return this.#level;
  }

  /** What the process was started with, and goes back to. */
  get usual(): LogLevel {
    return this.#usual;
  }

  /** How long the level stays yet, in ms; undefined: for good. */
  get leftMs(): number | undefined {
    return this.#untilMs === undefined ? undefined : Math.max(0, this.#untilMs - this.#clock.nowMs());
  }

  isWritten(level: LogLevel): boolean {
    return RANKS[level] >= RANKS[this.#level];
  }

  /** `forMs`: then it goes back to what the process was started with. Undefined: never. Throws INVALID_ARGUMENT when it is too long or none. */
  set(level: LogLevel, forMs?: number): void {
    if (forMs !== undefined && !(forMs >= 1 && forMs <= LEVEL_FOR_MAX_MS))
      throw new SeqError('INVALID_ARGUMENT', `a level is set for 1 to ${LEVEL_FOR_MAX_MS} ms, got ${forMs}`);
    this.#cancelReturn();
    this.#untilMs = forMs === undefined ? undefined : this.#clock.nowMs() + forMs;
    this.#cancelReturn = forMs === undefined ? () => undefined : this.#clock.after(forMs, () => this.set(this.#usual));
    this.#level = level;
  }
}
