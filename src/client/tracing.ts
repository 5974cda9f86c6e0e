import { createHash } from 'node:crypto';
import { Tracing } from '../base/tracing.ts';
import type { CallMethod } from './metrics.ts';
import type { Target } from './routing/table.ts';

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

  /** Whether a call that begins now belongs to a sampled trace. */
  get isActive(): boolean {
    return this.#tracing.active() !== undefined;
  }

  /** Runs a call inside its own span. `target` is `undefined` for `nextMany`. */
  during<Value>(method: CallMethod, target: Target | undefined, work: () => Promise<Value>): Promise<Value> {
    const span = this.#tracing.child(`client.${method}`);
    if (span !== undefined && target !== undefined)
      span.set({ [typeof target === 'string' ? 'seqsvr.key_hash' : 'seqsvr.uid_hash']: hashOf(target) });
    return this.#tracing.during(span, work);
  }
}

/** Keeps uids and keys out of traces while a known one remains searchable. The hash does not resist brute force. */
function hashOf(target: Target): string {
  return createHash('sha256').update(String(target)).digest('hex').slice(0, 16);
}
