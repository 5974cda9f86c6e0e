import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisException;
import io.lettuce.core.RedisURI;
import java.time.Duration;
import java.util.List;
import seqsvr.Counter;
import seqsvr.Follower.CursorAheadException;
import seqsvr.Reservation;
import seqsvr.SeqClient;
import seqsvr.SeqError;

/**
 * A program written for release 0.5.0, which uses every public name that this release added. It
 * stands for users' programs, so never adapt it to a later release.
 *
 * <p>Arguments: the Redis port, a port that drops every connection, and the first of ten unused
 * uids.
 */
final class Failover {
  private static final Duration WAIT = Duration.ofSeconds(60);
  private static long firstUid;

  public static void main(String[] args) throws InterruptedException {
    firstUid = Long.parseLong(args[2]);
    String live = "127.0.0.1:" + args[0];
    String broken = "127.0.0.1:" + args[1];
    var settings = RedisURI.create("redis://" + broken);
    try (var redis = RedisClient.create();
        var client = new SeqClient(redis, settings, broken, live);
        var listed = new SeqClient(redis, settings, live + "," + broken);
        var unreachable = new SeqClient(redis, settings, broken)) {
      takeNumbers(client.withTimeout(WAIT));
      equal(listed.independent().write(uid(0), seq -> {}), 101L);
      reserve(client);
      settleLate(client);
      errorOf(IllegalArgumentException.class, () -> new SeqClient(redis, settings));
      SeqClient brief = unreachable.withTimeout(Duration.ofSeconds(1));
      errorOf(RedisException.class, () -> brief.next(uid(0)));
    }
    System.out.println("passed");
  }

  private static void takeNumbers(SeqClient client) {
    SeqClient.SeqRange range = client.nextRange(uid(0), 5);
    equal(range, new SeqClient.SeqRange(1, 5));
    equal(range.last() - range.first(), 4L);
    equal(List.of(client.advance(uid(0), 100), client.advance(uid(0), 50)), List.of(100L, 100L));
    var refusal = errorOf(RedisException.class, () -> client.next(Counter.key("")));
    equal(SeqError.codeOf(refusal), "INVALID_ARGUMENT");
    equal(SeqError.codeOf(new IllegalStateException()) == null, true);
  }

  private static void reserve(SeqClient client) {
    Reservation open = client.reserveMany(List.of(uid(1), uid(2)));
    equal(open.seqs(), List.of(1L, 1L));
    equal(open.timeLeft().isZero(), false);
    equal(client.stable(uid(1), 0), 0L);
    open.settle();
    client.reserve(uid(1)).cancel();
    equal(client.stable(uid(1), 1, WAIT), 2L);
    SeqError ahead = errorOf(CursorAheadException.class, () -> client.stable(uid(1), 1L << 40));
    equal(ahead.code(), "OUT_OF_RANGE");
  }

  private static void settleLate(SeqClient client) {
    Reservation late = client.reserve(uid(3));
    equal(client.stable(uid(3), 0, WAIT), late.seq());
    equal(errorOf(SeqClient.LateException.class, late::settle).code(), "TIMEOUT");
  }

  private static Counter uid(long offset) {
    return Counter.uid(firstUid + offset);
  }

  private static <Failure> Failure errorOf(Class<Failure> type, Runnable call) {
    try {
      call.run();
    } catch (RuntimeException error) {
      if (type.isInstance(error)) return type.cast(error);
      throw error;
    }
    throw new AssertionError("expected " + type);
  }

  private static void equal(Object actual, Object expected) {
    if (!expected.equals(actual)) throw new AssertionError(actual + " is not " + expected);
  }
}
