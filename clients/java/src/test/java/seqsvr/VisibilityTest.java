package seqsvr;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static seqsvr.FakeGateway.LASTS_MS;

import io.lettuce.core.RedisException;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.LongStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

class VisibilityTest extends ClientFixture {
  @Test
  void invisibleRecordFailsEveryKindOfWriteAndSettlesNothing() {
    var checked = client.withVisibilityCheck((counter, seq) -> counter.equals(A));
    for (Executable call :
        List.<Executable>of(
            () -> checked.write(B, saved::add),
            () -> checked.independent().withTimeout(Duration.ofMinutes(1)).write(B, saved::add),
            () -> checked.writeMany(List.of(A, B), saved::addAll),
            () -> checked.reserve(B).settle(),
            () ->
                checked.scope(() -> {
                  checked.write(A, saved::add);
                  checked.write(B, saved::add);
                }))) {
      String message = assertThrows(IllegalArgumentException.class, call).getMessage();
      assertTrue(
          message.matches("number \\d of key \"b\" .*outside client.transaction.*"), message);
    }
    assertEnded(0, 0);
  }

  @Test
  void checkRunsAfterTheScopeOnAnotherThreadAndDoesNotCountAsElapsed() throws Exception {
    Thread writer = Thread.currentThread();
    var checked =
        client.withVisibilityCheck((counter, seq) -> {
          nowMs.addAndGet(LASTS_MS);
          return saved.contains(seq) && Thread.currentThread() != writer;
        });
    checked.write(A, saved::add);
    checked.scope(() -> saved.add(checked.write(A, seq -> {})));
    assertEquals(
        List.of("1", "1"), gateway.calls("SEQ.SETTLE").stream().map(it -> it.get(1)).toList());
  }

  @Test
  void checkThatThrowsOrHangsSettlesNothing() {
    var failing =
        client.withVisibilityCheck((counter, seq) -> {
          throw new IOException();
        });
    assertFails(RedisException.class, "UNAVAILABLE", () -> failing.write(A, saved::add));
    var started = new AtomicInteger();
    var hanging =
        client.withVisibilityCheck((counter, seq) -> {
          started.incrementAndGet();
          return new CompletableFuture<Boolean>().get();
        });
    var group = LongStream.range(0, 100).mapToObj(Counter::uid).toList();
    assertFails(RedisException.class, "TIMEOUT", () -> hanging.writeMany(group, saved::addAll));
    assertTrue(started.get() <= Visibility.RUNNING_MAX);
    assertEnded(0, 0);
  }

  @Test
  void interruptedWriterStillChecksEveryRecordAndSettles() throws Exception {
    var group = LongStream.range(0, 20).mapToObj(Counter::uid).toList();
    var checked = client.withVisibilityCheck((counter, seq) -> saved.add(seq));
    var seqs = checked.writeMany(group, ignored -> Thread.currentThread().interrupt());
    assertTrue(Thread.interrupted());
    assertTrue(saved.containsAll(seqs));
    assertEnded(1, 0);
  }
}
