package seqsvr;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.concurrent.CompletableFuture;

/** Gives the calls that fail together, such as those of one batch, one timer until their resend. */
final class Pause {
  /** A call joins a timer of which less than one in so many parts has passed. */
  private static final int JOIN_SHARE = 10;

  private final long lengthMs;
  private CompletableFuture<Void> timer;
  private Deadline joinEnd = Deadline.inMs(0);

  Pause(long lengthMs) {
    this.lengthMs = lengthMs;
  }

  /** Waits for about its length, but at most until the deadline. It outlasts an interrupt. */
  void sleep(Deadline deadline) {
    if (deadline.leftNs() < MILLISECONDS.toNanos(lengthMs)) deadline.sleep();
    else timerAt(Deadline.inMs(0)).join();
  }

  synchronized CompletableFuture<Void> timerAt(Deadline now) {
    if (Deadline.earlier(now, joinEnd) != now) {
      joinEnd = new Deadline(now.atNs() + MILLISECONDS.toNanos(lengthMs) / JOIN_SHARE);
      timer = new CompletableFuture<Void>().completeOnTimeout(null, lengthMs, MILLISECONDS);
    }
    return timer;
  }
}
