import { createHash } from 'node:crypto';
import { Tracing } from '../base/tracing.js';
import type { Uid } from '../model/ids.js';
import type { FastPath } from './fast-path.js';
import type { CallMethod } from './metrics.js';

/** Creates spans for calls made inside a sampled span of the application. Other calls pay only for that check. */
export class CallTrace {
  readonly #tracing: Tracing;

  private constructor(tracing: Tracing) {
    this.#tracing = tracing;
  }

  /** Returns `undefined` if tracing is disabled. */
  static find(): CallTrace | undefined {
    const tracing = Tracing.find();
    return tracing && new CallTrace(tracing);
  }

  /** Restricts the fast path, which creates no spans, to calls that are not traced. */
  untraced(fast: FastPath): Pick<FastPath, 'next' | 'nextMany'> {
    const isTraced = (): boolean => this.#tracing.active() !== undefined;
    return {
      next: (uid) => (isTraced() ? undefined : fast.next(uid)),
      nextMany: (uids) => (isTraced() ? undefined : fast.nextMany(uids)),
    };
  }

  /** Runs a call inside its own span. `uid` is `undefined` for `nextMany`. */
  during<Value>(method: CallMethod, uid: Uid | undefined, work: () => Promise<Value>): Promise<Value> {
    const span = this.#tracing.child(`client.${method}`);
    if (span !== undefined && uid !== undefined) span.set({ 'seqsvr.uid_hash': hashOf(uid) });
    return this.#tracing.during(span, work);
  }
}

/** Keeps uids out of traces while a known uid remains searchable. The hash does not resist brute force. */
function hashOf(uid: Uid): string {
  return createHash('sha256').update(String(uid)).digest('hex').slice(0, 16);
}
