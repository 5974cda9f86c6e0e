import io.lettuce.core.RedisClient;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import seqsvr.Counter;
import seqsvr.Feed;
import seqsvr.SeqClient;
import seqsvr.SyncManyResult;
import seqsvr.SyncManyResult.IdFailure;
import seqsvr.SyncManyResult.IdPage;

/**
 * A program written for release 0.10.0, which uses every public name that this release added. It
 * stands for users' programs, so never adapt it to a later release.
 *
 * <p>Arguments: the Redis port, a port that drops every connection, and the first of ten unused
 * uids.
 */
final class Many {
  private static final Map<String, List<Long>> TABLE = new ConcurrentHashMap<>();
  private static SeqClient client;
  private static String prefix;

  public static void main(String[] args) throws Exception {
    try (var redis = RedisClient.create("redis://127.0.0.1:" + args[0]);
        var opened = new SeqClient(redis)) {
      client = opened;
      prefix = "many/" + args[2] + "/";
      failIndividually();
      pageThrough();
    }
    System.out.println("passed");
  }

  private static void failIndividually() throws Exception {
    for (String inbox : List.of("news", "idle", "broken")) send(inbox);
    var cursors = Map.of("news", "0", "idle", "1", "empty", "0", "wrong", "x", "broken", "0");
    SyncManyResult<String, Long> result = newFeed().syncMany(cursors);
    equal(result.pages(), List.of(new IdPage<>("news", List.of(1L), "1", false)));
    Map<String, IdFailure<String>> failures = new HashMap<>();
    for (var failure : result.errors()) failures.put(failure.getId(), failure);
    equal(failures.keySet(), Set.of("wrong", "broken"));
    equal(failures.get("wrong").getCode(), "INVALID_ARGUMENT");
    equal(failures.get("wrong").getArgument(), "cursor");
    equal(failures.get("broken").getCode(), "UNAVAILABLE");
    equal(failures.get("broken").error().getMessage(), "a private message of the database");
    equal(new IdFailure<>("own", new IllegalStateException()).getArgument(), null);
    equal(new SyncManyResult<>(result.pages(), result.errors(), false), result);
  }

  private static void pageThrough() throws Exception {
    Map<String, String> cursors = new HashMap<>(Map.of("a", "0", "b", "0", "c", "0"));
    for (int count = 0; count < 3; count++) for (String inbox : cursors.keySet()) send(inbox);
    var feed = newFeed().pageSize(2);
    Set<String> received = new HashSet<>();
    for (boolean more = true; more; ) {
      var result = feed.syncMany(cursors);
      for (var page : result.pages()) {
        cursors.put(page.id(), page.cursor());
        for (long seq : page.rows()) received.add(page.id() + seq);
      }
      more = result.more();
    }
    equal(received.size(), 9);
    equal(cursors, Map.of("a", "3", "b", "3", "c", "3"));
  }

  private static Feed<String, Long> newFeed() {
    Feed<String, Long> feed = client.feed(Many::read, seq -> seq);
    return feed.counter(inbox -> Counter.key(prefix + inbox));
  }

  private static List<Long> read(String inbox, long after, int limit) {
    if (inbox.equals("broken"))
      throw new IllegalStateException("a private message of the database");
    return seqsOf(inbox).stream().filter(seq -> seq > after).limit(limit).toList();
  }

  private static List<Long> seqsOf(String inbox) {
    return TABLE.computeIfAbsent(inbox, id -> new CopyOnWriteArrayList<>());
  }

  private static void send(String inbox) throws Exception {
    client.write(Counter.key(prefix + inbox), seqsOf(inbox)::add);
  }

  private static void equal(Object got, Object want) {
    if (!Objects.equals(got, want)) throw new AssertionError("got " + got + ", want " + want);
  }
}
