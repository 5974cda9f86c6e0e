import type { AllocId } from './ids.ts';
import type { Policy } from './policy.ts';
import type { RoutingTable } from './routing.ts';

/**
 * Returns the active AllocSvrs, which callers should prefer while they are ready. These are all owners of sections,
 * unless the sections are kept together. Then only the largest owner is active, so a pinned section attracts no callers
 * to a standby, and callers switch once during a handoff. None is active while even more sections have no owner.
 */
export function activeAllocsOf({ allocs, runs }: RoutingTable, keepsTogether: boolean): AllocId[] {
  const counts = new Map<number | undefined, number>();
  for (const { alloc, sectionCount } of runs) counts.set(alloc, (counts.get(alloc) ?? 0) + sectionCount);
  if (!keepsTogether) return allocs.filter((_, index) => counts.has(index)).map(({ id }) => id);
  const most = Math.max(...counts.values());
  const largest = allocs.find((_, index) => counts.get(index) === most);
  return largest === undefined ? [] : [largest.id];
}

/** Whether one of `members` should own all sections, which is so under `primary-standby` with at most one primary. */
export function wantsOneActive({ placement, standbys }: Policy, members: readonly AllocId[]): boolean {
  return placement === 'primary-standby' && new Set(members.filter((id) => !standbys.includes(id))).size <= 1;
}
