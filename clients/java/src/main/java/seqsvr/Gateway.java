package seqsvr;

import static java.util.concurrent.TimeUnit.SECONDS;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisCommandExecutionException;
import io.lettuce.core.RedisException;
import io.lettuce.core.api.StatefulRedisConnection;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.protocol.CommandArgs;
import io.lettuce.core.pubsub.StatefulRedisPubSubConnection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;
import seqsvr.Connection.Command;

/** Connects to the Redis port of the chosen node and sends commands, each within its deadline. */
final class Gateway {
  static final long RESEND_EVERY_MS = 200;

  /** A wrong cluster is retried for this long, because a balancer may have one wrong backend. */
  static final long REFUSAL_MAX_MS = 2_000;

  /** A node holds a command for up to 4.5 s through a takeover. */
  static final long REPLY_MAX_MS = 6_000;

  /**
   * The part of its time for which an attempt waits for a connection. Without time left for the
   * reply, each caller in a long queue would close the connection that it got.
   */
  private static final double QUEUE_SHARE = 0.8;

  /** Only handshakes that hang for Lettuce's whole timeout can take this many. */
  private static final int CONNECT_THREADS_MAX = 256;

  private static final int CANCEL_THREADS_MAX = 8;
  private static final int CANCELS_WAITING_MAX = 10_000;
  private static final long THREAD_IDLE_SECONDS = 5;

  /** A connection that one attempt has taken from a pool. */
  private record Loan(Node node, Pool pool, Connection<?> connection) {}

  final Nodes nodes;
  private final RedisClient redis;
  private final Map<Node, Batcher> batchers = new HashMap<>();
  private final Map<Node, Pool> commandPools = new HashMap<>();

  /** Long polls have their own connections, so that they cannot starve other calls. */
  private final Map<Node, Pool> pollPools = new HashMap<>();

  private Monitor monitor;

  /** The calls of nextAsync that have not ended. */
  final AtomicInteger asyncCount = new AtomicInteger();

  /** Sends the cancels of callers that have no time left. At its limit, reservations expire. */
  final ThreadPoolExecutor cancels =
      new ThreadPoolExecutor(
          CANCEL_THREADS_MAX,
          CANCEL_THREADS_MAX,
          THREAD_IDLE_SECONDS,
          SECONDS,
          new LinkedBlockingQueue<>(CANCELS_WAITING_MAX),
          daemonThreads("seqsvr-cancel"),
          new ThreadPoolExecutor.DiscardPolicy());

  /** Lettuce can connect to its client's own address only by blocking, by default for 60 s. */
  private final Executor background =
      new ThreadPoolExecutor(
          0,
          CONNECT_THREADS_MAX,
          THREAD_IDLE_SECONDS,
          SECONDS,
          new SynchronousQueue<>(),
          daemonThreads("seqsvr-gateway"));

  Gateway(RedisClient redis, List<Node> nodes, String cluster) {
    this.nodes = new Nodes(nodes, cluster);
    this.redis = redis;
    cancels.allowCoreThreadTimeOut(true);
    for (Node node : nodes) {
      batchers.put(node, new Batcher(this, node));
      commandPools.put(node, new Pool(Pool.Limits.COMMANDS, () -> connect(node)));
      pollPools.put(node, new Pool(Pool.Limits.LONG_POLLS, () -> connect(node)));
    }
  }

  Gateway withCluster(String cluster) {
    var copies = nodes.listed.stream().map(it -> new Node(it.uri, it.toString())).toList();
    return new Gateway(redis, copies, cluster);
  }

  static ThreadFactory daemonThreads(String name) {
    return task -> {
      Thread thread = new Thread(task, name);
      thread.setDaemon(true);
      return thread;
    };
  }

  /** Repeats an attempt until it has a final result. Throws the last error at the deadline. */
  static <T> T retry(Deadline deadline, Supplier<T> attempt) {
    var retries = new Retries(deadline);
    while (true) {
      try {
        return attempt.get();
      } catch (RedisException error) {
        if (!Errors.isTransient(error)) throw error;
        retries.pauseAfter(error);
        if (retries.isOver()) throw retries.reported;
      }
    }
  }

  List<?> send(Command command, List<String> words, Deadline deadline) {
    return retry(deadline, () -> sendOnce(command, words, deadline, 0));
  }

  /** Makes one attempt. {@code blockMs} is how long the command asks the node to wait. */
  List<?> sendOnce(Command command, List<String> words, Deadline deadline, long blockMs) {
    return sendOnce(chosenNode(), command, words, deadline, blockMs);
  }

  List<?> sendOnce(
      CompletableFuture<Node> chosen,
      Command command,
      List<String> words,
      Deadline deadline,
      long blockMs) {
    Node node = awaitNode(chosen, deadline);
    if (blockMs == 0) return batchers.get(node).send(command, words, deadline);
    Loan loan = take(node, pollPools.get(node), false, deadline);
    var sent = dispatch(loan, command, new CommandArgs<>(StringCodec.UTF8).addValues(words));
    return receive(loan, sent, deadline.atMostMs(blockMs + REPLY_MAX_MS));
  }

  /** Calls can join the batch until it has a connection. */
  List<?> sendBatch(Node node, Batcher.Batch batch, boolean isReader) {
    Loan loan = take(node, poolOf(node), isReader, batch.deadline);
    byte[] packed = batch.seal();
    if (packed.length == 0) {
      loan.pool.giveBack(loan.connection);
      return List.of();
    }
    var sent = dispatch(loan, Command.BATCH, new CommandArgs<>(StringCodec.UTF8).add(packed));
    try {
      return receive(loan, sent, batch.deadline.atMostMs(REPLY_MAX_MS));
    } catch (Errors.Refused error) {
      if (!error.getMessage().startsWith("REFUSED unknown command")) throw error;
      String message = "this library needs nodes of 0.13.0 or later, so upgrade " + node + " first";
      throw new Errors.Refused("PROTOCOL", message, error);
    }
  }

  private static Node awaitNode(CompletableFuture<Node> chosen, Deadline deadline) {
    deadline.sleepUnlessDone(chosen);
    if (!chosen.isDone())
      throw new Errors.NotConnected("TIMEOUT", "no node was found in time", null);
    return chosen.join();
  }

  Pool poolOf(Node node) {
    return commandPools.get(node);
  }

  /** Sends a command. Unless this throws, the caller must {@link #receive} the reply. */
  private CompletableFuture<List<Object>> dispatch(
      Loan loan, Command command, CommandArgs<String, String> args) {
    try {
      nodes.requireAccepted(loan.node, loan.connection.report);
      return loan.connection.send(command, args);
    } catch (RedisException error) {
      return CompletableFuture.failedFuture(error);
    } catch (RuntimeException | Error error) {
      loan.pool.giveBack(loan.connection);
      throw error;
    }
  }

  /** Waits for a reply, and gives the connection back. */
  private List<?> receive(Loan loan, CompletableFuture<List<Object>> sent, Deadline deadline) {
    Node node = loan.node;
    Connection<?> connection = loan.connection;
    try {
      List<?> reply = node.await(sent, deadline);
      connection.roundTripNs = 0;
      nodes.requireAccepted(node, connection.report);
      return reply;
    } catch (CompletionException | RedisException error) {
      RedisException coded = noteError(node, error);
      // An invalid argument must not cost the next caller a handshake.
      if (!(coded instanceof Errors.Refused refusal) || refusal.code().equals("UNAUTHENTICATED"))
        connection.hasFailed = true;
      // Unless the node has replied, its idle connections probably have the same fault.
      if (!(coded instanceof RedisCommandExecutionException)) closeIdle(node);
      throw coded;
    } finally {
      loan.pool.giveBack(connection);
    }
  }

  /** Keeps the health checks of several nodes running. Only their first results are waited for. */
  CompletableFuture<Node> chosenNode() {
    if (nodes.listed.size() == 1) return CompletableFuture.completedFuture(nodes.current());
    synchronized (this) {
      if (monitor == null || !monitor.noteUse()) monitor = new Monitor(redis, nodes);
      return monitor.started.thenApply(started -> nodes.current());
    }
  }

  CompletableFuture<Connection<StatefulRedisPubSubConnection<String, String>>> connectPubSub(
      Node node) {
    return open(
        node, () -> node.uri == null ? redis.connectPubSub() : redis.connectPubSub(node.uri));
  }

  /** Runs blocking work on another thread. The future fails if all threads are taken. */
  private <T> CompletableFuture<T> inBackground(Supplier<T> work) {
    try {
      return CompletableFuture.supplyAsync(work, background);
    } catch (RejectedExecutionException error) {
      String message = CONNECT_THREADS_MAX + " attempts to reach a node are still waiting";
      return CompletableFuture.failedFuture(new Errors.NotConnected("UNAVAILABLE", message, error));
    }
  }

  synchronized void close() {
    if (monitor != null) monitor.stop();
    nodes.listed.forEach(this::closeIdle);
  }

  /** Closes for good, once the application has dropped the client. */
  void discard() {
    close();
    commandPools.values().forEach(Pool::discard);
    pollPools.values().forEach(Pool::discard);
  }

  private void closeIdle(Node node) {
    commandPools.get(node).closeIdle();
    pollPools.get(node).closeIdle();
  }

  private CompletableFuture<? extends Connection<?>> connect(Node node) {
    return open(node, () -> node.uri == null ? redis.connect() : redis.connect(node.uri));
  }

  private Loan take(Node node, Pool pool, boolean isReader, Deadline deadline) {
    CompletableFuture<Connection<?>> turn = pool.take(isReader);
    try {
      if (turn.isDone()) return new Loan(node, pool, turn.join());
      Connection<?> connection = node.await(turn, deadline.firstShare(QUEUE_SHARE));
      // A command whose reply cannot arrive in time would waste the handshake.
      if (deadline.leftNs() > connection.roundTripNs) return new Loan(node, pool, connection);
      throw new CompletionException(new TimeoutException());
    } catch (CompletionException error) {
      pool.withdraw(turn);
      if (error.getCause() instanceof TimeoutException cause) throw noConnection(cause);
      // The Redis client has been shut down, or has no address.
      if (error.getCause() instanceof IllegalStateException cause) throw cause;
      throw nodes.explain(noteError(node, error));
    }
  }

  RedisException noConnection(Throwable cause) {
    return nodes.explain(
        new Errors.NotConnected("TIMEOUT", "no connection was available in time", cause));
  }

  /** Connects, and checks the node's identity BEFORE any other command is sent. */
  private <Redis extends StatefulRedisConnection<String, String>>
      CompletableFuture<Connection<Redis>> open(Node node, Supplier<Redis> connect) {
    return inBackground(() -> {
      nodes.requireAgreement();
      Connection<Redis> connection = null;
      try {
        connection = new Connection<>(connect.get());
        long startNs = System.nanoTime();
        connection.report = Deadline.inMs(REPLY_MAX_MS).await(connection.checkHealth());
        connection.roundTripNs = System.nanoTime() - startNs;
        nodes.admit(node, connection.report);
        return connection;
      } catch (RuntimeException error) {
        if (connection != null) connection.close();
        if (Errors.isFromRedis(error)) nodes.admit(node, Health.FOREIGN);
        // A lost connection cancels INFO with a subclass of IllegalStateException.
        throw connection == null ? error : Errors.of(error);
      }
    });
  }

  RedisException noteError(Node node, Throwable cause) {
    RedisException error = Errors.of(cause);
    if ("UNAVAILABLE".equals(SeqError.codeOf(error))) nodes.noteUnavailable(node);
    return error;
  }
}
