import io.lettuce.core.ClientOptions;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisException;
import io.lettuce.core.SslOptions;
import java.io.File;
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
    Consumer<String> take = connect();
    take.accept("first");
    for (int at = 0; at < Integer.parseInt(System.getenv("CALLERS")); at++) {
      String key = "burst/" + at;
      new Thread(() -> call(take, key)).start();
    }
    start.complete(null);
    for (var lines = new Scanner(System.in); lines.hasNextLine(); lines.nextLine())
      System.out.println(succeeded + " " + failed);
    System.exit(0);
  }

  private static Consumer<String> connect() {
    String folder = System.getenv("TLS_FOLDER");
    var tls =
        SslOptions.builder()
            .trustManager(new File(folder, "ca.crt"))
            .keyManager(new File(folder, "client.crt"), new File(folder, "client.key"), null);
    var redis = RedisClient.create("rediss://" + System.getenv("ADDRESS"));
    redis.setOptions(ClientOptions.builder().sslOptions(tls.build()).build());
    if (System.getenv("CLIENT").equals("plain")) return redis.connect().sync()::incr;
    var client = new SeqClient(redis);
    return key -> client.next(Counter.key(key));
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
