package seqsvr;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static seqsvr.FakeGateway.SILENCE;
import static seqsvr.FakeGateway.error;

import java.util.List;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.RejectedExecutionHandler;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;

class FollowerTest extends ClientFixture {
  private final ThreadPoolExecutor pool =
      new ThreadPoolExecutor(2, 2, 0, TimeUnit.SECONDS, new ArrayBlockingQueue<>(1));
  private final BlockingQueue<Long> cursors = new LinkedBlockingQueue<>();
  private final BlockingQueue<RuntimeException> errors = new LinkedBlockingQueue<>();
  private Follower follower;

  @AfterEach
  void stopFollower() {
    follower.close();
    pool.shutdownNow();
  }

  static List<RejectedExecutionHandler> policies() {
    return List.of(
        new ThreadPoolExecutor.AbortPolicy(),
        new ThreadPoolExecutor.DiscardPolicy(),
        new ThreadPoolExecutor.DiscardOldestPolicy(),
        new ThreadPoolExecutor.CallerRunsPolicy());
  }

  @ParameterizedTest
  @MethodSource("policies")
  void allReadersContinueAfterThePoolWasFull(RejectedExecutionHandler policy) throws Exception {
    var rejected = new CompletableFuture<Void>();
    pool.setRejectedExecutionHandler((task, executor) -> {
      rejected.complete(null);
      policy.rejectedExecution(task, executor);
    });
    for (int at = 0; at < 3; at++) pool.execute(rejected::join);
    for (int uid = 0; uid < 200; uid++) follow(Counter.uid(uid));
    for (int at = 0; at < 200; at++) assertEquals(1, cursors.take());
    gateway.publish(2);
    for (int at = 0; at < 200; at++) assertEquals(2, cursors.take());
  }

  @Test
  void devicesOfOneCounterKeepTheirOwnCursorsAndOutliveEachOther() throws Exception {
    var phone = new LinkedBlockingQueue<Follower.Range>();
    var tablet = new LinkedBlockingQueue<Follower.Range>();
    gateway.publish(5);
    follower = new Follower(client, pool);
    follower.add(A, 3, phone::add, errors::add);
    assertEquals(new Follower.Range(3, 5, 5), phone.take());
    var second = follower.add(A, 0, tablet::add, errors::add);
    assertEquals(new Follower.Range(0, 5, 5), tablet.take());
    second.close();
    follow(B); // Its first range shows that the follower has handled the close.
    cursors.take();
    gateway.publish(6);
    assertEquals(new Follower.Range(5, 6, 6), phone.take());
    assertEquals(0, count("UNSUBSCRIBE") + tablet.size());
  }

  @Test
  void readersRunOnADirectExecutor() throws Exception {
    follower = new Follower(client, Runnable::run);
    followToFirstRange();
  }

  @Test
  void followerRetriesARangeAfterItsReadThrows() throws Exception {
    follower = new Follower(client, pool);
    follower.add(
        A,
        0,
        range -> {
          cursors.add(range.after());
          throw new StackOverflowError();
        },
        errors::add);
    assertEquals(List.of(0L, 0L), List.of(cursors.take(), cursors.take()));
  }

  @Test
  void blockedReaderAndFailingHandlerDoNotAffectOthers() throws Exception {
    followToFirstRange();
    follower.add(B, 0, range -> new CountDownLatch(1).await(), errors::add);
    follower.add(
        Counter.key(null),
        0,
        range -> {},
        error -> {
          errors.add(error);
          throw new AssertionError();
        });
    assertNextError("INVALID_ARGUMENT");
    assertStillFollows();
  }

  @Test
  void followerSubscribesAgainIfTheSubscribeAfterAReconnectFails() throws Exception {
    followToFirstRange();
    gateway.script("SUBSCRIBE", error("LOADING UNAVAILABLE: x"));
    gateway.disconnect();
    assertStillFollows();
  }

  @ParameterizedTest
  @ValueSource(strings = {"HELLO", "INFO", "SUBSCRIBE"})
  void followerLeavesAGatewayThatFreezes(String command) throws Exception {
    gateway.script(command, SILENCE);
    followToFirstRange();
  }

  @ParameterizedTest
  @ValueSource(strings = {"error RESOURCE_EXHAUSTED x", "nonsense"})
  void followerSubscribesAgainAfterAMessageWithoutState(String text) throws Exception {
    followToFirstRange();
    gateway.tell("early:key:a", text);
    until(() -> count("SUBSCRIBE") > 1);
    assertStillFollows();
  }

  @Test
  void fullPortGetsFewRetriesAndAllChannelsResumeWhenThereIsRoom() throws Exception {
    follower = new Follower(client, Runnable::run);
    followToFirstRange();
    gateway.answerChannelsWith("error RESOURCE_EXHAUSTED the port is full");
    for (int uid = 0; uid < 2_000; uid++) follow(Counter.uid(uid));
    until(() -> askedCount() > 2_001 + 16);
    assertTrue(askedCount() <= 2_001 + 16 * count("PING"));
    gateway.answerChannelsWith("1 1");
    for (int at = 0; at < 2_000; at++) assertEquals(1, cursors.take());
    assertEquals(1, warnings.stream().filter(it -> it.contains("wait for room")).count());
  }

  @Test
  void invalidNameEndsOnlyItsReader() throws Exception {
    followToFirstRange();
    for (String name : List.of("k".repeat(2_000_000), "\ud800")) {
      follow(Counter.key(name));
      assertNextError("INVALID_ARGUMENT");
    }
    assertStillFollows();
  }

  @ParameterizedTest
  @ValueSource(strings = {"HELLO", "SUBSCRIBE"})
  void readersGetAnErrorIfAccessIsDenied(String command) throws Exception {
    followToFirstRange();
    gateway.script(command, error("WRONGPASS UNAUTHENTICATED: x"));
    gateway.disconnect();
    assertNextError("UNAUTHENTICATED");
  }

  @Test
  void readersGetAnErrorIfThePoolIsShutDown() throws Exception {
    followToFirstRange();
    pool.shutdown();
    assertNextError("CLOSED");
  }

  @Test
  void readersGetAnErrorIfTheRedisClientIsShutDown() throws Exception {
    followToFirstRange();
    redis.shutdown();
    assertNextError("CLOSED");
  }

  @Test
  void readerGetsAnErrorIfTheFollowerIsAlreadyClosed() throws Exception {
    followToFirstRange();
    follower.close();
    follow(B);
    assertNextError("CLOSED");
  }

  private void follow(Counter counter) {
    if (follower == null) follower = new Follower(client, pool);
    follower.add(counter, 0, range -> cursors.add(range.upTo()), errors::add);
  }

  private int askedCount() {
    return gateway.calls("SUBSCRIBE").stream().mapToInt(List::size).sum();
  }

  private void followToFirstRange() throws InterruptedException {
    follow(A);
    assertEquals(1, cursors.take());
  }

  private void assertStillFollows() throws Exception {
    gateway.publish(2);
    assertEquals(2, cursors.take());
  }

  private void assertNextError(String code) throws InterruptedException {
    assertEquals(code, SeqError.codeOf(errors.take()));
  }
}
