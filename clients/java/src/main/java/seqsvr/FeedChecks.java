package seqsvr;

import static java.lang.System.Logger.Level.WARNING;

import java.util.concurrent.atomic.AtomicBoolean;
import java.util.regex.Pattern;

/** Notices an endpoint that uses a feed on the wrong thread. */
final class FeedChecks {
  /** Matches the names of Tomcat's and Jetty's pooled threads, but not of their virtual ones. */
  private static final Pattern REQUEST_THREAD = Pattern.compile("http.*-exec-\\d+|qtp\\d+-\\d+");

  private final AtomicBoolean hasWarned = new AtomicBoolean();

  void checkReadingThread() {
    if (!Spring.hasSession() || Spring.isInTestTransaction()) return;
    throw Errors.invalid(
        "read must not run on a thread to which Spring has bound a session, whose cached entities"
            + " can hide edits from devices: set spring.jpa.open-in-view=false, or use syncAsync");
  }

  void checkWaitingThread() {
    if (!REQUEST_THREAD.matcher(Thread.currentThread().getName()).matches()) return;
    if (hasWarned.getAndSet(true)) return;
    SeqClient.LOG.log(
        WARNING,
        "sync waits on a request thread, so waiting devices can block all other requests: return"
            + " the future of syncAsync instead. If read needs a thread-local value, such as a"
            + " tenant, carry it with Feed.context");
  }
}
