import { createHash } from 'node:crypto';
import { Tracing } from '../base/tracing.js';
import type { Uid } from '../model/ids.js';
import type { FastWay } from './fast-path.js';
import type { CallMethod } from './metrics.js';

/** Spans of calls that the application makes within a sampled span of its own. All others cost a look at that. */
export class CallTrace {
  readonly #tracing: Tracing;

  private constructor(tracing: Tracing) {
    this.#tracing = tracing;
  }

  /** Undefined: nobody wants spans. */
  static find(): CallTrace | undefined {
    const tracing = Tracing.find();
    return tracing && new CallTrace(tracing);
  }

  /** The fast way makes no spans: whoever wants one takes the long way. */
  untraced(fast: FastWay): Pick<FastWay, 'next' | 'nextMany'> {
    const isTraced = (): boolean => this.#tracing.active() !== undefined;
    return {
      next: (uid) => (isTraced() ? undefined : fast.next(uid)),
      nextMany: (uids) => (isTraced() ? undefined : fast.nextMany(uids)),
    };
  }

  /** `uid`: undefined when there are many. */
  during<Value>(method: CallMethod, uid: Uid | undefined, work: () => Promise<Value>): Promise<Value> {
    const span = this.#tracing.child(`client.${method}`);
    if (span !== undefined && uid !== undefined) span.set({ 'seqsvr.uid_hash': hashOf(uid) });
    return this.#tracing.during(span, work);
  }
}

/** Good for finding the traces of a uid that one knows, and keeps uids out of sight. No secret from who can try them all. */
function hashOf(uid: Uid): string {
  return createHash('sha256').update(String(uid)).digest('hex').slice(0, 16);
}
