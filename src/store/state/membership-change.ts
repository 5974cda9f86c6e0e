import { assert, unreachable } from '../../base/assert.ts';
import { SeqError } from '../../base/errors.ts';
import type { ConfChange, ConfChangeStep } from '../../raft/conf-change.ts';
import { MembershipChange as ChangeMessage } from '../../rpc/gen/seqsvr/v1/log.ts';
import { decodedFromLog, memberFromWire } from './command-codec.ts';
import type { Member } from './command.ts';
import { bumpVersion, type Refusal, refuse, type ApplyResult } from './result.ts';
import type { MemberEntry, StoreState } from './state.ts';

/** The effect of a Raft membership change on the member table. */
export type MembershipChange =
  /** Adds a learner. With `replacesId`, it replaces that member once it has caught up. */
  | {
      readonly type: 'add';
      readonly member: Member;
      readonly wantsVote: boolean;
      readonly replacesId: number | undefined;
    }
  | { readonly type: 'promote'; readonly id: number }
  | { readonly type: 'remove'; readonly id: number }
  /** Promotes `id` and removes `oldId` through a joint configuration. */
  | { readonly type: 'replace'; readonly id: number; readonly oldId: number }
  /** Leaves the joint configuration. */
  | { readonly type: 'leave' };

type ChangeOf<Type extends MembershipChange['type']> = Extract<MembershipChange, { type: Type }>;

/** Builds one Raft change that updates both the configuration and, through its context, the member table. */
export function confChangeOf(change: Exclude<MembershipChange, { type: 'leave' }>): ConfChange {
  return {
    transition: 'auto',
    steps: stepsOf(change),
    context: ChangeMessage.encode({ change: toWire(change) }).finish(),
  };
}

/** Throws PROTOCOL for a malformed or unknown change. The node must then halt (allocation rule 28). */
export function membershipChangeFrom({ context, steps }: ConfChange): MembershipChange {
  if (context.length === 0 && steps.length === 0) return { type: 'leave' };
  const { change } = decodedFromLog(ChangeMessage, context);
  if (change === undefined)
    throw new SeqError(
      'PROTOCOL',
      'the log has a membership change that this version does not know; upgrade this node',
    );
  return fromWire(change);
}

/** Applies a committed change deterministically. A refusal leaves the member table and Raft's members unchanged. */
export function applyMembershipChange(state: StoreState, change: MembershipChange): ApplyResult {
  const refusal = refuseMembershipChange(state, change);
  if (refusal !== undefined) return refusal;
  switch (change.type) {
    case 'add': {
      const { member, wantsVote, replacesId } = change;
      state.setMember({ ...member, wantsVote, replacesId, isLeaving: false });
      break;
    }
    case 'promote':
      state.setMember({ ...memberOf(state, change.id), wantsVote: false, replacesId: undefined });
      break;
    case 'remove':
      state.removeMember(change.id);
      break;
    case 'replace':
      state.setMember({ ...memberOf(state, change.id), wantsVote: false, replacesId: undefined });
      state.setMember({ ...memberOf(state, change.oldId), isLeaving: true });
      break;
    case 'leave':
      for (const { id, isLeaving } of state.members) if (isLeaving) state.removeMember(id);
      break;
    default:
      return unreachable(change);
  }
  // The routing table lists the stores.
  bumpVersion(state);
  return { type: 'done' };
}

/** Returns the refusal for an invalid change, or `undefined`. The leader also calls this before proposing. */
export function refuseMembershipChange(state: StoreState, change: MembershipChange): Refusal | undefined {
  if (state.cluster === undefined) return refuse('UNAVAILABLE', 'the cluster is not initialised');
  if (change.type === 'leave') return undefined;
  if (change.type === 'add') return refuseAdd(state, change);
  const ids = change.type === 'replace' ? [change.id, change.oldId] : [change.id];
  for (const id of ids)
    if (state.member(id) === undefined) return refuse('INVALID_ARGUMENT', `there is no member ${id}`);
  return undefined;
}

/** Returns the refusal for a member that cannot be added, or `undefined`. seqctl also calls this, for a dry run. */
export function refuseAdd(
  state: Pick<StoreState, 'wasMember'> & { readonly members: readonly (Member & Pick<MemberEntry, 'replacesId'>)[] },
  { member, replacesId }: Pick<ChangeOf<'add'>, 'member' | 'replacesId'>,
): Refusal | undefined {
  const { id, name, nodeUuid, peerAddress, address } = member;
  if (state.wasMember({ id, nodeUuid }))
    return refuse(
      'INVALID_ARGUMENT',
      `node ${id} (${nodeUuid}) was removed and cannot rejoin: it needs a new data directory`,
    );
  const replaced = state.members.find((other) => other.id === replacesId);
  if (replacesId !== undefined && replaced === undefined)
    return refuse('INVALID_ARGUMENT', `there is no member ${replacesId} to replace`);
  for (const other of state.members) {
    if (other.id === id) return refuse('INVALID_ARGUMENT', `node id ${id} belongs to member ${other.name}`);
    if (other.nodeUuid === nodeUuid)
      return refuse('INVALID_ARGUMENT', `data directory ${nodeUuid} belongs to member ${other.name}`);
    if (replacesId !== undefined && other.replacesId === replacesId)
      return refuse(
        'INVALID_ARGUMENT',
        `${other.name} (node ${other.id}) is replacing node ${replacesId} already; remove it first`,
      );
    // A replacement may reuse the name and addresses, as when a machine gets a new data directory.
    if (other === replaced) continue;
    if (other.name === name) return refuse('INVALID_ARGUMENT', `a member named ${name} already exists`);
    if (other.peerAddress === peerAddress || other.address === address)
      return refuse(
        'INVALID_ARGUMENT',
        `member ${other.name} is reached at ${other.peerAddress} and ${other.address} already`,
      );
  }
  return undefined;
}

function memberOf(state: StoreState, id: number) {
  const member = state.member(id);
  assert(member !== undefined, 'a change of an unknown member was refused earlier');
  return member;
}

function stepsOf(change: Exclude<MembershipChange, { type: 'leave' }>): readonly ConfChangeStep[] {
  switch (change.type) {
    case 'add':
      return [{ type: 'addLearner', nodeId: change.member.id }];
    case 'promote':
      return [{ type: 'addVoter', nodeId: change.id }];
    case 'remove':
      return [{ type: 'remove', nodeId: change.id }];
    case 'replace':
      return [
        { type: 'addVoter', nodeId: change.id },
        { type: 'remove', nodeId: change.oldId },
      ];
    default:
      return unreachable(change);
  }
}

type WireChange = NonNullable<ChangeMessage['change']>;

function toWire(change: Exclude<MembershipChange, { type: 'leave' }>): WireChange {
  switch (change.type) {
    case 'add': {
      const { member, wantsVote, replacesId } = change;
      return { $case: 'add', value: { member: { ...member }, wantsVote, replacesId: replacesId ?? 0 } };
    }
    case 'promote':
      return { $case: 'promote', value: { id: change.id } };
    case 'remove':
      return { $case: 'remove', value: { id: change.id } };
    case 'replace':
      return { $case: 'replace', value: { id: change.id, oldId: change.oldId } };
    default:
      return unreachable(change);
  }
}

function fromWire(wire: WireChange): MembershipChange {
  switch (wire.$case) {
    case 'add': {
      const { member, wantsVote, replacesId } = wire.value;
      if (member === undefined) throw new SeqError('PROTOCOL', 'the log adds a member and does not say which');
      return {
        type: 'add',
        member: memberFromWire(member),
        wantsVote,
        replacesId: replacesId === 0 ? undefined : replacesId,
      };
    }
    case 'promote':
      return { type: 'promote', id: wire.value.id };
    case 'remove':
      return { type: 'remove', id: wire.value.id };
    case 'replace':
      return { type: 'replace', id: wire.value.id, oldId: wire.value.oldId };
    default:
      return unreachable(wire);
  }
}
