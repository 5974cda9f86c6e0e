import io.lettuce.core.RedisClient;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.stream.LongStream;
import seqsvr.Counter;
import seqsvr.Follower;
import seqsvr.SeqClient;
import seqsvr.SeqError;

/** Calls each operation of the library on a real cluster, and prints what java.suite.ts checks. */
public final class Operations {
  private static final Duration PATIENT = Duration.ofSeconds(60);
  private static final int GROUP_SIZE = 200;

  private Operations() {}

  public static void main(String[] args) throws Exception {
    try (var redis = RedisClient.create(args[0]);
        var client = new SeqClient(redis)) {
      long firstUid = Long.parseLong(args[1]);
      takeNumbers(client, Counter.uid(firstUid));
      reserve(client, Counter.uid(firstUid + 1));
      followOnASmallPool(client, firstUid + 2);
    }
  }

  private static void takeNumbers(SeqClient client, Counter counter) {
    show("next", () -> client.next(counter));
    show("advance", () -> client.advance(counter, 100));
    show("range", () -> client.nextRange(counter, 10));
    show("empty range", () -> client.nextRange(counter, 0));
    show("cursor ahead", () -> client.stable(counter, 1_000_000));
  }

  private static void reserve(SeqClient client, Counter counter) throws InterruptedException {
    client.write(counter, seq -> {});
    show("written", () -> client.stable(counter, 0, PATIENT));
    var first = client.reserve(counter);
    client.reserve(counter).settle();
    show("behind a reservation", () -> client.stable(counter, 1));
    first.cancel();
    show("cancelled", () -> client.stable(counter, 1));
    show(
        "invalid member",
        () -> client.writeMany(List.of(counter, Counter.uid(1L << 40)), seqs -> {}));
    show(
        "valid member is free",
        () -> client.write(counter, seq -> {}) == client.stable(counter, 3));
  }

  private static void followOnASmallPool(SeqClient client, long firstUid)
      throws InterruptedException {
    var pool = new ThreadPoolExecutor(2, 2, 0, TimeUnit.SECONDS, new ArrayBlockingQueue<>(1));
    var group = LongStream.range(firstUid, firstUid + GROUP_SIZE).mapToObj(Counter::uid).toList();
    var reads = new Semaphore(0);
    try (var follower = new Follower(client, pool)) {
      for (Counter inbox : group)
        follower.add(inbox, 0, range -> reads.release(), Throwable::printStackTrace);
      for (int round = 1; round <= 2; round++) {
        client.writeMany(group, seqs -> {});
        show(
            "all read " + round,
            () -> reads.tryAcquire(GROUP_SIZE, PATIENT.toSeconds(), TimeUnit.SECONDS));
      }
    } finally {
      pool.shutdown();
    }
  }

  private static void show(String label, Callable<Object> call) {
    try {
      System.out.println(label + ": " + call.call());
    } catch (Exception error) {
      System.out.println(label + ": " + (error instanceof SeqError coded ? coded.code() : error));
    }
  }
}
