package seqsvr;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.ForkJoinPool;
import java.util.logging.Logger;
import java.util.logging.SimpleFormatter;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.springframework.scheduling.annotation.Async;
import reactor.core.publisher.Mono;

class CallbacksTest extends ClientFixture {
  private final ExecutorService pool = ForkJoinPool.commonPool();

  @Test
  void writeRejectsAStoreThatOnlyStartsItsWork() {
    List<SeqClient.Store<Long, Exception>> stores =
        List.of(
            this::saveLater,
            seq -> saveLater(toRow(seq).seq()),
            seq -> saveLater(seq + 5_000_000_000L),
            seq -> saveLater(seq).thenRun(() -> {}),
            seq -> pool.submit(() -> stored.add(seq)),
            seq -> pool.execute(() -> stored.add(seq)),
            seq -> new Thread(() -> stored.add(seq)).start(),
            seq -> CompletableFuture.runAsync(() -> stored.add(seq)),
            seq -> Mono.just(seq).map(stored::add),
            seq -> Stream.of(seq).map(stored::add),
            seq -> redis.connect().async().set("row", "" + seq),
            seq -> saveThroughSpring(seq),
            seq -> {
              for (int at = 0; at < 300; at++) saveLater(seq);
              System.out.println("saved " + seq);
            });
    for (var store : stores)
      assertThrows(
          IllegalArgumentException.class,
          () -> client.write(A, store),
          "store " + stores.indexOf(store));
    assertThrows(
        IllegalArgumentException.class,
        () -> client.writeMany(List.of(A), seqs -> saveLater(seqs.get(0))));
    assertEquals(0, count("SEQ.RESERVE"));
  }

  @Test
  void writeAcceptsAStoreThatFinishesItsWork() throws Exception {
    List<SeqClient.Store<Long, Exception>> stores =
        List.of(
            stored::add,
            this::saveNow,
            seq -> announce(insertRow(seq) != null),
            this::saveAndAnnounce,
            seq -> saveNow(seq),
            seq -> saveLater(seq).join(),
            seq -> pool.submit(() -> stored.add(seq)).get(),
            seq -> Mono.just(seq).map(stored::add).block(),
            seq -> Mono.just(seq).subscribe(stored::add),
            seq -> announce(stored.add(seq)),
            seq -> announce(saveLater(seq).join()),
            seq -> {
              saveNow(seq);
              announce(true);
            },
            seq -> {
              stored.add(seq);
              announce(true);
            },
            seq -> {
              var done = new CountDownLatch(1);
              saveLater(seq).thenRun(done::countDown);
              done.await();
            });
    for (var store : stores) assertTrue(stored.contains(client.write(A, store)));
  }

  @Test
  void writeWarnsOnceOfADroppedFutureBesideOtherWork() throws Exception {
    var warnings = new ArrayList<String>();
    Logger logger = Logger.getLogger(SeqClient.LOG.getName());
    logger.setFilter(entry -> warnings.add(new SimpleFormatter().formatMessage(entry)));
    try {
      for (int at = 0; at < 2; at++) client.write(A, seq -> announce(stored.add(seq)));
    } finally {
      logger.setFilter(null);
    }
    assertEquals(1, warnings.stream().filter(text -> text.contains("announce()")).count());
  }

  @Test
  void addAcceptsAReaderThatHandsItsRangeToAnotherThread() {
    try (var follower = new Follower(client, pool)) {
      assertDoesNotThrow(() -> follower.add(A, 0, range -> saveLater(range.upTo()), error -> {}));
    }
  }

  @Test
  void addRejectsAReaderWhoseWorkNeverRuns() {
    try (var follower = new Follower(client, pool)) {
      assertFails(
          IllegalArgumentException.class,
          "INVALID_ARGUMENT",
          () -> follower.add(A, 0, range -> Mono.just(range.upTo()).map(stored::add), error -> {}));
    }
  }

  private record Row(long seq) {}

  private static Row toRow(long seq) {
    return new Row(seq);
  }

  private Row insertRow(long seq) {
    stored.add(seq);
    return new Row(seq);
  }

  private CompletableFuture<Boolean> saveLater(long seq) {
    return CompletableFuture.supplyAsync(() -> stored.add(seq));
  }

  private CompletableFuture<Boolean> saveNow(long seq) {
    return CompletableFuture.completedFuture(stored.add(seq));
  }

  private CompletableFuture<Void> saveAndAnnounce(long seq) {
    stored.add(seq);
    return announce(true);
  }

  @Async
  void saveThroughSpring(long seq) {
    stored.add(seq);
  }

  private CompletableFuture<Void> announce(boolean isSaved) {
    return CompletableFuture.runAsync(() -> System.out.println(isSaved));
  }
}
