import { type LeaseTerms, waitMsOf } from '../../src/model/lease.ts';

/**
 * The limits of one exploration. Each count is an upper bound, and every order of events within the bounds is explored.
 * A "run" is one incarnation of an AllocSvr, from the start of its process to the end.
 */
export interface Bounds {
  /** The number of AllocSvrs in the initial state: 1 or 2. The first one initially owns every section. */
  readonly allocs: number;
  readonly sections: number;
  /** The number of uids in each section. */
  readonly uids: number;
  /** How many ticks the leader's clock may gain on an AllocSvr's clock during any interval that a node measures. */
  readonly skew: number;
  /** The length of a lease, in ticks. */
  readonly lease: number;
  /** How many renewals of one run may be in flight at the same time. */
  readonly renewals: number;
  /** If true, the leader confirms and answers a renewal in two separate steps. If false, it does both in one. */
  readonly isFine: boolean;
  /** If true, a process may pause after it has checked its lease and before it allocates the number. */
  readonly pauses: boolean;
  /** The highest Raft term. The first term is 1. */
  readonly terms: number;
  /** The highest epoch that an assignment may give a section. Each section starts in epoch 1. */
  readonly epochs: number;
  /** The size of an epoch's first window, and the step of a raise. */
  readonly raiseBy: number;
  /** The highest ceiling that a raise may request. 0 disables raises. */
  readonly seqMax: number;
  /** The number of planned moves, including cancelled ones. */
  readonly moves: number;
  /** The number of process crashes. */
  readonly crashes: number;
  /** How often an AllocSvr may start a new run. Its previous run may still be alive at that time. */
  readonly spawns: number;
  /** The number of clean shutdowns, in which an AllocSvr seals, saves and releases all its sections. */
  readonly stops: number;
  /**
   * If true, the reply to a committed raise or release may be lost, and the request is repeated until it is answered.
   */
  readonly repeats: boolean;
  /** How often an operator may change the lease. Each change sets it to half of `lease` or back to `lease`. */
  readonly leaseChanges: number;
}

/** The length of one tick when the model passes times to the product's lease calculations. */
export const TICK_MS = 1_000;

/**
 * Returns lease terms for which the arbiter waits exactly `lease + skew` ticks. While a slow clock measures one lease,
 * a fast clock measures lease x (1 + d) / (1 - d), and the drift d is chosen so that this equals `lease + skew`. If the
 * lease can change, the skew becomes the margin instead, so that it is the same for every lease length.
 */
export function leaseTermsOf({
  lease,
  skew,
  leaseChanges,
}: Pick<Bounds, 'lease' | 'skew' | 'leaseChanges'>): LeaseTerms {
  if (leaseChanges > 0) return { leaseMs: lease * TICK_MS, driftPpm: 0, marginMs: skew * TICK_MS };
  return { leaseMs: lease * TICK_MS, driftPpm: Math.floor((1e6 * skew) / (2 * lease + skew)), marginMs: 0 };
}

/** Returns the arbiter's lease wait in ticks, as the product calculates it. */
export function waitTicksOf(terms: LeaseTerms): number {
  return Math.ceil(waitMsOf(terms) / TICK_MS);
}

/** The smallest useful bounds: one section, one tick of skew, and no faults except delayed and lost messages. */
export const SMALL: Bounds = {
  allocs: 2,
  sections: 1,
  uids: 1,
  skew: 1,
  lease: 1,
  renewals: 1,
  isFine: false,
  pauses: false,
  terms: 1,
  epochs: 3,
  raiseBy: 1,
  seqMax: 0,
  moves: 0,
  crashes: 0,
  spawns: 0,
  stops: 0,
  repeats: false,
  leaseChanges: 0,
};

/** Bounds with more clock skew: 3 ticks, with a lease of 2 ticks. */
const WIDE: Bounds = { ...SMALL, skew: 3, lease: 2 };

/**
 * The scopes that `node test/model-checker/main.ts` explores. Each raises only a few bounds, because an exploration
 * with all of them raised would not finish.
 */
export const SCOPES = {
  /** Covers takeovers of two sections that share leases and routing versions. */
  takeovers: { ...WIDE, sections: 2, terms: 2, epochs: 2, crashes: 1 },
  /** Covers a planned move of one of two sections, concurrent with a takeover of either section. */
  moves: { ...WIDE, sections: 2, epochs: 2, moves: 1 },
  /** Covers every stage of a renewal, three leaders, and pauses between the lease check and the allocation. */
  leases: { ...WIDE, isFine: true, pauses: true, terms: 3, epochs: 2 },
  /** Covers the handoff of two uids with different counter values while processes crash. */
  handoffs: { ...SMALL, uids: 2, raiseBy: 2, moves: 1, crashes: 1 },
  /** Covers a section that moves from AllocSvr A to B and back to A. */
  returns: { ...SMALL, moves: 2, epochs: 4 },
  /** Covers raises and releases that are delayed, lost or repeated. */
  raises: { ...SMALL, seqMax: 3, repeats: true, moves: 1, epochs: 2 },
  /** Covers a new run that starts while the previous one is still alive, and reports of dead processes. */
  runs: { ...SMALL, spawns: 1, crashes: 1, epochs: 2 },
  /** Covers a clean shutdown that saves the counters to a file, and a new run that loads the file. */
  stops: { ...SMALL, spawns: 1, stops: 1, epochs: 2 },
  /** Covers an operator who lowers the lease and then raises it again. */
  settings: { ...WIDE, leaseChanges: 2, epochs: 2 },
} satisfies Readonly<Record<string, Bounds>>;

/**
 * Combines takeovers, leader changes, moves and crashes. It is explored only with `--scope whole`, because it takes so
 * long that it has never been run to completion.
 */
export const WHOLE: Bounds = { ...WIDE, sections: 2, terms: 2, epochs: 2, moves: 1, crashes: 1 };
