import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.config.DefaultDriverOption;
import com.datastax.oss.driver.api.core.config.DriverConfigLoader;
import com.datastax.oss.driver.api.core.cql.PreparedStatement;
import com.datastax.oss.driver.api.core.cql.Row;
import com.datastax.oss.driver.api.core.servererrors.InvalidQueryException;
import io.lettuce.core.RedisClient;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import seqsvr.Counter;
import seqsvr.Feed;
import seqsvr.SeqClient;

/** Writes and syncs on Cassandra. stores.suite.ts describes its arguments and output. */
public final class CassandraInboxes {
  private final SeqClient client = new SeqClient(RedisClient.create(System.getenv("SEQSVR_URL")));
  private final CqlSession session = connect();
  private final PreparedStatement insert =
      session.prepare(
          "INSERT INTO changes (inbox, seq, id, kind, body) VALUES (?, ?, ?, 'send', 'hello')");
  private final PreparedStatement select =
      session.prepare("SELECT seq, id FROM changes WHERE inbox = ? AND seq > ? LIMIT ?");
  private final Feed<String, Row> feed =
      client.feed(
          (inbox, after, limit) -> session.execute(select.bind(inbox, after, limit)).all(),
          row -> row.getLong("seq"));

  public static void main(String[] arguments) {
    try {
      var inboxes = Stream.of(arguments).skip(2).toList();
      new CassandraInboxes()
          .run(Integer.parseInt(arguments[0]), Integer.parseInt(arguments[1]), inboxes);
    } catch (Exception error) {
      error.printStackTrace();
      System.exit(1);
    }
    System.exit(0);
  }

  private void run(int writerCount, int sendCount, List<String> inboxes) throws Exception {
    var threads = Executors.newCachedThreadPool();
    var devices =
        inboxes.stream().map(inbox -> threads.submit(() -> syncUntilLast(inbox))).toList();
    var writers =
        IntStream.range(0, writerCount)
            .<Callable<Void>>mapToObj(writer ->
                () -> {
                  for (int at = 0; at < sendCount; at++)
                    send(inboxes, "m" + writer + "." + at, at % 2 == 0);
                  return null;
                });
    for (var writer : threads.invokeAll(writers.toList())) writer.get();
    send(inboxes, "last", false);
    for (var device : devices) device.get();
    expectRefusal();
  }

  /** The store returns a list of publishers, or of completion stages. */
  private void send(List<String> inboxes, String id, boolean isReactive) throws Exception {
    client
        .repeatable()
        .writeManyAndAwait(
            inboxes.stream().map(Counter::key).toList(),
            seqs ->
                IntStream.range(0, seqs.size())
                    .mapToObj(at -> insert.bind(inboxes.get(at), seqs.get(at), id))
                    .map(it -> isReactive ? session.executeReactive(it) : session.executeAsync(it))
                    .toList());
  }

  private Void syncUntilLast(String inbox) throws InterruptedException {
    String resume = "0";
    for (long last = Long.MAX_VALUE; Long.parseLong(Feed.positionOf(resume)) < last; ) {
      var page = feed.sync(inbox, resume, Duration.ofSeconds(20));
      for (Row row : page.rows()) {
        System.out.println(inbox + " " + row.getString("id") + " " + row.getLong("seq"));
        if ("last".equals(row.getString("id"))) last = row.getLong("seq");
      }
      resume = page.resume();
    }
    return null;
  }

  private void expectRefusal() throws Exception {
    String invalid = "INSERT INTO changes (inbox, seq, missing) VALUES ('refused', 1, 1)";
    try {
      client.writeAndAwait(Counter.key("refused"), seq -> session.executeAsync(invalid));
    } catch (ExecutionException error) {
      if (error.getCause() instanceof InvalidQueryException) return;
      throw error;
    }
    throw new IllegalStateException("a refused insert was acknowledged");
  }

  private static CqlSession connect() {
    var hosts = Stream.of(System.getenv("CASSANDRA_HOSTS").split(","));
    var config =
        DriverConfigLoader.programmaticBuilder()
            .withString(DefaultDriverOption.REQUEST_CONSISTENCY, "LOCAL_QUORUM")
            .withDuration(DefaultDriverOption.REQUEST_TIMEOUT, Duration.ofSeconds(10));
    return CqlSession.builder()
        .addContactPoints(hosts.map(host -> new InetSocketAddress(host, 9042)).toList())
        .withLocalDatacenter("datacenter1")
        .withKeyspace("chat")
        .withConfigLoader(config.build())
        .build();
  }
}
