package seqsvr;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import java.io.Serializable;
import java.lang.ref.Cleaner;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.EnumSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.function.ToLongFunction;
import seqsvr.Connection.Command;

/**
 * Takes numbers and writes records through seqsvr's Redis port. It is safe for many threads, and
 * resends a command until its timeout while no node answers. A failed command throws a
 * RedisException, whose code {@link SeqError#codeOf} returns. A client keeps to the first cluster
 * that it reaches, and fails with UNAVAILABLE if another takes its place.
 */
public final class SeqClient implements AutoCloseable {
  static final System.Logger LOG = System.getLogger("seqsvr");
  private static final long DEFAULT_TIMEOUT_MS = 30_000;
  static final int ASYNC_CALLS_MAX = 100_000;
  private static final Duration TIMEOUT_MAX = Duration.ofDays(1);
  private static final Duration STABLE_WAIT_MAX = Duration.ofSeconds(60);
  private static final String NO_CALLBACK = "the callback must not be null";

  /** Throw it in a save or scope after your ROLLBACK has succeeded, never for a failed COMMIT. */
  public static final class RolledBack extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** Whether a write or scope has already taken it for its own rollback. */
    final AtomicBoolean isClaimed = new AtomicBoolean();

    /** Wraps the error that made the transaction roll back. */
    public RolledBack(Throwable cause) {
      super("rolled back", cause);
    }
  }

  /** A record may be committed, but readers may have passed it. Write it again. */
  public static sealed class LateException extends RuntimeException implements SeqError {
    private static final long serialVersionUID = 1;

    LateException(String message, Throwable cause) {
      super(message, cause);
    }

    static LateException beforeCommit(List<Numbered> late) {
      return new LateException(late + " expired before the commit; roll back and retry", null);
    }

    @Override
    public String code() {
      return "TIMEOUT";
    }
  }

  /** The transaction was too slow to commit in time. It did not commit, so it may be repeated. */
  public static final class ExpiredException extends LateException {
    private static final long serialVersionUID = 1;
    private static final String TEXT =
        "%s must be committed within %d ms, and too little time is left; repeat the transaction";

    ExpiredException(Reservation reservation) {
      super(TEXT.formatted(reservation.numbers().getFirst(), reservation.lastsMs), null);
    }
  }

  /**
   * The write or transaction HAS COMMITTED. Do not repeat it, but give the late records new
   * numbers.
   */
  public static final class LateCommitException extends LateException {
    private static final long serialVersionUID = 1;
    private final transient List<Numbered> late;
    private final transient Object result;

    LateCommitException(List<Numbered> late, Object result) {
      super("the transaction committed, but too late for " + late + "; renumber those", null);
      this.late = List.copyOf(late);
      this.result = result;
    }

    /** Returns the numbers that readers may have passed. */
    public List<Numbered> late() {
      return late;
    }

    /** Returns what the write or work would have returned, or null after Spring or settle(). */
    public Object result() {
      return result;
    }
  }

  /** Declares something about the work of a {@link #transaction}. */
  public enum TxOption {
    /**
     * The work has no effect outside its transaction. The outermost transaction then runs up to
     * five times, while it is certainly rolled back by ExpiredException, a serialization failure, a
     * deadlock or the mark.
     */
    REPEATABLE,
    /** Every table with numbers that the work writes has the mark, so no commit is late. */
    HAS_MARK
  }

  /** A counter, and the number that a record has in it. */
  public record Numbered(Counter counter, long seq) {
    @Override
    public String toString() {
      return "number " + seq + " of " + counter.shown();
    }
  }

  /**
   * The callback {@code save} of a write. It saves a record under its numbers, and either commits
   * it or leaves it in the transaction of a scope or of Spring. It runs once, unless the client is
   * {@link #repeatable}.
   *
   * <p>It must finish before it returns. For a future, use {@link #writeAndAwait}. It is never
   * serialized.
   */
  @FunctionalInterface
  public interface Store<Seqs, Failure extends Exception> extends Serializable {
    /** Saves the record under its number, or the records under theirs. */
    void store(Seqs seqs) throws Failure;
  }

  /**
   * Runs a transaction of your database library. It must commit only after {@code run} has
   * returned. If that throws, it must roll back, and then throw the SAME exception or run it again.
   */
  @FunctionalInterface
  public interface Begin<Tx, Failure extends Exception> {
    /** Begins the transaction, passes it to {@code run}, and commits. */
    void around(Consumer<Tx> run) throws Failure;
  }

  /** The statements of a transaction. It gets what {@link Begin} has passed to {@code run}. */
  @FunctionalInterface
  public interface TxWork<Tx, Result, Failure extends Exception> {
    /** Runs the statements, and does not commit. */
    Result run(Tx tx) throws Failure, InterruptedException;
  }

  /** Runs one transaction, and returns only AFTER its commit. */
  @FunctionalInterface
  public interface Work<Result, Failure extends Exception> {
    /** Begins, runs and commits the transaction. */
    Result run() throws Failure, InterruptedException;
  }

  /** A {@link Work} without a result. */
  @FunctionalInterface
  public interface VoidWork<Failure extends Exception> {
    /** Begins, runs and commits the transaction. */
    void run() throws Failure, InterruptedException;
  }

  /** Asks ANOTHER connection whether the counter has a record with this number or a higher one. */
  @FunctionalInterface
  public interface VisibilityCheck {
    /** Returns whether that connection sees such a record. */
    boolean isVisible(Counter counter, long seq) throws Exception;
  }

  /** Consecutive numbers, including {@code first} and {@code last}. */
  public record SeqRange(long first, long last) {}

  private enum Option {
    INDEPENDENT,
    REPEATABLE,
    CAPITAL_UUIDS
  }

  private static final Cleaner CLEANER = Cleaner.create();

  /** The client that created the gateway. Its copies keep it from being collected. */
  private final SeqClient owner;

  final Gateway gateway;
  final Clock clock;
  final WriteLimiter limiter;
  final DelayLog delays;

  /** The running follows of the owner and all its copies. */
  final Set<Push<?, ?>> follows;

  final boolean isIndependent;
  final boolean isRepeatable;
  final Scope scope;
  final Visibility visibility;
  private final long timeoutMs;
  private final EnumSet<Option> options;

  /** {@code redis} must have been created with the address of the port. */
  public SeqClient(RedisClient redis) {
    this(redis, Clock.SYSTEM);
  }

  /**
   * Creates a client for 1 to 32 nodes of one cluster. It prefers the active node, and fails over
   * when a node stops, crashes or freezes. No node needs to be up yet.
   *
   * @param redis supplies the threads and the ClientOptions, and needs no address
   * @param settings has the token and the TLS mode for every node. Its host and port are not used.
   * @param nodes each is the HOST:PORT of a Redis port, or a comma-separated list of them
   * @throws IllegalArgumentException if the list is empty or too long, or an address is invalid
   */
  public SeqClient(RedisClient redis, RedisURI settings, String... nodes) {
    this(new Gateway(redis, Node.parseAll(settings, nodes), ""), Clock.SYSTEM);
  }

  SeqClient(RedisClient redis, Clock clock) {
    this(new Gateway(redis, List.of(Node.of(redis)), ""), clock);
  }

  private SeqClient(Gateway gateway, Clock clock) {
    this.gateway = gateway;
    this.clock = clock;
    this.limiter = new WriteLimiter(clock);
    this.delays = new DelayLog(clock);
    this.options = EnumSet.noneOf(Option.class);
    this.isIndependent = false;
    this.isRepeatable = false;
    this.scope = null;
    this.visibility = null;
    this.timeoutMs = DEFAULT_TIMEOUT_MS;
    this.owner = this;
    this.follows = ConcurrentHashMap.newKeySet();
    CLEANER.register(this, gateway::discard);
  }

  private SeqClient(
      SeqClient shared,
      Gateway gateway,
      long timeoutMs,
      EnumSet<Option> options,
      Scope scope,
      Visibility visibility) {
    this.gateway = gateway;
    this.clock = shared.clock;
    this.limiter = shared.limiter;
    this.delays = shared.delays;
    this.options = options;
    this.isIndependent = options.contains(Option.INDEPENDENT);
    this.isRepeatable = options.contains(Option.REPEATABLE);
    this.scope = scope;
    this.visibility = visibility;
    this.timeoutMs = timeoutMs;
    this.owner = gateway == shared.gateway ? shared.owner : this;
    this.follows = owner == this ? ConcurrentHashMap.newKeySet() : owner.follows;
    if (owner == this) CLEANER.register(this, gateway::discard);
  }

  /**
   * Returns a client that uses only the cluster with this id, its linked sets and their restored
   * successors. It has its own connections, so create it once and close it.
   *
   * @param cluster 32 hexadecimal digits, with or without dashes. Null or empty sets no id.
   * @throws IllegalArgumentException if the id is invalid
   */
  public SeqClient withCluster(String cluster) {
    Gateway own = gateway.withCluster(cluster == null ? "" : cluster.strip());
    return new SeqClient(this, own, timeoutMs, options, scope, visibility);
  }

  /**
   * Returns a client on the same connections with another timeout, from 1 ms to one day. The
   * default is 30 s. It covers connecting and all resends of one command, whatever Lettuce's
   * settings. A write has it once to reserve and once to settle; it does not limit the save.
   */
  public SeqClient withTimeout(Duration timeout) {
    long ms = toMs("timeout", timeout, Duration.ofMillis(1), TIMEOUT_MAX);
    return new SeqClient(this, gateway, ms, options, scope, visibility);
  }

  /**
   * Returns a client on the same connections that does not wait for a Spring transaction, or for a
   * scope that an ordinary client has opened. Use it only for a save or scope that commits by
   * itself, such as with REQUIRES_NEW.
   */
  public SeqClient independent() {
    return new SeqClient(this, gateway, timeoutMs, with(Option.INDEPENDENT), null, visibility);
  }

  /**
   * Returns a client on the same connections whose writes run a late save again with higher
   * numbers, up to five times in all. Such a save must upsert by the record's id and KEEP THE
   * HIGHER NUMBER. A late record waits up to 10 minutes to be saved again. In a scope or {@link
   * #transaction}, a save still runs once.
   */
  public SeqClient repeatable() {
    return new SeqClient(this, gateway, timeoutMs, with(Option.REPEATABLE), scope, visibility);
  }

  /**
   * Returns a client on the same connections whose writes and feeds accept a key that contains a
   * UUID with capitals. Each spelling has its own counter, so use it only if such a key is always
   * spelled the same.
   */
  public SeqClient allowCapitalUuids() {
    return new SeqClient(this, gateway, timeoutMs, with(Option.CAPITAL_UUIDS), scope, visibility);
  }

  /**
   * Returns a client on the same connections whose writes join the current scope from any thread. A
   * write that outlives the scope expires, with a warning.
   *
   * @throws IllegalArgumentException outside a scope
   */
  public SeqClient withCurrentScope() {
    Scope current = Scope.of(this);
    if (current == null) throw Errors.invalid("withCurrentScope must be called inside a scope");
    var kept = options.clone();
    kept.remove(Option.INDEPENDENT);
    return new SeqClient(this, gateway, timeoutMs, kept, current, visibility);
  }

  /**
   * Returns a client on the same connections that checks each record before it settles. Create it
   * once, in development. Up to 8 checks run at a time, on other threads. Nothing is settled if one
   * returns false (INVALID_ARGUMENT), throws (UNAVAILABLE) or exceeds 2 s (TIMEOUT). Null sets no
   * check.
   */
  public SeqClient withVisibilityCheck(VisibilityCheck check) {
    Visibility own = check == null ? null : new Visibility(check);
    return new SeqClient(this, gateway, timeoutMs, options, scope, own);
  }

  /** Returns a number above all earlier ones. Use write if the counter has readers. */
  public long next(Counter counter) {
    return number(Command.NEXT, counter, deadline());
  }

  /**
   * Does {@link #next} on a virtual thread, which also completes the future. Every error fails that
   * future, with RESOURCE_EXHAUSTED while 100,000 such calls wait. Cancelling it skips a number.
   */
  public CompletableFuture<Long> nextAsync(Counter counter) {
    if (gateway.asyncCount.getAndIncrement() >= ASYNC_CALLS_MAX) {
      gateway.asyncCount.decrementAndGet();
      String message = ASYNC_CALLS_MAX + " calls of nextAsync already wait";
      return CompletableFuture.failedFuture(new Errors.Failed("RESOURCE_EXHAUSTED", message, null));
    }
    Deadline deadline = deadline();
    Supplier<Long> call =
        () -> {
          try {
            return number(Command.NEXT, counter, deadline);
          } finally {
            gateway.asyncCount.decrementAndGet();
          }
        };
    return CompletableFuture.supplyAsync(call, Thread::startVirtualThread);
  }

  /** Returns 1 to 1,000,000 consecutive numbers above all earlier ones. */
  public SeqRange nextRange(Counter counter, int count) {
    long last = number(Command.NEXT, counter, deadline(), "COUNT", Integer.toString(count));
    return new SeqRange(last - count + 1, last);
  }

  /** Advances a counter to at least {@code to}, by at most 2^40 by default. Returns its value. */
  public long advance(Counter counter, long to) {
    return number(Command.ADVANCE, counter, deadline(), Long.toString(to));
  }

  /**
   * Returns how far a reader at the cursor {@code after} may read, or {@code after} while no higher
   * number is known to be stable. Call it BEFORE the reading transaction begins, then read (after,
   * result] from your primary in a new snapshot, and save the result as the cursor.
   *
   * @throws Follower.CursorAheadException if the cursor is above the counter
   */
  public long stable(Counter counter, long after) {
    return stable(counter, after, Duration.ZERO);
  }

  /**
   * Does {@link #stable(Counter, long)}, but waits for a number above {@code after}. The wait is 0
   * to 60 s, and is added to the timeout.
   */
  public long stable(Counter counter, long after, Duration wait) {
    long waitMs = toMs("wait", wait, Duration.ZERO, STABLE_WAIT_MAX);
    if (after < 0) throw Errors.invalid("a cursor must be at least 0, got " + after);
    counter.requireWellFormed();
    Deadline waitEnd = Deadline.inMs(waitMs);
    Deadline deadline = Deadline.inMs(waitMs + timeoutMs);
    return Gateway.retry(
        deadline,
        () -> askStable(counter, after, deadline, NANOSECONDS.toMillis(waitEnd.leftNs())));
  }

  /** Returns the feed of one table. {@code seqOf} returns the number of a row. */
  public <Id, Row> Feed<Id, Row> feed(Feed.Read<Id, Row> read, ToLongFunction<Row> seqOf) {
    return new Feed<>(this, read, seqOf);
  }

  /** Does {@link #writeMany} for one counter. The result of a late commit is a Long. */
  public <Failure extends Exception> long write(Counter counter, Store<Long, Failure> save)
      throws Failure, InterruptedException {
    Objects.requireNonNull(save, NO_CALLBACK);
    return new Write<Failure>(this, groupOf(List.of(counter)), seqs -> save.store(seqs.getFirst()))
        .run(seqs -> seqs.getFirst());
  }

  /**
   * Numbers a record for 1 to 1,000 keys, or as many uids, so that no reader misses it. RolledBack
   * frees the numbers. After any other error, the record may exist without reaching readers: write
   * it again. The reservation is settled or cancelled even if the thread is interrupted.
   *
   * <p>Inside a {@link #scope(Work) scope} or a Spring transaction, the reservation is settled
   * after the commit, which throws a LateException if it comes too late. The save never runs after
   * this method has returned.
   *
   * <p>While the database is slow, a write may wait 5 s and then fail with RESOURCE_EXHAUSTED
   * before anything is saved.
   *
   * @throws LateCommitException if the save has committed too late, unless the client is {@link
   *     #repeatable}. Its result is the list of numbers.
   * @throws IllegalArgumentException if a key contains a UUID with capitals
   * @throws InterruptedException if the thread was interrupted before the record was saved
   */
  public <Failure extends Exception> List<Long> writeMany(
      List<Counter> counters, Store<List<Long>, Failure> save)
      throws Failure, InterruptedException {
    Objects.requireNonNull(save, NO_CALLBACK);
    return new Write<Failure>(this, groupOf(counters), save::store).run(seqs -> seqs);
  }

  /** Does {@link #writeManyAndAwait} for one counter. */
  public long writeAndAwait(Counter counter, Function<Long, ?> save)
      throws ExecutionException, InterruptedException {
    Objects.requireNonNull(save, NO_CALLBACK);
    Write.Save<ExecutionException> blocking =
        seqs -> SaveResult.await(save.apply(seqs.getFirst()), timeoutMs);
    return new Write<>(this, groupOf(List.of(counter)), blocking).run(seqs -> seqs.getFirst());
  }

  /**
   * Does {@link #writeMany} for a save that returns a Future, a CompletionStage or a Publisher, or
   * up to three levels of collections, maps and arrays of them. It subscribes to each Publisher,
   * and blocks until all have ended, or fails with TIMEOUT after the client's timeout.
   *
   * @throws ExecutionException if one fails. RolledBack is thrown unwrapped if all fail with it.
   * @throws IllegalArgumentException if the save returns anything else
   */
  public List<Long> writeManyAndAwait(List<Counter> counters, Function<List<Long>, ?> save)
      throws ExecutionException, InterruptedException {
    Objects.requireNonNull(save, NO_CALLBACK);
    Write.Save<ExecutionException> blocking = seqs -> SaveResult.await(save.apply(seqs), timeoutMs);
    return new Write<>(this, groupOf(counters), blocking).run(seqs -> seqs);
  }

  /**
   * Runs the work in a transaction, settles the writes of this thread after the commit, and returns
   * the work's result: {@code client.transaction(template::executeWithoutResult, work)}.
   *
   * <p>Before the commit it awaits running writes, and calls {@code flush()} on the work's argument
   * if that has one. After any exception of the work, checked ones included, no save starts, and
   * the rollback frees the numbers. After a failed COMMIT or ROLLBACK they expire, except with
   * SQLSTATE 40001 or 40P01. Nesting and limits are those of {@link #scope(Work)}.
   *
   * <p>It settles when {@code begin} returns. Only with that method reference of a Spring template,
   * and no other resource in its transaction, does it settle before the after-commit hooks.
   *
   * @throws ExpiredException after a rollback, if a number had under a tenth of its time left
   * @throws LateCommitException if the COMMIT itself was late. Do NOT repeat the transaction.
   */
  public <Tx, Result, Failure extends Exception> Result transaction(
      Begin<Tx, Failure> begin, TxWork<Tx, Result, Failure> work, TxOption... options)
      throws Failure, InterruptedException {
    Objects.requireNonNull(begin, NO_CALLBACK);
    Objects.requireNonNull(work, NO_CALLBACK);
    return Transaction.run(this, begin, work, List.of(options));
  }

  /**
   * Runs one transaction, then settles the writes that this thread made in it, and returns its
   * result. If another scope or a Spring transaction is open around it, settling waits for that
   * too. After an error the reservations expire, but RolledBack cancels them. Prefer {@link
   * #transaction}.
   *
   * <p>In a scope, a save runs once, and its write throws LateException if it is late. A write
   * beyond 10,000 reservations, nested scopes included, throws IllegalArgumentException.
   *
   * @throws LateCommitException if the transaction committed too late for some records
   */
  public <Result, Failure extends Exception> Result scope(Work<Result, Failure> work)
      throws Failure, InterruptedException {
    return new Scope(this).run(Objects.requireNonNull(work, NO_CALLBACK));
  }

  /** Does {@link #scope(Work)} without a result. */
  public <Failure extends Exception> void scope(VoidWork<Failure> work)
      throws Failure, InterruptedException {
    Objects.requireNonNull(work, NO_CALLBACK);
    scope(() -> {
      work.run();
      return null;
    });
  }

  /** Does {@link #reserveMany} for one counter. */
  public Reservation reserve(Counter counter) {
    return reserveMany(List.of(counter));
  }

  /** Reserves a number for 1 to 1,000 keys, or as many uids. The caller settles or cancels it. */
  public Reservation reserveMany(List<Counter> counters) {
    List<Counter> group = groupOf(counters);
    Scope current = Scope.of(this);
    if (current != null) current.admit(counters.size());
    return new ReserveCall(this, group, deadline()).run();
  }

  /**
   * Ends the follows of its feeds with the code CLOSED, closes the idle connections, ends the
   * health checks, and leaves the Redis client open. A copy on the same connections, such as that
   * of {@link #withTimeout}, ends only its own follows, and the original also those of its copies.
   */
  @Override
  public void close() {
    for (var follow : follows)
      if (this == owner || this == follow.feed.client) follow.endWithClient();
    gateway.close();
  }

  boolean waitsForSpring() {
    return !isIndependent && Spring.isInTransaction();
  }

  Deadline deadline() {
    return Deadline.inMs(timeoutMs);
  }

  /** Throws INVALID_ARGUMENT for a key that writes and feeds must not use. */
  void checkSpelling(Counter counter) {
    counter.requireWellFormed();
    if (options.contains(Option.CAPITAL_UUIDS) || !counter.hasCapitalUuid()) return;
    throw Errors.invalid(
        "a UUID in a key must be in lower case, because each spelling has its own counter, got "
            + Texts.quote(counter.name())
            + ": convert it, or use allowCapitalUuids() if this key is always spelled the same");
  }

  /** Makes one attempt of {@link #stable}. */
  long askStable(Counter counter, long after, Deadline deadline, long blockMs) {
    var words =
        List.of(
            "BLOCK", Long.toString(blockMs), counter.kind(), counter.name(), Long.toString(after));
    try {
      List<?> rows = gateway.sendOnce(Command.STABLE, words, deadline, blockMs);
      return rows.isEmpty() ? after : StableRows.upToOf((List<?>) rows.getFirst());
    } catch (Errors.Refused error) {
      throw Follower.CursorAheadException.ifOutOfRange(error);
    }
  }

  private EnumSet<Option> with(Option option) {
    var all = options.clone();
    all.add(option);
    return all;
  }

  private long number(Command command, Counter counter, Deadline deadline, String... rest) {
    counter.requireWellFormed();
    var words = new ArrayList<String>(2 + rest.length);
    Collections.addAll(words, counter.kind(), counter.name());
    Collections.addAll(words, rest);
    return Long.parseLong((String) gateway.send(command, words, deadline).getFirst());
  }

  private List<Counter> groupOf(List<Counter> counters) {
    int uidCount = 0;
    for (Counter counter : counters) if (counter.isUid()) uidCount++;
    if (counters.isEmpty() || (uidCount != 0 && uidCount != counters.size()))
      throw Errors.invalid("a write must have only keys or only uids, got " + counters);
    counters.forEach(this::checkSpelling);
    return List.copyOf(counters);
  }

  static long toMs(String name, Duration value, Duration min, Duration max) {
    if (value == null || value.compareTo(min) < 0 || value.compareTo(max) > 0)
      throw Errors.invalid(
          "%s must be %d to %d ms, got %s".formatted(name, min.toMillis(), max.toMillis(), value));
    return value.toMillis();
  }
}
