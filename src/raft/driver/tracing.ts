import { type Span, Tracing } from '../../base/tracing.ts';
import type { MessageOf } from '../message.ts';
import type { Index, NodeId, Term } from '../types.ts';

/** Maximum open append spans per follower. Above it, the oldest span fails. */
const APPENDS_MAX = 64;

/** An in-flight append that contains a traced proposal. */
interface TracedAppend {
  readonly term: Term;
  /** The index of the first traced proposal in the append. */
  readonly index: Index;
  readonly span: Span;
}

/**
 * Records spans for sampled proposals and for the writes that make them durable. The leader measures a follower's write
 * from the append to the reply, which follows the sync. Peer messages therefore need no trace context.
 */
export class ProposalSpans {
  readonly #tracing: Tracing;
  /** The span of the first proposal that is not yet part of a write. */
  #waiting: Span | undefined;
  /** The spans of pending proposals, by command. */
  readonly #proposed = new Map<Uint8Array, Span>();
  /** The traced appends to each follower, oldest first. */
  readonly #sent = new Map<NodeId, TracedAppend[]>();

  private constructor(tracing: Tracing) {
    this.#tracing = tracing;
  }

  /** Returns `undefined` if tracing is disabled. */
  static find(): ProposalSpans | undefined {
    const tracing = Tracing.find();
    return tracing && new ProposalSpans(tracing);
  }

  /** Traces a command from its proposal to its result. */
  trace<Value>(command: Uint8Array, propose: () => Promise<Value>): Promise<Value> {
    const span = this.#tracing.child('raft.propose');
    if (span === undefined) return propose();
    this.#waiting ??= span;
    this.#proposed.set(command, span);
    return this.#tracing.during(span, propose).finally(() => {
      this.#proposed.delete(command);
      // The proposal may have been rejected before any write.
      if (this.#waiting === span) this.#waiting = undefined;
    });
  }

  /** Traces a synced write as a child of the first traced proposal in it. */
  write(entryCount: number, write: () => Promise<void>): Promise<void> {
    const parent = this.#waiting;
    this.#waiting = undefined;
    if (parent === undefined) return write();
    return this.#tracing.during(
      this.#tracing.start('store.fsync', parent, { attributes: { 'seqsvr.entries': entryCount } }),
      write,
    );
  }

  /** Traces an append as a child of the first traced proposal in it. */
  sent({ to, term, entries }: MessageOf<'append'>): void {
    if (this.#proposed.size === 0) return;
    const traced = entries.find(({ data }) => this.#proposed.has(data));
    if (traced === undefined) return;
    const attributes = { 'seqsvr.node_id': to, 'seqsvr.entries': entries.length };
    const span = this.#tracing.start('raft.append', this.#proposed.get(traced.data), { kind: 'client', attributes });
    if (span === undefined) return;
    const sent = this.#sent.getOrInsert(to, []);
    sent.push({ term, index: traced.index, span });
    if (sent.length > APPENDS_MAX) sent.shift()?.span.fail('UNAVAILABLE');
  }

  /** Ends the spans of acknowledged appends. Spans from another term fail, because no reply will arrive. */
  answered({ from, term, index, rejected }: MessageOf<'appendReply'>): void {
    const sent = this.#sent.get(from);
    for (let first = sent?.[0]; first !== undefined; first = sent?.[0]) {
      if (first.term === term && (rejected || first.index > index)) return;
      if (first.term === term) first.span.end();
      else first.span.fail('UNAVAILABLE');
      sent?.shift();
    }
  }
}
