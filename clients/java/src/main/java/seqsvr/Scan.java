package seqsvr;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.ToLongFunction;
import seqsvr.Gaps.Gap;
import seqsvr.Stability.Recent;

/**
 * Checks and collects the rows for one page. A database may cut its answers by size, so a short
 * result is the end only if it is empty, or ends at {@code safe} or at {@code latest}. A further
 * read adds no row that is recent or above {@code safe}, because that may be an edit of a collected
 * one.
 */
final class Scan<Row> {
  /** The rows of one read and their numbers. Several devices may share it. */
  record Result<Row>(List<Row> rows, long[] seqs) {
    static <Row> Result<Row> of(List<Row> rows, int limit, ToLongFunction<Row> seqOf) {
      if (rows == null) throw Errors.invalid("read must return a list, got null");
      if (rows.size() > limit)
        throw Errors.invalid("read must return at most " + limit + " rows, got " + rows.size());
      var copy = new ArrayList<>(rows);
      return new Result<>(copy, copy.stream().mapToLong(seqOf).toArray());
    }
  }

  final int limit;

  /** How far the cursor may go. It must be known BEFORE the first read begins. */
  final long safe;

  final TreeMap<Long, List<Row>> groups = new TreeMap<>();

  /** The highest number so far, above which the next read begins. */
  long after;

  /** The first number whose rows may be missing, or 0 at the end of the table. */
  long leftOut;

  /** The scan begins above this number, which is the device's cursor unless it skips rows. */
  final long cursor;

  /** The numbers that the cursor passes only with a row. They too are known BEFORE any read. */
  private final List<Recent> recent;

  /** The counter's highest number. */
  private final long latest;

  /** The numbers for which a row was returned, with one that could not be added. */
  private final Set<Long> seqs = new HashSet<>();

  private int rowCount;

  Scan(long cursor, int limit, long safe, List<Recent> recent, long latest) {
    this.cursor = cursor;
    after = cursor;
    this.limit = limit;
    this.safe = safe;
    this.recent = recent;
    this.latest = latest;
  }

  /** Returns the recent numbers up to safe for which no row was returned, or null. */
  Gap gap() {
    return Gap.in(seqs, cursor, safe, recent);
  }

  /** Returns how far the cursor may go, if the scan has come that far. */
  long passed() {
    Gap gap = gap();
    return gap == null ? safe : gap.first() - 1;
  }

  /** Adds the result of a read above {@code after}. Returns whether the scan is complete. */
  boolean add(Result<Row> result) {
    if (result.seqs.length == 0) return true;
    long start = after;
    boolean isFurtherRead = !groups.isEmpty();
    for (int at = 0; at < result.seqs.length; at++) {
      long seq = result.seqs[at];
      if (seq <= start)
        throw Errors.invalid(
            "read must return only rows above `after`, which is " + start + ", got " + seq);
      if (seq < after)
        throw Errors.invalid("read must order its rows, got " + seq + " after " + after);
      seqs.add(seq);
      if (isFurtherRead && mayBeNew(seq)) {
        leftOut = seq;
        return true;
      }
      groups.computeIfAbsent(seq, _ -> new ArrayList<>()).add(result.rows.get(at));
      after = seq;
    }
    rowCount += result.seqs.length;
    if (rowCount >= limit) leftOut = after; // The limit may have split the last number.
    return leftOut > 0 || after == safe || after >= latest;
  }

  /** Returns whether the row of this number may have become visible since the first read. */
  private boolean mayBeNew(long seq) {
    return seq > safe || recent.stream().anyMatch(it -> it.first() <= seq && seq <= it.last());
  }
}
