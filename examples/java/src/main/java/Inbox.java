import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.URI;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BiConsumer;
import java.util.function.LongConsumer;
import java.util.function.Supplier;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.exceptions.JedisConnectionException;
import redis.clients.jedis.exceptions.JedisException;

/** Takes a number, then writes each line of the input to an inbox while it follows that inbox. */
public record Inbox(RedisClient client, String key) {
  /** Thrown by {@code store} only after its ROLLBACK has succeeded. */
  public static final class RolledBack extends RuntimeException {
    private static final long serialVersionUID = 1;
  }

  /**
   * Stores a record so that no follower misses it. After an error, write the record again. {@code
   * store} must commit an upsert by the record's id, because it runs again if it was late.
   */
  public long write(LongConsumer store) throws InterruptedException, TimeoutException {
    for (int round = 0; round < 5; round++) {
      // The first clock stops during a suspend.
      long steadyNs = System.nanoTime();
      long wallMs = System.currentTimeMillis();
      List<?> reply = (List<?>) call("SEQ.RESERVE", "KEY", key);
      Object ticket = reply.get(0);
      long seq = toLong(reply.get(1));
      try {
        store.accept(seq); // Any other error leaves the outcome unknown: let the ticket expire.
      } catch (RolledBack error) {
        call("SEQ.CANCEL", ticket);
        throw error;
      }
      long elapsedMs =
          Math.max((System.nanoTime() - steadyNs) / 1_000_000, System.currentTimeMillis() - wallMs);
      List<?> lateKeys = (List<?>) call("SEQ.SETTLE", ticket, elapsedMs + 1);
      if (lateKeys.isEmpty()) return seq;
    }
    throw new TimeoutException("the record was late five times");
  }

  /** Calls {@code read} with adjacent ranges (after, upTo] in which no record can still appear. */
  public Void follow(long cursor, BiConsumer<Long, Long> read) throws InterruptedException {
    while (true) {
      for (Object row : (List<?>) call("SEQ.STABLE", "BLOCK", 1000, "KEY", key, cursor)) {
        long upTo = toLong(((List<?>) row).get(1));
        read.accept(cursor, upTo);
        cursor = upTo;
      }
    }
  }

  private Object call(String name, Object... args) throws InterruptedException {
    CommandArguments command = new CommandArguments(() -> name.getBytes(UTF_8)).addObjects(args);
    return retry(() -> client.executeCommand(command));
  }

  /** Jedis does not retry by itself. A repeat can cause a gap, but never a duplicate. */
  private static <T> T retry(Supplier<T> attempt) throws InterruptedException {
    for (int count = 1; ; count++) {
      try {
        return attempt.get();
      } catch (JedisException error) {
        boolean isBusy = String.valueOf(error.getMessage()).matches("(LOADING|TRYAGAIN) .*");
        if (count == 50 || !(isBusy || error instanceof JedisConnectionException)) throw error;
        Thread.sleep(200);
      }
    }
  }

  private static long toLong(Object value) {
    if (value instanceof JedisException error) throw error;
    return Long.parseLong(new String((byte[]) value, UTF_8));
  }

  private record Message(long seq, String text) {}

  public static void main(String[] args) throws Exception {
    URI url = URI.create(System.getenv().getOrDefault("SEQSVR_URL", "redis://127.0.0.1:7078"));
    // The server holds a command for up to 4.5 s during a takeover; Jedis' default is 2 s.
    var config = DefaultJedisClientConfig.builder(url).socketTimeoutMillis(6000).build();
    RedisClient client =
        RedisClient.builder()
            .hostAndPort(url.getHost(), url.getPort())
            .clientConfig(config)
            .build();
    System.out.println("next " + retry(() -> client.incr("tickets")));

    Inbox inbox = new Inbox(client, System.getenv().getOrDefault("INBOX", "inbox/james"));
    Map<UUID, Message> rows = new ConcurrentHashMap<>(); // Stands for your database.
    AtomicLong cursor = new AtomicLong();
    BiConsumer<Long, Long> receive =
        (after, upTo) -> {
          rows.values().stream()
              .filter(row -> after < row.seq() && row.seq() <= upTo)
              .sorted(Comparator.comparingLong(Message::seq))
              .forEach(row -> System.out.println("received " + row.seq() + " " + row.text()));
          cursor.set(upTo); // Save this, never the highest number that you have read.
        };
    FutureTask<Void> follower = new FutureTask<>(() -> inbox.follow(0, receive));
    Thread thread = new Thread(follower);
    thread.setDaemon(true);
    thread.start();

    long lastSeq = 0;
    BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String line; (line = lines.readLine()) != null; ) {
      UUID id = UUID.randomUUID();
      String text = line;
      LongConsumer store =
          seq -> {
            if (text.isEmpty()) throw new RolledBack();
            rows.put(id, new Message(seq, text));
          };
      try {
        lastSeq = inbox.write(store);
      } catch (RolledBack error) {
        System.err.println("rolled back: the text is empty");
      }
    }
    while (cursor.get() < lastSeq && !follower.isDone()) Thread.sleep(50);
    if (follower.isDone()) follower.get(); // Throws the follower's error.
  }
}
