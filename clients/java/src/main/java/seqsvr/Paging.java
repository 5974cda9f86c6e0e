package seqsvr;

import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;

/** Turns the results of one device's reads into pages. */
final class Paging<Row> {
  /** A page cannot end between the rows of one number, so a read fails above this limit. */
  static final int ROWS_PER_NUMBER_MAX = 10_000;

  /** How many rows above its cursor a device receives. Further rows wait for the cursor. */
  private static final int EARLY_ROWS_MAX = 2_000;

  private static final int LIMIT_GROWTH = 4;

  final boolean isEarly;
  private final int size;

  /** The number of each row above the cursor that the device has received. */
  private final List<Long> sent = new ArrayList<>();

  /** The limit of the next scan if the last one held no complete number to send, and else 0. */
  private int grownLimit;

  long cursor;

  /** Whether the last page has left out rows that the device may receive now. */
  boolean hasRest;

  Paging(long cursor, int size, boolean isEarly) {
    this.cursor = cursor;
    this.size = size;
    this.isEarly = isEarly;
  }

  boolean acceptsEarlyRows() {
    return isEarly && sent.size() < EARLY_ROWS_MAX;
  }

  /** Begins to collect the rows for the next page, whose cursor goes no further than safe. */
  Scan<Row> newScan(long safe) {
    // The extra row shows whether the last number of a full page is complete.
    return new Scan<>(cursor, grownLimit > 0 ? grownLimit : sent.size() + size + 1, safe);
  }

  /** Makes a page from a complete scan. Returns null if that needs a scan with a higher limit. */
  Feed.Page<Row> cut(Scan<Row> scan) {
    long safe = scan.safe;
    var rows = new ArrayList<Row>();
    long leftOut = take(scan, rows);
    boolean isRestDue = leftOut > 0 && (leftOut <= safe || acceptsEarlyRows());
    if (rows.isEmpty() && isRestDue && (leftOut <= safe || scan.limit <= EARLY_ROWS_MAX)) {
      if (scan.limit > ROWS_PER_NUMBER_MAX)
        throw Errors.invalid(
            "over %s rows share the number %s: give them new numbers, 500 rows at a time"
                .formatted(ROWS_PER_NUMBER_MAX, leftOut));
      grownLimit = Math.min(scan.limit * LIMIT_GROWTH, ROWS_PER_NUMBER_MAX + 1);
      return null;
    }
    long reached = leftOut > 0 ? Math.min(safe, leftOut - 1) : safe;
    boolean more = isRestDue && reached > cursor;
    cursor = reached;
    grownLimit = 0;
    hasRest = more || (isRestDue && !rows.isEmpty());
    sent.removeIf(seq -> seq <= reached);
    return new Feed.Page<>(rows, Long.toString(reached), more);
  }

  /** Adds the rows to send. Returns the first number left out, or 0 at the end of the table. */
  private long take(Scan<Row> scan, List<Row> rows) {
    long safe = scan.safe;
    scan.groups.remove(scan.leftOut);
    var known = new HashSet<>(sent);
    for (var group : scan.groups.entrySet()) {
      long seq = group.getKey();
      int count = group.getValue().size();
      if (seq > safe && known.contains(seq)) continue;
      if (seq > safe && !acceptsEarlyRows()) return seq;
      if (!rows.isEmpty() && rows.size() + count > size) return seq;
      if (seq > safe) sent.addAll(Collections.nCopies(count, seq));
      rows.addAll(group.getValue());
    }
    return scan.leftOut;
  }
}
