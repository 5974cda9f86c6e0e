import { describeCaller } from '../../base/caller.ts';
import type { Instant } from '../../base/clock.ts';
import { publicNameOf } from '../../model/keys.ts';
import { DELAYS_KEPT_MS } from '../../model/stable.ts';
import { NO_VERSION } from '../../model/version.ts';
import type { ExplainCounterResponse, ExplainedReservation } from '../../rpc/gen/seqsvr/v1/inspect.ts';
import { locateName } from '../../service/codec.ts';
import type { ExplainRequest } from '../../service/inspect.ts';
import { splitClaim } from '../executor.ts';
import type { AllocNode } from '../node.ts';
import type { EndedReservation, KnownReservation } from '../readers/delay-log.ts';

/** Explains a counter with all names. Unless `isPastOnly`, it throws like AllocNode.explain(). */
export function explainCounter(
  node: AllocNode,
  { name, isPastOnly }: ExplainRequest,
  now: Instant,
): ExplainCounterResponse {
  const counter = locateName(name, NO_VERSION, node);
  const { hold = '', reservation, leftMs = 0, openCount = 0 } = isPastOnly ? {} : node.explain(counter, now);
  const { overdue, slow, plain, takeoverAtMs, completeFromMs } = node.stability.pastDelaysOf(counter);
  const agoMsOf = (atMs: number): number => Math.max(0, Math.round(now.monoMs - atMs));
  const toWire = ({ seq, at, id, caller }: KnownReservation): ExplainedReservation => ({
    seq,
    ageMs: agoMsOf(at.monoMs),
    ...splitClaim(id, { hasKey: typeof name === 'string' }),
    caller: caller && describeCaller(caller),
  });
  const endedToWire = (ended: EndedReservation): ExplainedReservation => ({
    ...toWire(ended.reservation),
    settledAfterMs: ended.settledAfterMs,
    isCancelled: ended.isCancelled,
    endedAgoMs: agoMsOf(ended.endedAtMs),
  });
  return {
    owner: node.id,
    keySlot: node.table && publicNameOf(node.table, counter).keySlot,
    hold,
    reservation: reservation && toWire(reservation),
    leftMs,
    openCount,
    overdue: overdue.map(endedToWire),
    slow: slow && endedToWire(slow),
    plainAgoMs: plain && agoMsOf(plain.endedAtMs),
    plainBeganAgoMs: plain && agoMsOf(plain.beganAtMs),
    takeoverAgoMs: takeoverAtMs === undefined ? undefined : agoMsOf(takeoverAtMs),
    knownForMs: Math.min(DELAYS_KEPT_MS, agoMsOf(completeFromMs)),
  };
}
