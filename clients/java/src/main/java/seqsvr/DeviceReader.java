package seqsvr;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.supplyAsync;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.function.UnaryOperator;
import seqsvr.Gaps.Gap;
import seqsvr.Stability.Recent;

/**
 * The steps of one sync, one follow or one id of syncMany, which run on the event loop. A device
 * learns the stable number and the recent numbers, THEN raises the mark, and THEN reads.
 */
abstract class DeviceReader<Id, Row> {
  /**
   * While a waiting device gets nothing new behind a gap, it checks this often for further rows.
   */
  private static final long FULL_SCAN_EVERY_MS = 1_000;

  final Feed<Id, Row> feed;
  final FeedRuntime<Row> runtime;
  final Id id;

  /** The id as JSON. */
  final String key;

  final Counter counter;
  final boolean isShared;

  /** The position with which the call began. */
  final Position position;

  Paging<Row> paging;

  /** A subscription keeps the process alive unless a daemon thread has begun it. */
  final boolean isCallerDaemon = Thread.currentThread().isDaemon();

  /** The page of a sync, or the error that has ended the device. Any thread may complete it. */
  final CompletableFuture<Feed.Page<Row>> ended = new CompletableFuture<>();

  /** It completes when something has happened since the last raise began. */
  CompletableFuture<Void> due = new CompletableFuture<>();

  /** The counter's highest number, as far as this device has heard. */
  long latest;

  /** How far the mark lets the cursor go. */
  long safe;

  /** Whether a row may have been committed since the last read began. */
  boolean hasHint;

  /** Whether the first cursor is known not to be above the counter. */
  boolean isChecked;

  /** The stable number, or the device's first cursor while that is higher. */
  private long upTo;

  /** The answer with the highest number. It is null only while upTo is the first cursor. */
  private Stability heard;

  /** When to read again for a row that is missing at a recent number, or null. */
  private Deadline gapDue;

  private Deadline nextFullScan = Deadline.inMs(0);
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
    position = Position.parse(cursor);
    paging = feed.pagingFrom(position);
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
    runtime.loop.execute(() -> await(completedFuture(null), _ -> firstStep.run()));
    ended.whenCompleteAsync((page, error) -> leave(error), runtime.loop);
  }

  /** Gets the error of a step. */
  abstract void onFailure(Throwable error);

  /** Runs once, after the device has left every queue. The error is null after a success. */
  abstract void onEnd(Throwable error);

  /** Continues after a future that completes on the event loop. The device's end cancels it. */
  final <T> void await(CompletableFuture<T> future, Consumer<T> next) {
    awaited = future;
    future.whenComplete((value, error) -> {
      if (ended.isDone()) return;
      try {
        if (error == null) next.accept(value);
        else onFailure(Errors.naming(key, error));
      } catch (RuntimeException | Error thrown) {
        onFailure(Errors.naming(key, thrown));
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
    if (answer.heard() != null) hear(answer.heard());
    hasHint |= latest > paging.cursor;
    isChecked = true;
  }

  private void hear(Stability answer) {
    if (heard == null || answer.latest() >= heard.latest()) heard = answer;
    latest = Math.max(latest, answer.latest());
  }

  /** Returns the numbers that the cursor may now pass only with their rows. */
  final List<Recent> recent() {
    if (feed.trustsSettles || heard == null) return List.of();
    return runtime.gaps.recentAt(counter, heard, nowMs());
  }

  private long nowMs() {
    return feed.client.clock.now().monotonicMs();
  }

  final boolean hasMoved() {
    return paging.cursor > position.cursor();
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
  final void onNews(Stability answer) {
    // The first message mostly repeats the answer with which the call began.
    boolean isNews = answer.upTo() > upTo || (paging.isEarly && answer.latest() > upTo);
    isChecked |= answer.latest() >= paging.cursor;
    upTo = Math.max(upTo, answer.upTo());
    hear(answer);
    hasHint |= isNews;
    if (isNews || !isChecked) wake.run();
  }

  /** Continues after news, when the next read at a gap is due, or at a time that may be null. */
  final void awaitDue(Deadline until, Runnable next) {
    if (until != null) runtime.loop.completeAt(until, due);
    if (gapDue != null) runtime.loop.completeAt(gapDue, due);
    await(due, _ -> next.run());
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

  /** {@code isWaiting} says that the caller will read again if the page has nothing new. */
  final void read(boolean isWaiting, Consumer<Feed.Page<Row>> next) {
    hasHint = false;
    var scan = new Scan<>(paging, safe, recent(), latest);
    long cursor = paging.cursor;
    Runnable cut =
        () -> {
          Feed.Page<Row> page = paging.cut(scan);
          if (page == null) {
            read(isWaiting, next);
          } else {
            if (paging.cursor > cursor) notePassed(cursor, scan.groups.containsKey(cursor + 1));
            noteGap(scan.gap());
            next.accept(page);
          }
        };
    readOn(scan, isWaiting, () -> requireAllocated(scan, cut));
  }

  private void readOn(Scan<Row> scan, boolean isWaiting, Runnable next) {
    await(
        queueRead(scan.after, scan.limit),
        result -> {
          boolean isComplete = scan.add(result);
          if (isComplete) nextFullScan = Deadline.inMs(FULL_SCAN_EVERY_MS);
          if (isComplete || (isWaiting && maySkipRest(scan))) next.run();
          else readOn(scan, isWaiting, next);
        });
  }

  private boolean maySkipRest(Scan<Row> scan) {
    return !nextFullScan.hasPassed() && scan.gap() != null && paging.findsNothingNew(scan);
  }

  /** A row may be newer than the last answer. Only the owner denies it, as it does a cursor. */
  private void requireAllocated(Scan<Row> scan, Runnable next) {
    long seq = scan.after;
    if (scan.groups.isEmpty() || seq <= latest) {
      next.run();
      return;
    }
    var asked =
        runtime.owners.ask(new Owners.Question(counter, seq), feed.client.deadline(), ended);
    await(
        asked.exceptionally(error -> {
          boolean isDenied = "OUT_OF_RANGE".equals(SeqError.codeOf(error));
          throw isDenied ? CounterCheck.rowAbove(this, seq) : FeedRuntime.errorOf(error);
        }),
        answer -> {
          latest = Math.max(latest, answer.latest());
          next.run();
        });
  }

  private void notePassed(long cursor, boolean hasRow) {
    if (runtime.gaps.notePassed(counter, cursor, hasRow, nowMs()))
      feed.client.delays.noteGaps(key, hasRow);
  }

  private void noteGap(Gap gap) {
    // The numbers beyond a full page are missing only because they were not read.
    boolean isStopped = gap != null && gap.first() == paging.cursor + 1;
    gapDue = isStopped ? Deadline.inMs(runtime.gaps.note(counter, gap, heard, nowMs())) : null;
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
