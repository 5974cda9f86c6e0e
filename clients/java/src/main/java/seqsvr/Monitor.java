package seqsvr;

import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static seqsvr.SeqClient.LOG;

import io.lettuce.core.RedisClient;
import io.lettuce.core.api.StatefulRedisConnection;
import io.lettuce.core.codec.StringCodec;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;
import seqsvr.Health.Rank;

/** Checks the health of every node, from the first use of a client until it is closed or idle. */
final class Monitor {
  private static final long CHECK_EVERY_MS = 500;
  private static final long CHECK_LIMIT_MIN_MS = 2_000;

  /** A check may take twice as long as the last one, up to this, so a slow node stays usable. */
  private static final long CHECK_LIMIT_MAX_MS = 6_000;

  /** Ends the checks of a client that is neither used nor closed. It outlasts the longest poll. */
  private static final long IDLE_MAX_MS = 120_000;

  /** Done once the current node may be used. */
  final CompletableFuture<Void> started = new CompletableFuture<>();

  private final RedisClient redis;
  private final Nodes nodes;
  private final Set<Node> unchecked;
  private final List<Thread> threads;
  private volatile Deadline idleEnd = Deadline.inMs(IDLE_MAX_MS);
  private volatile boolean isStopped;

  Monitor(RedisClient redis, Nodes nodes) {
    this.redis = redis;
    this.nodes = nodes;
    unchecked = new HashSet<>(nodes.listed);
    var factory = Gateway.daemonThreads("seqsvr-health");
    threads = nodes.listed.stream().map(Checker::new).map(factory::newThread).toList();
    threads.forEach(Thread::start);
  }

  /** Keeps the checks running. Returns false if they have already ended. */
  boolean noteUse() {
    idleEnd = Deadline.inMs(IDLE_MAX_MS);
    return !isStopped;
  }

  synchronized void stop() {
    isStopped = true;
    started.complete(null);
    threads.forEach(Thread::interrupt);
  }

  private synchronized void note(Node node, Health health) {
    if (isStopped) return;
    boolean isFirst = unchecked.remove(node);
    Rank before = nodes.noteHealth(node, health);
    boolean hasAnsweredTwice =
        !isFirst && Rank.DOWN.isBelow(before) && Rank.DOWN.isBelow(health.rank());
    // The first choice waits for all nodes, but a frozen one delays it by only one check.
    // After a restart of the checks, a node that was already down does not delay it again.
    boolean isEnough =
        !health.rank().isBelow(Rank.READY) && unchecked.stream().allMatch(nodes::wasDown);
    if (!hasAnsweredTwice && !isEnough && !unchecked.isEmpty()) return;
    for (Node silent : unchecked) nodes.noteHealth(silent, Health.DOWN);
    unchecked.clear();
    nodes.choose();
    started.complete(null);
  }

  /** Has a connection of its own, so that slow commands do not look like a frozen node. */
  private final class Checker implements Runnable {
    private final Node node;
    private CompletableFuture<Connection<StatefulRedisConnection<String, String>>> connection;
    private boolean hasWarned;

    Checker(Node node) {
      this.node = node;
    }

    @Override
    public void run() {
      try {
        for (long limitMs = CHECK_LIMIT_MAX_MS; !isStopped && !idleEnd.hasPassed(); ) {
          long startNs = System.nanoTime();
          note(node, check(limitMs));
          long tookMs = NANOSECONDS.toMillis(System.nanoTime() - startNs);
          limitMs = Math.clamp(2 * tookMs, CHECK_LIMIT_MIN_MS, CHECK_LIMIT_MAX_MS);
          Thread.sleep(CHECK_EVERY_MS);
        }
      } catch (InterruptedException stopped) {
        Thread.currentThread().interrupt();
      } finally {
        stop();
        disconnect();
      }
    }

    private Health check(long limitMs) throws InterruptedException {
      try {
        if (connection == null) connect();
        Health health = connection.thenCompose(Connection::checkHealth).get(limitMs, MILLISECONDS);
        hasWarned = false;
        return health;
      } catch (ExecutionException | TimeoutException | RuntimeException cause) {
        disconnect();
        if (Errors.isFromRedis(cause)) return Health.FOREIGN;
        if (!hasWarned && !isStopped) LOG.log(WARNING, node + " failed its health check: " + cause);
        hasWarned = true;
        if (cause instanceof TimeoutException) return Health.DOWN;
        return Errors.isTransient(Errors.of(cause)) ? Health.CLOSED : Health.REFUSING;
      }
    }

    private void connect() {
      var uri = Node.copyOf(node.uri).withTimeout(Duration.ofMillis(CHECK_LIMIT_MAX_MS)).build();
      connection =
          redis
              .connectAsync(StringCodec.UTF8, uri)
              .toCompletableFuture()
              .thenApply(Connection::new);
    }

    private void disconnect() {
      if (connection != null) connection.thenAccept(Connection::close);
      connection = null;
    }
  }
}
