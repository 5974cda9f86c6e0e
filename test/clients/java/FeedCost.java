import static java.nio.charset.StandardCharsets.UTF_8;

import com.zaxxer.hikari.HikariDataSource;
import io.lettuce.core.RedisClient;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.lang.management.ManagementFactory;
import java.lang.management.MemoryType;
import java.sql.SQLException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import seqsvr.Counter;
import seqsvr.Feed;
import seqsvr.SeqClient;

/** Answers the requests of feed-cost.suite.ts with the library in clients/java. */
public final class FeedCost {
  private static final int CALLER_COUNT = 64;
  private static final String SELECT =
      "SELECT seq, sent FROM messages WHERE inbox = ? AND seq > ? ORDER BY seq LIMIT ?";

  private record Message(long seq, double sentMs) {}

  private final HikariDataSource pool = new HikariDataSource();
  private final SeqClient client;
  private final Feed<String, Message> feed;
  private final AtomicInteger statementCount = new AtomicInteger();
  private final Queue<Double> delaysMs = new ConcurrentLinkedQueue<>();
  private final Semaphore arrivals = new Semaphore(0);
  private List<Feed.Page<Message>> pages;

  private FeedCost() {
    var env = System.getenv();
    pool.setJdbcUrl(
        "jdbc:postgresql://%s:%s/%s"
            .formatted(env.get("PGHOST"), env.get("PGPORT"), env.get("PGDATABASE")));
    pool.setUsername(env.get("PGUSER"));
    pool.setMaximumPoolSize(10);
    client = new SeqClient(RedisClient.create(env.get("SEQSVR_URL")));
    feed = client.feed(this::read, Message::seq).shared(true).raiseMarks(this::raise);
  }

  public static void main(String[] arguments) throws Exception {
    var program = new FeedCost();
    var lines = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String line; (line = lines.readLine()) != null; )
      System.out.println(program.answer(line.split(" ")));
    System.exit(0);
  }

  private String answer(String[] words) throws Exception {
    switch (words[0]) {
      case "collect":
        return collect(Integer.parseInt(words[1]));
      case "poll":
        return poll(words[1], words[2], Integer.parseInt(words[3]), Long.parseLong(words[4]));
      case "rush":
        return rush(words[1], Integer.parseInt(words[2]));
      case "memory":
        return Long.toString(usedBytes());
      default:
        for (int at = 0; at < Integer.parseInt(words[2]); at++)
          follow(words[1] + at % Integer.parseInt(words[3]));
        return "0";
    }
  }

  private List<Message> read(String inbox, long after, int limit) throws SQLException {
    statementCount.incrementAndGet();
    try (var connection = pool.getConnection();
        var select = connection.prepareStatement(SELECT)) {
      select.setString(1, inbox);
      select.setLong(2, after);
      select.setInt(3, limit);
      var messages = new ArrayList<Message>();
      for (var rows = select.executeQuery(); rows.next(); )
        messages.add(new Message(rows.getLong(1), rows.getDouble(2)));
      return messages;
    }
  }

  private String raise(String batch) throws SQLException {
    statementCount.incrementAndGet();
    try (var connection = pool.getConnection();
        var call = connection.prepareStatement("CALL seqsvr_mark.try_raise_inboxes(?)")) {
      call.setString(1, batch);
      var rows = call.executeQuery();
      rows.next();
      return rows.getString(1);
    }
  }

  private void follow(String inbox) {
    long[] last = {0};
    Feed.Deliver<Message> deliver =
        page -> {
          for (Message message : page.rows()) {
            if (message.seq <= last[0]) continue;
            last[0] = message.seq;
            Instant now = Instant.now();
            delaysMs.add(now.getEpochSecond() * 1e3 + now.getNano() / 1e6 - message.sentMs);
            arrivals.release();
          }
        };
    feed.follow(inbox, 0, deliver, Throwable::printStackTrace);
  }

  private String collect(int count) throws InterruptedException {
    arrivals.acquire(count);
    List<Double> sorted = delaysMs.stream().sorted().toList();
    delaysMs.clear();
    double p99Ms = sorted.get((int) (0.99 * count));
    return statementCount.getAndSet(0) + " " + sorted.get(count / 2) + " " + p99Ms;
  }

  private String poll(String way, String prefix, int inboxCount, long forMs) throws Exception {
    if (pages == null) {
      var syncs = IntStream.range(0, inboxCount).mapToObj(at -> feed.syncAsync(prefix + at, 0));
      pages = syncs.toList().stream().map(sync -> sync.join()).toList();
    }
    statementCount.set(0);
    var pollCount = new AtomicInteger();
    long startNs = System.nanoTime();
    Callable<Void> pollInTurn =
        () -> {
          while (System.nanoTime() - startNs < forMs * 1_000_000) {
            int at = pollCount.getAndIncrement() % inboxCount;
            if (way.equals("feed")) feed.sync(prefix + at, pages.get(at).resume());
            else read(prefix + at, Long.parseLong(pages.get(at).cursor()), 500);
          }
          return null;
        };
    var callers = Executors.newFixedThreadPool(CALLER_COUNT);
    for (var caller : callers.invokeAll(Collections.nCopies(CALLER_COUNT, pollInTurn)))
      caller.get();
    callers.shutdown();
    return pollCount + " " + statementCount + " " + (System.nanoTime() - startNs) / 1e6;
  }

  private String rush(String prefix, int syncCount) throws Exception {
    var syncs =
        IntStream.range(0, syncCount)
            .map(count -> count % pages.size())
            .mapToObj(at -> feed.syncAsync(prefix + at, pages.get(at).resume()))
            .map(page -> page.thenApply(ignored -> System.nanoTime()))
            .toList();
    long startNs = System.nanoTime();
    client.write(Counter.key("other"), seq -> {});
    long sendNs = System.nanoTime() - startNs;
    long medianNs = syncs.stream().map(end -> end.join()).sorted().toList().get(syncCount / 2);
    return sendNs / 1e6 + " " + (medianNs - startNs) / 1e6;
  }

  /** Counts what the collection has left, without the buffers that threads have taken since. */
  private static long usedBytes() {
    System.gc();
    return ManagementFactory.getMemoryPoolMXBeans().stream()
        .filter(it -> it.getType() == MemoryType.HEAP)
        .mapToLong(it -> it.getCollectionUsage().getUsed())
        .sum();
  }
}
