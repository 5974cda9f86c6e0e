package seqsvr;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.supplyAsync;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.function.UnaryOperator;

/**
 * The steps of one sync, one follow or one id of syncMany, which run on the event loop. A device
 * learns the stable number, THEN raises the mark, and THEN reads.
 */
abstract class DeviceReader<Id, Row> {
  final Feed<Id, Row> feed;
  final FeedRuntime<Row> runtime;
  final Id id;

  /** The id as JSON. */
  final String key;

  final Counter counter;
  final Paging<Row> paging;
  final boolean isShared;

  /** A subscription keeps the process alive unless a daemon thread has begun it. */
  final boolean isCallerDaemon = Thread.currentThread().isDaemon();

  /** The page of a sync, or the error that has ended the device. Any thread may complete it. */
  final CompletableFuture<Feed.Page<Row>> ended = new CompletableFuture<>();

  /** It completes when something has happened since the last raise began. */
  CompletableFuture<Void> due = new CompletableFuture<>();

  /** The counter's highest number, as far as this device has heard. */
  long latest = Owners.UNKNOWN;

  /** How far the mark lets the cursor go. */
  long safe;

  /** Whether a row may have been committed since the last read began. */
  boolean hasHint;

  /** Whether the first cursor is known not to be above the counter. */
  boolean isChecked;

  /** The stable number, or the device's first cursor while that is higher. */
  private long upTo;

  private final Runnable wake = () -> due.complete(null);
  private CompletableFuture<?> awaited;
  private boolean isListening;
  private Reading reading;

  /** Runs {@code query} in the caller's context. */
  private Runnable queryInContext;

  private Runnable query;

  /** Says how a device's unshared reads run. */
  record Reading(Executor executor, UnaryOperator<Runnable> context, boolean awaitsOverrun) {}

  DeviceReader(Feed<Id, Row> feed, Id id, Object cursor) {
    this.feed = feed;
    this.id = feed.isShared ? copyOf(id) : id;
    paging = feed.pagingFrom(cursor);
    key = Feed.toJson(id);
    counter = feed.counterOf(id);
    runtime = feed.runtime();
    isShared = feed.isShared && !Spring.isInTestTransaction();
    upTo = paging.cursor;
    safe = paging.cursor;
  }

  /** Call it on the caller's thread, whose context it captures. */
  final void start(Reading reading, Runnable firstStep) {
    this.reading = reading;
    if (!isShared) queryInContext = reading.context.apply(() -> query.run());
    runtime.loop.execute(() -> await(completedFuture(null), none -> firstStep.run()));
    ended.whenCompleteAsync((page, error) -> leave(error), runtime.loop);
  }

  /** Gets the error of a step. */
  abstract void onFailure(Throwable error);

  /** Runs once, after the device has left every queue. The error is null after a success. */
  abstract void onEnd(Throwable error);

  /** Continues after a future that completes on the event loop. The device's end cancels it. */
  final <T> void await(CompletableFuture<T> future, Consumer<T> next) {
    awaited = future;
    future.whenComplete(
        (value, error) -> {
          if (ended.isDone()) return;
          try {
            if (error == null) next.accept(value);
            else onFailure(error);
          } catch (RuntimeException | Error thrown) {
            onFailure(thrown);
          }
        });
  }

  final void ask(Runnable next) {
    var question = new Owners.Question(counter, paging.cursor);
    await(
        runtime.owners.ask(question, feed.client.deadline(), ended),
        answer -> {
          noteAnswer(answer);
          next.run();
        });
  }

  final void noteAnswer(Owners.Answer answer) {
    upTo = Math.max(upTo, answer.upTo());
    latest = Math.max(latest, answer.latest());
    isChecked = true;
  }

  /** No row is above a cursor that equals latest. */
  final boolean isIdle() {
    return latest == paging.cursor && safe == paging.cursor;
  }

  /** Returns whether the stable number and the mark are both above the cursor. */
  final boolean canMove() {
    return safe > paging.cursor;
  }

  /** A busy mark then no longer wakes this device, or counts it as waiting. */
  final void leaveMark() {
    if (runtime.marks != null) runtime.marks.removeListener(key, wake);
  }

  final void listen() {
    if (isListening) return;
    if (runtime.isClosed) throw FeedRuntime.closed();
    isListening = true;
    runtime.keepAlive.add(this);
    runtime.watches.join(this);
  }

  /** Keeps only the newest numbers, so a slow device costs no memory. */
  final void onNews(Follower.Range range) {
    isChecked |= range.showUpTo() >= paging.cursor;
    if (range.showUpTo() > paging.cursor) {
      upTo = Math.max(upTo, range.upTo());
      latest = Math.max(latest, range.showUpTo());
      hasHint = true;
    }
    wake.run();
  }

  final boolean expectsEarlyRows() {
    return hasHint && paging.acceptsEarlyRows();
  }

  /** Never passes on the device's own cursor, which could lock timely writers out. */
  final void raise(Runnable next) {
    due = new CompletableFuture<>();
    long stable = upTo;
    if (runtime.marks == null || stable <= safe) {
      safe = stable;
      next.run();
      return;
    }
    await(
        runtime.marks.raises.add(key, stable),
        mark -> {
          safe = Math.max(safe, runtime.marks.note(key, stable, mark, wake, feed.reporterOf(id)));
          next.run();
        });
  }

  final void read(Consumer<Feed.Page<Row>> next) {
    hasHint = false;
    readOn(paging.newScan(safe), next);
  }

  private void readOn(Scan<Row> scan, Consumer<Feed.Page<Row>> next) {
    await(
        queueRead(scan.after, scan.limit),
        result -> {
          Scan.State state = scan.add(result);
          if (state == Scan.State.REPEATED) feed.warnOfRepeat(key, scan.after);
          if (state == Scan.State.INCOMPLETE) readOn(scan, next);
          else if (latest == Owners.UNKNOWN || scan.after <= latest) cut(scan, next);
          else await(runtime.check.confirm(this, scan.after), none -> cut(scan, next));
        });
  }

  private void cut(Scan<Row> scan, Consumer<Feed.Page<Row>> next) {
    Feed.Page<Row> page = paging.cut(scan);
    if (page == null) read(next);
    else next.accept(page);
  }

  private CompletableFuture<Scan.Result<Row>> queueRead(long after, int limit) {
    if (isShared)
      return runtime.reads.run(
          new CallbackQueue.SharingKey(key, List.of(after, limit), false),
          () -> supplyAsync(() -> feed.query(id, after, limit), FeedRuntime.NEW_THREAD));
    return runtime.reads.run(
        new CallbackQueue.SharingKey(key, this, reading.awaitsOverrun),
        () -> supplyAsync(() -> readInContext(after, limit), reading.executor));
  }

  /** Runs outside the event loop, and skips the read of a device that has left. */
  private Scan.Result<Row> readInContext(long after, int limit) {
    if (ended.isDone()) return null;
    var result = new CompletableFuture<Scan.Result<Row>>();
    query = () -> result.complete(feed.query(id, after, limit));
    try {
      queryInContext.run();
    } finally {
      query = null; // It would keep the rows in memory.
    }
    if (result.isDone()) return result.join();
    throw new IllegalStateException("the context decorator returned before the read had succeeded");
  }

  private void leave(Throwable error) {
    awaited.cancel(false);
    leaveMark();
    runtime.watches.leave(this);
    runtime.waiting.remove(ended);
    runtime.keepAlive.remove(this);
    onEnd(error);
  }

  /** A shared read can outlast the caller that began it, which may then reuse its buffer. */
  @SuppressWarnings("unchecked")
  private static <Id> Id copyOf(Id id) {
    return id instanceof byte[] bytes ? (Id) bytes.clone() : id;
  }
}
