import { SeededRandom } from '../harness/seeded-random.ts';

/** An event that is scheduled for a moment of simulated time. */
export interface WorldEvent {
  readonly atMs: number;
  readonly order: number;
  /** A label that says what happens and where. It appears in the trace and is part of the trace's hash. */
  readonly kind: string;
  run: (() => void) | undefined;
}

/** The number of recent events that are kept for failure reports. */
const KEPT_EVENTS = 400;
/**
 * The most events that may occur at one instant. More than this means an endless loop in which time never advances.
 * Even thousands of calls that fail at once stay far below the limit.
 */
const EVENTS_AT_A_MOMENT_MAX = 200_000;

/** Thrown when code keeps scheduling events without a delay, so that simulated time never advances. */
export class TimeStandsStill extends Error {}

/** FNV-1a, for 32 bits. */
const FNV_START = 0x811c9dc5;
const FNV_PRIME = 0x01000193;

/**
 * The virtual clock and event queue of a whole cluster. Events run in time order, and simultaneous ones in the order in
 * which they were scheduled. All pending promise callbacks run between two events. The same seed gives the same events
 * and the same hash.
 */
export class World {
  readonly #random: SeededRandom;
  readonly #heap: WorldEvent[] = [];
  readonly #recent: { atMs: number; kind: string }[] = [];
  #deferred: (() => void)[] = [];
  #nowMs = 0;
  #order = 0;
  #hash = FNV_START;
  /** Caches the hash of each kind of event. */
  readonly #kindHashes = new Map<string, number>();
  #eventCount = 0;

  /** The host whose process handled the last event, or undefined if the event belonged to no process. */
  touched: string | undefined;

  constructor(seed: number) {
    this.#random = new SeededRandom(seed);
  }

  /** The simulated time since the start. It may be fractional. */
  get nowMs(): number {
    return this.#nowMs;
  }

  get eventCount(): number {
    return this.#eventCount;
  }

  /** A hash of all events so far. */
  get hash(): string {
    return (this.#hash >>> 0).toString(16).padStart(8, '0');
  }

  /** The last events, oldest first. */
  get recent(): readonly { readonly atMs: number; readonly kind: string }[] {
    return [
      ...this.#recent.slice(this.#eventCount % KEPT_EVENTS),
      ...this.#recent.slice(0, this.#eventCount % KEPT_EVENTS),
    ];
  }

  /** Returns a separate random generator for one component, so that its draws do not affect other components. */
  fork(): SeededRandom {
    return new SeededRandom(this.#random.below(2 ** 32));
  }

  /** Schedules an event. To cancel it, clear its `run`. */
  after(delayMs: number, kind: string, run: () => void): WorldEvent {
    const event: WorldEvent = { atMs: this.#nowMs + Math.max(0, delayMs), order: this.#order++, kind, run };
    this.#push(event);
    return event;
  }

  /** Calls `run` after the current event and its promise callbacks, like the next turn of the process's event loop. */
  defer(run: () => void): void {
    this.#deferred.push(run);
  }

  /** Mixes a note into the trace's hash. */
  note(kind: string, value = 0): void {
    this.#mix(kind, value);
  }

  /**
   * Runs all events that are due within `forMs`. Calls `check` after each event and its promise callbacks, and stops
   * early if it returns true. Throws TimeStandsStill if time stops advancing.
   */
  async run(forMs: number, check: () => boolean): Promise<void> {
    const untilMs = this.#nowMs + forMs;
    let atMoment = 0;
    for (let event = this.#heap[0]; event !== undefined && event.atMs <= untilMs; event = this.#heap[0]) {
      this.#pop();
      const { run } = event;
      if (run === undefined) continue;
      atMoment = event.atMs === this.#nowMs ? atMoment + 1 : 0;
      if (atMoment > EVENTS_AT_A_MOMENT_MAX)
        throw new TimeStandsStill(`time stands still at ${this.#nowMs} ms, the last event is ${event.kind}`);
      this.#nowMs = event.atMs;
      this.#mix(event.kind, event.atMs);
      this.#recent[this.#eventCount % KEPT_EVENTS] = event;
      this.#eventCount += 1;
      this.touched = undefined;
      run();
      await settled();
      while (this.#deferred.length > 0) {
        const turn = this.#deferred;
        this.#deferred = [];
        for (const deferred of turn) deferred();
        await settled();
      }
      if (check()) return;
    }
    this.#nowMs = untilMs;
  }

  #mix(kind: string, value: number): void {
    let kindHash = this.#kindHashes.get(kind);
    if (kindHash === undefined) {
      kindHash = hashOf(kind);
      this.#kindHashes.set(kind, kindHash);
    }
    this.#hash = Math.imul(Math.imul(this.#hash ^ kindHash, FNV_PRIME) ^ Math.floor(value * 1000), FNV_PRIME);
  }

  #push(event: WorldEvent): void {
    const heap = this.#heap;
    let at = heap.length;
    heap.push(event);
    while (at > 0) {
      const parent = (at - 1) >> 1;
      const above = heap[parent] as WorldEvent;
      if (!isBefore(event, above)) break;
      heap[at] = above;
      at = parent;
    }
    heap[at] = event;
  }

  #pop(): void {
    const heap = this.#heap;
    const last = heap.pop() as WorldEvent;
    if (heap.length === 0) return;
    let at = 0;
    for (;;) {
      const left = 2 * at + 1;
      if (left >= heap.length) break;
      const right = left + 1;
      const least = right < heap.length && isBefore(heap[right] as WorldEvent, heap[left] as WorldEvent) ? right : left;
      if (!isBefore(heap[least] as WorldEvent, last)) break;
      heap[at] = heap[least] as WorldEvent;
      at = least;
    }
    heap[at] = last;
  }
}

function hashOf(text: string): number {
  let hash = FNV_START;
  for (let at = 0; at < text.length; at++) hash = Math.imul(hash ^ text.charCodeAt(at), FNV_PRIME);
  return hash;
}

function isBefore(one: WorldEvent, other: WorldEvent): boolean {
  return one.atMs < other.atMs || (one.atMs === other.atMs && one.order < other.order);
}

/** Resolves once all pending promise callbacks have run, because Node runs the next tick only after them. */
function settled(): Promise<void> {
  return new Promise((resolve) => process.nextTick(resolve));
}
