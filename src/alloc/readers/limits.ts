/** Reaching a limit never fails a call. It only makes readers wait for the write timeout. */
export const STABILITY_LIMITS = {
  /** Open reservations of one counter. A further one is treated as a plain number. */
  openPerCounterMax: 4_096,
  /**
   * Open reservations of all counters. A further one turns the OLDEST into a plain number, so that a writer which never
   * settles takes no room from those that do.
   */
  openMax: 100_000,
  /** Reservations with the same hash. A further one is treated as a plain number, so that lookups stay short. */
  chainMax: 32,
  /** Settled reservations that are remembered for repeated calls. As many expired ones are remembered too. */
  endedMax: 16_384,
  /** Counters tracked for readers. Further counters are answered from the log of plain numbers alone. */
  tracksMax: 200_000,
  /** Holds for plain numbers over all counters. At the limit, a counter that has two prolongs the later one instead. */
  plainHoldsMax: 200_000,
  /**
   * Recent calls for plain numbers that are remembered exactly, at 12 bytes each: 87,000 a second by default. It also
   * limits the counters with plain numbers that handoffs bring.
   */
  plainMax: 2 ** 20,
  /**
   * Entries for recent reservations, at 32 bytes each. A counter takes one for each eighth of the write timeout in
   * which it is written. Above the limit, all numbers of some counters count as recent.
   */
  recentMax: 2 ** 20,
};

export type StabilityLimits = Partial<typeof STABILITY_LIMITS>;
