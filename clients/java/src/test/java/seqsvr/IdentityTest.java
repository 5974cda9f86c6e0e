package seqsvr;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static seqsvr.FakeGateway.HANG_UP;
import static seqsvr.FakeGateway.bulks;
import static seqsvr.FakeGateway.error;
import static seqsvr.PinTest.idOf;
import static seqsvr.PinTest.infoOf;

import io.lettuce.core.RedisException;
import io.lettuce.core.RedisURI;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

class IdentityTest extends ClientFixture {
  private final BlockingQueue<Object> events = new LinkedBlockingQueue<>();
  private FakeGateway other;

  @BeforeEach
  void startTwoClusters() throws IOException {
    gateway.info = infoOf("a/1/");
    other = new FakeGateway();
    other.info = infoOf("b/2/");
    client = client.withTimeout(Duration.ofDays(1)); // Only a refusal can end a call.
  }

  @AfterEach
  void stopOther() throws IOException {
    client.close();
    other.stop();
  }

  @Test
  void callsCheckEachConnectionOnce() {
    client.next(A);
    client.next(A);
    assertEquals(1, count("INFO"));
  }

  @Test
  void callsAndReadersFailWhileTheClusterIsReplaced() throws Exception {
    try (var follower = new Follower(client, Runnable::run)) {
      assertEquals(1L, follow(follower));
      Reservation reservation = client.reserve(A);
      restartAs("a/2/");
      assertRefusal(
          "was bootstrapped again", assertThrows(RedisException.class, reservation::settle));
      assertRefusal("was bootstrapped again", events.take());
      assertEquals(List.of(0, 1), List.of(count("SEQ.SETTLE"), count("SUBSCRIBE")));
      restartAs("b/1/a");
      assertEquals(2, client.next(A));
      assertEquals(1L, follow(follower));
    }
  }

  @Test
  void realRedisGetsNoCommandFromWritersOrReaders() throws Exception {
    gateway.info = infoOf("redis");
    try (var follower = new Follower(client, Runnable::run)) {
      assertRefusal("is not a seqsvr node", follow(follower));
      assertCallIsRefused("is not a seqsvr node");
    }
    assertEquals(0, count("SUBSCRIBE") + count("SEQ.RESERVE") + count("SEQ.CANCEL"));
  }

  @Test
  void realRedisWithAPasswordIsReportedAsForeign() {
    var replies = Collections.nCopies(100, error("NOAUTH Authentication required."));
    gateway.script("HELLO", replies.toArray(String[]::new));
    assertCallIsRefused("is not a seqsvr node");
  }

  @Test
  void testDoubleWithoutInfoIsRefused() {
    var replies = Collections.nCopies(100, error("section (seqsvr) is not supported"));
    gateway.script("INFO", replies.toArray(String[]::new));
    assertCallIsRefused("is not a seqsvr node");
  }

  @Test
  void realRedisWithoutInfoIsReportedAsForeign() {
    String reply = error("ERR unknown command 'INFO', with args beginning with: 'seqsvr'");
    gateway.script("INFO", Collections.nCopies(100, reply).toArray(String[]::new));
    assertCallIsRefused("is not a seqsvr node");
  }

  @Test
  void callRetriesAfterAWrongBackendAStartingNodeAndALostCheck() throws Exception {
    client.next(A);
    gateway.script("INFO", bulks(other.info), bulks(infoOf("starting")), HANG_UP);
    gateway.disconnect();
    assertEquals(2, client.next(A));
    assertEquals(5, count("INFO"));
  }

  @Test
  void idleConnectionToThePredecessorOfARestoreIsNotUsed() throws Exception {
    client.next(A);
    gateway.script("INFO", bulks(infoOf("b/1/a")));
    try (var follower = new Follower(client, Runnable::run)) {
      assertEquals(1L, follow(follower));
    }
    assertCallIsRefused("cluster " + idOf("a") + ", but this client expects " + idOf("b"));
    assertEquals(0, count("SEQ.RESERVE"));
  }

  @Test
  void subscriptionToThePredecessorOfARestoreEnds() throws Exception {
    try (var follower = new Follower(client, Runnable::run)) {
      assertEquals(1L, follow(follower));
      gateway.script("INFO", bulks(infoOf("b/1/a")));
      client.next(A);
      assertRefusal("but this client expects " + idOf("b"), events.take());
    }
  }

  @Test
  void tiedListFailsUnlessTheClusterIsSet() {
    client = new SeqClient(redis, new RedisURI(), gateway.address(), other.address());
    assertCallIsRefused("different clusters");
    try (var named = client.withCluster("BBBBBBBB-BBBB-BBBB-BBBB-BBBBBBBBBBBB")) {
      named.next(A);
    }
    assertEquals(1, other.calls("SEQ.NEXT").size());
  }

  @Test
  void timeoutNamesTheRefusedNodeWhileTheOtherIsDown() throws Exception {
    gateway.script("HELLO", Collections.nCopies(1_000, HANG_UP).toArray(String[]::new));
    client =
        new SeqClient(redis, new RedisURI(), gateway.address(), other.address())
            .withCluster(idOf("a"))
            .withTimeout(Duration.ofMillis(200));
    client.gateway.chosenNode().join();
    assertCallIsRefused(other.address() + " belongs to cluster " + idOf("b"));
  }

  @Test
  void withClusterRejectsAnInvalidIdButNotAMissingOne() {
    for (String id : List.of("-", "abc", idOf("g"), idOf("a") + "a"))
      assertFails(IllegalArgumentException.class, "INVALID_ARGUMENT", () -> client.withCluster(id));
    assertEquals(1, client.withCluster(null).withCluster("").next(A));
  }

  private void restartAs(String node) throws IOException {
    gateway.info = infoOf(node);
    gateway.disconnect();
  }

  private Object follow(Follower follower) throws InterruptedException {
    follower.add(A, 0, range -> events.add(range.upTo()), events::add);
    return events.take();
  }

  private void assertCallIsRefused(String phrase) {
    assertRefusal(phrase, assertThrows(RedisException.class, () -> client.reserve(A)));
  }

  private void assertRefusal(String phrase, Object error) {
    assertTrue(error.toString().contains(phrase), error.toString());
    assertTrue(error.toString().contains("127.0.0.1:"), error.toString());
    assertEquals("UNAVAILABLE", SeqError.codeOf((Throwable) error));
  }
}
