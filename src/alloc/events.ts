import type { SeqError } from '../base/errors.ts';
import type { ClockJumpKind } from '../model/clock-jump.ts';
import type { AllocId, Epoch, Incarnation, SectionId, Seq } from '../model/ids.ts';
import type { Version } from '../model/version.ts';
import type { AdvanceOrigin } from './types.ts';

/**
 * A frequent event that is emitted through an EventThrottle. `leftOutCount` is the number of similar events that were
 * suppressed since the previous one.
 */
interface Throttled {
  readonly leftOutCount: number;
}

/** An event of one counter. A key may be personal data, so only its slot is named. */
interface OfCounter extends Throttled {
  readonly uid?: bigint;
  readonly keySlot?: number;
}

/** A reservation that held readers back. Its id may be personal data, so it is left out. */
interface OverdueReservation extends OfCounter {
  readonly seq: bigint;
  readonly caller: string | undefined;
}

/** The events of an AllocSvr. The log, the metrics and the simulator's checkers all consume them. */
export type AllocEvent =
  | { readonly type: 'registered'; readonly clusterId: string; readonly incarnation: Incarnation }
  | { readonly type: 'registerFailed'; readonly error: SeqError }
  /** `leftMs` is the remaining lease, with the round trip already subtracted. */
  | { readonly type: 'leaseRenewed'; readonly leftMs: number; readonly tookMs: number }
  | (Throttled & { readonly type: 'renewalFailed'; readonly error: SeqError; readonly leftMs: number })
  /** Nothing is served until a renewal succeeds. Calls may already have been rejected before this event. */
  | { readonly type: 'leaseLost' }
  | { readonly type: 'leaseRegained'; readonly afterMs: number }
  /** The committed lease is too short for the configured renewal interval, so `everyMs` is used instead. */
  | { readonly type: 'renewalsSpedUp'; readonly leaseMs: number; readonly everyMs: number }
  /** One of the machine's clocks jumped. Serving resumes when a renewal sent after the jump succeeds. */
  | { readonly type: 'clockJumped'; readonly kind: ClockJumpKind; readonly ms: number }
  /** The process was blocked or paused for longer than the lease margin. It serves on while its lease lasts. */
  | (Throttled & { readonly type: 'eventLoopLagged'; readonly ms: number })
  | (Throttled & { readonly type: 'watchEnded'; readonly error: SeqError })
  | {
      readonly type: 'tableAdopted';
      readonly version: Version;
      /** Number of opened sections whose epoch has ended. */
      readonly lostCount: number;
      /** Number of sections that this node now owns. */
      readonly ownedCount: number;
    }
  | {
      readonly type: 'maxSeqRaised';
      readonly section: SectionId;
      readonly epoch: Epoch;
      readonly maxSeq: Seq;
      readonly tookMs: number;
    }
  | (Throttled & { readonly type: 'raiseFailed'; readonly sectionCount: number; readonly error: SeqError })
  | { readonly type: 'raiseRefused'; readonly section: SectionId; readonly epoch: Epoch; readonly error: SeqError }
  /** A call found the window empty and waits for a raise. This does not happen in steady state. */
  | (Throttled & { readonly type: 'windowEmpty'; readonly section: SectionId; readonly epoch: Epoch })
  /** A caller reports a higher number than this owner handed out. The caller is wrong, or a second owner exists. */
  | (Throttled & {
      readonly type: 'floorAboveCurrent';
      readonly section: SectionId;
      readonly epoch: Epoch;
      readonly floor: bigint;
      readonly current: Seq;
    })
  | (OverdueReservation & { readonly type: 'reservationExpired' })
  | (OverdueReservation & { readonly type: 'reservationLate'; readonly tookMs: number })
  /** An advance skipped many numbers. */
  | (OfCounter & AdvanceOrigin & { readonly type: 'largeAdvance'; readonly before: Seq; readonly after: Seq })
  /** The exact counters of a section arrived from its previous owner, so no uid skips numbers. */
  | {
      readonly type: 'handoffInstalled';
      readonly section: SectionId;
      readonly epoch: Epoch;
      readonly from: AllocId;
      readonly pageCount: number;
      readonly tookMs: number;
    }
  /** The counters were unavailable, so each uid of the section continues above the section's highest number. */
  | {
      readonly type: 'handoffFellBack';
      readonly section: SectionId;
      readonly epoch: Epoch;
      readonly from: AllocId;
      readonly tookMs: number;
    }
  /**
   * Sections in use did not complete their handoff. At the stage `move`, a clean stop ran out of time to move them one
   * batch after another. At `release`, it ended before the stores had taken them back. At `fetch`, their next owner did
   * not fetch the counters.
   */
  | { readonly type: 'handoffUnfinished'; readonly stage: 'move' | 'release' | 'fetch'; readonly sectionCount: number }
  /** A stream of counters from another AllocSvr failed and will be retried. */
  | (Throttled & { readonly type: 'handoffBroken'; readonly address: string; readonly error: SeqError })
  /** A clean stop without a successor saved the counters to a file for the owner of the next epoch. */
  | { readonly type: 'countersSaved'; readonly sectionCount: number; readonly bytes: number }
  /** A previous incarnation of this AllocSvr left a counters file. */
  | { readonly type: 'countersFound'; readonly sectionCount: number }
  /** The counters could not be saved, so each uid of these sections continues above its section's highest number. */
  | { readonly type: 'countersNotSaved'; readonly sectionCount: number; readonly why: string }
  /** The current store addresses could not be saved. The next start may have only the configured ones. */
  | { readonly type: 'storesNotSaved'; readonly why: string }
  /** The counters file is invalid (uids will skip numbers), or it could not be removed (harmless). */
  | { readonly type: 'countersRefused'; readonly why: string; readonly isHarmless?: boolean | undefined }
  /** A confirmation round for waiting STRICT calls succeeded. */
  | {
      readonly type: 'ownershipConfirmed';
      readonly callCount: number;
      readonly sectionCount: number;
      readonly tookMs: number;
    }
  /** A confirmation round failed, and so did its calls. `callCount` includes the calls of suppressed events. */
  | (Throttled & { readonly type: 'confirmationFailed'; readonly callCount: number; readonly error: SeqError })
  | { readonly type: 'sectionsSealed'; readonly sectionCount: number }
  | { readonly type: 'sectionsReleased'; readonly releasedCount: number; readonly refusedCount: number }
  /** The drain request to the store failed. */
  | { readonly type: 'drainFailed'; readonly error: SeqError }
  | (Throttled & { readonly type: 'releaseFailed'; readonly error: SeqError })
  /** This incarnation must not continue, and the process exits. */
  | { readonly type: 'fatal'; readonly error: SeqError };
