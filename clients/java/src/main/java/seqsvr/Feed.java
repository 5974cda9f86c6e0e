package seqsvr;

import static java.lang.System.Logger.Level.WARNING;
import static seqsvr.SeqClient.LOG;

import java.math.BigInteger;
import java.time.Duration;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.ToLongFunction;
import java.util.function.UnaryOperator;

/**
 * Sends devices the rows of a table in pages, and misses none. Configure it before its first use,
 * and then share it, because it limits the queries of all its devices.
 *
 * <p>An id is a value of the counter column: a String, Integer, Long, BigInteger, UUID or byte[]. A
 * cursor is the resume of the device's last page. A new device has 0 or null. A feed without early
 * rows also takes any other number. For the others, see {@link #resumeAt}.
 *
 * <p>{@link Follower.CursorAheadException} says that the device must discard its rows and start
 * again: its cursor is above the counter, belongs to another id, or is behind a purge.
 * IllegalArgumentException reports an invalid id, cursor or setting, a callback's result that
 * breaks its rules, a read beside a session of Spring, or over 10,000 rows with one number. A row
 * above its counter fails the read with UNAVAILABLE, which {@link #follow} retries. {@link
 * SeqError#argumentOf} tells a device's mistakes from the others.
 */
public final class Feed<Id, Row> implements AutoCloseable {
  private static final Duration WAIT_MAX = Duration.ofMinutes(10);
  private static final int CONCURRENCY_MAX = 1_000;
  private static final long WARN_EVERY_MS = 1_000;
  private static final UnaryOperator<Runnable> NO_CONTEXT = UnaryOperator.identity();
  private static final String SHARED_WITH_CONTEXT =
      "a shared feed must not have a context, which its reads would never get: remove shared(true)"
          + " under row-level security, and otherwise remove the context";

  /**
   * A device replaces its rows by id, and saves them together with the resume.
   *
   * @param <Row> the type of the feed's rows
   * @param rows ordered by number. Those above the cursor are early, and come again when it passes
   *     them.
   * @param cursor the device has all rows up to this decimal number
   * @param resume what to pass to the next call for the same id. It names the cursor, and the early
   *     rows that the device has. It is opaque, and safe in a URL.
   * @param more whether rows were left out, so that the device should ask again immediately
   */
  public record Page<Row>(List<Row> rows, String cursor, String resume, boolean more) {
    /** Creates a page whose resume names no early rows. */
    public Page(List<Row> rows, String cursor, boolean more) {
      this(rows, cursor, "r" + cursor, more);
    }
  }

  /**
   * Returns the first {@code limit} rows above {@code after}, ordered by number. It may return
   * fewer, but must not split the rows of one number. An empty result MUST mean that no rows
   * remain.
   */
  @FunctionalInterface
  public interface Read<Id, Row> {
    /** Runs the query. An exception fails the call that needs these rows. */
    List<Row> read(Id id, long after, int limit) throws Exception;
  }

  /** Calls the mark's try_raise procedure outside any transaction, and returns its result. */
  @FunctionalInterface
  public interface RaiseMarks {
    /** Passes the JSON text {@code batch} unchanged, and returns the column {@code marks}. */
    String raise(String batch) throws Exception;
  }

  /** Sends a page to a device. It may block. An exception ends the subscription. */
  @FunctionalInterface
  public interface Deliver<Row> {
    /** Returns once the device has room for the next page. */
    void deliver(Page<Row> page) throws Exception;
  }

  /** One device's call of {@link #follow}. */
  public interface Subscription extends AutoCloseable {
    /** Ends it without an error. A callback that is running still finishes. */
    @Override
    void close();
  }

  final SeqClient client;
  boolean isShared;
  boolean trustsSettles;
  boolean isEarly = true;
  int pageSize = 500;
  long timeoutMs = 10_000;
  private final Read<Id, Row> read;
  private final ToLongFunction<Row> seqOf;
  private final FeedChecks checks = new FeedChecks();
  private RaiseMarks raiseMarks;
  private Function<Id, Counter> counter = Feed::keyOf;
  private int concurrency = 8;
  private UnaryOperator<Runnable> context = NO_CONTEXT;
  private BiConsumer<Id, Throwable> onError = this::warnOfRetry;
  private Deadline nextWarning = Deadline.inMs(0);
  private FeedRuntime<Row> runtime;

  Feed(SeqClient client, Read<Id, Row> read, ToLongFunction<Row> seqOf) {
    this.client = client;
    this.read = Objects.requireNonNull(read, "read must not be null");
    this.seqOf = Objects.requireNonNull(seqOf, "seqOf must not be null");
  }

  /**
   * Returns the decimal cursor in the resume of a page. It also accepts a number.
   *
   * @throws IllegalArgumentException for any other value
   */
  public static String positionOf(Object resume) {
    return Long.toString(Position.parse(resume).cursor());
  }

  /**
   * Turns a number into a resume, and returns a resume unchanged. You vouch that the device has ALL
   * rows of its id up to that number, as it does for the cursor of a page. The highest number of
   * its rows does not prove that.
   *
   * @throws IllegalArgumentException for any other value
   */
  public static String resumeAt(Object cursor) {
    Position position = Position.parse(cursor);
    return position.resume() == null ? "r" + position.cursor() + "~v" : position.resume();
  }

  /** Adds the mark. Callers share the call, so it runs on a thread of the feed. */
  public Feed<Id, Row> raiseMarks(RaiseMarks call) {
    return configure(() -> raiseMarks = Objects.requireNonNull(call));
  }

  /** Maps an id to the counter that numbers its rows. The default is the key of a String. */
  public Feed<Id, Row> counter(Function<Id, Counter> map) {
    return configure(() -> counter = Objects.requireNonNull(map));
  }

  /** Sets the rows in a page: 1 to 10,000, by default 500. Only those of one number exceed it. */
  public Feed<Id, Row> pageSize(int size) {
    return configure(() -> pageSize = atMost("pageSize", size, Paging.ROWS_PER_NUMBER_MAX));
  }

  /** With false, rows arrive once and in order, but wait for slower writers. */
  public Feed<Id, Row> early(boolean isOn) {
    return configure(() -> isEarly = isOn);
  }

  /**
   * With true, a cursor passes a settled number although its row is missing. That spares a feed
   * that filters most rows, or that has edits and no early rows, a wait of about 12 s at each gap.
   * Rows are then LOST unless every write is visible to the read when it is settled, which rules
   * out replicas and transactions that seqsvr does not know. The default is false.
   */
  public Feed<Id, Row> trustSettles(boolean isOn) {
    return configure(() -> trustsSettles = isOn);
  }

  /**
   * With true, declares that a read does not depend on who asks, so NEVER set it under row-level
   * security. Devices that wait for the same rows then share one read and its row objects. That
   * read runs on a new virtual thread, and fails with TIMEOUT after the {@link #timeout}. In a
   * Spring test's transaction, reads stay unshared. The default is false.
   *
   * @throws IllegalArgumentException if the feed would be shared and have a {@link #context}
   */
  public Feed<Id, Row> shared(boolean isOn) {
    if (isOn && context != NO_CONTEXT) throw Errors.invalid(SHARED_WITH_CONTEXT);
    return configure(() -> isShared = isOn);
  }

  /** Sets how many reads run at once: 1 to 1,000, by default 8. One id gets half of them. */
  public Feed<Id, Row> concurrency(int count) {
    return configure(() -> concurrency = atMost("concurrency", count, CONCURRENCY_MAX));
  }

  /**
   * Sets how long a callback may wait for a free slot: 1 ms to 10 minutes, by default 10 s. A read
   * or raise that then runs as long gives up its slot, but is not interrupted. While 100 such
   * calls, or 10 times the concurrency if that is more, have not returned, new ones fail with
   * RESOURCE_EXHAUSTED. One id gets half of that number.
   */
  public Feed<Id, Row> timeout(Duration limit) {
    return configure(
        () -> timeoutMs = SeqClient.toMs("timeout", limit, Duration.ofMillis(1), WAIT_MAX));
  }

  /**
   * Carries thread-local values to the unshared reads of {@link #follow} and {@link #syncAsync},
   * which otherwise have none. The decorator, such as Spring's TaskDecorator, is applied once on
   * the caller's thread.
   *
   * @throws IllegalArgumentException if the feed is {@link #shared}
   */
  public Feed<Id, Row> context(UnaryOperator<Runnable> decorator) {
    if (isShared) throw Errors.invalid(SHARED_WITH_CONTEXT);
    return configure(() -> context = Objects.requireNonNull(decorator));
  }

  /** Receives each failure that the feed retries, and must not block. The default logs it. */
  public Feed<Id, Row> onError(BiConsumer<Id, Throwable> handler) {
    return configure(() -> onError = Objects.requireNonNull(handler));
  }

  /** Does {@link #sync(Object, Object, Duration)} without waiting. */
  public Page<Row> sync(Id id, Object cursor) throws InterruptedException {
    return sync(id, cursor, Duration.ZERO);
  }

  /**
   * Returns the next page for a device that polls, and reads on this thread unless the feed is
   * shared. It makes no query if the counter has not moved, except for the cursor 0 and once a
   * minute. It waits 0 to 10 minutes for news, but rows behind a slow writer end the wait only
   * after a second. A page that has more but brings the device no further takes a second too. It
   * throws a callback's unchecked exception, UNAVAILABLE around a checked one, RESOURCE_EXHAUSTED
   * if a callback had no slot or a raise no answer within the timeout, or TIMEOUT if a shared read
   * had none.
   *
   * @throws IllegalArgumentException inside a transaction, except that of a Spring test
   */
  public Page<Row> sync(Id id, Object cursor, Duration wait) throws InterruptedException {
    var poll = pollOf(id, cursor, wait);
    if (!wait.isZero()) checks.checkWaitingThread();
    return poll.run();
  }

  /** Does {@link #syncAsync(Object, Object, Duration)} without waiting. */
  public CompletableFuture<Page<Row>> syncAsync(Id id, Object cursor) {
    return syncAsync(id, cursor, Duration.ZERO);
  }

  /**
   * Does {@link #sync(Object, Object, Duration)}, but returns at once and waits on a virtual
   * thread. Every error fails the future, and cancelling it ends the wait. Its dependent stages may
   * block. Each read runs on a new virtual thread, with the {@link #context}, and fails with
   * TIMEOUT after the {@link #timeout}.
   *
   * <p>In a Spring test's transaction it blocks like sync, because only this thread sees the rows.
   */
  public CompletableFuture<Page<Row>> syncAsync(Id id, Object cursor, Duration wait) {
    try {
      var poll = pollOf(id, cursor, wait);
      if (Spring.isInTestTransaction()) return CompletableFuture.completedFuture(poll.run());
      return poll.runAsync(context);
    } catch (InterruptedException | RuntimeException error) {
      if (error instanceof InterruptedException) Thread.currentThread().interrupt();
      return CompletableFuture.failedFuture(error);
    }
  }

  /**
   * Does {@link #sync(Object, Object)} for up to 10,000 ids, and makes no query for a counter that
   * has not moved. It starts no further read once it has {@link #pageSize} rows or has read 100
   * ids, so call it again while the result has {@code more}.
   *
   * <p>Ids fail individually. The whole call fails with CLOSED, and like {@link
   * SeqClient#stable(Counter, long)} if that call would fail for every id.
   *
   * @throws IllegalArgumentException for too many ids, and inside a transaction like sync
   */
  public SyncManyResult<Id, Row> syncMany(Map<? extends Id, ?> cursors)
      throws InterruptedException {
    Objects.requireNonNull(cursors, "cursors must not be null");
    checkCaller();
    return new BatchPoll<>(this).run(cursors);
  }

  /**
   * Returns the resume of a device that skips the history. Load the rows that it should show AFTER
   * this call. Its first page can repeat the rows of the last seconds. After a crash of seqsvr,
   * this takes the readers' wait. It fails like {@link #sync(Object, Object)}, and with TIMEOUT if
   * a writer holds the mark for a minute.
   */
  public String present(Id id) throws InterruptedException {
    checkCaller();
    return new Present<>(this, id).run();
  }

  /**
   * Delivers a page whenever a connected device has new rows or a new cursor, and outlasts outages
   * of the database. {@code onEnd} gets the error that ends it: one of {@code deliver}, one that
   * this class names, one of {@link Follower#add}, or CLOSED if the feed or its client is closed.
   * It keeps the process alive, unless a daemon thread calls this.
   */
  public Subscription follow(
      Id id, Object cursor, Deliver<Row> deliver, Consumer<RuntimeException> onEnd) {
    Objects.requireNonNull(deliver);
    var device = new Push<>(this, id, cursor, deliver, Objects.requireNonNull(onEnd));
    device.start(context);
    return device;
  }

  /**
   * Ends all subscriptions, long polls and calls of syncMany with the code CLOSED, and leaves the
   * client open. A later sync is still answered if it needs no wait and no raise.
   */
  @Override
  public void close() {
    runtime().close();
  }

  synchronized FeedRuntime<Row> runtime() {
    if (runtime != null) return runtime;
    runtime = new FeedRuntime<>(client, raiseMarks, concurrency, timeoutMs, isShared);
    return runtime;
  }

  Counter counterOf(Id id) {
    Counter mapped = Objects.requireNonNull(counter.apply(id), "counter must not return null");
    try {
      client.checkSpelling(mapped);
    } catch (Errors.Invalid error) {
      throw Errors.withArgument("id", error);
    }
    return mapped;
  }

  Scan.Result<Row> query(Id id, long after, int limit) {
    checks.checkReadingThread();
    try {
      return Scan.Result.of(read.read(id, after, limit), limit, seqOf);
    } catch (Exception error) {
      if (error instanceof InterruptedException) Thread.currentThread().interrupt();
      throw FeedRuntime.errorOf(error);
    }
  }

  Consumer<Throwable> reporterOf(Id id) {
    return error -> report(id, error);
  }

  void report(Id id, Throwable error) {
    if (runtime().isClosed()) return;
    try {
      onError.accept(id, error);
    } catch (RuntimeException | Error thrown) {
      warnOfRetry(id, thrown);
    }
  }

  private synchronized Feed<Id, Row> configure(Runnable change) {
    if (runtime != null) throw Errors.invalid("a feed must be configured before its first use");
    change.run();
    return this;
  }

  private Poll<Id, Row> pollOf(Id id, Object cursor, Duration wait) {
    long waitMs = SeqClient.toMs("wait", wait, Duration.ZERO, WAIT_MAX);
    checkCaller();
    return new Poll<>(this, id, cursor, waitMs, new Waiter());
  }

  private static void checkCaller() {
    if (Scope.CURRENT.get() != null || (Spring.isInTransaction() && !Spring.isInTestTransaction()))
      throw Errors.invalid("sync must not run in a transaction, whose snapshot can hide rows");
  }

  private void warnOfRetry(Id id, Throwable error) {
    String name = id instanceof byte[] ? toJson(id) : Texts.toJson(String.valueOf(id));
    warn("the feed of " + Texts.printable(name) + " is retrying", error);
  }

  void warn(String text, Throwable error) {
    if (takeWarning()) LOG.log(WARNING, text, error);
  }

  /** Limits the log, because one outage may fail thousands of devices. */
  private synchronized boolean takeWarning() {
    if (!nextWarning.hasPassed()) return false;
    nextWarning = Deadline.inMs(WARN_EVERY_MS);
    return true;
  }

  private static Counter keyOf(Object id) {
    if (id instanceof String key) return Counter.key(key);
    throw Errors.invalid("an id must be a String unless the feed has a counter, got " + id);
  }

  private static int atMost(String name, int value, int max) {
    if (value >= 1 && value <= max) return value;
    throw Errors.invalid("%s must be 1 to %d, got %d".formatted(name, max, value));
  }

  /** Returns an id as the mark's procedure reads it. */
  static String toJson(Object id) {
    return switch (id) {
      case byte[] bytes -> "{\"hex\":\"" + HexFormat.of().formatHex(bytes) + "\"}";
      case String _, Integer _, Long _, BigInteger _, UUID _ -> Texts.toJson(id.toString());
      case null, default ->
          throw Errors.withArgument(
              "id",
              Errors.invalid("an id must be a String, an integer, a UUID or bytes, got " + id));
    };
  }
}
