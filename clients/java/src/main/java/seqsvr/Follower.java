package seqsvr;

import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static seqsvr.SeqClient.LOG;

import io.lettuce.core.RedisCommandExecutionException;
import io.lettuce.core.RedisFuture;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import io.lettuce.core.pubsub.StatefulRedisPubSubConnection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.function.Consumer;

/** Follows any number of counters on one connection of its own, through any outage. */
public final class Follower implements AutoCloseable {
  private static final long TICK_MS = 1_000;
  private static final long SILENCE_MAX_MS = 5_000;

  /**
   * Read the records in (after, showUpTo] from your primary, and save upTo as the cursor. The two
   * ends are equal, except for an early reader, which gets the records between them again.
   */
  public record Range(long after, long upTo, long showUpTo) {}

  /** Reads a range. If it throws, the range comes again after a second. */
  @FunctionalInterface
  public interface Read {
    void read(Range range) throws Exception;
  }

  /** A cursor is above its counter, so its reader would skip new records. Start it from 0. */
  public static final class CursorAheadException extends RuntimeException {
    private static final long serialVersionUID = 1;

    CursorAheadException(Throwable cause) {
      super(cause.getMessage(), cause);
    }
  }

  private static final class Channel {
    final Set<Reader> readers = new HashSet<>();
    Range state;
  }

  private final SeqClient client;
  private final Executor workers;

  /** Its only thread owns the fields below, and the scheduling of every Reader. */
  private final ScheduledThreadPoolExecutor loop =
      new ScheduledThreadPoolExecutor(
          1, Executors.defaultThreadFactory(), new ThreadPoolExecutor.DiscardPolicy());

  private final Map<String, Channel> channels = new HashMap<>();
  private StatefulRedisPubSubConnection<String, String> connection;
  private volatile long heardAtNs;

  /** {@code workers} runs the callbacks, one at a time for each reader. */
  public Follower(SeqClient client, Executor workers) {
    this.client = client;
    this.workers = workers;
    loop.scheduleWithFixedDelay(this::tick, 0, TICK_MS, MILLISECONDS);
  }

  /**
   * Calls {@code read} with adjacent ranges from {@code cursor} on. A new device starts at 0.
   * {@code onError} gets CursorAheadException, or IllegalArgumentException for an invalid counter;
   * the reader is then closed.
   */
  public Reader add(Counter counter, long cursor, Read read, Consumer<RuntimeException> onError) {
    return new Reader(counter, cursor, false, read, onError).start();
  }

  /** Does {@link #add}, and also reads when a record was committed behind an unfinished one. */
  public Reader addEarly(
      Counter counter, long cursor, Read read, Consumer<RuntimeException> onError) {
    return new Reader(counter, cursor, true, read, onError).start();
  }

  /** Ends all readers, and leaves the client and the workers open. */
  @Override
  public void close() {
    loop.execute(
        () -> {
          loop.shutdownNow();
          if (connection != null) connection.closeAsync();
        });
  }

  private void tick() {
    try {
      if (connection != null && SeqClient.msSince(heardAtNs) > SILENCE_MAX_MS)
        drop(connection, "no answer for " + SILENCE_MAX_MS + " ms");
      if (connection == null) connect();
      expect(connection.async().ping());
    } catch (RuntimeException error) {
      LOG.log(WARNING, "the follower cannot connect: " + error);
    }
  }

  private void connect() {
    connection = client.redis.connectPubSub();
    heardAtNs = System.nanoTime();
    connection.addListener(
        new RedisPubSubAdapter<String, String>() {
          @Override
          public void message(String name, String text) {
            heardAtNs = System.nanoTime();
            loop.execute(() -> receive(name, text));
          }
        });
    subscribe(channels.keySet().toArray(String[]::new));
  }

  private void subscribe(String... names) {
    if (connection != null && names.length > 0) expect(connection.async().subscribe(names));
  }

  private void expect(RedisFuture<?> reply) {
    var asked = connection;
    reply.whenComplete(
        (value, error) -> {
          if (error == null) heardAtNs = System.nanoTime();
          else loop.execute(() -> drop(asked, error));
        });
  }

  private void drop(StatefulRedisPubSubConnection<String, String> failed, Object cause) {
    if (failed != connection) return;
    LOG.log(WARNING, "the follower connects again: " + cause);
    connection = null;
    failed.closeAsync();
  }

  private void receive(String name, String text) {
    Channel channel = channels.get(name);
    String[] words = text.split(" ");
    if (channel == null) return;
    if (!words[0].equals("error")) {
      channel.state = new Range(0, Long.parseLong(words[0]), Long.parseLong(words[1]));
      channel.readers.forEach(Reader::wake); // An equal message is news to an early reader.
    } else if (words[1].equals("UNAVAILABLE")) {
      LOG.log(WARNING, name + " waits for its owner: " + text);
    } else if (words[1].equals("RESOURCE_EXHAUSTED")) {
      LOG.log(WARNING, name + " waits for room: " + text);
      Runnable again =
          () -> {
            if (channels.get(name) == channel) subscribe(name);
          };
      loop.schedule(again, TICK_MS, MILLISECONDS);
    } else {
      var error = new IllegalArgumentException(name + ": " + text);
      for (Reader reader : List.copyOf(channel.readers)) {
        reader.leave();
        workers.execute(() -> reader.onError.accept(error));
      }
    }
  }

  /** One device's place in one counter. */
  public final class Reader implements AutoCloseable {
    private final Counter counter;
    private final String name;
    private final boolean isEarly;
    private final Read read;
    private final Consumer<RuntimeException> onError;
    private long cursor;
    private boolean isChecked;
    private boolean isDue;
    private boolean isRunning;
    private volatile boolean isClosed;

    private Reader(
        Counter counter,
        long cursor,
        boolean isEarly,
        Read read,
        Consumer<RuntimeException> onError) {
      this.counter = counter;
      // An early channel also tells the stable number, and bounds a cursor at once.
      this.name = "early:" + counter.kind() + ":" + counter.name();
      this.cursor = cursor;
      this.isEarly = isEarly;
      this.read = read;
      this.onError = onError;
    }

    /** Ends the reader. A read that is running still finishes. */
    @Override
    public void close() {
      isClosed = true;
      loop.execute(this::leave);
    }

    private Reader start() {
      loop.execute(
          () -> {
            if (!channels.containsKey(name)) subscribe(name);
            channels.computeIfAbsent(name, key -> new Channel()).readers.add(this);
            wake();
          });
      return this;
    }

    private void leave() {
      isClosed = true;
      Channel channel = channels.get(name);
      if (channel == null || !channel.readers.remove(this) || !channel.readers.isEmpty()) return;
      channels.remove(name);
      if (connection != null) expect(connection.async().unsubscribe(name));
    }

    private void wake() {
      Range state = isClosed ? null : channels.get(name).state;
      isDue = isRunning;
      if (isRunning || state == null) return;
      isRunning = true;
      workers.execute(() -> work(state));
    }

    private void work(Range state) {
      try {
        if (!isClosed && (isChecked || isCursorValid(state))) readUpTo(state);
        loop.execute(() -> finish(isDue));
      } catch (Exception error) {
        LOG.log(WARNING, "a read of " + counter.name() + " failed, and is repeated", error);
        loop.schedule(() -> finish(true), TICK_MS, MILLISECONDS);
      }
    }

    private void finish(boolean hasMore) {
      isRunning = false;
      if (hasMore) wake();
    }

    /** The gateway may lag, so only the owner can reject the cursor. */
    private boolean isCursorValid(Range state) {
      try {
        var words = List.of(counter.kind(), counter.name(), Long.toString(cursor));
        if (cursor > state.showUpTo()) client.send("SEQ.STABLE", words);
        isChecked = true;
      } catch (RedisCommandExecutionException error) {
        if (!error.getMessage().contains("OUT_OF_RANGE")) throw error;
        close();
        onError.accept(new CursorAheadException(error));
      }
      return isChecked;
    }

    private void readUpTo(Range state) throws Exception {
      long upTo = Math.max(cursor, state.upTo());
      long showUpTo = isEarly ? Math.max(cursor, state.showUpTo()) : upTo;
      if (showUpTo > cursor) read.read(new Range(cursor, upTo, showUpTo));
      cursor = upTo;
    }
  }
}
