package seqsvr;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static seqsvr.FakeGateway.HANG_UP;
import static seqsvr.FakeGateway.SILENCE;
import static seqsvr.FakeGateway.array;
import static seqsvr.FakeGateway.bulks;
import static seqsvr.FakeGateway.error;

import io.lettuce.core.RedisConnectionException;
import io.lettuce.core.RedisException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.stream.LongStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class BatcherTest extends ClientFixture {
  private static final Duration SHORT = Duration.ofMillis(200);

  private final List<FutureTask<Long>> lone = new ArrayList<>();
  private List<Connection<?>> held;

  @Test
  void waitingCallsShareABatchAndEachGetsItsOwnReplyOrError() throws Exception {
    holdConnections();
    var calls =
        Stream.of(1, 2, 3).map(uid -> started(() -> client.next(Counter.uid(uid)))).toList();
    var reserve = started(() -> client.reserve(B).seq());
    gateway.script("SEQ.NEXT", bulks("11"), error("REFUSED INVALID_ARGUMENT: x"), bulks("33"));
    releaseConnections();
    assertEquals(
        List.of(11L, 33L, 1L), List.of(calls.get(0).get(), calls.get(2).get(), reserve.get()));
    assertEquals("INVALID_ARGUMENT", SeqError.codeOf(errorOf(calls.get(1))));
    assertEquals(List.of(1, 1, 4), List.copyOf(gateway.batchSizes));
  }

  @Test
  void callThatTimesOutBeforeItsBatchIsSentLeavesIt() throws Exception {
    holdConnections();
    var first = started(() -> client.next(Counter.uid(1)));
    assertFails(RedisConnectionException.class, "TIMEOUT", () -> client.withTimeout(SHORT).next(B));
    var last = started(() -> client.next(Counter.uid(3)));
    releaseConnections();
    assertEquals(List.of(1L, 2L), List.of(first.get(), last.get()));
    assertEquals(List.of(List.of("uid", "1"), List.of("uid", "3")), gateway.calls("SEQ.NEXT"));
  }

  @Test
  void batchOutlastsItsFirstCallerAndTakesNoCallOnceItIsSent() throws Exception {
    holdConnections();
    var hasty = started(() -> client.withTimeout(Duration.ofSeconds(2)).next(A));
    var patient = started(() -> client.next(B));
    gateway.script("SEQ.NEXT", SILENCE, bulks("7"));
    releaseConnections();
    assertEquals("TIMEOUT", SeqError.codeOf(errorOf(hasty)));
    assertEquals(1, client.next(A));
    assertFalse(patient.isDone());
    gateway.breakSilence(bulks("6"));
    assertEquals(7, patient.get());
  }

  @Test
  void callsOfABrokenBatchAreResent() throws Exception {
    holdConnections();
    var calls = List.of(started(() -> client.next(A)), started(() -> client.next(B)));
    gateway.script("SEQ.NEXT", bulks("77"), HANG_UP);
    releaseConnections();
    assertEquals(3, calls.get(0).get() + calls.get(1).get());
  }

  @Test
  void eachCallerGetsItsOwnCopyOfTheErrorOfABatch() throws Exception {
    holdConnections();
    var calls = List.of(started(() -> client.next(A)), started(() -> client.next(B)));
    gateway.script("SEQ.NEXT", error("NOAUTH UNAUTHENTICATED: x"));
    releaseConnections();
    for (var call : calls) assertEquals("UNAUTHENTICATED", SeqError.codeOf(errorOf(call)));
    assertNotSame(errorOf(calls.get(0)), errorOf(calls.get(1)));
  }

  @Test
  void batchIsLimitedInBytes() throws Exception {
    holdConnections();
    var key = Counter.key("k".repeat(Batcher.BYTES_MAX / 3));
    var calls = Stream.generate(() -> started(() -> client.next(key))).limit(5).toList();
    releaseConnections();
    for (var call : calls) call.get();
    assertEquals(List.of(1, 1, 1, 2, 2), gateway.batchSizes.stream().sorted().toList());
  }

  @Test
  void oneItemOfAReplyCanHaveTheNumbersOfSeveralCalls() throws Exception {
    holdConnections();
    var calls = Stream.generate(() -> started(() -> client.next(A))).limit(4).toList();
    gateway.script("SEQ.BATCH", bulks("1"), bulks("1"), "*3\r\n+=2 3\r\n+4\r\n+=5\r\n");
    releaseConnections();
    for (int at = 0; at < calls.size(); at++) assertEquals(2 + at, calls.get(at).get());
  }

  @Test
  void rushOfPollsHasFewBatchesInFlight() {
    var key = Counter.key("k".repeat(Batcher.BYTES_MAX / 2));
    gateway.script(
        "SEQ.STABLE", Collections.nCopies(10, FakeGateway.SILENCE).toArray(String[]::new));
    for (int at = 0; at < 10; at++) started(() -> client.stable(key, 0));
    int sentMax = Batcher.EAGER_BATCHES_MAX + Batcher.LARGE_BATCHES_MAX;
    while (gateway.calls("SEQ.STABLE").size() < sentMax) Thread.yield();
    for (int at = 0; at < 20; at++) client.next(A);
    assertEquals(sentMax, gateway.calls("SEQ.STABLE").size());
  }

  @Test
  void receiptsCollectASlowReplyWithoutARepeat() {
    gateway.script("SEQ.NEXT", "+?slow\r\n");
    gateway.script("?slow", "+?slow\r\n", bulks("7"));
    assertEquals(7, client.next(A));
    assertEquals(Collections.nCopies(2, List.of("SEQ.NEXT", "key", "a")), gateway.calls("?slow"));
    assertEquals(1, count("SEQ.NEXT"));
  }

  @Test
  void olderNodeOrAShortReplyFailsACallAtOnce() {
    gateway.script("SEQ.BATCH", error("REFUSED unknown command 'SEQ.BATCH'"), array());
    var error = assertThrows(RedisException.class, () -> client.next(A));
    assertTrue(error.getMessage().contains("needs nodes of 0.13.0"));
    assertFails(RedisException.class, "PROTOCOL", () -> client.next(A));
  }

  @Test
  void nextAsyncGivesEachCallItsOwnNumber() {
    var futures = Stream.generate(() -> client.nextAsync(A)).limit(3_000).toList();
    var numbers = futures.stream().map(it -> it.join()).sorted().toList();
    assertEquals(LongStream.rangeClosed(1, 3_000).boxed().toList(), numbers);
    assertTrue(Collections.max(gateway.batchSizes) <= Batcher.CALLS_MAX);
    assertEquals(0, client.gateway.asyncCount.get());
  }

  @Test
  void nextAsyncFailsItsFutureForABadKeyOrTooManyCalls() {
    var invalid = client.nextAsync(Counter.key("\ud800"));
    var error = assertThrows(CompletionException.class, invalid::join);
    assertEquals("INVALID_ARGUMENT", SeqError.codeOf(error.getCause()));
    client.gateway.asyncCount.set(SeqClient.ASYNC_CALLS_MAX);
    assertEquals("RESOURCE_EXHAUSTED", SeqError.codeOf(client.nextAsync(A).exceptionNow()));
  }

  /** Takes all connections and the places of the lone calls, so that further calls gather. */
  private void holdConnections() {
    held =
        Stream.<Connection<?>>generate(() -> pool().take(false).join())
            .limit(Pool.REUSED_MAX)
            .toList();
    gateway.script("SEQ.ADVANCE", bulks("1"), bulks("1"));
    while (lone.size() < Batcher.EAGER_BATCHES_MAX) lone.add(started(() -> client.advance(A, 1)));
  }

  /** The lone calls get the first connection before the batch does. */
  private void releaseConnections() throws Exception {
    pool().giveBack(held.getFirst());
    for (var call : lone) call.get();
    held.stream().skip(1).forEach(pool()::giveBack);
  }

  private Pool pool() {
    return client.gateway.poolOf(client.gateway.nodes.current());
  }

  /** Returns once the call waits, so that calls join in the order of the test. */
  private static FutureTask<Long> started(Callable<Long> call) {
    var task = new FutureTask<>(call);
    var thread = new Thread(task);
    thread.start();
    while (!List.of(Thread.State.WAITING, Thread.State.TIMED_WAITING).contains(thread.getState()))
      Thread.yield();
    return task;
  }

  private static Throwable errorOf(FutureTask<Long> call) {
    return assertThrows(ExecutionException.class, call::get).getCause();
  }
}
