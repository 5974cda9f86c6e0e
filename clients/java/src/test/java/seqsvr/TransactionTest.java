package seqsvr;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static seqsvr.FakeGateway.LASTS_MS;
import static seqsvr.FakeGateway.array;
import static seqsvr.SeqClient.TxOption.HAS_MARK;
import static seqsvr.SeqClient.TxOption.REPEATABLE;

import java.io.Closeable;
import java.io.Flushable;
import java.io.IOException;
import java.sql.SQLException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;
import seqsvr.SeqClient.Begin;
import seqsvr.SeqClient.ExpiredException;
import seqsvr.SeqClient.LateCommitException;
import seqsvr.SeqClient.TxOption;

/** Tests what is specific to Java. The scenarios of all languages run against a cluster. */
class TransactionTest extends ClientFixture {
  private final IOException failure = new IOException();
  private long flushMs;

  @Test
  void commitsOnlyWithATenthOfTheTimeLeftAfterTheFlush() throws Exception {
    flushMs = LASTS_MS * 89 / 100;
    long seq = client.transaction(this::begin, tx -> client.write(A, saved::add));
    assertEquals(saved.get(0), seq);
    flushMs = LASTS_MS * 91 / 100;
    assertFails(
        ExpiredException.class, "TIMEOUT", () -> client.transaction(this::begin, this::settle));
    assertEnded(1, 1);
  }

  @Test
  void checkedExceptionReachesTheCallerUnwrapped() {
    assertSame(
        failure,
        assertThrows(IOException.class, () -> client.transaction(this::begin, this::fail)));
    assertEnded(0, 1);
  }

  @Test
  void suppressedFailureOfTheRollbackFreesNothing() {
    assertThrows(IOException.class, () -> client.transaction(this::loseRollback, this::fail));
    assertEquals(1, failure.getSuppressed().length);
    assertEnded(0, 0);
  }

  @Test
  void beginMustCallRun() {
    assertFails(
        IllegalArgumentException.class,
        "INVALID_ARGUMENT",
        () -> client.transaction(run -> {}, this::fail));
  }

  @Test
  void repeatableWorkRunsAgainOnlyAfterACertainRollbackThatMayPass() {
    assertEquals(5, runsOf(this::begin, "40001", REPEATABLE));
    assertEquals(5, runsOf(this::begin, "40P01", REPEATABLE));
    assertEquals(1, runsOf(this::begin, "23505", REPEATABLE));
    assertEquals(1, runsOf(this::loseRollback, "40001", REPEATABLE));
    assertEquals(1, runsOf(this::begin, "40001", HAS_MARK));
  }

  @Test
  void onlyTheOutermostTransactionRepeats() throws Exception {
    assertEquals(
        1, (int) client.transaction(this::begin, _ -> runsOf(this::begin, "40001", REPEATABLE)));
  }

  @Test
  void expiredWorkRunsAgainUnderANewNumber() throws Exception {
    client.transaction(
        this::begin,
        _ ->
            client.write(
                A,
                seq -> {
                  flushMs = saved.isEmpty() ? LASTS_MS * 91 / 100 : 0;
                  saved.add(seq);
                }),
        REPEATABLE);
    assertEnded(1, 1);
  }

  @Test
  void lateCommitIsASuccessOnlyWithTheMark() throws Exception {
    gateway.script("SEQ.SETTLE", array("a"), array("a"));
    assertThrows(
        LateCommitException.class,
        () -> client.transaction(this::begin, _ -> client.write(A, saved::add), REPEATABLE));
    long seq = client.transaction(this::begin, _ -> client.write(A, saved::add), HAS_MARK);
    assertEquals(saved.get(1), seq);
  }

  private <Tx> int runsOf(Begin<Tx, Exception> begin, String sqlState, TxOption option) {
    var count = new AtomicInteger();
    assertThrows(
        SQLException.class,
        () ->
            client.transaction(
                begin,
                _ -> {
                  count.incrementAndGet();
                  throw new SQLException("rejected", sqlState);
                },
                option));
    return count.get();
  }

  private void begin(Consumer<Flushable> run) {
    run.accept(() -> nowMs.addAndGet(flushMs));
  }

  private void loseRollback(Consumer<Object> run) throws IOException {
    try (Closeable tx =
        () -> {
          throw new IOException("ROLLBACK");
        }) {
      run.accept(tx);
    }
  }

  private Void settle(Object tx) {
    client.reserve(A).settle();
    return null;
  }

  private Void fail(Object tx) throws IOException, InterruptedException {
    client.write(A, saved::add);
    throw failure;
  }
}
