import { bytesOf } from '../../base/byte-text.ts';
import type { Clock, Instant } from '../../base/clock.ts';
import { refusalOf } from '../../base/errors.ts';
import { contains, sectionCountOf } from '../../model/geometry.ts';
import type { SectionId, Slot, Uid } from '../../model/ids.ts';
import { KEY_BYTES_MAX, keySlotOf, locateKey, servedKeySlotsOf } from '../../model/keys.ts';
import type { Operation, OperationOf, OperationType, Result, Results, StabilityResult } from '../../model/operation.ts';
import type { RoutingTable } from '../../model/routing.ts';
import { keySetOf } from '../../model/sets.ts';
import type { ExplainCounterResponse } from '../../rpc/gen/seqsvr/v1/inspect.ts';
import type { HotCounters } from '../counters/hot-counters.ts';
import { type AllocNode } from '../node.ts';
import type { CallOrigin, CounterLocation, LocatedOperation } from '../types.ts';
import type { ExchangeStats } from './exchange-stream.ts';
import type { ExplainRequest } from '../../service/inspect.ts';
import { countersAt, type KeyColumn, locateKeys, prefetch, SECTIONS, SLOTS } from './columns.ts';
import { explainCounter } from './explanation.ts';
import { FREE_COUNT_MAX } from './limits.ts';

const TWO_32 = 2 ** 32;
/** Below this high word, a section's default plus a 32-bit distance is a safe integer. */
const SAFE_HIGH_MAX = 2 ** 20;
const NO_FLOOR = -1;

interface KeyBytes {
  readonly bytes: Buffer;
  readonly from: number;
  readonly to: number;
}

interface LocalOwnerOptions {
  readonly node: AllocNode;
  readonly clock: Clock;
  /** A node that treats every call as STRICT serves nothing at once. */
  readonly isStrict: boolean;
  readonly stats: Pick<ExchangeStats, 'opCount' | 'keyOpCount' | 'answeredCount'>;
}

/**
 * Serves the gateways of an AllocSvr's own process without a hop. It takes only what needs no wait and succeeds. The
 * gateway's client takes everything else, so retries and errors have one path.
 */
export class LocalOwner {
  readonly #options: LocalOwnerOptions;
  /** `undefined` until the first key is served. The geometry never changes. */
  #firstKeySection: number | undefined;
  readonly #keyBytes = Buffer.alloc(KEY_BYTES_MAX);

  constructor(options: LocalOwnerOptions) {
    this.#options = options;
  }

  /** Returns `undefined` and changes nothing if the operation must be forwarded. Its key and id are valid text. */
  tryServe<Type extends OperationType>(
    operation: OperationOf<Type, Uid | string>,
    now?: Instant,
    from?: CallOrigin,
  ): Results[Type] | undefined {
    const { node, isStrict, stats } = this.#options;
    const { table } = node;
    const name: Uid | string = operation.counter;
    // An advance is rare, and its limits must count it only once.
    if (isStrict || table === undefined || operation.type === 'advance') return undefined;
    const isKey = typeof name === 'string';
    if (isKey ? !this.#servesKeys(table) : !contains(table.geometry, name)) return undefined;
    const counter = isKey ? this.#locateKey(table, name) : node.locate(name, table.version);
    if (node.routing.ownerOf(counter.section).alloc?.id !== node.id) return undefined;
    // V8 takes a slow path for a spread that is followed by a new property.
    const located =
      'id' in operation ? { ...operation, counter, id: bytesOf(operation.id) } : { ...operation, counter };
    const result = this.#execute(located, from, now);
    if (result === undefined || (result.type === 'stability' && !isFinal(result, operation))) return undefined;
    stats.opCount += 1;
    stats.answeredCount += 1;
    if (isKey) stats.keyOpCount += 1;
    return result as Results[Type];
  }

  /**
   * Does tryServe() for a `next` of the valid key in [from, to), and returns the last number. In the usual case it
   * takes the fast path of FrameServer, and creates no string, object or bigint.
   */
  takeKey({ bytes, from, to }: KeyBytes, count: number, now: Instant): number | bigint | undefined {
    const { node, isStrict } = this.#options;
    const { table } = node;
    if (isStrict || table?.keySlots === undefined || !this.#servesKeys(table)) return undefined;
    const { slotsPerSection } = table.keySlots;
    const keySlot = keySlotOf(table.keySlots, bytes, from, to);
    this.#firstKeySection ??= sectionCountOf(table.geometry);
    const section = (this.#firstKeySection + Math.floor(keySlot / slotsPerSection)) as SectionId;
    const slot = (keySlot % slotsPerSection) as Slot;
    const counters = node.sections.hotCounters[section];
    if (counters === undefined || !node.isServingAt(now)) return undefined;
    const last = count <= FREE_COUNT_MAX ? takeHot(counters, slot, count) : undefined;
    if (last === undefined)
      return this.tryServe({ type: 'next', counter: bytes.toString('utf8', from, to), count, floor: 0n }, now)?.last;
    node.stability.stamp(section, slot);
    this.#countTaken(1, count);
    return last;
  }

  /**
   * Does takeKey() with a count of 1 for each of up to OPS_PER_FRAME_MAX valid keys, in the loops of FrameServer. They
   * overlap the cache misses.
   */
  takeKeys(keys: KeyColumn & { readonly count: number }, now: Instant): (number | bigint | undefined)[] {
    const { node, isStrict } = this.#options;
    const { table } = node;
    const { bytes, count } = keys;
    if (isStrict || table?.keySlots === undefined || !this.#servesKeys(table) || !node.isServingAt(now)) return [];
    const hot = node.sections.hotCounters;
    locateKeys({ geometry: table.geometry, keySlots: table.keySlots }, keys, { from: 0, end: count });
    prefetch(hot, 0, count);
    const lasts: (number | bigint | undefined)[] = [];
    for (let at = 0; at < count; at++) lasts.push(takeHot(countersAt(hot, SECTIONS[at] ?? -1), SLOTS[at] as Slot, 1));
    let takenCount = 0;
    for (let at = 0; at < count; at++) {
      if (lasts[at] === undefined) continue;
      node.stability.stamp(SECTIONS[at] as SectionId, SLOTS[at] as Slot);
      takenCount += 1;
    }
    this.#countTaken(takenCount, takenCount);
    for (let at = 0; at < count; at++)
      lasts[at] ??= this.takeKey({ bytes, from: keys.from(at), to: keys.to(at) }, 1, now);
    return lasts;
  }

  /** See explainCounter(). */
  explain(asked: ExplainRequest): ExplainCounterResponse {
    return explainCounter(this.#options.node, asked, this.#options.clock.now());
  }

  #countTaken(opCount: number, numberCount: number): void {
    const { node, stats } = this.#options;
    node.executor.handedOutCount += numberCount;
    stats.opCount += opCount;
    stats.answeredCount += opCount;
    stats.keyOpCount += opCount;
  }

  /** Does AllocNode.locate() without the native calls that convert a key to a buffer and back. */
  #locateKey(table: RoutingTable, name: string): CounterLocation {
    const key = bytesOf(name);
    for (let at = 0; at < key.length; at++) this.#keyBytes[at] = key.charCodeAt(at);
    const { section, slot } = locateKey(table, this.#keyBytes, key.length);
    return { section, slot, key };
  }

  /** Only the home set of the set map counts keys, even if a restore has brought back the slots of another set. */
  #servesKeys(table: RoutingTable): boolean {
    const keySet = keySetOf(this.#options.node.routing.sets);
    return (
      servedKeySlotsOf(table) !== undefined && (keySet === undefined || keySet.firstUid === table.geometry.firstUid)
    );
  }

  #execute(
    operation: LocatedOperation,
    from: CallOrigin | undefined,
    now = this.#options.clock.now(),
  ): Result | undefined {
    try {
      return this.#options.node.tryServe(operation, now, undefined, from);
    } catch (error) {
      // A refusal is definite, so the client can repeat the operation.
      return void refusalOf(error);
    }
  }
}

/** Returns the last number, or `undefined` if that takes the slow path. The caller must stamp the counter. */
function takeHot(counters: HotCounters | undefined, slot: Slot, count: number): number | undefined {
  if (counters === undefined || counters.defaultHigh >= SAFE_HIGH_MAX) return undefined;
  const distance = counters.take(slot, count, NO_FLOOR);
  return distance < 0 ? undefined : counters.defaultHigh * TWO_32 + counters.defaultLow + distance;
}

/**
 * Whether the gateway's client would return the owner's answer unchanged. Otherwise it must see the answer: it lets
 * time make `latest` stable through a takeover, and asks again with STRICT before it rejects a cursor.
 */
function isFinal({ stable, latest }: StabilityResult, operation: Operation<unknown>): boolean {
  return operation.type === 'stable' && stable === latest && operation.after <= latest;
}
