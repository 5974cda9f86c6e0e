import type { Cell } from '../results.ts';

const LIBRARIES = ['Node', 'Go', 'Java', 'Python', 'asyncio'] as const;
/** The Node program calls both ports, with `node:http` and with the generated stub. */
const PORTS = ['HTTP', 'unary gRPC'] as const;
export const INTERFACES = [...LIBRARIES, ...PORTS] as const;
export const LAYOUTS = ['one node', 'three machines'] as const;

export type Interface = (typeof INTERFACES)[number];
export type Layout = (typeof LAYOUTS)[number];

/** The body of an HTTP request has room for this many reservations. Fewer callers then keep a process busy. */
export const LARGE_SIZE = 500;

/** A call of `follow` is one write, until all devices have its row. `sync` without rows and `syncMany` are idle. */
const FEATURES = {
  next: { unit: 'number', sizes: [1], interfaces: INTERFACES },
  nextRange: { unit: 'number', sizes: [10, LARGE_SIZE], interfaces: INTERFACES },
  nextMany: { unit: 'key', sizes: [10, LARGE_SIZE], interfaces: ['Node', ...PORTS] },
  write: { unit: 'key', sizes: [1], interfaces: INTERFACES },
  writeMany: { unit: 'key', sizes: [10, LARGE_SIZE], interfaces: INTERFACES },
  transaction: { unit: 'write', sizes: [1, 10], interfaces: LIBRARIES },
  sync: { unit: 'row', sizes: [0, 100], interfaces: INTERFACES },
  syncMany: { unit: 'id', sizes: [10, LARGE_SIZE], interfaces: INTERFACES },
  follow: { unit: 'device', sizes: [1, LARGE_SIZE], interfaces: LIBRARIES },
} as const;

export type Feature = keyof typeof FEATURES;

export interface FeatureLoad {
  readonly feature: Feature;
  readonly size: number;
  readonly callerCount: number;
}

export const FEATURE_LOADS: readonly FeatureLoad[] = (Object.keys(FEATURES) as Feature[]).flatMap((feature) =>
  FEATURES[feature].sizes.flatMap((size) =>
    [1, size < LARGE_SIZE ? 64 : 8].map((callerCount) => ({ feature, size, callerCount })),
  ),
);

/** The ports have no rows, so only an idle `sync` applies to them. */
export function offers(name: Interface, { feature, size }: FeatureLoad): boolean {
  const interfaces: readonly Interface[] = feature === 'sync' && size > 0 ? LIBRARIES : FEATURES[feature].interfaces;
  return interfaces.includes(name);
}

export function featureName({ feature, size }: FeatureLoad): string {
  return `\`${feature}\`, ${size} ${FEATURES[feature].unit}${size === 1 ? '' : 's'}`;
}

export function featureCell(layout: Layout, load: FeatureLoad, name: Interface): Cell {
  return [`${featureName(load)} × ${load.callerCount}`, `${name}, ${layout}`];
}
