package seqsvr;

import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static seqsvr.SeqClient.LOG;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;

/**
 * Runs a feed's steps in order on one thread, which owns the state of its devices and queues. A
 * step NEVER blocks or calls the application. Each device has at most a few steps waiting.
 */
final class EventLoop implements Executor {
  private final ScheduledThreadPoolExecutor thread =
      new ScheduledThreadPoolExecutor(1, FeedRuntime::newThread);

  EventLoop() {
    thread.setMaximumPoolSize(1);
    thread.setKeepAliveTime(FeedRuntime.IDLE_MAX_MS, MILLISECONDS);
    thread.allowCoreThreadTimeOut(true);
    thread.setRemoveOnCancelPolicy(true);
  }

  @Override
  public void execute(Runnable step) {
    thread.execute(() -> guard(step));
  }

  Future<?> at(Deadline time, Runnable step) {
    return thread.schedule(() -> guard(step), time.leftNs(), NANOSECONDS);
  }

  /** Completes a future at the deadline. Unlike completeOnTimeout, it does so on this loop. */
  CompletableFuture<Void> completeAt(Deadline time, CompletableFuture<Void> future) {
    Future<?> timer = at(time, () -> future.complete(null));
    future.whenComplete((_, _) -> timer.cancel(false));
    return future;
  }

  private static void guard(Runnable step) {
    try {
      step.run();
    } catch (RuntimeException | Error error) {
      LOG.log(WARNING, "a step of a feed failed", error);
    }
  }
}
