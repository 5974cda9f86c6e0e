import type { Clock, Instant } from '../../base/clock.js';
import { refusalOf } from '../../base/errors.js';
import { contains, sectionCountOf } from '../../model/geometry.js';
import type { SectionId, Slot, Uid } from '../../model/ids.js';
import { keySlotOf, servedKeySlotsOf } from '../../model/keys.js';
import type { OperationOf, OperationType, Result, Results } from '../../model/operation.js';
import type { RoutingTable } from '../../model/routing.js';
import { keySetOf } from '../../model/sets.js';
import { type AllocNode } from '../node.js';
import type { LocatedOperation } from '../types.js';
import type { ExchangeStats } from './exchange-stream.js';
import { FREE_COUNT_MAX } from './limits.js';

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

  constructor(options: LocalOwnerOptions) {
    this.#options = options;
  }

  /** Returns `undefined` and changes nothing if the operation must be forwarded. Its key and id are valid text. */
  tryServe<Type extends OperationType>(
    operation: OperationOf<Type, Uid | string>,
    now?: Instant,
  ): Results[Type] | undefined {
    const { node, isStrict, stats } = this.#options;
    const { table } = node;
    const name: Uid | string = operation.counter;
    // The client's core checks a reader's cursor. An advance is rare, and its limits must count it only once.
    if (isStrict || table === undefined || operation.type === 'stable' || operation.type === 'advance')
      return undefined;
    const isKey = typeof name === 'string';
    if (isKey ? !this.#servesKeys(table) : !contains(table.geometry, name)) return undefined;
    const counter = node.locate(isKey ? Buffer.from(name) : name, table.version);
    if (node.routing.ownerOf(counter.section).alloc?.id !== node.id) return undefined;
    const id = 'id' in operation ? Buffer.from(operation.id).toString('latin1') : undefined;
    // V8 takes a slow path for a spread that is followed by a new property.
    const result = this.#execute(Object.assign({}, operation, { counter, id }) as LocatedOperation, now);
    if (result === undefined) return undefined;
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
    const { node, isStrict, stats } = this.#options;
    const { table } = node;
    if (isStrict || table?.keySlots === undefined || !this.#servesKeys(table)) return undefined;
    const { slotsPerSection } = table.keySlots;
    const keySlot = keySlotOf(table.keySlots, bytes, from, to);
    this.#firstKeySection ??= sectionCountOf(table.geometry);
    const section = (this.#firstKeySection + Math.floor(keySlot / slotsPerSection)) as SectionId;
    const slot = (keySlot % slotsPerSection) as Slot;
    const counters = node.sections.hotCounters[section];
    if (counters === undefined || !node.isServingAt(now)) return undefined;
    const distance =
      count <= FREE_COUNT_MAX && counters.defaultHigh < SAFE_HIGH_MAX ? counters.take(slot, count, NO_FLOOR) : -1;
    if (distance < 0)
      return this.tryServe({ type: 'next', counter: bytes.toString('utf8', from, to), count, floor: 0n }, now)?.last;
    node.stability.stamp(section, slot);
    node.executor.handedOutCount += count;
    stats.opCount += 1;
    stats.answeredCount += 1;
    stats.keyOpCount += 1;
    return counters.defaultHigh * TWO_32 + counters.defaultLow + distance;
  }

  /** Only the home set of the set map counts keys, even if a restore has brought back the slots of another set. */
  #servesKeys(table: RoutingTable): boolean {
    const keySet = keySetOf(this.#options.node.routing.sets);
    return (
      servedKeySlotsOf(table) !== undefined && (keySet === undefined || keySet.firstUid === table.geometry.firstUid)
    );
  }

  #execute(operation: LocatedOperation, now = this.#options.clock.now()): Result | undefined {
    try {
      return this.#options.node.tryServe(operation, now);
    } catch (error) {
      // A refusal is definite, so the client can repeat the operation.
      return void refusalOf(error);
    }
  }
}
