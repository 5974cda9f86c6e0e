import type { Incarnation } from '../model/ids.ts';
import { eligibleTargets, type PlannerInput } from './planner-input.ts';

/** Fewer grants can go unconfirmed because the AllocSvr was paused. */
const UNCONFIRMED_GRANTS_MIN = 4;
/** If its sections have not moved after this many lease waits, an owner gets a new chance. */
const REFUSED_WAITS_MAX = 2;

/** The grants since an AllocSvr last confirmed a reply. */
interface Unconfirmed {
  readonly replyCount: bigint;
  readonly firstAtMs: number;
  lastAtMs: number;
  grantCount: number;
}

/**
 * Finds AllocSvrs whose renewals arrive, but which get no replies, as behind a link that drops large packets. They hold
 * no lease, while each grant restarts their wait. The class reads no clock; the caller passes the time.
 */
export class ReplyTracker {
  readonly #unconfirmed = new Map<Incarnation, Unconfirmed>();
  #refused: ReadonlySet<Incarnation> = new Set();

  /** Records a grant. */
  record(incarnation: Incarnation, replyCount: bigint, nowMs: number): void {
    const known = this.#unconfirmed.get(incarnation);
    if (known?.replyCount === replyCount) Object.assign(known, { lastAtMs: nowMs, grantCount: known.grantCount + 1 });
    else this.#unconfirmed.set(incarnation, { replyCount, firstAtMs: nowMs, lastAtMs: nowMs, grantCount: 1 });
  }

  /** Whether the owner gets no more grants, so that its wait can end. Refusing a renewal is always safe. */
  isRefused(incarnation: Incarnation): boolean {
    return this.#refused.has(incarnation);
  }

  /** Chooses the owners to refuse, and returns the input in which no AllocSvr without replies is live. */
  apply(input: PlannerInput, nowMs: number): PlannerInput {
    const { view } = input;
    const cutOff = new Set<Incarnation>();
    for (const [incarnation, { firstAtMs, lastAtMs, grantCount }] of this.#unconfirmed) {
      if (nowMs - lastAtMs >= REFUSED_WAITS_MAX * view.waitMs) this.#unconfirmed.delete(incarnation);
      else if (grantCount >= UNCONFIRMED_GRANTS_MIN && lastAtMs - firstAtMs >= view.lease.leaseMs)
        cutOff.add(incarnation);
    }
    this.#refused = new Set();
    if (cutOff.size === 0) return input;
    const adjusted = { ...input, live: new Set([...input.live].filter((incarnation) => !cutOff.has(incarnation))) };
    // If no other AllocSvr gets replies either, the fault is on this side, and a refusal would only delay the recovery.
    if (view.policy.isPaused || eligibleTargets(adjusted).length === 0) return input;
    const owners = view.ownedRanges.flatMap(({ ownerIncarnation }) => ownerIncarnation ?? []);
    this.#refused = new Set(owners.filter((owner) => cutOff.has(owner)));
    return adjusted;
  }
}
