package seqsvr;

import java.util.Map;
import java.util.Objects;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.regex.Pattern;

/**
 * What a device has.
 *
 * @param cursor it has all rows up to this number
 * @param early the ranges of its early rows, as the last number of each by its first. They only
 *     spare it a repeat, and never move the cursor.
 * @param resume the text that the device has passed, or null if that was a plain cursor
 */
record Position(long cursor, Map<Long, Long> early, String resume) {
  /** How many early rows a device may have in all, with those that wait only for a recent gap. */
  static final int SENT_ROWS_MAX = 10_000;

  /** This keeps a resume at about 1 kB. The rows of later ranges are sent again. */
  static final int RESUME_RANGES_MAX = 200;

  private static final Pattern CURSOR = Pattern.compile("\\d{1,19}");

  /** After the cursor, each range has the count of the numbers skipped before it, and its own. */
  private static final Pattern RESUME =
      Pattern.compile("r\\d{1,19}(\\.\\d{1,19}-[1-9]\\d{0,4}){0," + RESUME_RANGES_MAX + "}");

  /** Throws INVALID_ARGUMENT unless the value is a cursor, a resume or null. */
  static Position parse(Object given) {
    String text = Objects.toString(given, "0");
    if (text.startsWith("r")) return parseResume(text);
    if (CURSOR.matcher(text).matches() && Long.parseUnsignedLong(text) >= 0)
      return new Position(Long.parseLong(text), Map.of(), null);
    throw refusal("a cursor must be an integer from 0 to 2^63-1", text);
  }

  /** {@code early} has at most SENT_ROWS_MAX numbers, all above the cursor. */
  static String resumeOf(long cursor, SortedMap<Long, Long> early) {
    var text = new StringBuilder("r").append(cursor);
    long before = cursor;
    var ranges = early.entrySet().iterator();
    for (int count = 0; count < RESUME_RANGES_MAX && ranges.hasNext(); count++) {
      var range = ranges.next();
      long first = range.getKey();
      text.append('.').append(first - before - 1).append('-').append(range.getValue() - first + 1);
      before = range.getValue();
    }
    return text.toString();
  }

  private static Position parseResume(String text) {
    String rule = "a resume must be that of a page, unchanged";
    if (!RESUME.matcher(text).matches()) throw refusal(rule, text);
    String[] words = text.substring(1).split("[.-]");
    long cursor = Long.parseUnsignedLong(words[0]);
    if (cursor < 0) throw refusal(rule, text);
    var early = new TreeMap<Long, Long>();
    long last = cursor;
    int total = 0;
    for (int at = 1; at < words.length; at += 2) {
      long skipped = Long.parseUnsignedLong(words[at]);
      int count = Integer.parseInt(words[at + 1]);
      boolean overflows = skipped < 0 || skipped > Long.MAX_VALUE - last - count;
      total += count;
      if (overflows || total > SENT_ROWS_MAX) throw refusal(rule, text);
      last += skipped + count;
      early.put(last - count + 1, last);
    }
    return new Position(cursor, early, text);
  }

  private static RuntimeException refusal(String rule, String text) {
    return Errors.withArgument("cursor", Errors.invalid("%s, got %.40s".formatted(rule, text)));
  }
}
