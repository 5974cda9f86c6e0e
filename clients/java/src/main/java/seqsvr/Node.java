package seqsvr;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** One Redis port. */
final class Node {
  private static final long ABANDON_POLL_MS = 250;
  private static final int NODES_MAX = 32;
  private static final int PORT_MAX = 65_535;
  private static final String UNNAMED = "the server of the Redis client";
  private static final Pattern ADDRESS =
      Pattern.compile(
          "(?:([\\w-]{1,63}(?:\\.[\\w-]{1,63})*\\.?)"
              + "|\\[([\\da-fA-F.]*:[\\da-fA-F:.]+(?:%[\\w.-]+)?)\\]):([1-9]\\d{0,4})");

  /** Null stands for the address of the Redis client. */
  final RedisURI uri;

  /** Whether the commands that wait for this node must be sent to another one. */
  volatile boolean isAbandoned;

  private final String name;

  Node(RedisURI uri, String name) {
    this.uri = uri;
    this.name = name;
  }

  /** Lettuce has no getter for its client's address. Only messages need it. */
  static Node of(RedisClient redis) {
    try {
      var field = RedisClient.class.getDeclaredField("redisURI");
      field.setAccessible(true);
      RedisURI own = (RedisURI) field.get(redis);
      return new Node(null, own.getHost() == null ? UNNAMED : own.getHost() + ":" + own.getPort());
    } catch (ReflectiveOperationException | RuntimeException hidden) {
      return new Node(null, UNNAMED);
    }
  }

  static List<Node> parseAll(RedisURI settings, String... lists) {
    List<Node> nodes =
        Stream.of(String.join(",", lists).split(","))
            .map(String::strip)
            .filter(address -> !address.isEmpty())
            .distinct()
            .map(address -> parse(settings, address))
            .toList();
    if (nodes.isEmpty() || nodes.size() > NODES_MAX)
      throw Errors.invalid("a client must have 1 to " + NODES_MAX + " nodes, got " + nodes.size());
    return nodes;
  }

  private static Node parse(RedisURI settings, String address) {
    Matcher match = ADDRESS.matcher(address);
    if (!match.matches() || Integer.parseInt(match.group(3)) > PORT_MAX) {
      String shown = address.replaceAll(".*@", "...@"); // A URL may contain a token.
      throw Errors.invalid("a node's address must be HOST:PORT or [IPv6]:PORT, got " + shown);
    }
    String host = match.group(1) != null ? match.group(1) : match.group(2);
    int port = Integer.parseInt(match.group(3));
    return new Node(copyOf(settings).withHost(host).withPort(port).build(), address);
  }

  /** Some versions of Lettuce copy only whether the certificate is verified, and not how. */
  static RedisURI.Builder copyOf(RedisURI uri) {
    return RedisURI.builder(uri).withVerifyPeer(uri.getVerifyMode());
  }

  /** Does {@link Deadline#await}, but also fails when this node is abandoned. */
  <T> T await(CompletableFuture<T> future, Deadline deadline) {
    while (uri != null && !future.isDone() && !deadline.hasPassed()) {
      if (isAbandoned)
        throw new CompletionException(
            new Errors.NotConnected("UNAVAILABLE", this + " failed its health check", null));
      deadline.atMostMs(ABANDON_POLL_MS).sleepUnlessDone(future);
    }
    return deadline.await(future);
  }

  @Override
  public String toString() {
    return name;
  }
}
