/** What can go wrong in a run. Each is carried out by faults.ts, and is a word of the schedule that a failure prints. */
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

/** Of ordinary days, apart for the same reason: an address that is somebody else's now, a machine that is too busy, a date that is set twice. */
export const EVERYDAY_FAULTS = ['addressSwap', 'foreignAddress', 'busyMachines', 'wallJumpTwice'] as const;

/** In a cluster that an older program founded: an operator ends the upgrade. */
export const UPGRADE_FAULT = 'levelRaise';

/** Faults that prepare a rare state on purpose. */
export const STAGED_FAULTS = ['equalCeilings', 'falseFloor', 'seedsChange', 'replaceStores'] as const;

/** Faults of writers and readers. They have a schedule of their own, so that the other faults do not become rarer. */
export const APP_FAULTS = ['appKill', 'appPause', 'appSuspend', 'appWallJump', 'writeTimeoutRaise'] as const;

export const ALL_FAULTS = [...FAULTS, ...LATER_FAULTS, ...EVERYDAY_FAULTS, ...STAGED_FAULTS, ...APP_FAULTS, UPGRADE_FAULT] as const;

export type FaultKind = (typeof ALL_FAULTS)[number];

/** One fault of a schedule: its own dice, so that taking others away changes nothing about it. */
export interface Fault {
  readonly atMs: number;
  readonly kind: FaultKind;
  readonly dice: number;
}
