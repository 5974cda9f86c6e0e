import { SeqError, show } from '../base/errors.ts';

/**
 * Conditions on a node that need an operator's attention:
 * - CORRUPT: its data is corrupt.
 * - DELETED: files of its data directory were deleted while it runs.
 * - NOSPACE: its disk is nearly full.
 * - CLOCK_JUMP: one of its clocks jumped relative to the others.
 * - ORDER: a client has seen a higher number than the uid's owner has allocated.
 * - CERTIFICATE: it could not connect anew with its TLS files. This one ends by itself when they are mended.
 * - TOKENS: its token file is invalid, so only its valid lines count, and it could not restart.
 *   This one ends likewise.
 */
export const ALARM_KINDS = ['CORRUPT', 'DELETED', 'NOSPACE', 'CLOCK_JUMP', 'ORDER', 'CERTIFICATE', 'TOKENS'] as const;
export type AlarmKind = (typeof ALARM_KINDS)[number];

export interface Alarm {
  readonly kind: AlarmKind;
  /** A human-readable description of the latest occurrence. */
  readonly what: string;
  /** The first and the latest occurrence since the alarm was last disarmed, in ms since 1970 on the node's clock. */
  readonly sinceMs: number;
  readonly lastMs: number;
}

/** The alarms of one process, at most one per kind. An alarm stays active until an operator disarms it. */
export class ActiveAlarms {
  readonly #alarms = new Map<AlarmKind, Alarm>();

  raise(kind: AlarmKind, what: string, atMs: number): void {
    this.#alarms.set(kind, { kind, what, sinceMs: this.#alarms.get(kind)?.sinceMs ?? atMs, lastMs: atMs });
  }

  /** The active alarms, in the order of ALARM_KINDS. */
  get alarms(): readonly Alarm[] {
    return ALARM_KINDS.flatMap((kind) => this.#alarms.get(kind) ?? []);
  }

  /** Clears the alarm of `kind`, or all alarms if it is undefined, and returns them. They can be raised again. */
  disarm(kind: AlarmKind | undefined): readonly Alarm[] {
    const cleared = this.alarms.filter((alarm) => kind === undefined || alarm.kind === kind);
    for (const alarm of cleared) this.#alarms.delete(alarm.kind);
    return cleared;
  }
}

/** Returns `undefined` for '', which selects all kinds. Throws INVALID_ARGUMENT for an unknown kind. */
export function parseAlarmKind(text: string): AlarmKind | undefined {
  const kind = ALARM_KINDS.find((known) => known === text);
  if (kind === undefined && text !== '')
    throw new SeqError('INVALID_ARGUMENT', `an alarm must be one of ${ALARM_KINDS.join(', ')}, got ${show(text)}`);
  return kind;
}
