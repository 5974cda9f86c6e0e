import static java.util.concurrent.TimeUnit.SECONDS;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisCommandExecutionException;
import io.lettuce.core.RedisException;
import java.io.IOException;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import seqsvr.Counter;
import seqsvr.Follower;
import seqsvr.Follower.Range;
import seqsvr.SeqClient;

/**
 * A program written for release 0.4.0, which uses every public name of that library. It stands for
 * users' programs, so never adapt it to a later release.
 *
 * <p>Arguments: the Redis port, a port that drops every connection, and the first of ten unused
 * uids.
 */
final class Program {
  private static final long WAIT_S = 60;
  private static long firstUid;

  public static void main(String[] args) throws Exception {
    firstUid = Long.parseLong(args[2]);
    var threads = Executors.newCachedThreadPool();
    try (var redis = RedisClient.create("redis://127.0.0.1:" + args[0]);
        var brokenRedis = RedisClient.create("redis://127.0.0.1:" + args[1]);
        var broken = new SeqClient(brokenRedis);
        var client = new SeqClient(redis);
        var follower = new Follower(client, threads)) {
      var outage = threads.submit(() -> errorOf(RedisException.class, () -> broken.next(uid(0))));
      takeNumbers(client);
      writeRecords(client);
      failWrites(client);
      follow(client, follower);
      followEarly(client, follower);
      endReaders(follower);
      writeLate(client, follower);
      outage.get();
      close(redis);
    } finally {
      threads.shutdownNow();
    }
    System.out.println("passed");
  }

  private static void takeNumbers(SeqClient client) {
    Counter key = Counter.key(uid(0).name());
    equal(List.of(client.next(uid(0)), client.next(uid(0)), client.next(key)), List.of(1L, 2L, 1L));
    equal(new Counter(true, Long.toString(firstUid)), uid(0));
    equal(key.isUid(), false);
    for (Counter invalid : List.of(Counter.key(""), Counter.uid(-1))) {
      errorOf(RedisCommandExecutionException.class, () -> client.next(invalid));
      errorOf(RedisCommandExecutionException.class, () -> client.write(invalid, seq -> {}));
    }
  }

  private static void writeRecords(SeqClient client) throws InterruptedException {
    List<Long> stored = new ArrayList<>();
    Counter key = Counter.key("\u00e9/" + firstUid);
    equal(client.write(uid(1), stored::add), 1L);
    equal(client.writeMany(List.of(uid(1), uid(2)), stored::addAll), List.of(2L, 1L));
    equal(client.writeMany(List.of(key, key), stored::addAll), List.of(1L, 1L));
    for (List<Counter> invalid : List.of(List.<Counter>of(), List.of(key, uid(1))))
      errorOf(IllegalArgumentException.class, () -> client.writeMany(invalid, stored::addAll));
    Thread.currentThread().interrupt();
    errorOf(InterruptedException.class, () -> client.write(key, stored::add));
    equal(stored, List.of(1L, 2L, 1L, 1L, 1L));
  }

  private static void failWrites(SeqClient client) throws InterruptedException {
    var failure = new SQLException("no table");
    SeqClient.Store<Long, RuntimeException> rollBack =
        seq -> {
          throw new SeqClient.RolledBack(failure);
        };
    var rolledBack = errorOf(SeqClient.RolledBack.class, () -> client.write(uid(1), rollBack));
    equal(rolledBack.getCause(), failure);
    SeqClient.Store<Long, SQLException> fail =
        seq -> {
          throw failure;
        };
    try {
      throw new AssertionError("wrote " + client.<SQLException>write(uid(2), fail::store));
    } catch (SQLException error) {
      equal(error, failure);
    } catch (RedisException | SeqClient.LateException | SeqClient.RolledBack error) {
      // This clause compiles only while none of these types extends another.
      throw new AssertionError(error);
    }
  }

  private static void follow(SeqClient client, Follower follower) throws InterruptedException {
    var ranges = new LinkedBlockingQueue<Range>();
    var hasFailed = new AtomicBoolean();
    Follower.Read read =
        range -> {
          if (!hasFailed.getAndSet(true)) throw new IOException("the first read fails");
          ranges.add(range);
        };
    client.write(uid(3), seq -> {});
    Follower.Reader reader = follower.add(uid(3), 0, read::read, Throwable::printStackTrace);
    try (reader) {
      equal(take(ranges), new Range(0, 1, 1));
      client.write(uid(3), seq -> {});
      Range next = take(ranges);
      equal(List.of(next.after(), next.upTo(), next.showUpTo()), List.of(1L, 2L, 2L));
    }
  }

  private static void followEarly(SeqClient client, Follower follower) throws InterruptedException {
    var ranges = new LinkedBlockingQueue<Range>();
    follower.addEarly(uid(4), 0, ranges::add, Throwable::printStackTrace);
    client.write(
        uid(4),
        open -> {
          long committed = client.write(uid(4), seq -> {});
          Range range = take(ranges);
          while (range.showUpTo() < committed) range = take(ranges);
          equal(range, new Range(0, 0, 2));
        });
  }

  private static void endReaders(Follower follower) throws InterruptedException {
    var errors = new LinkedBlockingQueue<RuntimeException>();
    follower.add(uid(5), 1L << 40, System.out::println, errors::add);
    equal(take(errors) instanceof Follower.CursorAheadException, true);
    follower.add(Counter.key("k".repeat(513)), 0, System.out::println, errors::add);
    equal(take(errors) instanceof IllegalArgumentException, true);
  }

  private static void writeLate(SeqClient client, Follower follower) {
    var ranges = new LinkedBlockingQueue<Range>();
    follower.add(uid(6), 0, ranges::add, Throwable::printStackTrace);
    var rollback = new SeqClient.RolledBack(null);
    SeqClient.Store<Long, InterruptedException> store =
        seq -> {
          if (seq > 1) throw rollback;
          equal(take(ranges).upTo(), seq);
        };
    var late =
        errorOf(SeqClient.LateException.class, () -> client.repeatable().write(uid(6), store));
    equal(late.getCause(), rollback);
  }

  /** Closing throws no checked exception, and leaves the Redis client open. */
  private static void close(RedisClient redis) {
    try (var client = new SeqClient(redis)) {
      new Follower(client, Runnable::run).close();
      equal(client.next(uid(0)), 3L);
    }
    equal(redis.connect().sync().ping(), "PONG");
  }

  private static Counter uid(long offset) {
    return Counter.uid(firstUid + offset);
  }

  private static <Item> Item take(BlockingQueue<Item> queue) throws InterruptedException {
    return Objects.requireNonNull(queue.poll(WAIT_S, SECONDS), "the callback was not called");
  }

  private static <Failure> Failure errorOf(Class<Failure> type, Callable<?> call) {
    try {
      throw new AssertionError("got " + call.call() + ", expected " + type);
    } catch (Exception error) {
      if (type.isInstance(error)) return type.cast(error);
      throw new AssertionError("expected " + type, error);
    }
  }

  private static void equal(Object actual, Object expected) {
    if (!expected.equals(actual)) throw new AssertionError(actual + " is not " + expected);
  }
}
