import { formatDuration } from '../base/duration.ts';
import type { Fault, KeyOperation } from './history.ts';

/** A call that takes longer belongs to an incident. */
const SLOW_CALL_MS = 500;
/** A smaller gap may come from a retry, or from another key on the same counter. */
const JUMP_MIN = 1_000n;
/** Later incidents are not reported. */
export const INCIDENTS_MAX = 1_000;
/** Slow and failed calls that are less far apart form one incident, and so do jumps. */
const JOINED_WITHIN_NS = 1e9;

interface Incident {
  fromNs: number;
  toNs: number;
  longestMs: number;
  failedCount: number;
  firstError: string | undefined;
  largestJump: bigint;
}

/** Finds what the callers have noticed of faults: slow calls, failed calls and jumps. The class is pure. */
export class IncidentLog {
  readonly #incidents: Incident[] = [];
  readonly #highestByKey = new Map<string, bigint>();

  /** The incidents in order, as the lines of a history that describe faults. */
  get faults(): Fault[] {
    return this.#incidents.map((incident) => ({
      fault: textOf(incident),
      fromNs: incident.fromNs,
      toNs: incident.toNs,
    }));
  }

  /** Takes the operations in the order in which they have returned. The error of one that was cut short is no fault. */
  note({ key, invokedNs, returnedNs, outcome }: KeyOperation, { isCutShort }: { readonly isCutShort: boolean }): void {
    const tookMs = (returnedNs - invokedNs) / 1e6;
    const error = 'error' in outcome && !isCutShort ? outcome.error : undefined;
    const jump = outcome.type === 'numbers' ? this.#jumpTo(key, outcome.first) : 0n;
    if (tookMs < SLOW_CALL_MS && error === undefined && jump < JUMP_MIN) return;
    const incident = this.#incidentFrom(invokedNs);
    if (incident === undefined) return;
    incident.fromNs = Math.min(incident.fromNs, invokedNs);
    incident.toNs = returnedNs;
    incident.longestMs = Math.max(incident.longestMs, tookMs);
    incident.failedCount += Number(error !== undefined);
    incident.firstError ??= error;
    if (jump > incident.largestJump) incident.largestJump = jump;
  }

  #jumpTo(key: string, seq: bigint): bigint {
    const highest = this.#highestByKey.getOrInsert(key, seq);
    if (seq > highest) this.#highestByKey.set(key, seq);
    return seq - highest;
  }

  #incidentFrom(fromNs: number): Incident | undefined {
    const last = this.#incidents.at(-1);
    if (last !== undefined && fromNs - last.toNs < JOINED_WITHIN_NS) return last;
    if (this.#incidents.length === INCIDENTS_MAX) return undefined;
    const incident = { fromNs, toNs: fromNs, longestMs: 0, failedCount: 0, firstError: undefined, largestJump: 0n };
    this.#incidents.push(incident);
    return incident;
  }
}

function textOf({ longestMs, failedCount, firstError, largestJump }: Incident): string {
  const parts: string[] = [];
  if (longestMs >= SLOW_CALL_MS) parts.push(`calls took up to ${formatDuration(Math.round(longestMs))}`);
  if (largestJump >= JUMP_MIN) parts.push(`counters jumped by up to ${largestJump}`);
  if (failedCount > 0) parts.push(`${failedCount} failed, the first with ${firstError}`);
  return parts.join('; ');
}
