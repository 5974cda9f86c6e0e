import type { Clock } from '../base/clock.ts';
import { SeqError } from '../base/errors.ts';
import { memberNamed, requirePromotable, requireRemovable } from '../model/member-checks.ts';
import { REPLICATION_WAIT_MAX_MS, type StoreFault, storeFaultOf } from '../model/store-health.ts';
import type { ConfChange } from '../raft/conf-change.ts';
import type { RaftCore } from '../raft/core.ts';
import type { NodeId } from '../raft/types.ts';
import type { Command } from './state/command.ts';
import { confChangeOf, type MembershipChange, refuseMembershipChange } from './state/membership-change.ts';
import type { Refusal, ApplyResult } from './state/state-machine.ts';
import type { MemberEntry, StoreState } from './state/state.ts';
import { refusalError } from './state/result.ts';

/** The retry hint for a change in progress. */
const CHANGE_RETRY_AFTER_MS = 200;

/** Operator access to the membership. Every method but `list` may reject with a SeqError. */
export interface MembershipAdmin {
  /** The members as applied here, in id order. The leader includes their replication progress. */
  list(): readonly MemberView[];
  add(member: NewMember): Promise<void>;
  promote(name: string): Promise<void>;
  remove(name: string): Promise<void>;
  update(name: string, to: { readonly peerAddress?: string; readonly address?: string }): Promise<void>;
}

/** A `learner` receives the log but has no vote. A `leaving` member is an outgoing voter of a joint configuration. */
export type MemberRole = 'voter' | 'learner' | 'leaving';

export interface MemberView {
  readonly id: number;
  readonly name: string;
  /** '' while the member's data directory is unknown. */
  readonly nodeUuid: string;
  /** `host:port` that other StoreSvrs dial. */
  readonly peerAddress: string;
  /** `host:port` of its store API. */
  readonly address: string;
  readonly role: MemberRole;
  readonly isLeader: boolean;
  /** Whether the member replied within the last election timeout. Only the leader knows this. */
  readonly isActive: boolean;
  /** The last index that the leader knows the member to have, or 0 if unknown. */
  readonly matchIndex: number;
  /** How many entries the member is behind the leader. `undefined` on other nodes or if unknown. */
  readonly lag: number | undefined;
  /** The member has not stored an entry within REPLICATION_WAIT_MAX_MS. `undefined` on other nodes than the leader. */
  readonly isBehind: boolean | undefined;
  /** Why the leader considers the member unhealthy. `undefined` if it is healthy, and on other nodes. */
  readonly fault: StoreFault | undefined;
  /** The learner is promoted automatically once it has caught up. */
  readonly wantsVote: boolean;
  /** The member that leaves when this one becomes a voter. */
  readonly replacesId: number | undefined;
}

export interface NewMember {
  readonly id: number;
  readonly name: string;
  readonly nodeUuid: string;
  readonly peerAddress: string;
  readonly address: string;
  /** The member stays a learner until an operator promotes it. */
  readonly isLearner: boolean;
  readonly replacesId: number | undefined;
}

/** What GroupAdmin needs from its node. */
export interface GroupPort {
  readonly state: StoreState;
  readonly raft: RaftCore;
  readonly clock: Clock;
  /** Throws NOT_LEADER with a redirect unless this node is the leader. */
  requireLeading(): void;
  readonly isLeading: boolean;
  changeMembers(change: ConfChange): Promise<{ readonly result: ApplyResult }>;
  propose(command: Command): Promise<{ readonly result: ApplyResult }>;
}

interface LogSample {
  readonly atMs: number;
  readonly term: number;
  readonly lastIndex: number;
}

/**
 * Changes the membership, one change at a time, on an operator's request or when a learner catches up. New members
 * start as learners, so a quorum never depends on an empty node (Raft hazard 28).
 */
export class GroupAdmin implements MembershipAdmin {
  readonly #port: GroupPort;
  readonly #onFatal: (error: unknown) => void;
  /** The index that each learner must reach to be promoted: the commit index when it was first checked. */
  readonly #goals = new Map<NodeId, number>();
  /** The leader's last index at each check within REPLICATION_WAIT_MAX_MS, oldest first. */
  #logSamples: LogSample[] = [];
  /** The newest sample before those. Every member should have stored its index by now. */
  #due: LogSample | undefined;
  #isPromoting = false;

  constructor(port: GroupPort, onFatal: (error: unknown) => void) {
    this.#port = port;
    this.#onFatal = onFatal;
  }

  list(): readonly MemberView[] {
    return this.#port.state.members.map((member) => this.#viewOf(member));
  }

  async add({ isLearner, replacesId, ...member }: NewMember): Promise<void> {
    await this.#change({ type: 'add', member, wantsVote: !isLearner, replacesId });
  }

  async promote(name: string): Promise<void> {
    const member = this.#memberNamed(name);
    requirePromotable(member);
    await this.#promote(member);
  }

  async remove(name: string): Promise<void> {
    const member = this.#memberNamed(name);
    this.#requireNoJoint();
    requireRemovable(member, this.list());
    await this.#change({ type: 'remove', id: member.id });
  }

  async update(name: string, to: { readonly peerAddress?: string; readonly address?: string }): Promise<void> {
    const { id, nodeUuid, peerAddress, address } = this.#memberNamed(name);
    const { result } = await this.#port.propose({ type: 'member', id, name, nodeUuid, peerAddress, address, ...to });
    throwRefusal(result);
  }

  /**
   * Promotes one learner that wants a vote and has caught up. The leader calls this periodically, which also retries
   * failures and finds the members that are behind.
   */
  reconcile(): void {
    const { raft, state, isLeading } = this.#port;
    this.#sampleLog();
    if (!isLeading || this.#isPromoting || raft.confState.votersOutgoing.length > 0) return;
    const ready = state.members.find((member) => this.#hasCaughtUp(member));
    if (ready === undefined) return;
    this.#isPromoting = true;
    this.#promote(ready).then(
      () => (this.#isPromoting = false),
      (error: unknown) => {
        this.#isPromoting = false;
        if (!(error instanceof SeqError)) this.#onFatal(error);
      },
    );
  }

  #sampleLog(): void {
    const { raft, clock } = this.#port;
    const nowMs = clock.nowMs();
    const isDue = ({ atMs }: LogSample): boolean => nowMs - atMs >= REPLICATION_WAIT_MAX_MS;
    this.#due = this.#logSamples.findLast(isDue) ?? this.#due;
    this.#logSamples = this.#logSamples.filter((sample) => !isDue(sample));
    this.#logSamples.push({ atMs: nowMs, term: raft.term, lastIndex: raft.log.lastIndex });
  }

  /** Whether the learner has reached its goal index and is healthy now. */
  #hasCaughtUp(member: MemberEntry): boolean {
    const { id, wantsVote } = member;
    const { raft } = this.#port;
    if (!wantsVote || !raft.confState.learners.includes(id)) {
      this.#goals.delete(id);
      return false;
    }
    const goal = this.#goals.getOrInsert(id, raft.log.commitIndex);
    const { matchIndex, fault } = this.#viewOf(member);
    return matchIndex >= goal && fault === undefined;
  }

  async #promote({ id, replacesId }: Pick<MemberEntry, 'id' | 'replacesId'>): Promise<void> {
    const replaced = replacesId === undefined ? undefined : this.#port.state.member(replacesId);
    // The member to replace may have been removed in the meantime.
    await this.#change(replaced === undefined ? { type: 'promote', id } : { type: 'replace', id, oldId: replaced.id });
  }

  async #change(change: Exclude<MembershipChange, { type: 'leave' }>): Promise<void> {
    const { state } = this.#port;
    this.#port.requireLeading();
    this.#requireNoJoint();
    // This check gives an early, clear error. The binding one happens when the entry is applied.
    throwRefusal(refuseMembershipChange(state, change) ?? { type: 'done' });
    const { result } = await this.#port.changeMembers(confChangeOf(change));
    throwRefusal(result);
  }

  #requireNoJoint(): void {
    const { votersOutgoing } = this.#port.raft.confState;
    if (votersOutgoing.length === 0) return;
    const why = `a replacement is under way and needs a majority of nodes ${votersOutgoing.join(', ')} too`;
    throw new SeqError('UNAVAILABLE', why, { definite: true, retryAfterMs: CHANGE_RETRY_AFTER_MS });
  }

  /** Throws NOT_LEADER or INVALID_ARGUMENT. */
  #memberNamed(name: string): MemberView {
    this.#port.requireLeading();
    return memberNamed(this.list(), name);
  }

  #viewOf(member: MemberEntry): MemberView {
    const { raft } = this.#port;
    const { id, name, nodeUuid, peerAddress, address, wantsVote, replacesId } = member;
    const isLeader = raft.leaderId === id;
    const progress = raft.role === 'leader' ? raft.progress.get(id) : undefined;
    const dueIndex = this.#due?.term === raft.term ? this.#due.lastIndex : 0;
    const view = {
      id,
      name,
      nodeUuid,
      peerAddress,
      address,
      wantsVote,
      replacesId,
      role: roleOf(raft, id),
      isLeader,
      isActive: id === raft.id || progress?.wasActiveLately === true,
      matchIndex: progress?.match ?? 0,
      lag: progress && raft.log.lastIndex - progress.match,
      isBehind: progress && progress.match < dueIndex,
    };
    return { ...view, fault: progress && storeFaultOf({ progress: view }) };
  }
}

function roleOf({ confState }: RaftCore, id: NodeId): MemberRole {
  if (confState.voters.includes(id)) return 'voter';
  return confState.votersOutgoing.includes(id) ? 'leaving' : 'learner';
}

function throwRefusal(result: ApplyResult | Refusal): void {
  if (result.type === 'refused') throw refusalError(result);
}
