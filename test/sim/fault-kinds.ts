/**
 * What can go wrong in a run. Each is carried out by faults.ts, and is a word of the schedule that a failure prints.
 */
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

/** The same; apart, for each seed draws from the list above as it always did. */
export const LATER_FAULTS = ['leaseChange', 'allocRemove'] as const;

/**
 * Of ordinary days, apart for the same reason: an address that is somebody else's now, a machine that is too busy, a
 * date that is set twice.
 */
export const EVERYDAY_FAULTS = ['addressSwap', 'foreignAddress', 'busyMachines', 'wallJumpTwice'] as const;

/** In a cluster that an older program founded: an operator ends the upgrade. */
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
 * What operators get wrong, and the rare procedures that go with it. They have runs of their own: see mistakes/run.ts.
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
  /** Seeds its own random choices, so that removing other entries does not change it. */
  readonly dice: number;
}
