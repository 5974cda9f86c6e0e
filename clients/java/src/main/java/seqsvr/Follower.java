package seqsvr;

import static java.lang.System.Logger.Level.WARNING;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static seqsvr.SeqClient.LOG;

import io.lettuce.core.RedisException;
import io.lettuce.core.protocol.CommandType;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import io.lettuce.core.pubsub.StatefulRedisPubSubConnection;
import java.io.Serializable;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Executor;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.function.Consumer;

/** Follows any number of counters on one connection of its own, through any outage. */
public final class Follower implements AutoCloseable {
  private static final long TICK_MS = 1_000;
  private static final long SILENCE_MAX_MS = 5_000;
  static final int NAME_MAX_BYTES = 512;

  /**
   * A follower stays for one to two times this long with a working node that is no longer chosen.
   * Followers that moved together would wait for each other. A stopping node closes their
   * connections earlier, one by one.
   */
  private static final long STAY_MS = 10_000;

  /** Keeps a SUBSCRIBE below the node's limit of 1 MiB for a command. */
  private static final int CHANNELS_PER_COMMAND_MAX = 1_000;

  /** Each tick retries this many refused channels, however many wait. */
  private static final int PROBES_MAX = 16;

  /** Once there is room, the retries double with each round trip. */
  private static final int RETRIES_PER_ADMISSION = 2;

  private static final long WARN_OF_ROOM_EVERY_MS = 60_000;

  /** No reconnect cures these errors. */
  private static final Set<String> ACCESS_CODES = Set.of("UNAUTHENTICATED", "PERMISSION_DENIED");

  /**
   * Read the records in (after, showUpTo] from your primary, and save upTo as the cursor. The two
   * ends are equal, except for an early reader, which gets the records between them again.
   */
  public record Range(long after, long upTo, long showUpTo) {}

  /** Reads a range before it returns. If it throws, the range comes again after a second. */
  @FunctionalInterface
  public interface Read extends Serializable {
    /** Reads the records above {@code after}, up to and including {@code upTo}. */
    void read(Range range) throws Exception;
  }

  /** A cursor is above its counter, so its reader would skip new records. Start it from 0. */
  public static final class CursorAheadException extends RuntimeException implements SeqError {
    private static final long serialVersionUID = 1;

    /** The feed's argument that was wrong, or null. */
    String argument;

    CursorAheadException(Throwable cause) {
      super(cause.getMessage(), cause);
    }

    static RuntimeException ifOutOfRange(RuntimeException error) {
      return "OUT_OF_RANGE".equals(SeqError.codeOf(error))
          ? new CursorAheadException(error)
          : error;
    }

    @Override
    public String code() {
      return "OUT_OF_RANGE";
    }
  }

  private static final class Channel {
    final Set<Reader> readers = new HashSet<>();
    Stability state;

    /** Holds from a retry until the next state. */
    boolean isRetried;

    void fail(RuntimeException error) {
      for (Reader reader : List.copyOf(readers)) reader.fail(error);
    }
  }

  private final SeqClient client;
  private final Dispatcher dispatcher;

  /** Its only thread owns the fields below, and the scheduling of every Reader. */
  private final ScheduledThreadPoolExecutor loop;

  private final Map<String, Channel> channels = new HashMap<>();
  private Connection<StatefulRedisPubSubConnection<String, String>> connection;

  /** The channels that wait for a retry, oldest first. */
  private final Set<String> refused = new LinkedHashSet<>();

  private String lastRefusal;
  private Deadline nextRoomWarning = Deadline.inMs(0);

  /** The node of the connection, or of the attempt to connect. */
  private Node node;

  /** Until then, an attempt to connect that has not ended is the only one. */
  private Deadline nextConnect = Deadline.inMs(0);

  /** When the readers fail. It is null unless they wait because of a wrong cluster. */
  private Deadline refusalEnd;

  /** Whether the connection has delivered a message. */
  private boolean hasDelivered;

  /** When the follower leaves its node. It is null while that node is the chosen one. */
  private Deadline stayEnd;

  /** Only tests change it. */
  volatile long stayMs = STAY_MS;

  private volatile Deadline silenceEnd;
  private volatile boolean isFollowerClosed;

  /** {@code workers} runs the callbacks, one at a time for each reader. It may be bounded. */
  public Follower(SeqClient client, Executor workers) {
    this(client, workers, Thread.ofPlatform());
  }

  Follower(SeqClient client, Executor workers, Thread.Builder threads) {
    Objects.requireNonNull(workers, "workers must not be null");
    this.client = client;
    dispatcher = new Dispatcher(workers, threads.name("seqsvr-dispatcher").factory());
    loop =
        new ScheduledThreadPoolExecutor(
            1, threads.name("seqsvr-follower").factory(), new ThreadPoolExecutor.DiscardPolicy());
    loop.scheduleWithFixedDelay(() -> guard(this::tick), 0, TICK_MS, MILLISECONDS);
  }

  /**
   * Calls {@code read} with adjacent ranges from {@code cursor} on. A new device starts at 0, and
   * each reader of a counter has its own cursor. {@code onError} gets CursorAheadException,
   * IllegalArgumentException for an invalid counter, or a RedisException if access is denied, if
   * the nodes belong to the wrong cluster, or if the follower, its workers or its Redis client were
   * shut down. The reader is then closed.
   */
  public Reader add(Counter counter, long cursor, Read read, Consumer<RuntimeException> onError) {
    return new Reader(counter, cursor, false, read, null, onError).start();
  }

  /** Does {@link #add}, and also reads when a record was committed behind an unfinished one. */
  public Reader addEarly(
      Counter counter, long cursor, Read read, Consumer<RuntimeException> onError) {
    return new Reader(counter, cursor, true, read, null, onError).start();
  }

  /** Passes on the newest state of a counter with its recent numbers, as often as it changes. */
  Reader listen(Counter counter, Consumer<Stability> onState, Consumer<RuntimeException> onError) {
    return new Reader(counter, 0, true, range -> {}, onState, onError).start();
  }

  /** Ends all readers, and leaves the client and the workers open. */
  @Override
  public synchronized void close() {
    isFollowerClosed = true;
    dispatcher.close();
    loop.execute(() -> {
      loop.shutdownNow();
      if (connection != null) connection.close();
    });
  }

  /** Queues a step before that of close(). Returns false if the follower is already closed. */
  private synchronized boolean post(Runnable step) {
    if (!isFollowerClosed) loop.execute(() -> guard(step));
    return !isFollowerClosed;
  }

  /**
   * The loop would hide an exception, and never tick again. A new connection restores all state.
   */
  private void guard(Runnable step) {
    try {
      step.run();
    } catch (RuntimeException | Error error) {
      drop(error);
    }
  }

  private void tick() {
    if (dispatcher.isShutDown()) failAll(closed("the follower's executor was shut down", null));
    if (connection != null && connection.isClosed()) drop("the connection was lost");
    if (connection != null && silenceEnd.hasPassed())
      drop("no answer for " + SILENCE_MAX_MS + " ms");
    if (connection != null) client.gateway.nodes.requireAccepted(node, connection.report);
    if (connection != null) expect(connection.probe(CommandType.PING));
    if (connection != null && !refused.isEmpty()) probe();
    chooseNode();
  }

  private void probe() {
    if (nextRoomWarning.hasPassed()) {
      nextRoomWarning = Deadline.inMs(WARN_OF_ROOM_EVERY_MS);
      String remedy =
          "spread the followers over more gateways, or raise the quota if the cause names one";
      LOG.log(WARNING, refused.size() + " channels wait for room: " + remedy + ": " + lastRefusal);
    }
    retry(PROBES_MAX);
  }

  /** Subscribes again to the channels that have waited longest. */
  private void retry(int count) {
    for (String name : refused.stream().limit(count).toList()) {
      refused.remove(name);
      channels.get(name).isRetried = true;
      subscribe(name);
    }
  }

  /** The lock keeps a last tick from restarting the health checks of a closed client. */
  private synchronized void chooseNode() {
    if (isFollowerClosed) return;
    client.gateway.chosenNode().thenAcceptAsync(chosen -> guard(() -> moveTo(chosen)), loop);
  }

  private void moveTo(Node chosen) {
    if (chosen == node) stayEnd = null;
    else if (stays()) return;
    if (chosen == node && (connection != null || !nextConnect.hasPassed())) return;
    if (connection != null) connection.close();
    connection = null;
    node = chosen;
    connect(chosen);
  }

  private boolean stays() {
    if (connection == null || !hasDelivered) return false;
    if (stayEnd == null)
      stayEnd = Deadline.inMs(ThreadLocalRandom.current().nextLong(stayMs, 2 * stayMs));
    return client.gateway.nodes.keepsFollowers(node) && !stayEnd.hasPassed();
  }

  private void connect(Node asked) {
    nextConnect = Deadline.inMs(SILENCE_MAX_MS);
    client
        .gateway
        .connectPubSub(asked)
        .whenComplete((opened, error) -> {
          if (error != null) post(() -> onConnectFailed(asked, error));
          else if (!post(() -> adopt(asked, opened))) opened.close();
        });
  }

  private void onConnectFailed(Node asked, Throwable error) {
    if (connection != null || asked != node) return;
    nextConnect = Deadline.inMs(0);
    if (error.getCause() instanceof Errors.WrongCluster refusal) {
      onRefused(refusal);
      return;
    }
    refusalEnd = null;
    LOG.log(WARNING, "the follower cannot connect: " + error);
    if (error.getCause() instanceof IllegalStateException cause)
      failAll(closed("the Redis client cannot be used: " + cause.getMessage(), cause));
    else failAllIfDenied(error);
  }

  private void onRefused(Errors.WrongCluster refusal) {
    if (refusalEnd == null) refusalEnd = Deadline.inMs(Gateway.REFUSAL_MAX_MS);
    if (refusalEnd.hasPassed() || channels.isEmpty()) {
      refusalEnd = null;
      failAll(refusal);
    } else {
      nextConnect = Deadline.inMs(Gateway.RESEND_EVERY_MS);
      loop.schedule(() -> guard(this::chooseNode), Gateway.RESEND_EVERY_MS, MILLISECONDS);
    }
  }

  private void adopt(Node asked, Connection<StatefulRedisPubSubConnection<String, String>> opened) {
    if (connection != null || asked != node) {
      opened.close();
      return;
    }
    connection = opened;
    hasDelivered = false;
    stayEnd = null;
    opened.closed.thenRunAsync(() -> guard(() -> onClosed(opened)), loop);
    refusalEnd = null;
    nextConnect = Deadline.inMs(0);
    noteAnswer();
    opened.redis.addListener(
        new RedisPubSubAdapter<String, String>() {
          @Override
          public void message(String name, String text) {
            noteAnswer();
            post(() -> receive(opened, name, text));
          }
        });
    refused.clear();
    List<String> names = List.copyOf(channels.keySet());
    for (int at = 0; at < names.size(); at += CHANNELS_PER_COMMAND_MAX) {
      int end = Math.min(names.size(), at + CHANNELS_PER_COMMAND_MAX);
      subscribe(names.subList(at, end).toArray(String[]::new));
    }
  }

  private void noteAnswer() {
    silenceEnd = Deadline.inMs(SILENCE_MAX_MS);
  }

  private void subscribe(String... names) {
    if (connection != null) expect(connection.redis.async().subscribe(names));
  }

  private void expect(CompletionStage<?> reply) {
    var asked = connection;
    reply.whenComplete((value, error) -> {
      if (error == null) noteAnswer();
      else post(() -> onCommandFailed(asked, error));
    });
  }

  private void onCommandFailed(Connection<?> asked, Throwable error) {
    if (asked != connection) return;
    drop(error);
    failAllIfDenied(error);
  }

  private void onClosed(Connection<?> closed) {
    if (closed == connection && isOnReplacedNode()) drop("the connection was lost");
  }

  private boolean isOnReplacedNode() {
    return connection != null && node != client.gateway.nodes.current();
  }

  private void drop(Object cause) {
    if (isOnReplacedNode()) post(this::chooseNode);
    else if (!(cause instanceof Errors.WrongCluster))
      LOG.log(WARNING, "the follower has no connection, and will retry: " + cause);
    client.gateway.nodes.noteUnavailable(node);
    if (connection != null) connection.close();
    connection = null;
  }

  private void failAllIfDenied(Throwable cause) {
    RedisException error = Errors.of(cause);
    if (ACCESS_CODES.contains(SeqError.codeOf(error))) failAll(error);
  }

  private void failAll(RuntimeException error) {
    for (Channel channel : List.copyOf(channels.values())) channel.fail(error);
  }

  private static RedisException closed(String message, Throwable cause) {
    return new Errors.Failed("CLOSED", message, cause);
  }

  private void receive(Connection<?> source, String name, String text) {
    Channel channel = channels.get(name);
    String[] words = text.split(" ");
    if (channel == null || source != connection) return;
    client.gateway.nodes.requireAccepted(node, source.report);
    hasDelivered = true;
    if (!words[0].equals("error")) {
      channel.state = Stability.parse(List.of(words), client.clock.now().monotonicMs());
      channel.readers.forEach(Reader::wake); // An equal message is news to an early reader.
      refused.remove(name);
      if (channel.isRetried) retry(RETRIES_PER_ADMISSION);
      channel.isRetried = false;
      return;
    }
    switch (words[1]) {
      case "UNAVAILABLE" -> LOG.log(WARNING, Texts.quote(name) + " waits for its owner: " + text);
      case "RESOURCE_EXHAUSTED", "TIMEOUT", "CLOSED" -> {
        refused.add(name);
        lastRefusal = text;
      }
      default -> channel.fail(new Errors.Invalid(words[1], Texts.quote(name) + ": " + text, null));
    }
  }

  private void afterTick(Runnable step) {
    loop.schedule(() -> guard(step), TICK_MS, MILLISECONDS);
  }

  /** One device's place in one counter. */
  public final class Reader implements AutoCloseable {
    private final Counter counter;
    private final String name;
    private final boolean isEarly;
    private final Read read;

    /** A feed's reader has this in place of a cursor. It is null for all others. */
    private final Consumer<Stability> onState;

    private final Consumer<RuntimeException> onError;
    private long cursor;
    private boolean isChecked;
    private boolean isDue;
    private boolean isRunning;
    private RuntimeException failure;
    private volatile boolean isClosed;

    private Reader(
        Counter counter,
        long cursor,
        boolean isEarly,
        Read read,
        Consumer<Stability> onState,
        Consumer<RuntimeException> onError) {
      this.counter = counter;
      // An early channel also tells the stable number, and bounds a cursor at once.
      this.name =
          (onState == null ? "early:" : "early+recent:") + counter.kind() + ":" + counter.name();
      this.cursor = cursor;
      this.isEarly = isEarly;
      this.read = Objects.requireNonNull(read, "the callback must not be null");
      this.onState = onState;
      this.onError = onError;
    }

    /** Ends the reader. A read that is running still finishes. */
    @Override
    public void close() {
      isClosed = true;
      post(this::leave);
    }

    private Reader start() {
      if (!post(this::join)) onError.accept(closed("the follower is closed", null));
      return this;
    }

    private void join() {
      // A huge name would end the shared connection. A malformed one would return in another form.
      String text = counter.name();
      if (text == null
          || text.getBytes(UTF_8).length > NAME_MAX_BYTES
          || !UTF_8.newEncoder().canEncode(text)) {
        String rule = "INVALID_ARGUMENT: a name must be 1 to %d bytes of valid UTF-8, got %.40s";
        fail(Errors.invalid(rule.formatted(NAME_MAX_BYTES, Texts.quote(String.valueOf(text)))));
        return;
      }
      Channel channel = channels.computeIfAbsent(name, key -> new Channel());
      channel.readers.add(this);
      if (channel.readers.size() == 1) subscribe(name);
      wake();
    }

    /** Ends the reader. It gets the error after the read that may be running. */
    private void fail(RuntimeException error) {
      if (isClosed) return;
      failure = error;
      if (!isRunning) finish(false);
      leave();
    }

    private void leave() {
      isClosed = true;
      Channel channel = channels.get(name);
      if (channel == null || !channel.readers.remove(this) || !channel.readers.isEmpty()) return;
      channels.remove(name);
      if (connection != null) expect(connection.redis.async().unsubscribe(name));
      if (!refused.remove(name)) retry(1); // The channel has left room for another.
    }

    private void wake() {
      Stability state = isClosed ? null : channels.get(name).state;
      isDue = isRunning;
      if (isRunning || state == null) return;
      isRunning = true;
      dispatcher.run(() -> work(state));
    }

    private void work(Stability state) {
      try {
        boolean isActive = !isClosed && !isFollowerClosed && !dispatcher.isShutDown();
        if (isActive && onState != null) onState.accept(state);
        else if (isActive && (isChecked || isCursorValid(state))) readUpTo(state);
        post(() -> finish(isDue));
      } catch (Throwable error) {
        afterTick(() -> finish(true));
        LOG.log(WARNING, "a read of " + counter.shown() + " failed, and is repeated", error);
      }
    }

    private void finish(boolean hasMore) {
      isRunning = false;
      if (failure != null) dispatcher.run(() -> onError.accept(failure));
      else if (hasMore) wake();
    }

    /** The node may lag, so only the owner can reject the cursor. */
    private boolean isCursorValid(Stability state) {
      try {
        if (cursor > state.latest()) client.askStable(counter, cursor, client.deadline(), 0);
        isChecked = true;
      } catch (CursorAheadException | RedisException error) {
        if (error instanceof RedisException failed && Errors.isTransient(failed)) throw error;
        post(() -> fail(error));
      }
      return isChecked;
    }

    private void readUpTo(Stability state) throws Exception {
      long upTo = Math.max(cursor, state.upTo());
      long showUpTo = isEarly ? Math.max(cursor, state.latest()) : upTo;
      if (showUpTo > cursor) read.read(new Range(cursor, upTo, showUpTo));
      cursor = upTo;
    }
  }
}
