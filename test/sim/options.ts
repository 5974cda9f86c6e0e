import { DEFAULT_RAISE_AHEAD_MS } from '../../src/alloc/counters/preallocator.ts';
import type { STABILITY_LIMITS } from '../../src/alloc/readers/limits.ts';
import { DEFAULT_LEASE_TERMS, DEFAULT_RENEW_EVERY_MS } from '../../src/model/lease.ts';
import { SeededRandom } from '../harness/seeded-random.ts';
import {
  APP_FAULTS,
  EVERYDAY_FAULTS,
  FAULTS,
  type FaultKind,
  LATER_FAULTS,
  MOVE_FAULTS,
  STAGED_FAULTS,
  UPGRADE_FAULT,
} from './fault-kinds.ts';
import { CALM } from './net.ts';

/**
 * The parameters that are drawn from a seed before the simulation starts. They are printed with each failure, because
 * they and the seed fully determine a run.
 */
export interface SimOptions {
  readonly seed: number;
  readonly storeCount: number;
  readonly allocCount: number;
  readonly clientCount: number;
  readonly sectionCount: number;
  readonly uidsPerSection: number;
  /** The number of uids that clients use. They are spread evenly over the set. */
  readonly uidCount: number;
  readonly raiseBy: number;
  readonly raiseAheadMs: number;
  readonly leaseMs: number;
  readonly driftPpm: number;
  readonly marginMs: number;
  readonly renewEveryMs: number;
  readonly heartbeatMs: number;
  readonly electionMinMs: number;
  readonly keepLogEntries: number;
  /** Calls of one client in a second, on average. */
  readonly callsPerSecond: number;
  /** The shares of calls that are STRICT, request a range, call `current`, or name several uids. */
  readonly strictShare: number;
  readonly rangeShare: number;
  readonly currentShare: number;
  readonly manyShare: number;
  /** The share of calls that use `advance`. Older saved runs lack this field, which means 0. */
  readonly advanceShare?: number;
  /** Starts with the policy `primary-standby`. After the faults, one AllocSvr must then own all sections. */
  readonly isPrimaryStandby: boolean;
  readonly net: {
    readonly minMs: number;
    readonly meanMs: number;
    readonly loss: number;
    readonly duplicate: number;
    readonly replay: number;
  };
  /** Mean time of a synced write, in ms. */
  readonly diskMs: number;
  /** The largest error of a clock's rate. It is within the drift bound, or far beyond it if `isBeyondDrift` is set. */
  readonly skewPpm: number;
  readonly isBeyondDrift: boolean;
  /** The kinds of faults that may happen in this run. */
  readonly faults: readonly FaultKind[];
  /** Mean time between two faults, in ms. */
  readonly faultEveryMs: number;
  /** The length of the phase in which faults are injected. */
  readonly safetyMs: number;
  /**
   * If true, each founder first runs the previous release, so the cluster starts at that release's level. Older saved
   * runs lack this field, which means false.
   */
  readonly isFoundedByOlder?: boolean;
  /**
   * If true, only a majority of the stores and half of the AllocSvrs are healed after the faults. The rest stay down.
   */
  readonly healsCoreOnly: boolean;
  /** The config of the AllocSvrs names only the founders. Absent in older saved runs, where it names the spares too. */
  readonly learnsStores?: boolean;
  /** Absent: the run uses no keys. */
  readonly keys?: KeyOptions | undefined;
  /** Absent in older saved runs, which have no writers and readers. */
  readonly sync?: SyncOptions | undefined;
  /** Makes this a run of operator mistakes. Such a run uses only the sizes, timing, network and crashes above. */
  readonly mistakes?: MistakeOptions;
  /** Makes this a run in which disks and links stay slow. */
  readonly slow?: SlowOptions;
}

/** The stores whose disks are slow, by their roles when the slowness begins. */
export const SLOW_DISKS = ['all', 'leader', 'follower', 'followers'] as const;
const SOLE_STORE_INCIDENTS = ['leaderRestart', 'allocStop', 'allocCrash'] as const;
export const SLOW_INCIDENTS = [...SOLE_STORE_INCIDENTS, 'leaderLoss', 'leaderDiskHang', 'transfer'] as const;

export interface SlowOptions {
  readonly disks: (typeof SLOW_DISKS)[number];
  /** A sync takes between `syncMs - jitterMs` and `syncMs`. */
  readonly syncMs: number;
  readonly jitterMs: number;
  /** Messages of one server, or of all, take `linkMs` longer in each direction. */
  readonly links: 'one' | 'all';
  readonly linkMs: number;
  readonly incident: (typeof SLOW_INCIDENTS)[number];
  /** If false, the incident comes before any node has noticed the slowness. */
  readonly isSteadyFirst: boolean;
}

export interface MistakeOptions {
  /** The number of sets before the first mistake. */
  readonly setCount: number;
  /** The number of mistakes in the schedule. */
  readonly count: number;
  /** Sets other than the home set are created with key slots, which `set add` must retire. */
  readonly membersHaveKeySlots: boolean;
}

export interface KeyOptions {
  readonly slotCount: number;
  readonly slotsPerSection: number;
  /** From this moment an operator tries to enable keys. Absent: the cluster is founded with them. */
  readonly enableAtMs?: number;
  /** The share of calls to keys that move one far ahead, by an advance or a large range. Absent in older saved runs. */
  readonly farShare?: number;
}

/** The client method that a reader uses. */
export const READER_STYLES = ['follow', 'watch', 'stable', 'stability'] as const;
export type ReaderStyle = (typeof READER_STYLES)[number];

/** The writers and readers of a run. */
export interface SyncOptions {
  /** Set at bootstrap. */
  readonly writeTimeoutMs: number;
  /** The mean rate of each writer. */
  readonly writesPerSecond: number;
  /** The share of writes that use `next` or `advance` instead of a reservation. */
  readonly plainShare: number;
  /** The share of inserts that are slow, late, of unknown outcome, or cut short by the writer's death. */
  readonly troubleShare: number;
  /** Small limits for the AllocSvrs, so that a light load reaches them. Absent: the product's own. */
  readonly limits?: Partial<typeof STABILITY_LIMITS>;
  /** One more reader has so many watches that a new owner spreads their wake-ups. */
  readonly hasCrowd?: boolean;
  readonly readers: readonly ReaderStyle[];
  readonly faults: readonly FaultKind[];
  /**
   * The planned moves of the writers' and readers' sections, and the mean time between two. Absent if there are none.
   */
  readonly moves?: { readonly faults: readonly FaultKind[]; readonly everyMs: number };
}

/**
 * Draws a run's options. Each seed enables a random subset of all features and faults, at random rates (Groce et al.,
 * "Swarm Testing").
 */
export function drawOptions(seed: number, overrides: Partial<SimOptions> = {}): SimOptions {
  const random = new SeededRandom(seed ^ 0x5eed);
  // Options that were added later use separate generators, so that a seed's other options stay the same.
  const later = new SeededRandom(seed ^ 0x1a7e);
  const everyday = new SeededRandom(seed ^ 0xda7);
  const staged = new SeededRandom(seed ^ 0x57a6ed);
  const isFoundedByOlder = new SeededRandom(seed ^ 0x1e7e1).chance(0.4);
  const between = (from: number, to: number): number => from + random.below(to - from + 1);
  const oneOf = <Value>(...values: readonly Value[]): Value => random.pick(values);
  const electionMinMs = oneOf(200, 500, 500, 500, 1_000);
  const leaseMs = Math.max(electionMinMs * 4 + 100, oneOf(1_000, 3_000, 3_000, 3_000, 10_000));
  const driftPpm = oneOf(0, 10_000, 10_000, 50_000);
  const isBeyondDrift = random.chance(0.2);
  const storeCount = oneOf(1, 3, 3, 3, 5);
  const sectionCount = between(1, 16);
  const uidsPerSection = oneOf(1, 4, 100, 5_000);
  const options: SimOptions = {
    seed,
    storeCount,
    allocCount: between(2, 5),
    clientCount: oneOf(2, 5, 10, 20),
    sectionCount,
    uidsPerSection,
    uidCount: Math.min(sectionCount * uidsPerSection, oneOf(1, 5, 20, 60)),
    raiseBy: oneOf(1, 3, 20, 500, 10_000),
    raiseAheadMs: oneOf(1_000, 5_000, 60_000),
    leaseMs,
    driftPpm,
    marginMs: oneOf(0, 100, 100, 500),
    renewEveryMs: Math.floor(leaseMs / between(4, 8)),
    heartbeatMs: Math.floor(electionMinMs / between(4, 10)),
    electionMinMs,
    keepLogEntries: oneOf(1, 20, 200, 10_000),
    callsPerSecond: oneOf(0.3, 1, 1, 3),
    strictShare: oneOf(0, 0, 0.1, 0.5),
    rangeShare: oneOf(0, 0.1, 0.3),
    currentShare: oneOf(0, 0.1, 0.3),
    manyShare: oneOf(0, 0.05, 0.2),
    isPrimaryStandby: random.chance(0.15),
    net: {
      minMs: oneOf(0.05, 0.1, 1, 5),
      meanMs: oneOf(0.2, 0.5, 2, 20),
      loss: random.chance(0.5) ? 0 : oneOf(0.001, 0.01, 0.05, 0.3),
      duplicate: random.chance(0.5) ? 0 : oneOf(0.01, 0.1, 0.5),
      replay: random.chance(0.5) ? 0 : oneOf(0.01, 0.1, 0.5),
    },
    diskMs: oneOf(0.2, 0.5, 2, 10),
    // Two machines may be off in opposite directions, so each stays within the bound.
    skewPpm: isBeyondDrift ? oneOf(100_000, 300_000, 500_000) : random.below(driftPpm + 1),
    isBeyondDrift,
    faults: [
      ...FAULTS.filter(() => random.chance(0.4)),
      ...LATER_FAULTS.filter(() => later.chance(0.4)),
      ...EVERYDAY_FAULTS.filter(() => everyday.chance(0.25)),
      ...STAGED_FAULTS.filter(() => staged.chance(0.15)),
      ...(isFoundedByOlder ? ([UPGRADE_FAULT] as const) : []),
    ],
    isFoundedByOlder,
    faultEveryMs: oneOf(1_000, 3_000, 10_000),
    safetyMs: oneOf(10_000, 30_000, 90_000),
    healsCoreOnly: random.chance(0.3),
    advanceShare: later.pick([0, 0, 0.05, 0.2]),
    learnsStores: true,
    keys: drawKeys(new SeededRandom(seed ^ 0x6e75000), isFoundedByOlder),
    sync: drawSync(new SeededRandom(seed ^ 0x5c0000)),
  };
  return { ...options, ...overrides };
}

/** The options of a run of mistakes. Clocks stay within the drift bound, and the network loses little. */
export function drawMistakeOptions(seed: number, overrides: Partial<SimOptions> = {}): SimOptions {
  const random = new SeededRandom(seed ^ 0x0095);
  const drawn = drawOptions(seed);
  return {
    ...drawn,
    storeCount: random.pick([1, 1, 3]),
    allocCount: random.pick([1, 2, 3]),
    clientCount: random.pick([3, 6]),
    callsPerSecond: random.pick([1, 3]),
    sectionCount: random.pick([1, 4]),
    uidsPerSection: 100,
    uidCount: 12,
    net: { ...drawn.net, loss: Math.min(drawn.net.loss, 0.01) },
    skewPpm: random.below(drawn.driftPpm + 1),
    isBeyondDrift: false,
    isFoundedByOlder: false,
    faults: (['storeKill', 'allocKill', 'allocDrain'] as const).filter(() => random.chance(0.4)),
    faultEveryMs: 8_000,
    safetyMs: 60_000,
    keys: { slotCount: 1_000, slotsPerSection: 500, farShare: 0.2 },
    sync: undefined,
    mistakes: { setCount: random.pick([1, 2, 2, 3]), count: 3, membersHaveKeySlots: random.chance(0.7) },
    ...overrides,
  };
}

/** Draws the options of a run whose disks and links stay slow. It has the default settings, and no other faults. */
export function drawSlowOptions(seed: number): SimOptions {
  const random = new SeededRandom(seed ^ 0x510e);
  const storeCount = random.pick([1, 3, 3, 3, 5]);
  const syncMs = random.pick([150, 300, 400, 600, 1_000, 1_000]);
  return drawOptions(seed, {
    ...DEFAULT_LEASE_TERMS,
    renewEveryMs: DEFAULT_RENEW_EVERY_MS,
    raiseAheadMs: DEFAULT_RAISE_AHEAD_MS,
    raiseBy: 10_000,
    heartbeatMs: 100,
    electionMinMs: 500,
    storeCount,
    allocCount: random.pick([2, 3]),
    clientCount: 2,
    sectionCount: 4,
    uidsPerSection: 100,
    uidCount: 4,
    net: CALM,
    skewPpm: 1_000,
    isBeyondDrift: false,
    isFoundedByOlder: false,
    healsCoreOnly: false,
    faults: [],
    safetyMs: 0,
    keys: undefined,
    sync: undefined,
    slow: {
      disks: storeCount === 1 || random.chance(0.4) ? 'all' : random.pick(SLOW_DISKS),
      syncMs,
      jitterMs: syncMs * random.pick([0, 0, 0.2, 0.9]),
      links: random.pick(['one', 'all']),
      linkMs: random.pick([0, 0, 10, 50]),
      incident: random.pick(storeCount === 1 ? SOLE_STORE_INCIDENTS : SLOW_INCIDENTS),
      isSteadyFirst: random.chance(0.6),
    },
  });
}

/** How each mode of the simulator turns a seed into options. */
export const MODES = { faults: drawOptions, mistakes: drawMistakeOptions, slow: drawSlowOptions } as const;
export type Mode = keyof typeof MODES;

/** Most runs have fewer slots than keys, so that keys share counters. */
function drawKeys(random: SeededRandom, isFoundedByOlder: boolean): KeyOptions | undefined {
  if (random.chance(0.4)) return undefined;
  // A section has room for one own ceiling per eight slots, so ceilings get folded at all sizes but the largest.
  const slotCount = random.pick([1, 3, 5, 12, 20, 100_000]);
  const slots = {
    slotCount,
    slotsPerSection: Math.ceil(slotCount / random.pick([1, 2, 3])),
    farShare: random.pick([0, 0.1, 0.3, 0.5]),
  };
  return isFoundedByOlder || random.chance(0.4) ? { ...slots, enableAtMs: random.below(15_000) } : slots;
}

function drawSync(random: SeededRandom): SyncOptions {
  const limit = (): number => random.pick([1, 2, 1_000]);
  const sync: SyncOptions = {
    writeTimeoutMs: random.pick([200, 1_000, 1_000, 4_000]),
    writesPerSecond: random.pick([0.3, 1, 2]),
    plainShare: random.pick([0, 0, 0.1, 0.4]),
    troubleShare: random.pick([0.05, 0.2, 0.5]),
    readers: [random.pick(['follow', 'watch']), random.pick(['stable', 'stability'])],
    faults: APP_FAULTS.filter(() => random.chance(0.5)),
    ...(random.chance(0.3) && {
      limits: {
        openPerCounterMax: limit(),
        openMax: limit(),
        endedMax: limit(),
        tracksMax: limit() - 1,
        plainHoldsMax: limit(),
      },
    }),
    hasCrowd: random.chance(0.15),
  };
  if (random.chance(0.5)) return sync;
  const moves = {
    faults: MOVE_FAULTS.filter((kind) => kind === 'inboxMove' || random.chance(0.4)),
    everyMs: random.pick([1_500, 5_000]),
  };
  return { ...sync, moves, ...(sync.limits && { limits: { ...sync.limits, plainMax: limit() } }) };
}
