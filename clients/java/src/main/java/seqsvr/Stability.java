package seqsvr;

import java.util.ArrayList;
import java.util.List;

/**
 * What a node has said about a counter.
 *
 * @param upTo the stable number
 * @param latest the counter's highest number
 * @param recent ascending. It is empty on a channel that does not name recent numbers.
 * @param atMs a time on the monotonic clock, read AFTER the answer arrived
 */
record Stability(long upTo, long latest, List<Recent> recent, long atMs) {
  /**
   * The numbers [first, last], which may have been reserved less than the readers' wait ago. For
   * {@code leftMs}, a record with one of them may still appear, even below the stable number.
   */
  record Recent(long first, long last, long leftMs) {}

  /** Parses the words UPTO LATEST, and FIRST LAST LEFTMS for each range. */
  static Stability parse(List<?> words, long atMs) {
    long[] numbers = words.stream().mapToLong(word -> Long.parseLong((String) word)).toArray();
    if (numbers.length % 3 != 2)
      throw new Errors.Failed("PROTOCOL", "unexpected state of a counter: " + words, null);
    var recent = new ArrayList<Recent>();
    for (int at = 2; at < numbers.length; at += 3)
      recent.add(new Recent(numbers[at], numbers[at + 1], numbers[at + 2]));
    return new Stability(numbers[0], numbers[1], recent, atMs);
  }

  /** Returns the ranges as they are at {@code nowMs}. */
  List<Recent> recentAt(long nowMs) {
    long passedMs = nowMs - atMs;
    return recent.stream()
        .filter(it -> it.leftMs > passedMs)
        .map(it -> new Recent(it.first, it.last, it.leftMs - passedMs))
        .toList();
  }
}
