package seqsvr;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static seqsvr.FakeGateway.HANG_UP;
import static seqsvr.FakeGateway.SILENCE;
import static seqsvr.FakeGateway.bulks;
import static seqsvr.FakeGateway.error;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisConnectionException;
import io.lettuce.core.RedisURI;
import io.lettuce.core.SslVerifyMode;
import io.lettuce.core.resource.ClientResources;
import io.lettuce.core.tracing.MicrometerTracing;
import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationHandler;
import io.micrometer.observation.ObservationRegistry;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

class FailoverTest extends ClientFixture {
  private static final String NAMELESS = "server_name:seqsvr\r\nseqsvr_ready:1\r\n";
  private static final String STANDBY =
      NAMELESS + "seqsvr_cluster:ours\r\nseqsvr_founding:1\r\nseqsvr_primary:0\r\n";
  private static final String PRIMARY = STANDBY.replace("primary:0", "primary:1");
  private static final String UNREADY = STANDBY.replace("ready:1", "ready:0");
  private static final String FOREIGN = PRIMARY.replace("ours", "theirs");
  private static final String DOWN = "";

  private FakeGateway standby;

  @BeforeEach
  void addStandby() throws IOException {
    standby = new FakeGateway();
    gateway.info = PRIMARY;
    standby.info = STANDBY;
    var settings = RedisURI.create("redis://:token@" + gateway.address());
    client = new SeqClient(redis, settings, gateway.address(), standby.address());
  }

  @AfterEach
  void stopStandby() throws IOException {
    client.close();
    standby.stop();
  }

  @Test
  void parseAllAcceptsCommasDuplicatesAndIpv6AndKeepsTheTlsSettings() {
    var settings = new RedisURI();
    settings.setSsl(true);
    settings.setVerifyPeer(SslVerifyMode.CA);
    List<Node> nodes = Node.parseAll(settings, " a:1, [::1]:2,", "a:1");
    assertEquals("[a:1, [::1]:2]", nodes.toString());
    assertTrue(nodes.get(1).uri.isSsl());
    assertEquals(SslVerifyMode.CA, nodes.get(1).uri.getVerifyMode());
  }

  @Test
  void constructorRejectsInvalidAddressesWithoutShowingAToken() {
    for (String list :
        new String[] {null, "", "a", "a..b:1", "a:0", "a:65536", "::1:7", "redis://:secret@a:1"}) {
      var error =
          assertThrows(Errors.Invalid.class, () -> new SeqClient(redis, new RedisURI(), list));
      assertFalse(error.getMessage().contains("secret"));
    }
  }

  @Test
  void chooseTakesTheBestNode() {
    for (int round = 0; round < 10; round++) {
      assertEquals(1, report(threeNodes(), STANDBY, PRIMARY, STANDBY));
      assertEquals(1, report(threeNodes(), NAMELESS, STANDBY, UNREADY));
      assertEquals(1, report(threeNodes(), UNREADY, STANDBY, DOWN));
    }
  }

  @Test
  void chooseSpreadsClientsOverSeveralPrimariesAndKeepsThemThere() {
    Set<Integer> used = new HashSet<>();
    for (int round = 0; round < 100; round++) {
      Nodes nodes = threeNodes();
      int first = report(nodes, PRIMARY, PRIMARY, PRIMARY);
      assertEquals(first, report(nodes, PRIMARY, PRIMARY, PRIMARY));
      used.add(first);
    }
    assertEquals(Set.of(0, 1, 2), used);
  }

  @Test
  void chooseAvoidsANodeOfAnotherCluster() {
    Nodes nodes = threeNodes();
    assertEquals(1, report(nodes, FOREIGN, STANDBY, UNREADY));
    assertNotEquals(0, report(nodes, FOREIGN, DOWN, DOWN));
    assertFalse(nodes.current().isAbandoned);
  }

  @Test
  void chooseAbandonsAnUnreadyNodeOnlyAtItsSecondCheck() {
    Nodes nodes = threeNodes();
    report(nodes, PRIMARY, STANDBY, STANDBY);
    for (boolean isAbandoned : List.of(false, true)) {
      report(nodes, UNREADY, PRIMARY, STANDBY);
      assertEquals(isAbandoned, nodes.listed.get(0).isAbandoned);
    }
  }

  @Test
  void chooseAbandonsANodeWhosePortStaysClosed() {
    Nodes nodes = threeNodes();
    Node node = nodes.listed.get(report(nodes, PRIMARY, STANDBY, STANDBY));
    for (int check = 0; check <= Nodes.CLOSED_CHECKS_MAX; check++) {
      assertFalse(node.isAbandoned);
      nodes.noteHealth(node, Health.CLOSED);
      nodes.choose();
    }
    assertTrue(node.isAbandoned);
  }

  @Test
  void callsAndFollowersFollowAPlannedMove() throws Exception {
    standby.publish(2);
    try (var follower = new Follower(client, Runnable::run)) {
      follower.stayMs = 1;
      follower.add(A, 0, range -> saved.add(range.upTo()), error -> saved.add(-1L));
      until(() -> saved.equals(List.of(1L)));
      gateway.info = STANDBY;
      standby.info = PRIMARY;
      until(() -> saved.equals(List.of(1L, 2L)));
    }
    client.next(A);
    assertEquals(0, count("SEQ.NEXT"));
    assertTrue(standby.calls("HELLO").stream().allMatch(words -> words.contains("token")));
  }

  @Test
  void followerStaysWithADrainingNodeUntilItHangsUp() throws Exception {
    standby.publish(2);
    try (var follower = new Follower(client, Runnable::run)) {
      follower.stayMs = 1_000_000;
      follower.add(A, 0, range -> saved.add(range.upTo()), error -> saved.add(-1L));
      until(() -> saved.equals(List.of(1L)));
      gateway.info = UNREADY + "seqsvr_draining:1\r\n";
      int pingCount = count("PING");
      until(() -> count("PING") >= pingCount + 3 || saved.size() > 1);
      assertEquals(List.of(1L), saved);
      gateway.disconnect();
      until(() -> saved.equals(List.of(1L, 2L)));
    }
    assertEquals(List.of(), warnings.stream().filter(it -> it.contains("the follower")).toList());
  }

  @Test
  void nodeLosesItsFollowersAtItsFirstBadCheck() {
    for (String info : List.of(STANDBY, UNREADY, DOWN, FOREIGN)) {
      Nodes nodes = threeNodes();
      Node node = nodes.listed.get(report(nodes, PRIMARY, STANDBY, STANDBY));
      report(nodes, info, PRIMARY, STANDBY);
      assertEquals(info.equals(STANDBY), nodes.keepsFollowers(node), info);
    }
  }

  @Test
  void nextAwaitsTheReplyOfANodeThatDrainsAndThenClosesItsPort() throws Exception {
    gateway.script("SEQ.NEXT", SILENCE);
    var call = inThread(() -> client.next(A));
    until(() -> count("SEQ.NEXT") == 1);
    String draining = bulks(UNREADY + "seqsvr_draining:1\r\n");
    gateway.script("INFO", draining, draining, HANG_UP, HANG_UP);
    int checkCount = count("INFO");
    until(() -> count("INFO") >= checkCount + 4);
    gateway.breakSilence(bulks("7"));
    assertEquals(7, call.get());
  }

  @Test
  void longPollLeavesAFrozenNode() {
    client.next(A);
    gateway.isFrozen = true;
    client.stable(A, 0, Duration.ofSeconds(60)); // The wait alone would outlast the test.
    assertEquals(1, standby.calls("SEQ.STABLE").size());
  }

  @Test
  void nextReportsAWrongTokenWhileAnotherNodeIsFrozen() {
    gateway.isFrozen = true;
    var refusals = Collections.nCopies(100, error("WRONGPASS UNAUTHENTICATED: x"));
    standby.script("HELLO", refusals.toArray(String[]::new));
    assertFails(RedisConnectionException.class, "UNAUTHENTICATED", () -> client.next(A));
  }

  @Test
  void nextTimesOutWhileAllNodesAreFrozen() {
    gateway.script("HELLO", SILENCE);
    standby.script("HELLO", SILENCE);
    var hurried = client.withTimeout(Duration.ofMillis(200));
    assertFails(RedisConnectionException.class, "TIMEOUT", () -> hurried.next(A));
  }

  @Test
  void closeEndsTheHealthChecksAndTheNextCallRestartsThem() throws Exception {
    client.next(A);
    assertTrue(hasHealthThreads());
    client.close();
    until(() -> !hasHealthThreads());
    gateway.isFrozen = true;
    assertEquals(1, client.next(A));
  }

  @Test
  void silentNodeDoesNotDelayTheCallThatRestartsTheHealthChecks() {
    standby.isFrozen = true;
    client.next(A);
    client.close();
    // A client that waited for the silent node would need a second check.
    gateway.script("INFO", bulks(PRIMARY), bulks(FOREIGN));
    client.gateway.chosenNode().join();
    assertEquals(List.of(), warnings.stream().filter(it -> it.contains("theirs")).toList());
  }

  @Test
  void tracesHaveCallsButNoHealthChecks() throws Exception {
    var spans = new ConcurrentLinkedQueue<String>();
    var registry = ObservationRegistry.create();
    registry
        .observationConfig()
        .observationHandler(
            new ObservationHandler<>() {
              @Override
              public boolean supportsContext(Observation.Context context) {
                return true;
              }

              @Override
              public void onStop(Observation.Context context) {
                spans.add(context.getContextualName());
              }
            });
    var resources =
        ClientResources.builder().tracing(new MicrometerTracing(registry, "seqsvr")).build();
    try (var traced = RedisClient.create(resources);
        var own = new SeqClient(traced, new RedisURI(), gateway.address(), standby.address());
        var follower = new Follower(own, Runnable::run)) {
      follower.add(A, 0, range -> saved.add(range.upTo()), error -> saved.add(-1L));
      own.next(A);
      until(() -> count("PING") >= 2 && spans.contains("batch"));
      assertFalse(spans.contains("info") || spans.contains("ping"), spans::toString);
    } finally {
      resources.shutdown();
    }
  }

  private static boolean hasHealthThreads() {
    return Thread.getAllStackTraces().keySet().stream()
        .anyMatch(it -> it.getName().equals("seqsvr-health"));
  }

  private static Nodes threeNodes() {
    return new Nodes(Node.parseAll(new RedisURI(), "a:1,b:1,c:1"), "");
  }

  private static int report(Nodes nodes, String... infos) {
    for (int at = 0; at < infos.length; at++)
      nodes.noteHealth(
          nodes.listed.get(at), infos[at].equals(DOWN) ? Health.DOWN : Health.of(infos[at]));
    nodes.choose();
    return nodes.listed.indexOf(nodes.current());
  }
}
