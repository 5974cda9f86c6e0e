import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { AllocEvent } from '../alloc/events.js';
import { type Clock, every } from '../base/clock.js';
import { type Observer, observeTypes } from '../base/observer.js';
import type { AlarmBoard } from '../model/alarms.js';
import type { DiskUse } from '../store/api/admin-service.js';
import type { StoreEvent } from '../store/events.js';
import { type Room, roomAt } from '../telemetry/store-metrics.js';

/** Events of a StoreSvr that somebody must look at. */
export function storeAlarms(alarms: AlarmBoard, clock: Clock): Observer<StoreEvent> {
  return observeTypes<StoreEvent>({
    stateDiffers: (event) =>
      alarms.raise('CORRUPT', `store ${event.from} holds another state after entry ${event.index}: 'seqctl endpoint hash' compares`, clock.wallMs()),
  });
}

/** A shorter jump, in ms, may be a process that was kept waiting between two readings of its clocks. The node was careful; nobody need be. */
const JUMP_MIN_MS = 1_000;

/** Events of an AllocSvr that somebody must look at. */
export function allocAlarms(alarms: AlarmBoard, clock: Clock): Observer<AllocEvent> {
  return observeTypes<AllocEvent>({
    clockJumped: ({ kind, ms }) => {
      if (ms >= JUMP_MIN_MS) alarms.raise('CLOCK_JUMP', `a clock of this machine jumped (${kind}, ${Math.round(ms)}ms)`, clock.wallMs());
    },
    countersRefused: ({ why }) => alarms.raise('CORRUPT', `saved counters were not believed, and uids jumped: ${why}`, clock.wallMs()),
    floorAboveCurrent: ({ section, floor, current }) =>
      alarms.raise('ORDER', `a caller has seen ${floor} in section ${section}, where ${current} was handed out last`, clock.wallMs()),
  });
}

/** How often the disk of a store is looked at, in ms. */
export const LOOK_EVERY_MS = 10_000;

interface Asked {
  /** Undefined: it cannot be asked. */
  readonly room: (folder: string) => Promise<Room | undefined>;
  readonly bytesIn: (folder: string) => Promise<number>;
}

/**
 * Looks at the disk of a store while it runs. Raises NOSPACE each time that one which had room is found without, by the same measure as
 * `seqctl doctor`. One that cannot be asked raises nothing: a store whose disk is broken ends.
 */
export class DiskWatch {
  readonly #alarms: AlarmBoard;
  readonly #clock: Clock;
  readonly #folder: string;
  readonly #ask: Asked;
  readonly #end: () => void;
  #use: DiskUse | undefined;
  #isLow = false;
  #isAsking = false;

  constructor(options: { readonly alarms: AlarmBoard; readonly clock: Clock; readonly folder: string }, ask: Asked = { room: roomAt, bytesIn }) {
    this.#alarms = options.alarms;
    this.#clock = options.clock;
    this.#folder = options.folder;
    this.#ask = ask;
    void this.#look();
    this.#end = every(options.clock, LOOK_EVERY_MS, () => void this.#look());
  }

  /** As it was at the last look. Undefined: not known. */
  get use(): DiskUse | undefined {
    return this.#use;
  }

  end(): void {
    this.#end();
  }

  async #look(): Promise<void> {
    // A disk that hangs is asked once.
    if (this.#isAsking) return;
    this.#isAsking = true;
    const [room, dataBytes] = await Promise.all([this.#ask.room(this.#folder), this.#ask.bytesIn(this.#folder)]);
    this.#isAsking = false;
    this.#use = room && { dataBytes, freeBytes: room.freeBytes };
    if (room === undefined) return;
    const { verdict, what } = judgeRoom(room, this.#folder);
    if (verdict !== 'ok' && !this.#isLow) this.#alarms.raise('NOSPACE', what, this.#clock.wallMs());
    this.#isLow = verdict !== 'ok';
  }
}

/** Of all files in a folder and below it. A file that goes while it is looked at takes no room; nor does a folder that cannot be read, such as `lost+found`. */
export async function bytesIn(folder: string): Promise<number> {
  const sizeOf = (path: string): Promise<number> =>
    stat(path).then(
      ({ size }) => size,
      () => 0,
    );
  // Not with `recursive`: one folder that cannot be read would hide all the others.
  const entries = await readdir(folder, { withFileTypes: true }).catch(() => []);
  const sizes = await Promise.all(
    entries.map(async (entry) => {
      const path = join(folder, entry.name);
      if (entry.isDirectory()) return await bytesIn(path);
      return entry.isFile() ? await sizeOf(path) : 0;
    }),
  );
  return sizes.reduce((sum, size) => sum + size, 0);
}

export type Verdict = 'ok' | 'warn' | 'fail';

/** One thing that was looked at. */
export interface Finding {
  readonly check: string;
  readonly verdict: Verdict;
  /** What was seen, with its figures. */
  readonly what: string;
  /** '' when there is nothing to do. */
  readonly todo: string;
}

const MIB = 1_048_576;
const ROOM_WARN_BYTES = 1_024 * MIB;
const ROOM_FAIL_BYTES = 256 * MIB;

export function judgeRoom({ freeBytes, sizeBytes }: { readonly freeBytes: number; readonly sizeBytes: number }, folder: string): Finding {
  const check = 'disk space';
  const what = `${Math.floor(freeBytes / MIB)} of ${Math.floor(sizeBytes / MIB)} MiB are free at ${folder}`;
  const todo = 'make room: a store ends at its first write that fails';
  if (freeBytes < ROOM_FAIL_BYTES) return { check, verdict: 'fail', what, todo };
  return freeBytes < ROOM_WARN_BYTES ? { check, verdict: 'warn', what, todo } : { check, verdict: 'ok', what, todo: '' };
}
