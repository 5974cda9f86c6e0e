package seqsvr;

import java.util.Collection;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;

/**
 * Blocks the thread of one call of a feed. Any other thread may wake that call, or end it, whatever
 * it is waiting for. Each wait then throws the reason.
 */
final class Waiter {
  /**
   * The calls that one event has woken. Their raises and reads start only once ALL of them wait
   * again, so the devices of one message share a query however their threads are scheduled.
   */
  private static final class Crowd {
    /** It includes the thread that wakes the others. */
    final AtomicInteger runningCount = new AtomicInteger(1);

    final CompletableFuture<Void> gathered = new CompletableFuture<>();

    void leave() {
      if (runningCount.decrementAndGet() == 0) gathered.complete(null);
    }
  }

  /** It completes with the reason why the call has ended. */
  final CompletableFuture<RuntimeException> ended = new CompletableFuture<>();

  /** It is null unless the call waits. */
  private Thread thread;

  private Crowd crowd;

  /** Lets each call check again what it is waiting for. */
  static void wakeAll(Collection<Waiter> waiters) {
    var crowd = new Crowd();
    for (Waiter waiter : waiters) waiter.wakeIn(crowd);
    crowd.leave();
  }

  /** Ends the call. Only the first reason counts. */
  void end(RuntimeException why) {
    if (ended.complete(why)) wake();
  }

  /** Returns why the call has ended, or null. */
  RuntimeException reason() {
    return ended.getNow(null);
  }

  void checkRunning() throws InterruptedException {
    if (Thread.interrupted()) throw new InterruptedException();
    if (reason() != null) throw reason();
  }

  /** Returns false if the deadline, which may be null, passes before the condition holds. */
  boolean await(BooleanSupplier condition, Deadline until) throws InterruptedException {
    setThread(Thread.currentThread());
    try {
      while (true) {
        checkRunning();
        if (condition.getAsBoolean()) return true;
        if (until != null && until.hasPassed()) return false;
        // Leaving a crowd can block on a lock, which may use up the permit of a wake.
        if (leaveCrowd()) continue;
        if (until == null) LockSupport.park(this);
        else LockSupport.parkNanos(this, until.leftNs());
      }
    } finally {
      setThread(null);
    }
  }

  void sleep(Deadline until) throws InterruptedException {
    await(() -> false, until);
  }

  /** Returns the result of a future, or throws its error. */
  <T> T await(CompletableFuture<T> future) throws InterruptedException {
    future.whenComplete((_, _) -> wake());
    await(future::isDone, null);
    return resultOf(future);
  }

  /** Runs work on a new thread, which goes on if the call ends first. */
  <T> T call(Supplier<T> work) throws InterruptedException {
    return await(CompletableFuture.supplyAsync(work, FeedRuntime.NEW_THREAD));
  }

  static <T> T resultOf(CompletableFuture<T> done) {
    try {
      return done.join();
    } catch (CompletionException error) {
      if (FeedRuntime.causeOf(error) instanceof Error fatal) throw fatal;
      throw FeedRuntime.errorOf(error);
    }
  }

  /** Runs an action once all calls that were woken together with this one are waiting again. */
  void afterCrowd(Runnable action) {
    Crowd own;
    synchronized (this) {
      own = crowd;
    }
    if (own == null) action.run();
    else own.gathered.thenRun(action);
  }

  /**
   * A call MUST do this before it blocks in any other way, and when it returns. Returns whether it
   * was in a crowd.
   */
  boolean leaveCrowd() {
    Crowd own;
    synchronized (this) {
      own = crowd;
      crowd = null;
    }
    if (own != null) own.leave();
    return own != null;
  }

  private synchronized void setThread(Thread waiting) {
    thread = waiting;
  }

  private void wake() {
    wakeIn(null);
  }

  private void wakeIn(Crowd others) {
    Thread waiting;
    synchronized (this) {
      waiting = thread;
      if (waiting != null && others != null && crowd == null) {
        crowd = others;
        crowd.runningCount.incrementAndGet();
      }
    }
    LockSupport.unpark(waiting);
  }
}
