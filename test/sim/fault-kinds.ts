/** The faults that a run can inject. faults.ts implements them, and a failed run prints these names in its schedule. */
export const FAULTS = [
  'storeKill',
  'storePowerLoss',
  'allPowerLoss',
  'storePause',
  'storeSuspend',
  'allocKill',
  'allocKillReported',
  'allocPause',
  'allocSuspend',
  'allocDrain',
  'partition',
  'oneWay',
  'clog',
  'lateReplies',
  'wallJump',
  'slowDisk',
  'hungDisk',
  'diskError',
  'diskFull',
  'damage',
  'wipe',
  'oldCopy',
  'lyingDisk',
  'transfer',
  'grow',
  'shrink',
  'upgrade',
  'rebalance',
  'pauseArbiter',
  'clientPause',
] as const;

/**
 * Faults that were added later. They have their own list, so that existing seeds still draw the same faults from
 * FAULTS.
 */
export const LATER_FAULTS = ['leaseChange', 'allocRemove'] as const;

/**
 * Everyday faults: an address that now belongs to another node, an overloaded machine, and a date that is set twice.
 * They have their own list, so that existing seeds still draw the same faults from the other lists.
 */
export const EVERYDAY_FAULTS = ['addressSwap', 'foreignAddress', 'busyMachines', 'wallJumpTwice'] as const;

/** An operator completes the upgrade of a cluster that an older release bootstrapped. */
export const UPGRADE_FAULT = 'levelRaise';

/** Faults that prepare a rare state on purpose. */
export const STAGED_FAULTS = ['equalCeilings', 'falseFloor', 'seedsChange', 'replaceStores'] as const;

/** Faults of writers and readers. They have a schedule of their own, so that the other faults do not become rarer. */
export const APP_FAULTS = [
  'appKill',
  'appPause',
  'appSuspend',
  'appWallJump',
  'writeTimeoutRaise',
  'writeTimeoutLower',
] as const;

/** Planned moves of the sections that writers and readers use. They have a schedule of their own too. */
export const MOVE_FAULTS = ['inboxMove', 'crashThenMove', 'ownerRestart', 'allRestart'] as const;

export const ALL_FAULTS = [
  ...FAULTS,
  ...LATER_FAULTS,
  ...EVERYDAY_FAULTS,
  ...STAGED_FAULTS,
  ...APP_FAULTS,
  ...MOVE_FAULTS,
  UPGRADE_FAULT,
] as const;

export type FaultKind = (typeof ALL_FAULTS)[number];

/**
 * Operators' mistakes, and the rare procedures that are related to them. They have separate runs: see mistakes/run.ts.
 */
export const MISTAKES = [
  'strangerAtAddresses',
  'rehearsalAtAddresses',
  'setsSwapAddresses',
  'emptyStores',
  'emptyServers',
  'restore',
  'rehearsal',
  'setAdd',
] as const;

export type MistakeKind = (typeof MISTAKES)[number];

export function isMistake(kind: FaultKind | MistakeKind): kind is MistakeKind {
  return MISTAKES.some((mistake) => mistake === kind);
}

/** One entry of a schedule. */
export interface Fault {
  readonly atMs: number;
  readonly kind: FaultKind | MistakeKind;
  /** The seed of this fault's random choices, so that removing other entries does not change it. */
  readonly dice: number;
}
