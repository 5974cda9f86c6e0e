import type { Instant } from '../../base/clock.js';
import type { Uid } from '../../model/ids.js';
import { publicNameOf } from '../../model/keys.js';
import { NO_VERSION } from '../../model/version.js';
import type { ExplainCounterResponse, ExplainedReservation } from '../../rpc/gen/seqsvr/v1/inspect.js';
import { locateName } from '../../service/codec.js';
import { splitClaim } from '../executor.js';
import type { AllocNode } from '../node.js';
import type { Overdue } from '../readers/overdue-log.js';
import { describeCaller } from '../../base/caller.js';

/** Explains a counter with all names. Throws like AllocNode.tryServe() unless the node serves it. */
export function explainCounter(node: AllocNode, name: Uid | string, now: Instant): ExplainCounterResponse {
  const counter = locateName(name, NO_VERSION, node);
  const { hold = '', reservation, leftMs, openCount, overdue } = node.explain(counter, now);
  const toWire = ({ reservation: { seq, at, id, caller }, settledAfterMs }: Overdue): ExplainedReservation => ({
    seq,
    ageMs: Math.round(now.monoMs - at.monoMs),
    settledAfterMs,
    ...splitClaim(id, { hasKey: typeof name === 'string' }),
    caller: caller && describeCaller(caller),
  });
  return {
    owner: node.id,
    keySlot: node.table && publicNameOf(node.table, counter).keySlot,
    hold,
    reservation: reservation && toWire({ reservation, settledAfterMs: undefined }),
    leftMs,
    openCount,
    overdue: overdue.map(toWire),
  };
}
