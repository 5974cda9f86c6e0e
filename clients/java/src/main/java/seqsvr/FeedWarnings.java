package seqsvr;

import static java.lang.System.Logger.Level.WARNING;

import java.util.Locale;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Pattern;

/** Warns of the mistakes of endpoints that a feed can see, once of each. */
final class FeedWarnings {
  private static final Pattern UUID = Pattern.compile("[\\da-f]{8}(-[\\da-f]{4}){3}-[\\da-f]{12}");

  /** Matches the names of Tomcat's and Jetty's pooled threads, but not of their virtual ones. */
  private static final Pattern REQUEST_THREAD = Pattern.compile("http.*-exec-\\d+|qtp\\d+-\\d+");

  private final Set<String> logged = ConcurrentHashMap.newKeySet();

  /** The database gives both spellings of a UUID one mark, but as keys they are two counters. */
  void checkSpelling(String id, Counter counter) {
    String lower = id.toLowerCase(Locale.ROOT);
    if (id.equals(lower) || !UUID.matcher(lower).matches()) return;
    if (String.valueOf(counter.name()).contains(lower)) return;
    warnOnce(
        "the id '%s' is a UUID in upper case. If its writers use lower case, the feed raises their"
            + " mark to the number of another counter, and their writes fail: pass the id as the"
            + " database stores it",
        id);
  }

  void checkReadingThread() {
    if (!Spring.hasSession() || Spring.isInTestTransaction()) return;
    warnOnce(
        "read runs on a thread to which Spring has bound a session, whose cached entities can hide"
            + " edits from devices: make the feed shared, or set spring.jpa.open-in-view=false");
  }

  void checkWaitingThread() {
    if (!REQUEST_THREAD.matcher(Thread.currentThread().getName()).matches()) return;
    warnOnce(
        "sync waits on a request thread, so waiting devices can block all other requests: return"
            + " the future of syncAsync instead. If read needs a thread-local value, such as a"
            + " tenant, carry it with Feed.context");
  }

  void warnOfUnusedContext() {
    warnOnce(
        "a shared feed never uses its context, so read has no tenant, and cursors can pass rows"
            + " that it does not see: remove shared(true) under row-level security, and otherwise"
            + " remove the context");
  }

  private void warnOnce(String format, Object... values) {
    if (logged.add(format)) SeqClient.LOG.log(WARNING, format.formatted(values));
  }
}
