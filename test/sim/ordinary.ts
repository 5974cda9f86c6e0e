import { SimCluster } from './cluster.ts';
import { CALM } from './net.ts';
import { drawOptions, type SimOptions } from './options.ts';

/** The product's default timing, on a network without faults. */
export const ORDINARY = {
  storeCount: 3,
  allocCount: 3,
  clientCount: 2,
  sectionCount: 6,
  uidsPerSection: 100,
  uidCount: 6,
  raiseBy: 10_000,
  leaseMs: 2_600,
  driftPpm: 85_000,
  marginMs: 100,
  renewEveryMs: 500,
  heartbeatMs: 100,
  electionMinMs: 500,
  callsPerSecond: 3,
  net: CALM,
  diskMs: 0.5,
  skewPpm: 0,
  isBeyondDrift: false,
  isFoundedByOlder: false,
  healsCoreOnly: false,
  faults: [],
  safetyMs: 10_000,
  keys: undefined,
  sync: undefined,
} satisfies Partial<SimOptions>;

export function clusterOf(seed: number, overrides: Partial<SimOptions>) {
  const bugs: unknown[] = [];
  const ignore = (): void => undefined;
  const listener = {
    onBug: (_: string, error: unknown) => bugs.push(error),
    onMissed: ignore,
    onOperation: ignore,
    onEvent: ignore,
    onSituation: ignore,
  };
  return { cluster: new SimCluster(drawOptions(seed, { ...ORDINARY, ...overrides }), listener), bugs };
}
