package seqsvr;

import static java.lang.System.Logger.Level.DEBUG;
import static java.lang.System.Logger.Level.WARNING;
import static seqsvr.SeqClient.LOG;

import java.util.concurrent.CompletableFuture;

/** Notices a feed whose rows got their numbers from another counter than the one it follows. */
final class CounterCheck {
  /** How often a feed reads for an idle poll, although the owner says that nothing is new. */
  static final long SAMPLE_EVERY_MS = 60_000;

  /** How long a new follow must have had no news before it counts as an idle poll. */
  static final long FOLLOW_IDLE_AFTER_MS = 1_000;

  /** How often a feed asks the owner about a row, and how long the row may wait for the answer. */
  private static final long CONFIRM_EVERY_MS = 1_000;

  private static final String WARNING_TEXT =
      "the feed of %s read a row with the number %d, but the counter of %s %s stands at %d, so"
          + " devices will miss rows: give the feed the writers' counter, or advance this one";

  private final Owners owners;
  private Deadline nextSample = Deadline.inMs(0);
  private Deadline nextQuestion = Deadline.inMs(0);

  CounterCheck(Owners owners) {
    this.owners = owners;
  }

  /** Returns true if this idle poll must read. Rows above their counter would never be seen. */
  boolean takeSample() {
    if (!nextSample.hasPassed()) return false;
    nextSample = Deadline.inMs(SAMPLE_EVERY_MS);
    return true;
  }

  /** Warns if a row is above its counter. Call it AFTER the read, because the row may be new. */
  CompletableFuture<Void> confirm(DeviceReader<?, ?> device, long seq) {
    if (!nextQuestion.hasPassed()) return CompletableFuture.completedFuture(null);
    nextQuestion = Deadline.inMs(CONFIRM_EVERY_MS);
    Counter counter = device.counter;
    var asked = owners.ask(new Owners.Question(counter, 0), nextQuestion, device.ended);
    return asked.handle(
        (answer, error) -> {
          if (error != null) LOG.log(DEBUG, "a row is delivered without its check", error);
          else if (answer.latest() < seq)
            LOG.log(
                WARNING,
                WARNING_TEXT.formatted(
                    device.key, seq, counter.kind(), counter.name(), answer.latest()));
          return null;
        });
  }
}
