package seqsvr;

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
    holdEnd = Deadline.inMs(HOLD_BACK_MS);
  }

  /** Blocks until the page is ready, and runs unshared reads on this thread. */
  Feed.Page<Row> run() throws InterruptedException {
    return runFrom(this::begin);
  }

  /** Does only the raise of {@link #run}, after {@link #noteAnswer}. Call it on the event loop. */
  CompletableFuture<Void> raiseOnce() {
    var raised = new CompletableFuture<Void>();
    ended.whenComplete((page, error) -> {
      if (error != null) raised.completeExceptionally(error);
    });
    raise(() -> {
      leaveMark();
      raised.complete(null);
    });
    return raised;
  }

  /** Does only the reads of {@link #run}. */
  Feed.Page<Row> readOnce() throws InterruptedException {
    return runFrom(() -> read(false, ended::complete));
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
    boolean isHeldBack = !holdEnd.hasPassed();
    if (end.hasPassed()) readUnlessIdle();
    else if (canMove() || (!isHeldBack && expectsEarlyRows()))
      read(true, page -> finishOrWait(page, isHeldBack));
    else awaitNews();
  }

  /** A new device reads anyway, in case its rows are above the counter. */
  private void readUnlessIdle() {
    if (paging.cursor == 0 || !isIdle() || runtime.check.takeSample()) read(false, this::finish);
    else finish(paging.emptyPage());
  }

  private void finishOrWait(Feed.Page<Row> page, boolean isHeldBack) {
    boolean hasRows = !page.rows().isEmpty();
    if (isProgress(page) || (hasRows && !isHeldBack)) {
      finish(page);
      return;
    }
    if (hasRows) { // The device does not get this page.
      paging = feed.pagingFrom(position);
      hasHint = true;
    }
    awaitNews();
  }

  /** Returns whether the device would ask for something else after this page. */
  private boolean isProgress(Feed.Page<Row> page) {
    if (hasMoved()) return true;
    // A device that passes plain cursors ignores the resume.
    String resume = position.resume();
    return resume != null && !page.rows().isEmpty() && !page.resume().equals(resume);
  }

  /** Paces a device that would ask for the same page again immediately. */
  private void finish(Feed.Page<Row> page) {
    if (!page.more() || isProgress(page)) ended.complete(page);
    else
      await(runtime.loop.completeAt(holdEnd, new CompletableFuture<>()), _ -> ended.complete(page));
  }

  private void awaitNews() {
    listen();
    boolean endsAtHold = expectsEarlyRows() && holdEnd.leftNs() < end.leftNs();
    awaitDue(endsAtHold ? holdEnd : end, () -> raise(this::readOrWait));
  }
}
