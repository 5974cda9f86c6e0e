import { SeqError } from '../../base/errors.ts';
import { type CheckedMember, memberNamed } from '../../model/member-checks.ts';
import { storeFaultOf } from '../../model/store-health.ts';
import type { StoreMember } from '../../rpc/gen/seqsvr/v1/admin.ts';
import { refuseAdd } from '../../store/state/membership-change.ts';
import { refusalError } from '../../store/state/result.ts';
import type { ClusterSession } from '../connect/session.ts';
import { leaderOf, type SeenStore } from '../../admin/store-finder.ts';
import type { JoiningMember } from './target.ts';

/** The longest wait for the leader to notice that a store has stopped. */
const STOP_NOTICED_MS = 3_000;
/** A call that the command's timeout cuts short can end this much before it, because timers round. */
const DEADLINE_SLACK_MS = 20;

/** The leader's member list, with the health of each member. */
export interface CheckedGroup {
  readonly leaderId: number;
  readonly members: readonly (StoreMember & CheckedMember & { readonly answers: boolean })[];
}

/** Runs the check that precedes a membership change, with or without --dry-run, once earlier changes are complete. */
export async function checkChange<Result>(
  session: ClusterSession,
  check: (group: CheckedGroup & { readonly removedIds: readonly number[] }) => Result,
): Promise<Result> {
  const { removedIds } = await session.list();
  return checkGroup(session, (group) => {
    const leaving = group.members.find(({ role }) => role === 'leaving');
    if (leaving === undefined) return check({ ...group, removedIds });
    throw new SeqError('UNAVAILABLE', `the replacement of ${leaving.name} is under way`, { definite: true });
  });
}

/**
 * Retries `check` until the timeout while it throws retryable errors, like a call that the leader refuses. The leader's
 * view decides about a member that this program cannot reach. It requests only statuses, which a store's certificate
 * allows, because the stop hook has no other.
 */
export function checkGroup<Result>(
  { finder }: ClusterSession,
  check: (group: CheckedGroup) => Result,
): Promise<Result> {
  const inspect = async (addresses: readonly string[]): Promise<SeenStore[]> => {
    const stores = await finder.inspect(addresses);
    // A store that had no time to answer would pass as unreachable, and the fault that it has reported would vanish.
    if (stores.length < addresses.length && finder.leftMs < DEADLINE_SLACK_MS)
      throw new SeqError('TIMEOUT', 'the time ran out before every store had answered', { definite: true });
    return stores;
  };
  return finder.callLeader(async ({ address }) => {
    const leader = leaderOf(await inspect([address]))?.store;
    if (leader === undefined) throw new SeqError('UNAVAILABLE', `${address} no longer leads`, { definite: true });
    const followers = leader.members.filter(({ id, isActive }) => isActive && id !== leader.nodeId);
    const stores = await inspect(followers.map((member) => member.address));
    const members = leader.members.map((member) => {
      const own = member.id === leader.nodeId ? leader : stores.find((one) => one.address === member.address)?.store;
      return { ...member, answers: own !== undefined, fault: storeFaultOf({ own, member, leader, progress: member }) };
    });
    return check({ leaderId: leader.nodeId, members });
  });
}

/** Throws INVALID_ARGUMENT if the leader would refuse to add the store. */
export function checkAdd(session: ClusterSession, member: JoiningMember, replacesId?: number): Promise<void> {
  return checkChange(session, ({ members, removedIds }) => {
    const refusal = refuseAdd({ members, wasMember: () => removedIds.includes(member.id) }, { member, replacesId });
    if (refusal !== undefined) throw refusalError(refusal);
  });
}

/**
 * Finds the member to update; '' keeps an address. Problems are only warnings, because a script may restart the store
 * afterwards or swap two addresses. Throws INVALID_ARGUMENT for an unknown name.
 */
export function checkUpdate(
  session: ClusterSession,
  to: Pick<StoreMember, 'name' | 'address' | 'peerAddress'>,
): Promise<{ readonly member: StoreMember; readonly warnings: readonly string[] }> {
  const reservedMs = Math.max(session.finder.leftMs / 2, session.finder.leftMs - STOP_NOTICED_MS);
  return checkGroup(session, ({ members }) => {
    const member = memberNamed(members, to.name);
    const changed = (['address', 'peerAddress'] as const).filter((key) => to[key] !== '' && to[key] !== member[key]);
    const warnings = members
      .filter(
        (other) => other !== member && changed.some((key) => [other.address, other.peerAddress].includes(to[key])),
      )
      .map(({ name }) => `member ${name} already uses that address: move it too, or correct this update`);
    if (!member.isActive || changed.length === 0) return { member, warnings };
    if (!member.answers && session.finder.leftMs > reservedMs)
      throw new SeqError('UNAVAILABLE', `the leader still counts ${to.name} as running`, { definite: true });
    const running = `${to.name} is running and will undo this update: change its config file and restart it`;
    return { member, warnings: [...warnings, running] };
  });
}
