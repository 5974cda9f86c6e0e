import type { Health } from '../../admin/cluster-health.ts';
import { EXIT } from '../../daemon/exit.ts';

/** Maps health to an exit code. Both 'unavailable' and 'unknown' count as unreachable. */
export function exitOfHealth(health: Health): number {
  if (health === 'healthy') return EXIT.ok;
  return health === 'degraded' ? EXIT.unhealthy : EXIT.unreachable;
}

/** Combines the health of several nodes. The result is at worst 'degraded' while any node is serving. */
export function combinedHealth(all: readonly Health[]): Health {
  const [first] = all;
  if (first === undefined) return 'unknown';
  if (all.every((health) => health === first)) return first;
  return all.some((health) => health === 'healthy' || health === 'degraded') ? 'degraded' : 'unknown';
}
