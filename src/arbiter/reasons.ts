import type { AllocId } from '../model/ids.ts';

/** Why sections move. Programs read the cause; the reason is a sentence for people. */
export type Cause = keyof typeof REASONS;

/** The words that open a decision's reason, by cause. */
export const REASONS = {
  reportedDead: 'reported dead',
  leaseOver: 'lease over',
  standbyTakesOver: 'standby takes over',
  formerRuns: 'former runs are over',
  noOwner: 'sections without an owner',
  draining: 'draining',
  spread: 'spread evenly',
  operator: 'operator',
  calledOff: 'called off',
} as const;

/** Maximum names in one reason. Further AllocSvrs are only counted. */
const NAMES_MAX = 10;

/** Appends the sorted, distinct names, as in `lease over: a1, a2`. */
export function withNames(reason: string, ids: Iterable<AllocId>): string {
  const names = [...new Set(ids)].sort();
  return names.length === 0 ? reason : `${reason}: ${listNames(names, NAMES_MAX)}`;
}

/** Lists at most `countMax` names and counts the rest, as in `a1, a2 and 3 more`. */
export function listNames(names: readonly AllocId[], countMax: number): string {
  const more = names.length - countMax;
  return `${names.slice(0, countMax).join(', ')}${more > 0 ? ` and ${more} more` : ''}`;
}
