package seqsvr;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.lettuce.core.RedisChannelHandler;
import io.lettuce.core.RedisConnectionStateListener;
import io.lettuce.core.api.StatefulRedisConnection;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.output.NestedMultiOutput;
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
    STABLE;

    @Override
    public byte[] getBytes() {
      return ("SEQ." + name()).getBytes(UTF_8);
    }
  }

  final Redis redis;

  /** What INFO has shown on this socket. */
  volatile Health report;

  /** How long that INFO took, or 0 once a command has succeeded. */
  volatile long roundTripNs;

  /** The calls that use it. The lock of its pool guards this. */
  int borrowerCount;

  /** The lane of those calls. The lock of its pool guards this too. */
  Pool.Lane lane;

  /** Makes its pool close it, once the other calls on it have ended. */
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

  CompletableFuture<List<Object>> send(Command command, List<String> words) {
    var output =
        command == Command.STABLE ? new StableRows() : new NestedMultiOutput<>(StringCodec.UTF8);
    var args = new CommandArgs<>(StringCodec.UTF8).addValues(words);
    return redis.async().dispatch(command, output, args).toCompletableFuture();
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
