package seqsvr;

import java.util.ArrayList;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.UnaryOperator;

/** Serves one sync, or one id of syncMany: it finds one page, and may wait for it. */
final class Poll<Id, Row> extends DeviceReader<Id, Row> {
  /** A waiting sync holds an unmoved cursor back, because the device would ask again at once. */
  private static final long HOLD_BACK_MS = 1_000;

  private final boolean mayWait;
  private final Deadline end;
  private final Deadline holdEnd;

  /** The read that a blocked caller must run, or the empty task that ends its wait. */
  private final BlockingQueue<Runnable> callerTasks = new LinkedBlockingQueue<>();

  Poll(Feed<Id, Row> feed, Id id, Object cursor, long waitMs) {
    super(feed, id, cursor);
    mayWait = waitMs > 0;
    end = Deadline.inMs(waitMs);
    holdEnd = end.atMostMs(HOLD_BACK_MS);
  }

  /** Blocks until the page is ready, and runs unshared reads on this thread. */
  Feed.Page<Row> run() throws InterruptedException {
    return runFrom(this::begin);
  }

  /** Does only the raise of {@link #run}, after {@link #noteAnswer}. Call it on the event loop. */
  CompletableFuture<Void> raiseOnce() {
    var raised = new CompletableFuture<Void>();
    ended.whenComplete(
        (page, error) -> {
          if (error != null) raised.completeExceptionally(error);
        });
    raise(
        () -> {
          leaveMark();
          raised.complete(null);
        });
    return raised;
  }

  /** Does only the reads of {@link #run}. */
  Feed.Page<Row> readOnce() throws InterruptedException {
    return runFrom(() -> read(ended::complete));
  }

  private Feed.Page<Row> runFrom(Runnable firstStep) throws InterruptedException {
    start(new Reading(callerTasks::add, UnaryOperator.identity(), true), firstStep);
    try {
      while (!ended.isDone()) callerTasks.take().run();
      return ended.join();
    } catch (RuntimeException error) {
      if (FeedRuntime.causeOf(error) instanceof Error fatal) throw fatal;
      throw FeedRuntime.errorOf(error);
    } finally {
      ended.cancel(false);
    }
  }

  /** Returns at once. A worker completes the result, because dependent stages may block. */
  CompletableFuture<Feed.Page<Row>> runAsync(UnaryOperator<Runnable> context) {
    start(new Reading(runtime.threads, context, false), this::begin);
    var result = new CompletableFuture<Feed.Page<Row>>();
    ended.whenCompleteAsync(
        (page, error) -> {
          if (error == null) result.complete(page);
          else result.completeExceptionally(FeedRuntime.errorOf(error));
        },
        runtime.workers);
    result.whenComplete((page, error) -> ended.cancel(false));
    return result;
  }

  @Override
  void onFailure(Throwable error) {
    ended.completeExceptionally(error);
  }

  @Override
  void onEnd(Throwable error) {
    // A read that the caller has left behind does nothing now, except free its slot.
    for (Runnable read; (read = callerTasks.poll()) != null; ) read.run();
    callerTasks.add(() -> {});
  }

  private void begin() {
    if (mayWait) runtime.waiting.add(ended);
    ask(() -> raise(this::readOrWait));
  }

  private void readOrWait() {
    if (canMove() || end.hasPassed()) readUnlessIdle();
    else if (holdEnd.hasPassed() && expectsEarlyRows()) read(this::endUnlessEmpty);
    else awaitNews();
  }

  /** A new device reads anyway, in case its rows are above the counter. */
  private void readUnlessIdle() {
    if (paging.cursor == 0 || !isIdle() || runtime.check.takeSample()) read(ended::complete);
    else ended.complete(new Feed.Page<>(new ArrayList<>(), Long.toString(safe), false));
  }

  private void endUnlessEmpty(Feed.Page<Row> page) {
    if (page.rows().isEmpty()) awaitNews();
    else ended.complete(page);
  }

  private void awaitNews() {
    listen();
    Deadline until = expectsEarlyRows() ? holdEnd : end;
    await(runtime.loop.completeAt(until, due), none -> raise(this::readOrWait));
  }
}
