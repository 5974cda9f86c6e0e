import static java.nio.charset.StandardCharsets.UTF_8;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Comparator;
import java.util.HashMap;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.function.Consumer;
import seqsvr.Counter;
import seqsvr.Follower;
import seqsvr.SeqClient;

/** Takes a number, then writes each line of the input to an inbox while it follows that inbox. */
public final class Inbox {
  private record Row(long seq, String text) {}

  private static final Comparator<Row> BY_SEQ = Comparator.comparingLong(Row::seq);
  private static final Map<UUID, Row> ROWS = new ConcurrentHashMap<>(); // Stands for your database.
  private static volatile long cursor;

  private Inbox() {}

  public static void main(String[] args) throws Exception {
    String url = System.getenv().getOrDefault("SEQSVR_URL", "redis://127.0.0.1:7078");
    String nodes = System.getenv("SEQSVR_NODES");
    RedisClient redis = RedisClient.create(url);
    SeqClient client =
        nodes == null ? new SeqClient(redis) : new SeqClient(redis, RedisURI.create(url), nodes);
    Counter inbox = Counter.key(System.getenv().getOrDefault("INBOX", "inbox/james"));
    System.out.println("next " + client.next(Counter.key("tickets")));

    Follower follower = new Follower(client, Executors.newFixedThreadPool(8));
    follower.add(inbox, 0, Inbox::receive, Throwable::printStackTrace);

    long lastSeq = 0;
    BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String text : (Iterable<String>) lines.lines()::iterator) {
      try {
        lastSeq =
            client.transaction(
                Inbox::begin, tx -> client.write(inbox, seq -> insert(tx, seq, text)));
      } catch (IllegalArgumentException error) {
        System.err.println("rolled back: " + error.getMessage());
      }
    }
    while (cursor < lastSeq) Thread.sleep(50);
    System.exit(0);
  }

  /** Stands for your database's transaction, which commits only if run succeeds. */
  private static void begin(Consumer<Map<UUID, Row>> run) {
    Map<UUID, Row> pending = new HashMap<>();
    run.accept(pending);
    ROWS.putAll(pending);
  }

  private static void insert(Map<UUID, Row> tx, long seq, String text) {
    if (text.isEmpty()) throw new IllegalArgumentException("the text is empty");
    tx.put(UUID.randomUUID(), new Row(seq, text));
  }

  private static void receive(Follower.Range range) {
    ROWS.values().stream()
        .filter(row -> range.after() < row.seq() && row.seq() <= range.upTo())
        .sorted(BY_SEQ)
        .forEach(row -> System.out.println("received " + row.seq() + " " + row.text()));
    cursor = range.upTo(); // Save this, never the highest number that you have read.
  }
}
