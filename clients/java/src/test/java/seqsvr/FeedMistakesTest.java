package seqsvr;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static seqsvr.FakeGateway.error;

import jakarta.persistence.EntityManager;
import java.lang.reflect.Proxy;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** How a feed reports the mistakes of devices and endpoints. */
class FeedMistakesTest extends ClientFixture {
  @Test
  void namesAnArgumentOnlyForTheMistakeOfADevice() {
    var feed = emptyFeed();
    assertEquals("cursor", argumentOf(() -> feed.sync("a", "abc")));
    assertEquals("id", argumentOf(() -> feed.sync(1.5, 0)));
    assertNull(argumentOf(() -> feed.sync(42, 0)));
    assertNull(argumentOf(() -> feed.sync("a", 0, Duration.ofDays(1))));
    assertNull(argumentOf(() -> client.feed((id, after, limit) -> null, row -> 1).sync("a", 0)));
    var ahead = error("REFUSED OUT_OF_RANGE: the cursor is above the counter");
    gateway.script("SEQ.STABLE", ahead, ahead);
    assertEquals("cursor", argumentOf(() -> feed.sync("a", "r9")));
    assertNull(argumentOf(() -> client.stable(A, 9)));
  }

  @Test
  void looksThroughTheWrappersOfAFuture() {
    var page = emptyFeed().syncAsync("a", "abc");
    var joined = assertThrows(CompletionException.class, page::join);
    for (var error : List.of(joined, assertThrows(ExecutionException.class, page::get))) {
      assertEquals("INVALID_ARGUMENT", SeqError.codeOf(error));
      assertEquals("cursor", SeqError.argumentOf(error));
    }
    assertTrue(SeqError.isRetryable(new CompletionException(new Errors.WrongCluster("other"))));
  }

  @Test
  void rejectsAUuidWithCapitalsUnlessItsCounterHasLowerCase() throws Exception {
    String id = "ABCDEF00-0000-4000-8000-000000000000";
    assertEquals("id", argumentOf(() -> emptyFeed().sync(id, 0)));
    emptyFeed().counter(it -> Counter.key("Inbox/" + id.toLowerCase(Locale.ROOT))).sync(id, 0);
    client = client.allowCapitalUuids();
    emptyFeed().sync(id, 0);
  }

  @Test
  void rejectsAnUnsharedReadBesideASessionExceptInATest() throws Throwable {
    Class<?>[] types = {EntityManager.class};
    var session =
        Proxy.newProxyInstance(types[0].getClassLoader(), types, (it, call, args) -> null);
    var holder = new EntityManagerHolder((EntityManager) session);
    var feed = emptyFeed();
    TransactionSynchronizationManager.bindResource(this, holder);
    try {
      emptyFeed().shared(true).sync("a", 0);
      feed.syncAsync("a", 0).get();
      FeedTest.inTestTransaction(() -> feed.sync("a", 0));
      var error = assertThrows(IllegalArgumentException.class, () -> feed.sync("a", 0));
      assertTrue(error.getMessage().contains("spring.jpa.open-in-view=false"));
    } finally {
      TransactionSynchronizationManager.unbindResource(this);
    }
  }

  @Test
  void warnsOnceOfASyncThatMayWaitOnARequestThread() throws Exception {
    var feed = emptyFeed();
    var wait = Duration.ofSeconds(20);
    feed.sync("a", 0, wait);
    Thread.currentThread().setName("http-nio-8080-exec-1");
    feed.sync("a", 0);
    feed.syncAsync("a", 0, wait).get();
    assertEquals(List.of(), warnings);
    for (int count = 0; count < 2; count++) feed.sync("a", 0, wait);
    assertEquals(1, warnings.size());
    assertWarned("syncAsync");
    assertWarned("Feed.context");
  }

  @Test
  void rejectsAContextThatASharedFeedWouldNeverUse() {
    assertThrows(IllegalArgumentException.class, () -> emptyFeed().shared(true).context(it -> it));
    assertThrows(IllegalArgumentException.class, () -> emptyFeed().context(it -> it).shared(true));
    emptyFeed().context(it -> it).shared(false);
  }

  private Feed<Object, Long> emptyFeed() {
    return client.feed((id, after, limit) -> List.<Long>of(), Long::longValue);
  }

  private static String argumentOf(Executable call) {
    return SeqError.argumentOf(assertThrows(RuntimeException.class, call));
  }
}
