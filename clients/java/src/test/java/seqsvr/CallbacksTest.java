package seqsvr;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static seqsvr.FakeGateway.array;

import io.lettuce.core.RedisException;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ForkJoinPool;
import org.junit.jupiter.api.Test;
import reactor.core.publisher.Mono;
import seqsvr.SeqClient.RolledBack;

class CallbacksTest extends ClientFixture {
  private final ForkJoinPool pool = ForkJoinPool.commonPool();

  @Test
  void writeAcceptsAStoreThatStartsOtherWorkWithoutAWarning() throws Exception {
    client.write(
        A,
        seq -> {
          if (new Row(stored, seq).insert()) pool.execute(() -> {});
        });
    client.write(A, seq -> Mono.just(stored.add(seq)));
    assertEquals(List.of(1L, 2L), stored);
    assertEnded(2, 0);
    assertEquals(List.of(), warnings);
  }

  @Test
  void writeAndAwaitSettlesOnlyAfterTheFuture() throws Exception {
    var saved = new CompletableFuture<Void>();
    var write = inThread(() -> client.writeAndAwait(A, seq -> saved));
    until(() -> saved.getNumberOfDependents() > 0);
    assertEnded(0, 0);
    saved.complete(null);
    assertEquals(1, write.get());
    assertEnded(1, 0);
  }

  @Test
  void writeManyAndAwaitRepeatsALateStore() throws Exception {
    gateway.script("SEQ.SETTLE", array("b"));
    client.writeManyAndAwait(List.of(A, B), seqs -> pool.submit(() -> stored.addAll(seqs)));
    assertEquals(List.of(1L, 2L, 1L, 3L), stored);
  }

  @Test
  void failedFutureCancelsOnlyAfterRolledBack() {
    assertThrows(
        ExecutionException.class,
        () -> client.writeAndAwait(A, seq -> Mono.error(new IOException()).toFuture()));
    assertEnded(0, 0);
    assertThrows(
        RolledBack.class,
        () -> client.writeAndAwait(A, seq -> CompletableFuture.runAsync(() -> rollBack())));
    assertEnded(0, 1);
  }

  @Test
  void missingOrEndlessFutureIsNeverSettled() {
    assertFails(
        IllegalArgumentException.class,
        "INVALID_ARGUMENT",
        () -> client.writeAndAwait(A, seq -> null));
    var brief = client.withTimeout(Duration.ofMillis(300));
    assertFails(
        RedisException.class,
        "TIMEOUT",
        () -> brief.writeAndAwait(A, seq -> new CompletableFuture<>()));
    assertEquals(0, count("SEQ.SETTLE"));
  }

  private record Row(List<Long> table, long seq) {
    boolean insert() {
      return table.add(seq);
    }
  }
}
