import { messageOf, SeqError, show } from '../../base/errors.ts';
import { isAbove, toBigInt } from '../../base/uint64.ts';
import { splitAddress } from '../../model/address.ts';
import type { SectionId } from '../../model/ids.ts';
import type { RoutingDelta } from '../../model/routing-delta.ts';
import { gatewayAddressOf, gatewayTableOf, type RoutingTable } from '../../model/routing.ts';
import type { SetMap } from '../../model/sets.ts';
import { isNewer, NO_VERSION, type Version } from '../../model/version.ts';
import { RESULT_KIND } from '../../rpc/codec/exchange.ts';
import { deltaFromWire, tableFromWire } from '../../rpc/codec/model.ts';
import type * as common from '../../rpc/gen/seqsvr/v1/common.ts';
import { errorFromDetail } from '../../rpc/status.ts';
import { asRemote, atAddress, isNodeFailure, protocolError } from '../errors.ts';
import type { ClientStats } from '../metrics.ts';
import { type OrderChecker, hashUid } from '../order-checker.ts';
import { type AnswerFields, epochAt, type Floors, type PlainAnswers } from '../transport/frame.ts';
import type { ReplyHandler } from '../transport/stream.ts';
import type { EndpointVote } from './endpoint-vote.ts';
import type { RoutingCache } from './table.ts';

/** The upper 32 bits of 2^63, which no sequence number reaches. */
const SEQ_HIGH_LIMIT = 2 ** 31;

/** Log2 of the maximum number of buckets. At 16 bytes per bucket, the hash table fits in the CPU cache. */
const BUCKET_BITS_MAX = 15;
/** The hash table starts small because a process may have many clients. */
const BUCKET_BITS_MIN = 6;
const WORDS_PER_BUCKET = 4;

export interface AttemptEvents {
  /** Decides whether the client may use this cluster. Default: it may. */
  readonly vote?: Pick<EndpointVote, 'admit' | 'refusal'>;
  /** The cache has accepted a newer routing table. */
  onTable(table: RoutingTable, previous: Version): void;
  /** A node has sent the set map. */
  onSets(sets: SetMap): void;
  /** A node has redirected a call by a newer table than the cached one, and its reply did not bring that table. */
  onBehind?(): void;
  /** May add advice to the error of an attempt whose node has failed. */
  explain?(address: string, error: SeqError): SeqError;
  /** An attempt has ended. `error` is set if the outcome suggests that the node is unhealthy. */
  onOutcome(address: string, error: SeqError | undefined): void;
}

/** The routing update that a reply may carry. */
interface ReplyRouting {
  readonly routing?: common.RoutingTable | undefined;
  readonly routingDelta?: common.RoutingDelta | undefined;
}

/** Validates the answers of one set against earlier answers, and applies the routing updates in its replies. */
export class ReplyValidator {
  readonly #watermarks = new HighWatermarks();
  /** The numbers of key slots. The epochs of their sections are in `#watermarks`. */
  readonly #keyWatermarks = new HighWatermarks();
  readonly #cache: RoutingCache;
  readonly #events: AttemptEvents;
  readonly #orderChecker: OrderChecker | undefined;
  readonly #stats: ClientStats | undefined;
  /** Called when the table changes, because queued operations may now have a different owner. */
  readonly #onMoved: () => void;
  /** Set when a delta did not apply to the cached table. */
  #needsFullTable = false;

  constructor(options: {
    readonly cache: RoutingCache;
    readonly events: AttemptEvents;
    readonly orderChecker?: OrderChecker | undefined;
    readonly stats?: ClientStats;
    readonly onMoved: () => void;
  }) {
    this.#cache = options.cache;
    this.#events = options.events;
    this.#orderChecker = options.orderChecker;
    this.#stats = options.stats;
    this.#onMoved = options.onMoved;
  }

  /** Returns the reply handler for a stream to `address`. */
  handlerFor(address: string, hasKeys = false): ReplyHandler {
    const orderChecker = hasKeys ? this.#orderChecker?.forKeys() : this.#orderChecker;
    const stats = this.#stats;
    const watermarks = hasKeys ? this.#keyWatermarks : this.#watermarks;
    return {
      watermarks,
      versions: (isChecked) => this.versions(isChecked),
      returnCount: () => orderChecker?.returnCount ?? 0,
      newEpochCount: () => this.#watermarks.newEpochCount,
      onReply: (reply, receivedAtMs) => {
        if (stats !== undefined) stats.replyAtMs = receivedAtMs;
        return this.checkReply(address, reply);
      },
      validate: (answer) => {
        const error = this.validate(answer);
        // `current` allocates nothing, and an answer that violates the protocol holds no valid number.
        if (answer.count > 0 && error?.code !== 'PROTOCOL' && answer.mayBeOld !== true)
          orderChecker?.check(answer, address, error === undefined);
        return error === undefined ? undefined : atAddress(error, address);
      },
      acceptAll: (answers) => {
        if (!this.#areValid(answers)) return false;
        watermarks.recordAll(answers);
        orderChecker?.checkAll(answers, address);
        return true;
      },
      refusal: (detail) => this.#recordError(address, errorFromDetail(detail)),
      onFailure: (error) => this.recordFailure(address, error),
    };
  }

  /**
   * Returns the versions to send with a request: that of the cached table, and a newer one if any server has reported
   * it. A server that is behind `heardVersion` waits until it has caught up.
   *
   * `isChecked` is false until the node at the other end of a stream or call has shown its table. Such a request asks
   * for the whole table, so that the client itself verifies the node's cluster (allocation rule 34).
   */
  versions(isChecked: boolean): { readonly routingVersion: Version; readonly heardVersion: Version } {
    const { newestVersion } = this.#watermarks;
    const { version, clusterId } = this.#cache;
    return {
      routingVersion: this.#needsFullTable || (!isChecked && clusterId !== undefined) ? NO_VERSION : version,
      heardVersion: isNewer(newestVersion, version) ? newestVersion : NO_VERSION,
    };
  }

  /**
   * Records a valid answer and returns `undefined`. Returns a retryable error if the answer is from a former owner,
   * which shows in an outdated epoch or in a number that is not above the floor. The rejected numbers become a gap.
   */
  validate(answer: AnswerFields): SeqError | undefined {
    const { idLow, idHigh, floorLow, floorHigh, count, low, high, epoch, key, detail } = answer;
    if (answer.lastHigh >= SEQ_HIGH_LIMIT || (count > 0 && low === 0 && high === 0)) return outOfRangeError(answer);
    if (detail?.kind === RESULT_KIND.stable && detail.stable > toBigInt(low, high)) return stableTooHighError(answer);
    const section = key === undefined ? this.#cache.sectionAt(idLow, idHigh) : this.#cache.sectionOfSlot(idLow, idHigh);
    const isCurrent =
      section < 0 ||
      this.#watermarks.recordEpoch(section as SectionId, epoch) ||
      this.#isOvertaken(section as SectionId, answer);
    const isSame = high === floorHigh && low === floorLow;
    // `current` may return the floor itself.
    const isAboveFloor = isAbove(low, high, floorLow, floorHigh) || (isSame && count === 0) || answer.mayBeOld === true;
    if (!isCurrent || !isAboveFloor) return formerOwnerError(answer, isAboveFloor);
    const watermarks = key === undefined ? this.#watermarks : this.#keyWatermarks;
    // An upper bound was never allocated, so it cannot be a floor. Allocated numbers count even if marked inexact.
    if (answer.isExact || count > 0) watermarks.recordSeq(idLow, idHigh, answer.lastLow, answer.lastHigh);
    return undefined;
  }

  /**
   * Whether a number of the section's previous owner was requested BEFORE the first answer of its successor arrived. In
   * a planned move the two replies race on two connections, and rejecting the loser would skip its number. Accepting it
   * is as safe as if it had won: the call overlaps every call that the successor has answered for this client.
   */
  #isOvertaken(section: SectionId, { count, detail, epoch, newEpochsBefore }: AnswerFields): boolean {
    if (count === 0 || detail !== undefined || newEpochsBefore === undefined) return false;
    return this.#watermarks.hasEndedSince(section, { epoch, newEpochCount: newEpochsBefore });
  }

  /** Whether validate() would accept every answer. A number above its floor is also above 0. Records the epochs. */
  #areValid({ opCount, hasKeys, uids, floors, seqs, reply }: PlainAnswers): boolean {
    const cache = this.#cache;
    const watermarks = this.#watermarks;
    for (let at = 0; at < 2 * opCount; at += 2) {
      const high = seqs[at + 1] ?? 0;
      if (high >= SEQ_HIGH_LIMIT || !isAbove(seqs[at] ?? 0, high, floors[at] ?? 0, floors[at + 1] ?? 0)) return false;
      const section = hasKeys
        ? cache.sectionOfSlot(uids[at] ?? 0, uids[at + 1] ?? 0)
        : cache.sectionAt(uids[at] ?? 0, uids[at + 1] ?? 0);
      if (section >= 0 && !watermarks.recordEpoch(section as SectionId, epochAt(reply, at >> 1))) return false;
    }
    return true;
  }

  /** Updates the node's health after a failed request or stream, and returns the error for the caller. */
  recordFailure(address: string, thrown: SeqError): SeqError {
    const error = this.#recordError(address, thrown);
    // An attempt that the client cancelled is no evidence of the node's health.
    if (error.code !== 'ABORTED') this.#events.onOutcome(address, isNodeFailure(error) ? error : undefined);
    return (isNodeFailure(error) ? this.#events.explain?.(address, error) : undefined) ?? error;
  }

  #recordError(address: string, thrown: SeqError): SeqError {
    // The version of another cluster says nothing about this one.
    if (thrown.seenVersion !== undefined && thrown.misdirected !== 'cluster')
      this.#watermarks.recordVersion(thrown.seenVersion);
    // A stream sends each delta once. If that did not fit the cached table, every later call would be redirected.
    if (thrown.code === 'NOT_OWNER' && isNewer(thrown.seenVersion ?? NO_VERSION, this.#cache.version))
      this.#events.onBehind?.();
    return atAddress(asRemote(thrown), address);
  }

  /**
   * Records a reply and applies its routing update. Returns an error if the reply's answers must be discarded, because
   * its table shows another cluster or the client is outvoted. A table that is merely invalid does not cost the
   * numbers in its reply.
   */
  checkReply(address: string, reply: ReplyRouting): SeqError | undefined {
    // The node has performed the operations, although their results are discarded.
    const outvoted = this.#events.vote?.refusal?.with({ definite: false });
    if (outvoted !== undefined) return outvoted;
    try {
      if (reply.routing !== undefined || reply.routingDelta !== undefined) this.applyRouting(address, reply);
    } catch (thrown) {
      if (!(thrown instanceof SeqError)) throw thrown;
      if (thrown.misdirected !== undefined) return thrown;
      this.#events.onOutcome(address, thrown.with({ endpoint: address }));
      return undefined;
    }
    this.#events.onOutcome(address, undefined);
    // The node was not told that this client has a newer table, so it would reject keys as not enabled.
    const lacksKeys = reply.routing !== undefined && reply.routing.keys === undefined && this.#cache.hasKeys;
    return lacksKeys
      ? new SeqError('UNAVAILABLE', 'the node has no routing table with key slots yet', { definite: false })
      : undefined;
  }

  /** Applies the routing update of the node at `address`. Throws PROTOCOL if it is invalid. */
  applyRouting(address: string, { routing, routingDelta }: ReplyRouting): void {
    const { version: previous, clusterId } = this.#cache;
    const applied =
      routing === undefined ? this.#applyDelta(routingDelta) : this.#cache.apply(parseTable(routing, address));
    if (routing !== undefined) this.#needsFullTable = false;
    const { table } = this.#cache;
    if (!applied || table === undefined) return;
    if (table.clusterId === clusterId && table.version.generation === previous.generation)
      this.#watermarks.recordVersion(table.version);
    else this.#watermarks.startGeneration(table.version);
    this.#onMoved();
    this.#events.onTable(table, previous);
  }

  #applyDelta(wire: common.RoutingDelta | undefined): boolean {
    if (wire === undefined) return false;
    const applied = this.#cache.applyDelta(parseDelta(wire));
    // The delta is based on a different table, so the next request asks for the full table.
    if (applied === 'mismatch') this.#needsFullTable = true;
    return applied === true;
  }
}

// The errors of validate() are built apart from it, so that it stays small enough for V8 to inline.

function outOfRangeError({ low, high, count }: AnswerFields): SeqError {
  return protocolError(
    `an allocated number must be in [1, 2^63-1], got ${toBigInt(low, high)} for a count of ${count}`,
  );
}

function stableTooHighError({ low, high, detail }: AnswerFields): SeqError {
  return protocolError(`the stable number ${detail?.stable} is above the latest, ${toBigInt(low, high)}`);
}

function formerOwnerError({ idLow, idHigh, key, epoch }: AnswerFields, isAboveFloor: boolean): SeqError {
  const counter = key === undefined ? `uid ${toBigInt(idLow, idHigh)}` : `key ${show(key)}`;
  const why = isAboveFloor ? '' : ' and not above what was seen';
  return new SeqError(
    'UNAVAILABLE',
    `rejected an answer of a former owner: for ${counter} it is in epoch ${epoch}${why}`,
    { definite: false },
  );
}

/** Throws PROTOCOL unless the table is complete and all its addresses are valid. */
function parseTable(wire: common.RoutingTable, from: string): RoutingTable {
  try {
    const table = tableFromWire(wire);
    for (const { address } of [...table.allocs, ...table.stores]) splitAddress(address);
    // A gateway cannot know the balancers and forwarded ports through which it is reached.
    return gatewayAddressOf(table) === undefined ? table : gatewayTableOf(table, from);
  } catch (cause) {
    if (!(cause instanceof SeqError)) throw cause;
    throw new SeqError('PROTOCOL', `a bad routing table: ${messageOf(cause)}`, { cause });
  }
}

/** Throws PROTOCOL unless the delta is well-formed and all its addresses are valid. */
function parseDelta(wire: common.RoutingDelta): RoutingDelta {
  try {
    const delta = deltaFromWire(wire);
    for (const { address } of [...delta.allocs, ...(delta.stores ?? [])]) splitAddress(address);
    return delta;
  } catch (cause) {
    if (!(cause instanceof SeqError)) throw cause;
    throw new SeqError('PROTOCOL', `a bad routing delta: ${messageOf(cause)}`, { cause });
  }
}

/**
 * The highest number per uid, epoch per section and table version that a client has received. They back up the servers'
 * fencing: the client rejects a number at or below its watermark, and any answer from a former owner.
 *
 * Each uid hashes to one bucket and evicts the previous occupant, which merely goes unchecked. 64-bit values are stored
 * as 32-bit halves because bigints would cost more than the rest of a call.
 */
export class HighWatermarks implements Floors {
  /** Four words per bucket: uid low, uid high, seq low, seq high. A seq of 0 marks an empty bucket. */
  #words = new Uint32Array(WORDS_PER_BUCKET << BUCKET_BITS_MIN);
  #bucketBits = BUCKET_BITS_MIN;
  /** The number of insertions, including those that evicted another uid. */
  #insertCount = 0;
  /** The highest epoch received, indexed by section. Grows on demand. */
  #epochs = new Float64Array(0);
  /** For each section, what `#newEpochCount` was once its highest epoch had been recorded. */
  #epochOrdinals = new Uint32Array(0);
  #newEpochCount = 0;
  #newestVersion: Version = NO_VERSION;

  /** Returns the offset of the uid's watermark for floorLow() and floorHigh(), or -1 if it has none. */
  find(idLow: number, idHigh: number): number {
    const at = offsetOf(idLow, idHigh, this.#bucketBits);
    return this.#words[at] === idLow && this.#words[at + 1] === idHigh ? at : -1;
  }

  floorLow(at: number): number {
    return at < 0 ? 0 : (this.#words[at + 2] ?? 0);
  }

  floorHigh(at: number): number {
    return at < 0 ? 0 : (this.#words[at + 3] ?? 0);
  }

  recordAll({ opCount, uids, seqs }: PlainAnswers): void {
    for (let at = 0; at < 2 * opCount; at += 2)
      this.recordSeq(uids[at] ?? 0, uids[at + 1] ?? 0, seqs[at] ?? 0, seqs[at + 1] ?? 0);
  }

  recordSeq(idLow: number, idHigh: number, low: number, high: number): void {
    const at = offsetOf(idLow, idHigh, this.#bucketBits);
    const words = this.#words;
    if (words[at] === idLow && words[at + 1] === idHigh) {
      const knownHigh = words[at + 3] ?? 0;
      if (knownHigh > high || (knownHigh === high && (words[at + 2] ?? 0) >= low)) return;
    } else {
      words[at] = idLow;
      words[at + 1] = idHigh;
      this.#insertCount += 1;
    }
    words[at + 2] = low;
    words[at + 3] = high;
    if (this.#insertCount > 1 << (this.#bucketBits - 1) && this.#bucketBits < BUCKET_BITS_MAX) this.#rehash();
  }

  /** Doubles the number of buckets. */
  #rehash(): void {
    const former = this.#words;
    this.#bucketBits += 1;
    this.#words = new Uint32Array(WORDS_PER_BUCKET << this.#bucketBits);
    for (let at = 0; at < former.length; at += WORDS_PER_BUCKET) {
      if (former[at + 2] === 0 && former[at + 3] === 0) continue;
      const entry = former.subarray(at, at + WORDS_PER_BUCKET);
      this.#words.set(entry, offsetOf(entry[0] ?? 0, entry[1] ?? 0, this.#bucketBits));
    }
  }

  /** Returns false if a later epoch is already recorded, which means that the answer is from a former owner. */
  recordEpoch(section: SectionId, epoch: number): boolean {
    if (section >= this.#epochs.length) this.#growEpochs(section);
    const highest = this.#epochs[section] ?? 0;
    if (epoch <= highest) return epoch === highest;
    this.#epochs[section] = epoch;
    this.#epochOrdinals[section] = ++this.#newEpochCount;
    return true;
  }

  /** How often recordEpoch() has raised the highest epoch of a section. */
  get newEpochCount(): number {
    return this.#newEpochCount;
  }

  /** Whether the section's highest epoch directly follows `epoch`, and was recorded after `newEpochCount` was read. */
  hasEndedSince(section: SectionId, since: { readonly epoch: number; readonly newEpochCount: number }): boolean {
    return this.#epochs[section] === since.epoch + 1 && (this.#epochOrdinals[section] ?? 0) > since.newEpochCount;
  }

  /** The newest table version that any server has reported. */
  get newestVersion(): Version {
    return this.#newestVersion;
  }

  /** Records a table version that a server reported in an answer or an error. */
  recordVersion(version: Version): void {
    if (!isNewer(version, this.#newestVersion)) return;
    if (version.generation === this.#newestVersion.generation) this.#newestVersion = version;
    else this.startGeneration(version);
  }

  /**
   * Forgets all epochs, which start over with a restore. The generation of a cluster that replaces another may be any.
   */
  startGeneration(version: Version): void {
    this.#newestVersion = version;
    this.#epochs.fill(0);
  }

  /** The size is bounded because a set has at most SECTIONS_MAX sections. */
  #growEpochs(section: SectionId): void {
    const length = Math.max(section + 1, this.#epochs.length * 2);
    const [epochs, ordinals] = [new Float64Array(length), new Uint32Array(length)];
    epochs.set(this.#epochs);
    ordinals.set(this.#epochOrdinals);
    [this.#epochs, this.#epochOrdinals] = [epochs, ordinals];
  }
}

function offsetOf(idLow: number, idHigh: number, bucketBits: number): number {
  return (hashUid(idLow, idHigh) >>> (32 - bucketBits)) * WORDS_PER_BUCKET;
}
