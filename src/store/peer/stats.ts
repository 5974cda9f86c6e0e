import type { Clock } from '../../base/clock.ts';
import type { Observer } from '../../base/observer.ts';
import type { NodeId } from '../../raft/types.ts';
import type { Lane } from '../../rpc/gen/seqsvr/v1/raft.ts';
import type { DropReason, RefusalReason, StoreEvent } from '../events.ts';

/** Totals since the start. */
export interface PeerCounts {
  readonly refused: Readonly<Record<RefusalReason, number>>;
  /** Invalid messages from accepted peers. Each was dropped without closing the stream. */
  readonly badMessages: number;
  readonly dropped: Readonly<Record<DropReason, number>>;
  /** Invalid snapshots from accepted peers, which were discarded. */
  readonly snapshotsRefused: number;
}

/** A recurring warning is emitted at once and then at most this often, with the count since the last one. */
const EMIT_EVERY_MS = 60_000;
/** Maximum warnings throttled at once. Above it the oldest is forgotten, so its next occurrence is emitted at once. */
const THROTTLES_MAX = 256;

interface Throttle {
  emittedAtMs: number;
  suppressedCount: number;
}

/** Counts peer errors and dropped messages, and emits throttled warnings about them. */
export class PeerStats {
  readonly #clock: Clock;
  readonly #observe: Observer<StoreEvent>;
  readonly #throttles = new Map<string, Throttle>();
  readonly #refused: Record<RefusalReason, number> = {
    otherCluster: 0,
    otherNode: 0,
    wrongUuid: 0,
    otherName: 0,
    unknownMember: 0,
    removed: 0,
    oldProgram: 0,
    wireVersion: 0,
    badFrame: 0,
    silent: 0,
    tooMany: 0,
  };
  readonly #dropped: Record<DropReason, number> = { down: 0, full: 0, tooLarge: 0, unknownPeer: 0 };
  #badMessages = 0;
  #snapshotsRefused = 0;

  constructor(options: { readonly clock: Clock; readonly observe: Observer<StoreEvent> }) {
    this.#clock = options.clock;
    this.#observe = options.observe;
  }

  get counts(): PeerCounts {
    return {
      refused: { ...this.#refused },
      badMessages: this.#badMessages,
      dropped: { ...this.#dropped },
      snapshotsRefused: this.#snapshotsRefused,
    };
  }

  /** `nodeId` is the id that the peer claims, or 0 if it sent none. */
  refused(nodeId: NodeId, reason: RefusalReason, why: string): void {
    this.#refused[reason] += 1;
    this.#throttle(`refused ${nodeId} ${reason}`, 1, (count) =>
      this.#observe({ type: 'peerRefused', nodeId, reason, why, count }),
    );
  }

  badMessage(peerId: NodeId, why: string): void {
    this.#badMessages += 1;
    this.#throttle(`badMessage ${peerId}`, 1, (count) => this.#observe({ type: 'badMessage', peerId, why, count }));
  }

  dropped(peerId: NodeId, streamType: Lane, why: DropReason, messageCount: number): void {
    this.#dropped[why] += messageCount;
    this.#throttle(`dropped ${peerId} ${streamType} ${why}`, messageCount, (count) =>
      this.#observe({ type: 'peerDropped', peerId, lane: streamType, why, count }),
    );
  }

  snapshotRefused(peerId: NodeId, why: string): void {
    this.#snapshotsRefused += 1;
    this.#throttle(`snapshot ${peerId}`, 1, (count) => this.#observe({ type: 'snapshotRefused', peerId, why, count }));
  }

  #throttle(key: string, count: number, emit: (count: number) => void): void {
    const nowMs = this.#clock.nowMs();
    const throttle = this.#throttles.get(key);
    if (throttle !== undefined && nowMs - throttle.emittedAtMs < EMIT_EVERY_MS) {
      throttle.suppressedCount += count;
      return;
    }
    // Reinsert the key to keep the map in order of emission.
    this.#throttles.delete(key);
    this.#throttles.set(key, { emittedAtMs: nowMs, suppressedCount: 0 });
    const [oldest] = this.#throttles.keys();
    if (oldest !== undefined && this.#throttles.size > THROTTLES_MAX) this.#throttles.delete(oldest);
    emit(count + (throttle?.suppressedCount ?? 0));
  }
}
