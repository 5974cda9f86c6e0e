import io.lettuce.core.RedisClient;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import seqsvr.Counter;
import seqsvr.SeqClient;

/**
 * A program written for release 0.4.0, whose store saves an active record and then queues a
 * notification. The library of 0.5.0 rejected it. Never adapt it to a later release.
 *
 * <p>It takes the arguments of Program.
 */
final class Callback {
  private static final List<Long> TABLE = new ArrayList<>();

  private record Message(long seq) {
    boolean insertOrUpdate() {
      return TABLE.add(seq);
    }
  }

  public static void main(String[] args) throws InterruptedException {
    Executor pool = ForkJoinPool.commonPool();
    try (var redis = RedisClient.create("redis://127.0.0.1:" + args[0]);
        var client = new SeqClient(redis)) {
      long written =
          client.write(
              Counter.uid(Long.parseLong(args[2])),
              seq -> {
                if (new Message(seq).insertOrUpdate()) pool.execute(() -> {});
              });
      if (!TABLE.equals(List.of(written))) throw new AssertionError("stored " + TABLE);
    }
    System.out.println("passed");
  }
}
