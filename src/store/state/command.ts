import type { OwnCeiling } from '../../model/ceilings.ts';
import type { Geometry } from '../../model/geometry.ts';
import type { AllocId, Epoch, Incarnation, SectionId, Seq } from '../../model/ids.ts';
import type { KeySlots } from '../../model/keys.ts';
import type { LeaseTerms } from '../../model/lease.ts';
import type { Policy } from '../../model/policy.ts';
import type { SetMap } from '../../model/sets.ts';
import type { Version } from '../../model/version.ts';
import type { AgeOrigin } from './data-age.ts';
import type { ImportedSpan } from './imports.ts';

/** One incarnation of an AllocSvr. */
export interface Caller {
  readonly allocId: AllocId;
  readonly incarnation: Incarnation;
}

export interface AssignedRange extends Caller {
  readonly firstSection: SectionId;
  readonly sectionCount: number;
}

/** One section's raise. */
export interface RaiseItem {
  readonly section: SectionId;
  readonly epoch: Epoch;
  /** The requested maxSeq. A higher maxSeq is left unchanged. */
  readonly to: Seq;
  /** Own ceilings to create or raise, in a key section. Never empty. Requires cluster level 3. */
  readonly ceilings?: readonly OwnCeiling[];
}

/** Neighbouring sections of one epoch with one true maximum. */
export interface ReleasedRange {
  readonly firstSection: SectionId;
  readonly sectionCount: number;
  readonly epoch: Epoch;
  /** The highest number that no own ceiling covers: base <= trueMax <= maxSeq. */
  readonly trueMax: Seq;
  /** The SHA-256 of the counters as 64 hex digits, valid only for a single section. Absent without a handoff. */
  readonly digest?: string;
  /** The epoch had no counters, and every number of earlier epochs is stable. */
  readonly isQuiet?: boolean;
}

export interface Member {
  readonly id: number;
  readonly name: string;
  readonly nodeUuid: string;
  readonly peerAddress: string;
  readonly address: string;
}

/** The fields of a command that go into the audit trail. */
export interface AuditInfo {
  /** A human-readable explanation of who requested the command and why. */
  readonly reason: string;
  /** Unix time on the proposer's wall clock. It affects only the audit trail, except in a jump. */
  readonly atMs: number;
}

/** An arbiter's decision. It is refused unless its term and version are still current when it is applied. */
interface DecisionFields extends AuditInfo {
  /** The term of the leader that decided; it must be the term of the entry. */
  readonly arbiterTerm: number;
  readonly basedOn: Version;
  readonly runs: readonly AssignedRange[];
}

/** The payload of a normal Raft log entry. */
export type Command =
  | {
      readonly type: 'init';
      readonly clusterId: string;
      readonly generation: number;
      readonly geometry: Geometry;
      readonly lease: LeaseTerms;
      readonly raiseBy: bigint;
      /** The initial members, each bound to its data directory from now on. */
      readonly members: readonly Member[];
      /** The initial cluster level, which all initial members support. */
      readonly level: number;
      /** Requires cluster level 2. */
      readonly keySlots?: KeySlots;
      /** Requires cluster level 2. */
      readonly writeTimeoutMs?: number;
    }
  | ({ readonly type: 'member' } & Member)
  | ({ readonly type: 'register'; readonly address: string; readonly zone: string } & Caller)
  | ({ readonly type: 'assign' } & DecisionFields)
  | ({ readonly type: 'raise'; readonly raises: readonly RaiseItem[] } & Caller)
  | ({ readonly type: 'planMove' } & DecisionFields)
  | ({ readonly type: 'release'; readonly generation: number; readonly releases: readonly ReleasedRange[] } & Caller)
  | ({ readonly type: 'drain' } & Caller & AuditInfo)
  /** Lets the current incarnation of a draining AllocSvr receive sections again. */
  | ({ readonly type: 'resume'; readonly allocId: AllocId } & AuditInfo)
  /** The parent process saw this incarnation exit, so the arbiter need not wait for its lease. */
  | ({ readonly type: 'reportDeath' } & Caller & AuditInfo)
  /** Removes an AllocSvr until it registers again. The arbiter still waits for its lease to expire. */
  | ({ readonly type: 'removeAlloc'; readonly allocId: AllocId } & AuditInfo)
  /** Excludes sections from rebalancing, or includes them again. */
  | ({
      readonly type: 'pin';
      readonly firstSection: SectionId;
      readonly sectionCount: number;
      readonly isPinned: boolean;
    } & AuditInfo)
  | ({ readonly type: 'setPolicy'; readonly policy: Policy } & AuditInfo)
  | ({ readonly type: 'setLease'; readonly lease: LeaseTerms } & AuditInfo)
  /** Shortens the wait to fit lease `leaseNumber`, after the leader of `arbiterTerm` has waited out the old wait. */
  | { readonly type: 'settleWait'; readonly arbiterTerm: number; readonly leaseNumber: number }
  /** Enables the formats of a cluster level from this entry on (model/cluster-level.ts). */
  | ({ readonly type: 'raiseLevel'; readonly level: number; readonly age?: AgeOrigin } & AuditInfo)
  /** Records that the leader serves at `atMs`, on its wall clock. */
  | { readonly type: 'recordTime'; readonly atMs: number; readonly jumpRate: number }
  /** Records the time, and adds `bump` to every ceiling. Unless that is 0, it retires all owners. */
  | ({ readonly type: 'jump'; readonly bump: bigint; readonly mayPassInt32: boolean } & AuditInfo)
  /** Appends the key sections, once. Every key starts above `bump`. */
  | ({ readonly type: 'enableKeys'; readonly keySlots: KeySlots; readonly bump: bigint } & AuditInfo)
  /** Stops this set from serving keys, permanently. */
  | ({ readonly type: 'retireKeys' } & AuditInfo)
  | ({ readonly type: 'raiseWriteTimeout' | 'lowerWriteTimeout'; readonly writeTimeoutMs: number } & AuditInfo)
  /**
   * Ends the lowering `leaseNumber`, after the leader of `arbiterTerm` has waited out all writers with the old timeout.
   */
  | { readonly type: 'settleWriteTimeout'; readonly arbiterTerm: number; readonly leaseNumber: number }
  /** Tells growth by an import from traffic, for the bump of a restore. It changes no section. */
  | { readonly type: 'recordImport'; readonly spans: readonly ImportedSpan[] }
  /** Changes the set map by compare-and-set in the home set. With `isCopy`, another set accepts any newer version. */
  | ({
      readonly type: 'setSets';
      readonly basedOn: number;
      readonly sets: SetMap;
      readonly isCopy: boolean;
    } & AuditInfo);
