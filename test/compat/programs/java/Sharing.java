import io.lettuce.core.RedisClient;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import seqsvr.Counter;
import seqsvr.Feed;
import seqsvr.SeqClient;
import seqsvr.SeqError;

/**
 * A program written for release 0.9.0, which uses every public name that this release added. It
 * stands for users' programs, so never adapt it to a later release.
 *
 * <p>Arguments: the Redis port, a port that drops every connection, and the first of ten unused
 * uids.
 */
final class Sharing {
  private static final Duration WAIT = Duration.ofSeconds(60);
  private static final int DEVICE_COUNT = 50;
  private static final Map<String, List<Long>> TABLE = new ConcurrentHashMap<>();
  private static final List<String> READS = new CopyOnWriteArrayList<>();
  private static final ThreadLocal<String> CALLER = new ThreadLocal<>();
  private static SeqClient client;

  public static void main(String[] args) throws Exception {
    try (var redis = RedisClient.create("redis://127.0.0.1:" + args[0]);
        var opened = new SeqClient(redis)) {
      client = opened;
      CALLER.set("ada");
      share("shared/" + args[2]);
      pollAsync("async/" + args[2]);
      pollWhileIdle("idle/" + args[2]);
      readCutAnswers("cut/" + args[2]);
      nameArguments("wrong/" + args[2]);
      awaitStores("awaited/" + args[2]);
      close("closed/" + args[2]);
    }
    System.out.println("passed");
  }

  /** The context is for unshared reads, and may be set beside `shared`. */
  private static void share(String channel) throws Exception {
    Feed.Read<String, Long> readSlowly =
        (id, after, limit) -> {
          equal(CALLER.get(), null);
          Thread.sleep(200);
          return read(id, after, limit);
        };
    var feed = feedOf(readSlowly).shared(true);
    send(channel);
    List<CompletableFuture<Feed.Page<Long>>> pages = new ArrayList<>();
    while (pages.size() < DEVICE_COUNT) pages.add(feed.syncAsync(channel, null));
    equal(brief(feed.sync(channel, null)), "[1] 1 false");
    for (var page : pages) equal(brief(await(page)), "[1] 1 false");
    equal(Collections.frequency(READS, channel) < DEVICE_COUNT, true);
  }

  private static void pollAsync(String inbox) throws Exception {
    Feed.Read<String, Long> readForCaller =
        (id, after, limit) -> {
          equal(CALLER.get(), "ada");
          return read(id, after, limit);
        };
    var feed = feedOf(readForCaller).shared(false).context(Sharing::withCaller).early(false);
    equal(brief(await(feed.syncAsync(inbox, 0, Duration.ofMillis(50)))), "[] 0 false");
    var left = feed.syncAsync(inbox, 0, WAIT);
    var waiting = feed.syncAsync(inbox, 0, WAIT).thenApply(Sharing::brief);
    equal(left.cancel(true), true);
    send(inbox);
    equal(await(waiting), "[1] 1 false");
  }

  private static void pollWhileIdle(String inbox) throws Exception {
    var feed = feedOf(Sharing::read);
    send(inbox);
    for (int count = 0; count < 5; count++) equal(brief(feed.sync(inbox, "1")), "[] 1 false");
    equal(Collections.frequency(READS, inbox), 1);
  }

  private static void readCutAnswers(String inbox) throws Exception {
    for (int count = 0; count < 3; count++) send(inbox);
    var feed = feedOf((id, after, limit) -> read(id, after, 1)).trustSettles(true);
    equal(brief(feed.sync(inbox, null)), "[1, 2, 3] 3 false");
  }

  private static void nameArguments(String inbox) throws Exception {
    var feed = feedOf(Sharing::read);
    equal(SeqError.argumentOf(errorOf(feed.syncAsync(inbox, "x"))), "cursor");
    equal(SeqError.argumentOf(errorOf(feed.syncAsync("", "0"))), "id");
    var own = errorOf(feedOf((id, after, limit) -> List.of(2L, 1L)).syncAsync(inbox, 0));
    equal(own instanceof IllegalArgumentException, true);
    equal(SeqError.argumentOf(own), null);
  }

  private static void awaitStores(String inbox) throws Exception {
    var later = CompletableFuture.delayedExecutor(50, TimeUnit.MILLISECONDS);
    var counter = Counter.key(inbox);
    client.writeAndAwait(
        counter, seq -> List.of(CompletableFuture.runAsync(() -> seqsOf(inbox).add(seq), later)));
    client.writeManyAndAwait(
        List.of(counter),
        seqs ->
            CompletableFuture.runAsync(() -> seqsOf(inbox).addAll(seqs), later)
                .minimalCompletionStage());
    equal(seqsOf(inbox), List.of(1L, 2L));
  }

  private static void close(String inbox) throws Exception {
    var feed = feedOf(Sharing::read).shared(true);
    var ended = new CompletableFuture<Void>();
    send(inbox);
    var waiting = feed.syncAsync(inbox, 1, WAIT);
    feed.follow(inbox, 0, page -> feed.close(), ended::completeExceptionally);
    equal(SeqError.codeOf(errorOf(ended)), "CLOSED");
    equal(SeqError.codeOf(errorOf(waiting)), "CLOSED");
    equal(SeqError.codeOf(errorOf(feed.syncAsync(inbox, 1, WAIT))), "CLOSED");
    send(inbox);
    equal(brief(await(feedOf(Sharing::read).syncAsync(inbox, 1))), "[2] 2 false");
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

  private static Feed<String, Long> feedOf(Feed.Read<String, Long> read) {
    return client.feed(read, Long::longValue);
  }

  private static List<Long> read(String inbox, long after, int limit) {
    READS.add(inbox);
    return seqsOf(inbox).stream().filter(seq -> seq > after).limit(limit).toList();
  }

  private static void send(String inbox) throws InterruptedException {
    client.write(Counter.key(inbox), seq -> seqsOf(inbox).add(seq));
  }

  private static List<Long> seqsOf(String inbox) {
    return TABLE.computeIfAbsent(inbox, absent -> new CopyOnWriteArrayList<>());
  }

  private static String brief(Feed.Page<Long> page) {
    return page.rows() + " " + page.cursor() + " " + page.more();
  }

  private static <Result> Result await(Future<Result> future) throws Exception {
    return future.get(WAIT.toSeconds(), TimeUnit.SECONDS);
  }

  private static Throwable errorOf(Future<?> future) throws Exception {
    try {
      await(future);
    } catch (ExecutionException failure) {
      return failure.getCause();
    }
    throw new AssertionError("nothing was thrown");
  }

  private static void equal(Object actual, Object expected) {
    if (!Objects.equals(actual, expected)) throw new AssertionError(actual + " is not " + expected);
  }
}
