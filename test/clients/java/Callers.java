import io.lettuce.core.RedisClient;
import java.util.ArrayList;
import java.util.List;
import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.ThreadLocalRandom;
import seqsvr.Counter;
import seqsvr.Feed;
import seqsvr.SeqClient;

/** The program of test/bench/callers.ts. Its argument may be {@code virtual}, for its threads. */
final class Callers {
  private static final int COUNTER_COUNT = Integer.parseInt(System.getenv("COUNTERS"));
  private static final String PREFIX = System.getenv("PREFIX");
  private static final String RESUME_START = System.getenv("RESUME_START");

  private interface Call {
    void run(int at) throws Exception;
  }

  public static void main(String[] args) throws Exception {
    var redis = RedisClient.create("redis://" + System.getenv("ADDRESS"));
    Call call = callOf(redis, System.getenv("LOAD"));
    var threads =
        List.of(args).contains("virtual")
            ? Executors.newVirtualThreadPerTaskExecutor()
            : Executors.newCachedThreadPool(Callers::daemonThread);
    for (var lines = new Scanner(System.in); lines.hasNextInt(); ) {
      int callerCount = lines.nextInt();
      long endNs = System.nanoTime() + 1_000_000L * lines.nextInt();
      List<Callable<Long>> callers = new ArrayList<>();
      while (callers.size() < callerCount) callers.add(() -> callUntil(endNs, call));
      long callCount = 0;
      for (var caller : threads.invokeAll(callers)) callCount += caller.get();
      System.out.println(callCount);
    }
  }

  private static Call callOf(RedisClient redis, String load) throws Exception {
    if (load.equals("Lettuce")) {
      var commands = redis.connect().sync();
      return at -> commands.incr(PREFIX + at);
    }
    var client = new SeqClient(redis);
    if (load.equals("next")) return at -> client.next(Counter.key(PREFIX + at));
    if (load.equals("write")) return at -> write(client, at);
    // The previous release's library runs this too, so each resume has no suffix.
    String[] resumes = new String[COUNTER_COUNT];
    for (int at = 0; at < COUNTER_COUNT; at++) resumes[at] = RESUME_START + write(client, at);
    Feed<String, Long> feed = client.feed((id, after, limit) -> List.of(), seq -> seq);
    return at -> feed.sync(PREFIX + at, resumes[at]);
  }

  private static long write(SeqClient client, int at) throws Exception {
    return client.write(Counter.key(PREFIX + at), seq -> {});
  }

  private static long callUntil(long endNs, Call call) throws Exception {
    long count = 0;
    do {
      call.run(ThreadLocalRandom.current().nextInt(COUNTER_COUNT));
      count++;
    } while (System.nanoTime() < endNs);
    return count;
  }

  private static Thread daemonThread(Runnable task) {
    var thread = new Thread(task);
    thread.setDaemon(true);
    return thread;
  }
}
