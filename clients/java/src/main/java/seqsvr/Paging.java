package seqsvr;

import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.TreeMap;
import java.util.function.IntFunction;
import java.util.function.ToLongFunction;

/** Turns the results of one device's reads into pages. */
final class Paging<Row> {
  /** A page cannot end between the rows of one number, so a read fails above this limit. */
  static final int ROWS_PER_NUMBER_MAX = 10_000;

  /** How many rows above its cursor a device receives. Further rows wait for the cursor. */
  private static final int EARLY_ROWS_MAX = 2_000;

  private static final int LIMIT_GROWTH = 4;

  final boolean isEarly;
  private final int size;
  private final ToLongFunction<Row> seqOf;

  /** The number of each row above the cursor that the device has received. */
  private final List<Long> sent = new ArrayList<>();

  long cursor;

  /** Whether the last page has left out rows that the device may receive now. */
  boolean hasRest;

  Paging(long cursor, int size, boolean isEarly, ToLongFunction<Row> seqOf) {
    this.cursor = cursor;
    this.size = size;
    this.isEarly = isEarly;
    this.seqOf = seqOf;
  }

  boolean acceptsEarlyRows() {
    return isEarly && sent.size() < EARLY_ROWS_MAX;
  }

  /** Reads until it has a complete number to send, and moves the cursor no further than safe. */
  Feed.Page<Row> page(long safe, IntFunction<List<Row>> read) {
    // The extra row shows whether the last number of a full page is complete.
    for (int limit = sent.size() + size + 1; ; ) {
      var rows = new ArrayList<Row>();
      long leftOut = take(read.apply(limit), limit, safe, rows);
      boolean isRestDue = leftOut > 0 && (leftOut <= safe || acceptsEarlyRows());
      if (rows.isEmpty() && isRestDue && (leftOut <= safe || limit <= EARLY_ROWS_MAX)) {
        if (limit > ROWS_PER_NUMBER_MAX)
          throw Errors.invalid("over " + ROWS_PER_NUMBER_MAX + " rows share the number " + leftOut);
        limit = Math.min(limit * LIMIT_GROWTH, ROWS_PER_NUMBER_MAX + 1);
        continue;
      }
      long reached = leftOut > 0 ? Math.min(safe, leftOut - 1) : safe;
      boolean more = isRestDue && reached > cursor;
      cursor = reached;
      hasRest = more || (isRestDue && !rows.isEmpty());
      sent.removeIf(seq -> seq <= reached);
      return new Feed.Page<>(rows, Long.toString(reached), more);
    }
  }

  /** Adds the rows to send. Returns the first number left out, or 0 at the end of the table. */
  private long take(List<Row> result, int limit, long safe, List<Row> rows) {
    var groups = group(result, limit);
    long cutOff = result.size() == limit ? groups.pollLastEntry().getKey() : 0;
    var known = new HashSet<>(sent);
    for (var group : groups.entrySet()) {
      long seq = group.getKey();
      int count = group.getValue().size();
      if (seq > safe && known.contains(seq)) continue;
      if (seq > safe && !acceptsEarlyRows()) return seq;
      if (!rows.isEmpty() && rows.size() + count > size) return seq;
      if (seq > safe) sent.addAll(Collections.nCopies(count, seq));
      rows.addAll(group.getValue());
    }
    return cutOff;
  }

  private TreeMap<Long, List<Row>> group(List<Row> result, int limit) {
    if (result == null) throw Errors.invalid("read must return a list, got null");
    if (result.size() > limit)
      throw Errors.invalid("read must return at most " + limit + " rows, got " + result.size());
    var groups = new TreeMap<Long, List<Row>>();
    for (Row row : result) {
      long seq = seqOf.applyAsLong(row);
      if (seq <= cursor)
        throw Errors.invalid("read must return rows above " + cursor + ", got " + seq);
      groups.computeIfAbsent(seq, unused -> new ArrayList<>()).add(row);
      if (seq < groups.lastKey())
        throw Errors.invalid("read must order its rows, got " + seq + " after " + groups.lastKey());
    }
    return groups;
  }
}
