package seqsvr;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.CountDownLatch;

/**
 * Limits how many saves run at once while they come back late. Without a limit, the repeats of late
 * records keep a slow database overloaded. The algorithm is that of the Node client.
 */
final class WriteLimiter {
  static final int LATE_SCORE_MAX = 8;
  static final int FIRST_LIMIT = 4;
  static final int WAITING_MAX = 10_000;
  private static final long RECHECK_EVERY_MS = 1_000;

  private final Clock clock;
  private final Queue<Permit> repeats = new ArrayDeque<>();
  private final Queue<Permit> fresh = new ArrayDeque<>();

  /** Rises with each late save, and falls with each prompt one. */
  private int lateScore;

  /** It is null while there is no limit. */
  private Window window;

  WriteLimiter(Clock clock) {
    this.clock = clock;
  }

  /** Queues a round. A nested one never waits, because it may hold what the others need. */
  synchronized Permit request(boolean isRepeat, boolean isNested) {
    Permit permit = new Permit();
    if (window == null || isNested) {
      permit.admitted.countDown();
      return permit;
    }
    admit();
    if (!isRepeat && fresh.size() >= WAITING_MAX) throw refusal();
    (isRepeat ? repeats : fresh).add(permit);
    admit();
    return permit;
  }

  private synchronized void admit() {
    // Saves that hang do not keep their permits.
    if (window != null && hasWaiting() && nowMs() - window.admittedAtMs >= window.lastsMs)
      window = new Window(window.lastsMs);
    while (hasWaiting() && (window == null || window.runningCount < window.limit)) {
      Permit permit = (repeats.isEmpty() ? fresh : repeats).remove();
      permit.admittedBy = window;
      if (window != null) {
        window.runningCount++;
        window.admittedAtMs = nowMs();
      }
      permit.admitted.countDown();
    }
  }

  private boolean hasWaiting() {
    return !repeats.isEmpty() || !fresh.isEmpty();
  }

  private long nowMs() {
    return clock.now().monotonicMs();
  }

  private static RuntimeException refusal() {
    String message = "the database is slow, so writes are limited; nothing was reserved or stored";
    return new Errors.Refused("RESOURCE_EXHAUSTED", message, null);
  }

  /** One round's place in the queue, and then its right to run. Close it exactly once. */
  final class Permit implements AutoCloseable {
    private final CountDownLatch admitted = new CountDownLatch(1);
    private Window admittedBy;

    boolean isAdmitted() {
      return admitted.getCount() == 0;
    }

    /** Throws RESOURCE_EXHAUSTED at the deadline. */
    void await(Deadline deadline) throws InterruptedException {
      while (!isAdmitted()) {
        if (deadline.hasPassed()) throw refusal();
        if (!admitted.await(deadline.atMostMs(RECHECK_EVERY_MS).leftNs(), NANOSECONDS)) admit();
      }
    }

    /** Reports how long the save ran, and how long it was allowed to. */
    void report(long saveMs, long lastsMs, boolean hasThrown) {
      synchronized (WriteLimiter.this) {
        boolean isCurrent = admittedBy == window;
        if (saveMs >= lastsMs) {
          lateScore = Math.min(LATE_SCORE_MAX, lateScore + 1);
          if (lateScore == LATE_SCORE_MAX && isCurrent) window = new Window(lastsMs);
        } else if (!hasThrown) {
          lateScore = Math.max(0, lateScore - 1);
          if (window == null || !isCurrent) return;
          window.fastestMs = Math.min(window.fastestMs, saveMs);
          if (saveMs < window.fastestMs + (lastsMs - window.fastestMs) / 4.0) window.limit++;
          if (lateScore == 0 && !hasWaiting()) window = null;
        }
      }
    }

    @Override
    public void close() {
      synchronized (WriteLimiter.this) {
        if (admittedBy != null) admittedBy.runningCount--;
        if (!isAdmitted() && !fresh.remove(this)) repeats.remove(this);
        admit();
      }
    }
  }

  /** A limit and the rounds that it has admitted. Earlier rounds do not count against it. */
  private final class Window {
    final long lastsMs;
    int limit = FIRST_LIMIT;
    int runningCount;
    long fastestMs = Long.MAX_VALUE;
    long admittedAtMs = nowMs();

    Window(long lastsMs) {
      this.lastsMs = lastsMs;
    }
  }
}
