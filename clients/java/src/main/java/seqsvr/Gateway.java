package seqsvr;

import static java.util.concurrent.TimeUnit.SECONDS;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisException;
import io.lettuce.core.pubsub.StatefulRedisPubSubConnection;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeoutException;
import java.util.function.Supplier;
import seqsvr.Connection.Command;

/** Connects to the Redis port and sends commands, each within its deadline. */
final class Gateway {
  /** A gateway holds a command for up to 4.5 s through a takeover. */
  private static final long REPLY_MAX_MS = 6_000;

  private static final long CONNECT_MAX_MS = 5_000;
  private static final long RESEND_EVERY_MS = 200;
  private static final int IDLE_CONNECTIONS_MAX = 64;
  private static final int BACKGROUND_THREADS_MAX = 1_024;
  private static final long THREAD_IDLE_SECONDS = 5;

  private final RedisClient redis;

  /** Each call has a connection to itself, because a slow reply would delay those behind it. */
  private final BlockingQueue<Connection<?>> idle = new LinkedBlockingQueue<>(IDLE_CONNECTIONS_MAX);

  /** Lettuce can connect to its client's own address only by blocking, by default for 60 s. */
  private final Executor background =
      new ThreadPoolExecutor(
          0,
          BACKGROUND_THREADS_MAX,
          THREAD_IDLE_SECONDS,
          SECONDS,
          new SynchronousQueue<>(),
          task -> {
            Thread thread = new Thread(task, "seqsvr-gateway");
            thread.setDaemon(true);
            return thread;
          });

  Gateway(RedisClient redis) {
    this.redis = redis;
  }

  /** Repeats an attempt until it has a final result. Throws the last error at the deadline. */
  static <T> T retry(Deadline deadline, Supplier<T> attempt) {
    while (true) {
      try {
        return attempt.get();
      } catch (RedisException error) {
        if (!Errors.isTransient(error)) throw error;
        deadline.atMostMs(RESEND_EVERY_MS).sleep();
        if (deadline.hasPassed()) throw error;
      }
    }
  }

  List<?> send(Command command, List<String> words, Deadline deadline) {
    return retry(deadline, () -> sendOnce(command, words, deadline, 0));
  }

  /** Makes one attempt. {@code blockMs} is how long the command asks the gateway to wait. */
  List<?> sendOnce(Command command, List<String> words, Deadline deadline, long blockMs) {
    Connection<?> connection = take(deadline);
    try {
      List<?> reply =
          deadline.atMostMs(blockMs + REPLY_MAX_MS).await(connection.send(command, words));
      keep(connection);
      return reply;
    } catch (CompletionException | RedisException error) {
      connection.close();
      // The other connections probably lead to the same silent gateway.
      if (error.getCause() instanceof TimeoutException) closeIdle();
      throw Errors.of(error);
    }
  }

  CompletableFuture<Connection<StatefulRedisPubSubConnection<String, String>>> connectPubSub() {
    return inBackground(() -> new Connection<>(redis.connectPubSub()));
  }

  /** Runs blocking work on another thread. The future fails if all threads are taken. */
  <T> CompletableFuture<T> inBackground(Supplier<T> work) {
    try {
      return CompletableFuture.supplyAsync(work, background);
    } catch (RejectedExecutionException error) {
      String message = BACKGROUND_THREADS_MAX + " attempts to reach a gateway are still waiting";
      return CompletableFuture.failedFuture(new Errors.NotConnected("UNAVAILABLE", message, error));
    }
  }

  void closeIdle() {
    for (var connection = idle.poll(); connection != null; connection = idle.poll())
      connection.close();
  }

  private Connection<?> take(Deadline deadline) {
    for (var connection = idle.poll(); connection != null; connection = idle.poll())
      if (!connection.isClosed()) return connection;
    var connecting = inBackground(() -> new Connection<>(redis.connect()));
    try {
      return deadline.atMostMs(CONNECT_MAX_MS).await(connecting);
    } catch (CompletionException error) {
      // A connection that comes too late serves the next attempt.
      connecting.thenAccept(this::keep);
      if (error.getCause() instanceof TimeoutException cause)
        throw new Errors.NotConnected("TIMEOUT", "no gateway accepted a connection in time", cause);
      // The Redis client has been shut down, or has no address.
      if (error.getCause() instanceof IllegalStateException cause) throw cause;
      throw Errors.of(error);
    }
  }

  private void keep(Connection<?> connection) {
    if (!idle.offer(connection)) connection.close();
  }
}
