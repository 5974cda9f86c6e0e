import type { Clock } from '../../base/clock.ts';
import { type ErrorCode, SeqError } from '../../base/errors.ts';
import { GrowingTimeout } from '../../base/growing-timeout.ts';
import type { Observer } from '../../base/observer.ts';
import { backoffMs, type Random } from '../../base/random.ts';
import { inSlices } from '../../base/slices.ts';
import type { MessageOf } from '../../raft/message.ts';
import type { NodeId } from '../../raft/types.ts';
import { numberFromWire } from '../../rpc/codec/model.ts';
import { offerToWire, snapshotRequest, snapshotResponse } from '../../rpc/codec/peer.ts';
import type {
  Hello,
  Removed,
  SnapshotProgress,
  SnapshotRequest,
  SnapshotResponse,
} from '../../rpc/gen/seqsvr/v1/raft.ts';
import type { Transport } from '../../rpc/transport.ts';
import type { StoreEvent } from '../events.ts';
import { sha256Of } from '../snapshot/source.ts';
import { HELLO_TIMEOUT, PeerCall, REDIAL } from './outbound.ts';
import { CHUNK_BYTES_MAX, SNAPSHOT_BYTES_MAX } from './snapshot-receiver.ts';

/** Maximum unacknowledged bytes. At the limit the sender waits. */
const WINDOW_BYTES = 16 * CHUNK_BYTES_MAX;
/** The stream is reopened after this long without a reply. */
const STALL_TIMEOUT = { firstMs: 5_000, maxMs: 20_000 };
/** The transfer fails after this many consecutive attempts without progress. Raft starts another when needed. */
const STALLED_ATTEMPTS_MAX = 20;
/** The transfer fails if the receiver discards its partial snapshot more often than this. */
const RESTARTS_MAX = 3;
/** The transfer fails after this long. By then the log has grown, and a newer snapshot is more useful. */
const TRANSFER_MAX_MS = 600_000;
/** Errors that a retry cannot fix. */
const FINAL_CODES: ReadonlySet<ErrorCode> = new Set(['PERMISSION_DENIED', 'RESOURCE_EXHAUSTED', 'INVALID_ARGUMENT']);

type ProgressReply = Extract<NonNullable<SnapshotResponse['answer']>, { $case: 'progress' }>;

export interface SnapshotSenderOptions {
  readonly peerId: NodeId;
  readonly address: () => string;
  readonly hello: () => Hello;
  readonly onHello: (hello: Hello) => void;
  readonly onRemoved: (removed: Removed) => void;
  /** Reports whether the latest snapshot reached the peer's Raft. Never called from within `send`. */
  readonly onSent: (ok: boolean) => void;
  readonly clock: Clock;
  readonly wire?: Transport | undefined;
  readonly random: Random;
  readonly observe: Observer<StoreEvent>;
}

interface Transfer {
  readonly message: MessageOf<'snapshot'>;
  readonly transferId: string;
  readonly startedMs: number;
  /** `undefined` until it is computed. */
  sha256: Buffer | undefined;
  attemptCount: number;
  /** Attempts since the last progress. */
  stalledCount: number;
  restartCount: number;
  /** The most bytes that the receiver has ever acknowledged. */
  ackedBytesMax: number;
  /** The bytes that the receiver has now. */
  ackedBytes: number;
  sentBytes: number;
  /** The receiver has sent the starting offset for this stream. */
  hasOffset: boolean;
}

/**
 * Sends snapshots to one peer, one at a time; a newer one replaces the current one. A broken stream is reopened and
 * resumes at the receiver's offset.
 */
export class SnapshotSender {
  readonly #options: SnapshotSenderOptions;
  readonly #helloTimeout = new GrowingTimeout(HELLO_TIMEOUT);
  readonly #stallTimeout = new GrowingTimeout(STALL_TIMEOUT);
  #transfer: Transfer | undefined;
  #call: PeerCall<ProgressReply> | undefined;
  #cancelHash: () => void = () => undefined;
  #cancelRetry: () => void = () => undefined;
  #cancelStall: () => void = () => undefined;
  #cancelLimit: () => void = () => undefined;

  constructor(options: SnapshotSenderOptions) {
    this.#options = options;
  }

  send(message: MessageOf<'snapshot'>): void {
    this.close();
    const { clock, random } = this.#options;
    const none = {
      sha256: undefined,
      attemptCount: 0,
      stalledCount: 0,
      restartCount: 0,
      ackedBytesMax: 0,
      ackedBytes: 0,
      sentBytes: 0,
      hasOffset: false,
    };
    const transfer: Transfer = { message, transferId: random.id128(), startedMs: clock.nowMs(), ...none };
    this.#transfer = transfer;
    this.#cancelLimit = clock.after(TRANSFER_MAX_MS, () =>
      this.#finish(transfer, `not done after ${TRANSFER_MAX_MS} ms`),
    );
    // Defer, so that the caller finishes its step before anything is reported.
    clock.defer(() => {
      const { data } = message.snapshot;
      if (data.length > SNAPSHOT_BYTES_MAX)
        return this.#finish(transfer, `a snapshot must have at most ${SNAPSHOT_BYTES_MAX} bytes, got ${data.length}`);
      if (transfer === this.#transfer)
        this.#cancelHash = inSlices(sha256Of(data), clock, (sha256) => this.#begin(transfer, sha256));
    });
  }

  get isSending(): boolean {
    return this.#transfer !== undefined;
  }

  /** Reconnects after the peer's address has changed. */
  redial(): void {
    if (this.#call === undefined || this.#transfer === undefined) return;
    this.#stopCall();
    this.#dial(this.#transfer);
  }

  /** Abandons the current transfer without reporting it. */
  close(): void {
    this.#transfer = undefined;
    this.#cancelHash();
    this.#cancelLimit();
    this.#stopCall();
  }

  #begin(transfer: Transfer, sha256: Buffer): void {
    transfer.sha256 = sha256;
    const { snapshot } = transfer.message;
    const { peerId, observe } = this.#options;
    observe({ type: 'snapshotSending', peerId, index: snapshot.index, totalBytes: snapshot.data.length });
    this.#dial(transfer);
  }

  #dial(transfer: Transfer): void {
    const { address, hello, onHello, onRemoved, clock, wire } = this.#options;
    transfer.attemptCount += 1;
    transfer.stalledCount += 1;
    transfer.hasOffset = false;
    this.#call = new PeerCall<ProgressReply>({
      address: address(),
      method: 'installSnapshot',
      hello: snapshotRequest.encode({ frame: { $case: 'hello', value: hello() } }),
      helloTimeout: this.#helloTimeout,
      answers: snapshotResponse,
      onHello: (answered) => {
        onHello(answered);
        this.#offer(transfer);
      },
      onRemoved,
      onAnswer: ({ value }) => this.#onProgress(transfer, value),
      onDown: (error) => this.#onDown(transfer, error),
      clock,
      wire,
    });
  }

  #offer(transfer: Transfer): void {
    const { sha256, transferId, message } = transfer;
    if (sha256 === undefined) return;
    const { term, snapshot } = message;
    const offer = {
      term,
      at: snapshot,
      confState: snapshot.confState,
      totalBytes: snapshot.data.length,
      sha256,
      transferId,
    };
    this.#write({ $case: 'offer', value: offerToWire(offer) });
    this.#watchStall(transfer);
  }

  #onProgress(transfer: Transfer, { receivedBytes, isComplete }: SnapshotProgress): void {
    const received = numberFromWire(receivedBytes, 'received bytes');
    const totalBytes = transfer.message.snapshot.data.length;
    const isPossible = transfer.hasOffset
      ? received > transfer.ackedBytes && received <= transfer.sentBytes
      : received <= totalBytes;
    if (!isPossible || isComplete !== (received === totalBytes))
      throw new SeqError(
        'PROTOCOL',
        `the peer reports ${received} of ${totalBytes} bytes, and was sent ${transfer.sentBytes}`,
      );
    if (!transfer.hasOffset) {
      transfer.hasOffset = true;
      transfer.sentBytes = received;
    }
    transfer.ackedBytes = received;
    if (received > transfer.ackedBytesMax) {
      transfer.ackedBytesMax = received;
      transfer.stalledCount = 0;
    }
    if (isComplete) return this.#finish(transfer, undefined);
    this.#watchStall(transfer);
    this.#sendChunks(transfer);
  }

  #sendChunks(transfer: Transfer): void {
    const { data } = transfer.message.snapshot;
    while (transfer.sentBytes < data.length && transfer.sentBytes - transfer.ackedBytes < WINDOW_BYTES) {
      const chunk = data.subarray(transfer.sentBytes, transfer.sentBytes + CHUNK_BYTES_MAX);
      const bytes = Buffer.from(chunk.buffer, chunk.byteOffset, chunk.byteLength);
      this.#write({ $case: 'chunk', value: { offsetBytes: BigInt(transfer.sentBytes), data: bytes } });
      transfer.sentBytes += chunk.length;
    }
  }

  #write(frame: NonNullable<SnapshotRequest['frame']>): void {
    this.#call?.write(snapshotRequest.encode({ frame }));
  }

  #watchStall(transfer: Transfer): void {
    this.#cancelStall();
    const timeoutMs = this.#stallTimeout.ms;
    this.#cancelStall = this.#options.clock.after(timeoutMs, () => {
      this.#stallTimeout.onExpired();
      this.#stopCall();
      this.#onDown(transfer, new SeqError('UNAVAILABLE', `no answer for ${timeoutMs} ms`));
    });
  }

  #onDown(transfer: Transfer, error: SeqError): void {
    this.#stopCall();
    // The receiver discards its partial snapshot on a protocol error.
    if (error.code === 'PROTOCOL') transfer.restartCount += 1;
    const isFinal =
      FINAL_CODES.has(error.code) ||
      transfer.restartCount > RESTARTS_MAX ||
      transfer.stalledCount >= STALLED_ATTEMPTS_MAX;
    if (isFinal) return this.#finish(transfer, error.message);
    const { clock, random } = this.#options;
    const waitMs = REDIAL.baseMs + backoffMs(random, { attempt: transfer.stalledCount, ...REDIAL });
    this.#cancelRetry = clock.after(waitMs, () => this.#dial(transfer));
  }

  #finish(transfer: Transfer, failure: string | undefined): void {
    if (transfer !== this.#transfer) return;
    this.#stallTimeout.reset();
    this.close();
    const { peerId, observe, clock, onSent } = this.#options;
    const { attemptCount, message, startedMs } = transfer;
    const about = { peerId, index: message.snapshot.index, totalBytes: message.snapshot.data.length, attemptCount };
    if (failure === undefined) observe({ type: 'snapshotSent', ...about, tookMs: clock.nowMs() - startedMs });
    else observe({ type: 'snapshotFailed', ...about, why: failure });
    onSent(failure === undefined);
  }

  #stopCall(): void {
    this.#cancelRetry();
    this.#cancelStall();
    this.#call?.end();
    this.#call = undefined;
  }
}
