package seqsvr;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeoutException;

/** The threads, limits and connection that a feed's devices share. An idle feed holds none. */
final class FeedRuntime {
  /** Limits the requests in each of a feed's queues. */
  static final int WAITING_MAX = 100_000;

  /** Each page on its way to a device has a thread. Further devices wait for their turn. */
  private static final int DELIVERIES_MAX = 1_000;

  private static final int EVENT_THREADS = 4;
  private static final long IDLE_MAX_MS = 2_000;

  /** Runs the application's callbacks. Turns limit how many there are. */
  static final Executor CALLBACKS = Executors.newCachedThreadPool(FeedRuntime::newThread);

  /** Runs the steps between the callbacks. A device has at most one of them waiting. */
  final ThreadPoolExecutor events = newEventPool();

  final Turns reads;
  final Turns deliveries;

  /** It is null without the mark. */
  final Marks marks;

  private final SeqClient client;
  private final Set<FeedDevice<?, ?>> listening = new HashSet<>();
  private Follower follower;
  private Deadline idleEnd;
  private volatile boolean isClosed;

  FeedRuntime(SeqClient client, Feed.RaiseMarks raiseMarks, int concurrency, long timeoutMs) {
    this.client = client;
    reads = new Turns(concurrency, timeoutMs);
    deliveries = new Turns(DELIVERIES_MAX, timeoutMs);
    Feed.RaiseMarks whileOpen =
        batch -> {
          if (isClosed) throw closed();
          return raiseMarks.raise(batch);
        };
    marks = raiseMarks == null ? null : new Marks(new Raises(whileOpen, timeoutMs));
  }

  synchronized Follower join(FeedDevice<?, ?> device) {
    if (isClosed) throw closed();
    // The follower may block its workers to check a cursor, so it gets its own.
    if (follower == null) follower = new Follower(client, newEventPool());
    listening.add(device);
    return follower;
  }

  /** The connection outlasts the gap between two long polls. */
  synchronized void leave(FeedDevice<?, ?> device) {
    if (!listening.remove(device) || !listening.isEmpty()) return;
    idleEnd = Deadline.inMs(IDLE_MAX_MS);
    after(IDLE_MAX_MS, this::closeIfIdle);
  }

  void close() {
    List<FeedDevice<?, ?>> devices;
    synchronized (this) {
      isClosed = true;
      devices = List.copyOf(listening);
    }
    devices.forEach(device -> device.fail(closed()));
    closeIfIdle();
  }

  void after(long delayMs, Runnable step) {
    CompletableFuture.delayedExecutor(delayMs, MILLISECONDS, events).execute(step);
  }

  /** Returns the exception that the caller gets for a failed future or callback. */
  static RuntimeException errorOf(Throwable error) {
    if (error instanceof CompletionException || error instanceof ExecutionException)
      return errorOf(error.getCause());
    if (error instanceof RuntimeException unchecked) return unchecked;
    if (error instanceof TimeoutException) return exhausted("had no turn within the timeout");
    return new Errors.Failed("UNAVAILABLE", "a callback of the feed failed: " + error, error);
  }

  static RuntimeException exhausted(String what) {
    return new Errors.Failed("RESOURCE_EXHAUSTED", "a callback of the feed " + what, null);
  }

  private synchronized void closeIfIdle() {
    if (follower == null || !(isClosed || (listening.isEmpty() && idleEnd.hasPassed()))) return;
    follower.close();
    follower = null;
  }

  private static RuntimeException closed() {
    return new Errors.Failed("CLOSED", "the feed is closed", null);
  }

  private static ThreadPoolExecutor newEventPool() {
    var queue = new LinkedBlockingQueue<Runnable>();
    var pool =
        new ThreadPoolExecutor(
            EVENT_THREADS, EVENT_THREADS, IDLE_MAX_MS, MILLISECONDS, queue, FeedRuntime::newThread);
    pool.allowCoreThreadTimeOut(true);
    return pool;
  }

  /** A shared thread must not inherit the thread-local values of the caller that started it. */
  private static Thread newThread(Runnable task) {
    var thread = new Thread(null, task, "seqsvr-feed", 0, false);
    thread.setDaemon(true);
    return thread;
  }
}
