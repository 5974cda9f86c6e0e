package seqsvr;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static seqsvr.FeedRuntime.errorOf;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;
import java.util.function.UnaryOperator;

/** Serves one follow: it delivers page after page, and has a thread only during a callback. */
final class Push<Id, Row> extends DeviceReader<Id, Row> implements Feed.Subscription {
  private static final long BACKOFF_MIN_MS = 200;
  private static final long BACKOFF_MAX_MS = 5_000;

  private final Feed.Deliver<Row> deliver;
  private final Consumer<RuntimeException> onEnd;

  /** Completing it frees the device's slot among the deliveries. */
  private CompletableFuture<Void> slot = completedFuture(null);

  private CompletableFuture<Void> delivery = completedFuture(null);

  /** A page that has been read, and waits for its slot. */
  private Feed.Page<Row> unsent;

  private long backoffMs = BACKOFF_MIN_MS;

  /** It reads without news after a failure, or in case its rows are above the counter. */
  private boolean mustRead;

  private Future<?> sampleTimer = completedFuture(null);

  Push(
      Feed<Id, Row> feed,
      Id id,
      Object cursor,
      Feed.Deliver<Row> deliver,
      Consumer<RuntimeException> onEnd) {
    super(feed, id, cursor);
    this.deliver = deliver;
    this.onEnd = onEnd;
  }

  void run(UnaryOperator<Runnable> context) {
    if (runtime.isClosed) throw FeedRuntime.closed();
    runtime.keepAlive.add(this); // The caller may be the last thread, and end before any step.
    try {
      start(new Reading(runtime.threads, context, true), this::begin);
    } catch (RuntimeException | Error error) {
      runtime.keepAlive.remove(this);
      throw error;
    }
    feed.client.follows.add(this);
    ended.whenComplete((_, _) -> feed.client.follows.remove(this));
  }

  void endWithClient() {
    ended.completeExceptionally(new Errors.Failed("CLOSED", "the client is closed", null));
    runtime.loop.execute(runtime.watches::dropIfIdle);
  }

  @Override
  public void close() {
    ended.complete(null);
  }

  @Override
  void onFailure(Throwable failure) {
    slot.complete(null);
    RuntimeException error = errorOf(failure);
    boolean isRefused = !isChecked && !SeqError.isRetryable(error);
    boolean isFinal = error instanceof Errors.Invalid || "PROTOCOL".equals(SeqError.codeOf(error));
    if (isRefused || isFinal) ended.completeExceptionally(error);
    if (ended.isDone()) return;
    Deadline retry = Deadline.inMs(ThreadLocalRandom.current().nextLong(backoffMs));
    backoffMs = Math.min(2 * backoffMs, BACKOFF_MAX_MS);
    mustRead = true;
    await(
        runtime.call(() -> feed.report(id, error)),
        _ -> await(runtime.loop.completeAt(retry, new CompletableFuture<>()), _ -> step()));
  }

  /** The application gets the error only after a running call of deliver has returned. */
  @Override
  void onEnd(Throwable error) {
    unsent = null;
    sampleTimer.cancel(false);
    delivery.thenRun(() -> {
      slot.complete(null);
      if (error != null) runtime.call(() -> onEnd.accept(errorOf(error)));
    });
  }

  private void begin() {
    runtime.waiting.add(ended);
    listen();
    offerSample(CounterCheck.FOLLOW_IDLE_AFTER_MS);
    awaitNews();
  }

  /** Competes for the feed's samples until this follow gets one, or has news and reads anyway. */
  private void offerSample(long afterMs) {
    sampleTimer = runtime.loop.at(Deadline.inMs(afterMs), this::takeSample);
  }

  private void takeSample() {
    if (hasHint) return;
    if (runtime.check.takeSample()) {
      mustRead = true;
      due.complete(null);
    } else {
      offerSample(CounterCheck.SAMPLE_EVERY_MS);
    }
  }

  private void awaitNews() {
    slot.complete(null);
    backoffMs = BACKOFF_MIN_MS;
    if (paging.hasRest) step();
    else awaitDue(null, this::step);
  }

  /** The node may lag, so only the owner can reject a cursor. */
  private void step() {
    if (unsent != null) takeSlot(this::send);
    else if (isChecked) raise(this::readIfDue);
    else ask(this::step);
  }

  /**
   * An unshared read waits for a slot, which limits the pages in memory. A shared one does not,
   * because that would split the devices of one message into several reads.
   */
  private void readIfDue() {
    if (!canMove() && !expectsEarlyRows() && !paging.hasRest && !mustRead) awaitNews();
    else if (isShared) readNews(() -> takeSlot(this::send));
    else takeSlot(() -> readNews(this::send));
  }

  private void takeSlot(Runnable next) {
    slot = new CompletableFuture<>();
    await(
        runtime.deliveries.run(new CallbackQueue.SharingKey(key, this, true), slot),
        _ -> next.run());
  }

  private void readNews(Runnable next) {
    mustRead = false;
    sampleTimer.cancel(false);
    long after = paging.cursor;
    read(
        true,
        page -> {
          if (page.rows().isEmpty() && paging.cursor == after) {
            awaitNews();
          } else {
            unsent = page;
            next.run();
          }
        });
  }

  private void send() {
    Feed.Page<Row> page = unsent;
    unsent = null;
    delivery = runtime.call(() -> deliverUnlessEnded(page));
    await(delivery.copy(), _ -> awaitNews());
  }

  private void deliverUnlessEnded(Feed.Page<Row> page) {
    try {
      if (!ended.isDone()) deliver.deliver(page);
    } catch (Throwable error) {
      ended.completeExceptionally(errorOf(error));
    }
  }
}
