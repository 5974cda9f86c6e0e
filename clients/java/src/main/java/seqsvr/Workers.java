package seqsvr;

import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * Runs tasks that may block, but must not throw. Only one thread starts at a time, so thousands of
 * short tasks share a few threads, and each task that blocks soon has its own.
 */
final class Workers implements Executor {
  /** Further tasks wait for a thread. A device has at most one task waiting. */
  private static final int THREADS_MAX = 2 * FeedRuntime.DELIVERIES_MAX;

  private final Executor threads;
  private final Queue<Runnable> waiting = new ConcurrentLinkedQueue<>();
  private final AtomicBoolean isStarting = new AtomicBoolean();
  private final AtomicInteger threadCount = new AtomicInteger();

  Workers(Executor threads) {
    this.threads = threads;
  }

  @Override
  public void execute(Runnable task) {
    waiting.add(task);
    requestThread();
  }

  private void requestThread() {
    if (waiting.isEmpty() || threadCount.get() >= THREADS_MAX || isStarting.getAndSet(true)) return;
    try {
      threads.execute(this::work);
    } catch (OutOfMemoryError noThread) {
      isStarting.set(false); // The running threads take the tasks, and the next task tries again.
    }
  }

  private void work() {
    threadCount.incrementAndGet();
    isStarting.set(false);
    for (Runnable task; (task = waiting.poll()) != null; ) {
      requestThread();
      task.run();
      Thread.interrupted(); // One task's interrupt must not reach the next.
    }
    threadCount.decrementAndGet();
    requestThread();
  }
}
