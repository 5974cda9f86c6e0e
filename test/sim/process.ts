import type { Clock, Instant } from '../../src/base/clock.ts';
import type { SeededRandom } from '../harness/seeded-random.ts';
import type { World, WorldEvent } from './world.ts';

/**
 * The shortest delay of a timer that is set for more than 0 ms. Real timers take at least a millisecond, and simulated
 * time must advance.
 */
const TIMER_MIN_MS = 1e-3;
/** The furthest that a busy process can fall behind its events. */
const LAG_MAX_MS = 2_000;
/** Each machine starts with a date in 2025 and with some uptime. */
const WALL_START_MS = 1_750_000_000_000;
const UPTIME_START_MS = 50_000;

/** The clocks of one machine. The rate is relative to simulated time, so a clock with 1.01 runs 1 % fast. */
export class MachineClock {
  readonly #world: World;
  readonly rate: number;
  #wallMs: number;
  #suspendedMs = 0;

  constructor(world: World, options: { readonly rate: number; readonly wallOffMs: number }) {
    this.#world = world;
    this.rate = options.rate;
    this.#wallMs = WALL_START_MS + options.wallOffMs;
  }

  get monoMs(): number {
    return this.#world.nowMs * this.rate - this.#suspendedMs;
  }

  get wallMs(): number {
    return this.#wallMs + this.#world.nowMs * this.rate;
  }

  now(): Instant {
    return { monoMs: this.monoMs, wallMs: this.wallMs, uptimeMs: UPTIME_START_MS + this.#world.nowMs * this.rate };
  }

  /** Steps the wall clock, as when an administrator sets the date. */
  jump(byMs: number): void {
    this.#wallMs += byMs;
  }

  /**
   * Sets the monotonic clock back by the length of a suspend. A negative time undoes the rest of a suspend that ends
   * early.
   */
  suspended(forMs: number): void {
    this.#suspendedMs += forMs * this.rate;
  }
}

interface Due {
  readonly isInput: boolean;
  readonly kind: string;
  readonly run: () => void;
}

/**
 * One run of a simulated process, with its clock, its random generator and its pending events. A killed process handles
 * no more events. A paused process queues them, and on resuming reads its sockets BEFORE it runs its timers, as libuv
 * does.
 */
export class SimProcess {
  readonly name: string;
  /** The name of the machine that the process runs on. Network links connect hosts, not processes. */
  readonly host: string;
  readonly world: World;
  readonly random: SeededRandom;
  readonly machine: MachineClock;
  readonly clock: Clock;
  #isAlive = true;
  #isPaused = false;
  #suspendedUntilMs = 0;
  /** Until this time, the process needs `#turnMs` for each event. */
  #busyUntilMs = 0;
  #turnMs = 0;
  /** The time at which the process will have handled all events that it has received so far. */
  #freeAtMs = 0;
  #waiting: Due[] = [];
  readonly #onEnd = new Set<() => void>();
  /** Caches the trace label for each kind of event. */
  readonly #labels = new Map<string, string>();

  constructor(options: {
    readonly name: string;
    readonly host: string;
    readonly world: World;
    readonly machine: MachineClock;
  }) {
    this.name = options.name;
    this.host = options.host;
    this.world = options.world;
    this.random = options.world.fork();
    this.machine = options.machine;
    this.clock = {
      nowMs: () => this.machine.monoMs,
      now: () => this.machine.now(),
      wallMs: () => this.machine.wallMs,
      after: (delayMs, fire) => this.#timer(delayMs, fire),
      defer: (fire) => this.world.defer(() => this.take(false, 'defer', fire)),
    };
  }

  get isAlive(): boolean {
    return this.#isAlive;
  }

  get isPaused(): boolean {
    return this.#isPaused;
  }

  /** Schedules input from outside the process, which arrives after `delayMs` of simulated time. */
  input(delayMs: number, kind: string, run: () => void): WorldEvent {
    return this.due(delayMs, kind, true, run);
  }

  due(delayMs: number, kind: string, isInput: boolean, run: () => void): WorldEvent {
    return this.world.after(delayMs, this.#labelOf(kind), () => this.take(isInput, kind, run));
  }

  /** Delivers an event to the process now. A busy or paused process handles it later, and a dead one never does. */
  take(isInput: boolean, kind: string, run: () => void): void {
    if (!this.#isAlive) return;
    const { nowMs } = this.world;
    const isBusy = nowMs < this.#busyUntilMs;
    if (!isBusy && this.#freeAtMs <= nowMs) return this.#run({ isInput, kind, run });
    const doneMs = Math.max(this.#freeAtMs, nowMs) + (isBusy ? this.#turnMs : 0);
    this.#freeAtMs = Math.max(this.#freeAtMs, Math.min(doneMs, nowMs + LAG_MAX_MS));
    this.world.after(this.#freeAtMs - nowMs, this.#labelOf(kind), () => this.#run({ isInput, kind, run }));
  }

  /** Simulates an overloaded machine. For `forMs`, each event takes `turnMs`, and later events queue behind it. */
  busy({ turnMs, forMs }: { readonly turnMs: number; readonly forMs: number }): void {
    this.#turnMs = turnMs;
    this.#busyUntilMs = this.world.nowMs + forMs;
  }

  #run(one: Due): void {
    if (!this.#isAlive) return;
    this.world.touched = this.host;
    if (this.#isPaused) this.#waiting.push(one);
    else one.run();
  }

  /** Registers a handler that is called when the process is killed. Returns a function that unregisters it. */
  onEnd(handle: () => void): () => void {
    this.#onEnd.add(handle);
    return () => void this.#onEnd.delete(handle);
  }

  kill(): void {
    if (!this.#isAlive) return;
    this.#isAlive = false;
    this.#waiting = [];
    for (const handle of this.#onEnd) handle();
    this.#onEnd.clear();
  }

  pause(): void {
    this.#isPaused = true;
  }

  /** Suspends the machine for `forMs` of simulated time, unless it is resumed sooner. Its monotonic clock stops. */
  suspend(forMs: number): void {
    this.pause();
    this.#suspendedUntilMs = this.world.nowMs + forMs;
    this.machine.suspended(forMs);
  }

  resume(): void {
    if (!this.#isPaused) return;
    this.#isPaused = false;
    // After a kill, the clock belongs to the next process, and must not jump.
    if (this.#isAlive) this.machine.suspended(Math.min(0, this.world.nowMs - this.#suspendedUntilMs));
    this.#suspendedUntilMs = 0;
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const isInput of [true, false])
      for (const one of waiting)
        if (one.isInput === isInput) this.due(0, `${one.kind} after a pause`, isInput, one.run);
  }

  /** Timers follow the monotonic clock. A suspend stops that clock, so a timer then fires later in simulated time. */
  #timer(delayMs: number, fire: () => void): () => void {
    const { machine } = this;
    const dueMono = machine.monoMs + Math.max(0, delayMs);
    let isOff = false;
    const onDue = (): void => {
      if (isOff) return;
      const leftMs = dueMono - machine.monoMs;
      if (leftMs > 1e-3) event = arm(leftMs);
      else fire();
    };
    const arm = (leftMs: number): WorldEvent =>
      this.due(leftMs > 0 ? Math.max(TIMER_MIN_MS, leftMs / machine.rate) : 0, 'timer', false, onDue);
    let event = arm(Math.max(0, delayMs));
    return () => {
      isOff = true;
      event.run = undefined;
    };
  }

  #labelOf(kind: string): string {
    let label = this.#labels.get(kind);
    if (label === undefined) {
      label = `${this.name} ${kind}`;
      this.#labels.set(kind, label);
    }
    return label;
  }
}
