package seqsvr;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.SequencedMap;
import java.util.Set;
import seqsvr.Stability.Recent;

/**
 * Remembers the gaps of a feed's counters from one call to the next. Without that, a device that
 * polls would never pass a gap while the owner keeps naming all numbers, and each of its polls
 * would begin with the shortest pause.
 */
final class Gaps {
  /** The pause before a further read, as a multiple of the time for which a row is missing. */
  private static final int PAUSE_FACTOR = 8;

  private static final long PAUSE_MIN_MS = 100;
  static final long PAUSE_MAX_MS = 4_000;

  /** The rows behind a gap are read again after this share of the time of their writing. */
  private static final double SKIP_SHARE = 0.25;

  /** Above this many counters with gaps, the least recently read one starts its waits anew. */
  static final int COUNTERS_MAX = 100_000;

  /** Above this many waits of a counter, one number waits together with its closest successor. */
  private static final int WAITS_MAX = 128;

  /** A cursor waits often if it has passed this many gaps of one kind within the window. */
  private static final int OFTEN_COUNT = 5;

  private static final long OFTEN_WINDOW_MS = 60_000;

  /** One row that appears this late deserves a warning. A missing one may have been edited. */
  private static final long LATE_ROW_MS = 2_000;

  /**
   * The lowest and the highest of the recent numbers for which a read has returned no row, and the
   * time after which none of them is recent.
   */
  record Gap(long first, long last, long leftMs) {
    /** Returns the gap in (cursor, safe], or null if {@code seqs} has all recent numbers. */
    static Gap in(Set<Long> seqs, long cursor, long safe, List<Recent> recent) {
      Gap gap = null;
      for (Recent range : recent) {
        long after = Math.max(range.first() - 1, cursor);
        long last = Math.min(range.last(), safe);
        while (after < last && seqs.contains(after + 1)) after += 1;
        if (after >= last) continue;
        while (seqs.contains(last)) last -= 1;
        if (gap == null) gap = new Gap(after + 1, last, range.leftMs());
        else gap = new Gap(gap.first, last, Math.max(gap.leftMs, range.leftMs()));
      }
      return gap;
    }
  }

  /** Least recently read first. */
  private final SequencedMap<Counter, CounterGaps> counters = new LinkedHashMap<>();

  /**
   * Returns the wall time until which reads may skip the rows behind a gap, or 0 if that is not
   * worth it. A feed thus reads each of those rows about five times, at any rate of writes.
   */
  static long skipEndMs(Gap gap, Stability heard, long wallMs) {
    var behind = heard.recent().stream().filter(it -> it.last() >= gap.first).toList();
    long spanMs = behind.isEmpty() ? 0 : behind.getLast().leftMs() - behind.getFirst().leftMs();
    long skipMs = Math.min((long) (SKIP_SHARE * spanMs), Math.min(PAUSE_MAX_MS, gap.leftMs));
    return skipMs >= PAUSE_MIN_MS ? wallMs + skipMs : 0;
  }

  /** Returns the numbers that are recent now, in order. */
  synchronized List<Recent> recentAt(Counter counter, Stability heard, long nowMs) {
    var ranges = new ArrayList<>(heard.recentAt(nowMs));
    CounterGaps known = counters.get(counter);
    if (ranges.isEmpty()) counters.remove(counter);
    else if (known != null) known.observe(ranges, heard.latest(), nowMs);
    // The stable number may be from a newer answer, of which this one knows nothing.
    if (heard.latest() < Long.MAX_VALUE)
      ranges.add(new Recent(heard.latest() + 1, Long.MAX_VALUE, PAUSE_MAX_MS));
    long oldUpTo = known == null ? 0 : known.oldUpTo;
    return ranges.stream()
        .filter(it -> it.last() > oldUpTo)
        .map(it -> new Recent(Math.max(it.first(), oldUpTo + 1), it.last(), it.leftMs()))
        .toList();
  }

  /** Returns whether the last read that found a gap was stopped right after this cursor. */
  synchronized boolean hasStopped(Counter counter, long cursor) {
    CounterGaps known = counters.get(counter);
    return known != null && known.first == cursor + 1;
  }

  /** Notes that a read has moved on. Returns whether the counter's gaps deserve a warning. */
  synchronized boolean notePassed(Counter counter, long cursor, boolean hasRow, long nowMs) {
    if (!hasStopped(counter, cursor)) return false;
    CounterGaps known = counters.get(counter);
    known.first = 0; // Other devices that pass the same gap do not count.
    if (known.lateCount + known.neverCount == 0 || nowMs - known.passedSinceMs > OFTEN_WINDOW_MS) {
      known.passedSinceMs = nowMs;
      known.lateCount = 0;
      known.neverCount = 0;
    }
    int count = hasRow ? ++known.lateCount : ++known.neverCount;
    return count >= OFTEN_COUNT || (hasRow && nowMs - known.lastFoundAtMs >= LATE_ROW_MS);
  }

  /** Notes the gap that a read has found. Returns the milliseconds after which to read again. */
  synchronized long note(Counter counter, Gap gap, Stability heard, long nowMs) {
    CounterGaps known = counters.remove(counter);
    CounterGaps gaps = known == null ? new CounterGaps() : known;
    gaps.first = gap.first;
    if (gap.last > gaps.last) {
      gaps.last = gap.last;
      gaps.lastFoundAtMs = nowMs;
    }
    counters.put(counter, gaps);
    if (counters.size() > COUNTERS_MAX) counters.pollFirstEntry();
    // This begins the wait for the numbers of the answer.
    if (known == null) recentAt(counter, heard, nowMs);
    long pauseMs = Math.max(PAUSE_MIN_MS, PAUSE_FACTOR * (nowMs - gaps.lastFoundAtMs));
    return Math.min(pauseMs, Math.min(PAUSE_MAX_MS, gap.leftMs));
  }

  /** From {@code dueMs} on, no number up to {@code latest} is recent. */
  private record Wait(long latest, long dueMs) {}

  private static final class CounterGaps {
    /** Ascending by both number and time. */
    private final List<Wait> waits = new ArrayList<>();

    /** No number up to this one is recent. */
    long oldUpTo;

    long first;
    long last;
    long lastFoundAtMs;

    /** The gaps that were passed since this time are counted, with their rows and without. */
    long passedSinceMs;

    int lateCount;
    int neverCount;

    /** Each answer stays true whatever happens to its owner, so no later one restarts a wait. */
    void observe(List<Recent> named, long latest, long nowMs) {
      oldUpTo = Math.max(oldUpTo, named.getFirst().first() - 1);
      long dueMs = nowMs + named.stream().mapToLong(Recent::leftMs).max().orElseThrow();
      if (waits.stream().noneMatch(it -> it.latest >= latest && it.dueMs <= dueMs)) {
        waits.removeIf(it -> it.latest <= latest && it.dueMs >= dueMs);
        int earlierCount = (int) waits.stream().filter(it -> it.latest < latest).count();
        waits.add(earlierCount, new Wait(latest, dueMs));
      }
      for (Wait wait : waits) if (wait.dueMs <= nowMs) oldUpTo = Math.max(oldUpTo, wait.latest);
      waits.removeIf(it -> it.latest <= oldUpTo);
      if (waits.size() > WAITS_MAX) dropClosest();
    }

    /** Drops the wait whose neighbours are closest in time, which keeps the rest evenly spread. */
    private void dropClosest() {
      int closest = 1;
      for (int at = 2; at < waits.size() - 1; at++) if (spanMs(at) < spanMs(closest)) closest = at;
      waits.remove(closest);
    }

    private long spanMs(int at) {
      return waits.get(at + 1).dueMs - waits.get(at - 1).dueMs;
    }
  }
}
