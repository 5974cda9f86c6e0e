import { createHash } from 'node:crypto';
import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import type { Observer } from '../../base/observer.ts';
import { inSlices, type Steps } from '../../base/slices.ts';
import type { SaveSnapshotResponse } from '../../rpc/gen/seqsvr/v1/admin.ts';
import type { StoreEvent } from '../events.ts';
import { CHUNK_BYTES_MAX } from '../peer/snapshot-receiver.ts';
import type { Cluster, StoreState } from '../state/state.ts';
import { BackupWatch } from './backup-watch.ts';
import type { Growth } from './growth.ts';
import { metadataToWire } from './metadata.ts';

/** A reader that accepts no data for this long is dropped, because its snapshot occupies memory. */
export const STALL_MAX_MS = 10_000;
/** The retry delay while another snapshot is being read. A snapshot is typically a few hundred KB. */
const BUSY_RETRY_AFTER_MS = 1_000;

const HASHED_BYTES_PER_STEP = 32 * 1024;

/** Caches hashes, because one snapshot may be sent to several peers or be sent again. */
const hashes = new WeakMap<Uint8Array, Buffer>();

/** The whole state at one log index. */
export interface StateCopy {
  readonly index: number;
  /** The node's current term, which is at least the term of the entry at `index`. */
  readonly term: number;
  /** An encoded StateSnapshot. */
  readonly data: Uint8Array;
  readonly stateHash: string;
  readonly growth: Growth | undefined;
}

/** The part of StoreNode that SnapshotSource uses. */
export interface CopiedNode {
  readonly state: StoreState;
  copyState(): Steps<StateCopy>;
  /** Resolves once a quorum confirms this leader and all committed entries are applied. Rejects with NOT_LEADER. */
  confirmLeadership(): Promise<void>;
}

/** The part of a gRPC response stream that SnapshotSource uses. */
export interface SnapshotStream {
  /** Returns false if the caller must wait for 'drain'. */
  write(response: SaveSnapshotResponse): boolean;
  end(): void;
  on(event: 'drain' | 'cancelled' | 'close' | 'error', listener: () => void): unknown;
}

interface SnapshotReader {
  readonly stream: SnapshotStream;
  readonly refuse: (error: unknown) => void;
  isClosed: boolean;
  cancelCopy: () => void;
  cancelStall: () => void;
  /** Called when the stream accepts data again. */
  resume: () => void;
  /** Called after the last chunk was written. */
  onSent: () => void;
}

/** Streams snapshots to operators one at a time, so that memory holds only one snapshot and a few chunks. */
export class SnapshotSource {
  readonly watch: BackupWatch;
  readonly #node: CopiedNode;
  readonly #clock: Clock;
  readonly #observe: Observer<StoreEvent>;
  #reader: SnapshotReader | undefined;

  constructor({
    node,
    clock,
    observe,
  }: { readonly node: CopiedNode; readonly clock: Clock; readonly observe: Observer<StoreEvent> }) {
    this.watch = new BackupWatch(clock);
    this.#observe = observe;
    this.#node = node;
    this.#clock = clock;
  }

  /** Throws RESOURCE_EXHAUSTED while another snapshot is being read. `refuse` ends the stream with an error. */
  send(stream: SnapshotStream, refuse: (error: unknown) => void): void {
    if (this.#reader !== undefined)
      throw new SeqError('RESOURCE_EXHAUSTED', 'another snapshot is being read', { retryAfterMs: BUSY_RETRY_AFTER_MS });
    const reader: SnapshotReader = {
      stream,
      refuse,
      isClosed: false,
      cancelCopy: () => undefined,
      cancelStall: () => undefined,
      resume: () => undefined,
      onSent: () => undefined,
    };
    this.#reader = reader;
    stream.on('drain', () => reader.resume());
    for (const event of ['cancelled', 'close', 'error'] as const) stream.on(event, () => this.#close(reader));
    this.#node.confirmLeadership().then(
      () => this.#begin(reader),
      (error: unknown) => this.#abort(reader, error),
    );
  }

  /** Called after leadership is confirmed, so the snapshot contains everything committed before the request. */
  #begin(reader: SnapshotReader): void {
    if (reader.isClosed) return;
    const { cluster } = this.#node.state;
    if (cluster === undefined)
      return this.#abort(reader, new SeqError('UNAVAILABLE', 'the cluster is not initialised yet', { definite: true }));
    reader.cancelCopy = inSlices(this.#copyAndSend(reader, cluster), this.#clock);
  }

  /** The node changes between steps, so everything about the copy is read in the FIRST. */
  *#copyAndSend(reader: SnapshotReader, cluster: Cluster): Steps<void> {
    const [{ level }, takenAtMs] = [this.#node.state, this.#clock.wallMs()];
    const blocks = this.#node.state.freezeSections();
    const copy = { ...(yield* this.#node.copyState()), level };
    const [totalBytes, sha256] = [copy.data.length, yield* sha256Of(copy.data)];
    const [index, stateHash, peakPerSecond] = [copy.index, copy.stateHash, copy.growth?.maxSeqPerSecond ?? 0];
    reader.onSent = () => {
      this.watch.onSent(stateHash, { index, blocks, peakPerSecond });
      this.#observe({ type: 'backupSent', index, totalBytes, takenAtMs });
    };
    const metadata = { ...copy, clusterId: cluster.clusterId, version: cluster.version, takenAtMs, totalBytes, sha256 };
    reader.stream.write({ part: { $case: 'title', value: metadataToWire(metadata) } });
    yield;
    this.#pump(reader, copy.data, 0);
  }

  #pump(reader: SnapshotReader, data: Uint8Array, fromBytes: number): void {
    let atBytes = fromBytes;
    while (!reader.isClosed && atBytes < data.length) {
      const chunk = data.subarray(atBytes, atBytes + CHUNK_BYTES_MAX);
      atBytes += chunk.length;
      const value = Buffer.from(chunk.buffer, chunk.byteOffset, chunk.byteLength);
      if (!reader.stream.write({ part: { $case: 'data', value } }))
        return this.#waitUntilWritable(reader, () => this.#pump(reader, data, atBytes));
    }
    if (reader.isClosed) return;
    this.#close(reader);
    reader.stream.end();
    reader.onSent();
  }

  #waitUntilWritable(reader: SnapshotReader, proceed: () => void): void {
    const stalled = new SeqError('UNAVAILABLE', `the snapshot reader accepted no data for ${STALL_MAX_MS} ms`, {
      definite: true,
    });
    const cancelStall = this.#clock.after(STALL_MAX_MS, () => this.#abort(reader, stalled));
    reader.cancelStall = cancelStall;
    reader.resume = () => {
      reader.resume = () => undefined;
      cancelStall();
      proceed();
    };
  }

  #abort(reader: SnapshotReader, error: unknown): void {
    if (reader.isClosed) return;
    this.#close(reader);
    reader.refuse(error);
  }

  #close(reader: SnapshotReader): void {
    reader.isClosed = true;
    reader.cancelCopy();
    reader.cancelStall();
    if (this.#reader === reader) this.#reader = undefined;
  }
}

export function* sha256Of(data: Uint8Array): Steps<Buffer> {
  const known = hashes.get(data);
  if (known !== undefined) return known;
  const hash = createHash('sha256');
  for (let atBytes = 0; atBytes < data.length; atBytes += HASHED_BYTES_PER_STEP) {
    hash.update(data.subarray(atBytes, atBytes + HASHED_BYTES_PER_STEP));
    yield;
  }
  const sha256 = hash.digest();
  hashes.set(data, sha256);
  return sha256;
}
