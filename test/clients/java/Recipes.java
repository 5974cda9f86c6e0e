import com.zaxxer.hikari.HikariDataSource;
import io.lettuce.core.RedisClient;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.springframework.dao.ConcurrencyFailureException;
import org.springframework.dao.DataAccessException;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import seqsvr.Counter;
import seqsvr.Feed;
import seqsvr.Follower;
import seqsvr.SeqClient;

/** Runs examples/jdbc on PostgreSQL. The suite puts the README's first write into a subclass. */
public abstract class Recipes {
  private static final int WRITE_COUNT = 200;
  private static final Duration WAIT = Duration.ofSeconds(20);

  private interface Step {
    void run(Counter inbox, String id) throws Exception;
  }

  protected SeqClient client;
  protected JdbcTransactions transactions;
  private JdbcTemplate jdbc;
  private PlatformTransactionManager manager;
  private final ExecutorService writers = Executors.newFixedThreadPool(8);

  protected abstract void firstExample(Connection connection) throws Exception;

  private <T> T inTransaction(Callable<T> work) throws Exception {
    return new SpringTransactions(client, manager).run(work);
  }

  private void save(Counter inbox, String id, long seq, String body) {
    new Messages(jdbc).save(inbox, id, seq, body);
  }

  protected void upsert(Connection connection, String id, long seq) throws Exception {
    try (var insert =
        connection.prepareStatement("INSERT INTO messages VALUES ('inbox/james', ?, ?)")) {
      insert.setString(1, id);
      insert.setLong(2, seq);
      insert.execute();
    }
  }

  /** Takes the URLs of the Redis port and of the database, the file of the mark, and a policy. */
  protected void run(String[] args) throws Exception {
    client = new SeqClient(RedisClient.create(args[0]));
    jdbc = connect(args[1]);
    transactions = new JdbcTransactions(jdbc.getDataSource());
    var checkJdbc = connect(args[1]);
    manager = new JdbcTransactionManager(jdbc.getDataSource());
    jdbc.execute(
        "CREATE TABLE messages (inbox text, id text, seq bigint, body text, PRIMARY KEY (inbox,"
            + " id))");
    checkJdbc.queryForList("SELECT 1");
    client = client.withVisibilityCheck(new Messages(checkJdbc)::isVisible);
    try (var connection = jdbc.getDataSource().getConnection()) {
      firstExample(connection);
    }
    System.out.println("first example: " + client.stable(Counter.key("inbox/james"), 0));
    insertTwice();
    failAfterTheWrite();
    ignoreAnError();
    syncDuringAWrite(Path.of(args[2]));
    followRightWrites();
    makeWrongWrites();
    readUnderPolicy(args[1], args[3]);
  }

  private void insertTwice() throws Exception {
    Counter inbox = Counter.key("duplicate");
    Callable<Long> insert =
        () ->
            client.write(
                inbox,
                seq -> jdbc.update("INSERT INTO messages VALUES ('duplicate', 'id', ?)", seq));
    inTransaction(insert);
    for (Callable<Long> work : List.of(insert, () -> inTransaction(insert))) {
      try {
        inTransaction(work);
      } catch (DuplicateKeyException error) {
        System.out.println("stable after a duplicate key: " + client.stable(inbox, 0));
      }
    }
  }

  private void failAfterTheWrite() throws Exception {
    jdbc.execute(
        """
        CREATE TABLE conflicts (id int);
        CREATE FUNCTION conflict() RETURNS trigger LANGUAGE plpgsql
          AS 'BEGIN RAISE serialization_failure; END';
        CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON conflicts
          INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION conflict()
        """);
    Counter inbox = Counter.key("failing");
    for (boolean isChecked : List.of(true, false)) {
      try {
        inTransaction(() -> {
          client.write(inbox, seq -> save(inbox, "id", seq, ""));
          if (isChecked) throw new IOException();
          return jdbc.update("INSERT INTO conflicts VALUES (1)");
        });
      } catch (IOException | DataAccessException error) {
        int rowCount = jdbc.queryForList("SELECT 1 FROM messages WHERE inbox = 'failing'").size();
        String kind = error.getClass().getSimpleName();
        System.out.printf("%s: stable %d, %d rows%n", kind, client.stable(inbox, 0), rowCount);
      }
    }
  }

  private void ignoreAnError() throws InterruptedException {
    try {
      client.transaction(
          transactions::begin,
          tx -> {
            try (var statement = tx.createStatement()) {
              return statement.execute("SELECT 1/0");
            } catch (SQLException error) {
              return false;
            }
          });
    } catch (SQLException error) {
      System.out.println("ignored error: " + error.getSQLState());
    }
  }

  private void syncDuringAWrite(Path markFile) throws Exception {
    jdbc.execute(Files.readString(markFile));
    jdbc.execute("CALL seqsvr_mark.protect('inboxes', 'messages', 'inbox', 'seq', '')");
    String select = "SELECT * FROM messages WHERE inbox = ? AND seq > ? ORDER BY seq LIMIT ?";
    String raise = "CALL seqsvr_mark.try_raise_inboxes(?)";
    Feed.Read<String, Map<String, Object>> read =
        (id, after, limit) -> jdbc.queryForList(select, id, after, limit);
    var feed = client.feed(read, row -> (long) row.get("seq"));
    feed.raiseMarks(batch -> jdbc.queryForObject(raise, String.class, batch));
    Counter inbox = Counter.key("sync");
    var older = client.reserve(inbox);
    client.write(inbox, seq -> save(inbox, "id", seq, "first"));
    String resume = feed.sync("sync", null, WAIT).resume();
    save(inbox, "id", older.seq(), "edited");
    older.settle();
    String rows = feed.sync("sync", resume, WAIT).rows().toString();
    System.out.println("missed by sync: " + (rows.contains("edited") ? 0 : 1));
    System.out.println(
        "mark: " + jdbc.queryForObject("SELECT mark FROM seqsvr_mark.marks_inboxes", Long.class));
    try {
      save(inbox, "late", 1, "");
    } catch (ConcurrencyFailureException rejection) {
      System.out.println("rejection: " + ((SQLException) rejection.getCause()).getSQLState());
    }
    jdbc.execute("CALL seqsvr_mark.unprotect('inboxes', 'messages')");
  }

  private void followRightWrites() throws Exception {
    Step write = (inbox, id) -> client.write(inbox, seq -> save(inbox, id, seq, ""));
    Step settle =
        (inbox, id) -> {
          var reservation = client.reserve(inbox);
          save(inbox, id, reservation.seq(), "");
          reservation.settle();
        };
    follow("plain", write);
    follow("transaction", (inbox, id) -> inTransaction(() -> runAndLinger(write, inbox, id)));
    follow("Spring write", inSpring(write));
    follow("Spring settle", inSpring(settle));
  }

  private void follow(String name, Step step) throws Exception {
    Counter shared = Counter.key(name);
    Set<String> seen = ConcurrentHashMap.newKeySet();
    var caughtUp = new CompletableFuture<Void>();
    try (var follower = new Follower(client, Runnable::run)) {
      String select = "SELECT id FROM messages WHERE inbox = ? AND seq > ? AND seq <= ?";
      follower.add(
          shared,
          0,
          range -> {
            seen.addAll(jdbc.queryForList(select, String.class, name, range.after(), range.upTo()));
            if (range.upTo() >= WRITE_COUNT) caughtUp.complete(null);
          },
          caughtUp::completeExceptionally);
      countRejected(name, (own, id) -> step.run(shared, id));
      caughtUp.join();
    }
    System.out.println("missed of " + name + ": " + (WRITE_COUNT - seen.size()));
  }

  private void makeWrongWrites() throws Exception {
    countRejected(
        "no scope",
        (inbox, id) -> {
          try (var connection = jdbc.getDataSource().getConnection();
              var insert =
                  connection.prepareStatement("INSERT INTO messages VALUES (?, 'id', ?)")) {
            connection.setAutoCommit(false);
            insert.setString(1, inbox.name());
            client.write(
                inbox,
                seq -> {
                  insert.setLong(2, seq);
                  insert.execute();
                });
            connection.commit();
          }
        });
    var queue = new ConcurrentLinkedQueue<Runnable>();
    countRejected(
        "queued task",
        (inbox, id) -> client.write(inbox, seq -> queue.add(() -> save(inbox, id, seq, ""))));
    countRejected("no query", (inbox, id) -> inTransaction(() -> client.write(inbox, seq -> {})));
  }

  private void readUnderPolicy(String url, String policy) throws Exception {
    jdbc.execute(policy);
    jdbc.execute("CREATE ROLE reader LOGIN; GRANT SELECT ON messages TO reader");
    String insert = "INSERT INTO messages VALUES ('team', ?, ?, '', ?)";
    for (String id : List.of("a1", "g1", "a2")) {
      String owner = id.startsWith("a") ? "acme" : "globex";
      client.write(Counter.key("team"), seq -> jdbc.update(insert, id, seq, owner));
    }
    // A superuser bypasses the policy. With one connection, each read would see a leftover tenant.
    var pool = new HikariDataSource();
    pool.setJdbcUrl(url.replaceFirst("user=.*", "user=reader"));
    pool.setMaximumPoolSize(1);
    jdbc = new JdbcTemplate(pool);
    manager = new JdbcTransactionManager(pool);
    for (String name : Arrays.asList("acme", "globex", null)) {
      TenantInboxes.TENANT.set(name);
      readAsCaller();
    }
    int rowCount = jdbc.queryForList("SELECT 1 FROM messages").size();
    System.out.println("rows of the connection: " + rowCount);
    TenantInboxes.TENANT.set("acme");
    Runnable carried = TenantInboxes.carryTenant(() -> {});
    TenantInboxes.TENANT.remove();
    carried.run();
    System.out.println("tenant of the thread: " + TenantInboxes.TENANT.get());
  }

  private void readAsCaller() throws Exception {
    var pushed = new CompletableFuture<Feed.Page<TenantInboxes.Message>>();
    var inboxes = new TenantInboxes(jdbc, manager).createFeed(client);
    try (var feed = inboxes.onError((id, error) -> pushed.completeExceptionally(error))) {
      printPage("sync", () -> feed.sync("team", null));
      printPage("syncAsync", () -> feed.syncAsync("team", null).get());
      feed.follow("team", null, pushed::complete, pushed::completeExceptionally);
      printPage("follow", pushed::get);
    }
  }

  private void printPage(String call, Callable<Feed.Page<TenantInboxes.Message>> page)
      throws Exception {
    Object outcome;
    try {
      outcome = page.call().rows().stream().map(TenantInboxes.Message::id).toList();
    } catch (IllegalStateException error) {
      outcome = error.getMessage();
    } catch (ExecutionException error) {
      outcome = error.getCause().getMessage();
    }
    System.out.println(call + " of " + TenantInboxes.TENANT.get() + ": " + outcome);
  }

  /** Offers each write its own inbox, because a neighbour's higher number would hide a mistake. */
  private void countRejected(String name, Step step) throws Exception {
    List<Callable<Integer>> writes = new ArrayList<>();
    for (int at = 0; at < WRITE_COUNT; at++) {
      String id = name + at;
      writes.add(() -> {
        try {
          step.run(Counter.key(id), id);
          return 0;
        } catch (IllegalArgumentException error) {
          if (!error.getMessage().contains("not visible")) throw error;
          return 1;
        }
      });
    }
    int rejectedCount = 0;
    for (var result : writers.invokeAll(writes)) rejectedCount += result.get();
    System.out.println("rejected of " + name + ": " + rejectedCount);
  }

  private Step inSpring(Step step) {
    return (inbox, id) -> {
      var status = manager.getTransaction(null);
      runAndLinger(step, inbox, id);
      manager.commit(status);
    };
  }

  /** Gives the reader time to pass a record that was settled before its commit. */
  private Void runAndLinger(Step step, Counter inbox, String id) throws Exception {
    step.run(inbox, id);
    Thread.sleep(10);
    return null;
  }

  private static JdbcTemplate connect(String url) {
    var pool = new HikariDataSource();
    pool.setJdbcUrl(url);
    // As with MySQL's default, a transaction keeps the snapshot of its first query.
    pool.setTransactionIsolation("TRANSACTION_REPEATABLE_READ");
    return new JdbcTemplate(pool);
  }
}
