import { decodeOpsFrame, decodeOpsReply, OP_KIND, type OpsFrame } from '../../src/rpc/codec/exchange.ts';

/** An operation that asked for numbers. */
export interface UnheardOp {
  readonly uid: bigint;
  readonly count: number;
}

interface Taken {
  readonly frame: OpsFrame;
  readonly sentMs: number;
  readonly answered: Set<number>;
}

/**
 * Tracks the operations on a stream that reached the server, but whose replies never reached the client. They may have
 * used up numbers even if a retry succeeded, so the history check must know about them.
 */
export class UnheardFrames {
  readonly #tell: (sentMs: number, ops: readonly UnheardOp[]) => void;
  readonly #sentMs = new Map<number, number>();
  readonly #taken = new Map<number, Taken>();
  #isOver = false;

  constructor(tell: (sentMs: number, ops: readonly UnheardOp[]) => void) {
    this.#tell = tell;
  }

  /** Records that the client has sent a frame. */
  sent(bytes: Buffer, nowMs: number): void {
    this.#sentMs.set(decodeOpsFrame(bytes).id, nowMs);
  }

  /** Records that the server has received a frame, perhaps after the client has gone. */
  taken(bytes: Buffer): void {
    const frame = decodeOpsFrame(bytes);
    const sentMs = this.#sentMs.get(frame.id) ?? 0;
    this.#sentMs.delete(frame.id);
    // Lost numbers matter only for checking an exact `current`, and a key's `current` is never exact.
    if (frame.keys !== undefined) return;
    // write() may discard a reserved number that did arrive, without telling its caller.
    for (let place = 0; place < frame.opCount; place++)
      if (frame.kinds?.low(place) === OP_KIND.reserve) this.#tell(sentMs, [{ uid: frame.uids.big(place), count: 1 }]);
    const taken = { frame, sentMs, answered: new Set<number>() };
    if (this.#isOver) this.#unheard(taken);
    else this.#taken.set(frame.id, taken);
  }

  /** Records that the client has received a reply. */
  heard(bytes: Buffer): void {
    const { id, opCount, places } = decodeOpsReply(bytes);
    const taken = this.#taken.get(id);
    if (taken === undefined) return;
    for (let at = 0; at < opCount; at++) taken.answered.add(places?.low(at) ?? at);
    if (taken.answered.size === taken.frame.opCount) this.#taken.delete(id);
  }

  /** Ends the stream for the client, and reports every operation that is still unanswered. */
  over(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    for (const taken of this.#taken.values()) this.#unheard(taken);
    this.#taken.clear();
  }

  #unheard({ frame, sentMs, answered }: Taken): void {
    const ops: UnheardOp[] = [];
    for (let place = 0; place < frame.opCount; place++) {
      const count = frame.counts?.low(place) ?? 1;
      if (count > 0 && !answered.has(place)) ops.push({ uid: frame.uids.big(place), count });
    }
    if (ops.length > 0) this.#tell(sentMs, ops);
  }
}
