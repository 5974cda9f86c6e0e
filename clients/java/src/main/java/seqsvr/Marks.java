package seqsvr;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static seqsvr.FeedRuntime.CALLBACKS;

import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/** Raises a feed's marks. Callers never wait for a writer: busy counters are raised separately. */
final class Marks {
  private static final long RETRY_EVERY_MS = 100;

  /** A busy counter gets a waiting raise once its mark has not moved for this long. */
  private static final long WAIT_AFTER_MS = 200;

  /** New writers queue behind a waiting raise, and must still commit within the write timeout. */
  private static final long WAIT_MAX_MS = 4_000;

  private static final long WAIT_MIN_MS = 500;

  /** The pause after a waiting raise is this many times its length. */
  private static final int PAUSE_FACTOR = 3;

  /** The retries of a counter end once no device has wanted it for this long. */
  private static final long UNWANTED_MAX_MS = 30_000;

  private static final class Busy {
    final String key;
    final Consumer<Throwable> report;
    final Set<Runnable> listeners = new HashSet<>();
    long upTo;
    long mark;
    long waitMs = WAIT_MIN_MS;
    long dueAtMs = nowMs() + WAIT_AFTER_MS;
    long wantedAtMs;
    boolean isRetrying;

    Busy(String key, Consumer<Throwable> report) {
      this.key = key;
      this.report = report;
    }

    void observe(long answer) {
      if (answer <= mark) return;
      mark = answer;
      dueAtMs = Math.max(dueAtMs, nowMs() + WAIT_AFTER_MS);
      wake();
    }

    void wake() {
      listeners.forEach(Runnable::run);
      listeners.clear();
    }
  }

  private final Raises raises;

  /** It is empty unless a retry is scheduled. */
  private final Map<String, Busy> busyCounters = new HashMap<>();

  private Busy waiting;

  Marks(Raises raises) {
    this.raises = raises;
  }

  /** Returns how far a cursor may go. If that is below upTo, onChange says when to ask again. */
  CompletableFuture<Long> raise(
      String key, long upTo, Runnable onChange, Consumer<Throwable> report) {
    return raises.add(key, upTo).thenApply(mark -> note(key, upTo, mark, onChange, report));
  }

  synchronized void removeListener(String key, Runnable onChange) {
    if (busyCounters.containsKey(key)) busyCounters.get(key).listeners.remove(onChange);
  }

  private synchronized long note(
      String key, long upTo, long mark, Runnable onChange, Consumer<Throwable> report) {
    if (mark >= upTo && !busyCounters.containsKey(key)) return upTo;
    if (busyCounters.isEmpty()) retrySoon();
    Busy busy = busyCounters.computeIfAbsent(key, unused -> new Busy(key, report));
    busy.observe(mark);
    if (busy.mark >= upTo) return upTo;
    busy.upTo = Math.max(busy.upTo, upTo);
    busy.wantedAtMs = nowMs();
    busy.listeners.add(onChange);
    return busy.mark;
  }

  private void retrySoon() {
    CompletableFuture.delayedExecutor(RETRY_EVERY_MS, MILLISECONDS, CALLBACKS).execute(this::retry);
  }

  private synchronized void retry() {
    // An entry outlasts its pause, which also applies if the counter becomes busy again.
    busyCounters
        .values()
        .removeIf(it -> it.mark >= it.upTo && it.dueAtMs <= nowMs() && it != waiting);
    Busy first = null;
    synchronized (raises) {
      for (Busy busy : busyCounters.values()) {
        if (nowMs() - busy.wantedAtMs > UNWANTED_MAX_MS) giveUp(busy);
        if (busy.mark >= busy.upTo || busy.isRetrying) continue;
        if (busy.dueAtMs <= (first == null ? nowMs() : first.dueAtMs)) first = busy;
        busy.isRetrying = true;
        raises.add(busy.key, busy.upTo).whenComplete((mark, error) -> endRetry(busy, mark));
      }
    }
    if (first != null && waiting == null) startWaiting(first);
    if (!busyCounters.isEmpty()) retrySoon();
  }

  private synchronized void endRetry(Busy busy, Long mark) {
    busy.isRetrying = false;
    if (mark == null) giveUp(busy);
    else busy.observe(mark);
  }

  /** Devices that still wait ask again. They report any error, and have their own backoff. */
  private static void giveUp(Busy busy) {
    busy.upTo = busy.mark;
    busy.wake();
  }

  private void startWaiting(Busy busy) {
    String entry = "[" + busy.key + ",\"" + busy.upTo + "\"," + busy.waitMs + "]";
    waiting = busy;
    CALLBACKS.execute(() -> waitFor(busy, entry));
  }

  private void waitFor(Busy busy, String entry) {
    long startedAtMs = nowMs();
    long mark = 0;
    try {
      mark = raises.call(List.of(entry))[0];
    } catch (Throwable error) {
      busy.report.accept(error);
    }
    // A timeout thus doubles the next wait and its pause, and short transactions shrink them again.
    long lengthMs = Math.min(nowMs() - startedAtMs, WAIT_MAX_MS);
    synchronized (this) {
      busy.observe(mark);
      busy.waitMs = Math.min(Math.max(2 * lengthMs, WAIT_MIN_MS), WAIT_MAX_MS);
      busy.dueAtMs = nowMs() + Math.max(PAUSE_FACTOR * lengthMs, WAIT_AFTER_MS);
      waiting = null;
    }
  }

  private static long nowMs() {
    return Clock.SYSTEM.now().monotonicMs();
  }
}
