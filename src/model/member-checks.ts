import { SeqError } from '../base/errors.ts';
import type { StoreFault } from './store-health.ts';

/** The retry hint while a member is catching up. */
const CATCH_UP_RETRY = { definite: true, retryAfterMs: 1_000 };

/** A member with its health. The leader and seqctl run the same checks on it, so a dry run gets the same result. */
export interface CheckedMember {
  readonly id: number;
  readonly name: string;
  readonly role: string;
  /** 0 or `undefined` unless it replaces another member. */
  readonly replacesId: number | undefined;
  readonly fault: StoreFault | undefined;
}

/** Finds a member by name, preferring it to a replacement of the same name. Throws INVALID_ARGUMENT. */
export function memberNamed<Member extends Pick<CheckedMember, 'name' | 'replacesId'>>(
  members: readonly Member[],
  name: string,
): Member {
  const called = members.filter((member) => member.name === name);
  const found = called.find(({ replacesId }) => !replacesId) ?? called[0];
  if (found !== undefined) return found;
  const names = members.map((member) => member.name).join(', ');
  throw new SeqError('INVALID_ARGUMENT', `unknown member ${name} (members: ${names})`);
}

/** Throws INVALID_ARGUMENT unless the member is a learner, and UNAVAILABLE while it is unhealthy. */
export function requirePromotable({ name, role, fault }: CheckedMember): void {
  if (role !== 'learner')
    throw new SeqError('INVALID_ARGUMENT', `${name} is a ${role}: only a learner can be promoted`);
  if (fault !== undefined) throw new SeqError('UNAVAILABLE', `${name} ${fault.text}`, CATCH_UP_RETRY);
}

/**
 * The remaining voters must have a healthy quorum, or no member could ever be added again. Throws WOULD_LOSE_QUORUM, or
 * UNAVAILABLE if voters that are catching up will complete the quorum.
 */
export function requireRemovable({ id, name, role }: CheckedMember, members: readonly CheckedMember[]): void {
  if (role !== 'voter') return;
  const rest = members.filter((member) => member.role === 'voter' && member.id !== id);
  if (rest.length === 0) throw new SeqError('WOULD_LOSE_QUORUM', `${name} is the only voter`);
  const needed = Math.floor(rest.length / 2) + 1;
  const faults = rest.flatMap((voter) => (voter.fault ? [`${voter.name} ${voter.fault.text}`] : []));
  const healthyCount = rest.length - faults.length;
  if (healthyCount >= needed) return;
  const why = `without ${name} there are ${rest.length} voters, of which ${needed} must be healthy`;
  const message = `${why}, but ${faults.join(', and ')}`;
  const catchingUpCount = rest.filter(({ fault }) => fault?.kind === 'catchingUp').length;
  if (healthyCount + catchingUpCount >= needed) throw new SeqError('UNAVAILABLE', message, CATCH_UP_RETRY);
  throw new SeqError('WOULD_LOSE_QUORUM', message);
}
