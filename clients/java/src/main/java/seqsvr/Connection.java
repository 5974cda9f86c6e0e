package seqsvr;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.lettuce.core.RedisChannelHandler;
import io.lettuce.core.RedisConnectionStateListener;
import io.lettuce.core.api.StatefulRedisConnection;
import io.lettuce.core.protocol.CommandArgs;
import io.lettuce.core.protocol.CommandType;
import io.lettuce.core.protocol.ProtocolKeyword;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;

/**
 * A connection of Lettuce that ends with its socket. Left open, it would reconnect, replay commands
 * after their deadlines, and subscribe again, possibly to another cluster.
 */
final class Connection<Redis extends StatefulRedisConnection<String, String>> {
  @SuppressWarnings("deprecation") // Lettuce 6.4 and older call name(), which an enum provides.
  enum Command implements ProtocolKeyword {
    NEXT,
    ADVANCE,
    RESERVE,
    SETTLE,
    CANCEL,
    STABLE,
    BATCH;

    private final byte[] bytes = ("SEQ." + name()).getBytes(UTF_8);

    @Override
    public byte[] getBytes() {
      return bytes;
    }
  }

  final Redis redis;

  /** What INFO has shown on this socket. */
  volatile Health report;

  /** How long that INFO took, or 0 once a command has succeeded. */
  volatile long roundTripNs;

  /** The lane of the batch or long poll that uses it. The lock of its pool guards this. */
  Pool.Lane lane;

  /** Makes its pool close it. */
  volatile boolean hasFailed;

  /** Done once either side has closed it. */
  final CompletableFuture<Void> closed = new CompletableFuture<>();

  Connection(Redis redis) {
    this.redis = redis;
    redis.addListener(
        new RedisConnectionStateListener() {
          @Override
          public void onRedisDisconnected(RedisChannelHandler<?, ?> handler) {
            if (handler.isClosed()) closed.complete(null);
            else close();
          }
        });
    if (!redis.isOpen()) close();
  }

  CompletableFuture<List<Object>> send(Command command, CommandArgs<String, String> args) {
    return redis.async().dispatch(command, new StableRows(), args).toCompletableFuture();
  }

  CompletableFuture<Health> checkHealth() {
    return probe(CommandType.INFO, "seqsvr")
        .handle((info, error) -> {
          if (error == null) return Health.of(info);
          if (Errors.isUnsupported(error)) return Health.FOREIGN;
          throw new CompletionException(error);
        });
  }

  CompletableFuture<String> probe(CommandType type, String... words) {
    var probe = new Probe(type, words);
    redis.dispatch(probe);
    return probe.reply;
  }

  boolean isReusable() {
    return !hasFailed && !isClosed();
  }

  boolean isClosed() {
    return closed.isDone();
  }

  /** Closes the socket, and cancels the commands that have no reply yet. */
  void close() {
    if (closed.complete(null)) redis.closeAsync();
  }
}
