package seqsvr;

import static seqsvr.FeedRuntime.NEW_THREAD;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;

/** Raises the marks of counters that have open writers, so that devices never wait for a writer. */
final class Marks {
  private static final long RETRY_EVERY_MS = 100;

  /** A busy counter gets a waiting raise once its mark has not moved for this long. */
  private static final long WAIT_AFTER_MS = 200;

  /** New writers queue behind a waiting raise, and must still commit within the write timeout. */
  static final long WAIT_MAX_MS = 4_000;

  private static final long WAIT_MIN_MS = 500;

  /** A pause is this many times the wait before it, or the last pause if the mark has not moved. */
  private static final int PAUSE_FACTOR = 3;

  /** With shorter pauses, the feeds of several processes would take turns blocking the writers. */
  private static final long PAUSE_MAX_MS = 120_000;

  /** Jitter shortens a pause to no less than this share. */
  private static final double PAUSE_SHARE_MIN = 0.75;

  /** The retries of a counter end once no device has wanted it for this long. */
  private static final long UNWANTED_MAX_MS = 30_000;

  private static final class Busy {
    final String key;
    final Consumer<Throwable> report;
    final Set<DeviceReader<?, ?>> listeners = new HashSet<>();
    long upTo;
    long mark;
    long waitMs = WAIT_MIN_MS;
    long dueAtMs = nowMs() + WAIT_AFTER_MS;
    long wantedAtMs;
    boolean isRetrying;

    /** Since when devices have waited for this mark. */
    long heldSinceMs;

    /**
     * The end of the pause for the last wait's own length, which applies even if the mark moves.
     */
    long restsUntilMs = nowMs();

    /** The last pause, or 0 if the mark has moved since. */
    long pauseMs;

    Busy(String key, Consumer<Throwable> report) {
      this.key = key;
      this.report = report;
    }

    void observe(long answer) {
      if (answer <= mark) return;
      mark = answer;
      heldSinceMs = nowMs();
      pauseMs = 0;
      dueAtMs = Math.max(restsUntilMs, nowMs() + WAIT_AFTER_MS);
      wake();
    }

    void wake() {
      for (var device : listeners) device.isDue = true;
      Waiter.wakeAll(listeners.stream().map(it -> it.waiter).toList());
      listeners.clear();
    }
  }

  final Raises raises;
  private final DelayLog delays;

  /** It is empty unless retryWhileBusy runs, which alone removes entries. */
  private final Map<String, Busy> busyCounters = new HashMap<>();

  private Busy waiting;

  Marks(Raises raises, DelayLog delays) {
    this.delays = delays;
    this.raises = raises;
  }

  synchronized void removeListener(DeviceReader<?, ?> device) {
    Busy busy = busyCounters.get(device.key);
    if (busy != null) busy.listeners.remove(device);
  }

  /**
   * Takes the answer to a raise, and returns how far a cursor may go. If that is below upTo, the
   * device becomes due when it should ask again.
   */
  synchronized long note(DeviceReader<?, ?> device, long upTo, long mark) {
    if (mark >= upTo && !busyCounters.containsKey(device.key)) return upTo;
    if (busyCounters.isEmpty()) NEW_THREAD.execute(this::retryWhileBusy);
    Busy busy = busyCounters.computeIfAbsent(device.key, key -> new Busy(key, device.reporter()));
    busy.observe(mark);
    if (busy.mark >= upTo) return upTo;
    if (busy.mark >= busy.upTo) busy.heldSinceMs = nowMs();
    busy.upTo = Math.max(busy.upTo, upTo);
    noteWanted(busy);
    busy.listeners.add(device);
    return busy.mark;
  }

  private void noteWanted(Busy busy) {
    busy.wantedAtMs = nowMs();
    delays.noteHeldMark(busy.key, busy.mark, busy.wantedAtMs - busy.heldSinceMs);
  }

  private void retryWhileBusy() {
    do Deadline.inMs(RETRY_EVERY_MS).sleep();
    while (startRetries());
  }

  /** Returns whether a counter is still busy. */
  private synchronized boolean startRetries() {
    // An entry outlasts its pause, which also applies if the counter becomes busy again.
    busyCounters
        .values()
        .removeIf(it -> it.mark >= it.upTo && it.dueAtMs <= nowMs() && it != waiting);
    Busy first = null;
    var retries = new ArrayList<Runnable>();
    for (Busy busy : busyCounters.values()) {
      if (!busy.listeners.isEmpty()) noteWanted(busy);
      if (nowMs() - busy.wantedAtMs > UNWANTED_MAX_MS) giveUp(busy);
      if (busy.mark >= busy.upTo || busy.isRetrying) continue;
      if (busy.dueAtMs <= (first == null ? nowMs() : first.dueAtMs)) first = busy;
      try {
        var raise = raises.add(busy.key, busy.upTo, new Waiter());
        busy.isRetrying = true;
        retries.add(() -> awaitRetry(busy, raise));
      } catch (RuntimeException error) {
        giveUp(busy);
      }
    }
    retries.forEach(NEW_THREAD::execute); // All are queued by now, so they share a call.
    if (first != null && waiting == null) startWaiting(first);
    return !busyCounters.isEmpty();
  }

  private void awaitRetry(Busy busy, Raises.Raise raise) {
    try {
      endRetry(busy, raise.await().mark());
    } catch (InterruptedException | RuntimeException error) {
      endRetry(busy, null);
    }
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
    long upTo = busy.upTo;
    long markBefore = busy.mark;
    long waitMs = busy.waitMs;
    waiting = busy;
    NEW_THREAD.execute(() -> {
      long startedAtMs = nowMs();
      try {
        endWaiting(raises.raiseWaiting(busy.key, upTo, waitMs), markBefore, startedAtMs);
      } catch (InterruptedException | RuntimeException error) {
        endWaiting(markBefore, markBefore, startedAtMs);
        busy.report.accept(error);
      }
    });
  }

  private synchronized void endWaiting(long mark, long markBefore, long startedAtMs) {
    waiting.observe(mark);
    pause(waiting, Math.min(nowMs() - startedAtMs, WAIT_MAX_MS), waiting.mark > markBefore);
    waiting = null;
  }

  /** A timeout doubles the next wait, and short transactions shrink it again. */
  private static void pause(Busy busy, long lengthMs, boolean hasMoved) {
    busy.waitMs = Math.clamp(2 * lengthMs, WAIT_MIN_MS, WAIT_MAX_MS);
    if (!hasMoved)
      busy.pauseMs = Math.min(PAUSE_FACTOR * Math.max(lengthMs, busy.pauseMs), PAUSE_MAX_MS);
    double share = ThreadLocalRandom.current().nextDouble(PAUSE_SHARE_MIN, 1);
    busy.restsUntilMs = nowMs() + Math.max(PAUSE_FACTOR * lengthMs, WAIT_AFTER_MS);
    busy.dueAtMs = Math.max(busy.restsUntilMs, nowMs() + (long) (share * busy.pauseMs));
  }

  private static long nowMs() {
    return Clock.SYSTEM.now().monotonicMs();
  }
}
