import { sleep } from '../../../src/base/clock.ts';
import type { SeqClientOptions, StoreRecord, WriteOptions } from '../../../src/client/client.ts';
import { OP_KIND, RESULT_KIND } from '../../../src/rpc/codec/exchange.ts';
import { ScriptedCluster } from './scripted-cluster.ts';

export const WRITE_TIMEOUT_MS = 10_000;

/** A cluster that reserves consecutive numbers, and records how their reservations end. */
export class ScriptedWrites extends ScriptedCluster {
  readonly warnings: readonly string[];
  /** Such as `settle 2` or `cancel 2` for the number 2. */
  readonly ended: string[] = [];
  /** The owner's verdict on each number. Without one, the writer's own clock decides. */
  readonly verdicts = new Map<bigint, 'inTime' | 'late'>();
  lastSeq = 0n;

  constructor(options: Partial<SeqClientOptions> = {}) {
    const warnings: string[] = [];
    super({ onWarning: (message) => warnings.push(message), ...options });
    this.warnings = warnings;
    this.answer = ({ kind, frame, at }) => {
      if (kind !== OP_KIND.settle)
        return { seq: ++this.lastSeq, kind: RESULT_KIND.reserved, durationMs: WRITE_TIMEOUT_MS };
      const seq = frame.settleSeqs[at] ?? 0n;
      this.ended.push(`${frame.cancels[at] ? 'cancel' : 'settle'} ${seq}`);
      return { seq, kind: RESULT_KIND[this.verdicts.get(seq) ?? 'unknown'] };
    };
  }

  write(save: StoreRecord = () => undefined, options?: WriteOptions): Promise<bigint> {
    return this.client.uid(1).write(save, options);
  }

  /** Writes to the uids from 1 to `count` at once. */
  writeGroup(count: number, options?: WriteOptions): Promise<bigint[]> {
    const counters = Array.from({ length: count }, (_, at) => this.client.uid(at + 1));
    return this.client.writeMany(counters, () => undefined, options);
  }

  sleep(delayMs: number): Promise<void> {
    return sleep(this.clock, delayMs);
  }
}
