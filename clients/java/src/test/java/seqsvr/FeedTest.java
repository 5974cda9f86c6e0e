package seqsvr;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static seqsvr.FakeGateway.error;

import io.lettuce.core.RedisException;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.test.context.ContextConfiguration;
import org.springframework.test.context.TestContextManager;
import org.springframework.transaction.annotation.Transactional;

/** The rules that feeds share in all languages are tested in test/clients/feed.suite.ts. */
class FeedTest extends ClientFixture {

  private final AtomicInteger readCount = new AtomicInteger();

  static class Database {
    @Bean
    DataSourceTransactionManager transactionManager() {
      return new DataSourceTransactionManager(new DriverManagerDataSource("jdbc:h2:mem:feed"));
    }
  }

  @ContextConfiguration(classes = Database.class)
  static class ApplicationsTest {
    @Transactional
    public void neverCommits() {}
  }

  @Test
  void syncReadsOnItsThreadAndRefusesSpringsTransactionExceptInATest() throws Throwable {
    var feed = client.feed((id, after, limit) -> List.of(Thread.currentThread()), row -> 1);
    var manager = new Database().transactionManager();
    var status = manager.getTransaction(null);
    assertFails(IllegalArgumentException.class, "INVALID_ARGUMENT", () -> feed.sync("a", null));
    manager.rollback(status);

    inTestTransaction(
        () -> assertEquals(List.of(Thread.currentThread()), feed.sync("a", 0).rows()));
  }

  @Test
  void aSharedReadLeavesItsCallerExceptInASpringTest() throws Throwable {
    var tenant = new InheritableThreadLocal<String>();
    tenant.set("ada");
    Feed.Read<String, Reader> read =
        (id, after, limit) -> List.of(new Reader(Thread.currentThread(), tenant.get()));
    var feed = client.feed(read, row -> 1).shared(true);
    Reader reader = feed.sync("a", 0).rows().get(0);
    assertNotSame(Thread.currentThread(), reader.thread);
    assertEquals(null, reader.tenant);
    var caller = new Reader(Thread.currentThread(), "ada");
    inTestTransaction(() -> assertEquals(List.of(caller), feed.sync("a", 0).rows()));
  }

  @Test
  void aSharedReadFindsNoThreadLocalValueOfAnEarlierOne() throws Exception {
    var session = ThreadLocal.withInitial(AtomicInteger::new);
    Feed.Read<String, Integer> read = (id, after, limit) -> List.of(session.get().addAndGet(1));
    var feed = client.feed(read, row -> 1).shared(true);
    for (int count = 0; count < 20; count++) assertEquals(List.of(1), feed.sync("a", 0).rows());
  }

  @Test
  void aSharedReadHasItsOwnCopyOfAnIdInBytes() throws Exception {
    Feed.Read<byte[], byte[]> read = (id, after, limit) -> List.of(id);
    byte[] buffer = {1};
    var page = client.feed(read, row -> 1).counter(id -> A).shared(true).sync(buffer, 0);
    buffer[0] = 2;
    assertEquals(1, page.rows().get(0)[0]);
  }

  @Test
  void aFollowKeepsTheProcessAliveAtOnceUnlessADaemonHasBegunIt() throws Exception {
    until(() -> keepAliveCount() == 0);
    try (var feed = emptyFeed()) {
      for (boolean isDaemon : List.of(true, false)) {
        var caller = new Thread(() -> feed.follow("a", 0, page -> {}, error -> {}));
        caller.setDaemon(isDaemon);
        caller.start();
        caller.join();
        assertEquals(isDaemon ? 0 : 1, keepAliveCount());
      }
    }
    until(() -> keepAliveCount() == 0);
  }

  @Test
  void aFollowEndsWithItsClientButNotWithAnotherCopyOfThat() throws Exception {
    var pages = new LinkedBlockingQueue<String>();
    var ends = new LinkedBlockingQueue<String>();
    var copy = client.withTimeout(Duration.ofSeconds(30));
    for (SeqClient each : List.of(client, client.independent(), copy))
      each.feed((id, after, limit) -> List.<Long>of(), Long::longValue)
          .follow("a", 0, page -> pages.add(page.cursor()), it -> ends.add(SeqError.codeOf(it)));
    until(() -> pages.size() == 3);
    copy.close();
    assertEquals("CLOSED", ends.take());
    until(() -> gateway.openCount() == 2);
    assertEquals(0, ends.size());
    client.close();
    assertEquals(List.of("CLOSED", "CLOSED"), List.of(ends.take(), ends.take()));
    until(() -> gateway.openCount() == 0 && keepAliveCount() == 0);
  }

  @Test
  void syncOutlastsAnAbsentOwnerUntilItsFeedIsClosed() throws Exception {
    var absent = error("LOADING UNAVAILABLE: no owner");
    var feed = emptyFeed();
    gateway.script("SEQ.STABLE", absent, FakeGateway.HANG_UP, FakeGateway.news("a", 5, 5));
    assertEquals("5", feed.sync("a", 0).cursor());
    gateway.script("SEQ.STABLE", Collections.nCopies(1_000, absent).toArray(String[]::new));
    var poll =
        inThread(() ->
            assertThrows(RedisException.class, () -> feed.sync("a", "r5", Duration.ofMinutes(1))));
    until(() -> count("SEQ.STABLE") > 4);
    feed.close();
    assertEquals("CLOSED", SeqError.codeOf(poll.get()));
  }

  @Test
  void oneReadServesMoreDevicesThanMayBlockInDeliver() throws Exception {
    var gate = new CompletableFuture<Void>();
    var pages = new LinkedBlockingQueue<String>();
    Feed.Deliver<Long> deliver =
        page -> {
          pages.add(page.cursor());
          if (page.cursor().equals("2")) gate.get();
        };
    try (var feed = emptyFeed().shared(true)) {
      for (int at = 0; at < 600; at++) feed.follow("a", 0, deliver, error -> {});
      for (int at = 0; at < 600; at++) assertEquals("1", pages.take());
      readCount.set(0);
      gateway.publish(2);
      until(() -> pages.size() == FeedRuntime.DELIVERIES_MAX / 2);
      // A device that was still in its first delivery has made a read of its own.
      int readsSoFar = readCount.get();
      gate.complete(null);
      until(() -> pages.size() == 600);
      assertEquals(readsSoFar, readCount.get());
      assertTrue(readsSoFar < 60, readsSoFar + " reads");
    }
  }

  @Test
  void aFollowLeavesItsCounterWhileDeliverBlocksAndGetsItsErrorAfterwards() throws Exception {
    var gate = new CompletableFuture<Void>();
    var events = new LinkedBlockingQueue<String>();
    Feed.Deliver<Long> deliver =
        page -> {
          events.add("began");
          gate.get();
          events.add("returned");
        };
    emptyFeed().follow("a", 0, deliver, error -> events.add(SeqError.codeOf(error)));
    assertEquals("began", events.take());
    client.close();
    until(() -> gateway.openCount() == 0 && keepAliveCount() == 0);
    gate.complete(null);
    assertEquals(List.of("returned", "CLOSED"), List.of(events.take(), events.take()));
  }

  @Test
  void aDeliveryFindsNoThreadLocalValueOfAnEarlierOne() throws Exception {
    var buffer = ThreadLocal.withInitial(AtomicInteger::new);
    var uses = new LinkedBlockingQueue<Integer>();
    try (var feed = emptyFeed()) {
      feed.follow("a", 0, page -> uses.add(buffer.get().addAndGet(1)), error -> {});
      assertEquals(1, uses.take());
      gateway.publish(2);
      assertEquals(1, uses.take());
    }
  }

  @Test
  void syncPassesOnAnErrorOfItsRead() {
    Feed.Read<String, Long> read =
        (id, after, limit) -> {
          throw new AssertionError("a test's own check");
        };
    assertThrows(AssertionError.class, () -> client.feed(read, Long::longValue).sync("a", 0));
  }

  @Test
  void passesIntegersUuidsAndBytesToTheProcedure() throws Exception {
    var batches = new LinkedBlockingQueue<String>();
    var uuid = UUID.randomUUID();
    gateway.publish(5);
    try (var feed = emptyFeed().counter(id -> A).raiseMarks(it -> batches.add(it) ? "5,0" : null)) {
      var ids = List.of(-7L, uuid, new byte[] {0, -1});
      var texts = List.of("\"-7\"", "\"" + uuid + "\"", "{\"hex\":\"00ff\"}");
      for (int at = 0; at < ids.size(); at++) {
        feed.follow(ids.get(at), 0, page -> {}, error -> {});
        assertEquals("[[%1$s,\"5\"],[%1$s,\"0\"]]".formatted(texts.get(at)), batches.take());
      }
    }
  }

  @Test
  void rejectsInvalidIdsAndLateSettings() throws Exception {
    var feed = emptyFeed();
    feed.sync("a", 0);
    assertFails(IllegalArgumentException.class, "INVALID_ARGUMENT", () -> feed.sync(42, 0));
    assertFails(IllegalArgumentException.class, "INVALID_ARGUMENT", () -> feed.sync("a", 1.0));
    assertFails(IllegalArgumentException.class, "INVALID_ARGUMENT", () -> feed.pageSize(9));
  }

  @Test
  void aFailedDeliveryEndsOnlyItsDeviceAndCloseEndsTheOthers() throws Exception {
    var feed = emptyFeed();
    var gone = new IOException("the device has left");
    var first = new CompletableFuture<RuntimeException>();
    var second = new CompletableFuture<RuntimeException>();
    gateway.publish(5);
    feed.follow(
        "a",
        0,
        page -> {
          throw gone;
        },
        first::complete);
    feed.follow("a", 0, page -> {}, second::complete);
    assertSame(gone, first.get().getCause());
    feed.close();
    assertEquals("CLOSED", SeqError.codeOf(second.get()));
    assertFails(RedisException.class, "CLOSED", () -> feed.follow("a", 0, page -> {}, it -> {}));
  }

  static void inTestTransaction(Executable test) throws Throwable {
    var spring = new TestContextManager(ApplicationsTest.class);
    var method = ApplicationsTest.class.getMethod("neverCommits");
    spring.beforeTestMethod(new ApplicationsTest(), method);
    try {
      test.execute();
    } finally {
      spring.afterTestMethod(new ApplicationsTest(), method, null);
    }
  }

  private static long keepAliveCount() {
    return Thread.getAllStackTraces().keySet().stream()
        .filter(thread -> thread.getName().startsWith("seqsvr") && !thread.isDaemon())
        .count();
  }

  private Feed<Object, Long> emptyFeed() {
    Feed.Read<Object, Long> read =
        (id, after, limit) -> {
          readCount.incrementAndGet();
          return List.of();
        };
    return client.feed(read, Long::longValue);
  }

  private record Reader(Thread thread, String tenant) {}
}
