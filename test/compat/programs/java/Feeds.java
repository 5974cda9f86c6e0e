import io.lettuce.core.RedisClient;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import seqsvr.Counter;
import seqsvr.Feed;
import seqsvr.Follower;
import seqsvr.SeqClient;
import seqsvr.SeqError;

/**
 * A program written for release 0.8.0, which uses every public name that this release added. It
 * stands for users' programs, so never adapt it to a later release.
 *
 * <p>Arguments: the Redis port, a port that drops every connection, and the first of ten unused
 * uids.
 */
final class Feeds {
  private static final Duration WAIT = Duration.ofSeconds(60);
  private static final Map<String, List<Long>> TABLE = new ConcurrentHashMap<>();
  private static final ThreadLocal<String> CALLER = new ThreadLocal<>();
  private static SeqClient client;

  record Message(long seq, List<String> readers) {}

  /** Collects the pages of a follow, and the error that ends it. */
  static final class Device implements Feed.Deliver<Message> {
    final BlockingQueue<Feed.Page<Message>> pages = new LinkedBlockingQueue<>();
    final BlockingQueue<RuntimeException> ends = new LinkedBlockingQueue<>();

    @Override
    public void deliver(Feed.Page<Message> page) {
      pages.add(page);
    }
  }

  public static void main(String[] args) throws Exception {
    try (var redis = RedisClient.create("redis://127.0.0.1:" + args[0]);
        var opened = new SeqClient(redis)) {
      client = opened;
      pageAndWait("paged/" + args[2]);
      follow("followed/" + args[2]);
      readEarlyRows("early/" + args[2]);
      raiseMarks("marked/" + args[2]);
      readForEachUser("channel/" + args[2]);
      fail("failing/" + args[2]);
      close("closed/" + args[2]);
    }
    System.out.println("passed");
  }

  private static void pageAndWait(String inbox) throws Exception {
    var feed =
        feedOf(Feeds::read)
            .pageSize(2)
            .concurrency(4)
            .trustSettles(true)
            .timeout(Duration.ofSeconds(20));
    equal(feed.sync(inbox, null), new Feed.Page<>(List.of(), "0", false));
    for (int count = 0; count < 3; count++) send(inbox);
    for (Object cursor : new Object[] {null, "0", 0, 0L})
      equal(brief(feed.sync(inbox, cursor)), "[1, 2] 2 true");
    equal(brief(feed.sync(inbox, "2", WAIT)), "[3] 3 false");
    for (long waitMs : new long[] {0, 0, 50})
      equal(brief(feed.sync(inbox, "3", Duration.ofMillis(waitMs))), "[] 3 false");
    var waiting = inThread(() -> feedOf(Feeds::read).early(false).sync(inbox, "3", WAIT));
    send(inbox);
    equal(brief(waiting.get()), "[4] 4 false");
    client.write(Counter.key(inbox), seq -> {});
    equal(brief(feed.sync(inbox, 4)), "[] 5 false");
  }

  private static void follow(String inbox) throws Exception {
    List<String> failed = new CopyOnWriteArrayList<>();
    Feed.Read<String, Message> readAfterOutage =
        (id, after, limit) -> {
          if (failed.isEmpty()) throw new IllegalStateException("no database");
          return read(id, after, limit);
        };
    var feed = feedOf(readAfterOutage).early(false);
    feed.onError((id, error) -> failed.add(id + ": " + error.getMessage()));
    var device = new Device();
    send(inbox);
    Feed.Subscription subscription = feed.follow(inbox, null, device, device.ends::add);
    equal(brief(next(device.pages)), "[1] 1 false");
    send(inbox);
    equal(brief(next(device.pages)), "[2] 2 false");
    subscription.close();
    equal(failed, List.of(inbox + ": no database"));

    var left = new IllegalStateException("the device has left");
    Feed.Deliver<Message> broken =
        page -> {
          throw left;
        };
    feed.follow(inbox, 0, broken, device.ends::add);
    equal(next(device.ends), left);
    feed.follow(inbox, "99", device, device.ends::add);
    equal(next(device.ends) instanceof Follower.CursorAheadException, true);
  }

  private static void readEarlyRows(String inbox) throws Exception {
    var slow = client.reserve(Counter.key(inbox));
    send(inbox);
    equal(brief(feedOf(Feeds::read).sync(inbox, 0)), "[2] 0 false");
    equal(brief(feedOf(Feeds::read).early(false).sync(inbox, 0)), "[] 0 false");
    slow.cancel();
    equal(brief(feedOf(Feeds::read).sync(inbox, 0, WAIT)), "[2] 2 false");
  }

  private static void raiseMarks(String inbox) throws Exception {
    List<Object> steps = new CopyOnWriteArrayList<>();
    Feed.Read<Object, Message> read =
        (id, after, limit) -> {
          steps.add(id);
          return read(inbox, after, limit);
        };
    Feed.RaiseMarks raise =
        batch -> {
          steps.add(batch);
          return "1";
        };
    var feed = client.feed(read, Message::seq).raiseMarks(raise).counter(id -> Counter.key(inbox));
    send(inbox);
    for (Object id : List.of("ada", 7, 8L, new UUID(0, 1), new byte[] {-1})) {
      steps.clear();
      equal(brief(feed.sync(id, 0)), "[1] 1 false");
      String encoded = id instanceof byte[] ? "{\"hex\":\"ff\"}" : "\"" + id + "\"";
      equal(steps, List.of("[[" + encoded + ",\"1\"]]", id));
    }
    send(inbox);
    equal(brief(feed.sync("busy", 0)), "[1, 2] 1 false");
    feed.close();
  }

  /** Each read is for one caller, although all ask for the same rows at once. */
  private static void readForEachUser(String inbox) throws Exception {
    Feed.Read<String, Message> readForCaller =
        (id, after, limit) -> {
          List<Message> rows = read(id, after, limit);
          for (Message row : rows) row.readers().add(CALLER.get());
          return rows;
        };
    var plain = feedOf(Feeds::read);
    var personal = feedOf(readForCaller).context(Feeds::withCaller);
    var undecorated = feedOf(readForCaller);
    send(inbox);
    List<FutureTask<Object>> users = new ArrayList<>();
    for (int at = 0; at < 20; at++) {
      String user = "user-" + at;
      Callable<Object> visit =
          () -> {
            CALLER.set(user);
            var own = List.of(new Message(1, List.of(user)));
            var edited = plain.sync(inbox, 0).rows();
            edited.get(0).readers().add(user);
            equal(undecorated.sync(inbox, 0).rows(), own);
            var device = new Device();
            var subscription = personal.follow(inbox, 0, device, device.ends::add);
            equal(next(device.pages).rows(), own);
            subscription.close();
            equal(edited, own);
            return null;
          };
      users.add(inThread(visit));
    }
    for (var user : users) user.get();
  }

  private static Runnable withCaller(Runnable task) {
    String user = CALLER.get();
    return () -> {
      CALLER.set(user);
      try {
        task.run();
      } finally {
        CALLER.remove();
      }
    };
  }

  private static void fail(String inbox) throws Exception {
    var feed = feedOf(Feeds::read);
    send(inbox);
    equal(errorOf(() -> feed.sync(inbox, "99")) instanceof Follower.CursorAheadException, true);
    equal(errorOf(() -> feed.sync(inbox, "")) instanceof IllegalArgumentException, true);
    equal(errorOf(() -> feed.pageSize(1)) instanceof IllegalArgumentException, true);
    var inScope = errorOf(() -> client.scope(() -> feed.sync(inbox, 0)));
    equal(inScope instanceof IllegalArgumentException, true);

    var outage = new IOException("no database");
    Feed.Read<String, Message> broken =
        (id, after, limit) -> {
          throw outage;
        };
    var error = errorOf(() -> feedOf(broken).sync(inbox, 0));
    equal(List.of(SeqError.codeOf(error), error.getCause()), List.of("UNAVAILABLE", outage));
  }

  private static void close(String inbox) throws Exception {
    var device = new Device();
    FutureTask<Exception> waiting;
    send(inbox);
    try (var feed = feedOf(Feeds::read)) {
      waiting = inThread(() -> errorOf(() -> feed.sync(inbox, 1, WAIT)));
      feed.follow(inbox, 0, device, device.ends::add);
      equal(brief(next(device.pages)), "[1] 1 false");
    }
    equal(SeqError.codeOf(waiting.get()), "CLOSED");
    equal(SeqError.codeOf(next(device.ends)), "CLOSED");
    send(inbox);
    equal(brief(feedOf(Feeds::read).sync(inbox, 1)), "[2] 2 false");
  }

  private static Feed<String, Message> feedOf(Feed.Read<String, Message> read) {
    return client.feed(read, Message::seq);
  }

  private static List<Message> read(String inbox, long after, int limit) {
    var seqs = seqsOf(inbox).stream().filter(seq -> seq > after).limit(limit);
    return seqs.map(seq -> new Message(seq, new ArrayList<>())).toList();
  }

  private static void send(String inbox) throws InterruptedException {
    client.write(Counter.key(inbox), seq -> seqsOf(inbox).add(seq));
  }

  private static List<Long> seqsOf(String inbox) {
    return TABLE.computeIfAbsent(inbox, absent -> new CopyOnWriteArrayList<>());
  }

  private static String brief(Feed.Page<Message> page) {
    var seqs = page.rows().stream().map(Message::seq).toList();
    return seqs + " " + page.cursor() + " " + page.more();
  }

  private static <Item> Item next(BlockingQueue<Item> queue) throws InterruptedException {
    return queue.poll(WAIT.toSeconds(), TimeUnit.SECONDS);
  }

  private static <Result> FutureTask<Result> inThread(Callable<Result> work) {
    var task = new FutureTask<>(work);
    new Thread(task).start();
    return task;
  }

  private static Exception errorOf(Callable<?> call) {
    try {
      call.call();
    } catch (Exception error) {
      return error;
    }
    throw new AssertionError("nothing was thrown");
  }

  private static void equal(Object actual, Object expected) {
    if (!expected.equals(actual)) throw new AssertionError(actual + " is not " + expected);
  }
}
