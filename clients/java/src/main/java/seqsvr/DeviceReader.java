package seqsvr;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import seqsvr.CallbackQueue.SharingKey;
import seqsvr.Gaps.Gap;
import seqsvr.Position.Skip;
import seqsvr.Stability.Recent;

/**
 * The steps of one sync, one follow or one id of syncMany, which run on one thread. A device learns
 * the stable number and the recent numbers, THEN raises the mark, and THEN reads.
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

  /** Names the id in a resume. */
  private final String checksum;

  final Counter counter;
  final boolean isShared;

  /** The position with which the call began. */
  final Position position;

  Paging<Row> paging;

  /** A subscription keeps the process alive unless a daemon thread has begun it. */
  final boolean isCallerDaemon = Thread.currentThread().isDaemon();

  final Waiter waiter;

  /** Has only the newest answer of the subscription, so a slow device costs no memory. */
  final AtomicReference<Stability> news = new AtomicReference<>();

  /** Whether something has happened since the last raise began. A busy mark also sets it. */
  volatile boolean isDue;

  /** The counter's highest number, as far as this device has heard. */
  long latest;

  /** How far the mark lets the cursor go. */
  long safe;

  /** Whether a row may have been committed since the last read began. */
  boolean hasHint;

  /** Whether the first cursor is known not to be above the counter. */
  boolean isChecked;

  /** The stable number, or the device's first cursor while that is higher. */
  long upTo;

  /** The highest purged number that the mark has reported. */
  private long purged;

  /** The answer with the highest number. It is null only while upTo is the first cursor. */
  Stability heard;

  /** When to read again for a row that is missing at a recent number, or null. */
  private Deadline gapDue;

  private Deadline nextFullScan = Deadline.inMs(0);
  private volatile boolean isListening;

  /** Runs {@code query} in the caller's context. It is null if reads run on the caller's thread. */
  private Runnable queryInContext;

  private Runnable query;
  private boolean awaitsOverrun;

  DeviceReader(Feed<Id, Row> feed, Id id, Object cursor, Waiter waiter) {
    this.waiter = waiter;
    this.feed = feed;
    this.id = feed.isShared ? copyOf(id) : id;
    position = Position.parse(cursor, feed.isEarly);
    key = Feed.toJson(id);
    checksum = Position.checksumOf(id);
    paging = newPaging();
    counter = feed.counterOf(id);
    runtime = feed.runtime();
    isShared = feed.isShared && !Spring.isInTestTransaction();
    upTo = paging.cursor;
    safe = paging.cursor;
  }

  final Paging<Row> newPaging() {
    return new Paging<>(position, checksum, feed.pageSize, feed.isEarly);
  }

  /** This is a step of its own, so that a follow reports it like any reason to start again. */
  final void requireOwnResume() {
    if (position.checksum() != null && !position.checksum().equals(checksum))
      throw Position.restartError(
          "the resume %.40s belongs to another id".formatted(position.resume()));
  }

  /**
   * Gives each unshared read a new thread. Call it on the caller's thread, whose context it
   * captures. Without {@code awaitsOverrun}, a read fails at the feed's timeout.
   */
  final void readInBackground(UnaryOperator<Runnable> context, boolean awaitsOverrun) {
    this.awaitsOverrun = awaitsOverrun;
    if (!isShared) queryInContext = context.apply(() -> query.run());
  }

  final void ask() throws InterruptedException {
    noteAnswer(runtime.owners.ask(new Owners.Question(counter, paging.cursor), waiter));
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

  final long nowMs() {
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

  final void listen() {
    if (isListening) return;
    isListening = true;
    runtime.watches.join(this);
  }

  /** Takes the answer that the subscription has brought meanwhile, if there is one. */
  private void catchUp() {
    Stability answer = news.getAndSet(null);
    if (answer == null) return;
    // The first message mostly repeats the answer with which the call began.
    boolean isNews = answer.upTo() > upTo || (paging.isEarly && answer.latest() > upTo);
    isChecked |= answer.latest() >= paging.cursor;
    upTo = Math.max(upTo, answer.upTo());
    hear(answer);
    hasHint |= isNews;
    if (isNews || !isChecked) isDue = true;
  }

  /**
   * Waits for news, a change of the mark, or the next read at a gap. Returns false if the deadline,
   * which may be null, comes first.
   */
  final boolean awaitDue(Deadline until) throws InterruptedException {
    Deadline end = Deadline.earlier(until, gapDue);
    for (catchUp(); !isDue; catchUp())
      if (!waiter.await(() -> isDue || news.get() != null, end)) return end == gapDue;
    return true;
  }

  final boolean expectsEarlyRows() {
    return hasHint && paging.acceptsEarlyRows();
  }

  final void raise() throws InterruptedException {
    awaitRaise(queueRaise());
  }

  /**
   * Returns null if the mark needs no raise. It never passes on the device's own cursor, which
   * could lock timely writers out.
   */
  final Raises.Raise queueRaise() {
    catchUp();
    isDue = false;
    if (runtime.marks != null && upTo > safe) return runtime.marks.raises.add(key, upTo, waiter);
    safe = upTo;
    return null;
  }

  /** Learns how far the cursor may go. */
  final void awaitRaise(Raises.Raise raise) throws InterruptedException {
    if (raise == null) return;
    Raises.Marked answer = raise.await();
    long mark = answer.mark();
    purged = Math.max(purged, answer.purged());
    safe = Math.max(safe, runtime.marks.note(this, raise.upTo(), mark));
    catchUp();
    // Another device may have joined the raise with newer news. Both then reach the same cursor.
    safe = Math.max(safe, Math.min(mark, upTo));
  }

  /** {@code isWaiting} says that the caller will read again if the page has nothing new. */
  final Feed.Page<Row> read(boolean isWaiting) throws InterruptedException {
    long cursor = paging.cursor;
    while (true) {
      Skip skip = paging.skipAt(wallMs());
      Scan<Row> scan = scan(skip == null ? cursor : skip.upTo(), isWaiting);
      if (!scan.groups.isEmpty()) requireAllocated(scan.after);
      askForPurge(scan);
      requireNoMissedPurge();
      Feed.Page<Row> page = paging.cut(scan, skip == null ? skipEndMs(scan.gap()) : skip.untilMs());
      if (page == null) continue;
      if (paging.cursor > cursor) notePassed(cursor, scan.groups.containsKey(cursor + 1));
      noteGap(scan.gap(), skip);
      return page;
    }
  }

  /** A purge between the raise and the read would otherwise go unseen. */
  private void askForPurge(Scan<Row> scan) throws InterruptedException {
    if (runtime.marks == null || heard == null) return;
    var named = heard.recentAt(nowMs());
    if (paging.mayPassPurge(
        scan, !named.isEmpty() && named.getFirst().first() - 1 <= paging.cursor))
      purged = Math.max(purged, runtime.marks.raises.add(key, 0, waiter).await().purged());
  }

  final void requireNoMissedPurge() {
    if (paging.hasMissedPurge(purged, safe))
      throw Position.restartError(
          "the rows of %s were purged up to number %d, but the cursor is %d"
              .formatted(Texts.printable(key), purged, paging.cursor));
  }

  private long skipEndMs(Gap gap) {
    return gap == null ? 0 : Gaps.skipEndMs(gap, heard, wallMs());
  }

  private long wallMs() {
    return feed.client.clock.now().wallMs();
  }

  private Scan<Row> scan(long after, boolean isWaiting) throws InterruptedException {
    catchUp();
    hasHint = false;
    var scan = new Scan<Row>(after, paging.limit(), safe, recent(), latest);
    while (!scan.add(readRows(scan.after, scan.limit)))
      if (isWaiting && maySkipRest(scan)) return scan;
    nextFullScan = Deadline.inMs(FULL_SCAN_EVERY_MS);
    return scan;
  }

  private boolean maySkipRest(Scan<Row> scan) {
    return !nextFullScan.hasPassed() && scan.gap() != null && paging.findsNothingNew(scan);
  }

  /** A row may be newer than the last answer. Only the owner denies it, as it does a cursor. */
  private void requireAllocated(long seq) throws InterruptedException {
    catchUp();
    if (seq <= latest) return;
    try {
      var answer = runtime.owners.ask(new Owners.Question(counter, seq), waiter);
      latest = Math.max(latest, answer.latest());
    } catch (Follower.CursorAheadException denied) {
      throw CounterCheck.rowAbove(this, seq);
    }
  }

  private void notePassed(long cursor, boolean hasRow) {
    if (runtime.gaps.notePassed(counter, cursor, hasRow, nowMs()))
      feed.client.delays.noteGaps(key, hasRow);
  }

  /** A read that has skipped rows has seen only the newest gaps. */
  private void noteGap(Gap gap, Skip skip) {
    gapDue = skip == null ? null : Deadline.inMs(skip.untilMs() - wallMs());
    // The numbers beyond a full page are missing only because they were not read.
    if (gap == null || (skip == null && gap.first() != paging.cursor + 1)) return;
    var all = new Gap(paging.cursor + 1, gap.last(), gap.leftMs());
    long pauseMs = runtime.gaps.note(counter, all, heard, nowMs());
    gapDue = Deadline.earlier(gapDue, Deadline.inMs(pauseMs));
  }

  private Scan.Result<Row> readRows(long after, int limit) throws InterruptedException {
    if (isShared) {
      var rows = new SharingKey(key, List.of(after, limit), false);
      return runtime.reads.run(rows, timed(() -> feed.query(id, after, limit)), waiter);
    }
    if (queryInContext != null) {
      var own = new SharingKey(key, this, awaitsOverrun);
      return runtime.reads.run(own, timed(() -> readInContext(after, limit)), waiter);
    }
    var onThisThread = timed(() -> feed.query(id, after, limit));
    try (var _ = runtime.reads.takeSlot(key, waiter)) {
      waiter.leaveCrowd();
      return onThisThread.get();
    } finally {
      waiter.checkRunning();
    }
  }

  /** Makes a read report how long it has waited for its slot. */
  private Supplier<Scan.Result<Row>> timed(Supplier<Scan.Result<Row>> read) {
    long queuedAtNs = System.nanoTime();
    return () -> {
      feed.client.delays.noteSlotWait(key, (System.nanoTime() - queuedAtNs) / 1_000_000);
      return read.get();
    };
  }

  /** Runs on a thread of its own, and skips the read of a device that has left. */
  private Scan.Result<Row> readInContext(long after, int limit) {
    if (waiter.reason() != null) return null;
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

  /** The result keeps no device in memory. */
  final Consumer<Throwable> reporter() {
    return feed.reporterOf(id);
  }

  /** A busy mark then no longer wakes this device, or counts it as waiting. */
  final void leaveMark() {
    if (runtime.marks != null) runtime.marks.removeListener(this);
  }

  /** Must follow every sync and follow. Any thread may call it, also repeatedly. */
  final void leave() {
    waiter.leaveCrowd();
    leaveMark();
    if (isListening) runtime.watches.leave(this);
    runtime.waiting.remove(waiter);
    runtime.keepAlive.remove(this);
  }

  /** A shared read can outlast the caller that began it, which may then reuse its buffer. */
  @SuppressWarnings("unchecked")
  private static <Id> Id copyOf(Id id) {
    return id instanceof byte[] bytes ? (Id) bytes.clone() : id;
  }
}
