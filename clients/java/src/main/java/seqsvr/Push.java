package seqsvr;

import static seqsvr.FeedRuntime.NEW_THREAD;
import static seqsvr.FeedRuntime.errorOf;

import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;
import java.util.function.UnaryOperator;

/**
 * Serves one follow: it delivers page after page. Each page has a virtual thread, which waits for
 * it, finds it and calls deliver. A waiting device thus keeps no thread-local buffer of that call.
 */
final class Push<Id, Row> extends DeviceReader<Id, Row> implements Feed.Subscription {
  private static final long BACKOFF_MIN_MS = 200;
  private static final long BACKOFF_MAX_MS = 5_000;

  /** The reason of a follow that the application has closed, which is no error. */
  private static final RuntimeException UNSUBSCRIBED = new CancellationException();

  private final Feed.Deliver<Row> deliver;
  private final Consumer<RuntimeException> onEnd;

  /** A page that has been read, and waits for its slot. */
  private Feed.Page<Row> unsent;

  /** It reads without news after a failure, or in case its rows are above the counter. */
  private boolean mustRead;

  /** When it next competes for the feed's samples. It is null once the follow has a read. */
  private Deadline nextSample = Deadline.inMs(CounterCheck.FOLLOW_IDLE_AFTER_MS);

  private volatile boolean isClientClosed;

  Push(
      Feed<Id, Row> feed,
      Id id,
      Object cursor,
      Feed.Deliver<Row> deliver,
      Consumer<RuntimeException> onEnd) {
    super(feed, id, cursor, new Waiter());
    this.deliver = deliver;
    this.onEnd = onEnd;
  }

  void start(UnaryOperator<Runnable> context) {
    runtime.checkOpen();
    readInBackground(context, true);
    runtime.keepAlive.add(this); // The caller may be the last thread, and end before this one runs.
    runtime.waiting.add(waiter);
    feed.client.follows.add(this);
    waiter.ended.thenRunAsync(this::release, NEW_THREAD); // A call of deliver may still block.
    NEW_THREAD.execute(this::run);
  }

  void endWithClient() {
    isClientClosed = true;
    waiter.end(new Errors.Failed("CLOSED", "the client is closed", null));
  }

  @Override
  public void close() {
    waiter.end(UNSUBSCRIBED);
  }

  /** The application gets the error only after a running call of deliver has returned. */
  private void run() {
    try {
      requireOwnResume();
      listen();
      do awaitNewsOrSample();
      while (!sendWithRetries());
      NEW_THREAD.execute(this::run);
    } catch (Throwable error) {
      waiter.end(errorOf(error));
      release();
      unsent = null;
      if (waiter.reason() != UNSUBSCRIBED) onEnd.accept(waiter.reason());
    }
  }

  private void release() {
    leave();
    feed.client.follows.remove(this);
    if (isClientClosed) runtime.watches.dropIfIdle();
  }

  /** Competes for the feed's samples until this follow gets one, or has news and reads anyway. */
  private void awaitNewsOrSample() throws InterruptedException {
    waiter.checkRunning();
    while (!paging.hasRest && !mustRead && !awaitDue(nextSample)) {
      if (hasHint) nextSample = null;
      else if (runtime.check.takeSample()) mustRead = true;
      else nextSample = Deadline.inMs(CounterCheck.SAMPLE_EVERY_MS);
    }
  }

  /** Returns whether it has delivered a page. */
  private boolean sendWithRetries() throws InterruptedException {
    for (long backoffMs = BACKOFF_MIN_MS; ; backoffMs = Math.min(2 * backoffMs, BACKOFF_MAX_MS)) {
      try {
        return sendNextPage();
      } catch (RuntimeException | Error failure) {
        waiter.checkRunning();
        RuntimeException error = Errors.naming(key, errorOf(failure));
        if (isFinal(error)) throw error;
        Deadline retry = Deadline.inMs(ThreadLocalRandom.current().nextLong(backoffMs));
        mustRead = unsent == null;
        waiter.await(CompletableFuture.runAsync(() -> feed.report(id, error), NEW_THREAD));
        waiter.sleep(retry);
      }
    }
  }

  private boolean isFinal(RuntimeException error) {
    boolean isRefused = !isChecked && !SeqError.isRetryable(error);
    return isRefused
        || error instanceof Errors.Invalid
        || error instanceof Follower.CursorAheadException
        || "PROTOCOL".equals(SeqError.codeOf(error));
  }

  /**
   * An unshared read waits for a slot among the deliveries, which limits the pages in memory. A
   * shared one does not, because that would split the devices of one message into several reads.
   */
  private boolean sendNextPage() throws InterruptedException {
    if (unsent == null && !mayHaveNews()) return false;
    if (unsent == null && isShared && !readNews()) return false;
    try (var _ = runtime.deliveries.takeSlot(key, waiter)) {
      if (unsent == null && !readNews()) return false;
      waiter.leaveCrowd();
      deliverUnlessEnded(unsent);
      unsent = null;
      return true;
    }
  }

  /** The node may lag, so only the owner can reject a cursor. */
  private boolean mayHaveNews() throws InterruptedException {
    if (!isChecked) ask();
    raise();
    return canMove() || expectsEarlyRows() || paging.hasRest || mustRead;
  }

  /** Returns whether there is a page to send. */
  private boolean readNews() throws InterruptedException {
    mustRead = false;
    nextSample = null;
    long after = paging.cursor;
    Feed.Page<Row> page = read(true);
    if (!page.rows().isEmpty() || paging.cursor > after) unsent = page;
    return unsent != null;
  }

  private void deliverUnlessEnded(Feed.Page<Row> page) {
    try {
      if (waiter.reason() == null) deliver.deliver(page);
    } catch (Throwable error) {
      waiter.end(errorOf(error));
    }
  }
}
