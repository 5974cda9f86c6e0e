package seqsvr;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static seqsvr.FakeGateway.HANG_UP;
import static seqsvr.FakeGateway.LASTS_MS;
import static seqsvr.FakeGateway.SILENCE;
import static seqsvr.FakeGateway.array;
import static seqsvr.FakeGateway.error;

import io.lettuce.core.RedisCommandExecutionException;
import io.lettuce.core.RedisConnectionException;
import io.lettuce.core.RedisException;
import io.lettuce.core.RedisLoadingException;
import io.lettuce.core.RedisURI;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.protocol.CommandArgs;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.FutureTask;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import seqsvr.SeqClient.LateCommitException;
import seqsvr.SeqClient.LateException;
import seqsvr.SeqClient.Numbered;

class SeqClientTest extends ClientFixture {
  private static final Duration SHORT = Duration.ofMillis(200);
  private static final boolean READER = true;
  private static final boolean WRITER = false;
  private static final Pool.Limits UNPACED = new Pool.Limits(Pool.REUSED_MAX, 1, 0);

  @Test
  void droppedClientClosesItsConnectionsUnlessACopyIsInUse() throws Exception {
    client = client.independent();
    client.next(A);
    new SeqClient(redis).next(A);
    client.withCluster(null).next(A);
    var other = new FakeGateway();
    new SeqClient(redis, new RedisURI(), gateway.address(), other.address()).next(A);
    until(() -> {
      System.gc();
      return gateway.openCount() + other.openCount() <= 1;
    });
    other.stop();
    int checkCount = count("INFO");
    client.next(A);
    assertEquals(checkCount, count("INFO"));
  }

  @Test
  void nextResendsAfterTransientErrorsAndLostConnections() {
    gateway.script(
        "SEQ.NEXT",
        error("LOADING UNAVAILABLE: x"),
        HANG_UP,
        error("TRYAGAIN RESOURCE_EXHAUSTED: x"));
    assertEquals(1, client.next(A));
    assertEquals(4, count("SEQ.NEXT"));
  }

  @Test
  void errorsHaveACodeAndKeepTheClassOfLettuce() {
    gateway.script("HELLO", error("WRONGPASS UNAUTHENTICATED: x"));
    assertFails(RedisConnectionException.class, "UNAUTHENTICATED", () -> client.next(A));
    gateway.script("SEQ.NEXT", error("REFUSED INVALID_ARGUMENT: x"));
    assertFails(RedisCommandExecutionException.class, "INVALID_ARGUMENT", () -> client.next(A));
    assertInstanceOf(RedisLoadingException.class, Errors.of(new RedisLoadingException("LOADING")));
  }

  @Test
  void timeoutEndsAHandshakeWithoutReply() {
    gateway.script("HELLO", SILENCE);
    assertFails(RedisConnectionException.class, "TIMEOUT", () -> client.withTimeout(SHORT).next(A));
  }

  @Test
  void timeoutEndsAReserveWithoutReplyAndCancelsIt() throws Exception {
    client.next(A);
    gateway.script("SEQ.RESERVE", SILENCE);
    assertFails(
        RedisException.class, "TIMEOUT", () -> client.withTimeout(SHORT).write(A, saved::add));
    until(() -> count("SEQ.CANCEL") == 1);
    assertEquals(List.of(), saved);
  }

  @Test
  void connectionFailsItsCommandInsteadOfReplayingIt() {
    var connection = new Connection<>(redis.connect());
    gateway.script("SEQ.NEXT", HANG_UP);
    assertThrows(
        RuntimeException.class,
        connection.send(Connection.Command.NEXT, new CommandArgs<>(StringCodec.UTF8))::join);
    assertEquals(1, count("SEQ.NEXT"));
  }

  @Test
  void callsBeyondTheLimitWaitForAConnection() throws Exception {
    gateway.script("SEQ.NEXT", Collections.nCopies(200, SILENCE).toArray(String[]::new));
    var calls = new ArrayList<FutureTask<Long>>();
    while (calls.size() < Pool.REUSED_MAX) {
      calls.add(inThread(() -> client.next(A)));
      until(() -> count("SEQ.NEXT") >= calls.size());
    }
    assertFails(RedisConnectionException.class, "TIMEOUT", () -> client.withTimeout(SHORT).next(A));
    assertEquals(Pool.REUSED_MAX, count("HELLO"));
    gateway.script("SEQ.NEXT");
    gateway.disconnect();
    for (var call : calls) assertTrue(call.get() > 0);
  }

  @Test
  void readersLeaveConnectionsForWritersWhoPassTheirQueue() {
    Pool pool = client.gateway.poolOf(client.gateway.nodes.current());
    var held = Stream.generate(() -> pool.take(READER).join()).limit(Pool.READERS_MAX).toList();
    assertEquals(1, client.next(A));
    var hasty = client.withTimeout(SHORT);
    assertFails(RedisConnectionException.class, "TIMEOUT", () -> hasty.stable(A, 0));
    try (Feed<String, Long> feed = hasty.feed((id, after, limit) -> List.of(), seq -> seq)) {
      assertFails(RedisConnectionException.class, "TIMEOUT", () -> feed.sync("a", 0));
    }
    held.forEach(pool::giveBack);
    assertEquals(0, client.stable(A, 0));
  }

  @Test
  void readersAtTheirLimitTakeAnIdleConnectionOnlyInPlaceOfAFailedOne() {
    var pool = new Pool(UNPACED, () -> completedFuture(new Connection<>(redis.connect())));
    var readers = Stream.generate(() -> pool.take(READER)).limit(Pool.READERS_MAX).toList();
    Connection<?> failed = readers.stream().map(CompletableFuture::join).toList().get(0);
    Connection<?> idle = pool.take(WRITER).join();
    pool.giveBack(idle);
    var waiting = pool.take(READER);
    assertFalse(waiting.isDone());
    failed.hasFailed = true;
    pool.giveBack(failed);
    assertSame(idle, waiting.getNow(null));
  }

  @Test
  void readersAndWritersTakeTurnsOnOneConnection() {
    var handshakes = new CopyOnWriteArrayList<CompletableFuture<Connection<?>>>();
    var pool = new Pool(Pool.Limits.COMMANDS, () -> added(handshakes));
    var served = new ArrayList<Boolean>();
    for (boolean isReader : List.of(true, true, false, false))
      pool.take(isReader).thenRun(() -> served.add(isReader));
    var connection = new Connection<>(redis.connect());
    handshakes.get(0).complete(connection);
    for (int count = 0; count < 3; count++) pool.giveBack(connection);
    assertEquals(List.of(false, true, false, true), served);
  }

  private static <T> CompletableFuture<T> added(List<CompletableFuture<T>> futures) {
    var future = new CompletableFuture<T>();
    futures.add(future);
    return future;
  }

  @Test
  void longPollsLeaveConnectionsForOtherCalls() throws Exception {
    gateway.script("SEQ.STABLE", Collections.nCopies(100, SILENCE).toArray(String[]::new));
    for (int at = 0; at < 100; at++) inThread(() -> client.stable(A, 0, Duration.ofSeconds(60)));
    until(() -> count("SEQ.STABLE") == 100);
    assertEquals(1, client.next(A));
    gateway.breakSilence(array());
  }

  @Test
  void failedWritesAtAFrozenNodeStartFewThreads() {
    gateway.isFrozen = true;
    var before = Thread.getAllStackTraces().keySet();
    var hurried = client.withTimeout(Duration.ofMillis(1));
    for (int at = 0; at < 200; at++) assertThrows(RedisException.class, () -> hurried.reserve(A));
    var started =
        Thread.getAllStackTraces().keySet().stream()
            .filter(it -> it.getName().startsWith("seqsvr") && !before.contains(it))
            .toList();
    assertTrue(started.size() < 30, started::toString);
  }

  @Test
  void invalidArgumentKeepsTheConnection() {
    gateway.script("SEQ.NEXT", error("REFUSED INVALID_ARGUMENT: x"));
    assertFails(RedisException.class, "INVALID_ARGUMENT", () -> client.next(A));
    client.next(A);
    assertEquals(1, count("HELLO"));
  }

  @Test
  void argumentsOutOfRangeAreRejected() {
    for (Executable call :
        List.<Executable>of(
            () -> client.withTimeout(Duration.ZERO),
            () -> client.withTimeout(null),
            () -> client.stable(A, -1),
            () -> client.stable(A, 0, Duration.ofSeconds(61)),
            () -> client.reserveMany(List.of()),
            () -> client.reserveMany(List.of(A, Counter.uid(1)))))
      assertFails(IllegalArgumentException.class, "INVALID_ARGUMENT", call);
  }

  @Test
  void stableReturnsAHigherNumberOrTheCursorAndRejectsACursorAhead() {
    gateway.script(
        "SEQ.STABLE",
        "*1\r\n" + array("a", "9"),
        array(),
        "*1\r\n*2\r\n$1\r\na\r\n" + error("REFUSED OUT_OF_RANGE: x"));
    assertEquals(9, client.stable(A, 3));
    assertEquals(9, client.stable(A, 9));
    assertFails(Follower.CursorAheadException.class, "OUT_OF_RANGE", () -> client.stable(A, 99));
  }

  @Test
  void settleSendsTheElapsedTimeAndThrowsIfLate() {
    Reservation reservation = client.reserve(A);
    nowMs.set(LASTS_MS);
    assertEquals(Duration.ZERO, reservation.timeLeft());
    gateway.script("SEQ.SETTLE", array("a"));
    assertFails(LateException.class, "TIMEOUT", reservation::settle);
    assertEquals("10001", gateway.calls("SEQ.SETTLE").get(0).get(1));
  }

  @Test
  void lateSaveRunsOnceAndItsErrorHasTheNumbers() {
    gateway.script("SEQ.SETTLE", array("b"), array("a"));
    var many =
        assertThrows(
            LateCommitException.class, () -> client.writeMany(List.of(A, B), saved::addAll));
    assertEquals(List.of(new Numbered(B, 2)), many.late());
    assertEquals(List.of(1L, 2L), many.result());
    var one = assertThrows(LateCommitException.class, () -> client.write(A, saved::add));
    assertEquals(3L, one.result());
    assertEquals(List.of(1L, 2L, 3L), saved);
  }

  @Test
  void writesRejectAUuidWithCapitalsUnlessTheyAreAllowed() throws Exception {
    var key = Counter.key("Inbox/00000000-0000-4000-8000-00000000000A/x");
    assertFails(IllegalArgumentException.class, "INVALID_ARGUMENT", () -> client.reserve(key));
    var error =
        assertThrows(
            IllegalArgumentException.class, () -> client.writeMany(List.of(A, key), saved::addAll));
    assertTrue(error.getMessage().contains("lower case"));
    assertEquals(0, count("SEQ.RESERVE"));
    client.write(Counter.key(key.name().replace('A', 'a')), saved::add);
    client.allowCapitalUuids().independent().write(key, saved::add);
    assertEquals(3, client.next(key));
  }

  @Test
  void everyOperationRejectsALoneSurrogate() {
    for (var key : List.of(Counter.key("a\ud800"), Counter.key("\udc00a"))) {
      List<Executable> calls =
          List.of(
              () -> client.next(key),
              () -> client.advance(key, 1),
              () -> client.stable(key, 0),
              () -> client.reserve(key),
              () -> client.write(key, saved::add),
              () -> client.feed((id, after, limit) -> List.of(), row -> 1).sync(key.name(), 0));
      for (var call : calls) assertFails(IllegalArgumentException.class, "INVALID_ARGUMENT", call);
    }
  }

  @Test
  void writeManyRenumbersOnlyTheLateCounters() throws Exception {
    gateway.script("SEQ.SETTLE", array("b"));
    assertEquals(List.of(1L, 3L), client.repeatable().writeMany(List.of(A, B), saved::addAll));
    assertEquals(List.of(1L, 2L, 1L, 3L), saved);
  }

  @Test
  void writeLogsALateRecordAtMostOnceAMinute() throws Exception {
    var counts = new ArrayList<Integer>();
    for (long atMs : List.of(0L, 59_000L, 61_000L)) {
      nowMs.set(atMs);
      gateway.script("SEQ.SETTLE", array("b"));
      client.repeatable().writeMany(List.of(A, B), saved::addAll);
      counts.add(warnings.size());
    }
    assertEquals(List.of(1, 1, 2), counts);
    assertTrue(warnings.get(0).startsWith("a record of key \"b\" was late, so it is stored again"));
  }

  @Test
  void writeManyRenumbersEverySpellingOfALateCounter() throws Exception {
    gateway.script("SEQ.SETTLE", array("7"));
    var uids = List.of(Counter.uid(7), new Counter(true, "007"), Counter.uid(8));
    assertEquals(List.of(4L, 5L, 3L), client.repeatable().writeMany(uids, saved::addAll));
  }

  @Test
  void everyOperationSendsTheSameBytesForAKey() throws Exception {
    String name = "\u00e9 \u4e2d:\ud83d\ude00";
    Counter key = Counter.key(name);
    client.next(key);
    client.reserve(key);
    client.stable(key, 0);
    for (String command : List.of("SEQ.NEXT", "SEQ.RESERVE", "SEQ.STABLE"))
      assertTrue(gateway.calls(command).get(0).contains(name), command);
    try (var follower = new Follower(client, Runnable::run)) {
      follower.add(key, 0, range -> saved.add(range.upTo()), error -> saved.add(-1L));
      until(() -> saved.contains(1L));
    }
    assertEquals(List.of("early:key:" + name), gateway.calls("SUBSCRIBE").get(0));
  }

  @Test
  void writeCancelsOnlyAfterRolledBack() {
    assertThrows(
        IOException.class,
        () ->
            client.write(
                A,
                seq -> {
                  throw new IOException();
                }));
    assertEquals(0, count("SEQ.CANCEL"));
    assertThrows(
        SeqClient.RolledBack.class,
        () ->
            client.write(
                A,
                seq -> {
                  throw new SeqClient.RolledBack(null);
                }));
    assertEquals(1, count("SEQ.CANCEL"));
    assertEquals(0, count("SEQ.SETTLE"));
  }

  @Test
  void writeDoesNotSaveUnderAnExpiredReservation() throws Exception {
    gateway.script("SEQ.RESERVE", array("id.0:", "77"));
    client.write(A, saved::add);
    assertEquals(List.of(1L), saved);
    assertEquals(List.of(List.of("id.0:")), gateway.calls("SEQ.CANCEL"));
  }

  @Test
  void failedReserveIsCancelledAndKeepsItsOwnError() {
    gateway.script("SEQ.RESERVE", error("REFUSED OUT_OF_RANGE: x"));
    gateway.script("SEQ.CANCEL", error("REFUSED INVALID_ARGUMENT: x"));
    assertFails(RedisException.class, "OUT_OF_RANGE", () -> client.reserveMany(List.of(A, B)));
    assertEquals(gateway.calls("SEQ.RESERVE"), gateway.calls("SEQ.CANCEL"));
  }

  @Test
  void lostCancelOfAFailedReserveIsResent() {
    gateway.script("SEQ.RESERVE", error("REFUSED OUT_OF_RANGE: x"));
    gateway.script("SEQ.CANCEL", HANG_UP);
    assertFails(RedisException.class, "OUT_OF_RANGE", () -> client.reserveMany(List.of(A, B)));
    var reserve = gateway.calls("SEQ.RESERVE").get(0);
    assertEquals(List.of(reserve, reserve), gateway.calls("SEQ.CANCEL"));
  }

  @Test
  void reservationsAreMarkedAsIndependent() throws Exception {
    client.write(A, saved::add);
    assertTrue(gateway.calls("SEQ.RESERVE").get(0).get(1).matches("unordered-[\\w-]{22}"));
  }

  @Test
  void reserveKeepsItsIdAfterALostReplyButNotAfterACancel() {
    gateway.script("SEQ.RESERVE", HANG_UP, error("LOADING UNAVAILABLE: x"));
    client.reserveMany(List.of(A, B));
    var reserves = gateway.calls("SEQ.RESERVE");
    assertEquals(reserves.get(0), reserves.get(1));
    assertEquals(List.of(reserves.get(1)), gateway.calls("SEQ.CANCEL"));
    assertNotEquals(reserves.get(1), reserves.get(2));
  }

  @Test
  void writeIsRefusedBeforeItReservesWhileTheDatabaseIsSlow() throws Exception {
    saturateLimiter();
    assertFails(
        RedisException.class,
        "RESOURCE_EXHAUSTED",
        () -> client.withTimeout(SHORT).write(A, saved::add));
    assertEquals(WriteLimiter.LATE_SCORE_MAX, count("SEQ.RESERVE"));
  }

  @Test
  void writeInsideASaveDoesNotWaitForAPermit() throws Exception {
    client.write(
        A,
        seq -> {
          saturateLimiter();
          client.write(B, saved::add);
        });
    assertEquals(1, saved.size());
  }
}
