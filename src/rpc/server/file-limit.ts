import { readFileSync } from 'node:fs';

/** The descriptors kept for files and outgoing connections: a part of the limit, but never more than half of it. */
const RESERVED_PART = 1 / 16;
const RESERVED_MIN = 128;
/** A port may hold this many times the descriptors that are still free, so a crowded one leaves some to the others. */
const HELD_PER_FREE_MAX = 16;
/** A port may have this many connections even if all others are crowded. It is enough for the peers of a store. */
const PORT_CONNECTIONS_MIN = 8;

/** Shares a process's limit of open files among its ports, because a store exits if it cannot open a file. */
export class FileLimit {
  /** The connections that all ports have open. */
  openCount = 0;
  readonly #read: () => number | undefined;
  #limit = Number.POSITIVE_INFINITY;

  constructor(read = openFilesMax) {
    this.#read = read;
  }

  refresh(): void {
    this.#limit = this.#read() ?? this.#limit;
  }

  /** Whether a port that has `heldCount` connections may accept another. */
  hasRoom(heldCount: number): boolean {
    if (heldCount < PORT_CONNECTIONS_MIN || this.#fits(heldCount)) return true;
    // An operator may have raised the limit of the running process.
    this.refresh();
    return this.#fits(heldCount);
  }

  #fits(heldCount: number): boolean {
    const limit = this.#limit;
    const connectionsMax = Math.max(limit / 2, Math.min(limit - RESERVED_MIN, limit * (1 - RESERVED_PART)));
    return heldCount < HELD_PER_FREE_MAX * (connectionsMax - this.openCount);
  }
}

/** Returns this process's limit of open files, or `undefined` if it cannot be read, as on systems other than Linux. */
export function openFilesMax(): number | undefined {
  try {
    return softLimitIn(readFileSync('/proc/self/limits', 'utf8'));
  } catch {
    return undefined;
  }
}

/** Parses the soft open-file limit from /proc/self/limits: Infinity if unlimited, `undefined` if not listed. */
export function softLimitIn(text: string): number | undefined {
  const soft = /^Max open files\s+(\d+|unlimited)\s/m.exec(text)?.[1];
  if (soft === undefined) return undefined;
  return soft === 'unlimited' ? Number.POSITIVE_INFINITY : Number(soft);
}
