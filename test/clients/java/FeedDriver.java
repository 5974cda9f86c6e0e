import static java.nio.charset.StandardCharsets.UTF_8;

import io.lettuce.core.RedisClient;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.Socket;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.logging.Logger;
import seqsvr.Counter;
import seqsvr.Feed;
import seqsvr.SeqClient;
import seqsvr.SeqError;
import seqsvr.SyncManyResult;

/**
 * Runs the requests of feed/driver.ts with the library in clients/java. With the argument {@code
 * async}, it calls syncAsync instead of sync.
 */
public final class FeedDriver {
  private static final SeqClient CLIENT =
      new SeqClient(RedisClient.create(System.getenv("SEQSVR_URL")));
  private static final ThreadLocal<String> CALLER = new InheritableThreadLocal<>();
  private static final Logger LOGGER = Logger.getLogger("seqsvr");

  private final String id;
  private final Semaphore replies = new Semaphore(0);
  private Feed.Subscription subscription = () -> {};

  private FeedDriver(String id) {
    this.id = id;
  }

  public static void main(String[] arguments) throws Exception {
    Map<String, Feed<String, String>> feeds = new HashMap<>();
    Map<String, FeedDriver> calls = new HashMap<>();
    boolean isAsync = List.of(arguments).contains("async");
    var lines = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String line; (line = lines.readLine()) != null; ) {
      String[] words = line.split(" ");
      FeedDriver call = calls.computeIfAbsent(words[0], FeedDriver::new);
      var feed = words.length > 2 ? feeds.get(words[2]) : null;
      switch (words[1]) {
        case "feed" -> feeds.put(call.id, call.open(words));
        case "sync" -> {
          if (isAsync) call.syncAsync(feed, words);
          else new Thread(() -> call.sync(feed, words)).start();
        }
        case "syncMany" -> new Thread(() -> call.syncMany(feed, words)).start();
        case "present" -> new Thread(() -> call.present(feed, words[3])).start();
        case "close" -> call.close(feed);
        case "follow" -> call.follow(feed, words);
        default -> {
          if (words[1].equals("hangUp")) call.subscription.close();
          call.replies.release();
        }
      }
    }
    System.exit(0);
  }

  private Feed<String, String> open(String[] words) {
    Feed.Read<String, String> read =
        (key, after, limit) ->
            ask(words[2], "read %s %d %d %s".formatted(key, after, limit, callerName()));
    var feed =
        CLIENT
            .feed(read, row -> Long.parseLong(row.split(":")[0]))
            .pageSize(Integer.parseInt(words[3]))
            .concurrency(Integer.parseInt(words[4]))
            .timeout(Duration.ofMillis(Long.parseLong(words[5])))
            .early(words[6].equals("true"))
            .shared(words[8].equals("true"))
            .trustSettles(words[10].equals("true"))
            .onError((key, error) -> say(key));
    if (words[8].equals("false")) feed.context(FeedDriver::withCaller);
    if (words[9].equals("true")) feed.counter(FeedDriver::counterOf);
    if (words[7].equals("true"))
      feed.raiseMarks(batch -> String.join("", ask(words[2], "raise " + batch)));
    say("ok");
    LOGGER.setFilter(entry -> {
      say("warning " + entry.getMessage());
      return false;
    });
    return feed;
  }

  private void sync(Feed<String, String> feed, String[] words) {
    CALLER.set(words[5]);
    try {
      if (words[7].equals("true"))
        print(CLIENT.transaction(run -> run.accept(""), tx -> feed.sync(words[3], words[4])));
      else print(feed.sync(words[3], words[4], Duration.ofMillis(Long.parseLong(words[6]))));
    } catch (InterruptedException | RuntimeException error) {
      fail(error);
    }
  }

  private void syncAsync(Feed<String, String> feed, String[] words) throws InterruptedException {
    CALLER.set(words[5]);
    CompletableFuture<Feed.Page<String>> page =
        words[7].equals("true")
            ? CLIENT.transaction(run -> run.accept(""), tx -> feed.syncAsync(words[3], words[4]))
            : feed.syncAsync(words[3], words[4], Duration.ofMillis(Long.parseLong(words[6])));
    page.whenComplete((found, error) -> {
      if (error == null) print(found);
      else fail(error);
    });
  }

  private void present(Feed<String, String> feed, String key) {
    try {
      say("result " + feed.present(key));
    } catch (InterruptedException | RuntimeException error) {
      fail(error);
    }
  }

  private void syncMany(Feed<String, String> feed, String[] words) {
    CALLER.set(words[5]);
    String[] ids = words[3].split(",");
    String[] texts = words[4].split(",");
    var cursors = new LinkedHashMap<String, String>();
    for (int at = 1; at < ids.length; at++) cursors.put(ids[at], texts[at]);
    try {
      if (words[7].equals("true"))
        CLIENT.transaction(run -> run.accept(""), tx -> feed.syncMany(cursors));
      say("result " + toJson(feed.syncMany(cursors)));
    } catch (InterruptedException | RuntimeException error) {
      fail(error);
    }
  }

  /** No id or row of these scenarios needs an escape. */
  private static String toJson(SyncManyResult<String, String> result) {
    String page = "{\"id\":%s,\"rows\":%s,\"cursor\":%s,\"resume\":%s,\"more\":%s}";
    String failure = "{\"id\":%s,\"code\":%s,\"argument\":%s}";
    var pages = new ArrayList<String>();
    for (var it : result.pages()) {
      var rows = it.rows().stream().map(FeedDriver::quote).toList();
      pages.add(
          page.formatted(quote(it.id()), rows, quote(it.cursor()), quote(it.resume()), it.more()));
    }
    var errors = new ArrayList<String>();
    for (var it : result.errors())
      errors.add(
          failure.formatted(quote(it.getId()), quote(it.getCode()), quote(it.getArgument())));
    return "{\"pages\":%s,\"errors\":%s,\"more\":%s,\"partial\":%s}"
        .formatted(pages, errors, result.more(), result.partial());
  }

  private static String quote(String text) {
    return text == null ? "null" : '"' + text + '"';
  }

  private static Counter counterOf(String id) {
    String name = id.split("#")[0];
    if (name.startsWith("uid:"))
      return Counter.uid(Long.parseLong(name.substring("uid:".length())));
    return Counter.key(name);
  }

  private void close(Feed<String, String> feed) throws InterruptedException {
    feed.close();
    CLIENT.write(Counter.key("other"), seq -> {});
    say("ok");
  }

  private void follow(Feed<String, String> feed, String[] words) {
    CALLER.set(words[5]);
    Feed.Deliver<String> deliver =
        page -> {
          print(page);
          replies.acquire();
        };
    try {
      subscription = feed.follow(words[3], words[4], deliver, this::fail);
    } catch (RuntimeException error) {
      fail(error);
    }
  }

  private void print(Feed.Page<String> page) {
    String rows = String.join(" ", page.rows());
    say("page %s %s %s %s".formatted(page.cursor(), page.resume(), page.more(), rows));
    page.rows().replaceAll(row -> "0:overwritten:");
  }

  private void fail(Throwable error) {
    String code = SeqError.codeOf(error);
    String argument = Objects.toString(SeqError.argumentOf(error), "");
    if (code == null) say("error " + error.getMessage());
    else say("error %s %s: %s".formatted(code, argument, error.getMessage()));
  }

  private void say(String event) {
    System.out.println(id + " " + event);
  }

  private static String callerName() {
    return Objects.toString(CALLER.get(), "nobody");
  }

  private static Runnable withCaller(Runnable task) {
    String caller = CALLER.get();
    return () -> {
      CALLER.set(caller);
      try {
        task.run();
      } finally {
        CALLER.remove();
      }
    };
  }

  private static List<String> ask(String port, String request) throws Exception {
    try (var socket = new Socket("127.0.0.1", Integer.parseInt(port))) {
      socket.getOutputStream().write((request + "\n").getBytes(UTF_8));
      var words =
          List.of(new String(socket.getInputStream().readAllBytes(), UTF_8).trim().split(" "));
      if (!words.get(0).equals("ok")) throw new IllegalStateException("database");
      return words.subList(1, words.size());
    }
  }
}
