package seqsvr;

import java.util.ArrayList;
import java.util.List;
import seqsvr.Position.Skip;

/** Turns the results of one device's reads into pages. */
final class Paging<Row> {
  /** A page cannot end between the rows of one number, so a read fails above this limit. */
  static final int ROWS_PER_NUMBER_MAX = 10_000;

  /** How many rows above the stable number a device receives. Further rows wait for it. */
  private static final int EARLY_ROWS_MAX = 2_000;

  /** The factor by which a read grows if it held no complete number to send. */
  private static final int LIMIT_GROWTH = 4;

  final boolean isEarly;
  private final int size;
  private final String checksum;

  /** Whether the device has brought no resume, and has received nothing yet. */
  private boolean isNew;

  private long purgedAtStart;
  private Skip skip;

  /** The rows above the cursor that the device has received. */
  private final SentRows sent;

  private int sentCount;

  /** How many of the sent rows were above the stable number at the last read. */
  private int unstableCount;

  /** How many rows a read takes beyond those that the device has. */
  private int room;

  long cursor;

  /** Whether the last page has left out rows that the device may receive now. */
  boolean hasRest;

  Paging(Position position, String checksum, int size, boolean isEarly) {
    this.checksum = checksum;
    isNew = position.resume() == null;
    purgedAtStart = position.purged();
    skip = position.skip();
    this.size = size;
    this.isEarly = isEarly;
    cursor = position.cursor();
    sent = new SentRows(position.early());
    sentCount = sent.countAbove(0);
    room = usualRoom();
  }

  int limit() {
    return sentCount + room;
  }

  /** Returns whether the device may receive a further row above the stable number. */
  boolean acceptsEarlyRows() {
    return acceptsStableRows() && unstableCount < EARLY_ROWS_MAX;
  }

  /** Returns whether a scan has found only rows that the device has, and cannot move its cursor. */
  boolean findsNothingNew(Scan<Row> scan) {
    return passedBy(scan) == cursor && scan.groups.keySet().stream().allMatch(sent::has);
  }

  /** Returns what a read may skip, or null. Another process with a wrong clock may have set it. */
  Skip skipAt(long wallMs) {
    if (skip == null || skip.upTo() <= cursor) return null;
    return wallMs < skip.untilMs() && skip.untilMs() <= wallMs + Gaps.PAUSE_MAX_MS ? skip : null;
  }

  /**
   * Returns whether a scan may move the cursor past a purged row. Recent numbers that all have rows
   * hide none.
   */
  boolean mayPassPurge(Scan<Row> scan, boolean isNextRecent) {
    long passed = passedBy(scan);
    if (isNew || passed <= cursor) return false;
    return !isNextRecent || scan.groups.headMap(passed, true).size() < passed - cursor;
  }

  /**
   * Takes the highest purged number, and returns whether the device may have missed a tombstone. A
   * number above safe is judged later, because a writer can still add a tombstone below it. No
   * cursor passes it meanwhile.
   */
  boolean hasMissedPurge(long purged, long safe) {
    if (isNew) purgedAtStart = Math.min(purged, safe);
    return purged <= safe && purged > Math.max(cursor, purgedAtStart);
  }

  /** Returns the page of a device that has nothing to read. */
  Feed.Page<Row> emptyPage() {
    return pageOf(new ArrayList<>(), false);
  }

  /**
   * Makes a page from a complete scan. Returns null if that needs a scan with a higher limit. Until
   * {@code skipUntilMs}, reads may leave out what the device has behind the gap.
   */
  Feed.Page<Row> cut(Scan<Row> scan, long skipUntilMs) {
    long passed = passedBy(scan);
    long highestBefore = sent.endOfRange(Long.MAX_VALUE);
    // A resume says which numbers the device has, but not how many rows share them.
    for (var group : scan.groups.entrySet())
      if (sent.has(group.getKey())) sent.add(group.getKey(), group.getValue().size());
    recount(scan.safe);
    var rows = new ArrayList<Row>();
    long leftOut = take(scan, passed, rows);
    boolean isRestPassed = leftOut > 0 && leftOut <= passed;
    boolean acceptsRest = isRestPassed || (leftOut > 0 && accepts(leftOut, scan.safe));
    if (rows.isEmpty() && acceptsRest && (limit() > scan.limit || grow(leftOut, passed)))
      return null;
    long after = cursor;
    cursor = isRestPassed ? leftOut - 1 : passed;
    sent.dropUpTo(cursor);
    recount(scan.safe);
    room = usualRoom();
    boolean more = isRestPassed || (leftOut > 0 && isEarly);
    hasRest = more && (cursor > after || (acceptsRest && !rows.isEmpty()));
    isNew &= cursor == after && rows.isEmpty();
    if (!rows.isEmpty() || scan.cursor == after) {
      // A number that these rows have overtaken is read once more. Its row may be a moment late.
      long upTo = Math.min(sent.endOfRange(highestBefore), scan.safe);
      if (leftOut > 0) upTo = Math.min(upTo, leftOut - 1);
      skip = skipUntilMs > 0 && upTo > cursor ? new Skip(upTo, skipUntilMs) : null;
    }
    return pageOf(rows, more);
  }

  /** A scan that has skipped rows never moves the cursor. */
  private long passedBy(Scan<Row> scan) {
    return scan.cursor == cursor ? scan.passed() : cursor;
  }

  /** Adds the rows to send. Returns the first number left out, or 0 at the end of the table. */
  private long take(Scan<Row> scan, long passed, List<Row> rows) {
    for (var group : scan.groups.entrySet()) {
      long seq = group.getKey();
      int count = group.getValue().size();
      if (seq == scan.leftOut) break;
      if (seq > passed && sent.has(seq)) continue;
      if (seq > passed && !accepts(seq, scan.safe)) return seq;
      if (!rows.isEmpty() && rows.size() + count > size) return seq;
      rows.addAll(group.getValue());
      if (seq <= passed) continue;
      sent.add(seq, count);
      sentCount += count;
      if (seq > scan.safe) unstableCount += count;
    }
    return scan.leftOut;
  }

  private boolean accepts(long seq, long safe) {
    return seq <= safe ? acceptsStableRows() : acceptsEarlyRows();
  }

  /** Rows that wait only for a recent gap do not count towards EARLY_ROWS_MAX. */
  private boolean acceptsStableRows() {
    return isEarly && sentCount < Position.SENT_ROWS_MAX;
  }

  private void recount(long safe) {
    sentCount = sent.countAbove(0);
    unstableCount = sent.countAbove(safe);
  }

  /** Makes room for all rows of a number. Returns false if they must wait for the cursor. */
  private boolean grow(long seq, long passed) {
    if (seq > passed && room > EARLY_ROWS_MAX) return false;
    if (room > ROWS_PER_NUMBER_MAX)
      throw Errors.invalid(
          "over %s rows share the number %s: give them new numbers, 500 rows at a time"
              .formatted(ROWS_PER_NUMBER_MAX, seq));
    room = Math.min(room * LIMIT_GROWTH, ROWS_PER_NUMBER_MAX + 1);
    return true;
  }

  /** The extra row shows whether the last number of a full page is complete. */
  private int usualRoom() {
    return size + 1;
  }

  private Feed.Page<Row> pageOf(List<Row> rows, boolean more) {
    var position = new Position(cursor, sent.ranges, checksum, purgedAtStart, skip, null);
    return new Feed.Page<>(rows, Long.toString(cursor), position.toResume(), more);
  }
}
