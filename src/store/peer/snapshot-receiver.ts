import { createHash, type Hash } from 'node:crypto';
import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import type { Observer } from '../../base/observer.ts';
import type { MessageOf } from '../../raft/message.ts';
import type { NodeId } from '../../raft/types.ts';
import { numberFromWire } from '../../rpc/codec/model.ts';
import type { Offer } from '../../rpc/codec/peer.ts';
import type { SnapshotChunk } from '../../rpc/gen/seqsvr/v1/raft.ts';
import type { StoreEvent } from '../events.ts';

/** Larger chunks are rejected. */
export const CHUNK_BYTES_MAX = 256 * 1024;
/** The size limit for one snapshot, and for all incoming snapshots together. Offers above it are rejected. */
export const SNAPSHOT_BYTES_MAX = 512 * 1024 * 1024;
/** A partial snapshot is discarded after this long without a chunk. Senders stop retrying sooner. */
const IDLE_MAX_MS = 60_000;

export interface ReceiveProgress {
  readonly receivedBytes: number;
  /** The snapshot was passed to Raft. */
  readonly isComplete: boolean;
}

export interface SnapshotReceiverOptions {
  /** This node's id. */
  readonly nodeId: NodeId;
  /** Receives a snapshot that is complete and matches its offer. */
  readonly receive: (message: MessageOf<'snapshot'>) => void;
  /** Maximum bytes buffered at once. Defaults to SNAPSHOT_BYTES_MAX. */
  readonly bytesMax?: number;
  readonly clock: Clock;
  readonly observe: Observer<StoreEvent>;
}

interface PartialSnapshot {
  /** The latest stream's offer. The leader's term may have increased since the first. */
  offer: Offer;
  readonly bytes: Buffer;
  readonly hash: Hash;
  receivedBytes: number;
  cancelIdle: () => void;
}

/**
 * Assembles snapshots from chunks in memory, at most one per sender. If a stream breaks, the next one with the same
 * snapshot resumes it. Raft receives a snapshot only when it is complete and verified. Invalid input throws PROTOCOL,
 * and the caller then drops the partial snapshot.
 */
export class SnapshotReceiver {
  readonly #options: SnapshotReceiverOptions;
  readonly #partials = new Map<NodeId, PartialSnapshot>();
  /** The id of each sender's last completed transfer. */
  readonly #completed = new Map<NodeId, string>();

  constructor(options: SnapshotReceiverOptions) {
    this.#options = options;
  }

  /** Starts or resumes a transfer and returns its progress. Throws RESOURCE_EXHAUSTED if the snapshot does not fit. */
  open(from: NodeId, offer: Offer): ReceiveProgress {
    if (this.#completed.get(from) === offer.transferId) return { receivedBytes: offer.totalBytes, isComplete: true };
    const found = this.#partials.get(from);
    if (found !== undefined && isSameSnapshot(found.offer, offer)) {
      found.offer = offer;
      return this.#checkProgress(from, found);
    }
    this.drop(from);
    this.#makeRoom(offer);
    const bytes = Buffer.allocUnsafeSlow(offer.totalBytes);
    const partial: PartialSnapshot = {
      offer,
      bytes,
      hash: createHash('sha256'),
      receivedBytes: 0,
      cancelIdle: () => undefined,
    };
    this.#partials.set(from, partial);
    return this.#checkProgress(from, partial);
  }

  /** Throws PROTOCOL unless the chunk is exactly the next one. */
  take(from: NodeId, { offsetBytes, data }: SnapshotChunk): ReceiveProgress {
    const partial = this.#partials.get(from);
    if (partial === undefined) throw new SeqError('UNAVAILABLE', 'the partial snapshot was discarded');
    const offset = numberFromWire(offsetBytes, 'offset');
    if (offset !== partial.receivedBytes)
      throw protocol(`a chunk at byte ${offset}, the next one is at ${partial.receivedBytes}`);
    if (data.length === 0 || data.length > CHUNK_BYTES_MAX)
      throw protocol(`a chunk must have 1 to ${CHUNK_BYTES_MAX} bytes, got ${data.length}`);
    if (offset + data.length > partial.bytes.length)
      throw protocol(`a chunk up to byte ${offset + data.length} of a snapshot of ${partial.bytes.length}`);
    data.copy(partial.bytes, offset);
    partial.hash.update(data);
    partial.receivedBytes += data.length;
    return this.#checkProgress(from, partial);
  }

  /** Discards the sender's partial snapshot. Returns whether there was one. */
  drop(from: NodeId): boolean {
    this.#partials.get(from)?.cancelIdle();
    return this.#partials.delete(from);
  }

  /** Memory reserved for incoming snapshots. */
  get heldBytes(): number {
    return [...this.#partials.values()].reduce((sum, { bytes }) => sum + bytes.length, 0);
  }

  close(): void {
    for (const from of this.#partials.keys()) this.drop(from);
  }

  /** Passes a complete snapshot to Raft, or restarts the idle timer of a partial one. */
  #checkProgress(from: NodeId, partial: PartialSnapshot): ReceiveProgress {
    const { offer, bytes, receivedBytes } = partial;
    partial.cancelIdle();
    if (receivedBytes < bytes.length) {
      partial.cancelIdle = this.#options.clock.after(IDLE_MAX_MS, () => this.drop(from));
      return { receivedBytes, isComplete: false };
    }
    this.drop(from);
    if (!partial.hash.digest().equals(offer.sha256))
      throw protocol(`a snapshot of ${bytes.length} bytes that does not have the sha256 it was offered with`);
    this.#completed.set(from, offer.transferId);
    this.#options.observe({ type: 'snapshotReceived', peerId: from, index: offer.at.index, totalBytes: bytes.length });
    const snapshot = { ...offer.at, confState: offer.confState, data: bytes };
    this.#options.receive({ type: 'snapshot', from, to: this.#options.nodeId, term: offer.term, snapshot });
    return { receivedBytes, isComplete: true };
  }

  /** Evicts partial snapshots of earlier terms if necessary, because their senders no longer lead. */
  #makeRoom({ term, totalBytes }: Offer): void {
    const bytesMax = this.#options.bytesMax ?? SNAPSHOT_BYTES_MAX;
    if (totalBytes > bytesMax) throw full(`a snapshot must have at most ${bytesMax} bytes, got ${totalBytes}`);
    let { heldBytes } = this;
    for (const [from, { offer, bytes }] of this.#partials) {
      if (heldBytes + totalBytes <= bytesMax || offer.term >= term) continue;
      this.drop(from);
      heldBytes -= bytes.length;
    }
    if (heldBytes + totalBytes > bytesMax)
      throw full(`incoming snapshots must total at most ${bytesMax} bytes, got ${totalBytes} on top of ${heldBytes}`);
  }
}

/** Ignores the leader's term, because the same snapshot may be offered again in a later term. */
function isSameSnapshot(one: Offer, other: Offer): boolean {
  return (
    one.at.index === other.at.index &&
    one.at.term === other.at.term &&
    one.totalBytes === other.totalBytes &&
    one.sha256.equals(other.sha256)
  );
}

function protocol(message: string): SeqError {
  return new SeqError('PROTOCOL', message);
}

function full(message: string): SeqError {
  return new SeqError('RESOURCE_EXHAUSTED', message);
}
