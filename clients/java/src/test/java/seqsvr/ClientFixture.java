package seqsvr;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static seqsvr.FakeGateway.LASTS_MS;

import io.lettuce.core.RedisClient;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BooleanSupplier;
import java.util.logging.Logger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;

/** A client on a default RedisClient and a fake gateway. Its writers use a manual clock. */
@Timeout(value = 50, threadMode = Timeout.ThreadMode.SEPARATE_THREAD) // Lettuce would wait 60 s.
abstract class ClientFixture {
  static final Counter A = Counter.key("a");
  static final Counter B = Counter.key("b");
  private static final Logger LOGGER = Logger.getLogger(SeqClient.LOG.getName());

  final AtomicLong nowMs = new AtomicLong();
  final List<Long> saved = new CopyOnWriteArrayList<>();
  final List<String> warnings = new CopyOnWriteArrayList<>();
  FakeGateway gateway;
  RedisClient redis;
  SeqClient client;

  @BeforeEach
  void startClient() throws IOException {
    LOGGER.setFilter(entry -> warnings.add(entry.getMessage()));
    gateway = new FakeGateway();
    redis = RedisClient.create(gateway.url());
    client = new SeqClient(redis, () -> new Clock.Time(nowMs.get(), 0));
  }

  @AfterEach
  @Timeout(50)
  void stopClient() throws IOException, InterruptedException {
    // An open feed keeps its follower for a while, whose warnings would reach the next test.
    for (Thread thread : Thread.getAllStackTraces().keySet())
      if (thread.getName().equals("seqsvr-follower")) thread.join();
    redis.shutdown();
    gateway.stop();
  }

  int count(String command) {
    return gateway.calls(command).size();
  }

  void assertEnded(int settledCount, int cancelledCount) {
    assertEquals(settledCount, count("SEQ.SETTLE"), "settles");
    assertEquals(cancelledCount, count("SEQ.CANCEL"), "cancels");
  }

  void assertWarned(String text) {
    assertTrue(warnings.stream().anyMatch(it -> it.contains(text)), warnings::toString);
  }

  static void rollBack() {
    throw new SeqClient.RolledBack(null);
  }

  static <Result> FutureTask<Result> inThread(Callable<Result> work) {
    var task = new FutureTask<>(work);
    new Thread(task).start();
    return task;
  }

  /** Makes the limiter start, and takes all its permits. */
  void saturateLimiter() throws InterruptedException {
    for (int at = 0; at < WriteLimiter.LATE_SCORE_MAX; at++)
      client.write(A, seq -> nowMs.addAndGet(LASTS_MS));
    for (int at = 0; at < WriteLimiter.FIRST_LIMIT; at++) client.limiter.request(false, false);
  }

  static void until(BooleanSupplier condition) throws InterruptedException {
    while (!condition.getAsBoolean()) Thread.sleep(10);
  }

  static void assertFails(Class<? extends Throwable> type, String code, Executable call) {
    assertEquals(code, SeqError.codeOf(assertThrows(type, call)));
  }
}
