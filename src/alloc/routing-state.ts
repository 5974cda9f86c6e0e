import { assert } from '../base/assert.ts';
import { Canceller, type CancelSignal } from '../base/cancellation.ts';
import { type Clock, sleep } from '../base/clock.ts';
import { activeAllocsOf } from '../model/active.ts';
import type { AllocId, SectionId } from '../model/ids.ts';
import { type RoutingDelta, TableHistory } from '../model/routing-delta.ts';
import type { Owner, RoutingIndex, RoutingTable } from '../model/routing.ts';
import { NO_SETS, type SetMap } from '../model/sets.ts';
import { isNewer, type Version } from '../model/version.ts';
import { deltaToWire, tableToWire } from '../rpc/codec/model.ts';
import type { RoutingUpdate } from '../service/codec.ts';
import type { RoutingUpdatesSent } from './types.ts';

/** The newest routing table of an AllocSvr, its recent history, and the calls that wait for a newer one. */
export class RoutingState {
  /** `undefined` before the first table. Every frame reads this field; only update() writes it. */
  table: RoutingTable | undefined;
  readonly updatesSent: RoutingUpdatesSent = { wholeCount: 0, deltaCount: 0 };
  readonly #clock: Clock;
  readonly #stopped: CancelSignal;
  readonly #history = new TableHistory();
  /** Bounded by the limits on waiting calls. */
  readonly #waiters = new Set<() => void>();
  #index: RoutingIndex | undefined;
  #sets: SetMap = NO_SETS;
  #keepsTogether = false;
  /** Computed on demand, because a table may have thousands of ranges and every client may poll. */
  #activeAllocs: readonly AllocId[] | undefined;

  constructor(options: { readonly clock: Clock; readonly stopped: CancelSignal }) {
    this.#clock = options.clock;
    this.#stopped = options.stopped;
  }

  /** The set map that arrived with the newest table. */
  get sets(): SetMap {
    return this.#sets;
  }

  get waiterCount(): number {
    return this.#waiters.size;
  }

  get activeAllocs(): readonly AllocId[] {
    this.#activeAllocs ??= this.table === undefined ? [] : activeAllocsOf(this.table, this.#keepsTogether);
    return this.#activeAllocs;
  }

  /** The policy is not part of the table, so each renewal reports it. */
  setKeepsTogether(keepsTogether: boolean): void {
    this.#keepsTogether = keepsTogether;
    this.#activeAllocs = undefined;
  }

  /** Replaces the table. Call wakeWaiters() once the sections match it. */
  update(index: RoutingIndex, sets: SetMap): void {
    this.table = index.table;
    this.#index = index;
    this.#sets = sets;
    this.#activeAllocs = undefined;
    this.#history.add(index.table);
  }

  /** Call only when there is a table. */
  ownerOf(section: SectionId): Owner {
    assert(this.#index !== undefined, 'an owner is looked up in a table');
    return this.#index.ownerOf(section);
  }

  /** Returns the changes since `version`, or `undefined` if the caller needs the full table. */
  deltaFrom(version: Version): RoutingDelta | undefined {
    return this.#history.deltaFrom(version);
  }

  /** Whether a table of at least this version has yet to arrive. False after a stop, when no table can arrive. */
  isBehind(version: Version): boolean {
    return !this.#stopped.aborted && (this.table === undefined || isNewer(version, this.table.version));
  }

  /** Resolves when the table is no longer behind `version`, or after `limitMs`. */
  async waitForVersion(version: Version, limitMs: number): Promise<void> {
    const deadlineMs = this.#clock.nowMs() + limitMs;
    while (this.isBehind(version) && this.#clock.nowMs() < deadlineMs)
      await this.waitForUpdate(deadlineMs - this.#clock.nowMs());
  }

  /** Resolves with the next table, or after `limitMs`. */
  async waitForUpdate(limitMs: number): Promise<void> {
    // Each waiter has its own signal, because thousands of listeners on a shared one would be slow.
    const woken = new Canceller();
    const wake = (): void => woken.abort(undefined);
    this.#waiters.add(wake);
    await sleep(this.#clock, limitMs, woken);
    this.#waiters.delete(wake);
  }

  /** Call after a table is adopted and when the AllocSvr stops. */
  wakeWaiters(): void {
    const waiters = [...this.#waiters];
    this.#waiters.clear();
    for (const wake of waiters) wake();
  }
}

/** Returns a delta if one is available and shorter, else the full table, or `undefined` if `known` is up to date. */
export function routingUpdateFor(routing: RoutingState, known: Version): RoutingUpdate | undefined {
  const { table, updatesSent } = routing;
  if (table === undefined || !isNewer(table.version, known)) return undefined;
  const delta = routing.deltaFrom(known);
  if (delta === undefined) {
    updatesSent.wholeCount += 1;
    return { routing: tableToWire(table), routingDelta: undefined };
  }
  updatesSent.deltaCount += 1;
  return { routing: undefined, routingDelta: deltaToWire(delta) };
}
