import io.lettuce.core.RedisClient;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.IntStream;
import seqsvr.Counter;
import seqsvr.Feed;
import seqsvr.SeqClient;

/** The program of test/bench/features/features.ts. An instance is one prepared load. */
final class Features {
  private static final int COUNTER_COUNT = Integer.parseInt(System.getenv("COUNTERS"));
  private static final SeqClient CLIENT =
      new SeqClient(RedisClient.create("redis://" + System.getenv("ADDRESS")));

  private record Load(String feature, int size, int callerCount) {}

  private final Load load;
  private final List<String> keys;
  private final List<Counter> counters;
  private final Feed<String, Long> feed;
  private final List<Semaphore> deliveries = new ArrayList<>();

  /** The table. Each key has the rows of its last write. */
  private final Map<String, Long> lasts = new ConcurrentHashMap<>();

  private final Map<String, String> resumes = new HashMap<>();

  public static void main(String[] args) throws Exception {
    var threads = Executors.newCachedThreadPool(Features::daemonThread);
    Features current = null;
    for (var words = new Scanner(System.in); words.hasNext(); ) {
      var load = new Load(words.next(), words.nextInt(), words.nextInt());
      if (current != null && !current.load.equals(load)) current.feed.close();
      if (current == null || !current.load.equals(load)) current = new Features(load);
      long callCount = 0;
      for (var caller : threads.invokeAll(current.callers(words.nextInt())))
        callCount += caller.get();
      System.out.println(callCount);
    }
    System.exit(0);
  }

  private Features(Load load) throws InterruptedException {
    this.load = load;
    String prefix =
        "%s/%s/%d/%d/"
            .formatted(System.getenv("PREFIX"), load.feature, load.size, load.callerCount);
    keys = IntStream.range(0, COUNTER_COUNT).mapToObj(at -> prefix + at).toList();
    counters = keys.stream().map(Counter::key).toList();
    boolean isFollow = load.feature.equals("follow");
    feed = CLIENT.<String, Long>feed(this::read, seq -> seq).shared(isFollow);
    if (load.feature.startsWith("sync")) {
      List<Long> seqs = CLIENT.writeMany(counters, all -> {});
      for (int at = 0; at < COUNTER_COUNT; at++) lasts.put(keys.get(at), seqs.get(at));
      lasts.forEach((key, seq) -> resumes.put(key, Feed.resumeAt(seq)));
    }
    if (isFollow) keys.subList(0, load.callerCount).forEach(this::connectDevices);
  }

  private List<Long> read(String id, long after, int limit) {
    long seq = lasts.getOrDefault(id, 0L);
    int rowCount = load.feature.equals("sync") ? load.size : 1;
    return Collections.nCopies(seq > after ? rowCount : 0, seq);
  }

  /** Each caller has a channel with its own devices. */
  private void connectDevices(String id) {
    var delivered = new Semaphore(0);
    deliveries.add(delivered);
    for (int device = 0; device < load.size; device++) {
      long[] last = {0};
      Feed.Deliver<Long> deliver =
          page -> {
            if (page.rows().isEmpty() || page.rows().get(0) <= last[0]) return;
            last[0] = page.rows().get(0);
            delivered.release();
          };
      feed.follow(id, "0", deliver, error -> {});
    }
  }

  private List<Callable<Long>> callers(int forMs) {
    long endNs = System.nanoTime() + 1_000_000L * forMs;
    return IntStream.range(0, load.callerCount)
        .<Callable<Long>>mapToObj(caller -> () -> callUntil(endNs, caller))
        .toList();
  }

  private long callUntil(long endNs, int caller) throws InterruptedException {
    long count = 0;
    do {
      call(ThreadLocalRandom.current().nextInt(COUNTER_COUNT), caller);
      count++;
    } while (System.nanoTime() < endNs);
    return count;
  }

  private void call(int at, int caller) throws InterruptedException {
    switch (load.feature) {
      case "next" -> CLIENT.next(counters.get(at));
      case "nextRange" -> CLIENT.nextRange(counters.get(at), load.size);
      case "write" -> CLIENT.write(counters.get(at), seq -> {});
      case "writeMany" -> CLIENT.writeMany(sliceAt(counters, at), seqs -> {});
      case "transaction" -> CLIENT.transaction(run -> run.accept(""), tx -> writeEach(at));
      case "sync" -> {
        String resume = load.size > 0 ? "0" : resumes.get(keys.get(at));
        require(feed.sync(keys.get(at), resume).rows().size() == load.size);
      }
      case "syncMany" -> {
        var cursors = new HashMap<String, String>();
        for (String key : sliceAt(keys, at)) cursors.put(key, resumes.get(key));
        require(feed.syncMany(cursors).errors().isEmpty());
      }
      default -> {
        CLIENT.write(counters.get(caller), seq -> lasts.put(keys.get(caller), seq));
        deliveries.get(caller).acquire(load.size);
      }
    }
  }

  private Void writeEach(int at) throws InterruptedException {
    for (Counter counter : sliceAt(counters, at)) CLIENT.write(counter, seq -> {});
    return null;
  }

  private <Item> List<Item> sliceAt(List<Item> items, int at) {
    int first = at % (COUNTER_COUNT - load.size + 1);
    return items.subList(first, first + load.size);
  }

  private static void require(boolean isRight) {
    if (!isRight) throw new IllegalStateException("a feed gave a wrong answer");
  }

  private static Thread daemonThread(Runnable task) {
    var thread = new Thread(task);
    thread.setDaemon(true);
    return thread;
  }
}
