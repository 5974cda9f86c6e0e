package seqsvr;

import java.util.Map;
import java.util.TreeMap;

/** The early rows of a device. Numbers are kept as ranges, as a short resume can name thousands. */
final class SentRows {
  /** The last number of each range by its first, with a gap between any two ranges. */
  final TreeMap<Long, Long> ranges = new TreeMap<>();

  /** For each number that several rows share, the count of those beyond the first. */
  private final TreeMap<Long, Integer> extraCounts = new TreeMap<>();

  /** The ranges must not overlap. */
  SentRows(Map<Long, Long> ranges) {
    ranges.forEach(this::insert);
  }

  boolean has(long seq) {
    return endOfRange(seq) >= seq;
  }

  /** Returns the end of the last range that begins at or below the number, or 0. */
  long endOfRange(long seq) {
    var below = ranges.floorEntry(seq);
    return below == null ? 0 : below.getValue();
  }

  /** Notes that the device has at least this many rows with the number. */
  void add(long seq, int rowCount) {
    if (!has(seq)) insert(seq, seq);
    if (rowCount > 1) extraCounts.merge(seq, rowCount - 1, Math::max);
  }

  int countAbove(long seq) {
    long count = 0;
    for (var range : ranges.entrySet())
      count += Math.max(range.getValue(), seq) - Math.max(range.getKey() - 1, seq);
    for (int extraCount : extraCounts.tailMap(seq, false).values()) count += extraCount;
    return (int) count;
  }

  void dropUpTo(long cursor) {
    var below = ranges.floorEntry(cursor);
    ranges.headMap(cursor, true).clear();
    if (below != null && below.getValue() > cursor) ranges.put(cursor + 1, below.getValue());
    extraCounts.headMap(cursor, true).clear();
  }

  private void insert(long first, long last) {
    var below = ranges.floorEntry(first);
    Long above = ranges.remove(last + 1);
    boolean joinsBelow = below != null && below.getValue() == first - 1;
    ranges.put(joinsBelow ? below.getKey() : first, above == null ? last : above);
  }
}
