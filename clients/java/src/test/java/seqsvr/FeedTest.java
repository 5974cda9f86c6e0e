package seqsvr;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;

import io.lettuce.core.RedisException;
import java.io.IOException;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.test.context.ContextConfiguration;
import org.springframework.test.context.TestContextManager;
import org.springframework.transaction.annotation.Transactional;

/** The rules that feeds share in all languages are tested in test/clients/feed.suite.ts. */
class FeedTest extends ClientFixture {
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
  void syncReadsOnItsThreadAndRefusesSpringsTransactionExceptInATest() throws Exception {
    var feed = client.feed((id, after, limit) -> List.of(Thread.currentThread()), row -> 1);
    var manager = new Database().transactionManager();
    var status = manager.getTransaction(null);
    assertFails(IllegalArgumentException.class, "INVALID_ARGUMENT", () -> feed.sync("a", null));
    manager.rollback(status);

    var spring = new TestContextManager(ApplicationsTest.class);
    var method = ApplicationsTest.class.getMethod("neverCommits");
    spring.beforeTestMethod(new ApplicationsTest(), method);
    assertEquals(List.of(Thread.currentThread()), feed.sync("a", 0).rows());
    spring.afterTestMethod(new ApplicationsTest(), method, null);
  }

  @Test
  void passesIntegersUuidsAndBytesToTheProcedure() throws Exception {
    var batches = new LinkedBlockingQueue<String>();
    var uuid = UUID.randomUUID();
    gateway.publish(5);
    try (var feed = emptyFeed().counter(id -> A).raiseMarks(it -> batches.add(it) ? "5" : null)) {
      var ids = List.of(-7L, uuid, new byte[] {0, -1});
      var texts = List.of("\"-7\"", "\"" + uuid + "\"", "{\"hex\":\"00ff\"}");
      for (int at = 0; at < ids.size(); at++) {
        feed.follow(ids.get(at), 0, page -> {}, error -> {});
        assertEquals("[[" + texts.get(at) + ",\"5\"]]", batches.take());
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

  private Feed<Object, Long> emptyFeed() {
    return client.feed((id, after, limit) -> List.of(), Long::longValue);
  }
}
