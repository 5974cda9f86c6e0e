import { type Span, Tracing } from '../../base/tracing.js';
import type { MessageOf } from '../message.js';
import type { Index, NodeId, Term } from '../types.js';

/** Appends to one follower whose answer is waited for; the oldest is given up for another. */
const APPENDS_MAX = 64;

/** An append with a traced proposal in it, on its way. */
interface Sent {
  readonly term: Term;
  /** Of the first traced proposal in it. */
  readonly index: Index;
  readonly span: Span;
}

/**
 * Spans of proposals that belong to a sampled trace, and of the writes that make them durable: its own, and those of the followers as the
 * leader sees them, from the append to the answer, which a follower gives once it has synced. So what goes to peers carries no context.
 */
export class ProposalSpans {
  readonly #tracing: Tracing;
  /** The first proposal that no write has taken along yet. */
  #waiting: Span | undefined;
  /** By command, of the proposals under way. */
  readonly #proposed = new Map<Uint8Array, Span>();
  /** By follower, in the order they were sent. */
  readonly #sent = new Map<NodeId, Sent[]>();

  private constructor(tracing: Tracing) {
    this.#tracing = tracing;
  }

  /** Undefined: nobody wants spans. */
  static find(): ProposalSpans | undefined {
    const tracing = Tracing.find();
    return tracing && new ProposalSpans(tracing);
  }

  /** From the proposal of this command to its result. */
  follow<Value>(command: Uint8Array, propose: () => Promise<Value>): Promise<Value> {
    const span = this.#tracing.child('raft.propose');
    if (span === undefined) return propose();
    this.#waiting ??= span;
    this.#proposed.set(command, span);
    return this.#tracing.during(span, propose).finally(() => {
      this.#proposed.delete(command);
      // Refused before any write.
      if (this.#waiting === span) this.#waiting = undefined;
    });
  }

  /** One synced write: for all that was proposed before it, in the name of the first. */
  write(entryCount: number, write: () => Promise<void>): Promise<void> {
    const parent = this.#waiting;
    this.#waiting = undefined;
    if (parent === undefined) return write();
    return this.#tracing.during(this.#tracing.start('store.fsync', parent, { attributes: { 'seqsvr.entries': entryCount } }), write);
  }

  /** An append goes to a follower: for all that is in it, in the name of the first. */
  sent({ to, term, entries }: MessageOf<'append'>): void {
    if (this.#proposed.size === 0) return;
    const traced = entries.find(({ data }) => this.#proposed.has(data));
    if (traced === undefined) return;
    const attributes = { 'seqsvr.node_id': to, 'seqsvr.entries': entries.length };
    const span = this.#tracing.start('raft.append', this.#proposed.get(traced.data), { kind: 'client', attributes });
    if (span === undefined) return;
    const sent = this.#sent.get(to) ?? [];
    this.#sent.set(to, sent);
    sent.push({ term, index: traced.index, span });
    if (sent.length > APPENDS_MAX) sent.shift()?.span.fail('UNAVAILABLE');
  }

  /** A follower has on its disk what it acknowledges. What was sent in a former term is answered by nobody. */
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
