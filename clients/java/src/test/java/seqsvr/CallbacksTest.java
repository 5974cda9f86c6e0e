package seqsvr;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static seqsvr.FakeGateway.array;

import io.lettuce.core.RedisException;
import java.io.IOException;
import java.time.Duration;
import java.util.AbstractList;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import reactor.adapter.JdkFlowAdapter;
import reactor.core.publisher.Mono;
import seqsvr.SeqClient.RolledBack;

class CallbacksTest extends ClientFixture {
  private final ForkJoinPool pool = ForkJoinPool.commonPool();

  @Test
  void writeAcceptsASaveThatStartsOtherWorkWithoutAWarning() throws Exception {
    client.write(
        A,
        seq -> {
          if (new Row(saved, seq).insert()) pool.execute(() -> {});
        });
    client.write(A, seq -> Mono.just(saved.add(seq)));
    assertEquals(List.of(1L, 2L), saved);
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
  void writeManyAndAwaitRepeatsALateSave() throws Exception {
    gateway.script("SEQ.SETTLE", array("b"));
    client
        .repeatable()
        .writeManyAndAwait(List.of(A, B), seqs -> pool.submit(() -> saved.addAll(seqs)));
    assertEquals(List.of(1L, 2L, 1L, 3L), saved);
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

  @Test
  void writeAndAwaitWaitsForStagesAndFuturesInCollections() throws Exception {
    List<Function<CompletableFuture<?>, Object>> wrappers =
        List.of(
            it -> it.minimalCompletionStage(),
            it -> List.of(it.minimalCompletionStage()),
            it -> new Future<?>[] {it},
            it -> Map.of("inbox", List.of(Set.of(it))),
            it -> completedFuture(List.of("text", it)),
            it -> List.of(Mono.fromFuture(it)),
            it -> JdkFlowAdapter.publisherToFlowPublisher(Mono.fromFuture(it)));
    int settled = 0;
    for (var wrap : wrappers) {
      var saved = new CompletableFuture<Void>();
      var write = inThread(() -> client.writeAndAwait(A, seq -> wrap.apply(saved)));
      until(() -> saved.getNumberOfDependents() > 0);
      assertEnded(settled, 0);
      saved.complete(null);
      assertEquals(++settled, write.get());
    }
  }

  @Test
  void failureIsThrownOnlyAfterAllFuturesHaveEnded() {
    var refusal = new IOException();
    var slow = new EndsWhenAwaited();
    var cancelled = new CompletableFuture<Void>();
    cancelled.cancel(false);
    var futures = List.of(failedFuture(refusal), cancelled, slow);
    var error =
        assertThrows(ExecutionException.class, () -> client.writeAndAwait(A, seq -> futures));
    assertEquals(refusal, error.getCause());
    assertTrue(slow.isDone());
    assertEnded(0, 0);
  }

  @Test
  void rollbackOfOneFutureAmongSeveralCancelsNothing() {
    var futures = List.of(CompletableFuture.runAsync(() -> rollBack()), completedFuture(1));
    assertThrows(ExecutionException.class, () -> client.writeAndAwait(A, seq -> futures));
    assertEnded(0, 0);
  }

  @Test
  void resultThatCannotBeAwaitedIsNeverSettled() {
    for (Object result : List.of(1, Stream.of(completedFuture(1)), List.of(completedFuture(1), 2)))
      assertFails(
          IllegalArgumentException.class,
          "INVALID_ARGUMENT",
          () -> client.writeAndAwait(A, seq -> result));
    assertEnded(0, 0);
  }

  @Test
  void futureMayYieldAPublisherOrALazyCollectionThatIsLeftAlone() throws Exception {
    var lazy =
        new AbstractList<Object>() {
          @Override
          public Object get(int index) {
            throw new IllegalStateException("the session is closed");
          }

          @Override
          public int size() {
            return 1;
          }
        };
    for (Object value : List.of(lazy, Mono.error(new IOException())))
      client.writeAndAwait(A, seq -> completedFuture(value));
    assertEnded(2, 0);
  }

  @Test
  void largeTableThatAFutureYieldsIsNotSearchedToItsEnd() throws Exception {
    var table = new ArrayList<Object>(Collections.nCopies(200_000, "row"));
    table.add(failedFuture(new IOException("an earlier write")));
    assertEquals(1, client.writeAndAwait(A, seq -> completedFuture(table)));
  }

  @Test
  void tableThatAFutureYieldsMayChangeWhileItIsSearched() throws Exception {
    var table = new TreeMap<Integer, Object>();
    var changesTable =
        new CompletableFuture<Void>() {
          @Override
          public CompletableFuture<Void> toCompletableFuture() {
            table.put(3, "another writer's row");
            return completedFuture(null);
          }
        };
    table.putAll(Map.of(1, changesTable, 2, "row"));
    assertEquals(1, client.writeAndAwait(A, seq -> completedFuture(table)));
  }

  @Test
  void futureMayYieldAnyNumberOfFurtherFutures() {
    var futures = new ArrayList<Object>(Collections.nCopies(5_000, List.of(1, completedFuture(1))));
    futures.add(failedFuture(new IOException()));
    assertThrows(
        ExecutionException.class, () -> client.writeAndAwait(A, seq -> completedFuture(futures)));
  }

  /** Like Guava's futures, it is no CompletionStage. */
  private static final class EndsWhenAwaited extends FutureTask<Integer> {
    EndsWhenAwaited() {
      super(() -> 1);
    }

    @Override
    public Integer get(long limit, TimeUnit unit) throws InterruptedException, ExecutionException {
      run();
      return get();
    }
  }

  private record Row(List<Long> table, long seq) {
    boolean insert() {
      return table.add(seq);
    }
  }
}
