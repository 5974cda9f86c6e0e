package seqsvr;

import java.util.Set;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.ThreadFactory;
import java.util.function.Supplier;

/** The limits and the connection that a feed's devices share. An idle feed holds no thread. */
final class FeedRuntime<Row> {
  /** Limits the requests in each of a feed's queues. */
  static final int WAITING_MAX = 100_000;

  /** How many calls of deliver may block at once. Further devices wait for a free slot. */
  static final int DELIVERIES_MAX = 1_000;

  /** An unused connection ends after this time. */
  static final long IDLE_MAX_MS = 2_000;

  private static final ThreadFactory THREADS =
      Thread.ofVirtual().name("seqsvr-feed").inheritInheritableThreadLocals(false).factory();

  /**
   * Runs each task on a new virtual thread. A callback thus finds no session or tenant in a
   * thread-local value.
   */
  static final Executor NEW_THREAD = task -> THREADS.newThread(task).start();

  final KeepAlive keepAlive = new KeepAlive();
  final CallbackQueue<Supplier<Scan.Result<Row>>, Scan.Result<Row>> reads;

  /** Devices only take its slots. */
  final CallbackQueue<Void, Void> deliveries;

  /** It is null without the mark. */
  final Marks marks;

  final Watches watches;
  final Owners owners;
  final CounterCheck check = new CounterCheck();
  final Gaps gaps = new Gaps();

  /** The long polls, follows and calls of syncMany, which close() must end. */
  final Set<Waiter> waiting = ConcurrentHashMap.newKeySet();

  private volatile boolean isClosed;

  FeedRuntime(
      SeqClient client,
      Feed.RaiseMarks raiseMarks,
      int concurrency,
      long timeoutMs,
      boolean isShared) {
    reads =
        new CallbackQueue<>(
            new CallbackQueue.Limits("read", concurrency, 1, timeoutMs, "TIMEOUT", isShared),
            only -> only.getFirst().request.get());
    deliveries =
        new CallbackQueue<>(
            new CallbackQueue.Limits("deliver", DELIVERIES_MAX, 1, timeoutMs, null, false), null);
    marks =
        raiseMarks == null
            ? null
            : new Marks(new Raises(this, raiseMarks, timeoutMs), client.delays);
    watches = new Watches(client, this);
    owners = new Owners(client);
  }

  void close() {
    isClosed = true;
    keepAlive.close();
    for (Waiter waiter : waiting) waiter.end(closed());
    watches.disconnect(); // The caller may close the client next.
  }

  boolean isClosed() {
    return isClosed;
  }

  void checkOpen() {
    if (isClosed) throw closed();
  }

  /** Returns the exception that the caller gets for a failed future or callback. */
  static RuntimeException errorOf(Throwable error) {
    Throwable cause = causeOf(error);
    if (cause instanceof RuntimeException unchecked) return unchecked;
    return new Errors.Failed("UNAVAILABLE", "a callback of the feed failed: " + cause, cause);
  }

  static Throwable causeOf(Throwable error) {
    boolean isWrapper = error instanceof CompletionException || error instanceof ExecutionException;
    return isWrapper ? causeOf(error.getCause()) : error;
  }

  static RuntimeException exhausted(String message) {
    return new Errors.Failed("RESOURCE_EXHAUSTED", message, null);
  }

  private static RuntimeException closed() {
    return new Errors.Failed("CLOSED", "the feed is closed", null);
  }

  /** A shared thread must not inherit the thread-local values of the caller that started it. */
  static Thread.Builder.OfPlatform platformThreads() {
    return Thread.ofPlatform().inheritInheritableThreadLocals(false);
  }
}
