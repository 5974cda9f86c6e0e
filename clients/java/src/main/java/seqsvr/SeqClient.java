package seqsvr;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import java.io.Serializable;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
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
  private static final Duration TIMEOUT_MAX = Duration.ofDays(1);
  private static final Duration STABLE_WAIT_MAX = Duration.ofSeconds(60);

  /** Throw it in a Store only after your ROLLBACK has succeeded, and never for a failed COMMIT. */
  public static final class RolledBack extends RuntimeException {
    private static final long serialVersionUID = 1;

    public RolledBack(Throwable cause) {
      super("rolled back", cause);
    }
  }

  /** A record may be committed, but readers may have passed it. Write it again. */
  public static final class LateException extends RuntimeException implements SeqError {
    private static final long serialVersionUID = 1;

    LateException(String message, Throwable cause) {
      super(message, cause);
    }

    @Override
    public String code() {
      return "TIMEOUT";
    }
  }

  /**
   * Stores a record under its numbers, and either commits it or leaves it in the thread's Spring
   * transaction. If it was late, it runs again with higher numbers, so it must upsert by the
   * record's id and KEEP THE HIGHER NUMBER.
   *
   * <p>A store is never serialized. Being Serializable lets the client recognize and reject a
   * lambda that only starts its work, such as one that drops a future.
   */
  @FunctionalInterface
  public interface Store<Seqs, Failure extends Exception> extends Serializable {
    void store(Seqs seqs) throws Failure;
  }

  /** Consecutive numbers, including {@code first} and {@code last}. */
  public record SeqRange(long first, long last) {}

  final Gateway gateway;
  final Clock clock;
  final WriteLimiter limiter;
  final boolean isIndependent;
  private final long timeoutMs;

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
    this.isIndependent = false;
    this.timeoutMs = DEFAULT_TIMEOUT_MS;
  }

  private SeqClient(SeqClient shared, Gateway gateway, long timeoutMs, boolean isIndependent) {
    this.gateway = gateway;
    this.clock = shared.clock;
    this.limiter = shared.limiter;
    this.isIndependent = isIndependent;
    this.timeoutMs = timeoutMs;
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
    return new SeqClient(this, own, timeoutMs, isIndependent);
  }

  /**
   * Returns a client on the same connections with another timeout, from 1 ms to one day. The
   * default is 30 s. It covers connecting and all resends of one command, whatever Lettuce's
   * settings. A write has it once to reserve and once to settle; it does not limit the store.
   */
  public SeqClient withTimeout(Duration timeout) {
    long ms = toMs("timeout", timeout, Duration.ofMillis(1), TIMEOUT_MAX);
    return new SeqClient(this, gateway, ms, isIndependent);
  }

  /**
   * Returns a client on the same connections whose writes do not wait for an open Spring
   * transaction. Use it only for a store that commits by itself, such as with REQUIRES_NEW.
   */
  public SeqClient independent() {
    return new SeqClient(this, gateway, timeoutMs, true);
  }

  /** Returns a number above all earlier ones. Use write if the counter has readers. */
  public long next(Counter counter) {
    return number(Command.NEXT, counter);
  }

  /** Returns 1 to 1,000,000 consecutive numbers above all earlier ones. */
  public SeqRange nextRange(Counter counter, int count) {
    long last = number(Command.NEXT, counter, "COUNT", Integer.toString(count));
    return new SeqRange(last - count + 1, last);
  }

  /** Advances a counter to at least {@code to}, by at most 2^40 by default. Returns its value. */
  public long advance(Counter counter, long to) {
    return number(Command.ADVANCE, counter, Long.toString(to));
  }

  /**
   * Returns how far a reader at the cursor {@code after} may read, or {@code after} while no higher
   * number is known to be stable. Call it FIRST, then read (after, result] from your primary in a
   * new snapshot, and save the result as the cursor.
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
    Deadline waitEnd = Deadline.inMs(waitMs);
    Deadline deadline = Deadline.inMs(waitMs + timeoutMs);
    return Gateway.retry(
        deadline,
        () -> askStable(counter, after, deadline, NANOSECONDS.toMillis(waitEnd.leftNs())));
  }

  /** Does {@link #writeMany} for one counter. */
  public <Failure extends Exception> long write(Counter counter, Store<Long, Failure> store)
      throws Failure, InterruptedException {
    Callbacks.requireBlocking(store);
    return new Write<Failure>(this, List.of(counter), seqs -> store.store(seqs.get(0)))
        .run()
        .get(0);
  }

  /**
   * Numbers a record for 1 to 1,000 keys, or as many uids, so that no reader misses it. RolledBack
   * frees the numbers. After any other error, the record may exist without reaching readers: write
   * it again. The reservation is settled or cancelled even if the thread is interrupted.
   *
   * <p>Inside a Spring transaction, the reservation is settled after the commit, which throws a
   * LateException if it comes too late. The store never runs after this method has returned.
   *
   * <p>While the database is slow, a write may wait 5 s and then fail with RESOURCE_EXHAUSTED
   * before anything is stored. A late record waits up to 10 minutes to be stored again.
   *
   * @throws IllegalArgumentException if the store only starts its work, and does not wait for it
   * @throws InterruptedException if the thread was interrupted before the record was stored
   */
  public <Failure extends Exception> List<Long> writeMany(
      List<Counter> counters, Store<List<Long>, Failure> store)
      throws Failure, InterruptedException {
    Callbacks.requireBlocking(store);
    return new Write<>(this, groupOf(counters), store).run();
  }

  /** Does {@link #reserveMany} for one counter. */
  public Reservation reserve(Counter counter) {
    return reserveMany(List.of(counter));
  }

  /** Reserves a number for 1 to 1,000 keys, or as many uids. The caller settles or cancels it. */
  public Reservation reserveMany(List<Counter> counters) {
    return new ReserveCall(this, groupOf(counters), deadline()).run();
  }

  /** Closes the idle connections, ends the health checks, and leaves the Redis client open. */
  @Override
  public void close() {
    gateway.close();
  }

  Deadline deadline() {
    return Deadline.inMs(timeoutMs);
  }

  /** Makes one attempt of {@link #stable}. */
  long askStable(Counter counter, long after, Deadline deadline, long blockMs) {
    var words =
        List.of(
            "BLOCK", Long.toString(blockMs), counter.kind(), counter.name(), Long.toString(after));
    try {
      List<?> rows = gateway.sendOnce(Command.STABLE, words, deadline, blockMs);
      return rows.isEmpty() ? after : Long.parseLong((String) ((List<?>) rows.get(0)).get(1));
    } catch (Errors.Refused error) {
      throw error.code().equals("OUT_OF_RANGE") ? new Follower.CursorAheadException(error) : error;
    }
  }

  private long number(Command command, Counter counter, String... options) {
    var words = new ArrayList<>(List.of(counter.kind(), counter.name()));
    words.addAll(List.of(options));
    return Long.parseLong((String) gateway.send(command, words, deadline()).get(0));
  }

  private static List<Counter> groupOf(List<Counter> counters) {
    if (counters.stream().map(Counter::kind).distinct().count() != 1)
      throw Errors.invalid("a write must have only keys or only uids, got " + counters);
    return List.copyOf(counters);
  }

  private static long toMs(String name, Duration value, Duration min, Duration max) {
    if (value == null || value.compareTo(min) < 0 || value.compareTo(max) > 0)
      throw Errors.invalid(
          "%s must be %d to %d ms, got %s".formatted(name, min.toMillis(), max.toMillis(), value));
    return value.toMillis();
  }
}
