package seqsvr;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.function.Supplier;

/** The threads, limits and connection that a feed's devices share. An idle feed holds none. */
final class FeedRuntime<Row> {
  /** Limits the requests in each of a feed's queues. */
  static final int WAITING_MAX = 100_000;

  /** How many calls of deliver may block at once. Further devices wait for a free slot. */
  static final int DELIVERIES_MAX = 1_000;

  /** An unused thread or connection ends after this time. */
  static final long IDLE_MAX_MS = 2_000;

  /** Runs shared reads, which must find no session or tenant in a thread-local value. */
  static final Executor NEW_THREAD = task -> newThread(task).start();

  final EventLoop loop = new EventLoop();
  final KeepAlive keepAlive = new KeepAlive();

  /** Runs unshared reads and raises, whose queues limit how many there are. */
  final Executor threads =
      new ThreadPoolExecutor(
          0,
          Integer.MAX_VALUE,
          IDLE_MAX_MS,
          MILLISECONDS,
          new SynchronousQueue<>(),
          FeedRuntime::newThread);

  /** Passes pages and errors to the application. */
  final Executor workers = new Workers(threads);

  /** A request starts its read. */
  final CallbackQueue<Supplier<CompletableFuture<Scan.Result<Row>>>, Scan.Result<Row>> reads;

  /** The answer grants a slot, which the device holds until it completes its request. */
  final CallbackQueue<CompletableFuture<Void>, Void> deliveries;

  /** It is null without the mark. */
  final Marks marks;

  final Watches watches;
  final Owners owners;
  final CounterCheck check = new CounterCheck();
  final Gaps gaps = new Gaps();

  /** The ends of the long polls, follows and calls of syncMany, which close() must fail. */
  final Set<CompletableFuture<?>> waiting = new HashSet<>();

  volatile boolean isClosed;

  FeedRuntime(SeqClient client, Feed.RaiseMarks raiseMarks, int concurrency, long timeoutMs) {
    reads =
        new CallbackQueue<>(
            loop,
            new CallbackQueue.Limits("read", concurrency, 1, timeoutMs, "TIMEOUT"),
            only -> {
              var job = only.getFirst();
              client.delays.noteSlotWait(job.sharingKey.key(), job.waitedMs());
              return job.request.get();
            });
    deliveries =
        new CallbackQueue<>(
            loop,
            new CallbackQueue.Limits("deliver", DELIVERIES_MAX, 1, timeoutMs, null),
            only -> {
              only.getFirst().answer.complete(null);
              return only.getFirst().request;
            });
    marks =
        raiseMarks == null
            ? null
            : new Marks(loop, new Raises(this, raiseMarks, timeoutMs), client.delays);
    watches = new Watches(client, loop);
    owners = new Owners(client, loop);
  }

  void close() {
    isClosed = true;
    keepAlive.close();
    watches.disconnect(); // The caller may close the client next.
    loop.execute(() -> {
      watches.disconnect();
      for (var ended : waiting) ended.completeExceptionally(closed());
    });
  }

  /** Runs the application's code on a worker. The result completes on the event loop. */
  CompletableFuture<Void> call(Runnable callback) {
    return CompletableFuture.runAsync(callback, workers).handleAsync((_, _) -> null, loop);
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

  static <T> CompletableFuture<T> exhausted(String message) {
    return CompletableFuture.failedFuture(new Errors.Failed("RESOURCE_EXHAUSTED", message, null));
  }

  static RuntimeException closed() {
    return new Errors.Failed("CLOSED", "the feed is closed", null);
  }

  /** A shared thread must not inherit the thread-local values of the caller that started it. */
  static Thread newThread(Runnable task) {
    var thread = new Thread(null, task, "seqsvr-feed", 0, false);
    thread.setDaemon(true);
    return thread;
  }
}
