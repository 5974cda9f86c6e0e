import io.lettuce.core.RedisClient;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import seqsvr.Counter;
import seqsvr.SeqClient;
import seqsvr.SeqError;

/**
 * A program written for release 0.7.0, which uses every public name that this release added. It
 * stands for users' programs, so never adapt it to a later release.
 *
 * <p>Arguments: the Redis port, a port that drops every connection, and the first of ten unused
 * uids.
 */
final class Transactions {
  private static final List<String> STEPS = new ArrayList<>();
  private static final SeqClient.Begin<Session, Exception> BEGIN = Transactions::begin;

  public static final class Session {
    public void flush() {
      STEPS.add("flush");
    }
  }

  public static void main(String[] args) throws Exception {
    Counter inbox = Counter.uid(Long.parseLong(args[2]));
    try (var redis = RedisClient.create("redis://127.0.0.1:" + args[0]);
        var client = new SeqClient(redis)) {
      SeqClient.TxWork<Session, Long, Exception> send =
          session -> {
            long written = client.write(inbox, seq -> {});
            equal(client.stable(inbox, 0), written - 1);
            return written;
          };
      equal(client.transaction(BEGIN::around, send), 1L);
      equal(client.stable(inbox, 0), 1L);

      var duplicate = new Exception("duplicate key");
      SeqClient.TxWork<Session, Long, Exception> fail =
          session -> {
            send.run(session);
            throw duplicate;
          };
      equal(errorOf(() -> client.transaction(BEGIN, fail)), duplicate);
      equal(client.stable(inbox, 0), 2L);
      equal(STEPS, List.of("flush", "commit", "rollback"));

      SeqClient.TxWork<Session, Long, Exception> slow =
          session -> client.stable(inbox, send.run(session) - 1, Duration.ofSeconds(60));
      SeqClient.LateException expired =
          (SeqClient.ExpiredException) errorOf(() -> client.transaction(BEGIN, slow));
      equal(STEPS.get(STEPS.size() - 1), "rollback");
      equal(SeqError.isRetryable(expired), true);
      equal(SeqError.isRetryable(duplicate), false);
    }
    System.out.println("passed");
  }

  private static void begin(Consumer<Session> run) {
    try {
      run.accept(new Session());
    } catch (RuntimeException error) {
      STEPS.add("rollback");
      throw error;
    }
    STEPS.add("commit");
  }

  private static Exception errorOf(SeqClient.VoidWork<Exception> call) {
    try {
      call.run();
    } catch (Exception error) {
      return error;
    }
    throw new AssertionError("nothing was thrown");
  }

  private static void equal(Object actual, Object expected) {
    if (!expected.equals(actual)) throw new AssertionError(actual + " is not " + expected);
  }
}
