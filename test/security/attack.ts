import type { Target } from '../harness/network/raw-http2.ts';
import { pause } from '../harness/until.ts';

/**
 * How long an abuser rests before it comes again after it was cut, in ms: what costs a server is what it is sent, and
 * not who is quick to dial.
 */
const AGAIN_AFTER_MS = 5;

/** What a hostile client does. It goes on until its process is ended. */
export interface Attack {
  readonly name: string;
  readonly what: string;
  readonly run: (target: Target) => Promise<void>;
  /** Whether the node must keep as many requests in memory as it allows one caller. */
  readonly fillsRequestBudget?: boolean;
  /** The attack fails the run if it notes this. Unlike a latency, such a count is the same on any processor. */
  readonly forbidden?: string;
  /** The same with less load, if the whole attack delays an AllocSvr's callers on two shared cores. */
  readonly light?: Pick<Attack, 'what' | 'run'>;
}

export interface Pace {
  readonly connectionCount: number;
  /** On each connection. */
  readonly streamCount: number;
  /** The pause after each write. */
  readonly restMs: number;
}

/** So many at once, each begun anew after it ended. */
export async function keep(count: number, body: () => Promise<void>): Promise<void> {
  const one = async (): Promise<never> => {
    for (;;) {
      await body();
      await pause(AGAIN_AFTER_MS);
    }
  };
  await Promise.all(Array.from({ length: count }, one));
}
