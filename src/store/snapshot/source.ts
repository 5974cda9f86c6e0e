import { createHash } from 'node:crypto';
import type { Clock } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import type { Observer } from '../../base/observer.js';
import type { SaveSnapshotResponse } from '../../rpc/gen/seqsvr/v1/admin.js';
import type { StoreEvent } from '../events.js';
import { CHUNK_BYTES_MAX } from '../peer/snapshot-receiver.js';
import type { StoreState } from '../state/state.js';
import type { Growth } from './growth.js';
import { metadataToWire } from './metadata.js';
import { downgradeSnapshot } from './source-downgrade.js';

/** A reader that accepts no data for this long is dropped, because its snapshot occupies memory. */
export const STALL_MAX_MS = 10_000;
/** The retry delay while another snapshot is being read. A snapshot is typically a few hundred KB. */
const BUSY_RETRY_AFTER_MS = 1_000;

/** Bytes hashed per turn of the event loop. They take about 10 ms, well below a heartbeat interval. */
const SLICE_BYTES = 4 * 1024 * 1024;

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
  copyState(): StateCopy;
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
  readonly knownLevel: number | undefined;
  isClosed: boolean;
  /** Cancels the hashing or the stall timer. */
  cancel: () => void;
  /** Called when the stream accepts data again. */
  resume: () => void;
  /** Called after the last chunk was written. */
  onSent: () => void;
}

/** Streams snapshots to operators one at a time, so that memory holds only one snapshot and a few chunks. */
export class SnapshotSource {
  readonly #node: CopiedNode;
  readonly #clock: Clock;
  readonly #observe: Observer<StoreEvent>;
  #reader: SnapshotReader | undefined;

  constructor({
    node,
    clock,
    observe,
  }: { readonly node: CopiedNode; readonly clock: Clock; readonly observe: Observer<StoreEvent> }) {
    this.#observe = observe;
    this.#node = node;
    this.#clock = clock;
  }

  /**
   * Throws RESOURCE_EXHAUSTED while another snapshot is being read. `refuse` ends the stream with an error.
   * `knownLevel` is the highest cluster level that the reader supports; 0.1.0 and 0.2.0 report none.
   */
  send(stream: SnapshotStream, refuse: (error: unknown) => void, knownLevel: number | undefined): void {
    if (this.#reader !== undefined)
      throw new SeqError('RESOURCE_EXHAUSTED', 'another snapshot is being read', { retryAfterMs: BUSY_RETRY_AFTER_MS });
    const reader: SnapshotReader = {
      stream,
      refuse,
      knownLevel,
      isClosed: false,
      cancel: () => undefined,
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
    const { state } = this.#node;
    const { cluster, level, lineage } = state;
    if (cluster === undefined)
      return this.#abort(reader, new SeqError('UNAVAILABLE', 'the cluster is not initialised yet', { definite: true }));
    const whole = { ...this.#node.copyState(), level };
    const copy =
      reader.knownLevel === undefined
        ? { ...whole, ...downgradeSnapshot(whole.data, { cluster, lineage, block: (number) => state.block(number) }) }
        : whole;
    const takenAtMs = this.#clock.wallMs();
    reader.onSent = () =>
      this.#observe({ type: 'backupSent', index: copy.index, totalBytes: copy.data.length, takenAtMs });
    reader.cancel = sha256Of(copy.data, this.#clock, (sha256) => {
      const metadata = {
        ...copy,
        clusterId: cluster.clusterId,
        version: cluster.version,
        takenAtMs,
        totalBytes: copy.data.length,
        sha256,
      };
      reader.stream.write({ part: { $case: 'title', value: metadataToWire(metadata) } });
      this.#pump(reader, copy.data, 0);
    });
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
    reader.cancel = cancelStall;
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
    reader.cancel();
    if (this.#reader === reader) this.#reader = undefined;
  }
}

/** Calls `done` with the SHA-256 of `data`, asynchronously if `data` is large. Returns a function that cancels. */
export function sha256Of(data: Uint8Array, clock: Clock, done: (sha256: Buffer) => void): () => void {
  const known = hashes.get(data);
  const hash = createHash('sha256');
  let isCancelled = false;
  const slice = (fromBytes: number): void => {
    if (isCancelled) return;
    const toBytes = Math.min(data.length, fromBytes + SLICE_BYTES);
    hash.update(data.subarray(fromBytes, toBytes));
    if (toBytes < data.length) return clock.defer(() => slice(toBytes));
    const sha256 = hash.digest();
    hashes.set(data, sha256);
    done(sha256);
  };
  if (known === undefined) slice(0);
  else done(known);
  return () => {
    isCancelled = true;
  };
}
