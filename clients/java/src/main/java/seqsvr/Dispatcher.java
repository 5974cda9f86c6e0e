package seqsvr;

import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static seqsvr.SeqClient.LOG;

import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * Runs callbacks on the application's executor, which may reject, discard or block a task. The
 * callbacks wait here and any task can take them, so a lost task loses nothing. Each reader has at
 * most one read and one error waiting.
 */
final class Dispatcher {
  private static final long RESUBMIT_EVERY_MS = 1_000;

  /** A task then returns its thread, which the application may need for other work. */
  private static final long TURN_MAX_MS = 1_000;

  private final Executor workers;
  private final Queue<Runnable> waiting = new ConcurrentLinkedQueue<>();

  /** Whether a task is expected to start. Each task submits the next, so no queue is flooded. */
  private final AtomicBoolean isSubmitted = new AtomicBoolean();

  private final ScheduledThreadPoolExecutor submitter;

  /** False for an executor that runs every task on its caller's thread. */
  private volatile boolean hasThreads;

  private Deadline nextWarning = Deadline.inMs(0);

  Dispatcher(Executor workers, ThreadFactory threads) {
    submitter = new ScheduledThreadPoolExecutor(1, threads, new ThreadPoolExecutor.DiscardPolicy());
    this.workers = workers;
    hasThreads = workers instanceof ThreadPoolExecutor;
    submitter.scheduleWithFixedDelay(this::submit, 0, RESUBMIT_EVERY_MS, MILLISECONDS);
  }

  void run(Runnable callback) {
    waiting.add(callback);
    requestWorker();
  }

  boolean isShutDown() {
    try {
      return workers instanceof ExecutorService service && service.isShutdown();
    } catch (IllegalStateException | UnsupportedOperationException managed) {
      return false; // An executor that a container manages does not reveal its state.
    }
  }

  void close() {
    submitter.shutdown();
  }

  private void requestWorker() {
    if (!waiting.isEmpty() && !isSubmitted.getAndSet(true)) submitter.execute(this::submit);
  }

  private void submit() {
    Thread caller = Thread.currentThread();
    Runnable task =
        () -> {
          if (Thread.currentThread() != caller) hasThreads = true;
          // Under CallerRunsPolicy, one slow reader on this thread would stop all the others.
          else if (hasThreads) return;
          work();
        };
    try {
      if (waiting.isEmpty()) {
        isSubmitted.set(false);
        requestWorker();
      } else if (isShutDown()) {
        work(); // The readers must still get their errors.
      } else {
        workers.execute(task);
      }
    } catch (RuntimeException | Error error) {
      if (!nextWarning.hasPassed()) return;
      nextWarning = Deadline.inMs(RESUBMIT_EVERY_MS);
      LOG.log(WARNING, "the follower's executor rejected a task, so readers wait: " + error);
    }
  }

  private void work() {
    isSubmitted.set(false);
    Deadline turn = Deadline.inMs(TURN_MAX_MS);
    for (Runnable callback; (callback = waiting.poll()) != null; ) {
      requestWorker();
      try {
        callback.run();
      } catch (Throwable error) {
        LOG.log(WARNING, "a reader's callback failed", error);
      }
      // One reader's interrupt must not reach the next.
      if (turn.hasPassed() || Thread.currentThread().isInterrupted()) break;
    }
    requestWorker();
  }
}
