package seqsvr;

import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.function.UnaryOperator;

/** Serves one sync, or one id of syncMany: it finds one page, and may wait for it. */
final class Poll<Id, Row> extends DeviceReader<Id, Row> {
  /** A waiting sync holds an unmoved cursor back, because the device would ask again at once. */
  private static final long HOLD_BACK_MS = 1_000;

  /** Ends a poll whose future is done, so the application never sees it. */
  private static final RuntimeException ABANDONED = new CancellationException();

  private final boolean mayWait;
  private final Deadline end;
  private final Deadline holdEnd;

  Poll(Feed<Id, Row> feed, Id id, Object cursor, long waitMs, Waiter waiter) {
    super(feed, id, cursor, waiter);
    mayWait = waitMs > 0;
    end = Deadline.inMs(waitMs);
    holdEnd = Deadline.inMs(HOLD_BACK_MS);
  }

  /** Blocks until the page is ready. */
  Feed.Page<Row> run() throws InterruptedException {
    if (mayWait) runtime.waiting.add(waiter);
    try {
      requireOwnResume();
      ask();
      Feed.Page<Row> page = findPage();
      // The device would ask for the same page again immediately.
      if (page.more() && !isProgress(page)) waiter.sleep(holdEnd);
      return page;
    } catch (RuntimeException error) {
      throw Errors.naming(key, error);
    } finally {
      leave();
    }
  }

  /** Does {@link #run} on a new thread. Cancelling the result ends it. */
  CompletableFuture<Feed.Page<Row>> runAsync(UnaryOperator<Runnable> context) {
    readInBackground(context, false);
    var result = new CompletableFuture<Feed.Page<Row>>();
    result.whenComplete((_, _) -> waiter.end(ABANDONED));
    FeedRuntime.NEW_THREAD.execute(() -> {
      try {
        result.complete(run());
      } catch (Throwable error) {
        result.completeExceptionally(FeedRuntime.errorOf(error));
      }
    });
    return result;
  }

  private Feed.Page<Row> findPage() throws InterruptedException {
    while (true) {
      raise();
      if (end.hasPassed()) return readUnlessIdle();
      boolean isHeldBack = !holdEnd.hasPassed();
      if (canMove() || (!isHeldBack && expectsEarlyRows())) {
        Feed.Page<Row> page = read(true);
        boolean hasRows = !page.rows().isEmpty();
        if (isProgress(page) || (hasRows && !isHeldBack)) return page;
        if (hasRows) { // The device does not get this page.
          paging = newPaging();
          hasHint = true;
        }
      }
      runtime.keepAlive.add(this);
      listen();
      awaitDue(expectsEarlyRows() ? Deadline.earlier(holdEnd, end) : end);
    }
  }

  /** A new device reads anyway, in case its rows are above the counter. */
  private Feed.Page<Row> readUnlessIdle() throws InterruptedException {
    boolean mustRead = paging.cursor == 0 || !isIdle() || runtime.check.takeSample();
    return mustRead ? read(false) : paging.emptyPage();
  }

  /** Returns whether the device would ask for something else after this page. */
  private boolean isProgress(Feed.Page<Row> page) {
    if (hasMoved()) return true;
    // A device that passes plain cursors ignores the resume.
    String resume = position.resume();
    return resume != null && !page.rows().isEmpty() && !page.resume().equals(resume);
  }
}
