import { type Spread, spreadOf } from '../figures.js';
import type { Figures, Measurement, Work } from './figures.js';

/** The latency of one system at one rate, over all its turns. The timer's row lacks the optional fields. */
export interface WireLatency {
  readonly system: string;
  readonly ratePerSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly p999Ms: number;
  readonly maxMs: number;
  /** Packets that the capture of this rate lost, of any system. */
  readonly droppedPackets: number;
  /** Operations that were paired with an answer. */
  readonly opsPerSecond?: number;
  readonly unansweredCount?: number;
  /** The longest call as its caller saw it. On the wire a redirect is an answer, and a queued call is invisible. */
  readonly callerMaxMs?: number;
  readonly events?: WireEvents;
}

/** What happened during our turns. NaN for other systems. */
export interface WireEvents {
  readonly scrapes: number;
  readonly raises: number;
  readonly moves: number;
  /** Calls that found a window empty and waited for a raise. */
  readonly waits: number;
}

/** What the work grows by, and what it comes to. */
export interface Scaling {
  readonly dimension: 'uids' | 'sections';
  readonly size: number;
  readonly round: number;
  readonly opsPerSecond: number;
  /** Committed in the StoreSvrs' log while it ran. */
  readonly entriesPerSecond: number;
}

export interface Memory {
  readonly touchedUids: number;
  /** In use after a collection of garbage, less that before the uids were touched. */
  readonly bytesPerUid: number;
  /** The same of resident memory. */
  readonly residentBytesPerUid: number;
}

export interface Takeover {
  readonly sections: number;
  readonly medianMs: number;
  readonly maxMs: number;
  /** Of sections that are open and in which nobody was touched. */
  readonly bytesPerUid: number;
}

/** What our cluster takes while nobody asks for anything, in ms of processor time a second: a part of every figure of ours. */
export interface Idle {
  readonly allocMsPerSecond: number;
  /** Of all StoreSvrs together. */
  readonly storesMsPerSecond: number;
}

/** A host of several AllocSvrs under one supervisor, and one load on it. */
export interface WorkerRun {
  readonly workers: number;
  readonly work: 'next' | 'frames';
  readonly round: number;
  readonly opsPerSecond: number;
  readonly p99Ms: number;
  /** Time on a processor for each operation, of all processes of the host: AllocSvrs and supervisor. */
  readonly allocCpuUs: number;
  /** Of all StoreSvrs together. */
  readonly storesCpuUs: number;
  /** The part of the AllocSvrs' time that the busiest of them took: 1 / workers when they share evenly. */
  readonly busiestShare: number;
}

/** The cost of a size and its work, beside that of ten times as much. */
export interface Growth {
  readonly dimension: string;
  readonly smallSize: number;
  readonly rounds: readonly { readonly small: Cost; readonly large: Cost }[];
}

export interface Cost {
  /** Processor time of the AllocSvrs and the store. */
  readonly cpuMs: number;
  /** This is mostly the time of the one client process, so it is not judged. */
  readonly elapsedMs: number;
  /** The AllocSvrs' heap and buffers after a garbage collection, measured once before the rounds. */
  readonly bytes: number;
}

/** One turn of `node -e 0`, `seqctl version` and `seqctl seq next`. */
export interface ToolRun {
  readonly nodeMs: number;
  readonly versionMs: number;
  readonly nextMs: number;
}

export type GatewayLoad = 'INCR -P 1' | 'INCR -P 16' | 'HTTP';
/** Where a load is sent. The baseline is Redis, or a bare HTTP server. */
export type Place = 'baseline' | 'at the owner' | 'forwarded by a gateway' | 'at one of three AllocSvrs';

/** One round of a load on the Redis or HTTP port. */
export interface GatewayCost extends Figures {
  readonly load: GatewayLoad;
  readonly place: Place;
  readonly round: number;
}

/** What 10,000 idle connections add to a server, after a garbage collection. */
export interface IdleConnections {
  readonly protocol: 'redis' | 'http';
  /** Heap and buffers. */
  readonly bytes: number;
  readonly residentBytes: number;
}

/** Everything that one run measured. */
export interface Results {
  readonly measurements: readonly Measurement[];
  readonly wire: readonly WireLatency[];
  readonly scalings: readonly Scaling[];
  readonly memory: Memory | undefined;
  readonly takeover: Takeover | undefined;
  readonly idle: Idle | undefined;
  readonly workerRuns: readonly WorkerRun[];
  readonly growths: readonly Growth[];
  readonly toolRuns: readonly ToolRun[];
  readonly gatewayCosts: readonly GatewayCost[];
  readonly idleConnections: readonly IdleConnections[];
}

/** A row of the table. */
export interface Row {
  readonly work: Work;
  readonly system: string;
}

export function spreadOfRow(
  measurements: readonly Measurement[],
  row: Row,
  figure: keyof Measurement & (keyof Figures | 'residentMiB'),
): Spread | undefined {
  return spreadOf(
    measurements
      .filter((one) => isOf(one, row))
      .map((one) => one[figure])
      .filter(Number.isFinite),
  );
}

/** One row divided by another, round by round: the machine was the same for both. Undefined when one of them was not measured. */
export function ratioOf(measurements: readonly Measurement[], figure: keyof Figures, over: Row, under: Row): Spread | undefined {
  return spreadOf(
    measurements
      .filter((one) => isOf(one, over))
      .flatMap((one) => {
        const other = measurements.find((candidate) => isOf(candidate, under) && candidate.round === one.round);
        const ratio = other === undefined ? Number.NaN : one[figure] / other[figure];
        return Number.isFinite(ratio) ? [ratio] : [];
      }),
  );
}

/** Divides the server CPU at a place by that of the baseline under the same load, round by round. */
export function costRatioOf({ gatewayCosts }: Results, load: GatewayLoad, place: Place): Spread | undefined {
  const at = (where: Place) => gatewayCosts.filter((one) => one.load === load && one.place === where);
  const ratios = at(place).flatMap((ours) =>
    at('baseline').flatMap((base) => (base.round === ours.round ? [ours.serverCpuUs / base.serverCpuUs] : [])),
  );
  return spreadOf(ratios.filter(Number.isFinite));
}

function isOf({ work, system }: Row, row: Row): boolean {
  return work === row.work && system === row.system;
}
