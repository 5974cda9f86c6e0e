package seqsvr;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static seqsvr.FakeGateway.array;
import static seqsvr.FakeGateway.error;

import java.beans.Introspector;
import java.beans.PropertyDescriptor;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** What is particular to Java. The scenarios of test/clients cover the rules of syncMany. */
class SyncManyTest extends ClientFixture {
  private static final Map<String, Integer> NEW_DEVICE = Map.of("a", 0, "b", 0);
  private static final String NEWS_OF_B = FakeGateway.news("b", 1, 1);

  @Test
  void readsOnItsThreadInASpringTestEvenIfTheFeedIsShared() throws Throwable {
    Feed<String, Thread> feed =
        client.feed((id, after, limit) -> List.of(Thread.currentThread()), row -> 1);
    feed.shared(true);
    gateway.script("SEQ.STABLE", NEWS_OF_B);
    var own = List.of(Thread.currentThread());
    FeedTest.inTestTransaction(
        () -> assertEquals(own, feed.syncMany(NEW_DEVICE).pages().get(0).rows()));
  }

  @Test
  void keepsTheExceptionOfAnIdOutOfItsBeanProperties() throws Exception {
    var thrown = new IllegalStateException("secret");
    Feed.Read<String, Long> read =
        (id, after, limit) -> {
          throw thrown;
        };
    gateway.script("SEQ.STABLE", NEWS_OF_B);
    var failure = client.feed(read, row -> row).syncMany(NEW_DEVICE).errors().get(0);
    assertSame(thrown, failure.error());
    var bean = Introspector.getBeanInfo(failure.getClass(), Object.class);
    var names = Stream.of(bean.getPropertyDescriptors()).map(PropertyDescriptor::getName);
    assertEquals(List.of("argument", "code", "id"), names.sorted().toList());
  }

  @Test
  void keepsMalformedCountersOutOfItsCommand() throws Exception {
    var feed = emptyFeed().counter(id -> new Counter(true, (String) id));
    var result = feed.syncMany(Map.of("007", 0, "-1", 0, "18446744073709551616", 0));
    assertEquals(
        List.of("id", "id"), result.errors().stream().map(it -> it.getArgument()).toList());
    assertEquals(
        List.of(List.of("EARLY", "WITHRECENT", "uid", "7", "0", "0")), gateway.calls("SEQ.STABLE"));
  }

  @Test
  void failsAsAWholeOnlyIfSeqsvrAnswersForNoId() throws Exception {
    var feed = emptyFeed().counter(id -> id.equals("a") ? Counter.key("a") : Counter.uid(7));
    String denied = error("NOPERM PERMISSION_DENIED: no");
    gateway.script("SEQ.STABLE", denied, array(), denied, denied);
    assertEquals(1, feed.syncMany(NEW_DEVICE).errors().size());
    var error = assertThrows(RuntimeException.class, () -> feed.syncMany(NEW_DEVICE));
    assertEquals("PERMISSION_DENIED", SeqError.codeOf(error));
  }

  @Test
  void stableStillThrowsTheErrorOfItsRow() {
    String ahead = error("REFUSED OUT_OF_RANGE: the cursor is above the counter");
    gateway.script("SEQ.STABLE", "*1\r\n*2\r\n+a\r\n" + ahead);
    assertThrows(Follower.CursorAheadException.class, () -> client.stable(A, 9));
  }

  private Feed<Object, Object> emptyFeed() {
    return client.feed((id, after, limit) -> List.of(), row -> 1);
  }
}
