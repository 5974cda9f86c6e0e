package seqsvr;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static seqsvr.FeedRuntime.CALLBACKS;
import static seqsvr.FeedRuntime.errorOf;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;
import java.util.function.UnaryOperator;

/** Serves one sync or follow. It learns the stable number, THEN raises the mark, and THEN reads. */
final class FeedDevice<Id, Row> implements Feed.Subscription {
  /** A waiting sync holds an unmoved cursor back, because the device would ask again at once. */
  private static final long HOLD_BACK_MS = 1_000;

  private static final long BACKOFF_MIN_MS = 200;
  private static final long BACKOFF_MAX_MS = 5_000;

  private final Feed<Id, Row> feed;
  private final FeedRuntime runtime;
  private final Id id;
  private final String key;
  private final Counter counter;
  private final Paging<Row> paging;
  private final Runnable wake = this::wake;

  /** The stable number, or the device's first cursor while that is higher. */
  private final AtomicLong upTo;

  /** It fails with the error that has ended the device, or succeeds at close(). */
  private final CompletableFuture<Void> ended = new CompletableFuture<>();

  /** It completes when something has happened since the last raise began. */
  private volatile CompletableFuture<Void> due = new CompletableFuture<>();

  /** Whether a row may have been committed since the last read began. */
  private volatile boolean hasHint;

  /** How far the mark lets the cursor go. */
  private long safe;

  FeedDevice(Feed<Id, Row> feed, Id id, String key, Counter counter, Paging<Row> paging) {
    this.feed = feed;
    this.runtime = feed.runtime();
    this.id = id;
    this.key = key;
    this.counter = counter;
    this.paging = paging;
    upTo = new AtomicLong(paging.cursor);
    safe = paging.cursor;
  }

  Feed.Page<Row> sync(long waitMs) throws InterruptedException {
    Deadline end = Deadline.inMs(waitMs);
    Deadline holdEnd = end.atMostMs(HOLD_BACK_MS);
    upTo.set(feed.client.stable(counter, paging.cursor));
    for (boolean isListening = false; ; isListening = true) {
      await(raise());
      if (ended.isDone()) await(ended);
      boolean isOver = safe > paging.cursor || end.hasPassed();
      if (isOver || (holdEnd.hasPassed() && expectsEarlyRows())) {
        Feed.Page<Row> page = readInTurn();
        if (isOver || !page.rows().isEmpty()) return page;
      }
      if (!isListening) listen();
      await(
          due.completeOnTimeout(null, (expectsEarlyRows() ? holdEnd : end).leftNs(), NANOSECONDS));
    }
  }

  void follow(
      UnaryOperator<Runnable> context,
      Feed.Deliver<Row> deliver,
      Consumer<RuntimeException> onEnd) {
    var push = new Push(context, deliver, onEnd);
    listen();
    push.awaitNews();
  }

  @Override
  public void close() {
    ended.complete(null);
    if (runtime.marks != null) runtime.marks.removeListener(key, wake);
    runtime.leave(this);
    wake();
  }

  void fail(RuntimeException error) {
    ended.completeExceptionally(error);
    close();
  }

  private void wake() {
    due.complete(null);
  }

  private boolean expectsEarlyRows() {
    return hasHint && paging.acceptsEarlyRows();
  }

  private void listen() {
    Follower.Read note =
        range -> {
          upTo.accumulateAndGet(range.upTo(), Math::max);
          hasHint = true;
          wake();
        };
    // Without early rows, a hint causes no read.
    var reader = runtime.join(this).addEarly(counter, paging.cursor, note, this::fail);
    ended.whenComplete((none, error) -> reader.close());
  }

  /** Never passes on the device's own cursor, which could lock timely writers out. */
  private CompletableFuture<Long> raise() {
    due = new CompletableFuture<>();
    long stable = upTo.get();
    if (runtime.marks == null || stable <= safe) return completedFuture(safe = stable);
    var mark = runtime.marks.raise(key, stable, wake, error -> feed.report(id, error));
    return mark.thenApply(reached -> safe = Math.max(safe, reached));
  }

  private Feed.Page<Row> readInTurn() throws InterruptedException {
    var turn = runtime.reads.acquire(key);
    try {
      await(turn);
      return read();
    } finally {
      turn.cancel(false);
      if (!turn.isCompletedExceptionally()) runtime.reads.release(key);
    }
  }

  private Feed.Page<Row> read() {
    hasHint = false;
    return paging.page(safe, this::query);
  }

  private List<Row> query(int limit) {
    try {
      return feed.read.read(id, paging.cursor, limit);
    } catch (Exception error) {
      if (error instanceof InterruptedException) Thread.currentThread().interrupt();
      throw errorOf(error);
    }
  }

  private static void await(CompletableFuture<?> step) throws InterruptedException {
    try {
      step.get();
    } catch (ExecutionException error) {
      throw errorOf(error);
    }
  }

  /** Runs the steps of a follow one after the other. It has a thread only during a callback. */
  private final class Push {
    private final Runnable readInContext;
    private final Feed.Deliver<Row> deliver;
    private final Consumer<RuntimeException> onEnd;
    private Feed.Page<Row> page;
    private long backoffMs = BACKOFF_MIN_MS;

    Push(
        UnaryOperator<Runnable> context,
        Feed.Deliver<Row> deliver,
        Consumer<RuntimeException> onEnd) {
      this.readInContext = context.apply(() -> page = read());
      this.deliver = deliver;
      this.onEnd = onEnd;
    }

    void awaitNews() {
      if (paging.hasRest || ended.isDone()) wake();
      due.thenRunAsync(this::step, runtime.events);
    }

    private void step() {
      if (ended.isDone()) {
        ended.whenComplete(
            (none, error) -> {
              if (error != null) onEnd.accept(errorOf(error));
            });
      } else {
        var sent = raise().thenComposeAsync(unused -> sendIfDue(), runtime.events);
        sent.whenCompleteAsync((none, error) -> finish(error), runtime.events);
      }
    }

    private CompletableFuture<Void> sendIfDue() {
      if (safe == paging.cursor && !expectsEarlyRows() && !paging.hasRest)
        return completedFuture(null);
      var place = runtime.deliveries.acquire(key);
      var turn = place.thenComposeAsync(none -> runtime.reads.acquire(key), runtime.events);
      var sent = turn.thenRunAsync(this::send, CALLBACKS);
      return sent.whenComplete(
          (none, error) -> place.thenRun(() -> runtime.deliveries.release(key)));
    }

    private void send() {
      long after = paging.cursor;
      try {
        if (ended.isDone()) return;
        readInContext.run();
      } finally {
        runtime.reads.release(key);
      }
      try {
        if (!ended.isDone() && (!page.rows().isEmpty() || paging.cursor > after))
          deliver.deliver(page);
      } catch (Throwable error) {
        fail(errorOf(error));
      }
      page = null;
    }

    private void finish(Throwable error) {
      if (error != null && errorOf(error) instanceof Errors.Invalid mistake) fail(mistake);
      if (error == null || ended.isDone()) {
        backoffMs = BACKOFF_MIN_MS;
        awaitNews();
        return;
      }
      long delayMs = ThreadLocalRandom.current().nextLong(backoffMs);
      backoffMs = Math.min(2 * backoffMs, BACKOFF_MAX_MS);
      hasHint = true;
      runtime.after(delayMs, this::step);
      feed.report(id, errorOf(error));
    }
  }
}
