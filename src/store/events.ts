import type { RaftEvent } from '../raft/driver/ports.ts';

/** The events of a StoreSvr. The log, the metrics and the checkers all consume them. */
export type StoreEvent =
  | RaftEvent
  | { readonly type: 'started'; readonly nodeUuid: string; readonly lastIndex: number; readonly appliedIndex: number }
  | { readonly type: 'peerUp'; readonly peerId: number; readonly lane: number }
  | { readonly type: 'peerDown'; readonly peerId: number; readonly lane: number; readonly why: string }
  /** The stream to the peer is full. Messages are dropped until the peer reads again. */
  | { readonly type: 'peerSlow'; readonly peerId: number; readonly lane: number }
  // Events with a `count` are emitted at once and then at most once a minute, with the occurrences since the last one.
  | {
      readonly type: 'peerDropped';
      readonly peerId: number;
      readonly lane: number;
      readonly why: DropReason;
      readonly count: number;
    }
  /** `nodeId` is the id that the peer claims, or 0 if it sent none. */
  | {
      readonly type: 'peerRefused';
      readonly nodeId: number;
      readonly reason: RefusalReason;
      readonly why: string;
      readonly count: number;
    }
  | { readonly type: 'badMessage'; readonly peerId: number; readonly why: string; readonly count: number }
  | { readonly type: 'snapshotRefused'; readonly peerId: number; readonly why: string; readonly count: number }
  | { readonly type: 'snapshotSending'; readonly peerId: number; readonly index: number; readonly totalBytes: number }
  | {
      readonly type: 'snapshotSent';
      readonly peerId: number;
      readonly index: number;
      readonly totalBytes: number;
      readonly attemptCount: number;
      readonly tookMs: number;
    }
  | {
      readonly type: 'snapshotFailed';
      readonly peerId: number;
      readonly index: number;
      readonly totalBytes: number;
      readonly attemptCount: number;
      readonly why: string;
    }
  /** A snapshot arrived complete, matched its offer and is passed to Raft. */
  | { readonly type: 'snapshotReceived'; readonly peerId: number; readonly index: number; readonly totalBytes: number }
  /** The state as of `index` was sent to an operator. `takenAtMs` is Unix time. */
  | { readonly type: 'backupSent'; readonly index: number; readonly totalBytes: number; readonly takenAtMs: number }
  /** A member reports that the cluster has removed this node. */
  | { readonly type: 'removedFromCluster'; readonly by: number }
  /** The config file differs from a committed setting. */
  | {
      readonly type: 'settingIgnored';
      readonly setting: string;
      readonly committed: string;
      readonly configured: string;
    }
  | { readonly type: 'initialised'; readonly clusterId: string; readonly sectionCount: number }
  | {
      readonly type: 'allocRegistered';
      readonly allocId: string;
      readonly incarnation: string;
      readonly address: string;
    }
  | { readonly type: 'memberKnown'; readonly nodeId: number; readonly nodeUuid: string; readonly peerAddress: string }
  | { readonly type: 'memberAdded'; readonly nodeId: number; readonly name: string; readonly nodeUuid: string }
  | { readonly type: 'memberPromoted'; readonly nodeId: number }
  /** In one joint change, `nodeId` becomes a voter and `oldId` leaves. */
  | { readonly type: 'memberReplacing'; readonly nodeId: number; readonly oldId: number }
  | { readonly type: 'memberRemoved'; readonly nodeId: number }
  /**
   * Another replica has a different state at the same index, and it is unclear which is wrong. This raises an alarm.
   */
  | { readonly type: 'stateDiffers'; readonly from: number; readonly index: number }
  /** A file of the data directory is gone, so the store's data exists only while it runs. This raises an alarm. */
  | { readonly type: 'dataDeleted'; readonly path: string }
  /** The cluster may now write the formats of this cluster level. Programs that do not support it are rejected. */
  | { readonly type: 'levelRaised'; readonly level: number; readonly reason: string }
  /** This leader has added `bump` to every ceiling, because its data was `age` old. */
  | { readonly type: 'countersJumped'; readonly age: string; readonly jumpRate: number; readonly bump: bigint }
  | { readonly type: 'dataAgeDoubted'; readonly why: string }
  | { readonly type: 'fileNotUpdated'; readonly why: string }
  /** An operator held or released the cluster level. */
  | { readonly type: 'levelHeld' | 'levelReleased'; readonly reason: string }
  | { readonly type: 'allocDraining'; readonly allocId: string; readonly incarnation: string }
  // Only the node that proposed a decision knows its `cause`.
  | {
      readonly type: 'sectionsAssigned';
      readonly sectionCount: number;
      readonly reason: string;
      readonly version: string;
      readonly cause?: string;
    }
  | {
      readonly type: 'movePlanned';
      readonly sectionCount: number;
      readonly reason: string;
      readonly version: string;
      readonly cause?: string;
    }
  | {
      readonly type: 'sectionsReleased';
      readonly allocId: string;
      readonly releasedCount: number;
      readonly refusedCount: number;
    }
  /** A section had too many own ceilings. The lowest were folded into its maxSeq. */
  | {
      readonly type: 'ceilingsFolded';
      readonly section: number;
      readonly ceilingCount: number;
      readonly formerMaxSeq: bigint;
      readonly maxSeq: bigint;
    }
  | { readonly type: 'commandRefused'; readonly command: string; readonly code: string; readonly why: string };

/** Why a peer or one of its streams was rejected. */
export type RefusalReason =
  /** The peer belongs to another cluster. */
  | 'otherCluster'
  /** The peer expects another node, or another data directory of this node. */
  | 'otherNode'
  /** The peer's id is registered with another data directory, so its own was wiped or replaced. */
  | 'wrongUuid'
  /** The peer presented another store's certificate. */
  | 'otherName'
  /** The peer is not a member. */
  | 'unknownMember'
  /** The peer was removed from the cluster and has been notified. */
  | 'removed'
  /** The peer does not support the cluster level. */
  | 'oldProgram'
  /** The two nodes share no version of the peer protocol. */
  | 'wireVersion'
  /** The peer sent a malformed or unexpected frame. */
  | 'badFrame'
  /** The peer sent no hello in time. */
  | 'silent'
  /** The limit on streams or unknown peers is reached. */
  | 'tooMany';

/** Why a message was dropped: no connection, a full queue, too large for a frame, or an unknown recipient. */
export type DropReason = 'down' | 'full' | 'tooLarge' | 'unknownPeer';
