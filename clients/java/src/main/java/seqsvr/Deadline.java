package seqsvr;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;

/** The end of a wait, on the monotonic clock. */
record Deadline(long atNs) {
  static Deadline inMs(long ms) {
    return new Deadline(System.nanoTime() + MILLISECONDS.toNanos(ms));
  }

  /** Null stands for no deadline. */
  static Deadline earlier(Deadline one, Deadline other) {
    if (one == null || other == null) return one == null ? other : one;
    return one.atNs - other.atNs < 0 ? one : other;
  }

  long leftNs() {
    return Math.max(0, atNs - System.nanoTime());
  }

  boolean hasPassed() {
    return leftNs() == 0;
  }

  Deadline firstShare(double share) {
    return new Deadline(System.nanoTime() + (long) (share * leftNs()));
  }

  Deadline atMostMs(long ms) {
    return leftNs() < MILLISECONDS.toNanos(ms) ? this : inMs(ms);
  }

  /**
   * Waits for a result, or throws a CompletionException. The wait outlasts an interrupt and keeps
   * its flag, so that an interrupted writer still settles. A timeout leaves the future running.
   */
  <T> T await(CompletableFuture<T> future) {
    sleepUnlessDone(future);
    if (!future.isDone()) throw new CompletionException(new TimeoutException());
    return future.copy().join(); // A copy also wraps a cancellation.
  }

  /** Does {@link #sleep}, but returns as soon as the future has succeeded or failed. */
  void sleepUnlessDone(CompletableFuture<?> future) {
    boolean isInterrupted = false;
    while (!future.isDone()) {
      try {
        future.get(leftNs(), NANOSECONDS);
      } catch (InterruptedException interrupt) {
        isInterrupted = true;
      } catch (ExecutionException | CancellationException | TimeoutException ended) {
        break;
      }
    }
    if (isInterrupted) Thread.currentThread().interrupt();
  }

  /** Waits until the deadline, also through an interrupt. */
  void sleep() {
    sleepUnlessDone(new CompletableFuture<>());
  }
}
