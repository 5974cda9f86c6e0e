package seqsvr;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.TreeMap;
import java.util.function.ToLongFunction;

/**
 * Checks and collects the rows for one page. A store may cut its answers by size, so a short result
 * is the end only if it is empty or has reached {@code safe}. A further read adds no row above
 * {@code safe}, which may be an edit of a collected one.
 */
final class Scan<Row> {
  enum State {
    COMPLETE,
    INCOMPLETE,
    REPEATED
  }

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

  private int rowCount;
  private long[] lastSeqs;

  Scan(long cursor, int limit, long safe) {
    after = cursor;
    this.limit = limit;
    this.safe = safe;
  }

  /** Adds the result of a read above {@code after}, unless it repeats the previous one. */
  State add(Result<Row> result) {
    if (result.seqs.length == 0) return State.COMPLETE;
    if (Arrays.equals(result.seqs, lastSeqs)) return State.REPEATED;
    long start = after;
    boolean isFurtherRead = !groups.isEmpty();
    for (int at = 0; at < result.seqs.length; at++) {
      long seq = result.seqs[at];
      if (seq <= start)
        throw Errors.invalid("read must return rows above " + start + ", got " + seq);
      if (seq < after)
        throw Errors.invalid("read must order its rows, got " + seq + " after " + after);
      if (isFurtherRead && seq > safe) {
        leftOut = seq;
        return State.COMPLETE;
      }
      groups.computeIfAbsent(seq, unused -> new ArrayList<>()).add(result.rows.get(at));
      after = seq;
    }
    rowCount += result.seqs.length;
    lastSeqs = result.seqs;
    if (rowCount >= limit) leftOut = after; // The limit may have split the last number.
    return leftOut > 0 || after >= safe ? State.COMPLETE : State.INCOMPLETE;
  }
}
