import io.lettuce.core.ClientOptions;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisException;
import io.lettuce.core.SslOptions;
import java.io.File;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.LongAdder;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import seqsvr.Counter;
import seqsvr.SeqClient;

/** The driver of burst.ts. */
final class Burst {
  private static final long PAUSE_AFTER_ERROR_NS = 200_000_000;
  private static final LongAdder succeeded = new LongAdder();
  private static final LongAdder failed = new LongAdder();
  private static final CompletableFuture<Void> start = new CompletableFuture<>();

  public static void main(String[] args) {
    RedisClient redis = connect();
    var client = new SeqClient(redis);
    Consumer<String> take =
        System.getenv("CLIENT").equals("plain")
            ? redis.connect().sync()::incr
            : key -> client.next(Counter.key(key));
    take.accept("first");
    for (int at = 0; at < Integer.parseInt(System.getenv("CALLERS")); at++) {
      String key = "burst/" + at;
      new Thread(() -> call(take, key)).start();
    }
    start.complete(null);
    for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
      String line = lines.nextLine();
      if (line.isEmpty()) System.out.println(succeeded + " " + failed);
      else System.out.println(runCrowd(client, line.split(" ")));
    }
    System.exit(0);
  }

  private static long runCrowd(SeqClient client, String[] words) {
    var timeout = Duration.ofMillis(Long.parseLong(words[4]));
    SeqClient limited = client.withTimeout(timeout);
    var callers = new ArrayList<CompletableFuture<Throwable>>();
    for (int at = 0; at < Integer.parseInt(words[2]); at++) {
      Counter counter = Counter.key(words[1] + at);
      Runnable calls =
          () -> {
            for (int count = Integer.parseInt(words[3]); count > 0; count--) {
              if (words[0].equals("next")) limited.next(counter);
              else limited.stable(counter, 0, timeout);
            }
          };
      var caller = CompletableFuture.runAsync(calls, task -> new Thread(task).start());
      callers.add(caller.handle((none, error) -> error));
    }
    var errors = callers.stream().map(CompletableFuture::join).filter(it -> it != null).toList();
    errors.forEach(System.err::println);
    return errors.size();
  }

  private static RedisClient connect() {
    String folder = System.getenv("TLS_FOLDER");
    if (folder.isEmpty()) return RedisClient.create("redis://" + System.getenv("ADDRESS"));
    var tls =
        SslOptions.builder()
            .trustManager(new File(folder, "ca.crt"))
            .keyManager(new File(folder, "client.crt"), new File(folder, "client.key"), null);
    var redis = RedisClient.create("rediss://" + System.getenv("ADDRESS"));
    redis.setOptions(ClientOptions.builder().sslOptions(tls.build()).build());
    return redis;
  }

  private static void call(Consumer<String> take, String key) {
    start.join();
    while (true) {
      try {
        take.accept(key);
        succeeded.increment();
      } catch (RedisException error) {
        failed.increment();
        LockSupport.parkNanos(PAUSE_AFTER_ERROR_NS);
      }
    }
  }
}
