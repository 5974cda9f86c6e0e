package seqsvr;

/** The two clocks by which a writer measures its time. */
@FunctionalInterface
interface Clock {
  Clock SYSTEM = () -> new Time(System.nanoTime() / 1_000_000, System.currentTimeMillis());

  Time now();

  record Time(long monotonicMs, long wallMs) {
    /** Rounds up. The wall clock counts too, because the other stops in a suspended machine. */
    long msSince(Time start) {
      return 1 + Math.max(monotonicMs - start.monotonicMs, wallMs - start.wallMs);
    }
  }
}
