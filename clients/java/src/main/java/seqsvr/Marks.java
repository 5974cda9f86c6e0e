package seqsvr;

import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;

/**
 * Raises the marks of counters that have open writers, so that devices never wait for a writer. It
 * runs on the event loop.
 */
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
    final Set<Runnable> listeners = new HashSet<>();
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
      listeners.forEach(Runnable::run);
      listeners.clear();
    }
  }

  final Raises raises;
  private final EventLoop loop;
  private final DelayLog delays;

  /** It is empty unless a retry is scheduled. */
  private final Map<String, Busy> busyCounters = new HashMap<>();

  private Busy waiting;

  Marks(EventLoop loop, Raises raises, DelayLog delays) {
    this.loop = loop;
    this.delays = delays;
    this.raises = raises;
  }

  void removeListener(String key, Runnable onChange) {
    if (busyCounters.containsKey(key)) busyCounters.get(key).listeners.remove(onChange);
  }

  /**
   * Takes the answer to a raise, and returns how far a cursor may go. If that is below upTo,
   * onChange says when to ask again.
   */
  long note(String key, long upTo, long mark, Runnable onChange, Consumer<Throwable> report) {
    if (mark >= upTo && !busyCounters.containsKey(key)) return upTo;
    if (busyCounters.isEmpty()) retrySoon();
    Busy busy = busyCounters.computeIfAbsent(key, _ -> new Busy(key, report));
    busy.observe(mark);
    if (busy.mark >= upTo) return upTo;
    if (busy.mark >= busy.upTo) busy.heldSinceMs = nowMs();
    busy.upTo = Math.max(busy.upTo, upTo);
    noteWanted(busy);
    busy.listeners.add(onChange);
    return busy.mark;
  }

  private void noteWanted(Busy busy) {
    busy.wantedAtMs = nowMs();
    delays.noteHeldMark(busy.key, busy.mark, busy.wantedAtMs - busy.heldSinceMs);
  }

  private void retrySoon() {
    loop.at(Deadline.inMs(RETRY_EVERY_MS), this::retry);
  }

  private void retry() {
    // An entry outlasts its pause, which also applies if the counter becomes busy again.
    busyCounters
        .values()
        .removeIf(it -> it.mark >= it.upTo && it.dueAtMs <= nowMs() && it != waiting);
    Busy first = null;
    for (Busy busy : busyCounters.values()) {
      if (!busy.listeners.isEmpty()) noteWanted(busy);
      if (nowMs() - busy.wantedAtMs > UNWANTED_MAX_MS) giveUp(busy);
      if (busy.mark >= busy.upTo || busy.isRetrying) continue;
      if (busy.dueAtMs <= (first == null ? nowMs() : first.dueAtMs)) first = busy;
      busy.isRetrying = true;
      raises.add(busy.key, busy.upTo).whenComplete((mark, error) -> endRetry(busy, mark));
    }
    if (first != null && waiting == null) startWaiting(first);
    if (!busyCounters.isEmpty()) retrySoon();
  }

  private void endRetry(Busy busy, Long mark) {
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
    long startedAtMs = nowMs();
    long markBefore = busy.mark;
    waiting = busy;
    var raise = raises.addWaiting(busy.key, busy.upTo, busy.waitMs);
    raise.whenComplete((mark, error) -> {
      waiting = null;
      if (error == null) busy.observe(mark);
      else busy.report.accept(FeedRuntime.errorOf(error));
      pause(busy, Math.min(nowMs() - startedAtMs, WAIT_MAX_MS), busy.mark > markBefore);
    });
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
