package seqsvr;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.HexFormat;
import java.util.Objects;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.zip.CRC32;

/**
 * What a device has.
 *
 * @param cursor it has all rows up to this number
 * @param early the ranges of its early rows, as the last number of each by its first. They only
 *     spare it a repeat, and never move the cursor.
 * @param checksum names its id. It is null for a number, and for a resume without a suffix.
 * @param purged the device never had a row whose tombstone is at or below this number
 * @param skip null if its next read must begin at the cursor
 * @param resume the text that it has passed, or null if that was a number or came from resumeAt
 */
record Position(
    long cursor,
    SortedMap<Long, Long> early,
    String checksum,
    long purged,
    Skip skip,
    String resume) {
  /**
   * Until a time, a device's reads may begin above its early rows instead of at its cursor. That is
   * on the wall clock, because the next poll may reach another process.
   */
  record Skip(long upTo, long untilMs) {}

  /** How many early rows a device may have in all, with those that wait only for a recent gap. */
  static final int SENT_ROWS_MAX = 10_000;

  /** This keeps a resume at about 1 kB. The rows of later ranges are sent again. */
  static final int RESUME_RANGES_MAX = 200;

  private static final Pattern SEPARATOR = Pattern.compile("[.-]");
  private static final Pattern NUMBER = Pattern.compile("(\\d{1,19})|r(\\d{1,19})~v");

  /** "The format of resume" in docs/reader-protocol.md explains the parts. */
  private static final Pattern RESUME =
      Pattern.compile(
          "r(\\d{1,19})((?:\\.\\d{1,19}-[1-9]\\d{0,4}){0,%d})".formatted(RESUME_RANGES_MAX)
              + "(?:~([\\da-f]{8})(?:~p(\\d{1,19}))?(?:~s(\\d{1,19})-(\\d{1,15}))?)?");

  /** Throws INVALID_ARGUMENT unless the value is a number, a resume or null. */
  static Position parse(Object given) {
    String text = Objects.toString(given, "0");
    try {
      Matcher number = NUMBER.matcher(text);
      if (number.matches()) {
        long cursor = Long.parseLong(Objects.requireNonNullElse(number.group(1), number.group(2)));
        return new Position(cursor, new TreeMap<>(), null, 0, null, null);
      }
      Matcher resume = RESUME.matcher(text);
      if (resume.matches()) return parseResume(resume);
    } catch (NumberFormatException | ArithmeticException _) {
      throw malformed(text);
    }
    throw malformed(text);
  }

  /** Parses what a device has passed to a feed. One with early rows takes no number but 0. */
  static Position parse(Object given, boolean isEarly) {
    Position position = parse(given);
    if (!isEarly || position.cursor == 0 || given.toString().startsWith("r")) return position;
    throw refusal(
        "a feed with early rows takes the resume of a page, or 0, got the number "
            + position.cursor
            + ": if the device has all rows up to that number, pass it through Feed.resumeAt");
  }

  /** Returns eight hexadecimal digits that are the same in all libraries. */
  static String checksumOf(Object id) {
    var crc = new CRC32();
    crc.update(bytesOf(id));
    return HexFormat.of().toHexDigits((int) crc.getValue());
  }

  static byte[] bytesOf(Object id) {
    return id instanceof byte[] bytes ? bytes : id.toString().getBytes(UTF_8);
  }

  /** Returns the error that tells a device to discard its copy. */
  static RuntimeException restartError(String cause) {
    String message = cause + ": the device must discard its rows, and start from 0";
    var error = new Errors.Failed("OUT_OF_RANGE", message, null);
    return Errors.withArgument("cursor", new Follower.CursorAheadException(error));
  }

  /** Writes a resume. {@code early} has at most SENT_ROWS_MAX numbers, all above the cursor. */
  String toResume() {
    var text = new StringBuilder("r").append(cursor);
    long before = cursor;
    var ranges = early.entrySet().iterator();
    for (int count = 0; count < RESUME_RANGES_MAX && ranges.hasNext(); count++) {
      var range = ranges.next();
      long first = range.getKey();
      text.append('.').append(first - before - 1).append('-').append(range.getValue() - first + 1);
      before = range.getValue();
    }
    text.append('~').append(checksum);
    if (purged > cursor) text.append("~p").append(purged);
    if (skip != null && !ranges.hasNext())
      text.append("~s").append(skip.upTo).append('-').append(skip.untilMs);
    return text.toString();
  }

  private static Position parseResume(Matcher parts) {
    long cursor = Long.parseLong(parts.group(1));
    String[] words = SEPARATOR.split(parts.group(2));
    var early = new TreeMap<Long, Long>();
    long last = cursor;
    int total = 0;
    for (int at = 1; at < words.length; at += 2) {
      int count = Integer.parseInt(words[at + 1]);
      total += count;
      if (total > SENT_ROWS_MAX) throw malformed(parts.group());
      last = Math.addExact(Math.addExact(last, Long.parseLong(words[at])), count);
      early.put(last - count + 1, last);
    }
    long purged = Long.parseLong(Objects.requireNonNullElse(parts.group(4), "0"));
    Skip skip =
        parts.group(5) == null
            ? null
            : new Skip(Long.parseLong(parts.group(5)), Long.parseLong(parts.group(6)));
    return new Position(cursor, early, parts.group(3), purged, skip, parts.group());
  }

  private static RuntimeException malformed(String text) {
    String rule =
        text.startsWith("r")
            ? "a resume must be that of a page, unchanged"
            : "a cursor must be an integer from 0 to 2^63-1";
    return refusal("%s, got %.40s".formatted(rule, text));
  }

  private static RuntimeException refusal(String message) {
    return Errors.withArgument("cursor", Errors.invalid(message));
  }
}
