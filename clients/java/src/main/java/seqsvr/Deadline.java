package seqsvr;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.concurrent.CompletableFuture;

/** The end of a wait, on the monotonic clock. */
record Deadline(long atNs) {
  static Deadline inMs(long ms) {
    return new Deadline(System.nanoTime() + MILLISECONDS.toNanos(ms));
  }

  long leftNs() {
    return Math.max(0, atNs - System.nanoTime());
  }

  boolean hasPassed() {
    return leftNs() == 0;
  }

  Deadline atMostMs(long ms) {
    return leftNs() < MILLISECONDS.toNanos(ms) ? this : inMs(ms);
  }

  /**
   * Waits for a result, or throws a CompletionException. The wait outlasts an interrupt and keeps
   * its flag, so that an interrupted writer still settles. A timeout leaves the future running.
   */
  <T> T await(CompletableFuture<T> future) {
    return future.copy().orTimeout(leftNs(), NANOSECONDS).join();
  }

  /** Does {@link #sleep}, but returns as soon as the future has succeeded or failed. */
  void sleepUnlessDone(CompletableFuture<?> future) {
    future.handle((value, error) -> null).completeOnTimeout(null, leftNs(), NANOSECONDS).join();
  }

  /** Waits until the deadline, also through an interrupt. */
  void sleep() {
    new CompletableFuture<>().completeOnTimeout(null, leftNs(), NANOSECONDS).join();
  }
}
