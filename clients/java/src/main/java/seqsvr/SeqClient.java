package seqsvr;

import static java.lang.System.Logger.Level.WARNING;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisCommandExecutionException;
import io.lettuce.core.RedisException;
import io.lettuce.core.api.StatefulRedisConnection;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.output.NestedMultiOutput;
import io.lettuce.core.protocol.CommandArgs;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.LinkedBlockingQueue;

/**
 * Takes numbers and writes records through seqsvr's Redis port. It is safe for many threads, and
 * resends a command for up to 30 s while no gateway answers. It then throws RedisException.
 */
public final class SeqClient implements AutoCloseable {
  static final System.Logger LOG = System.getLogger("seqsvr");
  private static final long RESEND_EVERY_MS = 200;
  private static final long RESEND_FOR_MS = 30_000;
  private static final long REPLY_MAX_MS = 6_000;
  private static final int ROUNDS_MAX = 5;
  private static final int IDLE_CONNECTIONS_MAX = 64;

  /** Throw it in a Store only after your ROLLBACK has succeeded, and never for a failed COMMIT. */
  public static final class RolledBack extends RuntimeException {
    private static final long serialVersionUID = 1;

    public RolledBack(Throwable cause) {
      super("rolled back", cause);
    }
  }

  /** A record is committed, but readers may have passed it. Write it again. */
  public static final class LateException extends RuntimeException {
    private static final long serialVersionUID = 1;

    LateException(String message, Throwable cause) {
      super(message, cause);
    }
  }

  /**
   * Stores a record under its numbers, and returns only after the commit. If it was late, it runs
   * again with higher numbers, so it must upsert by the record's id and KEEP THE HIGHER NUMBER.
   */
  @FunctionalInterface
  public interface Store<Seqs, Failure extends Exception> {
    void store(Seqs seqs) throws Failure;
  }

  final RedisClient redis;

  /** Each call has a connection to itself, because a slow reply would delay those behind it. */
  private final BlockingQueue<StatefulRedisConnection<String, String>> idle =
      new LinkedBlockingQueue<>(IDLE_CONNECTIONS_MAX);

  /** {@code redis} must have been created with the address of the port. */
  public SeqClient(RedisClient redis) {
    this.redis = redis;
  }

  /** Returns a number above all earlier ones. Use write if the counter has readers. */
  public long next(Counter counter) {
    List<?> reply = send("SEQ.NEXT", List.of(counter.kind(), counter.name()));
    return Long.parseLong((String) reply.get(0));
  }

  /** Does {@link #writeMany} for one counter. */
  public <Failure extends Exception> long write(Counter counter, Store<Long, Failure> store)
      throws Failure, InterruptedException {
    return this.<Failure>writeMany(List.of(counter), seqs -> store.store(seqs.get(0))).get(0);
  }

  /**
   * Numbers a record for 1 to 1,000 keys, or as many uids, so that no reader misses it. RolledBack
   * frees the numbers. After any other error, the record may exist without reaching readers: write
   * it again. The reservation is settled or cancelled even if the thread is interrupted.
   *
   * @throws InterruptedException if the thread was interrupted before the record was stored
   */
  public <Failure extends Exception> List<Long> writeMany(
      List<Counter> counters, Store<List<Long>, Failure> store)
      throws Failure, InterruptedException {
    if (counters.stream().map(Counter::kind).distinct().count() != 1)
      throw new IllegalArgumentException("a write needs only keys or only uids, got " + counters);
    String kind = counters.get(0).kind();
    List<String> names = counters.stream().map(Counter::name).toList();
    Map<String, Long> seqs = new HashMap<>();
    Store<Map<String, Long>, Failure> storeAll =
        taken -> {
          seqs.putAll(taken);
          store.store(names.stream().map(seqs::get).toList());
        };
    List<String> late = writeOnce(kind, names, storeAll);
    for (int round = 1; !late.isEmpty(); round++) {
      if (round == ROUNDS_MAX) throw new LateException(late + " was late five times", null);
      try {
        late = writeOnce(kind, late, storeAll);
      } catch (Exception error) {
        if (error instanceof InterruptedException) Thread.currentThread().interrupt();
        // RolledBack would deny the commit of the first round.
        throw new LateException(late + " was late, and storing it again failed", error);
      }
    }
    return names.stream().map(seqs::get).toList();
  }

  /** Closes the idle connections, and leaves the Redis client open. */
  @Override
  public void close() {
    for (var connection = idle.poll(); connection != null; connection = idle.poll())
      connection.closeAsync();
  }

  /** Reserves, stores and settles, and returns the names that were late. */
  private <Failure extends Exception> List<String> writeOnce(
      String kind, List<String> names, Store<Map<String, Long>, Failure> store)
      throws Failure, InterruptedException {
    long steadyNs = System.nanoTime(); // It stops while the machine is suspended.
    long wallMs = System.currentTimeMillis();
    // The id gives a resend the same numbers.
    List<String> words = new ArrayList<>(List.of("ID", UUID.randomUUID().toString(), kind));
    words.addAll(names);
    List<?> reply = send("SEQ.RESERVE", words);
    String ticket = (String) reply.get(0);
    if (Thread.interrupted()) {
      cancel(ticket);
      throw new InterruptedException();
    }
    Map<String, Long> taken = new HashMap<>();
    for (int at = 0; at < names.size(); at++)
      taken.put(names.get(at), Long.parseLong((String) reply.get(1 + at)));
    try {
      // After any other error the record may still be committed, so the ticket must run out.
      store.store(taken);
    } catch (RolledBack error) {
      cancel(ticket);
      throw error;
    }
    long elapsedMs = 1 + Math.max(msSince(steadyNs), System.currentTimeMillis() - wallMs);
    List<?> late = send("SEQ.SETTLE", List.of(ticket, Long.toString(elapsedMs)));
    return late.stream().map(String.class::cast).toList();
  }

  private void cancel(String ticket) {
    try {
      send("SEQ.CANCEL", List.of(ticket));
    } catch (RedisException error) {
      LOG.log(WARNING, "a cancel failed, so readers wait for the write timeout", error);
    }
  }

  /** Sends a command until it has a final answer. An interrupt waits until after that. */
  List<?> send(String name, List<String> words) {
    long startNs = System.nanoTime();
    boolean isInterrupted = false;
    try {
      while (true) {
        isInterrupted |= Thread.interrupted();
        try {
          return sendOnce(name, words);
        } catch (RedisException error) {
          if (!isTransient(error) || msSince(startNs) > RESEND_FOR_MS) throw error;
          new CompletableFuture<>().completeOnTimeout(name, RESEND_EVERY_MS, MILLISECONDS).join();
        }
      }
    } finally {
      if (isInterrupted) Thread.currentThread().interrupt();
    }
  }

  private List<?> sendOnce(String name, List<String> words) {
    var connection = idle.poll();
    if (connection == null) connection = redis.connect();
    var output = new NestedMultiOutput<>(StringCodec.UTF8);
    var args = new CommandArgs<>(StringCodec.UTF8).addValues(words);
    var reply = connection.async().dispatch(() -> name.getBytes(UTF_8), output, args);
    try {
      List<?> items = reply.toCompletableFuture().orTimeout(REPLY_MAX_MS, MILLISECONDS).join();
      if (!idle.offer(connection)) connection.closeAsync();
      return items;
    } catch (CompletionException error) {
      connection.closeAsync();
      if (error.getCause() instanceof RedisException cause) throw cause;
      // The other connections probably lead to the same silent gateway.
      close();
      throw new RedisException("no reply to " + name, error.getCause());
    }
  }

  private static boolean isTransient(Throwable error) {
    if (error instanceof RedisCommandExecutionException)
      return error.getMessage().matches("(LOADING|TRYAGAIN) .*");
    return error.getCause() == null || isTransient(error.getCause());
  }

  static long msSince(long startNs) {
    return (System.nanoTime() - startNs) / 1_000_000;
  }
}
