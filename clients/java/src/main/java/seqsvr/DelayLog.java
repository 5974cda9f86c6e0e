package seqsvr;

import static java.lang.System.Logger.Level.WARNING;

import java.util.HashMap;
import java.util.HashSet;
import java.util.Locale;
import java.util.Map;
import java.util.Set;

/** Logs the causes of late messages that no server can see. */
final class DelayLog {
  /** A client logs each cause at most this often for one counter. */
  private static final long LOG_EVERY_MS = 60_000;

  /** How many counters it names for one cause in that time. */
  private static final int LOGGED_COUNTERS_MAX = 10;

  /** A transaction that holds a mark for this long delays messages noticeably. */
  private static final long HELD_MARK_MS = 5_000;

  private static final long SLOW_SLOT_MS = 2_000;

  private final Clock clock;
  private final Map<String, Logged> logged = new HashMap<>();

  DelayLog(Clock clock) {
    this.clock = clock;
  }

  void noteLateRecord(Counter counter) {
    log(
        "a-writer-is-slow",
        "a record of %s was late, so it is stored again under a new number. Look for locks"
            + " and a full connection pool in its database, or allow more time with"
            + " 'seqctl lease set --write-timeout'",
        counter.shown());
  }

  /** A device waits for a mark that has not moved for {@code heldMs}. */
  void noteHeldMark(String id, long mark, long heldMs) {
    if (heldMs < HELD_MARK_MS) return;
    log(
        "a-transaction-holds-the-mark",
        "the mark of %s has stayed at %d for %d s, because an open transaction has written to that"
            + " counter, or because a replica lags. Its cursors wait until you end such a"
            + " transaction, which seqsvr_mark.holders(id) finds in PostgreSQL, and"
            + " seqsvr_mark_holders(id) in MySQL",
        Texts.printable(id),
        mark,
        heldMs / 1_000);
  }

  void noteSlotWait(String id, long waitedMs) {
    if (waitedMs < SLOW_SLOT_MS) return;
    log(
        "reads-wait-for-a-slot",
        "a read of %s waited %d s for a slot of its feed. Make the feed's query faster, or raise"
            + " its concurrency",
        Texts.printable(id),
        waitedMs / 1_000);
  }

  void noteGaps(String id, boolean haveRowsAppeared) {
    String format =
        haveRowsAppeared
            ? "the cursor of %s waits often or long for numbers whose rows appear late. Probably a"
                + " write runs inside a transaction that the client does not know, or the feed"
                + " reads a replica: use transaction(), and read the primary"
            : "the cursor of %s often waits for numbers whose rows never appear. Probably rows are"
                + " filtered, edited or deleted, or several ids share its counter: early rows with"
                + " a resume avoid the delay";
    log("a-number-has-no-row", format, Texts.printable(id));
  }

  /** Takes each format for one cause. The first value names the counter. */
  private void log(String section, String format, Object... values) {
    if (!isDue(format, values[0])) return;
    String message = String.format(Locale.ROOT, format, values);
    SeqClient.LOG.log(WARNING, message + ". See docs/late-messages.md#" + section);
  }

  private synchronized boolean isDue(String cause, Object id) {
    long nowMs = clock.now().monotonicMs();
    Logged known = logged.get(cause);
    if (known == null || nowMs >= known.untilMs()) {
      known = new Logged(nowMs + LOG_EVERY_MS, new HashSet<>());
      logged.put(cause, known);
    }
    return known.ids().size() < LOGGED_COUNTERS_MAX && known.ids().add(id);
  }

  private record Logged(long untilMs, Set<Object> ids) {}
}
