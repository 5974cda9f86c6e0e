package seqsvr;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static seqsvr.FakeGateway.error;

import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

/** What syncAsync shares with sync is tested in test/clients/feed.suite.ts. */
class SyncAsyncTest extends ClientFixture {
  private static final Duration WAIT = Duration.ofMinutes(5);
  private static final int POLL_COUNT = 1_000;

  private final Set<Thread> earlierThreads = Thread.getAllStackTraces().keySet();

  @Test
  void waitingForNewsHoldsNoPlatformThread() throws Exception {
    try (var feed = emptyFeed()) {
      var polls = pollsOf(feed, POLL_COUNT);
      until(() -> channelCount() == POLL_COUNT);
      assertFewThreads();
      gateway.publish(2);
      for (var poll : polls) assertEquals("2", poll.get().cursor());
    }
  }

  @Test
  void waitingForAnAbsentOwnerHoldsNoPlatformThreadAndEndsAtClose() throws Exception {
    var absent = Collections.nCopies(1_000_000, error("LOADING UNAVAILABLE: no owner"));
    gateway.script("SEQ.STABLE", absent.toArray(String[]::new));
    var feed = emptyFeed();
    var polls = pollsOf(feed, POLL_COUNT);
    until(() -> count("SEQ.STABLE") > 2 * POLL_COUNT);
    assertFewThreads();
    feed.close();
    for (var poll : polls) assertEquals("CLOSED", codeOf(poll));
  }

  @Test
  void cancellingEndsTheWait() throws Exception {
    try (var feed = emptyFeed()) {
      var polls = pollsOf(feed, 2);
      until(() -> channelCount() == 2);
      polls.get(0).cancel(false);
      until(() -> count("UNSUBSCRIBE") == 1);
      assertEquals(List.of(List.of("early+recent:key:0")), gateway.calls("UNSUBSCRIBE"));
      gateway.publish(2);
      assertEquals("2", polls.get(1).get().cursor());
    }
  }

  @Test
  void blockedDependentStagesDelayNoOtherDevice() throws Exception {
    var blocked = new CountDownLatch(20);
    var gate = new CompletableFuture<Void>();
    try (var feed = emptyFeed()) {
      for (var poll : pollsOf(feed, 20)) poll.thenRun(() -> block(blocked, gate));
      until(() -> channelCount() == 20);
      gateway.publish(2);
      blocked.await();
      assertEquals("2", feed.syncAsync("other", "r1", WAIT).get().cursor());
    } finally {
      gate.complete(null);
    }
  }

  @Test
  void invalidArgumentsFailTheFuture() {
    var feed = emptyFeed();
    assertEquals("INVALID_ARGUMENT", codeOf(feed.syncAsync("a", "x")));
    assertEquals("INVALID_ARGUMENT", codeOf(feed.syncAsync("a", 0, Duration.ofDays(1))));
  }

  @Test
  void refusesSpringsTransactionButReadsInThatOfATest() throws Throwable {
    var feed = client.feed((id, after, limit) -> List.of(Thread.currentThread()), row -> 1);
    var manager = new FeedTest.Database().transactionManager();
    var status = manager.getTransaction(null);
    assertEquals("INVALID_ARGUMENT", codeOf(feed.syncAsync("a", 0)));
    manager.rollback(status);
    FeedTest.inTestTransaction(
        () -> assertEquals(List.of(Thread.currentThread()), feed.syncAsync("a", 0).get().rows()));
  }

  private Feed<String, Long> emptyFeed() {
    return client.feed((id, after, limit) -> List.of(), Long::longValue);
  }

  /** The fake gateway's counters stand at 1, so these polls wait. */
  private static List<CompletableFuture<Feed.Page<Long>>> pollsOf(
      Feed<String, Long> feed, int count) {
    return IntStream.range(0, count).mapToObj(at -> feed.syncAsync("" + at, "r1", WAIT)).toList();
  }

  private int channelCount() {
    return gateway.calls("SUBSCRIBE").stream().mapToInt(List::size).sum();
  }

  private void assertFewThreads() {
    var started =
        Thread.getAllStackTraces().keySet().stream()
            .filter(it -> it.getName().startsWith("seqsvr") && !earlierThreads.contains(it))
            .toList();
    assertTrue(started.size() < 10, started::toString);
  }

  private static void block(CountDownLatch blocked, CompletableFuture<Void> gate) {
    blocked.countDown();
    gate.join();
  }

  private static String codeOf(CompletableFuture<?> poll) {
    return SeqError.codeOf(assertThrows(ExecutionException.class, poll::get).getCause());
  }
}
