package seqsvr;

/** Notices a feed whose rows got their numbers from another counter than the one it follows. */
final class CounterCheck {
  /** How often a feed reads for an idle poll, although the owner says that nothing is new. */
  static final long SAMPLE_EVERY_MS = 60_000;

  /** How long a new follow must have had no news before it counts as an idle poll. */
  static final long FOLLOW_IDLE_AFTER_MS = 1_000;

  private static final String ROW_ABOVE =
      "the feed of %s read a row with the number %d, but the counter of %s stands at %d: give"
          + " the feed the writers' counter, or advance this one to the highest number of its rows";

  private Deadline nextSample = Deadline.inMs(0);

  /** Returns true if this idle poll must read. Rows above their counter would never be seen. */
  synchronized boolean takeSample() {
    if (!nextSample.hasPassed()) return false;
    nextSample = Deadline.inMs(SAMPLE_EVERY_MS);
    return true;
  }

  /** The error blames no argument, because the device has done nothing wrong. */
  static RuntimeException rowAbove(DeviceReader<?, ?> device, long seq) {
    String id = Texts.printable(device.key);
    String text = ROW_ABOVE.formatted(id, seq, device.counter.shown(), device.latest);
    return new Errors.Failed("UNAVAILABLE", text, null);
  }
}
