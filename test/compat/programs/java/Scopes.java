import io.lettuce.core.RedisClient;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import seqsvr.Counter;
import seqsvr.SeqClient;
import seqsvr.SeqError;

/**
 * A program written for release 0.6.0, which uses every public name that this release added. It
 * stands for users' programs, so never adapt it to a later release.
 *
 * <p>Arguments: the Redis port, a port that drops every connection, and the first of ten unused
 * uids.
 */
final class Scopes {
  private static long firstUid;

  public static void main(String[] args) throws Exception {
    firstUid = Long.parseLong(args[2]);
    try (var redis = RedisClient.create("redis://127.0.0.1:" + args[0]);
        var client = new SeqClient(redis).withCluster(clusterOf(redis))) {
      client.scope(() -> writeInScope(client));
      equal(client.stable(uid(0), 0), 2L);
      equal(client.writeAndAwait(uid(0), CompletableFuture::completedFuture), 3L);
      var seqs = client.writeManyAndAwait(List.of(uid(0)), CompletableFuture::completedFuture);
      equal(seqs, List.of(4L));
      commitLate(client);
      SeqClient.VisibilityCheck never = (counter, seq) -> false;
      var hidden = errorOf(() -> client.withVisibilityCheck(never).write(uid(3), seq -> {}));
      equal(SeqError.codeOf(hidden), "INVALID_ARGUMENT");
    }
    System.out.println("passed");
  }

  private static String clusterOf(RedisClient redis) {
    try (var connection = redis.connect()) {
      return connection.sync().info().split("seqsvr_cluster:")[1].split("\r")[0];
    }
  }

  private static void writeInScope(SeqClient client) throws Exception {
    SeqClient scoped = client.withCurrentScope();
    var task = new FutureTask<Long>(() -> scoped.write(uid(0), seq -> {}));
    new Thread(task).start();
    equal(task.get(), 1L);
    equal(client.write(uid(0), seq -> {}), 2L);
    client.independent().write(uid(1), seq -> {});
    equal(List.of(client.stable(uid(0), 0), client.stable(uid(1), 0)), List.of(0L, 1L));
  }

  private static void commitLate(SeqClient client) throws Exception {
    SeqClient.Work<String, Exception> work =
        () -> {
          client.write(uid(2), seq -> {});
          client.stable(uid(2), 0, Duration.ofSeconds(60));
          return "committed";
        };
    var late = (SeqClient.LateCommitException) errorOf(() -> client.scope(work));
    SeqClient.Numbered first = late.late().get(0);
    equal(first, new SeqClient.Numbered(uid(2), 1));
    equal(List.of(first.counter(), first.seq()), List.of(uid(2), 1L));
    equal(List.of(late.result(), late.code()), List.of("committed", "TIMEOUT"));
  }

  private static Counter uid(long offset) {
    return Counter.uid(firstUid + offset);
  }

  private static RuntimeException errorOf(SeqClient.VoidWork<Exception> call) throws Exception {
    try {
      call.run();
    } catch (RuntimeException error) {
      return error;
    }
    throw new AssertionError("nothing was thrown");
  }

  private static void equal(Object actual, Object expected) {
    if (!expected.equals(actual)) throw new AssertionError(actual + " is not " + expected);
  }
}
